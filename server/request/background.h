/* Schedules the work that the main thread does between requests, such as expiration, snapshots and compaction.
 *
 * Work that has something to do asks for a slice in each event loop iteration, and keeps the loop from sleeping until
 * it is done. pacing_background (base/pacing.h) decides how long the slice is. Without such work, this costs nothing.
 *
 * Most work needs only background_run. Work that watches the clock itself calls background_begin and background_end. */
#pragma once

#include <stdbool.h>

#include "server/base/pacing.h"

struct node;

/* One activity, such as the expiration of keys. A zeroed struct is ready for use. */
struct background_work {
    struct pacing_account account;
    uint32_t turn;   /* the last iteration in which it asked for a slice */
    usec_t asked_at; /* on a clock that stops during all slices */
    usec_t began;    /* of the current slice */
    usec_t left_us;  /* of this iteration's slice */
    bool is_owed;    /* Replies are waiting for that slice. */
    bool continues;  /* The loop has not slept since. */
};

/* The node's state, which is a member of struct dispatch. */
struct background {
    uint32_t served_in; /* the last iteration that ran a request, except those of slot imports */
    uint32_t noticed;   /* `served_in` when `served_at` was set */
    usec_t served_at;
    usec_t spent_us; /* in all slices */
    uint32_t turn;
    struct background_askers {
        unsigned all, of_kind[WORK_KINDS];
    } now, before; /* in `turn`, and in the iteration before it */
};

/* Returns the time that the work may take now. If that is 0, the caller must ask again in the next iteration, without
 * letting the loop sleep. A second call in one iteration returns the rest of the slice. For `effort`, see pacing.h. */
usec_t background_begin(struct node *, struct background_work *, enum work_kind, int effort);
/* Takes a slice, and calls `step` until it is over or `step` returns false. A step should take a few microseconds.
 * Returns true if work is left, and the caller must then call again in the next iteration. */
bool background_run(struct node *, struct background_work *, enum work_kind, bool (*step)(void *ctx), void *ctx);
/* `extra_us` is work that the slice has caused elsewhere. It counts only while replies are waiting. */
bool background_is_over(const struct background_work *, usec_t extra_us);
/* Ends a slice that was not 0, and returns its length. `continues` says that the work wants another one at once. */
usec_t background_end(struct node *, struct background_work *, bool continues);
void background_charge(struct background_work *, usec_t extra_us); /* counts that time toward its share */
usec_t background_spent_us(struct node *);                         /* in all slices so far */
