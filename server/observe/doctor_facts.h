/* The input and output of DOCTOR's checks. Each check is a pure function of the facts, which doctor_collect.c collects
 * and tests construct. */
#pragma once

#include <stdbool.h>

#include "cluster/health.h"
#include "replication/strong.h"
#include "server/gateway/cross_shard_stats.h"
#include "server/loop/process.h"
#include "server/observe/doctor.h"
#include "server/disk/discarded.h"

struct options;

#define DOCTOR_NAME 80 /* buffer size for the name of a client, node or replica */
#define DOCTOR_GONE 8  /* maximum number of missing replicas to report */

/* History metrics aggregated over recent minutes. */
struct doctor_span {
    int minutes; /* minutes of history available */
    float mean[SERIES_N], max[SERIES_N];
};

/* Fields are grouped by subject, not by size. */
struct doctor_findings {
    unsigned n, named;
    char text[320]; /* the first `named` of them */
};

struct doctor_facts { /* NOLINT(clang-analyzer-optin.performance.Padding) */
    const struct options *options;
    bool sentinel, cluster, replica, loading;
    msec_t now, started; /* Unix ms */

    /* ---- the machine ---- */
    bool system_known;
    struct process_system system;
    int64_t overflows_lately;                                      /* listen queue overflows since startup */
    int64_t periods_lately, throttled_lately, throttled_us_lately; /* in the last 10 min; periods is -1 if unknown */
    int64_t memory_total;                                          /* of the machine */
    bool supervised;
    int gateways;    /* of `ouro-slots serve` */
    bool is_gateway; /* This node is one of them. */
    bool uring; /* the event loop uses io_uring; otherwise uring_reason says why not */
    const char *uring_reason;
    double io_threads_busy; /* the mean CPU utilization of the I/O threads since the previous round */

    /* ---- the history ---- */
    bool rows;                    /* the history has samples from this run */
    float last[SERIES_N];         /* the newest sample */
    struct doctor_span ten, hour; /* 10 and 60 minutes */
    int slow_fsyncs;              /* seconds in the last 10 min with an fsync that took over 1 s */

    /* ---- memory ---- */
    uint64_t used, resident, counted; /* counted is the part that counts toward maxmemory */
    uint64_t keys, keys_expiring;
    uint64_t cached; /* the part of `counted` that cache-databases hold; 0 while memory is far from maxmemory */
    double growth;   /* memory growth in bytes/s, or 0 */
    bool child;      /* a snapshot or rewrite is running */
    bool oom_lately; /* maxmemory rejected commands in the last minute */

    /* ---- persistence ---- */
    bool saves_fail, appends_fail, writes_refused;
    uint64_t rewrite_needs, snapshot_needs; /* the bytes of free disk space that they wait for, or 0 */
    bool aof_on;
    msec_t last_save;
    int64_t backup_age_s;
    bool backup_reported;
    uint64_t changes;
    uint64_t json_keys;
    usec_t fork_us;
    bool restore_unfinished; /* ouro-slots has left its mark; see tools/slots/transfer/flush.c. */
    char stray_file[256]; /* see server/disk/stray_keys.h */
    struct discarded_copies discarded;
    bool walks;         /* Snapshots and rewrites currently do not fork. */
    uint64_t cow_bytes; /* copied during the last forked save or rewrite, whichever is more */

    /* ---- replication ---- */
    int replicas;
    struct {
        char name[DOCTOR_NAME]; /* "" if no replica is falling behind */
        double lag, gain;       /* seconds, and seconds of lag added per second */
        double drain, stream;   /* bytes/s that the replica receives and that the master writes */
    } slow;
    struct {
        char name[DOCTOR_NAME];
        int copies; /* full syncs in the last hour */
        enum sync_cause { SYNC_CAUSE_BACKLOG, SYNC_CAUSE_UNFINISHED, SYNC_CAUSE_OTHER } cause; /* of the last one */
    } copied;
    int gone_n;
    struct doctor_gone {
        char name[DOCTOR_NAME];
        double s;       /* seconds since it last responded */
        bool connected; /* it is connected but does not respond */
    } gone[DOCTOR_GONE];
    double backlog_window; /* seconds of writes that the backlog holds; -1 if unknown */
    double write_rate;     /* bytes/s of the replication stream */
    double data_age;       /* replication lag in seconds; 0 on a master, -1 if unknown */
    int good_replicas;     /* replicas that count for min-replicas-to-write */
    struct {
        char name[DOCTOR_NAME]; /* the master that this replica cannot reach, or "" */
        char why[128];
    } lost;

