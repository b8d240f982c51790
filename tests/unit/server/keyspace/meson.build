foreach name : ['entry', 'evict', 'expire', 'fields', 'keyspace', 'lazyfree', 'notify']
    test('keyspace/' + name,
        executable('keyspace_' + name + '_test', name + '_test.c',
            dependencies: [keyspace_dep, criterion_dep, m_dep]),
        suite: 'keyspace',
        args: ['--short-filename', '-j1'],
        timeout: 120)
endforeach

# The same tests with the keys kept by hash slot, as in a cluster.
foreach name : ['evict', 'expire', 'fields', 'keyspace', 'lazyfree', 'slots']
    test('keyspace/' + name + '_by_slot',
        executable('keyspace_' + name + '_by_slot_test', name + '_test.c', c_args: ['-DBY_SLOT'],
            dependencies: [keyspace_dep, criterion_dep, m_dep]),
        suite: 'keyspace',
        args: ['--short-filename', '-j1'],
        timeout: 120)
endforeach
