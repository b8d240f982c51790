# Linked to common/ alone: it cannot reach a clock, a socket or the data.
sentinel_lib = static_library('sentinel',
  'choice.c', 'command.c', 'conf.c', 'failover.c', 'hello.c', 'instance.c', 'judge.c', 'link.c', 'membership.c',
  'options.c', 'out.c', 'own.c', 'probe.c', 'report.c', 'restart.c', 'scripts.c', 'step.c', 'strong.c',
  include_directories: root_inc,
  dependencies: common_dep,
)
sentinel_dep = declare_dependency(link_with: sentinel_lib, dependencies: common_dep)
