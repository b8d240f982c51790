/* Collects DOCTOR's facts in small parts, so that none blocks the event loop for long. The structs hold the state
 * needed to compare one round with the next. Times use DOCTOR's own monotonic clock (doctor_set_pace). */
#pragma once

#include "server/observe/doctor_facts.h"

#define TRACKED_REPLICAS 32
#define TRACKED_MOVES    16
#define TRACKED_MINUTES  10
#define TRACKED_FSYNCS   8

/* Facts about the system, which a background job reads. */
struct system_job {
    struct process_system system;
    char snapshot[4096], certificate[4096]; /* paths */
    int64_t certificate_at;                 /* the file's modification time in Unix seconds, or 0 */
    struct job *job;                        /* NULL once the fields above are filled in */
};

struct system_state {
    struct system_job *under_way; /* or NULL */
    usec_t next;
    int64_t first_overflows;
    struct {
        int64_t periods, throttled, us;
    } cpu[TRACKED_MINUTES]; /* recent readings, the newest at n - 1 */
    int n;
    int64_t certificate_at;
};

struct tracked_replica {
    char name[DOCTOR_NAME];
    uint64_t peer;
    usec_t since, seen;       /* when its lag began to grow, and when it was last connected */
    double silent_s;          /* seconds since its last response, at `seen` */
    double lag, lag_at_first; /* seconds, at `mark` and at `since` */
    usec_t mark;
    usec_t copied[3]; /* times of its last full syncs, or 0 */
    enum sync_cause cause; /* of the last one */
    bool is_syncing;       /* It has acknowledged nothing since the last one began. */
    bool connected;   /* at the last check */
    bool missed;      /* it was online, so its departure is reported */
};

struct data_state {
    struct tracked_replica replicas[TRACKED_REPLICAS];
    uint64_t full_syncs;
    struct {
        usec_t at, real; /* real is not affected by the pace; used for the rate */
        int64_t offset;
    } before, last; /* stream positions at least a minute ago and more recently */
    char replid[8]; /* the stream that these offsets belong to */
    uint64_t oom;
    usec_t oom_at;                     /* 0 if never */
    uint64_t next_second, next_minute; /* the history's position at the last check */
    usec_t slow_fsyncs[TRACKED_FSYNCS];
    unsigned slow_fsyncs_n;
};

struct cluster_tracking {
    size_t next;                /* index of the next node to check */
    struct doctor_facts *found; /* partial results of the current round */
    struct {
        int slot;
        uint64_t keys;
        usec_t since;
    } moves[TRACKED_MOVES];
    struct {
        char ip[48];
        int port, bus_port;
        usec_t first, last; /* when the handshake was first and last seen; 0 if none */
        uintptr_t record;   /* A node keeps it when the handshake completes, even if it announces another address. */
    } met;
    usec_t calm_since; /* since when one machine would have been enough, or 0 */
};

struct gateway_tracking {
    usec_t since;
    uint64_t spanning, open_runs, contained_runs; /* the counters at that time */
};

/* The slowest command of earlier runs. It comes from the history, because a restart clears the slow log. */
struct slow_command {
    bool known;
    char command[64], who[DOCTOR_NAME];
    double ms;
    msec_t at; /* Unix ms; 0 if there is none */
};

struct doctor_collector {
    struct node *node;
    struct system_state system;
    struct data_state data;
    struct cluster_tracking cluster;
    struct gateway_tracking gateway;
    struct {
        uint64_t rejected;
        usec_t rejected_at; /* when that counter last grew */
    } discovery;
    struct {
        double active_s; /* of all of them */
        usec_t at;
    } io_threads;
    struct slow_command before;
};

typedef void collect_fn(struct doctor_collector *, struct doctor_facts *, usec_t now);
collect_fn collect_node, collect_system, collect_history, collect_data, collect_replicas; /* doctor_collect.c */
collect_fn collect_strong;                                                                /* doctor_collect.c */
collect_fn collect_nodes, collect_moves, collect_loads, collect_health;                   /* doctor_collect_cluster.c */
collect_fn collect_clients, collect_slow_log, collect_security, collect_sentinels;        /* doctor_collect_clients.c */
collect_fn collect_gateway, collect_discovery;                                            /* doctor_collect_gateway.c */
collect_fn collect_peers;                                                                 /* doctor_collect_peers.c */
collect_fn collect_shared;                                                                /* doctor_collect_shared.c */
void collect_done(struct doctor_collector *);
/* Returns the memory growth of the last minute in bytes/s, or 0 if there was none or it stopped in the last 10 s. */
double collect_growth(const struct history_image *);

/* Copies a user-chosen name, truncated and with unprintable bytes replaced. */
void doctor_copy_name(char ret_name[static DOCTOR_NAME], struct bytes);
/* Reduces a key to its prefix: "feed:1204" becomes "feed:*", and "news" stays. This keeps user IDs out of findings. */
void doctor_key_prefix(char *ret_keys, size_t size, struct bytes key);
/* Parses a slow command event, such as "keys from cron took 600 ms". Returns false for a command other than KEYS that
 * took less than 100 ms or was slowed by CPU contention. */
bool doctor_parse_slow(const char *text, struct slow_command *ret_slow);
