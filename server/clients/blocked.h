/* Clients that wait for keys (BLPOP, XREAD, ...). They are served in order of arrival, right after the command that
 * made a key ready. Timeouts, CLIENT UNBLOCK and disconnects arrive through wait.h. */
#pragma once

#include "server/base/call.h"
#include "server/clients/client.h"

struct blocked;
struct blocked *blocked_new(struct node *);
void blocked_free(struct blocked *);
bool blocked_any_ready(struct node *);      /* some key became ready and somebody waits for it */
void blocked_serve_ready(struct node *);    /* runs the commands of those who can go on, oldest first */
/* A command whose block_until time comes while writes are paused waits for blocked_resume. */
bool blocked_any_paused(const struct blocked *);
void blocked_resume(struct blocked *);
/* The keyspace's `touched` hook, called only while somebody is blocked: a key was changed or deleted, or (key.p NULL) a
 * database flushed or swapped. Wakes those who asked to be woken when their key goes. */
void blocked_key_touched(struct blocked *, struct db *, struct bytes key);
/* Asks of everybody who waits for keys whether they must go; they end with the error that `ask` wrote. */
void blocked_send_away(struct blocked *,
                       bool (*ask)(void *ctx, struct client *, const struct command_entry *, int argc,
                                   const struct bytes *argv, struct buf *ret_error),
                       void *ctx);
uint64_t blocked_clients(const struct blocked *);
uint64_t blocked_keys(const struct blocked *), blocked_keys_on_nokey(const struct blocked *);
