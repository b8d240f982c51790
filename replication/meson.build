# Linked to common/ alone: it cannot reach a clock, a socket or the data.
replication_lib = static_library('replication',
  'absences.c', 'backlog.c', 'catch_up.c', 'discards.c', 'failover.c', 'feed.c', 'follow.c', 'freshness.c', 'guard.c', 'halt.c',
  'handshake.c', 'history.c',
  'ids.c', 'info.c', 'lag.c', 'master.c', 'membership.c', 'omit.c', 'psync.c', 'relay.c', 'replica.c', 'snapshot.c',
  'spill.c', 'step.c', 'strong.c', 'strong_file.c', 'strong_master.c', 'strong_replica.c', 'strong_store.c',
  'restart.c', 'served.c', 'strong_expiry.c', 'strong_pace.c', 'strong_resume.c', 'strong_transfer.c',
  'strong_view.c', 'strong_witness.c', 'tail.c', 'transfer.c', 'wait.c',
  include_directories: root_inc,
  dependencies: common_dep,
)
replication_dep = declare_dependency(link_with: replication_lib, dependencies: common_dep)
