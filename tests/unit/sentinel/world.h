/* A small world for Sentinels: nodes that answer as Redis does, a network with delay, and a clock of its own. All of
 * it comes from one seed. Included by the tests alone. */
#pragma once

#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/buf.h"
#include "common/prng.h"
#include "common/witness.h"
#include "sentinel/sentinel.h"

enum { SENTINELS_MAX = 5, NODES_MAX = 4, CONNS_MAX = 4096, HELLOS_MAX = 64, FIRST_PORT = 7000, SENTINEL_PORT = 26379 };

enum handover_answer { HANDS_OVER, REFUSES_HANDOVER, FORGETS_HANDOVER };

struct world_node { /* a data node */
    int port;
    int master; /* index of whom it follows, -1: it is a master */
    bool frozen, gone;
    int64_t offset;
    int priority;
    bool guards;                   /* while it follows node 0, which has lost its data */
    msec_t started_at, follows_since;
    enum handover_answer failover; /* what it makes of FAILOVER */
    int history, previous;         /* numbers of its replication IDs; 0: it reports none */
    int origin;                    /* repl_history_origin; 0: it reports none */
    bool has_keys, never_linked, link_down;
    bool is_catching_up;
    bool is_ouro, guards_tail, outweighed, loss_is_old;
    msec_t held_at;                /* the last RESTART_HOLD */
    int handovers, aborts;         /* FAILOVER TO, FAILOVER ABORT: how often */
    int told_no_one;               /* SLAVEOF NO ONE: how often */
    const char *strong;            /* strong_state; NULL: it is not in strong mode */
    int roster;                    /* strong_roster */
    bool failing_over;             /* it reports a handover in progress */
    bool refuses;                  /* strong mode: it does not serve, whatever its state is */
    bool loses;                    /* strong mode: SLAVEOF NO ONE only makes its priority 0 */
    struct witness_line heard[2];  /* strong mode: the last HERE and the last SAYS that were published to it */
};

struct world_conn { /* from a Sentinel to anybody */
    bool used, subscribed, cut;
    int from;       /* Sentinel */
    int port;
    sentinel_conn_id id;
    struct buf out; /* on its way there */
    struct buf in;  /* and back */
    msec_t out_at, in_at;
    bool up_told;
};

struct world {
    struct prng chance;
    msec_t now;
    int sentinels_n, nodes_n;
    struct sentinel *sentinels[SENTINELS_MAX];
    bool sentinel_gone[SENTINELS_MAX];
    bool apart[SENTINELS_MAX]; /* cut off from all others */
    bool severed[SENTINELS_MAX][SENTINELS_MAX]; /* The first one's connections to the second are silent. */
    struct sentinel_actions actions[SENTINELS_MAX];
    struct world_node nodes[NODES_MAX];
    struct world_conn conns[CONNS_MAX];
    struct buf events[SENTINELS_MAX]; /* "name text\n" */
    int masters[1024]; /* by config epoch: the node, + 1 */
    int saves;
    msec_t save_ms, saving_until[SENTINELS_MAX]; /* A Sentinel neither sends nor receives while it saves. */
};

void world_init(struct world *, uint64_t seed, int sentinels, int nodes);
void world_done(struct world *);
void world_run(struct world *, msec_t ms);
/* Runs until it is so; the time it took, or a failed test after `limit`. */
msec_t world_until(struct world *, bool (*is_so)(const struct world *), msec_t limit, const char *what);
int world_master_seen_by(struct world *, int sentinel); /* index of a node */
/* A hello of Sentinel `from` with another current epoch. */
void world_tell_epoch(struct world *, int sentinel, int from, int epoch);
void world_publish(struct world *, int node, struct bytes payload); /* on its hello channel */
bool world_had(const struct world *, int sentinel, const char *event);
char *world_ask(struct world *, int sentinel, const char *line); /* SENTINEL ...: the reply as text; to be freed */