    /* ---- strong mode ---- */
    struct {
        struct strong_view view; /* without its `reason` */
        char refusal[512];       /* why data commands are rejected, or "" */
        msec_t resumed_ms_ago;   /* since view.resumed.at */
        bool linked;             /* this replica is connected to its master */
        bool monitored;          /* a Sentinel monitors this node */
        /* On a master in strong mode, each of these names one such replica or is "". */
        char not_member[DOCTOR_NAME]; /* It has `strong yes`, but it is not a full member. */
        char too_slow[DOCTOR_NAME];   /* It has left, because it delayed the writes. */
        char not_strong[DOCTOR_NAME]; /* It runs Ouro without strong mode. */
        char foreign[DOCTOR_NAME];    /* It runs another server. */
    } strong;

    /* ---- the cluster ---- */
    int masters, cluster_nodes; /* counts only masters with slots */
    char myself[DOCTOR_NAME];   /* ip:port, for tools */
    int cluster_replicas;       /* this node's replicas according to the cluster */
    struct {
        enum health_state state;
        struct health_reason reason; /* the first one, unless the state is HEALTH_OK */
        int reasons, unchecked_nodes;
        bool refuses; /* cluster_state is fail */
    } health;
    struct {
        char risk[480], fix[640]; /* "" if the placement is safe */
        char voters_fix[640];     /* "" if there are enough voters */
        bool loses_shard, handover_helps;
    } placement;
    bool map_is_blocked;
    bool users_differ; /* see agreement.h */
    struct {
        char name[DOCTOR_NAME]; /* a node whose maxmemory differs from this node's, or "" */
        uint64_t bytes;
    } other_limit;
    struct {
        const char *failure; /* why this node would reject its own masteruser and masterauth, or NULL */
        char user[DOCTOR_NAME];
    } login;
    bool only_votes; /* see checkup_only_votes */
    struct {
        /* spare_host has a replica that another master can spare */
        char name[DOCTOR_NAME], id[41], spare_host[DOCTOR_NAME];
        int spare_port;
        unsigned slots; /* 0 if there is no such master */
    } alone;            /* a master without a replica, while others have some */
    struct {
        char host[DOCTOR_NAME];
        unsigned slots; /* 0 if no master shares a host with all its replicas */
        bool elsewhere; /* there are nodes on other hosts */
    } same_host;
    struct {
        int slot; /* -1 if no slot is migrating */
        bool importing;
        char peer[DOCTOR_NAME];
        double still; /* seconds since a key last moved */
    } stuck;
    struct {
        char name[DOCTOR_NAME]; /* ip:port of a node whose bus port is unreachable, or "" */
        int port;
    } bus;
    struct {
        char used[DOCTOR_NAME], ignored[DOCTOR_NAME]; /* ip:port of two processes with the same node ID, or "" */
    } twins;
    char old_node[DOCTOR_NAME]; /* ip:port of a node whose release is refused, or "" */
    char copied_node[DOCTOR_NAME]; /* the same for a copy that has been taken over */
    struct {
        char told[DOCTOR_NAME], client[DOCTOR_NAME], used[DOCTOR_NAME]; /* told is the unreachable address, or "" */
    } announce;
    bool load_known;             /* every master has reported its load */
    double all_busy, all_memory; /* sums over all masters: CPU cores and bytes */
    double own_busy, own_memory;
    double calm_s; /* seconds for which one machine could have handled the whole load */
    struct {
        int slot; /* -1 if unknown */
        double share;
    } heavy;

