/* CLUSTER LOAD: the load that each node last reported. */
#include "server/commands/admin/cluster_cmd.h"

#include <math.h>

#include "server/base/parts.h"
#include "server/clients/client.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/request/dispatch.h"

/* Rounds to the precision of the cluster bus. */
static void put_share(struct call *c, const char *field, double value)
{
    resp_bulk_str(c->w, field);
    resp_double(c->w, round(value * 10000) / 10000);
}

static void put_figures(struct call *c, const struct cluster_figures *f, msec_t age)
{
    put_field(c, "age-ms", age);
    put_share(c, "busy", f->busy);
    put_field(c, "memory-bytes", (int64_t)f->memory);
    put_field(c, "maxmemory-bytes", (int64_t)f->maxmemory);
    put_field(c, "commands-per-second", f->commands);
    put_field(c, "clients", f->clients);
    if (f->replica_lag_ms < 0)
        put_null(c, "replica-lag-ms");
    else
        put_field(c, "replica-lag-ms", f->replica_lag_ms);
    if (f->heaviest_slot < 0) {
        put_null(c, "heaviest-slot");
        put_null(c, "heaviest-share");
    } else {
        put_field(c, "heaviest-slot", f->heaviest_slot);
        put_share(c, "heaviest-share", f->heaviest_share);
    }
    put_field(c, "http-port", f->http_port);
    if (f->own_lag_ms)
        put_field(c, "lag-ms", f->own_lag_ms);
    else
        put_null(c, "lag-ms");
    put_field(c, "migrating-slots", f->migrating);
    put_share(c, "migration-progress", f->migrated);
}

static void put_unknown(struct call *c)
{
    static const char *const fields[] = {
        "age-ms",
        "busy",
        "memory-bytes",
        "maxmemory-bytes",
        "commands-per-second",
        "clients",
        "replica-lag-ms",
        "heaviest-slot",
        "heaviest-share",
        "http-port",
        "lag-ms",
        "migrating-slots",
        "migration-progress",
    };
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++)
        put_null(c, fields[i]);
}

static void put_node(struct call *c, const struct cluster_node *node, const struct cluster_node_view *v)
{
    const struct cluster *machine = cluster_of(c);
    resp_map(c->w, 18);
    resp_bulk_str(c->w, "id");
    resp_bulk(c->w, bytes_of(v->name, CLUSTER_NAME));
    resp_bulk_str(c->w, "ip");
    resp_bulk_str(c->w, v->ip);
    put_field(c, "port", cluster_client_port(machine, node, dispatch_is_secure(c)));
    resp_bulk_str(c->w, "role");
    resp_bulk_str(c->w, v->flags & CLUSTER_NODE_REPLICA ? "replica" : "master");
    put_field(c, "slots", v->slots);
    struct cluster_figures f;
    msec_t told_at = cluster_figures(machine, node, &f);
    if (told_at)
        put_figures(c, &f, replication_now(node_replication(c->node)) - told_at);
    else
        put_unknown(c);
}

void cmd_cluster_load(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    const struct cluster *machine = cluster_of(c);
    cluster_driver_watch_load(node_cluster(c->node));
    struct writer_mark m = resp_later(c->w);
    int64_t n = 0;
    for (size_t i = 0; i < cluster_size(machine); i++) {
        const struct cluster_node *node = cluster_at(machine, i);
        struct cluster_node_view v;
        cluster_view(machine, node, &v);
        if (v.flags & CLUSTER_NODE_HANDSHAKE)
            continue;
        put_node(c, node, &v);
        n++;
    }
    resp_later_array(c->w, m, n);
}
