/* The session of a mirror (see mirrors.c): it subscribes, monitors and tracks on this node for a gateway's client. */
#include "server/gateway/classes/inner.h"

#include "server/clients/monitor.h"
#include "server/clients/tracking.h"

/* The newest session counts, because an older one may belong to a link that is broken. */
static struct client *session_of(const struct relation_name *tracker)
{
    return LIST_ITEM(list_last(&tracker->links), struct relation_link, in_name)->owner;
}

static void invalidate(void *unused, void *tracker)
{
    tracking_relay(session_of(tracker), false, BYTES(""));
}

void mirror_trackers_invalidate(struct gateway_classes *all)
{
    uint64_t cursor = 0;
    do
        cursor = table_scan(&all->trackers.names, cursor, invalidate, NULL);
    while (cursor);
}

struct client *mirror_tracker(struct client *c)
{
    uint64_t origin = gateway_origin(c);
    if (!origin)
        return c;
    struct relation_name *name = relation_find(&node_classes(c->node)->trackers, 0, bytes_of(&origin, sizeof(origin)));
    return name ? session_of(name) : NULL;
}

static void track(struct client *session, struct bytes letters)
{
    uint64_t origin = gateway_origin(session);
    struct tracking_options o = { .bcast = memchr(letters.p, 'b', letters.n) != NULL,
                                  .noloop = memchr(letters.p, 'n', letters.n) != NULL };
    tracking_enable(node_tracking(session->node), session, &o);
    (void)relation_link(&node_classes(session->node)->trackers, &class_state(session)->tracker, session, 0,
                        bytes_of(&origin, sizeof(origin)));
}

static void apply(struct client *session, int64_t op, struct bytes name)
{
    struct node *node = session->node;
    if (op >= MIRROR_ADD && op <= MIRROR_ADD + PUBSUB_SHARD)
        (void)pubsub_add(node_pubsub(node), session, (enum pubsub_kind)(op - MIRROR_ADD), name);
    else if (op >= MIRROR_REMOVE && op <= MIRROR_REMOVE + PUBSUB_SHARD)
        (void)pubsub_remove(node_pubsub(node), session, (enum pubsub_kind)(op - MIRROR_REMOVE), name);
    else if (op == MIRROR_MONITOR)
        monitors_add(node_monitors(node), session);
    else if (op == MIRROR_TRACK)
        track(session, name);
    else if (op == MIRROR_PREFIX && session->tracking)
        tracking_add_prefix(node_tracking(node), session, name);
    else if (op == MIRROR_UNTRACK)
        tracking_forget(node_tracking(node), session);
}

void mirror_serve(struct call *c)
{
    for (struct bytes ops = note_values(c); ops.n;) {
        int64_t op = token_take(&ops).n;
        apply(c->client, op, token_take(&ops).text);
    }
    reply_ok(c);
}
