/* CLUSTER NODES VIEW INFO SLOTS SHARDS LINKS REPLICAS: the cluster as this node sees it. */
#include <inttypes.h>

#include "cluster/view.h"
#include "common/arena.h"
#include "common/stat.h"
#include "server/clients/client.h"
#include "server/commands/admin/cluster_cmd.h"
#include "server/drivers/cluster/cluster.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/migration/slot_classic.h"
#include "server/request/dispatch.h"

static void reply_text(struct call *c, struct buf *text)
{
    resp_verbatim(c->w, "txt", buf_bytes(text));
    buf_done(text);
}

void cmd_cluster_nodes(struct call *c)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    if (!cluster_is_on(c))
        return;
    slot_classic_surveyed(c);
    cluster_write_nodes(cluster_of(c), dispatch_is_secure(c), &b);
    reply_text(c, &b);
}

void cmd_cluster_view(struct call *c)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    if (!cluster_is_on(c))
        return;
    const struct cluster *machine = cluster_of(c);
    resp_map(c->w, 2);
    cluster_write_node(machine, cluster_myself(machine), dispatch_is_secure(c), &b);
    resp_bulk_str(c->w, "myself");
    reply_bulk(c, buf_bytes(&b));
    buf_clear(&b);
    cluster_write_nodes(machine, dispatch_is_secure(c), &b);
    uint64_t digest = view_digest(buf_cstr(&b));
    buf_clear(&b);
    (void)buf_printf(&b, "%016" PRIx64, digest);
    resp_bulk_str(c->w, "digest");
    reply_bulk(c, buf_bytes(&b));
    buf_done(&b);
}

void cmd_cluster_info(struct call *c)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    if (!cluster_is_on(c))
        return;
    cluster_info(cluster_of(c), &(struct stat_out){ STAT_TO_INFO, &b });
    reply_text(c, &b);
}

void cmd_cluster_replicas(struct call *c)
{
    const struct cluster_node *n, *replica;
    if (!cluster_is_on(c) || !(n = arg_node(c, 2)))
        return;
    const struct cluster *machine = cluster_of(c);
    struct cluster_node_view v;
    cluster_view(machine, n, &v);
    if (!(v.flags & CLUSTER_NODE_MASTER)) {
        reply_error(c, "ERR The specified node is not a master");
        return;
    }
    struct writer_mark m = resp_later(c->w);
    int64_t count = 0;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    for (size_t i = 0; (replica = cluster_replica(machine, n, i)); i++, count++) {
        buf_clear(&line);
        cluster_write_node(machine, replica, dispatch_is_secure(c), &line);
        reply_bulk(c, buf_bytes(&line));
    }
    buf_done(&line);
    resp_later_array(c->w, m, count);
}

/* ---- SLOTS ---- */

static enum cluster_endpoint preferred(const struct call *c)
{
    return (enum cluster_endpoint)node_options(c->node)->cluster.preferred_endpoint_type;
}

static void reply_endpoint(struct call *c, const struct cluster_node *n)
{
    const char *host = cluster_endpoint(cluster_of(c), n);
    if (host)
        resp_bulk_str(c->w, host);
    else
        reply_null(c);
}

/* [endpoint, port, id, what else is known of its addresses] */
static void reply_slots_node(struct call *c, const struct cluster_node *n, const struct cluster_node_view *v)
{
    reply_array(c, 4);
    reply_endpoint(c, n);
    reply_int(c, cluster_client_port(cluster_of(c), n, dispatch_is_secure(c)));
    resp_bulk(c->w, bytes_of(v->name, CLUSTER_NAME));
    bool ip = preferred(c) != CLUSTER_ENDPOINT_IP;
    bool hostname = preferred(c) != CLUSTER_ENDPOINT_HOSTNAME && v->hostname[0];
    resp_map(c->w, ip + hostname + (v->zone[0] != '\0'));
    if (ip) {
        resp_bulk_str(c->w, "ip");
        resp_bulk_str(c->w, v->ip);
    }
    if (hostname) {
        resp_bulk_str(c->w, "hostname");
        resp_bulk_str(c->w, v->hostname);
    }
    if (v->zone[0]) {
        resp_bulk_str(c->w, "availability-zone");
        resp_bulk_str(c->w, v->zone);
    }
}

