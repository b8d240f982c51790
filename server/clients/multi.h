/* The commands that a client has queued since MULTI. WATCH: watch.h. EXEC: request/transaction.h. */
#pragma once

#include "server/base/call.h"
#include "server/clients/client.h"

void multi_begin(struct client *);
/* `flags` is the result of gate_command_flags. A transaction that can no longer run frees the request at once. */
void multi_queue(struct client *, struct command_entry *, struct kept *take, unsigned flags);
void multi_reject(struct client *);  /* A request was rejected. This does nothing outside of a transaction. */
void multi_discard(struct client *); /* drops the queue; does not unwatch */

/*      none ----> open ----> conflicted ----> rejected          EXEC and DISCARD return to `none`.
 *                   '----------------------------^
 */
enum multi_state {
    MULTI_NONE,
    MULTI_OPEN,       /* EXEC runs the queue. */
    MULTI_CONFLICTED, /* A watch has fired, so EXEC replies with null. */
    MULTI_REJECTED,   /* A request could not be queued, so EXEC replies with EXECABORT. */
};
enum multi_state multi_state(const struct client *);

/* What the queued commands require of the node, for the checks of EXEC. Without a transaction, that is nothing. */
struct multi_needs {
    unsigned flags;  /* enum command_flags: the union over all commands */
    bool fresh_data; /* A command cannot run on a stale replica. */
    bool loaded_data; /* A command cannot run while the data set is loading. */
};
struct multi_needs multi_needs(const struct client *);

int multi_count(const struct client *); /* queued commands, -1 when not in MULTI (CLIENT LIST multi=) */
size_t multi_request_bytes(const struct client *); /* about what the queued requests took on the wire */
size_t multi_memory(const struct client *);
size_t multi_kept_memory(const struct client *); /* of these, what EXEC makes values of without copying */
/* Queued command i, or NULL behind the last. */
struct kept *multi_at(const struct client *, int i, struct command_entry **ret_cmd);
/* The database in which the next command will run: that of the client, or of the last queued SELECT. */
struct db *multi_db(const struct client *);
/* The database behind a command that runs in `db`: another one if it is a SELECT that will succeed. */
struct db *multi_select(struct db *, const struct command_entry *, int argc, const struct bytes *argv);
/* Whether `test` is true of any queued command. */
bool multi_any(const struct client *,
               bool (*test)(void *ctx, const struct command_entry *, int argc, const struct bytes *argv), void *ctx);
