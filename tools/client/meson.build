# The connection to a server that the tools share.
remote_lib = static_library('remote', 'causes.c', 'remote.c', 'reply.c', dependencies: [cli_dep, tls_wire_dep])
remote_dep = declare_dependency(link_with: remote_lib, dependencies: [cli_dep, tls_wire_dep])
