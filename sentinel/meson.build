# Linked to common/ alone: it cannot reach a clock, a socket or the data.
sentinel_lib = static_library('sentinel',
  'choice.c', 'command.c', 'conf.c', 'conf_read.c', 'election.c', 'failover.c', 'health.c', 'hello.c', 'instance.c',
  'link.c', 'membership.c', 'options.c', 'out.c', 'own.c', 'probe.c', 'report.c', 'restart.c', 'schedule.c',
  'script_queue.c', 'step.c', 'strong.c', 'topology.c',
  include_directories: root_inc,
  dependencies: common_dep,
  # Every server contains this code, and no data command runs it.
  override_options: get_option('optimization') == '3' ? ['optimization=s'] : [],
)
sentinel_dep = declare_dependency(link_with: sentinel_lib, dependencies: common_dep)
