/* All sockets that the node listens on: for clients, the gateway, discovery, HTTP and the cluster bus. */
#pragma once

#include <stdbool.h>

struct buf;
struct listeners;
struct node;

/* The tag of each listener (listener_tag). The Unix socket is PORT_TCP. */
enum port_kind {
    PORT_TCP,
    PORT_TLS,
    PORT_GATEWAY,
    PORT_GATEWAY_TLS,
    PORT_REPLICA,
    PORT_REPLICA_TLS,
    PORT_DISCOVERY,
    PORT_DISCOVERY_TLS,
    PORT_HTTP,
    PORT_BUS,
};

/* Opens all but the bus; addresses with a leading '-' are optional. Logs failures, and returns 0 or -errno. A failure
 * of the HTTP port is only logged, because the server must still serve its data. Under systemd, it waits a few
 * seconds for an address that the host does not have yet. */
int listeners_new(struct node *, struct listeners **ret_listeners);
void listeners_cron(struct listeners *); /* opens the HTTP port once its address appears */
void listeners_close(struct listeners *);

/* The two phases of CONFIG SET (struct config_effect). Prepare opens the port as the options now describe it. Commit
 * and abort apply to all prepared ports and may be called repeatedly. */
int listeners_prepare(struct node *, enum port_kind, const char **ret_error);
void listeners_commit(struct node *);
void listeners_abort(struct node *);

/* Closes or reopens the gateway ports if they are shared, so that the other nodes of the host get all connections. */
void listeners_suspend_gateway(struct listeners *, bool suspend);

/* Refuses new connections on everything but the bus, or accepts them again. Logs failures. */
void listeners_suspend(struct listeners *, bool suspend);

/* The same for the TCP ports from `first` to `last`. The discovery ports begin by refusing connections. */
void listeners_withhold(struct listeners *, enum port_kind first, enum port_kind last, bool withhold);

/* Opens the bus on another port, at the addresses of `bind`. Returns 0, or -errno with nothing changed. The previous
 * port stays open until the next move, because other nodes connect to it until they learn the new one. */
int listeners_move_bus(struct listeners *, int port);
void listeners_secure_bus(struct listeners *, bool secure); /* TLS with mandatory certificates, or plain TCP */

/* Appends INFO's listenerN line, such as "name=tcp,bind=127.0.0.1,port=6379". False: there is none of this kind. */
#define LISTENER_KINDS 3
bool listeners_describe(const struct listeners *, int i, struct buf *);
