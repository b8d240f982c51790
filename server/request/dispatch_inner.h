/* What the files of dispatch share: the queue of requests, and the state around the call. Nobody else includes this.
 *
 *   dispatch.c         gathers, runs the queue: gates, transaction queue, call
 *   prefetch.c         hashes the keys of a request, fetches ahead what they lead to
 *   dispatch_call.c    one call: the clock, the handler, its accounting
 *   dispatch_stream.c  requests of a master's stream
 *   dispatch_import.c  requests on the link of a slot import
 *   dispatch_aside.c   requests on a stack of their own, which can rest
 *   dispatch_walk.c    requests that wait for a snapshot to save a large value
 *   dispatch_budget.c  the time that a client may use in one iteration
 *   dispatch_transfers.c  slow clients that wait for the transfers of others
 *   background.c       the time that background work may use
 *   dispatch_pause.c   CLIENT PAUSE, and who waits for it */
#pragma once

#include "common/arena.h"
#include "common/assert.h"
#include "common/list.h"
#include "common/table/table.h"
#include "server/clients/wait.h"
#include "server/loop/process.h"
#include "server/request/background.h"
#include "server/request/dispatch.h"
#include "server/request/publishers.h"
#include "server/request/shares.h"
#include "server/base/options.h"

struct aside;
struct guard;
struct latency;
struct monitors;
struct propagate;
struct stats;
struct tracking;

enum { QUEUE_MAX = 1024 }; /* requests gathered at most before a run */

struct request {
    struct client *client;
    struct command_entry *cmd; /* NULL: unknown */
    struct bytes *argv;
    struct blob **blobs;
    uint32_t argc;
    table_hint hint;      /* where the prefetch saw its key, if it has only one */
    uint8_t keys_n;       /* hashes that follow */
    uint8_t name_at;      /* in its frame: the place of argv[0]. 0: there is no frame in one piece */
    uint64_t *hashes;     /* of the keys, in the arena; NULL when `hash` is the only one */
    uint64_t hash;
    size_t bytes;         /* of the request on the wire */
};
STATIC_ASSERT(sizeof(struct request) == 64, "a line of the cache");

/* Times are in clock ticks. */
struct budget {
    uint32_t turn; /* counts event loop iterations */
    uint64_t of_clients, of_links;
    uint64_t slow;             /* An iteration, or a client in it, is slow if its requests take longer. */
    uint64_t spent_by_clients; /* in this iteration, without links */
    struct list yielded;
};

/* Times are monotonic. */
struct transfers {
    struct list waiting;
    msec_t blocked_ms; /* the length of the last slow iteration */
    usec_t until, review_at;
    usec_t piece_at; /* of the last dispatch_note_piece; 0 if that has ended its transfer */
};

