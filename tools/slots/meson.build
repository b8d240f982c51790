# ouro-slots: the reckoning (a library that tests link), and what asks servers (hiredis; without it there is no ouro-slots).
slots_lib = static_library('slots',
  'help.c', 'model.c', 'options.c',
  'analyze/keyfile.c', 'analyze/picture.c', 'analyze/plan.c', 'analyze/planfile.c', 'analyze/sheet.c',
  'analyze/sheet_layout.c', 'analyze/sheet_number.c', 'analyze/tags.c',
  'fleet/nodeline.c', 'fleet/spread.c',
  'settings/arguments.c',
  'transfer/arguments.c', 'transfer/cut.c',
  include_directories: root_inc,
  dependencies: [cli_dep, m_dep, cluster_dep],
)
slots_dep = declare_dependency(link_with: slots_lib, dependencies: [cli_dep, m_dep, cluster_dep])
hiredis_dep = dependency('hiredis', required: false)
slots_sources = files(
  'launch.c', 'main.c', 'progress.c', 'scratch.c',
  'analyze/cmd_analyse.c', 'analyze/cmd_plan.c', 'analyze/hot_keys.c',
  'fleet/checks.c', 'fleet/fleet.c', 'fleet/group.c', 'fleet/group_failover.c', 'fleet/handover.c', 'fleet/limits.c',
  'fleet/live.c', 'fleet/member.c', 'fleet/open.c', 'fleet/safe_placement.c',
  'replace/casualties.c', 'replace/cmd_replace.c', 'replace/replicas.c', 'replace/takeover.c',
  'resize/cmd_add.c', 'resize/cmd_balance.c', 'resize/cmd_create.c', 'resize/cmd_fix.c', 'resize/cmd_remove.c',
  'resize/cmd_run.c', 'resize/inherit.c', 'resize/join.c', 'resize/move_atomic.c', 'resize/move_keys.c',
  'resize/mover.c', 'resize/rebalance.c', 'resize/repair.c',
  'roll/cmd_roll.c', 'roll/roll_journal.c',
  'serve/cmd_demo.c', 'serve/cmd_serve.c', 'serve/demo_load.c', 'serve/demo_servers.c', 'serve/serve_directory.c',
  'serve/serve_nodes.c',
  'settings/cmd_settings.c', 'settings/directives.c', 'settings/drift.c', 'settings/settings.c', 'settings/unsaved.c',
  'status/cmd_status.c', 'status/status_fix.c', 'status/status_health.c', 'status/status_print.c',
  'transfer/aof_replay.c', 'transfer/archive.c', 'transfer/cmd_backup.c', 'transfer/cmd_import.c',
  'transfer/cmd_restore.c', 'transfer/function_libraries.c', 'transfer/import_copy.c', 'transfer/import_cutover.c',
  'transfer/import_retry.c', 'transfer/import_stream.c', 'transfer/keyset.c', 'transfer/ledgers.c',
  'transfer/loader.c', 'transfer/manifest.c', 'transfer/masters.c', 'transfer/moment.c', 'transfer/records.c',
  'transfer/sender.c', 'transfer/sync_link.c', 'transfer/users.c',
)
