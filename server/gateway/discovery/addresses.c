/* The nodes of the cluster as Sentinel clients see them (see addresses.h). */
#include "server/gateway/discovery/addresses.h"

#include <stdio.h>

#include "cluster/health.h"
#include "common/xxh3.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/gateway/replica_port.h"
#include "server/io.h"
#include "server/request/published.h"

static const struct cluster *cluster_of(struct node *node)
{
    return node_published(node)->cluster;
}

struct cluster_discovery discovery_own_figures(struct node *node)
{
    const struct options *o = node_options(node);
    struct cluster_discovery d = {
        .port = (uint16_t)o->gateway.discovery_port,
        .tls_port = (uint16_t)o->tls.discovery_port,
        .replica_port = (uint16_t)o->gateway.replica_port,
        .replica_tls_port = (uint16_t)o->tls.replica_port,
        .has_recent_copy = replica_port_has_recent_copy(node),
    };
    if (options_have_discovery(o)) {
        d.name_digest = (uint32_t)xxh3(bytes_of_str(o->gateway.discovery_name));
        d.has_password = o->gateway.discovery_password.n > 0;
    }
    return d;
}

/* As in CLUSTER SLOTS, but a Sentinel client has no use for the answer that the endpoint is unknown. */
static const char *host_of(const struct cluster *c, const struct cluster_node *n, const struct cluster_node_view *v)
{
    const char *endpoint = cluster_endpoint(c, n);
    return endpoint && strcmp(endpoint, "?") != 0 ? endpoint : v->ip;
}

void discovery_describe(struct node *node, const struct cluster_node *n, struct discovery_member *ret)
{
    const struct cluster *c = cluster_of(node);
    struct cluster_node_view v;
    struct cluster_figures f;
    cluster_view(c, n, &v);
    (void)cluster_figures(c, n, &f);
    if (v.flags & CLUSTER_NODE_MYSELF) { /* Its metrics are up to a second old. */
        f.gateway_port = (uint16_t)node_options(node)->gateway.port;
        f.gateway_tls_port = (uint16_t)node_options(node)->tls.gateway_port;
        f.discovery = discovery_own_figures(node);
    }
    *ret = (struct discovery_member){
        .node = n,
        .ports[DISCOVERY_GATEWAY] = { f.gateway_port, f.gateway_tls_port },
        .ports[DISCOVERY_REPLICA] = { f.discovery.replica_port, f.discovery.replica_tls_port },
        .ports[DISCOVERY_SENTINEL] = { f.discovery.port, f.discovery.tls_port },
        .is_myself = v.flags & CLUSTER_NODE_MYSELF,
        .is_down = v.flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL),
    };
    (void)snprintf(ret->id, sizeof(ret->id), "%s", v.name);
    (void)snprintf(ret->host, sizeof(ret->host), "%s", host_of(c, n, &v));
}

bool discovery_offers(const struct discovery_member *m, enum discovery_service service)
{
    return (m->host[0] || m->is_myself) && (m->ports[service].plain || m->ports[service].tls);
}

struct discovery_address discovery_address_of(const struct discovery_member *m, enum discovery_service service,
                                              bool secure, const char *local_name)
{
    uint16_t plain = m->ports[service].plain, tls = m->ports[service].tls;
    struct discovery_address a = { .port = tls && (secure || !plain) ? tls : plain };
    /* A node learns its own address from the others, so the only node of a cluster has none. */
    struct bytes host = m->host[0] ? bytes_of_str(m->host) : conn_name_host(local_name);
    (void)snprintf(a.host, sizeof(a.host), "%.*s", (int)host.n, host.p);
    return a;
}

void discovery_format_address(const struct discovery_address *a, char ret_text[static DISCOVERY_ADDRESS_MAX])
{
    (void)snprintf(ret_text, DISCOVERY_ADDRESS_MAX, strchr(a->host, ':') ? "[%s]:%d" : "%s:%d", a->host, a->port);
}

bool discovery_find_master(struct node *node, struct discovery_member *ret)
{
    const struct cluster_node *owner = cluster_owner(cluster_of(node), 0);
    if (!owner)
        return false;
    discovery_describe(node, owner, ret);
    return discovery_offers(ret, DISCOVERY_GATEWAY);
}

static bool has_caught_up(const struct cluster_figures *f, const struct discovery_member *master)
{
    if (!f->discovery.has_recent_copy)
        return false;
    if (f->symptoms & (SYMPTOM_SYNCING | SYMPTOM_LOADING | SYMPTOM_NONMEMBER))
        return false;
    if (master->is_down)
        return true; /* All copies age during an election, and their readers must not go to the master. */
    return !(f->symptoms & SYMPTOM_LAGGING);
}

bool discovery_next_replica(struct node *node, const struct discovery_member *master, size_t *cursor,
                            struct discovery_member *ret)
{
    const struct cluster *c = cluster_of(node);
    for (const struct cluster_node *n; (n = cluster_replica(c, master->node, (*cursor)++)) != NULL;) {
        struct cluster_figures f;
        (void)cluster_figures(c, n, &f);
        discovery_describe(node, n, ret);
        if (discovery_offers(ret, DISCOVERY_REPLICA) && has_caught_up(&f, master))
            return true;
    }
    return false;
}

/* A node with another name would tell the client that there is no such master. */
bool discovery_next_sentinel(struct node *node, size_t *cursor, struct discovery_member *ret)
{
    const struct cluster *c = cluster_of(node);
    uint32_t name_digest = discovery_own_figures(node).name_digest;
    while (*cursor < cluster_size(c)) {
        const struct cluster_node *n = cluster_at(c, (*cursor)++);
        struct cluster_figures f;
        (void)cluster_figures(c, n, &f);
        discovery_describe(node, n, ret);
        if (!ret->is_myself && discovery_offers(ret, DISCOVERY_SENTINEL) && f.discovery.name_digest == name_digest)
            return true;
    }
    return false;
}
