/* The sockets that the node listens on (see listeners.h).
 *
 * CONFIG SET opens the new sockets next to the old ones. A port number cannot be bound twice, however, so if the new
 * sockets reuse a number (a change of `bind`, or two ports that swap), prepare closes the old ones and abort reopens
 * them. Both happen within one command. */
#include "server/clients/listeners.h"

#include <ctype.h>
#include <errno.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/io.h"
#include "server/loop/process.h"

enum { PORTS = PORT_BUS + 1 };

/* By default, systemd gives up on a service after five starts within ten seconds. If each start waits this long for a
 * missing address, that never happens, and systemd keeps trying. Every other failure still reaches the limit. */
enum { ADDRESS_WAIT_MS = 3000, ADDRESS_POLL_MS = 100, HTTP_RETRY_MS = 1000 };

/* One port number on several addresses. */
struct port {
    int number;          /* 0: disabled */
    char *addresses;     /* separated by spaces; NULL if this struct is unused */
    bool suspended;      /* closed by listeners_prepare */
    bool refuses;        /* Its sockets keep the number, but do not listen. */
    bool awaits_address; /* listeners_cron tries again to open it. */
    int n;
    struct listener *v[BIND_MAX];
};

struct listeners {
    struct node *node;
    struct port open[PORTS], prepared[PORTS], former_bus;
    bool secure_bus, gateway_suspended, suspended;
    bool withheld[PORTS];
    struct listener *unix_socket, *gateway_socket;
    msec_t wait_left; /* for missing addresses; 0 after startup */
    msec_t http_retry_at;
};

/* ---- one port ---- */

/* What the options ask for, without any sockets yet. The bus keeps its number; see listeners_move_bus. */
static struct port port_wanted(const struct listeners *ls, enum port_kind kind)
{
    const struct options *o = node_options(ls->node);
    const int numbers[PORTS] = {
        [PORT_TCP] = o->net.port,
        [PORT_TLS] = o->tls.port,
        [PORT_GATEWAY] = o->gateway.port,
        [PORT_GATEWAY_TLS] = o->tls.gateway_port,
        [PORT_REPLICA] = o->gateway.replica_port,
        [PORT_REPLICA_TLS] = o->tls.replica_port,
        [PORT_DISCOVERY] = o->gateway.discovery_port,
        [PORT_DISCOVERY_TLS] = o->tls.discovery_port,
        [PORT_HTTP] = o->net.http_port,
        [PORT_BUS] = ls->open[PORT_BUS].number,
    };
    struct buf bind = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < o->net.bind_n; i++)
        (void)buf_printf(&bind, "%s ", o->net.bind[i]);
    struct port p = { numbers[kind], .addresses = mem_strdup(kind == PORT_HTTP ? o->net.http_bind : buf_cstr(&bind)) };
    buf_done(&bind);
    return p;
}

static void port_close(struct port *p)
{
    while (p->n)
        listener_close(p->v[--p->n]);
    p->refuses = false;
}

/* Makes the sockets refuse or accept connections, as listeners_suspend and listeners_withhold have asked. */
static void port_update(const struct listeners *ls, enum port_kind kind, struct port *p)
{
    bool refuses = kind != PORT_BUS && (ls->suspended || ls->withheld[kind]);
    if (refuses == p->refuses)
        return;
    p->refuses = refuses;
    for (int i = 0; i < p->n; i++) {
        int r = listener_suspend(p->v[i], refuses);
        if (r < 0 && !refuses)
            log_warning("Can't listen on port %d again: %s", p->number, strerror(-r));
    }
}

static void port_free(struct port *p)
{
    port_close(p);
    mem_free(p->addresses);
    *p = (struct port){ .number = 0 };
}

/* The health checks of all load balancers wait in this queue while a slow command runs. */
static int backlog_of(const struct options *o, enum port_kind kind)
{
    enum { HTTP_BACKLOG_MIN = 4096 };
    return kind == PORT_HTTP && o->net.tcp_backlog < HTTP_BACKLOG_MIN ? HTTP_BACKLOG_MIN : o->net.tcp_backlog;
}

