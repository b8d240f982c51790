sentinel_world = static_library('sentinel_world', 'world.c', include_directories: root_inc,
    dependencies: [sentinel_dep, criterion_headers])
foreach name : ['conf', 'failover', 'script_queue']
    test('sentinel/' + name,
        executable('sentinel_' + name + '_test', name + '_test.c', include_directories: root_inc,
            link_with: sentinel_world, dependencies: [sentinel_dep, criterion_dep]),
        suite: 'sentinel',
        args: ['--short-filename', '-j1'],
        timeout: 120)
endforeach
