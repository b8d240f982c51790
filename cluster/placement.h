/* Decides whether a cluster survives the loss of one host or availability zone, and which handovers and witnesses would
 * make it do so. The functions are pure. The health verdict, cluster-auto-placement and ouro-slots all use them. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    PLACEMENT_MASTER = -1, /* a master that owns slots */
    PLACEMENT_UNUSED = -2, /* a node without a usable copy, such as a dead replica or a master without slots */
};

enum { PLACEMENT_WITNESSES = 5 };

struct placement_witnesses {
    int n;                          /* 0 outside strong mode; -1 if the list is not known */
    int nodes[PLACEMENT_WITNESSES]; /* -1 for one that is unknown or unreachable; the master's own vote is the master */
};

/* Whether a node would take a seat, which is the vote of a node without slots. */
enum placement_consent {
    PLACEMENT_UNSUPPORTED, /* It does not know seats, so the cluster has none. */
    PLACEMENT_UNWILLING,   /* It has cluster-voter no. */
    PLACEMENT_WILLING,
    PLACEMENT_ABSENT, /* It is unreachable. If it has a seat, that vote is missing. */
    PLACEMENT_NEVER,  /* It is a gateway of `ouro-slots serve`. */
};

struct placement_node {
    const char *host, *zone; /* The zone is empty if it is not configured. */
    int master;              /* the index of a replica's master, or one of the constants above */
    bool pinned;             /* This replica must not be promoted. */
    bool barred;             /* This replica cannot be elected if its master fails. */
    int min_replicas;        /* min-replicas-to-write, if it is in effect */
    struct placement_witnesses witnesses;
    bool seat;
    enum placement_consent consent;
};

/* What the loss of a place does to the cluster. If several apply, the last one is reported. */
enum placement_danger {
    PLACEMENT_SAFE,
    /* These two have warnings of their own, so they are never the worst risk. */
    PLACEMENT_NO_REPLICA,  /* It has a master without a replica. */
    PLACEMENT_NO_FAILOVER, /* It has one voter of one or two. */

    PLACEMENT_UNKNOWN_ZONE,       /* Nodes without a zone may be lost with this zone. */
    PLACEMENT_UNKNOWN_WITNESSES,  /* It has a member of a shard whose witnesses are not known. */
    PLACEMENT_NEEDS_ALL_REPLICAS, /* With its min-replicas-to-write, a shard cannot lose any node. */
    PLACEMENT_NO_SUCCESSOR,       /* It has a master whose replicas are all barred. */
    PLACEMENT_LOSES_WRITES,       /* A shard would have fewer replicas than min-replicas-to-write. */
    PLACEMENT_LOSES_WITNESSES,    /* A shard in strong mode would lose a member and its majority of witnesses. */
    PLACEMENT_LOSES_MAJORITY,     /* The voters in other places are too few to elect replacements. */
    PLACEMENT_LOSES_SHARD,        /* It has a master and all replicas that could replace it. */
};

struct placement_risk {
    enum placement_danger danger;
    const char *name; /* of the place; borrowed from a node */
    bool zone;        /* The place is a zone, not a host. */
    bool inherent;    /* No arrangement avoids it with these numbers of places, shards and replicas. */
    int node;         /* the master of an affected shard, or the node without a zone */
    int places;       /* the number of such places that the cluster uses */
    int masters, voters, voters_here, voters_absent;
};

/* Judges every host, and then every zone, that has a node in use. Returns their number. The caller frees the array. */
int placement_survey(const struct placement_node *, int n, struct placement_risk **ret_risks);
/* Returns true if `a` should be reported in place of `b`. Avoidable risks come before inherent ones. */
bool placement_is_worse(const struct placement_risk *a, const struct placement_risk *b);
struct placement_risk placement_risk(const struct placement_node *, int n, bool zone); /* the worst host or zone */
/* Writes a clause such as "the cluster cannot survive the loss of host 10.0.0.1, which has ..." for a worst risk. */
void placement_describe(const struct placement_risk *, char *ret_text, size_t size);
const char *placement_danger_name(enum placement_danger); /* for programs */

/* Returns true if the masters and seats are too few to elect a replica. */
bool placement_lacks_voters(const struct placement_node *, int n);
#define PLACEMENT_FEW_SHARDS \
    "cluster cannot fail over automatically: it has fewer than three voters, and an election needs a majority of them"

/* Replaces the seats with those that the cluster would choose, and returns their number. */
int placement_assign_seats(struct placement_node *, int n);

/* What the cluster needs for seats that would let it fail over, or keep its majority in more cases. */
enum placement_remedy {
    PLACEMENT_NO_REMEDY,    /* Seats would not help. */
    PLACEMENT_AWAIT_SEATS,  /* It will choose them by itself. */
    PLACEMENT_ALLOW_SEATS,  /* More nodes need cluster-voter yes. */
    PLACEMENT_UPGRADE_NODE, /* A node does not support them. */
    PLACEMENT_ADD_NODE,     /* Fewer than three nodes are reachable. */
};
enum placement_remedy placement_seat_remedy(const struct placement_node *, int n);

/* Returns the replica to promote next so that no place has too many masters, or -1 if the masters are spread safely
 * or no handovers would help. Call it again after each handover; the sequence ends, and no step endangers another
 * place. Ties are broken by position. */
int placement_next_handover(const struct placement_node *, int n);
/* Updates the nodes as a handover to this replica would. */
void placement_promote(struct placement_node *, int n, int replica);

#define PLACEMENT_INELIGIBLE UINT64_MAX /* the rank of a node that cannot be a witness */

/* Chooses witnesses for the shard of `master` so that it survives the loss of any host or zone, as far as the nodes
 * allow. It keeps the master's present witnesses where it can, and among equally placed nodes it prefers those with a
 * lower rank. Two witnesses are chosen only in the expectation that the master's own vote becomes the third. */
struct placement_witnesses placement_choose_witnesses(const struct placement_node *, int n, int master,
                                                      const uint64_t *ranks);
