/* What --map adds to a cluster run: nodes that withdraw their support, and the invariants of the ownership map.
 *
 * With --migrations, these checks replace those of migration_checks.c. They excuse a key only after a forced map or
 * when a master serves below the floor, and only until the key's next move. */
#pragma once

#include "tests/sim/bus_node.h"
#include "tests/sim/cluster_checks.h"
#include "tests/sim/play.h"

struct map_checks *map_checks_new(struct play *, struct crew *);
void map_checks_end(struct map_checks *, struct run_result *); /* adds its counts, and frees it */

void map_checks_step(struct map_checks *, int node); /* after each step of its machine */
void map_checks_forced(struct map_checks *, int node); /* it has run REPLICATION FORCE */
void map_checks_crashed(struct map_checks *, int node);
void map_checks_before_fault(struct map_checks *);   /* in a mixed run, a node may change its support */
void map_checks_operate(struct map_checks *);        /* in some runs, the operator orders takeovers */
const char *map_checks_problem(struct map_checks *); /* NULL if all nodes use one version, or need not yet */

/* As in migration_checks.h. */
void map_checks_job(struct map_checks *, int key, int node, enum migration_state);
void map_checks_promoted(struct map_checks *, int node, bool forced);
void map_checks_serving(struct map_checks *, int key, uint32_t nodes);
void map_checks_read(struct map_checks *, int key, int node);
void map_checks_written(struct map_checks *, int key, int node);
bool map_checks_may_need_repair(const struct map_checks *); /* after the faults: a map was forced, or has ended */
