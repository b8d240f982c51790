cluster_lib = static_library('cluster',
  'actions.c', 'commands.c', 'data.c', 'election.c', 'epoch.c', 'failover.c', 'failure.c', 'gossip.c', 'links.c',
  'map.c', 'migration.c', 'migration_replica.c', 'migration_resolve.c', 'migration_source.c', 'migration_target.c',
  'migration_file.c', 'migration_text.c',
  'node_table.c', 'nodes_conf.c', 'query.c', 'recv.c', 'replica_migration.c', 'route.c', 'slot_migration.c', 'slots.c',
  'state.c', 'step.c', 'strong.c', 'strong_record.c', 'strong_slots.c', 'trust.c', 'wire.c', 'witnesses.c',
  'balance.c', 'balance_member.c', 'balance_message.c', 'balance_order.c', 'balance_survey.c',
  'load_gossip.c', 'planner.c',
  include_directories: root_inc,
  dependencies: [common_dep, m_dep],
)
cluster_dep = declare_dependency(link_with: cluster_lib, dependencies: [common_dep, m_dep])
