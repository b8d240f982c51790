/* In strong mode, a published message may reveal a write that is not committed yet. The loop's fence holds it for the
 * clients of this node, and this queue holds it in the same way before it goes to other nodes on the cluster bus. */
#pragma once

#include "common/buf.h"
#include "common/fence.h"

struct held_messages {
    struct buf bytes; /* the messages, oldest first */
    struct fence queue;
    struct fence_output output;
};

typedef void held_messages_sender(void *ctx, struct bytes channel, struct bytes message, bool sharded);

void held_messages_init(struct held_messages *);
void held_messages_done(struct held_messages *);
void held_messages_add(struct held_messages *, struct bytes channel, struct bytes message, bool sharded);
uint64_t held_messages_count(const struct held_messages *); /* without those of SPUBLISH */
/* Call after the commands of an event loop iteration. Sends the messages that may leave, in order. */
void held_messages_send(struct held_messages *, const struct fence_state *, held_messages_sender *, void *ctx);
/* Discards the messages that `last` does not allow to leave. The next held_messages_send sends the others. */
void held_messages_reset(struct held_messages *, const struct fence_state *last);
