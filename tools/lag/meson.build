lag_inc = include_directories('.')
lag_lib = static_library('lag', 'sample.c', 'view.c', dependencies: common_dep)
lag_dep = declare_dependency(link_with: lag_lib, include_directories: lag_inc, dependencies: cli_dep)