static void reply_slots_range(struct call *c, struct cluster_range r, const struct cluster_node *owner)
{
    const struct cluster *machine = cluster_of(c);
    const struct cluster_node *replica;
    struct cluster_node_view v;
    cluster_view(machine, owner, &v);
    struct writer_mark m = resp_later(c->w);
    int64_t n = 3;
    reply_int(c, r.first);
    reply_int(c, r.last);
    reply_slots_node(c, owner, &v);
    for (size_t i = 0; (replica = cluster_replica(machine, owner, i)); i++) {
        cluster_view(machine, replica, &v);
        if ((v.flags & (CLUSTER_NODE_FAIL | CLUSTER_NODE_NOADDR)) || v.offset == 0)
            continue; /* it cannot serve */
        reply_slots_node(c, replica, &v);
        n++;
    }
    resp_later_array(c->w, m, n);
}

static void reply_slots(struct call *c)
{
    struct writer_mark m = resp_later(c->w);
    int64_t n = 0;
    struct cluster_range r;
    const struct cluster_node *owner;
    for (int at = 0; cluster_next_range(cluster_of(c), at, &r, &owner); at = r.last + 1, n++)
        reply_slots_range(c, r, owner);
    resp_later_array(c->w, m, n);
}

void cmd_cluster_slots(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    struct writer_buf *cached = cluster_driver_slots_reply(node_cluster(c->node), c->w->resp, dispatch_is_secure(c));
    if (writer_buf_bytes(cached).n == 0) {
        struct call into_cache = *c;
        into_cache.w = &cached->w;
        reply_slots(&into_cache);
    }
    writer_append(c->w, writer_buf_bytes(cached));
}

/* ---- SHARDS ---- */

/* All nodes and ranges of slots, looked up once: each shard goes through them. */
struct shards {
    size_t size, ranges_n;
    struct cluster_node_view *nodes; /* by cluster_at */
    bool *seen;                      /* they have been told */
    struct owned_range {
        struct cluster_range range;
        const struct cluster_node *owner;
    } * ranges;
};

static void look_up_shards(struct call *c, struct shards *ret)
{
    const struct cluster *machine = cluster_of(c);
    struct owned_range r;
    *ret = (struct shards){ .size = cluster_size(machine) };
    ret->nodes = arena_array(c->arena, ret->size, sizeof(*ret->nodes));
    ret->seen = arena_zalloc(c->arena, ret->size);
    for (size_t i = 0; i < ret->size; i++)
        cluster_view(machine, cluster_at(machine, i), &ret->nodes[i]);
    for (int at = 0; cluster_next_range(machine, at, &r.range, &r.owner); at = r.range.last + 1)
        ret->ranges_n++;
    ret->ranges = arena_array(c->arena, ret->ranges_n, sizeof(*ret->ranges));
    for (size_t i = 0, at = 0; i < ret->ranges_n; at = (size_t)ret->ranges[i++].range.last + 1)
        (void)cluster_next_range(machine, (int)at, &ret->ranges[i].range, &ret->ranges[i].owner);
}

static void reply_shard_slots(struct call *c, const struct shards *s, const struct cluster_node *master)
{
    struct writer_mark m = resp_later(c->w);
    int64_t n = 0;
    for (size_t i = 0; i < s->ranges_n; i++) {
        if (s->ranges[i].owner != master)
            continue;
        reply_int(c, s->ranges[i].range.first);
        reply_int(c, s->ranges[i].range.last);
        n += 2;
    }
    resp_later_array(c->w, m, n);
}

static const char *health(const struct cluster_node_view *v)
{
    if (v->flags & CLUSTER_NODE_FAIL)
        return "fail";
    return (v->flags & CLUSTER_NODE_REPLICA) && v->offset == 0 ? "loading" : "online";
}

static void pair(struct call *c, const char *name, const char *value)
{
    resp_bulk_str(c->w, name);
    resp_bulk_str(c->w, value);
}

