foreach name : ['replies', 'histogram', 'workload']
    test('tools/bench/' + name,
        executable('bench_' + name + '_test', name + '_test.c',
            dependencies: [bench_dep, criterion_dep]),
        suite: 'tools',
        args: ['--short-filename', '-j1'],
        timeout: 60)
endforeach
