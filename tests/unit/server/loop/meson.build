loop_harness = static_library('loop_harness', 'harness.c', dependencies: [loop_dep, criterion_headers])
old_uring = sanitized ? [] : shared_module('old_uring', meson.project_source_root() / 'tests/e2e/old_uring.c')
# One executable a file, so that a crash names its module.
foreach name : ['batch', 'conn', 'crash_memory', 'files', 'jobs', 'large', 'lending', 'loop', 'out', 'pause',
                'probe', 'process', 'symbols', 'system']
    program = executable('server_loop_' + name + '_test', name + '_test.c', link_whole: loop_harness,
        dependencies: [loop_dep, criterion_dep, dependency('threads')], link_depends: old_uring)
    test('server/loop/' + name, program, suite: 'loop', args: ['--short-filename', '-j1'], timeout: 120)
    # Before Linux 6.15, the loop sleeps in another way. The sanitizer's library would have to be preloaded first.
    if name in ['conn', 'loop'] and not sanitized
        test('server/loop/' + name + '_old_uring', program, suite: 'loop', timeout: 120,
            args: ['--short-filename', '-j1', '--filter', '*/*_uring'], env: {'LD_PRELOAD': old_uring.full_path()})
    endif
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
