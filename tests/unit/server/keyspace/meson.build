# The table's test is here because the keyspace is what it is made for.
foreach name, source : {
    'table': '../../common/table/table_test.c',
    'entry': 'entry_test.c',
    'evict': 'evict_test.c',
    'expire': 'expire_test.c',
    'fields': 'fields_test.c',
    'keyspace': 'keyspace_test.c',
    'lazyfree': 'lazyfree_test.c',
    'notify': 'notify_test.c',
}
    test('keyspace/' + name,
        executable('keyspace_' + name + '_test', source,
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