static const char *reason_for(int r)
{
    if (r == -EHOSTUNREACH)
        return "This is neither an IP address nor a host name that resolves";
    return strerror(-r);
}

/* Logs a failure to listen, and returns whether the port may do without this address. */
static bool may_skip(enum port_kind kind, const struct port *p, const char *addr, bool optional, int r)
{
    int number = p->number;
    if (kind == PORT_BUS)
        return optional;
    if (kind == PORT_HTTP) {
        if (optional && r != -EADDRINUSE && r != -EACCES)
            return true;
        if (!p->awaits_address || r != -EADDRNOTAVAIL)
            log_warning("Can't listen for HTTP on %s, port %d: %s", addr, number, reason_for(r));
        return false;
    }
    log_warning("Warning: Could not create server TCP listening socket %s:%d: %s", addr, number, reason_for(r));
    return optional &&
           (r == -EADDRNOTAVAIL || r == -EAFNOSUPPORT || r == -EPROTONOSUPPORT || r == -ENOPROTOOPT || r == -EINVAL);
}

static bool is_for_tls(enum port_kind kind)
{
    return kind == PORT_TLS || kind == PORT_GATEWAY_TLS || kind == PORT_REPLICA_TLS || kind == PORT_DISCOVERY_TLS;
}

static void configure(const struct listeners *ls, enum port_kind kind, struct listener *l)
{
    int64_t mark = node_options(ls->node)->net.socket_mark_id;
    int r = mark && kind < PORT_HTTP ? listener_mark(l, (uint32_t)mark) : 0;
    if (r < 0) /* without the permission to set it the server still serves, as Redis does */
        log_warning("Can't mark the listening socket with socket-mark-id: %s", strerror(-r));
    if (is_for_tls(kind) || (kind == PORT_BUS && ls->secure_bus))
        listener_secure(l, kind == PORT_BUS);
    listener_set_tag(l, (int)kind);
}

/* Returns true if the failure `r` may end once the network is up. */
static bool may_appear(const char *addr, int r)
{
    if (r == -EADDRNOTAVAIL)
        return true;
    if (r != -EHOSTUNREACH)
        return false;
    /* The name does not resolve. It never will if it is a list with commas, a comment or an address with a port. */
    for (const char *p = addr; *p; p++)
        if (!isalnum((unsigned char)*p) && !strchr(".-_", *p))
            return false;
    return true;
}

/* Sleeps a little and returns true if the address may still appear, and the time is not over. */
static bool wait_for_address(struct listeners *ls, const char *addr, int r)
{
    if (!may_appear(addr, r) || ls->wait_left <= 0)
        return false;
    if (ls->wait_left == ADDRESS_WAIT_MS) {
        struct buf status = BUF_INIT(BUF_UNLIMITED);
        (void)buf_printf(&status, "STATUS=Waiting for the bind address %s, which this host does not have\n", addr);
        (void)process_notify_systemd(buf_cstr(&status));
        buf_done(&status);
    }
    process_sleep(ADDRESS_POLL_MS / 1000.0);
    ls->wait_left -= ADDRESS_POLL_MS;
    return true;
}

/* Returns 0, or -errno with no socket open. */
static int port_open(struct listeners *ls, enum port_kind kind, struct port *p)
{
    const struct options *o = node_options(ls->node);
    bool shared = o->gateway.reuse_port && (kind == PORT_GATEWAY || kind == PORT_GATEWAY_TLS);
    if (shared && ls->gateway_suspended)
        return 0;
    char *words = mem_strdup(p->addresses), *rest = words;
    int r = 0;
    for (char *word; r == 0 && p->number && p->n < BIND_MAX && (word = strsep(&rest, " ")) != NULL;) {
        bool optional = word[0] == '-';
        if (!word[0])
            continue;
        do {
            r = (shared ? io_listen_shared : io_listen_tcp)(node_io(ls->node), word + optional, p->number,
                                                            backlog_of(o, kind), &p->v[p->n]);
        } while (!optional && wait_for_address(ls, word, r));
        if (r == 0)
            configure(ls, kind, p->v[p->n++]);
        else if (may_skip(kind, p, word + optional, optional, r))
            r = 0;
    }
    if (r < 0)
        port_close(p);
    else
        port_update(ls, kind, p);
    mem_free(words);
    return r;
}