    /* ---- the gateway ---- */
    struct {
        char link_error[400];
        double lock_s;      /* the age of the oldest lock */
        unsigned lock_coordinator;                        /* a slot of the shard that coordinates its transaction */
        char script[DOCTOR_NAME], script_id[DOCTOR_NAME]; /* the oldest running script of this coordinator, or "" */
        double script_s;                                  /* its age */
        uint64_t broken, stopped, broken_at_reset, stopped_at_reset; /* transactions and scripts */
        enum doctor_doubt { DOUBT_NONE, DOUBT_FAILOVER, DOUBT_RESUMPTION, DOUBT_CRASH, DOUBT_REBOOT } doubt;
        msec_t doubt_at;   /* Unix time of that failure, which may have left transactions partly applied */
        msec_t overdue_at; /* when transactions last gave up waiting for a sync, or 0 */
        msec_t unfinished_sync_at; /* see tx_unfinished_sync */
        msec_t reset_at;   /* of DOCTOR RESET */
        uint64_t spanning, open_runs;                                /* in the last minute */
        uint64_t contained_runs; /* the open runs that `learned` would have avoided */
        char open_script[DOCTOR_NAME], escaped_script[DOCTOR_NAME]; /* The second has needed an undeclared slot. */
        struct cross_shard_kind escape; /* a declared and an undeclared key of such scripts; `command` may be NULL */
        struct cross_shard_kind
            cross_shard; /* the most frequent one that a hash tag avoids; `command` is NULL if there is none */
    } gateway;
    struct {
        const char *closed; /* why the discovery port refuses connections, or NULL */
        bool bars_gateway;
        bool is_full; /* It has rejected a connection in the last minute. */
        int limit;
        /* The address of one node with each problem, or "". */
        char without_gateway[HEALTH_ADDRESS], without_port[HEALTH_ADDRESS], other_name[HEALTH_ADDRESS];
        char other_login[HEALTH_ADDRESS], without_replica_port[HEALTH_ADDRESS];
    } discovery;

    /* ---- shared users and settings ---- */
    struct {
        struct doctor_findings overrides, failures;
    } shared;

    /* ---- clients ---- */
    uint64_t clients, maxclients, maxclients_wanted;
    struct {
        char who[DOCTOR_NAME]; /* the library and host with the most connections */
        double share, idle;    /* its share of the clients, and the share idle for over an hour */
    } most;
    char newest_host[DOCTOR_NAME]; /* the source of most recent connections */
    struct {
        char who[DOCTOR_NAME], command[64];
        char keys[32];  /* the key's prefix followed by "*", or "" if unknown */
        double ms;      /* 0 if there was no slow command */
        double own_ms;  /* the part of `ms` that was not CPU contention */
        bool measured;  /* own_ms was measured, not assumed */
        bool restarted; /* it ran before the last restart and is known from the history */
    } slowest;          /* the slowest command in the last hour */
    bool slow_log;      /* the slow log records commands that take 100 ms */
    double unread;      /* bytes of replies that clients have not read */
    struct {
        char who[DOCTOR_NAME];
        uint64_t id; /* 0 if none was found */
        double bytes;
    } reader; /* the client with the most unread replies */

    /* ---- security ---- */
    bool open;              /* the default user has no password */
    bool requires_secret;   /* see secret_is_required */
    bool secret_is_placeholder;
    const char *example_user; /* one with a password from the manual, or NULL */
    bool clients_from_afar; /* a client has connected from another machine since startup */
    int64_t certificate_s;  /* seconds until it expires; INT64_MAX without a certificate */
    int64_t certificate_early_s; /* seconds until it becomes valid, or 0 */
    bool certificate_newer; /* the file is newer than the loaded certificate */

    /* ---- Sentinel ---- */
    struct {
        char name[DOCTOR_NAME], host[DOCTOR_NAME]; /* a master that can't be failed over, or "" */
        int sentinels, alive;
    } watched;
    int masters_watched;
    struct {
        char user[DOCTOR_NAME], client[DOCTOR_NAME]; /* the latest failed login */
        uint64_t times;                              /* 0 if none failed in the last minute */
    } refused;                                       /* failed logins as the same user */
};

