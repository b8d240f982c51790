/* The migration driver of a simulated cluster node: links, the copy of keys, and acknowledgments of replicas. It is a
 * model of the server's driver, for the events and actions of cluster/migration/migration.h. */
#pragma once

#include "cluster/migration/migration.h"
#include "tests/sim/bus_node.h"

enum { MIGRATION_TIMER = 0x100 }; /* the tags of its timers, on the host of the bus, are this or greater */

struct migration_node *migration_node_new(struct crew *, int i, struct bus_node *, struct node *data);
void migration_node_free(struct migration_node *);
void migration_node_crashed(struct migration_node *);

void migration_node_act(struct migration_node *, const struct migration_action *);
void migration_node_timer(struct migration_node *, uint64_t tag);
/* Gives the events that are due. The machine must not be in a step. */
void migration_node_settle(struct migration_node *);
void migration_node_wrote(struct migration_node *, int key); /* forwards a client's write */
void migration_node_cut(struct migration_node *);            /* resets its links */

/* CLUSTER MIGRATESLOTS for the slots of these keys. Each key gets a job of its own unless `together` is set. */
bool migration_node_start(struct migration_node *, uint32_t keys, bool together, const struct bus_node *target);
bool migration_node_start_classic(struct migration_node *, int key);
void migration_node_cancel(struct migration_node *);