/* Returns NULL if the ports that the options ask for make sense together. */
static const char *find_conflict(const struct options *o)
{
    if (!options_have_discovery(o) && !options_have_replica_port(o))
        return NULL;
    if (!o->cluster.enabled)
        return "discovery-port and gateway-replica-port require cluster-enabled yes";
    if (!o->gateway.port && !o->tls.gateway_port)
        return "discovery-port and gateway-replica-port require gateway-port or gateway-tls-port";
    return NULL;
}

/* ---- startup and shutdown ---- */

static int open_wanted(struct listeners *ls, enum port_kind kind)
{
    ls->open[kind] = port_wanted(ls, kind);
    return port_open(ls, kind, &ls->open[kind]);
}

static int open_unix(struct listeners *ls, const char *path, enum port_kind kind, struct listener **ret_listener)
{
    const struct net_config *net = &node_options(ls->node)->net;
    const char *group = net->unixsocketgroup;
    int r = io_listen_unix(node_io(ls->node), path, net->unixsocketperm, net->tcp_backlog, ret_listener);
    if (r < 0) {
        log_warning("Failed opening Unix socket: bind: %s", strerror(-r));
        return r;
    }
    listener_set_tag(*ret_listener, (int)kind);
    r = group[0] ? listener_set_group(*ret_listener, group) : 0;
    if (r == -ENOENT)
        log_warning("Cannot apply unixsocketgroup: the group '%s' does not exist", group);
    else if (r < 0)
        log_warning("Cannot apply unixsocketgroup: %s. The server's user must be a member of the group '%s', and a "
                    "systemd unit must have SystemCallFilter=@chown.", strerror(-r), group);
    return r;
}

/* If both directives name one path, it is the gateway's. One line then converts the socket of a standalone server. */
static int open_unix_sockets(struct listeners *ls)
{
    const struct options *o = node_options(ls->node);
    const char *normal = o->net.unixsocket ? o->net.unixsocket : "";
    const char *gateway = o->gateway.unixsocket;
    int r = normal[0] && strcmp(normal, gateway) != 0 ? open_unix(ls, normal, PORT_TCP, &ls->unix_socket) : 0;
    return r == 0 && gateway[0] ? open_unix(ls, gateway, PORT_GATEWAY, &ls->gateway_socket) : r;
}

static void close_unix_sockets(struct listeners *ls)
{
    if (ls->unix_socket)
        listener_close(ls->unix_socket);
    if (ls->gateway_socket)
        listener_close(ls->gateway_socket);
    ls->unix_socket = ls->gateway_socket = NULL;
}

static int open_all(struct listeners *ls)
{
    const struct options *o = node_options(ls->node);
    const struct net_config *net = &o->net;
    if (find_conflict(o)) {
        log_warning("%s, exiting.", find_conflict(o));
        return -EINVAL;
    }
    int r = open_wanted(ls, PORT_TCP);
    if (r < 0) {
        log_warning("Failed listening on port %d (tcp), aborting.", net->port);
        return r;
    }
    r = open_unix_sockets(ls);
    if (r < 0)
        return r;
    for (enum port_kind kind = PORT_TLS; kind < PORT_HTTP; kind++) {
        r = open_wanted(ls, kind);
        if (r < 0) {
            log_warning("Failed listening on port %d (%s), aborting.", ls->open[kind].number,
                        kind == PORT_TLS ? "tls" : kind >= PORT_DISCOVERY ? "discovery" : "gateway");
            return r;
        }
    }
    if (ls->open[PORT_TCP].n == 0 && ls->open[PORT_TLS].n == 0 && !ls->unix_socket && !ls->gateway_socket) {
        log_warning("Configured to not listen anywhere, exiting.");
        return -EINVAL;
    }
    return 0;
}

