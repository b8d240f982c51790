/* A queue of `expired` events whose keys are already deleted, but which would overwhelm a subscriber if they were
 * published at once. It has at most one event for each key name. */
#pragma once

#include "common/list.h"
#include "common/table/table.h"
#include "server/clients/pubsub.h"

struct node;

struct deferred_events {
    struct list queue;
    struct table by_name;
};

void deferred_events_init(struct deferred_events *);
void deferred_events_done(struct deferred_events *);
/* The queue must not have an event for this name; see deferred_events_publish_key. */
void deferred_events_add(struct deferred_events *, enum pubsub_audience, int db, struct bytes key);
void deferred_events_publish(struct deferred_events *, struct node *, size_t most); /* the oldest ones */
void deferred_events_publish_key(struct deferred_events *, struct node *, struct bytes key); /* if it has one */

static inline bool deferred_events_any(const struct deferred_events *q)
{
    return !list_empty(&q->queue);
}
