/* The gateway, which makes a cluster look like one server (docs/protocols/gateway.md).
 *
 *     client of gateway-port --> channel --> link --> session on the owner --> the normal request path
 *
 * Every cluster node has this part, because it serves the sessions of other gateways even without a gateway port. */
#pragma once

#include "common/clock.h"
#include "server/clients/client.h"

struct gateway;

struct gateway *gateway_new(struct node *);
void gateway_free(struct gateway *);     /* after clients_free */
void gateway_shutdown(struct gateway *); /* No further request will run. Tells the other gateways. */
void gateway_close_inbound(struct gateway *); /* Tells them the same, but this gateway can serve again later. */

void *gateway_accept(struct gateway *, struct conn *, bool is_replica_port); /* io_handler.opened */
void gateway_accept_link(struct call *);                                     /* CLUSTER GATEWAY */
bool gateway_keeps(const struct client *); /* Its connection has failed, but its requests must still be forwarded. */
void gateway_client_leaves(struct client *, bool closed); /* any client closes or runs RESET */
void gateway_disconnect_tcp_clients(struct gateway *);

bool gateway_is_used(const struct gateway *); /* It has had a client or a link. */
bool gateway_reaches_all(const struct gateway *); /* This node serves, and expects masters and gateways to answer. */
void gateway_execute(struct gateway *); /* after clients_execute: runs timers and the requests for this node itself */
usec_t gateway_before_wait(struct gateway *); /* sends the links' output, and returns the next monotonic deadline */
size_t gateway_link_output(const struct gateway *); /* the memory of the output for other gateways */

struct gateway_stats {
    uint64_t clients, sessions, links; /* current numbers; `links` counts the outgoing ones that are up */
    uint64_t queued_bytes;             /* of the requests that have no reply yet */
    uint64_t requests;                 /* of all clients of the gateway port */
    uint64_t forwarded;                /* requests that another node answered */
    uint64_t spanning; /* requests with this node as their coordinator that needed slots of other shards */
    uint64_t bundled;                  /* requests that other nodes sent in bundles, and that ran here */
    uint64_t refused;                  /* requests that were sent again because a node did not serve their slot */
    uint64_t timeouts;                 /* requests that got CLUSTERDOWN after gateway-timeout */
    uint64_t unknown_outcomes;         /* writes whose reply was lost */
    uint64_t lost_links;
    const char *link_error; /* why a node has rejected the last link to it, or NULL */
};
struct gateway_stats gateway_stats(const struct gateway *); /* visits all clients */
