/* What the checks of DOCTOR judge, and how they say it. A check is a pure function of these facts: doctor_look.c
 * gathers them, tests make them up. */
#pragma once

#include <stdbool.h>

#include "server/loop/process.h"
#include "server/observe/doctor.h"

struct options;

#define DOCTOR_NAME 80 /* bytes of a name of a client, node or replica */
#define DOCTOR_GONE 8  /* replicas that are missed, at most */

/* Figures of the history over the last minutes. */
struct doctor_span {
    int minutes; /* that there are; 0: none yet */
    float mean[SERIES_N], max[SERIES_N];
};

/* In the order of their subjects, not of their sizes. */
struct doctor_facts { /* NOLINT(clang-analyzer-optin.performance.Padding) */
    const struct options *options;
    bool sentinel, cluster, replica, loading;
    msec_t now, started; /* since 1970 */

    /* ---- the machine ---- */
    bool looked_at_system;
    struct process_system system;
    int64_t overflows_lately;                                      /* listen_overflows since the start */
    int64_t periods_lately, throttled_lately, throttled_us_lately; /* of the last 10 min; periods -1: not known */
    int64_t memory_total;                                          /* of the machine */
    bool supervised;
    bool uring; /* the event loop uses io_uring; else why not: */
    const char *uring_reason;

    /* ---- the history ---- */
    bool rows;                    /* there are some of this run */
    float last[SERIES_N];         /* the newest */
    struct doctor_span ten, hour; /* 10 and 60 minutes */
    int slow_fsyncs;              /* seconds with one above 1 s, of the last 10 min */

    /* ---- memory ---- */
    uint64_t used, resident, counted; /* counted: of it, what maxmemory is about */
    uint64_t keys, keys_expiring;
    double growth;   /* bytes/s; 0: they do not grow now */
    bool child;      /* a snapshot or rewrite runs */
    bool oom_lately; /* commands were refused above maxmemory in the last minute */

    /* ---- persistence ---- */
    bool saves_fail, appends_fail, writes_refused;
    bool aof_on;
    msec_t last_save;
    uint64_t changes;
    usec_t fork_us;

    /* ---- replication ---- */
    int replicas;
    struct {
        char name[DOCTOR_NAME]; /* "": none falls behind */
        double lag, gain;       /* s; s of lag a second */
        double drain, stream;   /* bytes/s */
    } slow;
    struct {
        char name[DOCTOR_NAME];
        int copies; /* full syncs in the last hour */
    } copied;
    int gone_n;
    struct doctor_gone {
        char name[DOCTOR_NAME];
        double s;       /* since its last answer */
        bool connected; /* it does not answer, but its connection is still there */
    } gone[DOCTOR_GONE];
    double backlog_window; /* s; -1: not known */
    double write_rate;     /* bytes/s of the stream */
    double data_age;       /* s; 0 on a master, -1 if unknown */
    int good_replicas;     /* that count for min-replicas-to-write */
    struct {
        char name[DOCTOR_NAME]; /* of the master that a replica can't reach, or "" */
        char why[128];
    } lost;

    /* ---- the cluster ---- */
    int masters, cluster_nodes; /* masters: with slots */
    char myself[DOCTOR_NAME];   /* ip:port, for tools */
    int cluster_replicas;       /* that the cluster lists for this node */
    bool refuses;               /* cluster_state is fail */
    struct {
        char name[DOCTOR_NAME]; /* one of them, ip:port */
        unsigned slots;
    } failed;       /* masters that nobody has replaced */
    unsigned owned; /* slots that belong to a node */
    struct {
        char name[DOCTOR_NAME], id[41], spare_host[DOCTOR_NAME]; /* ip:port; a replica that another can spare, or "" */
        int spare_port;
        unsigned slots; /* 0: there is none */
    } alone;            /* a master without a replica, while others have some */
    struct {
        char host[DOCTOR_NAME];
        unsigned slots; /* 0: none */
        bool elsewhere; /* there are nodes on other hosts */
    } same_host;
    struct {
        int slot; /* -1: none */
        bool importing;
        char peer[DOCTOR_NAME];
        double still; /* s without a key moved */
    } stuck;
    struct {
        char name[DOCTOR_NAME]; /* ip:port; "": all answer */
        int port;
    } bus;
    struct {
        char told[DOCTOR_NAME], client[DOCTOR_NAME], used[DOCTOR_NAME]; /* told "": fine */
    } announce;
    bool load_known;             /* of all nodes */
    double all_busy, all_memory; /* of all masters: cores, bytes */
    double own_busy, own_memory;
    double calm_s; /* for so long one machine could have carried it all */
    struct {
        int slot; /* -1: not known */
        double share;
    } heavy;

