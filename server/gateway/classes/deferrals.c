/* Lets other gateways defer the changes of their mirrors on this node (see mirrors.c).
 *
 * This node counts the subscribers of other gateways with their mirrors. While no request here needs such a count, a
 * gateway whose subscriptions change frequently may send them in batches. The first request that may need one recalls
 * these permissions, and waits until the gateways have sent their batches. */
#include "server/gateway/classes/inner.h"

#include "server/gateway/classes/reports.h"
#include "server/gateway/inner.h"
#include "server/request/publishers.h"

void deferral_grant(struct client *session, uint64_t request)
{
    struct gateway_classes *all = node_classes(session->node);
    struct class_state *s = class_state(session);
    if (classes_now(all->node) < all->counts_until || all->has_recalled)
        return;
    list_remove(&s->in_deferring);
    list_push_back(&all->deferring, &s->in_deferring);
    node_gateway(all->node)->watches_counts = true;
    publishers_await_counts(node_dispatch(all->node), &all->awaiting_counts);
    mirror_session_push(session, MIRROR_PUSH_DEFER, request);
}

void deferral_end(struct client *session)
{
    struct gateway_classes *all = node_classes(session->node);
    list_remove(&class_state(session)->in_deferring);
    if (!list_empty(&all->deferring))
        return;
    all->has_recalled = false;
    publishers_await_counts(node_dispatch(all->node), NULL);
    wait_end_queue(&all->awaiting_counts);
}

bool gateway_awaits_counts(struct client *c, const struct command_entry *cmd)
{
    if (publishers_may_count(c, cmd))
        node_classes(c->node)->counts_until = classes_now(c->node) + DEFERRAL_PAUSE_US;
    return publishers_hold_for_counts(node_dispatch(c->node), c, cmd);
}

void deferrals_recall(struct gateway_classes *all)
{
    all->has_recalled = true;
    all->recalled_at = classes_running_us(all);
    LIST_EACH(&all->deferring, at)
        mirror_session_push(LIST_ITEM(at, struct class_state, in_deferring)->client, MIRROR_PUSH_DEFER, 0);
}

/* The request that has waited must not wait for the same node again, as for its subscribers or its scripts. */
static void give_up(struct client *session)
{
    if (mirrored_node(session))
        report_lagging(session, mirrored_node(session));
    deferral_end(session);
    list_push_back(&node_classes(session->node)->outdated, &class_state(session)->in_deferring);
}

void deferrals_tick(struct gateway_classes *all)
{
    if (all->has_recalled && classes_running_us(all) - all->recalled_at >= (usec_t)REPLICA_PATIENCE_MS * 1000) {
        LIST_EACH_SAFE(&all->deferring, at)
            give_up(LIST_ITEM(at, struct class_state, in_deferring)->client);
    }
    node_gateway(all->node)->watches_counts =
        !list_empty(&all->deferring) || classes_now(all->node) < all->counts_until;
}
