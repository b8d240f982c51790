/* What forwarding needs for shared users and settings. */
#pragma once

#include "server/gateway/hooks.h"

struct sharing;

/* Call this for each request while GATE_BEHIND is set. It may make the client wait, or return a handler that rejects
 * the request. `cmd` may be NULL. */
gateway_handler *sharing_hold(struct client *, const struct command_entry *cmd, int argc, const struct bytes *argv);

/* A transaction runs CONFIG SET and ACL commands on the master, so that its later commands see them. The master then
 * makes them shared changes, which continue even if the client or its gateway has gone. */
bool sharing_takes_from_exec(struct node *, const struct command_entry *, int argc, const struct bytes *argv);
bool sharing_concerns(struct client *); /* Its transaction has such a command. */
/* Call this before EXEC runs. It returns NULL if the transaction has nothing to share. */
struct sharing *sharing_new(struct client *);
/* Takes the reply of EXEC. If it returns true, `done` gets that reply later, with the errors of failed changes. */
bool sharing_begin(struct sharing *, struct bytes reply, void (*done)(void *ctx, struct bytes reply), void *ctx);
void sharing_free(struct sharing *); /* accepts NULL */
