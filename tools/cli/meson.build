# The command-line parser and the connection options that the tools share.
cli_lib = static_library('cli', 'cli.c', 'connection.c', 'crash.c', dependencies: [common_dep, tls_dep])
cli_dep = declare_dependency(link_with: cli_lib, dependencies: [common_dep, tls_dep])
