/* The guarantees of atomic slot migration, checked for the keys of a simulated cluster (resharding.c).
 *
 * Replication is asynchronous, so a shard can lose a write without any migration. The checks tell the two apart with
 * the ledger: a key may have an unexpected value only in the shard that received the expected one, and only if that
 * shard's dataset has lost the very write or import that brought it. */
#pragma once

#include "tests/sim/bus_node.h"

struct migration_checks *migration_checks_new(struct crew *, const struct ledger *);
void migration_checks_free(struct migration_checks *);

void migration_checks_step(struct migration_checks *, int node); /* after each step of its machine */
void migration_checks_promoted(struct migration_checks *, int node, bool forced); /* by FORCE or TAKEOVER */
void migration_checks_bumped(struct migration_checks *, int node); /* by CLUSTER BUMPEPOCH */
void migration_checks_crashed(struct migration_checks *, int node);
void migration_checks_forced(struct migration_checks *, int key, int node); /* by REPLICATION FORCE or SETSLOT */
bool migration_checks_is_replaced_by(const struct migration_checks *, int node, int successor);
bool migration_checks_is_settled(const struct migration_checks *, int node); /* a serving master in strong mode */
bool migration_checks_is_barred(const struct migration_checks *, int node); /* rightly, from automatic elections */

/* These nodes (a bit for each) accept writes for the key at this moment. */
void migration_checks_serving(struct migration_checks *, int key, uint32_t nodes);
void migration_checks_read(struct migration_checks *, int key, int node);    /* before it executes a write */
void migration_checks_written(struct migration_checks *, int key, int node); /* after that */
bool migration_checks_excused(const struct migration_checks *, int key);     /* a documented limit has been hit */
uint64_t migration_checks_handoffs(const struct migration_checks *);         /* how many were checked */
