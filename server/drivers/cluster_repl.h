/* Translates the state of the replication machine into what the cluster machine is told with each event. The function
 * is pure, so that the server (cluster.c) and the simulator (tests/sim/bus_node.c) run the same code. */
#pragma once

#include "cluster/cluster.h"
#include "replication/repl.h"

/* The caller keeps this between steps and starts with a zeroed one. `state.past` points into it. */
struct cluster_repl_memory {
    struct cluster_repl state;
    uint64_t past[REPL_PAST];
};

/* Updates and returns `memory->state`. `keys` is the size of the dataset, and `now` is the clock of both machines. */
struct cluster_repl cluster_repl_update(struct cluster_repl_memory *memory, const struct cluster *, const struct repl *,
                                        uint64_t keys, msec_t now);
/* Whether the cluster machine needs a CLUSTER_REPL event because replication has changed since the last update. */
bool cluster_repl_changed(const struct cluster_repl_memory *, const struct cluster *, const struct repl *);
