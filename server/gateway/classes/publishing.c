/* Messages through the gateway: the number of receivers, and the order of one client's messages.
 *
 * A message travels on the cluster bus from the node on which PUBLISH runs. That is the client's gateway, or the
 * coordinator of its transaction or script. A shard message travels through the mirrors of the channel's owner, or of
 * that coordinator. Messages on different paths could overtake each other, so before a client may use another path, the
 * gateways with subscribers confirm that they have received its earlier messages. Between requests, the client waits
 * for that. A transaction or script cannot wait, so its further messages go into an *outbox*, and its reply waits.
 * The messages of requests that run without a session use the outbox too, but their replies do not wait.
 * A gateway that does not confirm in time gets barriers instead, with which it restores the order (barriers.c). */
#include "server/gateway/classes/inner.h"

#include "common/memory/alloc.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/strong.h"
#include "server/request/dispatch.h"

enum { OUTBOX_BYTES_MAX = 16 << 20 }; /* Above this, the oldest messages leave without a confirmation. */

struct message {
    struct list_node in_outbox;
    bool shard;
    struct bytes channel, text;
    char data[];
};

/* It exists until its last message has been confirmed, even if its client has left. */
struct outbox {
    struct list_node in_all;
    uint64_t origin;
    struct list messages;
    size_t bytes;
    uint64_t awaited, confirms; /* as in struct class_state; 0 before the first request for a confirmation */
    bool has_progressed;
};

/* Clients can share a place, which only causes an unnecessary confirmation. */
static bool is_unconfirmed(const struct gateway_classes *all, uint64_t origin, bool shard)
{
    return all->last_message[origin % PUBLISHER_PLACES][shard] > all->confirmed;
}

/* The bus also delivers a message to the subscribers that an outdated mirror lacks. */
static bool may_reach_other_gateways(struct node *node, const struct message *m)
{
    return pubsub_remote_receivers(node_pubsub(node), m->channel, m->shard) ||
           (!m->shard && !list_empty(&node_classes(node)->outdated));
}

static uint64_t send_message(struct node *node, uint64_t origin, const struct message *m)
{
    struct pubsub *pubsub = node_pubsub(node);
    uint64_t remote = origin ? pubsub_remote_receivers(pubsub, m->channel, m->shard) : 0;
    if (origin && may_reach_other_gateways(node, m))
        node_classes(node)->last_message[origin % PUBLISHER_PLACES][m->shard] = ++node_classes(node)->messages;
    uint64_t receivers = m->shard ? pubsub_publish_to_shard(pubsub, m->channel, m->text)
                                  : pubsub_publish(pubsub, m->channel, m->text, false) + remote;
    cluster_driver_published(node_cluster(node), m->channel, m->text, m->shard);
    return receivers;
}

/* Returns the number of the latest message. It is confirmed when the mirrors have all changes up to now. */
static uint64_t request_confirmation(struct gateway_classes *all)
{
    struct bytes myself = bytes_of_str(cluster_myid(classes_cluster(all->node)));
    uint64_t held = strong_driver_held_messages(node_strong(all->node));
    struct cluster_node_view v;
    mirrors_connect(all);
    for (size_t i = 0; classes_view_at(all->node, i, &v); i++) {
        if (!classes_is_reachable(&v) || !mirror_sessions_subscribe(all->node, v.name))
            continue;
        mirror_sessions_mark(all->node, v.name, all->messages);
        mirrors_send(all, v.name, mirror_op(MIRROR_CONFIRM, v.messages_sent + held), myself);
        mirrors_send(all, v.name, mirror_op(MIRROR_CONFIRM_MARK, all->messages), BYTES(""));
    }
    return all->messages;
}

/* ---- within a request ---- */

static struct outbox *outbox_find(const struct gateway_classes *all, uint64_t origin)
{
    LIST_EACH(&all->outboxes, at)
        if (LIST_ITEM(at, struct outbox, in_all)->origin == origin)
            return LIST_ITEM(at, struct outbox, in_all);
    return NULL;
}

static struct outbox *outbox_new(struct gateway_classes *all, uint64_t origin)
{
    struct outbox *o = mem_zalloc(sizeof(*o));
    o->origin = origin;
    list_init(&o->messages);
    list_push_back(&all->outboxes, &o->in_all);
    all->mirrors_due = true;
    return o;
}

static void outbox_free(struct outbox *o)
{
    LIST_EACH_SAFE(&o->messages, at)
        mem_free(LIST_ITEM(at, struct message, in_outbox));
    list_remove(&o->in_all);
    mem_free(o);
}

static size_t message_size(const struct message *m)
{
    return sizeof(*m) + m->channel.n + m->text.n;
}

