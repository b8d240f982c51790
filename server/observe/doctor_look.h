/* How DOCTOR gathers its facts, in parts, so that none takes the event loop for long. What only a difference tells is
 * remembered here from look to look. All times are its own monotonic time (doctor_set_pace). */
#pragma once

#include "server/observe/doctor_facts.h"

#define LOOK_REPLICAS 32
#define LOOK_MOVES    16
#define LOOK_MINUTES  10
#define LOOK_FSYNCS   8

/* Facts about the system, which a background job reads. */
struct system_look {
    struct process_system system;
    char snapshot[4096], certificate[4096]; /* paths */
    int64_t certificate_at;                 /* when its file was written, s since 1970; 0: there is none */
    struct job *job;                        /* NULL once the fields above are filled in */
};

struct look_system {
    struct system_look *under_way; /* or NULL */
    usec_t next;
    int64_t first_overflows;
    struct {
        int64_t periods, throttled, us;
    } cpu[LOOK_MINUTES]; /* the last looks, the newest at n - 1 */
    int n;
    int64_t certificate_at;
};

struct look_replica {
    char name[DOCTOR_NAME];
    uint64_t peer;
    usec_t since, seen;       /* its lag has grown since; it was connected */
    double silent_s;          /* then, since its last answer */
    double lag, lag_at_first; /* s; at the last mark, and when it began to grow */
    usec_t mark;
    usec_t copied[3]; /* its last full syncs; 0: none */
    bool connected;   /* at the last check */
    bool missed;      /* it had all data: when it goes, that is told */
};

struct look_data {
    struct look_replica replicas[LOOK_REPLICAS];
    uint64_t full_syncs;
    struct {
        usec_t at, real; /* real: of the clock, for the rate */
        int64_t offset;
    } before, last; /* the stream, a minute ago or more; and since then */
    char replid[8]; /* of these offsets: another stream has others */
    uint64_t oom;
    usec_t oom_at;                     /* 0: never */
    uint64_t next_second, next_minute; /* of the history, when it was last looked at */
    usec_t slow_fsyncs[LOOK_FSYNCS];
    unsigned slow_fsyncs_n;
};

struct look_cluster {
    size_t next;                /* the master to be looked at */
    struct doctor_facts *found; /* of the round under way: only alone, same_host, masters */
    struct {
        int slot;
        uint64_t keys;
        usec_t since;
    } moves[LOOK_MOVES];
    struct {
        char ip[48];
        int port, bus_port;
        usec_t first, last; /* it was named; last: still waited for. 0: none */
    } met;
    usec_t calm_since; /* 0: it isn't */
};

/* The worst slow command of the runs before: the slow log begins anew, the history goes on. */
struct look_slow {
    bool known;
    char command[64], who[DOCTOR_NAME];
    double ms;
    msec_t at; /* ms since 1970; 0: there is none */
};

struct doctor_look {
    struct node *node;
    struct look_system system;
    struct look_data data;
    struct look_cluster cluster;
    struct look_slow before;
};

typedef void look_fn(struct doctor_look *, struct doctor_facts *, usec_t now);
look_fn look_at_node, look_at_system, look_at_history, look_at_data, look_at_replicas; /* doctor_look.c */
look_fn look_at_nodes, look_at_moves, look_at_loads;                                   /* doctor_look_cluster.c */
look_fn look_at_clients, look_at_slow_log, look_at_doors, look_at_sentinels;           /* doctor_look_clients.c */
void look_done(struct doctor_look *);
/* Bytes a second by which the data grew in the last minute. 0: not, or it has stopped in the last 10 s. */
double look_growth(const struct history_image *);

/* For names that users choose: one line, without control characters, cut. */
void look_put_name(char ret_name[static DOCTOR_NAME], struct bytes);
/* What keys of its kind have in common: "feed:*" of feed:1204, "news" of news. No number of a user gets there. */
void look_put_keys(char *ret_keys, size_t size, struct bytes key);
/* A slow command as its event names it, "keys from cron took 600 ms". False: it was no KEYS, and others had the
 * processor or it took less than 100 ms. */
bool look_read_slow(const char *text, struct look_slow *ret_slow);