/* Returns whether systemd restarts this process after a failure, directly or through `ouro-slots serve`. */
static bool is_under_systemd(const struct options *o)
{
    if (o->process.supervised != SUPERVISED_SYSTEMD && o->process.supervised != SUPERVISED_AUTO)
        return false;
    return process_is_supervised();
}

int listeners_new(struct node *node, struct listeners **ret_listeners)
{
    struct listeners *ls = mem_zalloc(sizeof(*ls));
    ls->node = node;
    ls->withheld[PORT_DISCOVERY] = ls->withheld[PORT_DISCOVERY_TLS] = true;
    ls->wait_left = is_under_systemd(node_options(node)) ? ADDRESS_WAIT_MS : 0;
    int r = open_all(ls);
    if (r < 0) {
        listeners_close(ls);
        return r;
    }
    if (ls->wait_left > 0 && ls->wait_left < ADDRESS_WAIT_MS)
        (void)process_notify_systemd("STATUS=Ouro is loading...\n");
    ls->wait_left = 0;
    r = open_wanted(ls, PORT_HTTP);
    ls->open[PORT_HTTP].awaits_address = r == -EADDRNOTAVAIL;
    *ret_listeners = ls;
    return 0;
}

void listeners_cron(struct listeners *ls)
{
    struct port *http = &ls->open[PORT_HTTP];
    msec_t now = io_now_monotonic(node_io(ls->node)) / 1000;
    if (!http->awaits_address || now < ls->http_retry_at)
        return;
    ls->http_retry_at = now + HTTP_RETRY_MS;
    int r = port_open(ls, PORT_HTTP, http);
    http->awaits_address = r == -EADDRNOTAVAIL;
    if (r == 0)
        log_notice("The address of http-bind has appeared. Listening for HTTP on port %d.", http->number);
}

void listeners_close(struct listeners *ls)
{
    if (!ls)
        return;
    for (int k = 0; k < PORTS; k++)
        port_free(&ls->open[k]);
    port_free(&ls->former_bus);
    close_unix_sockets(ls);
    mem_free(ls);
}

void listeners_suspend(struct listeners *ls, bool suspend)
{
    if (suspend == ls->suspended)
        return;
    ls->suspended = suspend;
    for (enum port_kind kind = PORT_TCP; kind < PORT_BUS; kind++)
        port_update(ls, kind, &ls->open[kind]);
    if (suspend)
        close_unix_sockets(ls);
    else
        (void)open_unix_sockets(ls);
}

void listeners_withhold(struct listeners *ls, enum port_kind first, enum port_kind last, bool withhold)
{
    for (enum port_kind kind = first; kind <= last; kind++) {
        ls->withheld[kind] = withhold;
        port_update(ls, kind, &ls->open[kind]);
    }
}

/* ---- CONFIG SET ---- */

static bool is_changing(const struct listeners *ls, enum port_kind kind)
{
    const struct port *open = &ls->open[kind];
    struct port wanted = port_wanted(ls, kind);
    bool changing = wanted.number != open->number || (open->number && strcmp(wanted.addresses, open->addresses) != 0);
    port_free(&wanted);
    return changing;
}

