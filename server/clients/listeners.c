/* The sockets the node listens on (see listeners.h). */
#include "server/clients/listeners.h"
#include "server/clients/client.h"
#include "server/base/options.h"
#include "server/base/parts.h"

#include <errno.h>
#include <stdio.h>

#include "common/alloc.h"
#include "common/buf.h"
#include "common/log.h"

/* In INFO's order. */
enum kind { TCP, UNIX, TLS };

/* The sockets of a port. */
struct door {
    struct listener *v[BIND_MAX];
    int n;
    int port; /* 0: it is shut */
};

struct listeners {
    struct node *node;
    struct door tcp, tls;
    struct listener *unix_socket;
};

/* Errors of an address that this machine does not have: a '-' in front of it, or the default wildcard, forgives
 * them. */
static bool not_here(int r)
{
    return r == -EADDRNOTAVAIL || r == -EAFNOSUPPORT || r == -EPROTONOSUPPORT || r == -ENOPROTOOPT || r == -EINVAL;
}

/* socket-mark-id; without the right to set it the server serves all the same, as Redis does. */
static void mark(const struct net_config *net, struct listener *l)
{
    int r = net->socket_mark_id ? listener_mark(l, (uint32_t)net->socket_mark_id) : 0;
    if (r < 0)
        log_warning("Can't mark the listening socket with socket-mark-id: %s", strerror(-r));
}

static void shut(struct door *d)
{
    for (int i = 0; i < d->n; i++)
        listener_close(d->v[i]);
    *d = (struct door){ .n = 0 };
}

/* Opens the port on all of `bind`: 0, or -errno with nothing open. Port 0: there is none. */
static int open_door(struct listeners *ls, bool tls, int port, struct door *ret_door)
{
    const struct net_config *net = &node_options(ls->node)->net;
    struct door d = { .port = port };
    for (int i = 0; i < net->bind_n && port; i++) {
        bool optional = net->bind[i][0] == '-';
        const char *addr = net->bind[i] + optional;
        int r = io_listen_tcp(node_io(ls->node), addr, port, net->tcp_backlog, &d.v[d.n]);
        if (r == 0) {
            if (tls)
                listener_secure(d.v[d.n], false);
            mark(net, d.v[d.n++]);
            continue;
        }
        log_warning("Warning: Could not create server TCP listening socket %s:%d: %s", addr, port, strerror(-r));
        if (optional && not_here(r))
            continue;
        shut(&d);
        return r;
    }
    *ret_door = d;
    return 0;
}

static int open_all(struct listeners *ls)
{
    const struct options *o = node_options(ls->node);
    const struct net_config *net = &o->net;
    int r = open_door(ls, false, net->port, &ls->tcp);
    if (r < 0) {
        log_warning("Failed listening on port %d (tcp), aborting.", net->port);
        return r;
    }
    if (net->unixsocket && net->unixsocket[0]) {
        r = io_listen_unix(node_io(ls->node), net->unixsocket, net->unixsocketperm, net->tcp_backlog, &ls->unix_socket);
        if (r < 0) {
            log_warning("Failed opening Unix socket: bind: %s", strerror(-r));
            return r;
        }
    }
    r = open_door(ls, true, o->tls.port, &ls->tls);
    if (r < 0) {
        log_warning("Failed listening on port %d (tls), aborting.", o->tls.port);
        return r;
    }
    if (ls->tcp.n == 0 && ls->tls.n == 0 && !ls->unix_socket) {
        log_warning("Configured to not listen anywhere, exiting.");
        return -EINVAL;
    }
    return 0;
}

int listeners_new(struct node *node, struct listeners **ret_listeners)
{
    struct listeners *ls = mem_zalloc(sizeof(*ls));
    ls->node = node;
    int r = open_all(ls);
    if (r < 0) {
        listeners_close(ls);
        return r;
    }
    *ret_listeners = ls;
    return 0;
}

void listeners_close(struct listeners *ls)
{
    if (!ls)
        return;
    shut(&ls->tcp);
    shut(&ls->tls);
    if (ls->unix_socket)
        listener_close(ls->unix_socket);
    mem_free(ls);
}

static int renew(struct listeners *ls, bool tls, int port, bool addresses, const char **ret_error)
{
    struct door *d = tls ? &ls->tls : &ls->tcp, fresh;
    if (port == d->port && !addresses)
        return 0;
    bool same_port = port == d->port;
    if (same_port) /* it cannot be bound twice: the old ones go first */
        shut(d);
    int r = open_door(ls, tls, port, &fresh);
    if (r < 0) {
        *ret_error = same_port ? "Failed to bind to specified addresses."
                               : "Unable to listen on this port. Check server logs.";
        return r;
    }
    shut(d);
    *d = fresh;
    return 0;
}

int listeners_renew(struct listeners *ls, bool addresses, const char **ret_error)
{
    const struct options *o = node_options(ls->node);
    if (o->tls.port == 0) /* the other may want its place */
        shut(&ls->tls);
    int r = renew(ls, false, o->net.port, addresses, ret_error);
    return r < 0 ? r : renew(ls, true, o->tls.port, addresses, ret_error);
}

bool listeners_describe(const struct listeners *ls, int i, struct buf *b)
{
    const struct net_config *net = &node_options(ls->node)->net;
    const struct door *d = i == TLS ? &ls->tls : &ls->tcp;
    if (i == UNIX ? !ls->unix_socket : d->n == 0)
        return false;
    if (i == UNIX) {
        buf_printf(b, "name=unix,bind=%s", net->unixsocket);
        return true;
    }
    buf_append_str(b, i == TLS ? "name=tls" : "name=tcp");
    for (int k = 0; k < net->bind_n; k++)
        buf_printf(b, ",bind=%s", net->bind[k]);
    buf_printf(b, ",port=%d", d->port);
    return true;
}
