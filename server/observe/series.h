/* The series that HISTORY records each second: one float each, in this order in memory and in the file.
 *
 * The file names its columns, so a new series can replace `spare` without a format change. */
#pragma once

/* X(id, name, unit, kind, text)
 * GAUGE is the value at the end of the second, RATE a counter's increase per second, and MAX the second's maximum. */
#define SERIES_ROWS(X)                                                                                                 \
    X(LOOP_BUSY, "loop_busy", "ratio", GAUGE, "CPU utilization of the event loop, or of the capacity with I/O threads")\
    X(LOOP_WAIT, "loop_wait", "ratio", GAUGE, "fraction of time that the event loop waited for a CPU")                 \
    X(TURN_MAX, "turn_max", "seconds", MAX, "longest event loop iteration")                                            \
    X(CPU_THROTTLED, "cpu_throttled", "ratio", GAUGE, "fraction of time throttled by the container's CPU limit")       \
    X(MAJOR_FAULTS, "major_faults", "1/s", RATE, "page faults that required a disk read")                              \
    X(COMMANDS, "commands", "1/s", RATE, "commands processed")                                                         \
    X(READS, "reads", "1/s", RATE, "read-only commands")                                                               \
    X(WRITES, "writes", "1/s", RATE, "key changes")                                                                    \
    X(ERRORS, "errors", "1/s", RATE, "error replies")                                                                  \
    X(REJECTED, "rejected", "1/s", RATE, "commands rejected before execution")                                         \
    X(COMMAND_MEAN, "command_mean", "seconds", GAUGE, "mean command duration")                                         \
    X(COMMAND_MAX, "command_max", "seconds", MAX, "longest command")                                                   \
    X(SLOW_COMMANDS, "slow_commands", "1/s", RATE, "new slow log entries")                                             \
    X(SCRIPTS_SHARE, "scripts_share", "ratio", GAUGE, "fraction of time in scripts and functions")                     \
    X(NET_IN, "net_in", "bytes/s", RATE, "bytes from clients")                                                         \
    X(NET_OUT, "net_out", "bytes/s", RATE, "bytes to clients")                                                         \
    X(REPL_OUT, "repl_out", "bytes/s", RATE, "bytes to replicas")                                                      \
    X(REPL_IN, "repl_in", "bytes/s", RATE, "bytes from the master")                                                    \
    X(CLIENTS, "clients", "1", GAUGE, "connected clients")                                                             \
    X(CLIENTS_BLOCKED, "clients_blocked", "1", GAUGE, "clients waiting in a blocking command")                         \
    X(CLIENTS_NEW, "clients_new", "1/s", RATE, "new connections")                                                      \
    X(CLIENTS_REFUSED, "clients_refused", "1/s", RATE, "connections rejected by maxclients")                           \
    X(CLIENTS_KILLED, "clients_killed", "1/s", RATE, "clients evicted or over a buffer limit")                         \
    X(CLIENTS_MEMORY, "clients_memory", "bytes", GAUGE, "memory used by clients")                                      \
    X(OUTPUT_WAITING, "output_waiting", "bytes", GAUGE, "reply bytes not yet sent")                                    \
    X(AUTH_DENIED, "auth_denied", "1/s", RATE, "requests denied by the ACL")                                           \
    X(MEMORY_USED, "memory_used", "bytes", GAUGE, "used_memory")                                                       \
    X(MEMORY_RSS, "memory_rss", "bytes", GAUGE, "resident memory")                                                     \
    X(MEMORY_LIMIT_SHARE, "memory_limit_share", "ratio", GAUGE,                                                        \
      "memory usage as a fraction of the container limit or host memory")                                              \
    X(KEYS, "keys", "1", GAUGE, "keys in all databases")                                                               \
    X(KEYS_EXPIRING, "keys_expiring", "1", GAUGE, "keys with a TTL")                                                   \
    X(EXPIRED, "expired", "1/s", RATE, "expired keys")                                                                 \
    X(EXPIRY_LATE, "expiry_late", "seconds", GAUGE, "longest delay in deleting an expired key")                        \
    X(EVICTED, "evicted", "1/s", RATE, "evicted keys")                                                                 \
    X(HITS, "hits", "1/s", RATE, "keys found by reads")                                                                \
    X(MISSES, "misses", "1/s", RATE, "keys not found by reads")                                                        \
    X(OOM_REFUSED, "oom_refused", "1/s", RATE, "commands rejected by maxmemory")                                       \
    X(CHANGES_UNSAVED, "changes_unsaved", "1", GAUGE, "changes since the last snapshot")                               \
    X(SAVE_PROGRESS, "save_progress", "ratio", GAUGE, "progress of a snapshot or rewrite; 0 if none")                  \
    X(COW_BYTES, "cow_bytes", "bytes", GAUGE, "copy-on-write memory of the current snapshot")                          \
    X(AOF_WRITE_MAX, "aof_write_max", "seconds", MAX, "longest write to the append-only file")                         \
    X(AOF_FSYNC_MAX, "aof_fsync_max", "seconds", MAX, "longest fsync of the append-only file")                         \
    X(AOF_UNSYNCED, "aof_unsynced", "bytes", GAUGE, "bytes that would be lost in a power failure")                     \
    X(DISK_FREE, "disk_free", "bytes", GAUGE, "free disk space in the data directory")                                 \
    X(REPLICAS, "replicas", "1", GAUGE, "connected replicas")                                                          \
    X(REPLICA_LAG_MAX, "replica_lag_max", "seconds", MAX, "lag of the slowest replica")                                \
    X(REPLICA_BEHIND_MAX, "replica_behind_max", "bytes", MAX, "largest replica lag in bytes")                          \
    X(DATA_AGE, "data_age", "seconds", MAX, "lag of this replica; 0 on a master, -1 if unknown")                       \
    X(MASTER_LINK, "master_link", "ratio", GAUGE, "1 if the link to the master is up")                                 \
    X(STREAM, "stream", "bytes/s", RATE, "bytes of the replication stream")                                            \
    X(BACKLOG_WINDOW, "backlog_window", "seconds", GAUGE, "longest disconnection that needs no full resync")           \
    X(SPILLED, "spilled", "bytes", GAUGE, "bytes of the backlog on disk")                                              \
    X(SLOTS_OWNED, "slots_owned", "1", GAUGE, "slots owned by this node")                                              \
    X(SLOTS_MOVING, "slots_moving", "1", GAUGE, "migrating and importing slots")                                       \
    X(SLOT_HEAVIEST, "slot_heaviest", "ratio", GAUGE, "hottest slot's share of command time")                          \
    X(REDIRECTS, "redirects", "1/s", RATE, "MOVED, ASK, TRYAGAIN and CLUSTERDOWN replies")                             \
    X(CROSSSLOT, "crossslot", "1/s", RATE, "CROSSSLOT errors")                                                         \
    X(NODES_DOWN, "nodes_down", "1", GAUGE, "cluster nodes that appear to be down")                                    \
    X(BUS_MESSAGES, "bus_messages", "1/s", RATE, "cluster bus messages")                                               \
    X(PUBSUB_MESSAGES, "pubsub_messages", "1/s", RATE, "messages delivered to subscribers")                            \
    X(FINDINGS, "findings", "1", GAUGE, "active DOCTOR findings")                                                      \
    X(SPARE, "spare", "1", GAUGE, "always 0")

enum series_kind { SERIES_KIND_GAUGE, SERIES_KIND_RATE, SERIES_KIND_MAX };

#define SERIES_ID(id, name, unit, kind, text) SERIES_##id,
enum series { SERIES_ROWS(SERIES_ID) SERIES_N };
#undef SERIES_ID

struct series_info {
    const char *name, *unit, *text;
    enum series_kind kind;
};
extern const struct series_info series_info[SERIES_N];
int series_find(const char *name); /* -1 if unknown */
