/* Chooses the cluster's record of defaults (cluster/defaults.h): strong mode, and what keeps transactions across shards
 * atomic. That happens only before a cluster's first slot is assigned, and before its second shard gets any. */
#pragma once

#include "tools/slots/fleet/fleet.h"
#include "tools/slots/fleet/spread.h"

struct durability {
    bool changes;    /* Some node has another record. */
    unsigned record;
};

/* Decides for the layout of `seats`, which has an entry for each member, and prints the decision. At any other stage of
 * a cluster's life, it plans no change. */
struct durability durability_plan(struct fleet *, const struct seat *seats);
/* Gives the record to all nodes. In a cluster with slots, it then waits until strong mode protects them. */
bool durability_apply(struct fleet *, struct durability);
/* Returns true if nothing has chosen the node's value of `strong`, and false if that is unknown. */
bool durability_has_no_mode(struct member *);
/* Returns true if a joining node will get the source's value of this directive from the record, or keep the built-in
 * one. Copying such a value would put a line into the node's files, which would then override the cluster. */
bool durability_is_inherited(struct member *joining, struct member *source, struct bytes directive);
