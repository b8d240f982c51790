/* Decides when recurring and background work runs. These functions read no clock, so their callers pass the
 * measurements. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/clock.h"

/* Exponential backoff for an operation that keeps failing. A zeroed struct allows an attempt at once. */
struct backoff {
    unsigned waits;  /* so far */
    usec_t retry_at; /* monotonic */
};

/* Starts the next wait and returns its length in units: 1, 2, 4 and so on, but at most 60. */
int backoff_wait(struct backoff *, usec_t unit_us, usec_t now);

/* The bytes that a snapshot child writes before it next measures its copy-on-write memory, given that it wrote `bytes`
 * in the `took_us` since the last measurement. The kernel walks all pages for a measurement, so a process with more
 * `memory` measures less often. */
uint64_t pacing_cow_stride(uint64_t bytes, usec_t took_us, size_t memory);

/* ---- background work; request/background.h takes the measurements ---- */

/* The kinds differ only in their share of a saturated node. */
enum work_kind {
    WORK_UPKEEP, /* It gets as much time as the requests, or twice that if none is free, up to 1 ms per iteration. */
    WORK_COPY,   /* A copy or a scan gets a third as much as the requests, which is a quarter of the time. */
    WORK_IMPORT, /* It gets as much as the requests, up to 10 ms, because writes queue behind it on another node. */
    WORK_SYNC,   /* It gets as much as the requests, or eight times that, up to 5 ms, but never less than a copy. */
    WORK_URGENT, /* It gets 1 ms in every iteration, because clients wait for it or have outrun it. */
    WORK_KINDS,
};

/* What the rule remembers about one activity. */
struct pacing_account {
    usec_t owed_us;     /* the part of its share that it has not had yet */
    usec_t overhead_us; /* between its last two slices, or 0 if a request ran in that time */
};

/* What an activity finds when it asks for a slice. */
struct pacing_turn {
    enum work_kind kind;
    int effort;                      /* multiplies its share; usually 1 */
    unsigned askers, askers_of_kind; /* the activities that are running; 0 counts as 1 */
    bool has_served;                 /* This iteration has run requests. */
    bool follows_served;             /* The previous one has, so `elapsed_us` includes the sending of their replies. */
    usec_t quiet_us;                 /* since the last request */
    usec_t elapsed_us;               /* since it last asked, without sleep and without background work */
};

struct pacing_decision {
    usec_t slice_us; /* 0: none */
    struct pacing_account account;
    bool is_owed; /* Replies wait for the slice, or probably will. */
};

/* The rule for all background work. Replies leave only when an iteration ends, so work in an iteration that has run
 * requests delays them, and a request that arrives during a slice waits for its end. Therefore:
 *
 * 1. An iteration that has run requests gets no slice.
 * 2. The other iterations get slices that are about as long as a request, or longer ones if no client is active.
 * 3. The time of the requests earns the work its share. If free iterations do not pay that, rule 1 gives way. */
struct pacing_decision pacing_background(struct pacing_account, const struct pacing_turn *);
struct pacing_account pacing_spend(struct pacing_account, usec_t us); /* Call it with the time that a slice took. */
