/* Replicas and backup tools that connect to the gateway port.
 *
 * While the cluster has one shard, each of its nodes has all data and serves them from its own copy. A connection that
 * sends SYNC or PSYNC becomes a client of the normal port. It is closed when a second shard gets a slot, because its
 * stream would then lack that shard's writes and delete the keys that have moved.
 *
 * A gateway of `ouro-slots serve` has no copy, so it relays the stream of its master. */
#pragma once

#include "server/gateway/hooks.h"

struct gateway;

/* For a command that gateway_is_rejected: NULL if it runs on this node after all, or else a handler. */
gateway_handler *outside_replicas_classify(const struct client *, const struct command_entry *);
void outside_replicas_admit(struct client *); /* before SYNC or PSYNC runs for a client of the gateway port */
void outside_replicas_forget(struct client *);    /* when a client of the gateway port closes */
/* A replica sends empty lines while it loads, so that its master does not time out. */
void outside_replicas_heartbeat(struct client *, struct bytes unused);
usec_t outside_replicas_resume(struct gateway *); /* before the loop waits; returns the next monotonic deadline */
void outside_replicas_check(struct gateway *); /* after the owner of a slot has changed */
