/* strong-resume-after: the voters let a stopped shard in strong mode continue without its missing members. */
#pragma once

#include "cluster/ownership/map_text.h"

struct cluster;

struct resumption {
    msec_t waited_ms;       /* for which the shard has been stopped while a majority of the voters was reachable */
    msec_t stepped_at, stopped_at; /* the second is the last step in which it was stopped */
    msec_t outranked_at;    /* since when a node with better data has been reachable; 0 = there is none */
    msec_t due_at;          /* when this node may resume if nothing changes; 0 = it is not waiting */
    uint64_t proposed_era;  /* by this process, and not yet decided; 0 = none */
    uint64_t won_era;       /* the last one that this process was chosen for, or 0 */
    struct map_position told; /* the last era that replication has heard, */
    uint64_t told_incarnation; /* and its incarnation then */
};

void resumption_step(struct cluster *);         /* before election_step */
void resumption_watch_map(struct cluster *);    /* after ownership_step */
bool resumption_is_due(const struct cluster *); /* This node stands although it is no member, or cannot win as one. */
bool resumption_replaces_live_master(const struct cluster *);
bool resumption_wins(const struct cluster *); /* The map has the era that this node proposed. CLUSTER_RESUME is due. */
bool resumption_has_just_won(const struct cluster *); /* The current incarnation is the result of CLUSTER_RESUME. */
struct map_position resumption_propose(struct cluster *); /* Returns the floor that begins the next era. */
bool resumption_is_era(struct map_position floor);        /* That floor names an era instead of an import. */
bool resumption_is_own_era(const struct cluster *, struct map_position floor); /* of this node's strong shard */
