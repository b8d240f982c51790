/* From gathered requests to handlers: the gates in their fixed order, the transaction queue, the call, its accounting.
 *
 * The requests of all completions of a turn are gathered first (dispatch_gather: the key's bucket is prefetched), then
 * run in order (dispatch_run: the entry of a request further on is prefetched while one runs). Slices of a gathered
 * request point into memory of the loop or of client->query and stay valid until dispatch_run returns. */
#pragma once

#include "common/resp/parse.h"
#include "server/base/call.h"
#include "server/clients/client.h"

struct dispatch;
struct node;
struct stat_out;

struct dispatch *dispatch_new(struct node *);
void dispatch_free(struct dispatch *);
struct arena *dispatch_arena(struct dispatch *); /* scratch of the turn: argv, keys, notes */

void dispatch_gather(struct dispatch *, struct client *, const struct resp_command *take);
/* Parses and gathers the short requests at the beginning of `in` (common/resp/parse_short.h), for an authenticated
 * client that is not a replication link. It leaves one place in the queue free. Returns the bytes used. */
size_t dispatch_gather_short(struct dispatch *, struct client *, struct bytes in);
bool dispatch_full(const struct dispatch *);  /* time to dispatch_run */
bool dispatch_running(const struct dispatch *);
void dispatch_run(struct dispatch *);
void dispatch_config_changed(struct dispatch *); /* slow log, latency monitor */
void dispatch_output_grown(struct dispatch *, const struct client *); /* by more than fits into a block */

/* Runs one command now for a client, past the gates: EXEC's queue, a script's call, a block that ended. `flags`: enum
 * call_flags. The client's writer gets the reply. */
void dispatch_call(struct dispatch *, struct client *, struct command_entry *, int argc, struct bytes *argv,
                   struct blob **blobs, unsigned flags);

/* What a client waited for may have come: runs its command once more, if the gates still let it pass. */
void dispatch_call_again(struct client *, struct command_entry *, struct kept *);

/* As dispatch_call, for a script: `inner` has the reply. What it reads and changes counts as the caller's doing. */
void dispatch_call_scripted(struct dispatch *, struct client *caller, struct client *inner, struct command_entry *,
                            int argc, struct bytes *argv, struct blob **blobs, unsigned flags);
int dispatch_slot(const struct dispatch *); /* in a cluster: that of the request that runs; -1: none */
/* Who has the command run that runs now: its client, or that of the script. NULL: none runs. */
struct client *dispatch_actor(const struct dispatch *);
/* Whether the client of a call uses TLS. For a command of a script, that is the client that runs the script. */
bool dispatch_is_secure(const struct call *);

/* ---- a request that takes long (dispatch_aside.c): others are served in between ---- */
/* Like dispatch_call, for a command of the append-only file that may run scripts. False: it rests, and `client` has to
 * wait until nothing does. */
bool dispatch_call_aside(struct dispatch *, struct client *, struct command_entry *, int argc, struct bytes *argv,
                         unsigned flags);
/* Suspends the running request until the next iteration. Returns false if this request cannot be suspended. */
bool dispatch_rest(struct dispatch *);
bool dispatch_is_busy(const struct dispatch *);   /* one rests */
void dispatch_go_on(struct dispatch *);           /* in each turn while one rests */
bool dispatch_keeps(const struct dispatch *, const struct client *); /* its request rests: it must stay */

/* The longest call since this was asked last. */
struct longest_call {
    uint64_t ns;
    const struct command_entry *cmd; /* NULL: there was none */
    bool waited;                     /* most of that time other processes had the processor */
};
struct longest_call dispatch_take_longest(struct dispatch *);
/* Others have the processor at times: a call that is slow for that reason is told from one that works for long. */
void dispatch_set_crowded(struct dispatch *, bool crowded);

/* The command that runs now (outermost), or NULL. */
const struct call *dispatch_current(const struct dispatch *);