int listeners_prepare(struct node *n, enum port_kind kind, const char **ret_error)
{
    struct listeners *ls = node_listeners(n);
    if (find_conflict(node_options(n))) {
        *ret_error = find_conflict(node_options(n));
        return -EINVAL;
    }
    if (!is_changing(ls, kind))
        return 0;
    struct port *next = &ls->prepared[kind];
    *next = port_wanted(ls, kind);
    for (int k = 0; k < PORTS; k++) {
        struct port *old = &ls->open[k];
        if (old->n && old->number == next->number && is_changing(ls, (enum port_kind)k)) {
            port_close(old);
            old->suspended = true;
        }
    }
    bool same_number = kind != PORT_HTTP && next->number == ls->open[kind].number;
    *ret_error = same_number ? "Failed to bind to specified addresses."
                             : "Unable to listen on this port. Check server logs.";
    return port_open(ls, kind, next);
}

void listeners_commit(struct node *n)
{
    struct listeners *ls = node_listeners(n);
    if (ls->prepared[PORT_BUS].addresses)
        port_free(&ls->former_bus); /* it is still on the old addresses */
    for (int k = 0; k < PORTS; k++) {
        if (!ls->prepared[k].addresses)
            continue;
        port_free(&ls->open[k]);
        ls->open[k] = ls->prepared[k];
        ls->prepared[k] = (struct port){ .number = 0 };
    }
}

void listeners_abort(struct node *n)
{
    struct listeners *ls = node_listeners(n);
    for (int k = 0; k < PORTS; k++)
        port_free(&ls->prepared[k]);
    for (int k = 0; k < PORTS; k++) {
        if (ls->open[k].suspended && port_open(ls, (enum port_kind)k, &ls->open[k]) < 0)
            log_warning("Unable to reopen port %d after a rejected CONFIG SET", ls->open[k].number);
        ls->open[k].suspended = false;
    }
}

/* ---- the gateway ---- */

void listeners_suspend_gateway(struct listeners *ls, bool suspend)
{
    if (suspend == ls->gateway_suspended || !node_options(ls->node)->gateway.reuse_port)
        return;
    ls->gateway_suspended = suspend;
    for (enum port_kind kind = PORT_GATEWAY; kind <= PORT_GATEWAY_TLS; kind++) {
        port_close(&ls->open[kind]);
        (void)port_open(ls, kind, &ls->open[kind]);
    }
}

/* ---- the cluster bus ---- */

int listeners_move_bus(struct listeners *ls, int port)
{
    if (port > UINT16_MAX)
        return -ERANGE;
    struct port next = ls->former_bus;
    if (!next.addresses || next.number != port) {
        next = port_wanted(ls, PORT_BUS);
        next.number = port;
        int r = port_open(ls, PORT_BUS, &next);
        if (next.n == 0) {
            port_free(&next);
            return r < 0 ? r : -EADDRNOTAVAIL;
        }
        port_free(&ls->former_bus);
    }
    ls->former_bus = ls->open[PORT_BUS];
    ls->open[PORT_BUS] = next;
    return 0;
}

static void port_secure(const struct port *p, bool secure)
{
    for (int i = 0; i < p->n; i++) {
        if (secure)
            listener_secure(p->v[i], true);
        else
            listener_plain(p->v[i]);
    }
}

void listeners_secure_bus(struct listeners *ls, bool secure)
{
    ls->secure_bus = secure;
    port_secure(&ls->open[PORT_BUS], secure);
    port_secure(&ls->former_bus, secure);
}

/* ---- INFO ---- */

bool listeners_describe(const struct listeners *ls, int i, struct buf *b)
{
    enum { TCP, UNIX, TLS }; /* the order of INFO */
    const struct net_config *net = &node_options(ls->node)->net;
    const struct port *p = &ls->open[i == TLS ? PORT_TLS : PORT_TCP];
    if (i == UNIX ? !ls->unix_socket : p->n == 0)
        return false;
    if (i == UNIX) {
        buf_printf(b, "name=unix,bind=%s", net->unixsocket);
        return true;
    }
    buf_append_str(b, i == TLS ? "name=tls" : "name=tcp");
    for (int k = 0; k < net->bind_n; k++)
        buf_printf(b, ",bind=%s", net->bind[k]);
    buf_printf(b, ",port=%d", p->number);
    return true;
}
