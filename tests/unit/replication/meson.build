foreach name : ['backlog', 'catch_up', 'failover', 'feed', 'freshness', 'guard', 'halt', 'lag', 'master', 'psync', 'replica',
                'strong', 'strong_file', 'strong_transfer', 'tail']
    test('replication/' + name,
        executable('replication_' + name + '_test', name + '_test.c',
            include_directories: root_inc,
            dependencies: [replication_dep, criterion_dep]),
        suite: 'replication',
        args: ['--short-filename', '-j1'],
        timeout: 60)
endforeach
