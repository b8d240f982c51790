/* The config structs of the parts of server/ itself, and their rows (server/config/options.c,
 * options_later.c). Each part is handed its own struct; nobody gets them all but the node. Names of
 * members are the directives' names; defaults in the rows. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "common/loopback.h"
#include "server/keyspace/keyspace.h"
#include "server/types/limits.h"

struct config;
struct node;

#define BIND_MAX 16

/* listeners and sockets: server/clients/listeners.c, server/node.c */
struct net_config {
    char *bind[BIND_MAX]; /* words of `bind`, "-" prefix kept; the default is "*" "-::*" */
    int bind_n;           /* 0: no address at all */
    char *bind_source_addr; /* or NULL */
    int port;               /* 0 = no TCP */
    int tcp_backlog, tcp_keepalive /* s */;
    char *unixsocket; /* or NULL */
    unsigned unixsocketperm;
    char *unixsocketgroup; /* "" = unchanged */
    bool protected_mode;
    bool bars_public; /* protected-mode private: `protected_mode` is false, and only private networks are admitted */
    int64_t maxclients, maxclients_wanted; /* wanted: at the start, before the limit of open files lowered it */
    int timeout;    /* s, 0 = never */
    int io_backend; /* enum io_backend */
    int io_threads; /* including the event loop's own */
    bool io_threads_do_reads; /* without effect: they always read */
    bool io_threads_always_active;
    int64_t socket_mark_id; /* 0 = none */
    char *availability_zone; /* "" = not told */
    int http_port;                /* 0 = none */
    char *http_bind, *http_hosts; /* words with a space between; never NULL */
};

enum { CLIENT_CLASS_NORMAL, CLIENT_CLASS_REPLICA, CLIENT_CLASS_PUBSUB, CLIENT_CLASSES };
struct output_limit {
    uint64_t hard, soft; /* bytes, 0 = none */
    int soft_s;          /* seconds */
};
/* server/clients/client.c */
enum { ACL_PUBSUB_ALL, ACL_PUBSUB_NONE };
struct client_config {
    struct output_limit output_limit[CLIENT_CLASSES];
    uint64_t client_query_buffer_limit, proto_max_bulk_len;
    int64_t maxmemory_clients;        /* bytes, or negative percentage of maxmemory */
    struct bytes requirepass;         /* n = 0: none */
    char *aclfile;                    /* "" = none */
    int acl_pubsub_default;           /* ACL_PUBSUB_* */
    int64_t acllog_max_len;
    uint64_t tracking_table_max_keys; /* 0 = no limit */
    bool error_hints;                 /* errors say more than Redis' text, behind it */
};

enum { PROTECTED_NO, PROTECTED_YES, PROTECTED_LOCAL };
enum supervised_mode { SUPERVISED_NO, SUPERVISED_AUTO, SUPERVISED_SYSTEMD, SUPERVISED_UPSTART };
enum oom_adjust { OOM_ADJUST_NO, OOM_ADJUST_RELATIVE, OOM_ADJUST_ABSOLUTE };
/* How the process ends: SHUTDOWN, shutdown-on-sigterm. */
enum shutdown_flags {
    SHUTDOWN_DEFAULT = 0,
    SHUTDOWN_SAVE = 1 << 0,
    SHUTDOWN_NOSAVE = 1 << 1,
    SHUTDOWN_NOW = 1 << 2,
    SHUTDOWN_FORCE = 1 << 3,
    SHUTDOWN_FAILOVER = 1 << 4, /* a master first hands over to a replica */
    SHUTDOWN_SAFE = 1 << 5,     /* Valkey's: refuse while this node is a cluster master with slots */
};
/* main.c, server/config/apply.c, server/loop/process */
struct process_config {
    bool daemonize, always_show_logo, set_proc_title, disable_thp, syslog_enabled;
    bool hide_user_data;
    bool json_enabled;
    bool crash_log_enabled, crash_memcheck_enabled, use_exit_on_panic;
    char *pidfile, *logfile, *syslog_ident, *proc_title_template, *locale_collate; /* never NULL */
    char *server_cpulist, *bio_cpulist, *aof_rewrite_cpulist, *bgsave_cpulist;     /* "" = any */
    char *ignore_warnings;
    char *announce_redis_version; /* what clients and scripts are told */
    int loglevel;        /* enum log_level */
    int syslog_facility; /* LOG_LOCAL0 ... */
    int supervised;      /* enum supervised_mode */
    int enable_protected_configs, enable_debug_command, enable_module_command; /* PROTECTED_* */
    int64_t busy_reply_threshold; /* ms that a script runs before others are told so */
    uint64_t lua_memory_limit;    /* bytes; 0: no limit */
    int hz; /* 1 .. 500 */
    bool dynamic_hz;
    bool jemalloc_bg_thread;
    bool auto_compaction, activedefrag;
    int defrag_cycle_min, defrag_cycle_max;             /* percent of CPU */
    int defrag_threshold_lower, defrag_threshold_upper; /* percent */
    uint64_t defrag_ignore_bytes;
    int64_t defrag_max_scan_fields; /* without effect: collections are always visited in small steps */
    int watchdog_period; /* ms, 0 = off */
    unsigned shutdown_on_sigint, shutdown_on_sigterm; /* bits of enum shutdown_flags */
    int shutdown_timeout; /* s */
    int oom_score_adj;    /* enum oom_adjust */
    int oom_score_adj_values[3]; /* master, replica, child */
    int databases;
};

