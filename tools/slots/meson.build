# ouro-slots: the reckoning (a library that tests link), and what asks servers (hiredis; without it there is no ouro-slots).
slots_lib = static_library('slots',
  'model.c', 'tags.c', 'plan.c', 'picture.c', 'keyfile.c', 'planfile.c', 'options.c', 'help.c',
  'nodeline.c', 'spread.c',
  'sheet.c', 'sheet_layout.c', 'sheet_number.c',
  include_directories: root_inc,
  dependencies: [cli_dep, m_dep, cluster_dep],
)
slots_dep = declare_dependency(link_with: slots_lib, dependencies: [cli_dep, m_dep, cluster_dep])
hiredis_dep = dependency('hiredis', required: false)
slots_sources = files(
  'main.c', 'hot_keys.c', 'limits.c', 'live.c', 'open.c', 'cmd_analyse.c', 'cmd_plan.c',
  'progress.c', 'member.c', 'fleet.c', 'checks.c', 'handover.c', 'join.c', 'libraries.c',
  'mover.c', 'move_atomic.c', 'move_keys.c', 'repair.c', 'rebalance.c',
  'cmd_run.c', 'cmd_create.c', 'cmd_add.c', 'cmd_remove.c', 'cmd_roll.c', 'cmd_fix.c',
  'cmd_status.c', 'status_print.c', 'cmd_demo.c', 'demo_servers.c', 'demo_load.c',
)
