/* Transactions on the way of a request: MULTI queues what passed the gates, and EXEC calls it. multi.h keeps the
 * queue. */
#pragma once

#include "server/base/call.h"
#include "server/base/kept.h"

void transaction_queue(struct client *, struct command_entry *, struct kept *take);
void transaction_exec(struct call *); /* runs the queue; the reply is an array of replies */
/* Returns true after replying with an error if the user has lost the permission since the command was queued. */
bool transaction_forbids(struct client *, const struct command_entry *, const struct kept *);
