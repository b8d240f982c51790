/* See laggards.h. */
#include "server/clients/laggards.h"

#include "common/sizes.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/client.h"
#include "server/io.h"

enum { STALLED_US = 1000 * 1000 };

static size_t queued(const struct client *c)
{
    return client_is_session(c) ? c->kind->transport->backlog(c) : client_output_bytes(c);
}

/* A session runs no request while a megabyte is unacknowledged. With more events than that on their way, its gateway
 * could not ask this node to slow down for a subscriber there. */
static size_t threshold(const struct client *c, enum lag_source source)
{
    enum { SESSION_EVENTS_MAX = 512 * 1024 };
    size_t bytes = client_reply_max(c) / 4;
    uint64_t soft = node_options(c->node)->client.output_limit[CLIENT_CLASS_PUBSUB].soft;
    if (!client_is_session(c))
        return soft ? least(bytes, soft / 2) : bytes;
    if (source == LAG_EXPIRATION || bytes < SESSION_EVENTS_MAX)
        return SESSION_EVENTS_MAX; /* Its gateway acknowledges only half of that at a time. */
    return bytes;
}

void laggard_note(struct list *source, enum lag_source kind, struct laggard *l, struct client *c)
{
    size_t bytes = queued(c);
    if (!list_linked(&l->in_source) && bytes <= threshold(c, kind))
        return;
    if (!list_linked(&l->in_source)) {
        *l = (struct laggard){ .client = c, .queued = bytes, .read_at = io_now_monotonic(node_io(c->node)) };
        list_push_back(source, &l->in_source);
    }
    l->untransmitted += excess(bytes, l->queued);
    l->queued = bytes;
}

static bool is_reading(struct laggard *l)
{
    const struct client *c = l->client;
    usec_t now = io_now_monotonic(node_io(c->node));
    size_t untransmitted = c->conn ? conn_untransmitted(c->conn) : queued(c);
    if (untransmitted < l->untransmitted)
        l->read_at = now;
    l->queued = queued(c);
    l->untransmitted = untransmitted;
    return now - l->read_at < STALLED_US;
}

unsigned laggards_review(struct list *source, enum lag_source kind)
{
    unsigned found = 0;
    LIST_EACH_SAFE(source, at) {
        struct laggard *l = LIST_ITEM(at, struct laggard, in_source);
        const struct client *c = l->client;
        if (client_is_closing(c) || queued(c) <= threshold(c, kind))
            list_remove(at);
        else if (is_reading(l))
            found |= LAGGARD_ANY | (client_is_gateway(c) && !client_is_session(c) ? LAGGARD_OF_GATEWAY : 0);
    }
    return found;
}