struct dispatch {
    struct node *node;
    struct arena arena;       /* of the requests that were gathered */
    struct arena scratch;     /* of the calls: emptied between them when it gets large */
    struct arena *call_arena; /* of the call that runs */
    struct aside *aside;
    struct client *scripted_for; /* whose script runs */
    uint32_t n;       /* gathered */
    bool running;
    int frozen;       /* depth of frozen time */
    usec_t wall_us;   /* the loop's time that the keyspace was given last */
    msec_t monotonic_ms;
    uint64_t inner_errors; /* error replies of calls inside of the one that runs (EXEC): not its failure */
    uint64_t clock_old_ticks; /* a millisecond: the clock is read again */
    uint64_t slow_ns; /* calls of this duration are looked at more closely. 0 for a while: all, since bytes are many */
    uint64_t slow_ns_set;   /* by the configuration */
    size_t large_request;   /* requests of so many bytes take the long way past the gates */
    struct call *current;
    int slot;              /* in a cluster, of the request that runs; -1: none */
    int undeclared_slot;   /* of the first key that a script without declared keys has used; -1: none */
    uint64_t ns;           /* that the last call took */
    uint64_t clock_ticks;  /* when the loop's clock was read, or a little later */
    uint64_t ticks;        /* when it ended, if nothing but the way to the next came since; else 0 */
    enum pause_kind pause; /* the strictest of those below */
    enum publish_pressure pressure;
    enum pause_kind pause_of_streams; /* of CLIENT PAUSE alone */
    struct {
        enum pause_kind kind;
        msec_t until; /* monotonic ms */
        char owner[PAUSE_OWNER_SIZE];
    } pauses[PAUSE_REASONS + PAUSE_OWNERS_MAX]; /* one for each reason, followed by those with owners */
    struct list paused;  /* clients held by the pause */
    struct command_entry *ping, *replconf;
    struct list guarded; /* clients held by a key under way */
    struct list unserved; /* clients that wait until this node can serve: see gate_awaits_shard */
    struct list publishers, served_publishers; /* clients that wait for a first, and for a further share of a link */
    struct shares shares;
    struct list *awaiting_counts; /* see publishers_await_counts */
    struct guard *guard;
    void (*direct_handler)(struct call *);
    struct slot_locks *locks; /* NULL unless this node takes part in a transaction across shards */
    struct budget budget;
    struct transfers transfers;
    struct background background;
    struct {
        unsigned commands; /* the flags of the commands that may have to wait; 0 unless a walk is running */
        struct list waiting;
        usec_t master_held_at;
    } walk;
    /* parts that every call needs, fetched once */
    struct io *io;
    struct keyspace *ks;
    struct ks_known *known; /* of the keyspace: the hash of the request that runs */
    const struct ks_config *ks_config;
    struct stats *stats;
    struct monitors *monitors;
    struct latency *latency;
    struct tracking *tracking;
    struct propagate *propagate;
    const struct options *options;
    struct request queue[QUEUE_MAX];
    struct longest_call longest; /* in look_closely: slow_ns is never above it */
    bool crowded;                /* others have the processor at times; then */
    struct process_thread before; /* is what the loop's thread had used at most 1 ms before the running call */
    bool before_is_current;       /* it was read in this turn, after the loop's last wait */
    int64_t until_sample;         /* requests to skip before the next one is sampled for hot_keys.h */
    struct {
        usec_t used;
        uint64_t ticks;
        msec_t next_ms;
    } cpu; /* cluster mode: a recent reading of the thread's CPU time */
    msec_t warned_unsaved; /* monotonic; when a write from the master last ran although saving fails, or 0 */
    struct {
        struct request *request;       /* that gateway_intercept is asked about */
        const struct request *fetched; /* the end of the requests that have been prefetched and sampled */
        unsigned taken;                /* see dispatch_take */
    } asked;
    struct writer lost; /* WITH_CHECKS: in place of the running call's writer when that goes to another client */
};

/* ---- dispatch_call.c ---- */
/* The keyspace's clock follows the loop's, which is read once a turn (and after something slow). */
void dispatch_set_clock(struct dispatch *);
static inline void freeze_clock(struct dispatch *d)
{
    if (__builtin_expect(io_now_wall(d->io) != d->wall_us, 0) && !d->frozen)
        dispatch_set_clock(d);
}
/* A call as it begins; its time was taken (freeze_clock). All fields are named: clearing it first would take as long as
 * everything else. `frame`: the request's bytes as they came, or none. */
static inline struct call dispatch_make_call(struct dispatch *d, struct client *client, struct command_entry *cmd,
                                             int argc, struct bytes *argv, struct blob **blobs, unsigned flags,
                                             struct bytes frame)
{
    return (struct call){
        .argc = argc,
        .flags = flags,
        .argv = argv,
        .blobs = blobs,
        .frame = frame,
        .w = client_writer(client),
        .db = client->db,
        .ks = d->ks,
        .now = ks_now(d->ks),
        .arena = d->call_arena,
        .limits = &d->options->types,
        .cmd = cmd,
        .client = client,
        .node = d->node,
        .fx = NULL,
        .redacted = 0,
    };
}
void dispatch_run_call(struct dispatch *, struct call *);
/* The same with another handler than the command's own. The keys are not tracked. */
void dispatch_run_call_with(struct dispatch *, struct call *, void (*handler)(struct call *));
/* The same for a call that is not nested, has no blobs, and is not monitored, tracked or exempt from touching keys. */
void dispatch_run_plain_call(struct dispatch *, struct call *);

/* ---- dispatch.c ---- */
void dispatch_call_plain(struct dispatch *, const struct request *, int slot); /* past the gates; -1: no slot */
/* Counts a command of a script that has no slot because it declared no keys. For cluster mode only. */
void dispatch_count_undeclared(struct dispatch *, const struct call *);
void dispatch_end_request(struct dispatch *, struct request *);

