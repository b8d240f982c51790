# The simulator. sim_world knows nothing of what its hosts speak.
sim_world = static_library('sim_world', 'world.c', include_directories: root_inc, dependencies: common_dep,
  build_by_default: with_tests)
sim_world_dep = declare_dependency(link_with: sim_world, dependencies: common_dep)
sim_repl = static_library('sim_repl', 'repl_node.c', 'node_clients.c', 'node_disk.c', 'node_strong.c', 'node_times.c',
  'checks.c', 'excuses.c', 'rules.c', 'sections.c', 'ledger.c',
  include_directories: root_inc,
  dependencies: [sim_world_dep, replication_dep],
  build_by_default: with_tests)
sim_repl_dep = declare_dependency(link_with: sim_repl, dependencies: [sim_world_dep, replication_dep])
sim_src = files('main.c', 'random.c', 'scenario.c', 'bus_node.c', 'travel.c', 'whole.c', 'places_play.c', 'crew_play.c', 'cluster_checks.c',
  'addresses.c', 'map_checks.c', 'map_history.c', 'seat_checks.c', 'resharding.c', 'migration_node.c',
  'strong_play.c', 'strong_clients.c', 'strong_checks.c', 'strong_faults.c', 'strong_recovery.c',
  'strong_invariants.c', 'strong_standing.c', 'strong_standalone.c', 'strong_cluster.c',
  'tx_play.c', 'tx_node.c', 'tx_programs.c', 'tx_history.c', 'tx_power.c', 'forward_play.c',
  'stress.c', 'trials.c', 'trials_fitness.c', 'trials_data.c', 'trials_resuming.c', 'pubsub.c',
  'group.c', 'sentinel_node.c', 'play.c', 'nemesis.c', 'promises.c', '../../server/drivers/cluster/cluster_repl.c')
# Cluster nodes have a world of their own: thousands of nodes, whole frames, no byte streams.
cluster_world = static_library('cluster_world', 'cluster_world.c', 'map_history.c', 'redis_rules.c', dependencies: [cluster_dep],
  build_by_default: with_tests)
cluster_world_dep = declare_dependency(link_with: cluster_world, dependencies: [cluster_dep])
cluster_sim_src = files('cluster_sim.c', 'mass_failure.c')
# The shared table has one too, because it needs neither the cluster machine nor data.
shared_world = static_library('shared_world', 'shared_world.c', 'shared_checks.c', 'shared_play.c', dependencies: [cluster_dep],
  build_by_default: with_tests)
shared_world_dep = declare_dependency(link_with: shared_world, dependencies: [cluster_dep])
shared_sim_src = files('shared_sim.c')
