loop_harness = static_library('loop_harness', 'harness.c', dependencies: [loop_dep, criterion_headers])
# One executable a file, so that a crash names its module.
foreach name : ['batch', 'conn', 'crash_memory', 'files', 'jobs', 'large', 'loop', 'out', 'pause', 'probe',
                'process', 'symbols', 'system']
    test('server/loop/' + name,
        executable('server_loop_' + name + '_test', name + '_test.c', link_whole: loop_harness,
            dependencies: [loop_dep, criterion_dep, dependency('threads')]),
        suite: 'loop',
        args: ['--short-filename', '-j1'],
        timeout: 120)
endforeach
# The same tests through TLS.
if openssl_dep.found()
  foreach name : ['conn', 'handshakes', 'large', 'out', 'pause']
    test('server/loop/' + name + '_tls',
        executable('server_loop_' + name + '_tls_test', name + '_test.c', 'harness.c', c_args: '-DSECURE',
            dependencies: [loop_dep, certificates_dep, criterion_dep, dependency('threads')]),
        suite: 'loop',
        args: ['--short-filename', '-j1'],
        timeout: 120)
  endforeach
endif