    /* ---- clients ---- */
    uint64_t clients, maxclients, maxclients_wanted;
    struct {
        char who[DOCTOR_NAME]; /* library at host that has most connections */
        double share, idle;    /* its share; that of clients idle for more than an hour */
    } most;
    char newest_host[DOCTOR_NAME]; /* from which most of the latest connections came */
    struct {
        char who[DOCTOR_NAME], command[64];
        char keys[32];  /* the beginning of its key and "*"; "": not known */
        double ms;      /* 0: none */
        double own_ms;  /* of that, for itself; else other processes had the processor */
        bool measured;  /* that */
        bool restarted; /* since then: it is known from the history */
    } slowest;          /* of the last hour */
    bool slow_log;      /* it holds what takes 100 ms */
    double unread;      /* bytes of replies that wait for their clients */
    struct {
        char who[DOCTOR_NAME];
        uint64_t id; /* 0: not found */
        double bytes;
    } reader; /* for which most of them wait */

    /* ---- security ---- */
    bool open;              /* the default user has no password */
    bool clients_from_afar; /* a connection from another machine has been seen since the start */
    int64_t certificate_s;  /* that it is still good; INT64_MAX: there is none */
    int64_t certificate_early_s; /* until it becomes valid, or 0 */
    bool certificate_newer; /* its file is, than what is loaded */

    /* ---- Sentinel ---- */
    struct {
        char name[DOCTOR_NAME], host[DOCTOR_NAME]; /* a master that can't be failed over, or "" */
        int sentinels, alive;
    } watched;
    int masters_watched;
    struct {
        char user[DOCTOR_NAME], client[DOCTOR_NAME]; /* the latest one */
        uint64_t times;                              /* 0: none in the last minute */
    } refused;                                       /* logins as the same user */
};

/* What a check has to say. */
struct doctor_words {
    char say[320];  /* UNKNOWN: why */
    char cure[512]; /* a command, or what to do */
    bool urgent;    /* an error, whatever the check's severity is */
};

typedef enum doctor_state doctor_judge(const struct doctor_facts *, struct doctor_words *);

struct doctor_check {
    const char *id;
    enum doctor_severity severity;
    doctor_judge *judge;
    const char *looks_at;
};

enum {
    SYSTEM_CHECKS = 10,
    MEMORY_CHECKS = 6,
    PERSISTENCE_CHECKS = 5,
    REPLICATION_CHECKS = 7,
    CLUSTER_CHECKS = 10,
    CLIENT_CHECKS = 4,
    SECURITY_CHECKS = 3,
    SENTINEL_CHECKS = 1
};
extern const struct doctor_check doctor_system_checks[SYSTEM_CHECKS], doctor_memory_checks[MEMORY_CHECKS],
    doctor_persistence_checks[PERSISTENCE_CHECKS], doctor_replication_checks[REPLICATION_CHECKS],
    doctor_cluster_checks[CLUSTER_CHECKS], doctor_client_checks[CLIENT_CHECKS], doctor_security_checks[SECURITY_CHECKS],
    doctor_sentinel_checks[SENTINEL_CHECKS];

const struct doctor_facts *doctor_facts(const struct doctor *); /* of the last look */
bool doctor_is_ignored(const char *check, const char *ignored); /* by ignore-warnings (doctor_system.c) */

/* ---- when it is told (doctor.c) ---- */
struct doctor_hold {
    bool holds, told;
    usec_t changed; /* since then it holds, or no longer does */
};
enum doctor_step { DOCTOR_STAYS, DOCTOR_BEGINS, DOCTOR_ENDS };
/* A condition that came or went must stay so for a while before its finding begins or ends. */
enum doctor_step doctor_hold_step(struct doctor_hold *, bool holds, usec_t now);

/* ---- for the texts ---- */
enum doctor_state doctor_unknown(struct doctor_words *, const char *why);
/* DOCTOR_FOUND, with the sentence. The cure is written beside: doctor_cure. */
enum doctor_state doctor_found(struct doctor_words *, const char *format, ...) __attribute__((format(printf, 2, 3)));
void doctor_cure(struct doctor_words *, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Parts of commands that operators paste into a shell or into redis-cli. */
struct doctor_argument {
    char s[408];
};
/* Quotes the text if necessary. Returns `placeholder` if the text cannot be quoted in the same way for both. */
struct doctor_argument doctor_quote(const char *text, const char *placeholder);
/* Whether tools must connect with TLS: there is no other port, or MIGRATE uses TLS. */
bool doctor_tools_use_tls(const struct options *);
struct doctor_argument doctor_tool_options(const struct options *); /* " --tls --cacert ...", or "" */

#define DOCTOR_NUMBER 24
struct doctor_text {
    char s[DOCTOR_NUMBER];
};
struct doctor_text doctor_size(double bytes);  /* "11.2 GB" */
struct doctor_text doctor_count(double n);     /* "1,204", "8.1 M" */
struct doctor_text doctor_time(double s);      /* "6.5 s", "5 h" */
struct doctor_text doctor_limit(double bytes); /* rounded down, for a directive: "11gb", "716mb" */
