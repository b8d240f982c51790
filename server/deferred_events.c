/* See deferred_events.h. */
#include "server/deferred_events.h"

#include <string.h>

#include "common/hash.h"
#include "common/memory/alloc.h"
#include "server/base/parts.h"
#include "server/keyspace/keyspace.h"

struct event {
    struct list_node in_queue;
    int db;
    uint32_t key_n;
    enum pubsub_audience audience; /* The key's slot may have moved by the time of publication. */
    char key[];
};

static struct bytes key_of(const void *item)
{
    const struct event *e = item;
    return bytes_of(e->key, e->key_n);
}

static const struct table_kind event_kind = { key_of, hash_bytes, NULL };

void deferred_events_init(struct deferred_events *q)
{
    list_init(&q->queue);
    table_init(&q->by_name);
}

void deferred_events_done(struct deferred_events *q)
{
    LIST_EACH_SAFE(&q->queue, at)
        mem_free(LIST_ITEM(at, struct event, in_queue));
    table_done(&q->by_name);
}

void deferred_events_add(struct deferred_events *q, enum pubsub_audience audience, int db, struct bytes key)
{
    struct event *e = mem_zalloc(sizeof(*e) + key.n);
    e->db = db;
    e->key_n = (uint32_t)key.n;
    e->audience = audience;
    memcpy(e->key, key.p, key.n);
    list_push_back(&q->queue, &e->in_queue);
    table_insert(&q->by_name, &event_kind, hash_bytes(key), e, TABLE_NOT_DUE);
}

void deferred_events_publish_key(struct deferred_events *q, struct node *node, struct bytes key)
{
    struct table_at at;
    struct event *e = table_find(&q->by_name, &event_kind, hash_bytes(key), key, &at);
    if (!e)
        return;
    table_remove(&q->by_name, &event_kind, &at);
    list_remove(&e->in_queue);
    unsigned flags = ks_config(node_keyspace(node))->notify_flags;
    pubsub_keyspace_event(node_pubsub(node), e->audience, flags, e->db, "expired", key_of(e));
    mem_free(e);
    if (deferred_events_any(q))
        return;
    table_done(&q->by_name);
    table_init(&q->by_name);
}

void deferred_events_publish(struct deferred_events *q, struct node *node, size_t most)
{
    for (; most > 0 && deferred_events_any(q); most--)
        deferred_events_publish_key(q, node, key_of(LIST_ITEM(list_first(&q->queue), struct event, in_queue)));
}
