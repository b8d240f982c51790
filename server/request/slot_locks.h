/* Requests that wait for the slot locks of transactions across shards (docs/protocols/gateway.md).
 *
 * A locked slot is missing from node_served, so its requests leave the fast path, and all others pay nothing. */
#pragma once

#include "common/clock.h"
#include "server/base/command.h"

struct client;
struct node;
struct slot_locks;

struct slot_locks *slot_locks_new(struct node *);
void slot_locks_free(struct slot_locks *);

/* Returns true if it has resumed clients. */
bool slot_locks_set(struct slot_locks *, const uint16_t *slots, size_t n, bool locked);
bool slot_locks_is_awaited(const struct slot_locks *, unsigned slot); /* by a request or a blocked client */
void slot_locks_follow_cluster(struct slot_locks *); /* after cluster_served may have changed */
void slot_locks_resume_all(struct slot_locks *);     /* after a change that may redirect or refuse their requests */
/* Call after the ledger has changed, and every few milliseconds while it has entries. */
void slot_locks_turn(struct slot_locks *, bool has_entries, msec_t now);

/* Whether the command can use this key although its slot is locked. False for one that may use unnamed keys. */
bool slot_locks_spare_key(struct node *, const struct command_entry *, struct bytes key);
/* Whether the command's keys are in a locked slot, but may all be used. A script must prove that it uses no others. */
bool slot_locks_spare_keys(struct node *, const struct command_entry *, int argc, const struct bytes *argv);

/* For dispatch: makes the client wait if the request cannot run now. `cmd` may be NULL. */
void slot_locks_hold(struct slot_locks *, struct client *, const struct command_entry *cmd, int argc,
                     const struct bytes *argv);
