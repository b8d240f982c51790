/* The requests of one gateway client, from their arrival to their replies. It does no I/O and reads no clock.
 *
 *     WAITING --send--> SENT --reply--> DONE --all earlier requests are done--> ops->finish
 *        ^               |
 *        +---------------+ refused, or a read whose lane was lost
 *
 * A lane leads to the client's session on one node, and answers its requests in order. The invariants are:
 *  1. A write is sent again only after a refusal, which proves that it has not run.
 *  2. All requests in flight are on one lane. Parallel requests may use several, but only under one slot map, so
 *     that the requests for one slot still share a lane.
 *  3. After a refusal, the session refuses everything until a request is sent as `first`, and nothing is sent until
 *     all lanes are empty. No request can therefore overtake a refused one.
 *  4. No request after one with an unknown outcome is sent before the driver has been told.
 *  5. Only the parts of a batch overtake an earlier request, and only a deferrable one.
 *  6. The shares of a bundle are neighbors in the queue. Each is sent at most once, and only under the slot map that it
 *     was made for. If one fails or stops, nothing behind the bundle is sent until the driver has put the commands that
 *     have not run in its place.
 *
 * This runs for every request, so it calls its driver directly instead of returning a list of actions. */
#pragma once

#include "common/bytes.h"
#include "common/clock.h"

enum forward_flags {
    FORWARD_WRITES = 1 << 0,
    FORWARD_PARALLEL = 1 << 1,  /* It need not wait for parallel requests on other lanes. */
    FORWARD_ALONE = 1 << 2,     /* It shares its lane with no other request. */
    FORWARD_BLOCKS = 1 << 3,    /* It has no timeout while it is SENT. */
    FORWARD_PINNED = 1 << 4,    /* It is meant for `peer`, and fails if that peer refuses it or is lost. */
    FORWARD_MERGEABLE = 1 << 5, /* It may become part of a batch, but only once. */
    FORWARD_BARRIER = 1 << 6,   /* No later request is sent until it has been finished. */
    /* A batch may include requests from both sides of it, and it is then sent afterward. */
    FORWARD_DEFERRABLE = 1 << 7,
    FORWARD_SPANS = 1 << 8,       /* It needs several shards. */
    FORWARD_LINGERS = 1 << 9,     /* In an empty queue, it waits until the next tick for a chance to be merged. */
    FORWARD_SHARE = 1 << 10,      /* It is a bundle's commands for one node. It must also be pinned. */
    FORWARD_LAST_SHARE = 1 << 11, /* It is the last share of its bundle. */
};

/* The values are part of FRAME_REFUSED. */
enum forward_refusal {
    FORWARD_BEHIND, /* An earlier request was refused. */
    FORWARD_LATER,
    FORWARD_MOVED,
    FORWARD_ASK,
};

enum forward_outcome { FORWARD_REPLIED, FORWARD_FAILED, FORWARD_TIMED_OUT, FORWARD_UNKNOWN };

enum { FORWARD_NO_PEER = -1, FORWARD_WINDOW_MAX = 4096 }; /* the latter: requests in flight */

/* The driver allocates it, sets the first four fields and zeroes the others. */
struct forward_request {
    size_t size; /* bytes */
    unsigned flags;
    int slot;
    int peer;    /* if not FORWARD_NO_PEER, it overrides the slot's owner; a redirect sets it */
    bool asking; /* The redirect was FORWARD_ASK. */
    uint8_t attempts, state, outcome;
    uint64_t map_version; /* when it was queued */
    struct forward_request *next, *next_in_lane;
    struct forward_lane *lane; /* while it is SENT */
    msec_t arrived, sent;
    struct bytes reply; /* a copy, if it came before the reply to an earlier request */
};

struct forward_lane {
    struct forward_request *first, *last;
    size_t bytes;
};

struct forward;

/* Shared by all queues. The driver keeps the values current. Only `finish` may call back into the queue. */
struct forward_driver {
    msec_t now, timeout_ms;
    uint64_t map_version; /* changes whenever `route` may choose another peer for a slot */
    /* Returns NULL if no lane is ready, and then sets *ret_hopeless if waiting would not help. */
    struct forward_lane *(*route)(struct forward *, struct forward_request *, bool *ret_hopeless);
    void (*send)(struct forward *, struct forward_lane *, struct forward_request *, bool first);
    void (*abandon)(struct forward *, struct forward_lane *); /* It timed out, and must report nothing more. */
    void (*finish)(struct forward *, struct forward_request *take, enum forward_outcome, struct bytes reply);
    /* May return a batch for the first `n` requests, except for the deferrable ones. If the batch has run, its `finish`
     * must call forward_answer_merged for each of its parts, in order. Otherwise they are sent separately. */
    struct forward_request *(*merge)(struct forward *, unsigned n);
};

struct forward {
    const struct forward_driver *driver;
    struct forward_request *first, *last;
    struct forward_request *cursor; /* No earlier request is WAITING. */
    size_t bytes;                   /* of all requests */
    size_t in_flight, window;       /* requests */
    struct forward_lane *only_lane; /* of all requests in flight, or NULL */
    bool all_parallel;              /* the same */
    bool draining;                  /* Nothing is sent until nothing is in flight. */
    uint64_t map_version;           /* when the oldest of them was sent */
    msec_t retry_at;                /* 0 unless sending is postponed */
    msec_t replied_at;
};

void forward_init(struct forward *, const struct forward_driver *);
/* Empties the queue and its lanes without calling the driver. Returns the requests, linked by `next`. */
struct forward_request *forward_clear(struct forward *);

/* Takes a request, or the shares of a bundle, linked by `next`. It never calls `finish`. */
void forward_submit(struct forward *, struct forward_request *take);
/* Only for the `finish` of a last share: puts these requests, which are linked by `next`, at the head of the queue. */
void forward_prepend(struct forward *, struct forward_request *take, msec_t arrived);
/* Before forward_prepend: the request will not be sent, because its outcome is known. The reply is copied. */
void forward_preset(struct forward_request *, enum forward_outcome, struct bytes reply);
/* These three answer the first request of the lane, which must exist. `peer` is the target of a redirect. */
void forward_replied(struct forward *, struct forward_lane *, struct bytes reply);
void forward_stopped(struct forward *, struct forward_lane *, struct bytes reply); /* A share has run only in part. */
void forward_refused(struct forward *, struct forward_lane *, enum forward_refusal, int peer);
/* The lane has ended, and `route` no longer returns it. `orderly` means that none of its requests has run. */
void forward_lost(struct forward *, struct forward_lane *, bool orderly);
void forward_progressed(struct forward *); /* A part of a request or reply has arrived, so the timeout restarts. */
void forward_answer_merged(struct forward *, struct forward_request *, struct bytes reply); /* may finish it */
void forward_wake(struct forward *); /* A link or the slot map has changed. This only moves the deadline. */
bool forward_awaits_write(const struct forward *); /* A write may have run, and `finish` has not been called for it. */
void forward_tick(struct forward *);
msec_t forward_deadline(const struct forward *); /* of the next tick, or INT64_MAX */
