/* The Pub/Sub messages of --stress, and the guarantees of cluster/message_counts.c to the subscribers of a gateway.
 *
 * A node with a gateway has a subscriber from the first message that it gets from a publisher's process. Whenever that
 * subscriber misses a message, the node must report a gap after the message was published, and before it delivers a
 * later one. */
#pragma once

#include "tests/sim/bus_node.h"

struct messages *messages_new(struct crew *);
void messages_free(struct messages *);

bool messages_publish(struct messages *, int node, size_t size); /* Returns false if the node executes no command. */
/* Whether the subscriber on `node` lacks a message of the publisher's last process, and has not been told of a gap. */
bool messages_are_missing(const struct messages *, int node, int publisher);
const char *messages_problem(const struct messages *); /* NULL once every loss has become a gap, and no node waits */

/* For the driver. */
void messages_step(struct messages *, int node); /* before the actions of the step */
void messages_deliver(struct messages *, int node, struct bytes message);
void messages_crashed(struct messages *, int node);
