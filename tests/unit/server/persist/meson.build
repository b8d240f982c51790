foreach t : [['aof_manifest', persist_dep], ['check', persist_dep], ['rdb', persist_dep], ['newer', persist_dep], ['loading', [persist_dep, loop_dep]]]
    test('server/persist/' + t[0],
        executable('server_persist_' + t[0] + '_test', t[0] + '_test.c',
            c_args: ['-DSOURCE_ROOT="' + meson.project_source_root() + '"'],
            dependencies: [t[1], criterion_dep, m_dep]),
        suite: 'persist',
        args: ['--short-filename', '-j1'],
        timeout: 120)
endforeach
