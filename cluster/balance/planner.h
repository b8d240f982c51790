/* Decides which slots to move so that every master carries its share of the load. It is a pure function without global
 * state, so it may run in any thread. CLUSTER BALANCE and ouro-slots both use it.
 *
 * Guarantees:
 *  - The memory that a master receives fits below PLANNER_FILL of its maxmemory, without counting what the master gives
 *    away. The ranges can therefore be moved in any order or in parallel, and the plan can be abandoned at any point.
 *  - Unless a master is drained, a plan never raises the highest load, and a plan that gains little has no moves.
 *  - Slots with a large load move individually. All other slots move in contiguous ranges. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "cluster/keyslot.h"

#define PLANNER_FILL 0.9

struct planner_slot {
    double load;   /* in the metric that is balanced */
    double memory; /* bytes */
    int16_t owner; /* index of a node; -1: unassigned, and the plan assigns it */
    bool pinned;   /* must not move */
};

struct planner_node {
    double weight;      /* relative capacity, usually 1; 0 drains the node */
    double used_memory; /* bytes, of the whole process */
    double maxmemory;   /* bytes; 0: no limit */
    bool frozen;        /* neither gives nor receives slots, and does not count in the mean */
    bool closed;        /* may give slots, but receives none */
};

struct planner_input {
    const struct planner_slot *slots; /* CLUSTER_SLOTS entries */
    const struct planner_node *nodes;
    int nodes_n;
    double tolerance;  /* 0.02 accepts a master that is within 2% of its share */
    bool spread_empty; /* also evens out slot counts by moving empty slots; implied if a master has no slots */
};

struct planner_range {
    int first, last; /* inclusive */
    int from, to;    /* nodes; `from` is -1 for unassigned slots */
    double load, memory;
};

/* Why the planned result is not even. */
enum planner_limit {
    PLANNER_EVEN,
    PLANNER_LARGE_SLOT, /* `limit_slot` alone exceeds a master's share */
    PLANNER_NO_MEMORY,  /* `limit_node` cannot receive more within its maxmemory */
    PLANNER_GRANULARITY /* the slots are too few, too large or pinned */
};

struct planner_plan {
    int16_t owner[CLUSTER_SLOTS]; /* after the moves */
    struct planner_range *ranges; /* in slot order */
    int ranges_n, slots_moved;
    double load_moved, memory_moved;
    /* The highest load per weight, divided by the mean. 1 is perfectly even. No placement is better than `bound`. */
    double before, after, bound;
    enum planner_limit limit;
    int limit_slot, limit_node; /* -1 if `limit` does not name one */
    int stranded;               /* slots of drained nodes that fit nowhere; the drain is incomplete unless this is 0 */
};

void planner_make(const struct planner_input *, struct planner_plan *ret_plan);
void planner_done(struct planner_plan *);
/* Returns the bytes that the node may still receive; INFINITY if it has no limit. */
double planner_room(const struct planner_node *);
