cluster_vectors = '-DVECTORS="' + meson.project_source_root() / 'tests/vectors/bus' + '"'
foreach name : [
    'balance',
    'commands',
    'failure',
    'keyslot',
    'lease',
    'load_gossip',
    'migration',
    'migration_file',
    'nodes_conf',
    'optional',
    'planner',
    'recv',
    'restart',
    'route',
    'scenario',
    'strong',
    'succession',
    'trust',
    'wire',
]
    test('cluster/' + name,
        executable('cluster_' + name + '_test', name + '_test.c', c_args: cluster_vectors,
            dependencies: [cluster_world_dep, criterion_dep]),
        suite: 'cluster',
        args: ['--short-filename', '-j1'],
        timeout: 60)
endforeach