static void reply_shard_node(struct call *c, const struct cluster_node *n, const struct cluster_node_view *v)
{
    resp_map(c->w, 6 + (v->port != 0) + (v->tls_port != 0) + (v->hostname[0] != '\0') + (v->zone[0] != '\0'));
    resp_bulk_str(c->w, "id");
    resp_bulk(c->w, bytes_of(v->name, CLUSTER_NAME));
    if (v->port) {
        resp_bulk_str(c->w, "port");
        reply_int(c, v->port);
    }
    if (v->tls_port) {
        resp_bulk_str(c->w, "tls-port");
        reply_int(c, v->tls_port);
    }
    pair(c, "ip", v->ip);
    const char *endpoint = cluster_endpoint(cluster_of(c), n);
    pair(c, "endpoint", endpoint ? endpoint : "");
    if (v->hostname[0])
        pair(c, "hostname", v->hostname);
    pair(c, "role", v->flags & CLUSTER_NODE_REPLICA ? "replica" : "master");
    resp_bulk_str(c->w, "replication-offset");
    reply_int(c, v->offset);
    pair(c, "health", health(v));
    if (v->zone[0])
        pair(c, "availability-zone", v->zone);
}

/* The shard whose first node is number `first`. */
static void reply_shard(struct call *c, struct shards *s, size_t first)
{
    const struct cluster *machine = cluster_of(c);
    const char *shard = s->nodes[first].shard;
    const struct cluster_node *owner = NULL;
    for (size_t i = first; i < s->size; i++) {
        const struct cluster_node_view *v = &s->nodes[i];
        if ((v->flags & CLUSTER_NODE_MASTER) && v->slots && memcmp(v->shard, shard, CLUSTER_NAME) == 0)
            owner = cluster_at(machine, i);
    }
    resp_map(c->w, 2);
    resp_bulk_str(c->w, "slots");
    if (owner)
        reply_shard_slots(c, s, owner);
    else
        resp_empty_array(c->w);
    resp_bulk_str(c->w, "nodes");
    struct writer_mark m = resp_later(c->w);
    int64_t n = 0;
    for (unsigned role = CLUSTER_NODE_MASTER; role <= CLUSTER_NODE_REPLICA; role *= 2)
        for (size_t i = first; i < s->size; i++) {
            const struct cluster_node_view *v = &s->nodes[i];
            if (s->seen[i] || !(v->flags & role) || (v->flags & CLUSTER_NODE_HANDSHAKE) ||
                memcmp(v->shard, shard, CLUSTER_NAME) != 0)
                continue;
            s->seen[i] = true;
            reply_shard_node(c, cluster_at(machine, i), v);
            n++;
        }
    resp_later_array(c->w, m, n);
}

void cmd_cluster_shards(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    struct shards s;
    look_up_shards(c, &s);
    struct writer_mark m = resp_later(c->w);
    int64_t n = 0;
    for (size_t i = 0; i < s.size; i++) {
        if (s.seen[i] || (s.nodes[i].flags & CLUSTER_NODE_HANDSHAKE))
            continue;
        reply_shard(c, &s, i);
        n++;
    }
    resp_later_array(c->w, m, n);
}

/* ---- LINKS ---- */

/* Returns how many there are: 0 or 1. */
static int reply_link(struct call *c, const struct cluster_node *node, bool to)
{
    struct cluster_node_view v;
    struct cluster_link_view link;
    if (!cluster_link_view(cluster_of(c), node, to, &link))
        return 0;
    cluster_view(cluster_of(c), node, &v);
    size_t used, allocated;
    cluster_driver_link(node_cluster(c->node), link.id, &used, &allocated);
    resp_map(c->w, 6);
    pair(c, "direction", to ? "to" : "from");
    resp_bulk_str(c->w, "node");
    resp_bulk(c->w, bytes_of(v.name, CLUSTER_NAME));
    resp_bulk_str(c->w, "create-time");
    reply_int(c, link.created_wall);
    pair(c, "events", used ? "rw" : "r");
    resp_bulk_str(c->w, "send-buffer-allocated");
    reply_int(c, (int64_t)allocated);
    resp_bulk_str(c->w, "send-buffer-used");
    reply_int(c, (int64_t)used);
    return 1;
}

/* Of each node the link that we opened, then the one that it opened. */
void cmd_cluster_links(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    const struct cluster *machine = cluster_of(c);
    struct writer_mark m = resp_later(c->w);
    int64_t n = 0;
    for (size_t i = 0; i < cluster_size(machine); i++) {
        n += reply_link(c, cluster_at(machine, i), true);
        n += reply_link(c, cluster_at(machine, i), false);
    }
    resp_later_array(c->w, m, n);
}
