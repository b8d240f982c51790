/* PUBLISH through the gateway: the number of receivers, and the order of one client's messages.
 *
 * A message travels on the cluster bus from the node on which PUBLISH runs. That is the client's gateway, or the
 * coordinator of its transaction or script. Two messages from different nodes could overtake each other, so before a
 * client may publish on another node, the gateways with subscribers confirm that they have received its earlier
 * messages. */
#include "server/gateway/classes/inner.h"

#include "server/drivers/replication/strong.h"
#include "server/request/dispatch.h"

/* Clients can share a place, which only causes an unnecessary confirmation. */
static uint64_t *last_message_of(struct gateway_classes *all, uint64_t origin)
{
    return &all->last_message[origin % PUBLISHER_PLACES];
}

uint64_t gateway_note_message(struct node *node, struct bytes channel)
{
    const struct client *actor = dispatch_actor(node_dispatch(node));
    uint64_t origin = actor ? gateway_origin(actor) : 0;
    uint64_t receivers = origin ? pubsub_remote_receivers(node_pubsub(node), channel, false) : 0;
    if (receivers)
        *last_message_of(node_classes(node), origin) = ++node_classes(node)->messages;
    return receivers;
}

static void on_confirmed(struct client *c)
{
    struct gateway_classes *all = node_classes(c->node);
    struct class_state *s = class_state(c);
    list_remove(&s->in_awaiting);
    all->confirmed = s->confirms > all->confirmed ? s->confirms : all->confirmed;
    wait_end(c);
    if (client_is_session(c))
        client_end_of_request(c);
}

bool gateway_awaits_messages(struct client *c, const struct command_entry *cmd)
{
    struct gateway_classes *all = node_classes(c->node);
    if (!all->messages || !cmd || !((cmd->row->flags & CMD_SCRIPT) || command_is_exec(cmd)))
        return false;
    struct class_state *s = class_state(c);
    bool has_waited = s->confirms;
    s->confirms = 0;
    if (has_waited || *last_message_of(all, gateway_origin(c)) <= all->confirmed || c->wait)
        return false;
    const char *myself = cluster_myid(classes_cluster(c->node));
    uint64_t held = strong_driver_held_messages(node_strong(c->node));
    struct cluster_node_view v;
    mirrors_connect(all);
    for (size_t i = 0; classes_view_at(c->node, i, &v); i++)
        if (mirror_session_subscribes(c->node, v.name))
            mirrors_send(all, v.name, MIRROR_CONFIRM | (int64_t)(v.messages_sent + held) << MIRROR_OP_BITS,
                         bytes_of_str(myself));
    s->confirms = all->messages;
    wait_hold(c);
    mirrors_await(c, on_confirmed);
    return true;
}

bool gateway_holds_reply(struct client *session)
{
    const struct class_state *s = *gateway_class_state(session);
    return s && s->confirms;
}
