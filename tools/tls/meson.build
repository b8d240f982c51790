# What the tools share to speak TLS.
tls_wire_lib = static_library('tls_wire', 'wire.c', dependencies: [common_dep, tls_dep])
tls_wire_dep = declare_dependency(link_with: tls_wire_lib, dependencies: [common_dep, tls_dep])
