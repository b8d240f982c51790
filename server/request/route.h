/* Decides where a request runs, and words the error if that is not here: MOVED, ASK, TRYAGAIN, CLUSTERDOWN or
 * CROSSSLOT. The state machine in cluster/ knows the slots, and this file knows the request. It sends no reply. */
#pragma once

#include "cluster/cluster.h"
#include "server/base/call.h"
#include "server/clients/client.h"

/* Hashes of the first keys, as dispatch has computed them for prefetching; `n` 0: it has not. */
struct route_hashes {
    uint32_t n;
    uint64_t hash;        /* the only one, unless `hashes` */
    const uint64_t *hashes;
};

enum { ROUTE_NO_KEYS = -1, ROUTE_SEVERAL_SLOTS = -2 };

/* What is asked of the cluster by one request, or by a whole transaction. */
struct route {
    int slot; /* of all keys, or ROUTE_* */
    struct bytes key, other;  /* the first key; the first that is in another slot */
    unsigned keys, missing;   /* different keys (1 or many); those that are not here, when counted */
    bool counted;
    const struct db *db;      /* of the first key, when counted */
};

/* Where the keys of a request are. `argv` may be kept by ret_route. */
void route_find(struct client *, const struct command_entry *, int argc, const struct bytes *argv,
                const struct route_hashes *, struct route *ret_route);
enum cluster_route route_decide(struct client *, const struct command_entry *, int argc, const struct bytes *argv,
                                struct route *, struct cluster_redirect *ret);
/* The error's text for an answer other than SERVE. */
void route_write_error(struct client *, enum cluster_route, const struct route *, const struct cluster_redirect *,
                       struct buf *);

/* Whether a request for this slot must wait for a slot migration. Dispatch asks before the gates. */
bool route_holds(struct client *, const struct command_entry *, int slot, bool may_write);
static inline bool command_is_flush(const struct command_entry *cmd)
{
    return cmd->row->routing == ROUTING_FLUSH;
}

enum route_action {
    ROUTE_SERVE,
    ROUTE_HOLD,     /* The slot is changing its owner. The request may be queued, but must wait before it runs. */
    ROUTE_REDIRECT, /* Another node serves it: MOVED or ASK. */
    ROUTE_REFUSE,   /* No node can serve it now. */
};

/* What an action is based on. For ROUTE_SERVE, only `keys.slot` is set. */
struct route_reason {
    struct route keys;
    enum cluster_route answer;
    struct cluster_redirect redirect;
};

/* Cluster mode only. */
enum route_action route_pass(struct client *, const struct command_entry *, int argc, const struct bytes *argv,
                             const struct route_hashes *, struct route_reason *ret);
/* Outside of a cluster: whether the client wants a replica to answer this command with REDIRECT. */
bool route_needs_master(const struct client *, const struct command_entry *);
/* True if the request would be redirected to the target of a FAILOVER that has not ended yet, and so must wait. */
bool route_awaits_failover(const struct client *, const struct command_entry *);
/* Whether a blocked client's command would still run here; else its error is written to `ret_error`. */
bool route_still_served(struct client *, const struct command_entry *, int argc, const struct bytes *argv,
                        struct buf *ret_error);

/* The slot of the first command with keys in the client's open transaction. It is negative if there is none. */
int route_transaction_slot(struct client *);
/* The slot of the first key of a request or of the transaction that it executes, or ROUTE_NO_KEYS. */
int route_first_slot(struct client *, const struct command_entry *, int argc, const struct bytes *argv);