static void outbox_add(struct outbox *o, const struct message *m)
{
    struct message *copy = memcpy(mem_alloc(message_size(m)), m, sizeof(*m));
    copy->channel.p = memcpy(copy->data, m->channel.p, m->channel.n);
    copy->text.p = memcpy(copy->data + m->channel.n, m->text.p, m->text.n);
    list_push_back(&o->messages, &copy->in_outbox);
    o->bytes += message_size(m);
}

/* Sends the oldest messages, up to the next change of path. */
static void outbox_send(struct outbox *o, struct node *node)
{
    bool used[2] = { false, false };
    LIST_EACH_SAFE(&o->messages, at) {
        struct message *m = LIST_ITEM(at, struct message, in_outbox);
        used[m->shard] |= may_reach_other_gateways(node, m);
        if (used[0] && used[1])
            break;
        (void)send_message(node, o->origin, m);
        o->bytes -= message_size(m);
        list_remove(at);
        mem_free(m);
    }
    o->awaited = o->confirms = 0;
}

uint64_t gateway_publish(struct call *c, bool shard)
{
    struct gateway_classes *all = node_classes(c->node);
    struct pubsub *pubsub = node_pubsub(c->node);
    const struct message m = { .shard = shard, .channel = c->argv[1], .text = c->argv[2] };
    const struct client *actor = dispatch_actor(node_dispatch(c->node));
    uint64_t origin = actor ? gateway_origin(actor) : 0;
    struct outbox *o = origin ? outbox_find(all, origin) : NULL;
    if (!o && origin && is_unconfirmed(all, origin, !shard) && may_reach_other_gateways(c->node, &m))
        o = outbox_new(all, origin);
    if (!o)
        return send_message(c->node, origin, &m);
    while (o->bytes > OUTBOX_BYTES_MAX)
        outbox_send(o, c->node);
    outbox_add(o, &m);
    return pubsub_receivers(pubsub, m.channel, shard) + pubsub_remote_receivers(pubsub, m.channel, shard);
}

void outboxes_continue(struct gateway_classes *all, uint64_t oldest_missing)
{
    LIST_EACH_SAFE(&all->outboxes, at) {
        struct outbox *o = LIST_ITEM(at, struct outbox, in_all);
        if (o->awaited >= oldest_missing)
            continue;
        if (o->confirms && !barriers_cover_late(all, o->awaited))
            all->confirmed = o->confirms > all->confirmed ? o->confirms : all->confirmed;
        if (list_empty(&o->messages)) {
            outbox_free(o);
            continue;
        }
        if (o->confirms)
            outbox_send(o, all->node);
        o->confirms = request_confirmation(all);
        o->awaited = all->changes;
        o->has_progressed = all->mirrors_due = true;
    }
}

void outboxes_free(struct gateway_classes *all)
{
    LIST_EACH_SAFE(&all->outboxes, at)
        outbox_free(LIST_ITEM(at, struct outbox, in_all));
}

/* ---- between requests ---- */

/* A client's own gateway delivers its next PUBLISH at once, so it is always waited for. The reply needs it anyway. */
static bool own_gateway_lacks(struct client *c, uint64_t change)
{
    const char *gateway = client_is_session(c) ? gateway_node_of_client(c->node, gateway_origin(c)) : NULL;
    return gateway && mirror_will_have(node_classes(c->node), gateway, change);
}

static void on_confirmed(struct client *c)
{
    struct gateway_classes *all = node_classes(c->node);
    struct class_state *s = class_state(c);
    struct outbox *o = outbox_find(all, gateway_origin(c));
    if (o) {
        if (o->has_progressed && client_is_session(c))
            gateway_session_progress(c);
        o->has_progressed = false;
        return;
    }
    if (own_gateway_lacks(c, s->awaited))
        return;
    list_remove(&s->in_awaiting);
    s->awaits_barriers =
        !s->awaits_barriers && (barriers_cover_late(all, s->awaited) || all->last_barrier > s->awaited);
    if (s->awaits_barriers) {
        mirrors_await(c, on_confirmed);
        return;
    }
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
    uint64_t origin = gateway_origin(c);
    if (has_waited || c->wait)
        return false;
    if (!is_unconfirmed(all, origin, false) && !is_unconfirmed(all, origin, true) && !outbox_find(all, origin) &&
        !(all->last_barrier && own_gateway_lacks(c, all->last_barrier)))
        return false;
    s->awaits_barriers = false;
    s->confirms = request_confirmation(all);
    wait_hold(c);
    mirrors_await(c, on_confirmed);
    return true;
}

bool gateway_holds_reply(struct client *session)
{
    const struct class_state *s = *gateway_class_state(session);
    return s && s->confirms;
}
