/* What forwarding asks of the command classes and of transactions.
 *
 * A gateway_handler runs in place of the command's own handler, which it may call. Like any handler, it either replies
 * or calls wait_in_call, and later writes to client_writer and calls wait_finish. It runs after all earlier requests of
 * its client have been answered, and later requests wait for it. wait_retry would run the command's own handler. */
#pragma once

#include "server/base/call.h"
#include "server/clients/client.h"

typedef void gateway_handler(struct call *);

/* ---- on the gateway ---- */

/* Chooses the handler for a well-formed request. It has no side effects, because it may be asked repeatedly. NULL means
 * that the request runs here as on the normal port. Any other handler runs after the checks that concern the client,
 * such as permissions, but without those that concern this node, such as its role and memory.
 *
 * It is not asked about WATCH, UNWATCH, EXEC and DISCARD, or about plain data commands with one key unless the client
 * uses tracking. Inside MULTI, gateway_reject refuses the command and all others are queued. A transaction runs on the
 * gateway if it has no watches and all of its commands have NULL; otherwise it goes to its coordinator. */
gateway_handler *gateway_classify(struct client *, const struct command_entry *, int argc, const struct bytes *argv);
bool gateway_uses_bus(const struct command_entry *); /* PUBLISH, or a command that subscribes */
void gateway_forward(struct call *);       /* to the owner of the first key or to any master, in a pipeline */
void gateway_forward_alone(struct call *); /* The same, but the client keeps its state until the reply. */
void gateway_reject(struct call *);
bool gateway_is_rejected(const struct command_entry *); /* Sessions reject these too, unless the request has a note. */

void gateway_link_lost(struct node *, const char *other); /* The link for requests to that node has ended. */
void gateway_master_replaced(struct node *, const char *former, struct bytes heir); /* see FRAME_REPLACED */
/* Disconnects the subscribers that may have missed a message of PUBLISH or, with `all`, anything from another node. */
void gateway_disconnect_subscribers(struct node *, bool all);
void gateway_watch_gaps(
    struct node *); /* Call it when messages may have become outstanding, have arrived or are lost. */
void gateway_reset_stalled_subscribers(struct node *); /* those whose hosts do not acknowledge their messages */
void gateway_disconnect_blocked(struct node *);        /* except for those whose request is running on a master */

/* It waits until other nodes confirm a subscription or a message, and an outage affects one that it needs. */
bool gateway_awaits_unreachable_mirror(struct client *);

/* A pointer for the classes in each client of the gateway port and in each session. It starts as NULL. */
void **gateway_class_state(struct client *);
void gateway_class_forget(struct client *, bool closed); /* Such a client closes or runs RESET. */

/* ---- on the node that has the session ----
 * These are asked in this order, once the slot of the request's first key is known to be here. Their handlers run after
 * all gates. They may instead call wait_hold, and are then asked again after wait_end. */

/* For every request with a note, and for all others except plain data commands with one key. NULL: no opinion. */
gateway_handler *gateway_session_handler(struct client *, const struct command_entry *, int argc,
                                         const struct bytes *argv);
/* For EXEC, for scripts, and for requests that span shards. `spans` means that the keys and watches are in several
 * slots, of which at least one is remote, locked or migrating. Otherwise NULL is allowed, and runs the request normally
 * even if it has several slots. The session drops the queue of MULTI when EXEC has been answered. */
gateway_handler *gateway_program_handler(struct client *, const struct command_entry *, int argc,
                                         const struct bytes *argv, bool spans);
void gateway_class_refused(struct client *); /* The request that they were asked about will not run. */
/* Call this instead of wait_finish after a program has changed function libraries and has written its reply. It
 * finishes the session's wait later, unless it returns false. */
bool gateway_share_libraries(struct client *session);
/* Runs a part of a pipeline, whose requests are the note. Any reply but an array means that none has run. */
void gateway_run_batch(struct call *);
void gateway_serve_read(struct call *); /* Runs or confirms the step of a read across shards, which is in the note. */
enum { GATEWAY_NOTE_BATCH = '*', GATEWAY_NOTE_READ = 'R' };  /* the first bytes of those notes */
bool gateway_program_awaits_start(const struct client *session); /* It waits for a program that has no locks yet. */
size_t gateway_program_memory(const struct client *session); /* of the program that it waits for, if any */
