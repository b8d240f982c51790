/* The parts of `ouro-slots ensure` (see README.md). */
#pragma once

#include "tools/slots/fleet/fleet.h"

/* A node of the command line. */
struct listed {
    struct member probe; /* what answered under this name; it is not part of any fleet's members */
    int shard;
    bool votes_only; /* It has `cluster-voter only`, so it joins the cluster but not its shard. */
    enum { LISTED_SILENT, LISTED_EMPTY, LISTED_JOINED, LISTED_FOREIGN } state;
    const struct listed *original; /* For a former replica, which counts as empty: the node that has all its data. */
    struct member *member; /* in the cluster's fleet, or NULL. For a silent node, it is found by its name. */
};

struct roster {
    struct listed *nodes;
    int n, shards;
    struct listed *only; /* from --node, or NULL */
    bool is_refused;     /* Waiting will not end the error of roster_survey. */
};

#define EACH_LISTED(r, l) for (struct listed * (l) = (r)->nodes; (l) < (r)->nodes + (r)->n; (l)++)

enum outcome {
    OUTCOME_DONE,
    OUTCOME_PROGRESS,
    OUTCOME_WAIT,
    OUTCOME_REFUSED
}; /* The last two set the fleet's error. */

/* ---- roster.c ---- */

bool roster_parse(struct roster *, struct fleet *);
void roster_done(struct roster *);
/* Asks all listed nodes at once, and opens the fleet on the cluster to which most of them belong. If there is none, the
 * fleet stays empty. Returns false if it cannot tell which cluster is meant. */
bool roster_survey(struct roster *, struct fleet *);
/* Adds the node that answered under this name to the fleet. It returns false if another one answers now. */
bool roster_enroll(struct listed *, struct fleet *);
const struct listed *roster_find(const struct roster *, const struct member *); /* NULL if it is not listed */
/* Returns the listed node that now answers under a dead member's name, or NULL. */
const struct listed *roster_successor(const struct roster *, const struct member *dead);
/* The cluster drops the address of a node when another one answers there. Its host name then identifies it, unless
 * the list has only IP addresses. */
bool roster_is_nameless(const struct roster *, const struct member *);
bool roster_is_replaced(const struct roster *, const struct member *); /* It has a successor or is nameless. */
/* Whether the node has the ACL user LEAVING_USER. A caller that is about to drain and delete a node creates that user
 * there, so that runs with an older list neither add the node again nor give it slots. */
bool member_is_leaving(struct member *);
#define LEAVING_USER "ouro-slots-leaving"

/* ---- former_replicas.c ---- */

/* A node that has been in a cluster has seen an epoch, and its keys may be only a part of that cluster's data. */
bool member_has_never_joined(struct member *);
void former_replicas_find(struct roster *); /* sets `original`, after the nodes have been classified */
bool former_replica_empty(struct listed *); /* deletes its keys and slots; false with the fleet's error */

/* ---- conversion.c and cache.c ---- */

/* These return OUTCOME_DONE if they have nothing to do. */
enum outcome conversion_ensure(const struct roster *, struct fleet *);
enum outcome cache_promote(struct roster *, struct fleet *);
bool conversion_is_pending(const struct fleet *); /* The cluster is still one former standalone server. */
void conversion_suggest_strong(struct fleet *);   /* when a conversion is complete */

/* ---- fitness.c ---- */

/* These set the fleet's error if they return false. */
bool fitness_has_databases(struct member *, const struct member *master); /* all in which the master has keys */
bool fitness_could_take_over(struct member *replica);
/* Gives an empty node the directives without which it could not receive or serve the data of this master. */
bool fitness_equip(struct member *, struct member *master);

/* ---- membership.c ---- */

/* Brings the listed nodes, or only the one of --node, into their shards, and forgets the nodes that they replace. */
enum outcome membership_ensure(struct roster *, struct fleet *);
/* The master of a listed shard, which may be dead or have no slots yet; NULL if none of its nodes has joined. */
struct member *membership_master(const struct roster *, int shard);
/* Plans the record of defaults for the listed shards, and applies it (resize/durability.h). */
bool membership_ensure_defaults(const struct roster *, struct fleet *);
