/* The proof of the cluster secret on one link between nodes (docs/protocols/cluster-secret.md).
 *
 * Every link of a cluster node has a secret_link, also while the node has no secret. It remembers which secrets the
 * link has proven. When the secrets change, the dialer renews the proof on a second connection, so that the link itself
 * is not disturbed. A link that has proven none of the secrets of a node that requires one is closed.
 *
 * The owner passes input here for as long as secret_link_is_pending, and sends nothing meanwhile. After that, the link
 * costs nothing. */
#pragma once

#include <errno.h>

#include "common/proof.h"
#include "server/io.h"

struct call;
struct client;
struct node;
struct secret_link;

#define SECRET_ERRNO EKEYREJECTED /* for owners that report a failed proof as an errno */
#define PEER_FULL_ERRNO EUSERS    /* The peer has reached maxclients, and did not look at the proof. */
#define SECRET_ERROR "it has no cluster secret in common with this node"

/* Returns the ID of the known node that has this client address, or NULL. It is valid until the cluster's next step. */
const char *secret_node_at(struct node *, const char *host, int port);

/* For a connection that is being made. `target` is the ID of the node that it is meant for, or NULL if that is not
 * known. `revoke(owner)` must close the connection, and may not free the link at once. NULL: conn_close suffices.
 * Outside of cluster mode the result is NULL, which all functions accept as a link that needs no proof. */
struct secret_link *secret_link_dial(struct node *, enum proof_kind, const char *target, void (*revoke)(void *),
                                     void *owner);
void secret_link_connected(struct secret_link *, struct conn *); /* begins the proof, or asks for the reserve */
/* For a connection to the bus port. */
struct secret_link *secret_link_accept(struct node *, struct conn *, void (*revoke)(void *), void *owner);
void secret_link_free(struct secret_link *); /* before its connection is freed */

bool secret_link_is_pending(const struct secret_link *);
bool secret_link_is_proven(const struct secret_link *);

enum secret_verdict {
    SECRET_PENDING,
    SECRET_ADMITTED, /* The peer has proven a secret, or this node requires none. The rest of `in` is the link's. */
    SECRET_REJECTED, /* A failed proof has been logged. The owner closes the connection, after its output. */
};
enum secret_verdict secret_link_input(struct secret_link *, struct bytes *in);
int secret_link_errno(const struct secret_link *); /* why a dialed link was rejected, for peer_link_error */
/* The connection has ended during the proof, which is how a bus without the secret refuses it. Returns true if the link
 * may continue without a proof on a new connection, which secret_link_connected must name. */
bool secret_link_interrupted(struct secret_link *);

/* For a connection that the caller waits for, and that ends with the current command. */
void secret_prepare_dialer(struct node *, enum proof_kind, const char *target, const char *address,
                           struct proof_dialer *ret_dialer);

/* The handler of AUTH CLUSTER-SECRET, which is the acceptor's side on a client port. */
void secret_auth(struct call *);
/* Logs the client in as a node, and returns true, if this is the login of SUPERVISION_USER (common/supervision.h). */
bool secret_auth_supervised(struct client *, struct bytes user, struct bytes password);
