/* Pub/Sub messages on the bus.
 *
 * A PING that waits behind messages looks like a failure. So only the first few kilobytes of messages on a link stay in
 * line with its other frames. All later ones are *bulk frames*, which the driver queues separately and sends on a
 * second connection if the peer supports that. Nodes that publish little thus need no further connections. */
#include "cluster/contact.h"
#include "cluster/machine.h"

enum { IN_LINE_BYTES = 16 * 1024 };

bool link_has_bulk(const struct cluster_link *l)
{
    return l->message_bytes > IN_LINE_BYTES;
}

enum cluster_bulk cluster_link_bulk(const struct cluster *c, cluster_link_id id)
{
    const struct cluster_link *l = link_find(c, id);
    if (!l || !l->answered)
        return CLUSTER_BULK_UNKNOWN;
    return node_is_ouro(l->node) ? CLUSTER_BULK_SEPARATE : CLUSTER_BULK_SHARES_LINK;
}

/* ---- sending ---- */

/* Ouro takes the sender from the link's last full header. Other servers may do so only if they knew this node at that
 * time, which they do soon after they have connected to it. */
static bool may_shorten(const struct cluster_node *n)
{
    return n->to->takes_short && (n->proves || (n->from && n->to->published_at > n->from->created + LATE_MS));
}

/* The kernel of a frozen node still accepts connections. A queue for each of them would slow publishers down again. */
static bool is_unresponsive(const struct cluster_node *n)
{
    return !n->to->answered && (n->messages.has_overflowed || node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL));
}

/* `frames` has the message with the full header and with the short one. Each is encoded when it is first needed. */
static void publish_to(struct cluster *c, struct cluster_node *n, const struct cluster_event *ev,
                       struct bytes frames[static 2])
{
    if (node_is(n, CLUSTER_NODE_MYSELF | CLUSTER_NODE_HANDSHAKE))
        return;
    struct cluster_link *l = n->to && n->to->up ? n->to : NULL;
    if (l && l->has_skipped && !is_unresponsive(n)) {
        l->has_skipped = false;
        l->noticed = 0; /* A count must precede the next message. */
    }
    if (!ev->publish.sharded)
        message_counts_offer(c, n);
    if (!l)
        return;
    bool is_short = may_shorten(n);
    l->message_bytes += (is_short ? WIRE_SHORT_HEADER : WIRE_HEADER) + ev->publish.channel.n + ev->publish.message.n;
    if (link_has_bulk(l) && is_unresponsive(n)) {
        l->has_skipped = true;
        return;
    }
    enum wire_type type = ev->publish.sharded ? WIRE_PUBLISHSHARD : WIRE_PUBLISH;
    if (!frames[is_short].n) {
        struct frame f = frame_begin(c, type);
        f.is_short = is_short;
        f.publish.channel = ev->publish.channel;
        f.publish.message = ev->publish.message;
        frames[is_short] = frame_end(c, &f);
    }
    if (!is_short)
        l->published_at = c->now;
    l->messages += type == WIRE_PUBLISH;
    link_send(c, l, frames[is_short], type);
}

const char *cluster_barrier_receiver(struct bytes channel)
{
    const struct bytes prefix = BYTES(CLUSTER_BARRIER_PREFIX);
    bool matches = channel.n == prefix.n + CLUSTER_NAME && memcmp(channel.p, prefix.p, prefix.n) == 0;
    return matches ? channel.p + prefix.n : NULL;
}

void messages_publish(struct cluster *c, const struct cluster_event *ev)
{
    struct bytes frames[2] = { 0 };
    if (!ev->publish.sharded) {
        for (size_t i = 0; i < c->n_nodes; i++)
            publish_to(c, c->nodes[i], ev, frames);
        message_counts_published(c);
        return;
    }
    const char *receiver = cluster_barrier_receiver(ev->publish.channel);
    if (receiver) {
        if (node_find(c, receiver))
            publish_to(c, node_find(c, receiver), ev, frames);
        return;
    }
    struct cluster_node *m = c->me->master ? c->me->master : c->me;
    publish_to(c, m, ev, frames);
    LIST_EACH(&m->replicas, r)
        publish_to(c, LIST_ITEM(r, struct cluster_node, in_master), ev, frames);
}

/* ---- receiving ---- */

struct origin {
    char sender[CLUSTER_NAME + 1];
    char channel[];
};

const char *cluster_message_sender(const struct cluster_action *a)
{
    return a->publish.channel.p - offsetof(struct origin, channel);
}

static void deliver(struct cluster *c, const struct frame *f, bool is_late)
{
    struct cluster_action *a = act(c, CLUSTER_PUBLISH);
    struct origin *o = arena_alloc(&c->out->arena, sizeof(*o) + f->publish.channel.n);
    memcpy(o->sender, f->sender, CLUSTER_NAME);
    o->sender[CLUSTER_NAME] = '\0';
    a->publish.channel = bytes_of(memcpy(o->channel, f->publish.channel.p, f->publish.channel.n), f->publish.channel.n);
    a->publish.message = arena_copy(&c->out->arena, f->publish.message);
    a->publish.sharded = f->type == WIRE_PUBLISHSHARD;
    a->publish.is_late = is_late;
}

void messages_deliver(struct cluster *c, const struct frame *f)
{
    deliver(c, f, false);
}

static bool is_older(const struct cluster *c, const struct cluster_link *l, cluster_link_id than)
{
    const struct cluster_link *other = l->id == than ? l : link_find(c, than);
    return other && other->step > l->step;
}

void messages_receive(struct cluster *c, const struct cluster_link *l, struct cluster_node *sender,
                      const struct frame *f)
{
    if (is_older(c, l, sender->messages.link))
        return; /* The sender has replaced this link, and a later message has been delivered. */
    sender->messages.link = l->id;
    if (f->type == WIRE_PUBLISH)
        message_counts_receive(c, l, sender);
    deliver(c, f, f->type == WIRE_PUBLISH && is_older(c, l, sender->messages.counted_link));
}
