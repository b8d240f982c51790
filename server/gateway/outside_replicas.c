/* Replicas and backup tools that connect to the gateway port (see outside_replicas.h). */
#include "server/gateway/outside_replicas.h"

#include "cluster/migration/migration.h"
#include "common/log.h"
#include "server/clients/clients.h"
#include "server/gateway/inner.h"
#include "server/loop/supervisor.h"

enum coverage { HAS_ALL_DATA, HAS_NO_COPY, LACKS_OWNER, HAS_ONE_SHARD_OF_SEVERAL };

static enum coverage coverage_of(const struct cluster *cluster)
{
    struct cluster_range range, next_range;
    const struct cluster_node *first, *next, *myself = cluster_myself(cluster);
    if (!cluster_next_range(cluster, 0, &range, &first))
        return LACKS_OWNER;
    struct cluster_node_view owner, me;
    cluster_view(cluster, first, &owner);
    cluster_view(cluster, myself, &me);
    if (owner.slots == CLUSTER_SLOTS)
        return first == myself || first == me.master ? HAS_ALL_DATA : HAS_NO_COPY;
    for (; range.last + 1 < CLUSTER_SLOTS && cluster_next_range(cluster, range.last + 1, &next_range, &next);
         range = next_range)
        if (next != first)
            return HAS_ONE_SHARD_OF_SEVERAL;
    return LACKS_OWNER;
}

static void reject_without_copy(struct call *c)
{
    if (supervisor_only_master())
        resp_errorf(c->w, "ERR A gateway has no copy of the data. Use the master's normal port (%d)",
                    supervisor_only_master());
    else
        reply_error(c, "ERR This node has no copy of the data. Use the gateway port of the master or of a replica");
}

static void reject_without_owner(struct call *c)
{
    reply_error(c, "CLUSTERDOWN Not all slots have a master yet");
}

/* The end of its input has been reported already, so nothing would close it as a client of the normal port. */
static void reject_departed(struct call *c)
{
    reply_error(c, "ERR A replica must keep both directions of its connection open");
}

gateway_handler *outside_replicas_classify(const struct client *c, const struct command_entry *cmd)
{
    const struct cluster *cluster = node_gateway(c->node)->cluster;
    if (!(command_is(cmd, "sync") || command_is(cmd, "psync") || command_is(cmd, "replconf")) || client_is_session(c) ||
        (c->flags & CLIENT_MULTI) || migration_running(cluster) || cluster_next_move(cluster, 0) < CLUSTER_SLOTS)
        return gateway_reject;
    static gateway_handler *const handlers[] = {
        [HAS_ALL_DATA] = NULL,
        [HAS_NO_COPY] = reject_without_copy,
        [LACKS_OWNER] = reject_without_owner,
        [HAS_ONE_SHARD_OF_SEVERAL] = gateway_reject,
    };
    gateway_handler *handler = handlers[coverage_of(cluster)];
    return !handler && !command_is(cmd, "replconf") && gateway_input_ended(c) ? reject_departed : handler;
}

/* The request has waited for the client's forwarded replies, so nothing refers to its channel anymore. */
void outside_replicas_admit(struct client *c)
{
    struct gateway *g = node_gateway(c->node);
    gateway_client_leaves(c, true);
    g->replica_handler = *conn_handler(c->conn);
    g->replica_handler.input_ended = NULL;
    conn_set_handler(c->conn, &g->replica_handler);
    conn_set_behind(c->conn, false);
    c->kind = &client_kind_normal;
    c->flags |= CLIENT_LEFT_GATEWAY;
    g->has_outside_replicas = true;
}

void outside_replicas_check(struct gateway *g)
{
    if (!g->has_outside_replicas || coverage_of(g->cluster) == HAS_ALL_DATA)
        return;
    g->has_outside_replicas = false;
    LIST_EACH_SAFE(clients_list(node_clients(g->node)), at) {
        struct client *c = LIST_ITEM(at, struct client, all);
        if (!(c->flags & CLIENT_LEFT_GATEWAY) || client_is_closing(c))
            continue;
        log_warning("Disconnecting the replica %s from the gateway port, because this node no longer has all slots.",
                    conn_peer_name(c->conn));
        client_close(c);
    }
}
