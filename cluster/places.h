/* Groups the nodes of a cluster by host or by availability zone. Only the files behind placement.h use it. */
#pragma once

#include "cluster/placement.h"

/* A place is identified by the index of its first node. */
struct places {
    int *of;           /* by node */
    int *masters;      /* by place */
    int *voters;       /* by place: the masters, and the seats that are not absent */
    const char **zone; /* by node; empty if the node's place is a host */
    int count;         /* of the places that have a node in use */
    int all_masters, all_voters, absent_voters;
};

/* A node without a zone is in the zone of the other nodes on its host, if they agree on one. Otherwise its host counts
 * as a zone of its own. */
struct places places_find(const struct placement_node *, int n, bool zone);
void places_done(struct places *);

/* Returns true if the voters in other places are a majority, which every failover needs. */
static inline bool places_spare_majority(const struct places *p, int place)
{
    return !p->voters[place] || 2 * (p->voters[place] + p->absent_voters) < p->all_voters;
}

static inline bool places_node_is_used(const struct placement_node *node)
{
    return node->master != PLACEMENT_UNUSED || (node->seat && node->consent != PLACEMENT_ABSENT);
}

int *places_new_ints(int n); /* zeroed, to be freed with mem_free */
