/* Runs the planner (cluster/balance/planner.h) on a slot map. Each master's weight and memory limit are in struct
 * master. */
#pragma once

#include "cluster/balance/planner.h"
#include "tools/slots/model.h"

struct move {
    uint16_t slot;
    int16_t from, to; /* masters; `from` is -1 for an unassigned slot */
};

struct plan {
    int16_t owner[SLOTS]; /* afterward */
    struct move *moves;   /* in slot order */
    int moves_n;
    struct planner_range *ranges; /* the same moves as contiguous ranges, which may be moved in any order */
    int ranges_n;
    double before, after; /* load of the most loaded master, divided by the mean */
    double bound;         /* no placement of these slots has less */
    double moved;         /* load that moves, in the chosen metric */
    struct load moved_load;
    enum planner_limit limit; /* why the result is not even */
    int limit_slot, limit_master;
    int stranded; /* slots of drained masters that fit nowhere */
};

/* Like planner_make, but a master that is not drained keeps a slot, because it would otherwise become a replica.
 * `slots` is the input's array, in which this function may pin slots. */
void plan_keeping_masters(const struct planner_input *, struct planner_slot *slots, struct planner_plan *ret_plan);
/* Returns the lower bound of `after`. */
double plan_bound(const struct slot_map *, enum metric);
/* `tolerance` 0.02 accepts masters within 2% of their share. Unassigned slots get an owner. */
void plan_make(const struct slot_map *, enum metric, double tolerance, struct plan *ret_plan);
void plan_done(struct plan *);
