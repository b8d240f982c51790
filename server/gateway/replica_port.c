/* The replica port (see replica_port.h). */
#include "server/gateway/replica_port.h"

#include <stdio.h>

#include "cluster/contact.h"
#include "cluster/health.h"
#include "replication/strong.h"
#include "server/clients/tracking.h"
#include "server/gateway/direct.h"
#include "server/gateway/discovery/addresses.h"
#include "server/gateway/health.h"
#include "server/keyspace/locks.h"
#include "server/request/published.h"

/* ---- the copy ---- */

/* Whether the master has kept serving for a node timeout since the replication link ended. The link also ends with the
 * master, and this copy is then the best that readers can get. */
static bool is_left_behind(struct node *node)
{
    const struct published *p = node_published(node);
    if (repl_link_up(p->repl))
        return false;
    msec_t now = io_now_monotonic(node_io(node)) / 1000;
    struct repl_view link;
    struct cluster_node_view me;
    repl_view(p->repl, now, &link);
    cluster_view(p->cluster, cluster_myself(p->cluster), &me);
    if (!me.master || link.down_ms < 0)
        return true; /* It has never had a link. */
    struct cluster_figures master;
    (void)cluster_figures(p->cluster, me.master, &master);
    if (master.symptoms & SYMPTOM_LOADING)
        return false;
    return cluster_answered_at(me.master) - (now - link.down_ms) > node_options(node)->cluster.node_timeout;
}

bool replica_port_has_recent_copy(struct node *node)
{
    const struct published *p = node_published(node);
    if (!options_have_replica_port(node_options(node)) || !p->replica)
        return false;
    struct repl_progress progress = repl_progress(p->repl);
    if (progress.state == REPL_CATCHING_UP || progress.lag_ms > HEALTH_LAG_MS)
        return false;
    return !is_left_behind(node);
}

/* ---- where a read runs ---- */

static bool lacks_strong_lease(struct node *node)
{
    struct strong_fence fence = repl_strong_fence(node_published(node)->repl);
    return fence.on && fence.lease_until <= io_now_monotonic(node_io(node)) / 1000;
}

static bool may_read_copy(const struct gateway *g)
{
    struct node *node = g->node;
    if (!g->has_copy || !gateway_is_running(g) || !node_published(node)->replica)
        return false;
    if (node_gates(node) & (GATE_LOADING | GATE_BUSY | GATE_STRONG))
        return false;
    if (lacks_strong_lease(node))
        return false; /* The reply would be held, and its connection closed if the master drops this member. */
    if (node_is_stale(node) || node_is_too_old(node))
        return false; /* The master can answer where this node would return an error. */
    if (ks_locked_slots(node_keyspace(node)))
        return false; /* It may have only a part of a transaction. */
    if (gateway_lacks_master(node))
        return node_options(node)->cluster.allow_reads_when_down;
    return !is_left_behind(node);
}

/* Invalidations come from the master. They could overtake the stream, and the client would then cache an old value. */
static bool is_untracked_read(const struct client *c, const struct gateway_request *r)
{
    if (!c->tracking->o.optin || c->tracking->caching || (c->flags & CLIENT_MULTI))
        return false;
    return (r->cmd->row->flags & (CMD_READ | CMD_SCRIPT | CMD_BLOCKING)) == CMD_READ && r->cmd->row->keys.first;
}

bool replica_port_reads_here(struct client *c, const struct gateway_request *r)
{
    if (!r->cmd || !may_read_copy(node_gateway(c->node)))
        return false;
    if (c->tracking)
        return is_untracked_read(c, r);
    if (!direct_takes_request(c, r))
        return false;
    if (c->flags & CLIENT_MULTI)
        return true;
    if (r->cmd->row->flags & CMD_BLOCKING) /* Only a master keeps the waiters of the gateway. */
        return gateway_classify(c, r->cmd, r->argc, r->argv) == gateway_forward;
    return r->cmd->row->flags & (CMD_READ | CMD_SCRIPT);
}

/* ---- the role ---- */

/* The same address that the discovery port gives this client. */
static struct discovery_address master_address(const struct client *c)
{
    struct discovery_member master;
    if (!discovery_find_master(c->node, &master))
        return (struct discovery_address){ .host = "?" };
    return discovery_address_of(&master, DISCOVERY_GATEWAY, gateway_identity_is_secure(c), client_local_name(c));
}

void replica_port_write_role(const struct client *c, struct writer *w)
{
    struct discovery_address master = master_address(c);
    resp_array(w, 5);
    resp_bulk_str(w, "slave");
    resp_bulk_str(w, master.host);
    resp_int(w, master.port);
    resp_bulk_str(w, gateway_lacks_master(c->node) ? "connect" : "connected");
    resp_int(w, repl_offset(node_published(c->node)->repl));
}

const char *replica_port_describe_role(const struct client *c, char ret_text[static REPLICA_PORT_ROLE_MAX])
{
    struct discovery_address master = master_address(c);
    (void)snprintf(ret_text, REPLICA_PORT_ROLE_MAX,
                   "slave\r\nmaster_host:%s\r\nmaster_port:%d\r\nmaster_link_status:%s", master.host, master.port,
                   gateway_lacks_master(c->node) ? "down" : "up");
    return ret_text;
}
