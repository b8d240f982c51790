/* Declarations shared by lanes.c, which runs the threads, and visits.c, which moves the connections. Only the loop's
 * thread uses them, except for `sleep`. */
#pragma once

#include <pthread.h>

#include "common/prng.h"
#include "server/loop/lane.h"
#include "server/loop/lanes.h"
#include "server/loop/lending.h"

struct visit {
    struct conn *conn; /* NULL: the seat is free */
    size_t delayed;    /* see visit_delayed_bytes */
    uint16_t next_free;
    bool is_ending;   /* It gets no more orders. */
    bool is_recalled; /* NOTE_RETURNED will come. */
    bool is_stuck;
    bool is_awaited; /* The end of its send must wake the loop. */
    bool holds_replies;
};

/* The loop's end of a lane. */
struct dock {
    struct lane *lane; /* NULL while no thread runs */
    pthread_t thread;
    int fds[2]; /* for a forked child, which has no `lane` */
    bool is_closing;

    uint64_t orders_end, orders_published, pieces_end, notes_read, notes_freed;

    struct visit *visits;                  /* by seat */
    unsigned guests, seats_used, free_seat; /* There is a free seat below seats_used if guests is less than that. */
    unsigned swept;                        /* the seat at which the search for idle guests continues */

    unsigned to_recall;
    unsigned active, reads; /* in this period */
    usec_t cpu_us;          /* of the thread, at the start of the period */
    usec_t earlier_cpu_us;  /* of its predecessors */
};

enum lanes_mode { LANES_ON_DEMAND, LANES_ALWAYS, LANES_CHURN };

/* It has its own mapping, so unused docks take no memory. */
struct lanes { /* NOLINT(clang-analyzer-optin.performance.Padding): `sleep` has its own cache lines */
    enum lanes_mode mode;
    unsigned allowed; /* The docks behind these are closing or unused. */
    unsigned n_docks; /* that were ever allowed */
    unsigned guests;
    unsigned awaited;       /* sends whose end must wake the loop */
    unsigned replicas_away; /* see visit_hold_replies */
    unsigned target, to_lend;
    unsigned active; /* at home, in this period */
    uint8_t period;
    bool recalls_all, has_closing, has_stopped;

    struct lending lending;
    usec_t period_began, cpu_us; /* cpu_us is the loop's, or 0 if it was not read. */
    uint64_t home_reads, turns;  /* at the start of the period */
    usec_t no_start_until;
    struct {
        usec_t at;
        double user_s, sys_s;
        int percent;
    } kernel; /* the share of system time in the loop's CPU time */
    struct prng churn;

    alignas(LANE_LINE) atomic_int sleep; /* enum loop_sleep */
    alignas(LANE_LINE) struct dock docks[LENDING_LANES_MAX];
};

static inline unsigned dock_room(const struct dock *d)
{
    return d->lane && !d->is_closing ? d->lane->seats - d->guests : 0;
}

void visit_take_note(struct dock *, const struct note *);
