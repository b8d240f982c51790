# ouro-check-rdb, ouro-check-aof: the decoders of the server on files, without a server.
repair_lib = static_library('repair', 'image.c', 'options.c', 'say.c', include_directories: root_inc,
                            dependencies: [persist_dep, cli_dep])
repair_dep = declare_dependency(link_with: repair_lib, include_directories: root_inc, dependencies: [persist_dep, cli_dep, m_dep])
