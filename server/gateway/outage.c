/* The evidence of an outage (see outage.h). */
#include "server/gateway/outage.h"

#include "cluster/contact.h"
#include "replication/strong.h"
#include "server/base/options.h"
#include "server/clients/wait.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/observer.h"
#include "server/drivers/replication/replication.h"
#include "server/gateway/inner.h"
#include "server/request/dispatch.h"

enum { SURVEY_MS = 50 }; /* A survey costs one system call for each node. */

static bool is_suspected(const struct cluster_node_view *v)
{
    return v->flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
}

static bool is_unreachable(struct gateway *g, const struct cluster_node *n, const struct cluster_node_view *v)
{
    if (v->flags & (CLUSTER_NODE_MYSELF | CLUSTER_NODE_HANDSHAKE))
        return false;
    if (is_suspected(v) || !v->connected)
        return true;
    cluster_link_id link = cluster_link_of(g->cluster, n, true);
    return cluster_driver_is_unheard(node_cluster(g->node), link);
}

/* The cluster does not know which replicas are members, but it can tell that too few are left.
 *
 * With the defaults of a new cluster, a replica that the witnesses can drop is like a slow command, because an
 * asynchronous shard would have run the requests. An operator who has chosen `strong yes` may have a long timeout. */
static bool lacks_member(struct gateway *g, unsigned reachable_in_shard, bool has_majority)
{
    struct strong_view strong;
    repl_strong_view(replication_machine(node_replication(g->node)), gateway_now(g), &strong);
    bool can_drop = has_majority && 2 * strong.witnesses_heard > strong.witnesses;
    if (can_drop && node_options(g->node)->replication.strong_resume_after)
        return false;
    return reachable_in_shard < (unsigned)(strong.members + strong.joining);
}

/* Returns the scopes that cannot be reached. */
static unsigned survey(struct gateway *g)
{
    struct cluster_node_view myself;
    cluster_view(g->cluster, cluster_myself(g->cluster), &myself);
    unsigned scopes = 0, voters = 0, unreachable_voters = 0, in_shard = 0, unreachable_in_shard = 0;
    for (size_t i = 0; i < cluster_size(g->cluster); i++) {
        struct cluster_node_view v;
        const struct cluster_node *n = cluster_at(g->cluster, i);
        cluster_view(g->cluster, n, &v);
        bool votes = v.slots || v.seat;
        bool is_in_shard = strcmp(v.shard, myself.shard) == 0;
        voters += votes;
        in_shard += is_in_shard;
        if (!is_unreachable(g, n, &v))
            continue;
        unreachable_voters += votes;
        unreachable_in_shard += is_in_shard;
        if (v.slots)
            scopes |= OUTAGE_MASTERS;
        if (n == myself.master)
            scopes |= OUTAGE_MEMBERS;
    }
    bool has_majority = voters - unreachable_voters > voters / 2;
    if (unreachable_in_shard && lacks_member(g, in_shard - unreachable_in_shard, has_majority))
        scopes |= OUTAGE_MEMBERS;
    if (!has_majority)
        scopes |= OUTAGE_MAJORITY;
    return scopes;
}

bool outage_affects(struct node *node, enum outage_scope scope)
{
    struct gateway *g = node_gateway(node);
    if (!cluster_ok(g->cluster))
        return true;
    if (gateway_now(g) >= g->outage.due) {
        g->outage.due = gateway_now(g) + SURVEY_MS;
        g->outage.scopes = survey(g);
    }
    return g->outage.scopes & scope;
}

bool outage_affects_node(struct node *node, const char *id)
{
    struct gateway *g = node_gateway(node);
    const struct cluster_node *n = cluster_find(g->cluster, bytes_of_str(id));
    if (!n)
        return false; /* It has been removed, so nothing waits for it any longer. */
    struct cluster_node_view v;
    cluster_view(g->cluster, n, &v);
    return is_unreachable(g, n, &v);
}

/* A link whose handshake is merely unanswered leads to a slow node. */
bool outage_cuts_off(const struct gateway_peer *p)
{
    const struct gateway_link *l = &p->requests;
    if (link_is_dead(l))
        return true;
    if (l->state == LINK_UP)
        return false;
    if (link_keeps_failing(l))
        return true;
    struct cluster_node_view v;
    const struct cluster_node *n = cluster_find(p->gateway->cluster, bytes_of_str(p->id));
    if (!n)
        return true;
    cluster_view(p->gateway->cluster, n, &v);
    return is_suspected(&v);
}

/* A master pauses for a moment after its own slow command, so the time before the end of that does not count. */
static bool has_waited(const struct client *c)
{
    const struct gateway *g = node_gateway(c->node);
    msec_t awake_since = cluster_awake_since(g->cluster);
    return gateway_now(g) - (c->last_active > awake_since ? c->last_active : awake_since) >= OVERDUE_MS;
}

bool outage_holds(const struct client *c)
{
    struct node *node = c->node;
    const struct dispatch *dispatch = node_dispatch(node);
    if (c->wait->kind->counted && dispatch_is_paused_by_command(dispatch))
        return true; /* A single server drops such a request too. */
    if (!has_waited(c))
        return false;
    if (cluster_hands_over(node_gateway(node)->cluster) || drivers_activity(node).shutdown_pauses)
        return true; /* The shard has had no working master for that long. */
    if (node_gates(node) & GATE_STRONG)
        return outage_affects(node, OUTAGE_MEMBERS);
    if (dispatch_paused(dispatch) != PAUSE_NONE || (node_gates(node) & GATE_BEHIND))
        return outage_affects(node, OUTAGE_MAJORITY);
    return outage_affects(node, OUTAGE_MASTERS); /* It waits for locks, or for a slot that is moving. */
}