/* The text of a finding. */
struct doctor_words {
    char say[560]; /* the description, or the reason for DOCTOR_UNKNOWN */
    char fix[768]; /* the fix: a command or an instruction */
    bool urgent;   /* raises the severity to error */
    bool early;    /* see struct doctor_report */
};

typedef enum doctor_state doctor_judge(const struct doctor_facts *, struct doctor_words *);

struct doctor_check {
    const char *id;
    enum doctor_severity severity;
    doctor_judge *judge;
    const char *condition;
};

enum {
    SYSTEM_CHECKS = 10,
    MEMORY_CHECKS = 6,
    PERSISTENCE_CHECKS = 10,
    REPLICATION_CHECKS = 7,
    STRONG_CHECKS = 8,
    CLUSTER_CHECKS = 19,
    GATEWAY_CHECKS = 8,
    SHARED_CHECKS = 2,
    CLIENT_CHECKS = 4,
    SECURITY_CHECKS = 5,
    SENTINEL_CHECKS = 1
};
extern const struct doctor_check doctor_system_checks[SYSTEM_CHECKS], doctor_memory_checks[MEMORY_CHECKS],
    doctor_persistence_checks[PERSISTENCE_CHECKS], doctor_replication_checks[REPLICATION_CHECKS],
    doctor_strong_checks[STRONG_CHECKS], doctor_cluster_checks[CLUSTER_CHECKS], doctor_client_checks[CLIENT_CHECKS],
    doctor_security_checks[SECURITY_CHECKS], doctor_sentinel_checks[SENTINEL_CHECKS],
    doctor_gateway_checks[GATEWAY_CHECKS], doctor_shared_checks[SHARED_CHECKS];

const struct doctor_facts *doctor_facts(const struct doctor *); /* the most recently collected facts */
bool doctor_is_ignored(const char *check, const char *ignored); /* by ignore-warnings (doctor_system.c) */

/* ---- debouncing (doctor.c) ---- */
struct doctor_hold {
    bool holds, told;
    usec_t changed; /* when `holds` last changed */
};
enum doctor_step { DOCTOR_STAYS, DOCTOR_BEGINS, DOCTOR_ENDS };
/* Updates the condition's state. A finding begins or ends only after the condition has been stable for a while. */
enum doctor_step doctor_hold_step(struct doctor_hold *, bool holds, usec_t now);

/* ---- writing findings ---- */
enum doctor_state doctor_unknown(struct doctor_words *, const char *why);
enum doctor_state doctor_too_early(struct doctor_words *, const char *why); /* unknown until more time has passed */
/* Sets the description and returns DOCTOR_FOUND. doctor_fix sets the fix. */
enum doctor_state doctor_found(struct doctor_words *, const char *format, ...) __attribute__((format(printf, 2, 3)));
void doctor_fix(struct doctor_words *, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Parts of commands that operators paste into a shell or into redis-cli. */
struct doctor_argument {
    char s[408];
};
/* Quotes the text if necessary. Returns `placeholder` if the text cannot be quoted in the same way for both. */
struct doctor_argument doctor_quote(const char *text, const char *placeholder);
/* Whether tools must connect with TLS: there is no other port, or MIGRATE uses TLS. */
bool doctor_tools_use_tls(const struct options *);
struct doctor_argument doctor_tool_options(const struct options *); /* " --tls --cacert ...", or "" */

const char *doctor_load_advice(const struct doctor_facts *); /* what would relieve this node if it is saturated */
int doctor_helpful_threads(const struct doctor_facts *); /* a value of io-threads for a saturated node, or 0 */

#define DOCTOR_NUMBER 24
struct doctor_text {
    char s[DOCTOR_NUMBER];
};
struct doctor_text doctor_size(double bytes);  /* "11.2 GB" */
struct doctor_text doctor_count(double n);     /* "1,204", "8.1 M" */
struct doctor_text doctor_time(double s);      /* "6.5 s", "5 h" */
struct doctor_text doctor_limit(double bytes); /* rounded down, for a directive: "11gb", "716mb" */
void doctor_log_access(const struct doctor_facts *); /* doctor_clients.c: the warnings of a start */
