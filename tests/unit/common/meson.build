# One executable a file, so that a crash names its module.
subdir('resp')
if openssl_dep.found()
  subdir('tls')
endif

foreach name : [
    'memory/alloc',
    'arena',
    'assert',
    'bitset',
    'memory/blob',
    'buf',
    'clock',
    'containers',
    'crc',
    'durable',
    'fence',
    'fiber',
    'glob',
    'glob_index',
    'hash',
    'histogram',
    'http',
    'json',
    'log',
    'lineage',
    'witness',
    'lzf',
    'memory/mapping',
    'metrics',
    'num',
    'num_double',
    'memory/poison',
    'prng',
    'memory/relocate',
    'sha',
    'memory/slab',
    'memory/slab_ready',
    'sort',
    'table/table',
    'text',
    'memory/value_heap',
    'textfile',
    'thread',
    'xxh3',
]
    test('common/' + name,
        executable('common_' + name.underscorify() + '_test', name + '_test.c',
            dependencies: [common_dep, dependency('criterion')]),
        suite: 'common',
        args: ['--short-filename', '-j1'],
        timeout: 60)
endforeach