enum { DISKLESS_LOAD_DISABLED, DISKLESS_LOAD_EMPTY_DB, DISKLESS_LOAD_SWAPDB };
enum { DISKLESS_LOAD_FLUSHDB = -1, DISKLESS_LOAD_FLUSH_BEFORE = -2 }; /* of newer servers; they act as "disabled" */
enum { PROPAGATION_IGNORE, PROPAGATION_PANIC, PROPAGATION_PANIC_ON_REPLICAS };
enum { ON_UNKNOWN_RESYNC, ON_UNKNOWN_STOP, ON_UNKNOWN_IGNORE }; /* as enum repl_on_unknown */
/* server/drivers/replication/replication.c, gates.c */
struct replication_config {
    char *replicaof; /* "host port", or NULL: a master. REPLICAOF keeps it up to date */
    struct bytes masterauth;                             /* n = 0: none */
    char *masteruser, *replica_announce_ip; /* or NULL */
    bool replica_serve_stale_data, replica_read_only, replica_ignore_maxmemory, replica_lazy_flush;
    bool replica_announced, replica_ignore_disk_write_errors, replica_empty_master_guard;
    int64_t replica_empty_master_guard_time;
    bool repl_diskless_sync, repl_disable_tcp_nodelay;
    int replica_priority, replica_announce_port;
    int repl_diskless_load;                     /* DISKLESS_LOAD_* */
    int repl_ping_replica_period, repl_timeout; /* s */
    int repl_diskless_sync_delay /* s */, repl_diskless_sync_max_replicas;
    int min_replicas_to_write, min_replicas_max_lag /* s */;
    int64_t min_replicas_max_staleness_ms, replica_max_staleness_ms; /* 0 = any */
    int propagation_error_behavior;                                  /* PROPAGATION_* */
    int replica_on_unknown_command;                                  /* ON_UNKNOWN_* */
    uint64_t repl_backlog_size, repl_backlog_spill_size, repl_backlog_spill_reserve; /* bytes; 0 = none */
    bool strong, strong_bootstrap;
    char *strong_config_file;
    int strong_resume_after;                                         /* s; 0 = never */
    int strong_timeout;                                              /* ms */
    int64_t repl_backlog_ttl;                                        /* s */
};

#define PERCENTILES_MAX 32
/* slowlog, latency */
struct monitor_config {
    int64_t slowlog_log_slower_than; /* us, -1 off */
    int64_t slowlog_max_len;
    int64_t request_larger_than, reply_larger_than; /* bytes, -1 off */
    int64_t large_request_max_len, large_reply_max_len;
    int64_t latency_monitor_threshold; /* ms, 0 off */
    bool latency_tracking;
    double latency_tracking_info_percentiles[PERCENTILES_MAX];
    int latency_tracking_info_percentiles_n;
};

enum rdb_save_version { RDB_SAVE_10, RDB_SAVE_11, RDB_SAVE_AUTO, RDB_SAVE_80 };
enum snapshot_setting { SNAPSHOT_BY_AUTO, SNAPSHOT_BY_WALK, SNAPSHOT_BY_FORK };
struct save_point {
    int64_t seconds, changes;
};
/* server/disk/saving.c, server/disk/loading.c */
enum { AOF_FSYNC_EVERY_SECOND, AOF_FSYNC_ALWAYS, AOF_FSYNC_NO };
struct persist_config {
    struct save_point *save; /* save_n of them */
    int save_n;
    char *dbfilename; /* never NULL */
    char *history_file; /* {port} in it is the port; "": none */
    bool rdbcompression, rdbchecksum, rdb_save_incremental_fsync, rdb_del_sync_files;
    bool stop_writes_on_bgsave_error;
    int sanitize_dump_payload;               /* not 0: checks are counted. They are always done */
    int rdb_key_save_delay, key_load_delay;  /* us a key; negative: a us for that many keys */
    int loading_process_events_interval_bytes;
    int snapshot_method;  /* enum snapshot_setting */
    int rdb_save_version; /* enum rdb_save_version */
    bool rdb_skip_unsupported_keys, aof_load_skip_failed;
    int backup_max_age; /* seconds */
    /* the append-only file: server/disk/aof.c */
    bool appendonly, no_appendfsync_on_rewrite, aof_load_truncated, aof_rewrite_incremental_fsync;
    bool aof_timestamp_enabled, aof_use_rdb_preamble, aof_disable_auto_gc;
    char *appendfilename, *appenddirname; /* never NULL */
    int appendfsync;                      /* AOF_FSYNC_* */
    int auto_aof_rewrite_percentage;      /* 0: never */
    uint64_t auto_aof_rewrite_min_size;   /* bytes */
};

