/* The invariants of the ownership map and of atomic migration, and the nodes that withdraw their support for the map.
 *
 * Replication is asynchronous, so a shard can lose a write without any migration. The checks tell the two apart with
 * the ledger. They excuse a key only after a forced map or when a master serves below the floor, and only until the
 * key's next move. A node without a map only has to claim a key with the value that the source has granted. */
#pragma once

#include "tests/sim/bus_node.h"
#include "tests/sim/cluster_checks.h"
#include "tests/sim/play.h"

struct map_checks *map_checks_new(struct play *, struct crew *);
void map_checks_end(struct map_checks *, struct run_result *); /* adds its counts, and frees it */

void map_checks_step(struct map_checks *, int node);   /* after each step of its machine */
void map_checks_forced(struct map_checks *, int node); /* it has run REPLICATION FORCE */
void map_checks_crashed(struct map_checks *, int node);
bool map_checks_keeps_map(const struct map_checks *); /* no node of this run ever withdraws its support */
void map_checks_mix(struct map_checks *);              /* in a mixed run, a node may change its support */
void map_checks_operate(struct map_checks *);          /* in some runs, the operator orders takeovers */
const char *map_checks_problem(struct map_checks *);   /* NULL if all nodes use one version, or need not yet */
bool map_checks_restore_support(struct map_checks *);  /* after the faults; true if a node lacked it */
bool map_checks_awaits_dead_node(struct map_checks *); /* the others cannot replace it */

/* The rest is for runs with atomic migrations (resharding.c). */
void map_checks_promoted(struct map_checks *, int node, bool forced);  /* by FORCE or TAKEOVER */
void map_checks_serving(struct map_checks *, int key, uint32_t nodes); /* these nodes accept its writes now */
void map_checks_read(struct map_checks *, int key, int node);          /* before it executes a write */
void map_checks_written(struct map_checks *, int key, int node);       /* after that */
bool map_checks_is_settled(const struct map_checks *, int node);       /* a serving master in strong mode */
/* Returns whether the key may need an operator after the faults, and counts it if so. That requires a forced map or a
 * time without a map. */
bool map_checks_repair(struct map_checks *, int key);
bool map_checks_has_left(const struct map_checks *, int key, int node); /* The newest map gives it to another shard. */
bool map_checks_has_seats(const struct map_checks *); /* now, and no operator will take them away */
