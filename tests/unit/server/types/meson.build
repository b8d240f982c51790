# One executable a file, so that a crash names its module.
foreach name : ['cut', 'geohash', 'hash', 'hash_times', 'hll', 'id_tree', 'intset', 'list', 'listpack', 'set', 'stream', 'stream_ages', 'stream_group', 'stream_summary', 'zset', 'zset_tree']
    test('server/types/' + name,
        executable('server_types_' + name + '_test', name + '_test.c',
            dependencies: [types_dep, criterion_dep]),
        suite: 'types',
        args: ['--short-filename', '-j1'],
        timeout: 120)
endforeach
