criterion_headers = criterion_dep.partial_dependency(compile_args: true)
criterion_dep = declare_dependency(dependencies: criterion_dep,
  link_whole: static_library('skip_libgit2', 'skip_libgit2.c'))

subdir('common')
subdir('cluster')
subdir('replication')
subdir('sentinel')
subdir('server')
subdir('tools/cli')
subdir('tools/client')
subdir('tools/bench')
subdir('tools/slots')
subdir('tools/lag')
