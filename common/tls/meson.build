# Apart from common, which the programs without TLS are linked with, too.
tls_lib = static_library('tls', openssl_dep.found() ? ['pem.c', 'side.c', 'tls.c'] : ['none.c'],
  dependencies: [common_dep, openssl_dep])
tls_dep = declare_dependency(link_with: tls_lib, compile_args: openssl_dep.found() ? ['-DHAVE_TLS'] : [],
  dependencies: [common_dep, openssl_dep])
