/* Whether this gateway can serve its clients (see health.h). */
#include "server/gateway/health.h"

#include "cluster/contact.h"
#include "common/log.h"
#include "server/gateway/inner.h"
#include "server/request/gates.h"

enum { CHECK_MS = 100 };

/* A failed link counts only if the master has answered on the bus meanwhile. Otherwise the link to a dead host would
 * start the clock before the failover can begin. */
static bool has_usable_link(struct gateway *g, const struct cluster_node *master, const char *id)
{
    struct gateway_peer *p = peer_by_id(g, id);
    return link_check(p) || (!p->requests.rejected && cluster_answered_at(master) <= g->health.reached_at);
}

static bool reaches_master(struct gateway *g)
{
    for (size_t i = 0; cluster_has_majority(g->cluster) && i < cluster_size(g->cluster); i++) {
        struct cluster_node_view v;
        const struct cluster_node *n = cluster_at(g->cluster, i);
        cluster_view(g->cluster, n, &v);
        if (v.slots && !(v.flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL)) && has_usable_link(g, n, v.name))
            return true;
    }
    return false;
}

/* A silent master is suspected only after a node timeout, so the clock for its failover starts then. A node that is cut
 * off from the majority cannot see a failover, and has already waited that long. During a load, the checks
 * fail with LOADING instead, and Pub/Sub works as on one server. */
static bool find_lack_of_master(struct gateway *g, msec_t now)
{
    if (!g->health.reached_at || (node_gates(g->node) & GATE_LOADING) ||
        (!g->removal.left_at && reaches_master(g))) {
        g->health.reached_at = now;
        return false;
    }
    return now - g->health.reached_at >= node_options(g->node)->cluster.node_timeout ||
           cluster_is_cut_off(g->cluster) || g->removal.left_at;
}

/* A firewall that closes the master's ports also drops the acknowledgments of its clients. TCP then holds back their
 * messages until long after the firewall is gone, and a subscriber sends nothing that would tell it so. */
static void watch_handover(struct gateway *g)
{
    bool hands_over = cluster_handover_reason(g->cluster) != NULL;
    if (hands_over != g->health.hands_over)
        gateway_reset_stalled_subscribers(g->node);
    g->health.hands_over = hands_over;
}

void health_update(struct gateway *g)
{
    msec_t now = gateway_now(g);
    if (now < g->health.due && g->is_member && !g->removal.left_at)
        return;
    g->health.due = now + CHECK_MS;
    bool was_isolated = gateway_is_isolated(g->node);
    g->health.lacks_master = options_have_gateway(node_options(g->node)) && find_lack_of_master(g, now);
    watch_handover(g);
    if (g->removal.left_at)
        return; /* removal.c disconnects the clients, but only after their replies. */
    if (gateway_is_isolated(g->node)) /* With cluster-allow-reads-when-down, more clients can block later. */
        gateway_disconnect_blocked(g->node);
    if (gateway_is_isolated(g->node) == was_isolated)
        return;
    if (was_isolated) {
        log_notice("The gateway passes its health checks again");
        return;
    }
    log_warning("The gateway cannot reach any master, so it fails its health checks and disconnects its subscribers "
                "and blocked clients");
    gateway_disconnect_subscribers(g->node, true);
}

bool gateway_lacks_master(struct node *node)
{
    return node->gateway && node->gateway->health.lacks_master;
}

bool gateway_is_isolated(struct node *node)
{
    return gateway_lacks_master(node) && node->gateway->health.has_joined;
}

bool gateway_is_new(struct node *node)
{
    return node->gateway && !node->gateway->health.has_joined;
}

bool gateway_is_removed(struct node *node)
{
    return node->gateway && options_have_gateway(node_options(node)) && removal_is_final(node->gateway);
}

void gateway_note_chosen(struct node *node)
{
    enum { NEXT_CHECK_MS = 2000 };
    if (gateway_serves(node))
        node->gateway->health.chosen_until = gateway_now(node->gateway) + NEXT_CHECK_MS;
}

bool gateway_serves(struct node *node)
{
    return node->gateway && options_have_gateway(node_options(node)) && !gateway_lacks_master(node);
}