/* the cluster: server/drivers/cluster/cluster.c */
struct cluster_settings {
    bool enabled, require_full_coverage, replica_no_failover;
    bool allow_reads_when_down, allow_pubsubshard_when_down, allow_replica_migration;
    char *config_file;                                            /* never NULL */
    char *announce_ip, *announce_hostname, *announce_human_nodename; /* or NULL */
    int announce_port, announce_bus_port, announce_tls_port, port; /* 0: none of its own */
    int databases;
    int migration_barrier, replica_validity_factor;
    int preferred_endpoint_type;          /* enum cluster_endpoint */
    int64_t node_timeout, ping_interval;  /* ms */
    int64_t busy_timeout;                 /* ms; 0: none */
    bool migration_evicts;                /* an import may evict keys to make room */
    int64_t migration_log_max;            /* ended slot migrations that are kept */
    int64_t migration_failover_bytes;     /* unsent bytes at which writes are paused; -1: at once */
    bool auto_balance;
    bool auto_placement;
    bool ownership_map;
    int voter;                            /* enum cluster_voter */
    int auto_balance_by;                  /* enum balance_metric */
    int auto_balance_threshold;           /* percent */
    int auto_balance_cooldown;            /* seconds */
    int64_t auto_balance_interval;        /* ms */
    char *auto_balance_window;            /* empty: any time */
    uint64_t balance_rate;                /* bytes per second, 0 = no limit */
    uint64_t link_sendbuf_limit;          /* bytes, 0 = none */
    char *secret, *secret_file;           /* never NULL; drivers/peer/secret.h has what is in effect */
    bool bus_protected_mode;
};

enum { GATEWAY_STRICT, GATEWAY_RELAXED };
enum { GATEWAY_OPEN_AUTO, GATEWAY_OPEN_LEARNED, GATEWAY_OPEN_ALL };
/* server/gateway */
struct gateway_config {
    int port; /* 0: none */
    char *unixsocket; /* "": none */
    int64_t timeout_ms;
    int consistency;  /* GATEWAY_STRICT or GATEWAY_RELAXED */
    int open_scripts; /* GATEWAY_OPEN_* */
    bool reuse_port, sync_transactions;
    uint64_t transfer_limit; /* bytes */
    int replica_port, discovery_port; /* 0: none */
    char *discovery_name;
    struct bytes discovery_password; /* empty: none */
};

enum { TLS_AUTH_NO, TLS_AUTH_YES, TLS_AUTH_OPTIONAL }; /* as enum tls_ask */
enum { TLS_USER_OFF, TLS_USER_CN, TLS_USER_URI };
/* server/clients/certificates.c, server/clients/listeners.c */
struct tls_config {
    int port, gateway_port, replica_port, discovery_port; /* 0: none */
    int session_cache_size, session_cache_timeout /* s */, auth_clients; /* TLS_AUTH_* */
    int auth_clients_user;    /* TLS_USER_* */
    int auto_reload_interval; /* s; 0: never */
    bool cluster, replication, session_caching, prefer_server_ciphers;
    /* or NULL */
    char *cert_file, *key_file, *key_file_pass, *client_cert_file, *client_key_file, *client_key_file_pass;
    char *dh_params_file, *ca_cert_file, *ca_cert_dir, *protocols, *ciphers, *ciphersuites;
};

/* Values of directives whose feature comes later: kept, to be read, set and rewritten. */
struct later_config;

struct options {
    bool sentinel; /* --sentinel, or started by such a name: no data, other commands */
    struct net_config net;
    struct client_config client;
    struct process_config process;
    struct monitor_config monitor;
    struct types_limits types;
    struct ks_config keyspace;
    struct replication_config replication;
    struct persist_config persist;
    struct cluster_settings cluster;
    struct gateway_config gateway;
    struct tls_config tls;
    struct later_config *later;
    struct newer_config *newer; /* values that have no effect (config/options_ignored.c) */
};

/* Where masters and other Sentinels reach this server. */
static inline int options_peer_port(const struct options *o)
{
    return o->tls.replication && o->tls.port ? o->tls.port : o->net.port;
}

static inline bool listens_beyond_loopback(const struct net_config *net)
{
    for (int i = 0; i < net->bind_n; i++)
        if (!host_is_loopback(net->bind[i] + (net->bind[i][0] == '-')))
            return true;
    return false;
}

static inline bool options_have_gateway(const struct options *o)
{
    return o->gateway.port || o->tls.gateway_port || o->gateway.unixsocket[0];
}

static inline bool options_have_discovery(const struct options *o)
{
    return o->gateway.discovery_port || o->tls.discovery_port;
}

static inline bool options_have_replica_port(const struct options *o)
{
    return o->gateway.replica_port || o->tls.replica_port;
}

static inline const char *maxmemory_policy_name(const struct options *o)
{
    static const char *const names[] = { "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl",
                                         "allkeys-lru",  "allkeys-lfu",  "allkeys-random",  "noeviction" };
    return names[o->keyspace.maxmemory_policy];
}
