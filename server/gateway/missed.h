/* Changes of users and directives that a gateway of `ouro-slots serve` misses while it restarts.
 *
 * A gateway starts with a copy of the first master's files, but commands reach it only later. The node that runs a
 * change in between appends it to a file of that gateway, after the master has saved it. The supervisor empties that
 * file before it makes the copy, so every change is in the copy, in the file, or in both. */
#pragma once

#include "server/base/call.h"

struct kept;

bool missed_is_change(const struct command_entry *); /* It is a CONFIG or an ACL command for all nodes. */
/* Returns false unless the node at that address is such a gateway, is restarting, and will now get the change. */
bool missed_record(const char *ip, int port, const struct command_entry *, const struct kept *request);
void missed_apply(struct node *); /* Call it before this node runs commands. */
