foreach name : ['side', 'tls']
    test('common/tls/' + name,
        executable('common_' + name + '_test', name + '_test.c',
            dependencies: [tls_dep, openssl_dep, certificates_dep, criterion_dep]),
        suite: 'common',
        args: ['--short-filename', '-j1'],
        timeout: 60)
endforeach
