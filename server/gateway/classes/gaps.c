/* Keeps a subscriber from receiving a message that follows a lost one.
 *
 * Messages reach a gateway on many links, and one of them can stall while the others deliver. While the gateway knows
 * that messages are outstanding, it withholds the output of each subscriber that gets another one. If they arrive, the
 * output continues. If they are lost, it is dropped with the connection. Invalidations alone never wait, because a late
 * one is worse than one out of order. */
#include "server/gateway/classes/inner.h"

#include "cluster/contact.h"

void gaps_withhold(struct client *c)
{
    struct gateway_classes *all = node_classes(c->node);
    if (!all->awaits_messages || !client_is_gateway(c) || client_is_session(c) ||
        list_linked(&class_state(c)->in_withheld))
        return;
    list_push_back(&all->withheld, &class_state(c)->in_withheld);
    client_withhold_output(c, true);
}

void gaps_disconnect(struct client *c)
{
    if (list_linked(&class_state(c)->in_withheld))
        client_close(c);
    else
        client_close_after_reply(c);
}

void gateway_watch_gaps(struct node *node)
{
    struct gateway_classes *all = node_classes(node);
    if (!all)
        return;
    const struct cluster *cluster = classes_cluster(node);
    if (all->message_gaps != cluster_message_gaps(cluster)) {
        gateway_disconnect_subscribers(node, false);
        barriers_release(all);
    }
    all->message_gaps = cluster_message_gaps(cluster);
    bool awaits = cluster_awaits_messages(cluster) || all->awaits_last_events;
    if (awaits == all->awaits_messages)
        return;
    all->awaits_messages = awaits;
    pubsub_before_delivery(node_pubsub(node), awaits ? gaps_withhold : NULL);
    LIST_EACH_SAFE(&all->withheld, at) {
        list_remove(at);
        client_withhold_output(LIST_ITEM(at, struct class_state, in_withheld)->client, false);
    }
}
