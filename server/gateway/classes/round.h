/* A round sends one request to many nodes and collects their replies. Each node has its own channel, so that a node
 * that does not answer delays no other. */
#pragma once

#include "server/gateway/classes/inner.h"

struct round;

struct round_part {
    struct round *round;
    char node[NODE_ID_SIZE];
    bool has_slots;
    struct gateway_channel *channel; /* NULL once the part has ended */
    bool replied;
    struct buf reply; /* Without `replied`, this is an error that explains why there is none. */
};

struct round_request {
    int argc;
    const struct bytes *argv;
    /* With NOTE_RUN_WITH_SLOTS, the round is repeated until its replies cover each slot exactly once. */
    enum note note;
    unsigned flags;                                                      /* enum gateway_ask_flags */
    bool (*includes)(struct client *, const struct cluster_node_view *); /* NULL: all nodes */
    bool one_is_enough; /* The first reply that is not an error ends the round. */
    msec_t timeout_ms;  /* 0: none. The round never waits for a node that is flagged as failing. */
    /* Called once and never inside round_start. It must free the round. If this node takes part, it is the first.
     * There are no parts if the slots could not be covered in time. */
    void (*done)(struct client *, const struct round_part *, size_t n);
};

struct round *round_start(struct client *, const struct round_request *); /* copies the request */
void round_free(struct round *);                                          /* accepts NULL */
bool round_masters(struct client *, const struct cluster_node_view *);    /* for `includes`: those with slots */

/* A client that waits for a round. */
struct round_wait {
    struct wait wait;
    struct round *round;
    usec_t began;
};
void round_wait_release(struct wait *);

void rounds_tick(struct gateway_classes *);
gateway_handler round_serve_with_slots;
