/* Subscribers that are falling behind a source of messages, which can then slow down before they reach their output
 * limit. A source slows down only for those that are reading, so a stalled subscriber holds up nothing for long. */
#pragma once

#include "common/clock.h"
#include "common/list.h"

struct client;

enum lag_source {
    LAG_EXPIRATION,     /* the events of active expiration, on this node or on those that push to its gateway */
    LAG_SHARD_MESSAGES, /* SPUBLISH, for the sessions of other gateways */
    LAG_SOURCES,
};

/* One subscriber's record for one source. It starts zeroed, and its owner must unlink it before it goes. */
struct laggard {
    struct list_node in_source;
    struct client *client;
    size_t queued, untransmitted; /* The second number includes the socket buffer. */
    usec_t read_at;               /* when the subscriber was last seen to take output */
};

enum { LAGGARD_ANY = 1, LAGGARD_OF_GATEWAY = 2 };

void laggard_note(struct list *source, enum lag_source, struct laggard *, struct client *); /* after each message */
/* Forgets those that have caught up. Returns the LAGGARD_ flags of the others that are reading, or 0. */
unsigned laggards_review(struct list *source, enum lag_source);