/* While a snapshot walks the keys, writers of large unsaved values wait (keyspace/walk.h). */
void dispatch_set_walking(struct dispatch *, bool);
void dispatch_walk_advanced(struct dispatch *);          /* The waiting requests try again. */
usec_t dispatch_master_held_us(const struct dispatch *); /* how long the master's current request has waited, or 0 */
/* Something was written to other clients in the middle of a call: points the running call's writer at its client again.
 * The hooks of node.c do this after notifications and invalidations. Without it the next reply would go to the other
 * client: with WITH_CHECKS, that is a panic. */
void dispatch_retarget(struct dispatch *);
void dispatch_writer_moved(struct dispatch *, const struct writer *, const struct conn *to); /* see io_handler */
/* Between begin and end the time that commands see stands still (EXEC, script). Nests. */
void dispatch_freeze_time(struct dispatch *);
void dispatch_thaw_time(struct dispatch *);

/* ---- the time budget of each client (dispatch_budget.c) ---- */
void dispatch_begin_turn(struct dispatch *); /* renews the budgets, and resumes the clients that have yielded */
usec_t dispatch_yield_deadline(struct dispatch *); /* when one of them can resume; monotonic, or INT64_MAX */
/* Call before gathering another full queue from a client. It yields now if it probably could not finish that queue,
 * because parsed requests cost more to keep than bytes. */
void dispatch_yield_early(struct dispatch *, struct client *);
void dispatch_yield(struct dispatch *, struct client *); /* until the next iteration */

/* ---- keys under way (guard.h) ---- */
struct guard *dispatch_guard(struct dispatch *);
void dispatch_guard_released(struct dispatch *); /* some are no longer: who waits asks again */

void dispatch_shard_changed(struct dispatch *); /* resumes the clients that wait because of gate_awaits_shard */
bool dispatch_awaits_shard(const struct dispatch *); /* There are such clients. */

/* ---- pauses: CLIENT PAUSE, and those that the node takes by itself. The strictest of all counts. ---- */
enum pause_kind { PAUSE_NONE, PAUSE_WRITE, PAUSE_ALL };
enum pause_reason {
    PAUSE_BY_COMMAND,
    PAUSE_FOR_FAILOVER,
    PAUSE_FOR_SHUTDOWN,
    PAUSE_FOR_DEPARTURE, /* Replicas that vote are shutting down. */
    PAUSE_FOR_DEBUGGER,
    PAUSE_REASONS,
};
void dispatch_pause(struct dispatch *, enum pause_reason, enum pause_kind, msec_t until /* monotonic ms */);
void dispatch_unpause(struct dispatch *, enum pause_reason);
/* A write pause with an owner is independent of the others. Unpausing PAUSE_BY_COMMAND ends it too. */
enum { PAUSE_OWNERS_MAX = 16, PAUSE_OWNER_SIZE = 65 };
bool dispatch_pause_for(struct dispatch *, const char *owner, msec_t until); /* false if there are too many owners */
bool dispatch_unpause_for(struct dispatch *, const char *owner);             /* false if its pause has already ended */
void dispatch_pause_info(const struct dispatch *, struct stat_out *);        /* appends the fields of INFO */
void dispatch_end_pauses(struct dispatch *, msec_t now); /* monotonic ms: those that are over */
enum pause_kind dispatch_paused(const struct dispatch *);
bool dispatch_is_paused_by_command(const struct dispatch *); /* by CLIENT PAUSE, rather than by the node itself */
bool dispatch_holds_writes(const struct dispatch *); /* a pause, or the handover of migrating slots */
usec_t dispatch_deadline(const struct dispatch *); /* monotonic us of the end of the pause, INT64_MAX none */

/* This runs in place of the handler for clients with CLIENT_DIRECT, also inside their transactions and scripts. Plain
 * data commands with one key may bypass it. */
void dispatch_set_direct_handler(struct dispatch *, void (*handler)(struct call *));
