/* Strong mode in the server. The replication machine makes the decisions (replication/strong.h). This driver applies
 * them to clients through the gate and the reply fence, saves the state file, and reports the state of the data files.
 *
 * Other drivers query the machine through replication_machine, and send it events with replication_tell. */
#pragma once

#include "replication/strong.h"
#include "server/drivers/replication/held_messages.h"
#include "server/request/upcalls.h"

int strong_driver_new(struct node *, struct strong_driver **ret_driver); /* 0, or -errno (logged) */
int strong_driver_start(struct strong_driver *); /* likewise, if `strong` has changed since then but before the load */
void strong_driver_free(struct strong_driver *);

/* ---- for drivers/replication/replication.c ---- */
/* Adds the contents of the state file to the REPL_STARTED event. `from_aof` says which data files were loaded. */
void strong_driver_starting(struct strong_driver *, bool from_aof, struct repl_event *started);
/* Remembers the state of the fence, in case the step closes the connections with held output. */
void strong_driver_before_step(struct strong_driver *, const struct repl_event *);
void strong_driver_perform(struct strong_driver *, const struct repl_action *);
/* Updates the gate and the fence. Returns false if the mode is off; this function and strong_driver_before_step then
 * need not be called until `strong` is set again. */
bool strong_driver_after_step(struct strong_driver *);

/* ---- for drivers/cluster/cluster.c: Pub/Sub messages for other nodes ---- */
/* Returns false if the message need not wait, and the caller should send it now. */
bool strong_driver_hold_message(struct strong_driver *, struct bytes channel, struct bytes message, bool sharded);
uint64_t strong_driver_held_messages(const struct strong_driver *); /* see held_messages_count */
void strong_driver_send_messages(struct strong_driver *, held_messages_sender *, void *ctx); /* in each iteration */

/* ---- for expiration.c, in any mode: see replication/strong_expiry.h ---- */
bool strong_driver_may_defer_expiration(const struct strong_driver *);
void strong_driver_set_expiration_deferred(struct strong_driver *, bool);

/* ---- each event loop iteration, while `strong` is on ---- */
/* Call before the iteration's last clients_execute, because it may resume clients. */
void strong_driver_turn(struct strong_driver *);
/* Call after aof_end_of_turn. Returns the monotonic time at which the next iteration is needed, or INT64_MAX. */
usec_t strong_driver_before_wait(struct strong_driver *);

/* ---- administration ---- */
/* For CONFIG SET, with the new values in place. Returns NULL, or why they are refused. */
const char *strong_driver_check_config(struct strong_driver *);
void strong_driver_config_rejected(struct strong_driver *); /* releases a file lock that the check took */
void strong_driver_configured(struct strong_driver *); /* call before replication_configured */
/* Call after CONFIG REWRITE. If this node is a candidate, the rewrite is repeated when the candidacy ends. */
void strong_driver_config_rewritten(struct strong_driver *);
/* REPLICATION FORCE. Returns NULL, or why it is refused. */
const char *strong_driver_force(struct strong_driver *);
/* The server shuts down after this iteration. `snapshot` is true if it has just saved one. */
void strong_driver_shutdown(struct strong_driver *, bool snapshot);
