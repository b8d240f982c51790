/* The commands that a client has queued since MULTI. WATCH: watch.h. EXEC: request/transaction.h. */
#pragma once

#include "server/base/call.h"
#include "server/clients/client.h"

void multi_begin(struct client *);
void multi_queue(struct client *, struct command_entry *, struct kept *take, unsigned flags /* gate_command_flags */);
void multi_discard(struct client *); /* drops the queue and flags; does not unwatch */
int multi_count(const struct client *); /* queued commands, -1 when not in MULTI (CLIENT LIST multi=) */
size_t multi_request_bytes(const struct client *); /* about what the queued requests took on the wire */
size_t multi_memory(const struct client *);
size_t multi_kept_memory(const struct client *); /* of these, what EXEC makes values of without copying */
bool multi_lacks_flags(const struct client *, unsigned flags); /* some queued command is without one of them */
/* Queued command i, or NULL behind the last. */
struct kept *multi_at(const struct client *, int i, struct command_entry **ret_cmd);
/* The database in which the next command will run: that of the client, or of the last queued SELECT. */
struct db *multi_db(const struct client *);
/* The database behind a command that runs in `db`: another one if it is a SELECT that will succeed. */
struct db *multi_select(struct db *, const struct command_entry *, int argc, const struct bytes *argv);
bool multi_has_flags(const struct client *, unsigned flags); /* any queued command has one of these */
/* Whether `test` is true of any queued command. */
bool multi_any(const struct client *,
               bool (*test)(void *ctx, const struct command_entry *, int argc, const struct bytes *argv), void *ctx);
