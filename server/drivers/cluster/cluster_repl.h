/* Translates the state of the replication machine into what the cluster machine is told with each event. The function
 * is pure, so that the server (cluster.c) and the simulator (tests/sim/bus_node.c) run the same code. */
#pragma once

#include "cluster/cluster.h"
#include "replication/repl.h"

/* The caller keeps this between steps and starts with a zeroed one. `state.past` points into it. */
struct cluster_repl_memory {
    struct cluster_repl state;
    uint64_t past[REPL_PAST];
    msec_t acks_read_at;
};

/* Updates and returns `memory->state`. `keys` is the size of the dataset, and `now` is the clock of both machines. */
struct cluster_repl cluster_repl_update(struct cluster_repl_memory *memory, const struct cluster *, const struct repl *,
                                        uint64_t keys, msec_t now);
/* Whether the cluster machine needs a CLUSTER_REPL event because replication has changed since the last update. */
bool cluster_repl_changed(const struct cluster_repl_memory *, const struct cluster *, const struct repl *);

/* If the action is meant for replication, sets *ret to its event, without `env`, and returns true. The event borrows
 * bytes from the action. FOLLOW and BECOME_MASTER are among these actions. */
bool cluster_repl_event(const struct cluster_action *, struct repl_event *ret);
/* The event for the cluster machine that carries out REPL_WITNESS_ASK. It may be given later in the same turn. */
struct cluster_event cluster_repl_question(const struct repl_action *);

/* Whether this master's shard has everything up to `offset`: every replica that could be elected has acknowledged it.
 * Atomic slot migration relies on this one decision (MIGRATION_SYNC). A replica that is in the middle of a full sync
 * is waited for too. Only one that the cluster has marked as failed is not. In strong mode, the offset must be
 * committed instead. */
bool cluster_repl_shard_has(const struct cluster *, const struct repl *, int64_t offset, msec_t now);
