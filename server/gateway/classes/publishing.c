/* Messages through the gateway: the number of receivers, and the order of one client's messages.
 *
 * A message travels on the cluster bus from the node on which PUBLISH runs. That is the client's gateway, or the
 * coordinator of its transaction or script. A shard message travels through the mirrors of the channel's owner, or of
 * that coordinator. Messages on different paths could overtake each other, so before a client may use another path, the
 * gateways with subscribers confirm that they have received its earlier messages. */
#include "server/gateway/classes/inner.h"

#include "server/drivers/replication/strong.h"
#include "server/request/dispatch.h"

/* Clients can share a place, which only causes an unnecessary confirmation. */
static uint64_t *last_message_of(struct gateway_classes *all, uint64_t origin)
{
    return &all->last_message[origin % PUBLISHER_PLACES];
}

uint64_t gateway_note_message(struct node *node, struct bytes channel, bool shard)
{
    const struct client *actor = dispatch_actor(node_dispatch(node));
    uint64_t origin = actor ? gateway_origin(actor) : 0;
    uint64_t receivers = origin ? pubsub_remote_receivers(node_pubsub(node), channel, shard) : 0;
    if (receivers)
        *last_message_of(node_classes(node), origin) = ++node_classes(node)->messages;
    return shard ? 0 : receivers;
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

/* A gateway turns to another path only when it has all replies. So in a pipeline of SPUBLISH, only the last reply of a
 * session has to wait. */
static bool may_change_path(struct client *c, const struct command_entry *cmd)
{
    bool is_spublish = cmd && cmd->row->routing == ROUTING_CHANNEL && command_is(cmd, "spublish");
    if ((cmd && (cmd->row->flags & CMD_SCRIPT)) || gateway_holds_reply(c) || (is_spublish && !client_is_session(c)))
        return true;
    struct class_state *s = is_spublish ? class_state(c) : *gateway_class_state(c);
    return s && (s->sent_shard_message |= is_spublish) && !c->gathered && !c->stash_first && !c->unparsed;
}

bool gateway_awaits_messages(struct client *c, const struct command_entry *cmd)
{
    struct gateway_classes *all = node_classes(c->node);
    if (!all->messages || !may_change_path(c, cmd))
        return false;
    struct class_state *s = class_state(c);
    bool has_waited = s->confirms;
    s->confirms = 0;
    s->sent_shard_message = false;
    if (has_waited || *last_message_of(all, gateway_origin(c)) <= all->confirmed || c->wait)
        return false;
    struct bytes myself = bytes_of_str(cluster_myid(classes_cluster(c->node)));
    uint64_t held = strong_driver_held_messages(node_strong(c->node));
    struct cluster_node_view v;
    mirrors_connect(all);
    for (size_t i = 0; classes_view_at(c->node, i, &v); i++) {
        if (!classes_is_reachable(&v) || !mirror_sessions_mark(c->node, v.name, all->messages))
            continue;
        mirrors_send(all, v.name, mirror_op(MIRROR_CONFIRM, v.messages_sent + held), myself);
        mirrors_send(all, v.name, mirror_op(MIRROR_CONFIRM_MARK, all->messages), BYTES(""));
    }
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
