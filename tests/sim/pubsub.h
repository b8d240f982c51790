/* The Pub/Sub messages of --stress, and the guarantees of cluster/message_counts.c to the subscribers of a gateway.
 *
 * A node with a gateway has a subscriber from the first message that it gets from a publisher's process. Whenever that
 * subscriber misses a message, the node must report a gap after the message was published, and before it delivers a
 * later one. */
#pragma once

#include "tests/sim/bus_node.h"

struct pubsub *pubsub_new(struct crew *);
void pubsub_free(struct pubsub *);

bool pubsub_publish(struct pubsub *, int node, size_t size); /* Returns false if the node executes no command. */
/* Whether the subscriber on `node` lacks a message of the publisher's last process, and has not been told of a gap. */
bool pubsub_are_missing(const struct pubsub *, int node, int publisher);
const char *pubsub_problem(const struct pubsub *); /* NULL once every loss has become a gap, and no node waits */

/* For the driver. */
void pubsub_step(struct pubsub *, int node); /* before the actions of the step */
void pubsub_deliver(struct pubsub *, int node, struct bytes message);
void pubsub_crashed(struct pubsub *, int node);
