/* What the files of the node itself share. Nobody else includes this.
 *
 *     node.c       makes the parts, wires their hooks, frees them
 *     start.c      node_run: loads the data, then serves
 *     turn.c       what is done in each turn of the loop, and `hz` times a second
 *     shutdown.c   SHUTDOWN and signals */
#pragma once

#include "server/auto_placement.h"
#include "server/base/parts.h"
#include "server/base/turns.h"
#include "server/node.h"
#include "server/observe/load_meter.h"
#include "server/request/published.h"

/* The node's own state, behind the table that its parts see. */
struct node_state {
    struct node node;          /* the first: see state_of */
    struct published published;
    struct aof_load *aof_load; /* of the start; NULL: there was none to load */
    usec_t next_cron;  /* monotonic us; see schedule_cron */
    usec_t cron_target, cron_period; /* when `hz` alone would run it next, and how often */
    uint64_t cron_runs;
    bool cron_paused;  /* DEBUG PAUSE-CRON */
    bool cron_ran;     /* in this turn */
    struct turns turns;
    struct load_meter load; /* cluster mode */
    struct auto_placement placement;
    volatile int signalled;
    int last_signal; /* that began a shutdown */
    bool signal_waits; /* `signalled` counts when the append-only file has its first base */
    volatile bool ends_by_signal; /* a signal's shutdown waits for replicas or saves the data */
    int signal_ignored; /* it was said that it has to wait */
    bool stopping;
    int status;    /* of node_run */
    msec_t load_began;
    void (*ready)(void *ctx);
    void *ready_ctx;
};

static inline struct node_state *state_of(struct node *n)
{
    return (struct node_state *)n;
}

/* turn.c: as before_wait of io_handler. */
usec_t turn_before_wait(void *ctx);
/* shutdown.c: a signal came since the last turn. */
void shutdown_check_signal(struct node *);