/* ---- dispatch_aside.c ---- */
struct aside *aside_new(struct dispatch *);
void aside_free(struct aside *);
/* Whether it has to be run there. */
bool dispatch_takes_long(const struct request *);
/* Takes the blobs. The request is ended, now or later. */
void dispatch_run_aside(struct dispatch *, const struct request *, int slot, void (*gateway_handler)(struct call *));
void dispatch_call_planned(struct dispatch *, const struct request *, void (*gateway_handler)(struct call *));
void dispatch_hold_stream(struct dispatch *, const struct request *); /* a master's client waits with it */

/* ---- dispatch_stream.c ---- */
/* Of a master's stream: obeyed as it comes; what cannot be obeyed is told in the log, not to the master. */
void dispatch_run_streamed(struct dispatch *, struct request *);

/* ---- dispatch_pause.c ---- */
bool dispatch_pause_applies(const struct dispatch *, const struct request *);
bool dispatch_migration_holds(struct dispatch *, const struct request *); /* it must wait for a slot migration */

/* ---- publishers.c ---- */
bool publishers_must_wait(struct dispatch *, const struct request *);
void publishers_hold(struct dispatch *, struct client *);

/* ---- dispatch_walk.c; for the commands in walk.commands ---- */
bool dispatch_walk_may_hold(struct dispatch *, const struct request *); /* a quick check that may err toward true */
void dispatch_hold_for_walk(struct dispatch *, const struct request *); /* makes the client wait if necessary */

/* ---- dispatch_transfers.c ---- */
void dispatch_note_slow_turn(struct dispatch *, uint64_t ticks);
void dispatch_hold_for_transfers(struct dispatch *, struct client *slow); /* makes the client wait if necessary */
void dispatch_review_transfers(struct dispatch *);                        /* only while a client is waiting */

/* ---- dispatch_budget.c ---- */
bool dispatch_may_yield(struct client *);
void dispatch_enforce_budget(struct dispatch *, struct client *);

/* Call before a request. The client may be held afterward. */
static inline void budget_check(struct dispatch *d, struct client *client)
{
    if (client->spent_in != d->budget.turn) {
        if (__builtin_expect(client->spent > d->budget.slow, 0))
            dispatch_hold_for_transfers(d, client);
        client->spent_in = d->budget.turn;
        client->spent = 0;
        if (client->kind->gates != CLIENT_GATES_IMPORT)
            d->background.served_in = d->budget.turn;
    } else if (__builtin_expect(client->spent > d->budget.of_clients, 0)) {
        dispatch_enforce_budget(d, client);
    }
}

/* Charges the time since `began` to the client, and returns the current time. */
static inline uint64_t budget_charge(struct dispatch *d, struct client *client, uint64_t began)
{
    uint64_t now = d->ticks ? d->ticks : clock_ticks(), ticks = now > began ? now - began : 0;
    client->spent = client->spent + ticks < UINT32_MAX ? (uint32_t)(client->spent + ticks) : UINT32_MAX;
    if (!client->kind->is_link)
        d->budget.spent_by_clients += ticks;
    return now;
}

/* ---- dispatch_import.c ---- */
void dispatch_run_imported(struct dispatch *, struct request *);

/* ---- of requests ---- */
static inline struct bytes dispatch_frame(const struct request *r)
{
    return r->name_at ? bytes_of(r->argv[0].p - r->name_at, r->bytes) : bytes_of(NULL, 0);
}

static inline unsigned dispatch_slot_use(const struct command_entry *cmd)
{
    STATIC_ASSERT((unsigned)CMD_READ == KS_USE_READ && (unsigned)CMD_WRITE == KS_USE_WRITE, "the same bits");
    return cmd->row->flags & (CMD_READ | CMD_WRITE);
}

/* Releases the request's references. The slots become NULL: a `struct kept` may own the array and release them too. */
static inline void drop_blobs(struct request *r)
{
    for (uint32_t i = 0; r->blobs && i < r->argc; i++) {
        blob_unref(r->blobs[i]);
        r->blobs[i] = NULL;
    }
    r->blobs = NULL;
}

/* Its key was hashed when it was gathered: the keyspace need not do it again. The bytes stay where they are until the
 * queue has run, whose end forgets it; those of a blob may go before. */
static inline void dispatch_know_key(struct dispatch *d, const struct request *r)
{
    if (__builtin_expect(r->keys_n == 1 && !r->blobs, 1))
        *d->known = (struct ks_known){ r->argv[r->cmd->row->keys.first], r->hash, NULL, r->hint };
    else
        *d->known = KS_KNOWN_NONE;
}
