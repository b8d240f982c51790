/* The parts of `ouro-slots replace`. New nodes are `named`, and the dead nodes to forget are `outside`. */
#pragma once

#include "tools/slots/fleet/fleet.h"

/* ---- casualties.c ---- */

/* Waits until the survivors confirm that the unreachable nodes are dead. */
bool casualties_confirm(struct fleet *);
/* Sorts the operands into dead and new nodes, and connects to the new ones. */
bool casualties_select(struct fleet *);
/* Forgets the selected nodes, except for a master whose slots a survivor has yet to take over. */
bool casualties_forget(struct fleet *);
bool casualties_dismiss(struct fleet *); /* the same, for nodes that are known to be gone */
bool shard_is_lost(const struct member *master); /* It has slots, and none of its nodes is reachable. */
/* The time after which the cluster should have noticed a failure and reacted to it. */
double casualties_patience(struct fleet *);

/* ---- takeover.c ---- */

/* The node that should serve the slots of a dead or stopped master. It is NULL for other nodes and for a lost shard. */
struct member *takeover_candidate(struct member *master);
/* Waits for automatic failovers if they are possible. It describes the remaining ones, which need --takeover. */
bool takeover_offer(struct fleet *);
/* Promotes the candidates, and waits until that is committed or blocked. */
bool takeover_run(struct fleet *);
/* Whether a takeover cannot be committed until the lost shards, which are at least half, return or are forgotten. */
bool takeover_is_blocked(struct fleet *);
/* An asynchronous master continues once it has forgotten both other voters. This makes one with strong-resume-after do
 * the same. Call it before the replaced nodes, which are marked as `outside`, are forgotten. */
bool takeover_resume_survivor(struct fleet *);

/* ---- replicas.c ---- */

bool replicas_replace(struct fleet *); /* the whole command, for a fleet that is not a cluster */
