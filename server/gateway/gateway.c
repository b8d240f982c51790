/* The gateway's lifetime and its work in each event loop iteration (see gateway.h). */
#include "server/gateway/inner.h"

#include "cluster/contact.h"
#include "cluster/gateway/changes.h"
#include "common/memory/alloc.h"
#include "server/drivers/observer.h"
#include "server/drivers/cluster/cluster.h"
#include "server/gateway/claims.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/direct.h"
#include "server/gateway/outside_replicas.h"
#include "server/request/client_input.h"

/* A node that knows no owner of any slot has not joined a cluster yet, or has been removed. */
static void check_membership(struct gateway *g)
{
    struct cluster_range range;
    const struct cluster_node *owner;
    g->is_member = cluster_next_range(g->cluster, 0, &range, &owner);
    removal_update(g);
}

void gateway_disconnect_tcp_clients(struct gateway *g)
{
    LIST_EACH_SAFE(clients_list(node_clients(g->node)), at) {
        struct client *c = LIST_ITEM(at, struct client, all);
        if (client_is_gateway(c) && !client_is_session(c) && !(c->flags & CLIENT_UNIX))
            client_close(c);
    }
}

static void on_cluster_action(struct node *node, const struct cluster_action *action)
{
    struct gateway *g = node_gateway(node);
    if (action->kind == CLUSTER_STATE)
        direct_refresh(g);
    if (action->kind != CLUSTER_SLOTS_CHANGED)
        return;
    if (node->changes)
        changes_note_all(node->changes);
    check_membership(g);
    outside_replicas_check(g);
    peers_forget_slots(g);
    channels_wake(g);
    sessions_check_watches(g);
    direct_refresh(g);
}

static void on_cluster_stepped(struct node *node)
{
    struct gateway *g = node_gateway(node);
    direct_refresh(g);
    removal_update(g);
    health_update(g);
    joining_update(g);
    gateway_watch_gaps(node);
}

static void on_shutdown_drains(struct node *node, bool drains)
{
    node_gateway(node)->draining = drains;
}

static void on_activity(struct node *node, struct driver_activity *activity)
{
    const struct gateway *g = node_gateway(node);
    activity->is_balanced |= gateway_now(g) < g->health.chosen_until;
    activity->relays_writes |= g->draining && channels_await_writes(g);
}

struct gateway *gateway_new(struct node *node)
{
    static const struct driver_observer observer = {
        .activity = on_activity,
        .shutdown_drains = on_shutdown_drains,
        .cluster_action = on_cluster_action,
        .cluster_stepped = on_cluster_stepped,
    };
    struct gateway *g = mem_zalloc(sizeof(*g));
    g->node = node;
    g->cluster = cluster_driver_machine(node_cluster(node));
    g->local.gateway = g;
    list_init(&g->leaving);
    list_init(&g->inbound_links);
    list_init(&g->attended);
    clock_random(&g->stamp_base, sizeof(g->stamp_base));
    peers_init(g);
    channels_init(g);
    claims_start(g);
    direct_init(g);
    check_membership(g);
    joining_init(g);
    drivers_observe(node, &observer);
    return g;
}

void gateway_free(struct gateway *g)
{
    if (!g)
        return;
    inbound_links_free(g);
    peers_done(g);
    channels_sweep(g);
    claims_stop(g);
    heap_done(&g->timers);
    mem_free(g);
}

void gateway_shutdown(struct gateway *g)
{
    inbound_links_shutdown(g);
    g->stopped = true;
}

/* ---- clients ---- */

struct gateway_plan gateway_intercept(struct client *c, const struct gateway_request *r)
{
    c->flags &= ~(unsigned)CLIENT_DIRECT;
    return client_is_session(c) ? session_intercept(c, r) : front_intercept(c, r);
}

void gateway_client_leaves(struct client *c, bool closed)
{
    if (!client_is_gateway(c))
        return;
    gateway_class_forget(c, closed);
    if (closed)
        outside_replicas_forget(c);
    if (!client_is_session(c))
        front_leaves(c, closed);
    else if (closed)
        session_leaves(client_extra(c));
}

void **gateway_class_state(struct client *c)
{
    void *extra = client_extra(c);
    return client_is_session(c) ? &((struct session *)extra)->class_state : &((struct front *)extra)->class_state;
}

/* ---- the event loop ---- */

static __attribute__((noinline)) void execute(struct gateway *g)
{
    enum { ROUNDS_MAX = 16 }; /* A reply can cause another local request, and the network must not starve. */
    if (g->removal.due) /* It comes first, because a WAIT would now return 0 for lack of a master. */
        removal_sweep(g);
    links_tick(g);
    direct_update_clients(g);
    classes_execute(g->node->classes);
    channels_tick(g);
    for (int round = 0; round < ROUNDS_MAX; round++) {
        clients_execute(node_clients(g->node));
        sessions_attend(g);
        if (!links_deliver_local(g) && !gateway_end_adoption(g->node))
            break;
    }
    if (gateway_end_adoption(g->node))
        io_wake(node_io(g->node));
    fronts_close_finished(g);
}

bool gateway_is_used(const struct gateway *g)
{
    return g->used;
}

void gateway_execute(struct gateway *g)
{
    if (g->used && !g->stopped)
        execute(g);
}

static __attribute__((noinline)) usec_t end_iteration(struct gateway *g)
{
    sessions_attend(g);
    channels_sweep(g);
    if (links_flush(g))
        return io_now_monotonic(node_io(g->node));
    msec_t timer = list_empty(&g->attended) ? heap_top_key(&g->timers) : gateway_now(g) + 1;
    if (g->removal.due && g->removal.due < timer)
        timer = g->removal.due;
    usec_t due = (timer < g->links_due ? timer : g->links_due) * 1000, of_classes = classes_deadline(g->node->classes);
    usec_t of_relays = outside_replicas_resume(g);
    due = due < of_relays ? due : of_relays;
    return due < of_classes ? due : of_classes;
}

usec_t gateway_before_wait(struct gateway *g)
{
    return g->used && !g->stopped ? end_iteration(g) : INT64_MAX;
}

struct gateway_stats gateway_stats(const struct gateway *g)
{
    struct gateway_stats stats = g->stats;
    for (int i = PEER_SELF + 1; i < g->peers_n; i++) {
        const struct gateway_peer *p = g->peers[i];
        stats.links += (uint64_t)(p->requests.state == LINK_UP) + (p->messages.state == LINK_UP);
        if (p->requests.rejected && cluster_find(g->cluster, bytes_of_str(p->id)))
            stats.link_error = p->requests.error;
    }
    if (stats.clients == 0)
        return stats;
    LIST_EACH(clients_list(node_clients(g->node)), at) {
        const struct client *c = LIST_ITEM(at, struct client, all);
        if (client_is_gateway(c) && !client_is_session(c))
            stats.requests += c->commands;
    }
    return stats;
}
