/* Tells an outage from a slow node, for the requests of clients that have closed their sending side.
 *
 * Such a client may still be reading, as `nc -N` is, or it may have timed out and sent its requests again. A single
 * server runs them after any slow command. During an outage, however, one copy per attempt would pile up and run when
 * the outage ends, so the gateway drops them then. Time alone cannot tell the two cases apart. The host of a slow node
 * still accepts connections and acknowledges packets, so the evidence is a host that does not, or the cluster's own
 * verdict. */
#pragma once

#include <stdbool.h>

struct client;
struct gateway_peer;
struct node;

/* The nodes that a wait depends on. */
enum outage_scope {
    OUTAGE_MASTERS = 1 << 0,  /* every master with slots */
    OUTAGE_MAJORITY = 1 << 1, /* a majority of the voters */
    OUTAGE_MEMBERS = 1 << 2,  /* in strong mode, this node's master and every member of its shard */
};

bool outage_affects(struct node *, enum outage_scope); /* The cluster is down, or these nodes cannot be reached. */
bool outage_affects_node(struct node *, const char *id);
bool outage_cuts_off(const struct gateway_peer *);     /* Requests cannot reach this node. */
/* A request of this client or session is held on this node before its start, and an outage or CLIENT PAUSE is the
 * reason. */
bool outage_holds(const struct client *);
