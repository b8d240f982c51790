/* What `ouro-slots status` has found out about a cluster, or about a master and its replicas. cmd_status.c collects
 * it, status_health.c judges it, and status_print.c prints it. */
#pragma once

#include "cluster/health.h"
#include "tools/slots/fleet/fleet.h"

enum { STATUS_KEYS = 5 };

struct status_row {
    struct member *node;
    double busy, lag_ms, lag_bytes; /* NAN if unknown */
    const char *state;              /* such as "ok", "syncing" or "unreachable" */
};

/* A problem, a running migration or a DOCTOR finding. */
struct status_note {
    char kind[16]; /* "outage", "problem", "migration", or a severity of DOCTOR */
    char id[40];   /* of a DOCTOR check or a reason of the verdict; otherwise empty */
    char node[280], text[900], fix[2048];
    bool names_node; /* The text needs no prefix. */
    int nodes;       /* how many nodes report this finding; `node` is the first */
};

/* The top keys of all nodes, from DOCTOR KEYS. */
struct status_keys {
    struct status_key {
        const struct member *node;
        char name[128];
        size_t name_n;
        bool truncated;
        long long db, amount; /* requests per second, or bytes */
    } top[STATUS_KEYS];
    int n;
};

struct status {
    struct fleet *fleet;
    enum health_state health;
    struct status_row rows[FLEET_MAX]; /* each master, in slot order, followed by its replicas */
    int rows_n, shards, strong_shards, unavailable_slots, read_only_slots;
    struct status_place {
        char name[256];
        bool zone;
        enum placement_danger danger;
    } * places; /* none while the cluster is down */
    int places_n;
    bool needs_handover; /* A handover would make the placement safer. */
    struct status_keys hot, large;
    bool scanning; /* A master has not finished its search for large keys. */
    struct status_note *notes;
    int notes_n;
};

/* An "outage" makes the state down, and a "problem" or an "error" makes it at least degraded. */
struct status_note *status_note(struct status *, const char *kind, const struct member *, const char *format, ...)
    PRINTF_LIKE(4);
void status_judge(struct status *); /* once the rows are listed */
void status_judge_sentinels(struct status *);
/* Appends the user and the TLS options, but never the password, to the note's `ouro-slots` command. */
void status_complete_fix(struct status_note *, const struct connection_options *);
/* Replaces the note's fix and returns true if this master's shard stays stopped until an operator forces a node. */
bool status_advise_force(struct status_note *, struct member *master);
void status_print_text(const struct status *);
void status_print_json(const struct status *);
