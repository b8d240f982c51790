/* Requests that run scripts, and such commands of an append-only file: on a stack of their own, so that a long one can
 * rest while others are told to wait. See dispatch.h and common/fiber.h.
 *
 *     idle -- dispatch_run_aside --> runs -- ends --> idle
 *                                    |  ^
 *                      dispatch_rest v  | dispatch_go_on, once a turn
 *                                   rests     (gates answer -BUSY; nothing else changes the data)
 *
 * To a request that rests the world stands still: the call that it is in, its time and its memory are put away, and are
 * there again when it goes on. Replication and the cluster bus keep running, so whatever they would change in the data
 * must check dispatch_is_busy and wait for after_script in phases.c. */
#include "common/memory/alloc.h"
#include "common/fiber.h"
#include "server/clients/clients.h"
#include "server/request/dispatch_inner.h"
#include "server/base/kept.h"
#include "server/clients/multi.h"
#include "server/base/parts.h"
#include "server/request/scripting.h"

enum { STACK_BYTES = 8 << 20 }; /* only what is used takes memory: values nest, and sanitizers need more */

struct aside {
    struct dispatch *dispatch;
    struct fiber *fiber; /* mapped at startup, because clients may use up the address space later */
    struct request request;
    struct kept *kept; /* its arguments */
    int slot;
    void (*handler)(struct call *); /* from the gateway; NULL for the command's own */
    unsigned loading; /* enum call_flags of a command of the append-only file; 0: a client's request */
    enum { ASIDE_IDLE, ASIDE_RUNS, ASIDE_RESTS, ASIDE_QUITS } state;
    struct arena arena;
    struct list streams; /* masters' clients that wait until it has ended */
    struct {             /* of dispatch, while it rests */
        struct call *current;
        struct client *scripted_for;
        int frozen, slot;
        uint64_t inner_errors;
        struct process_thread before;
        msec_t now;
    } away;
};

static void run(void *ctx)
{
    struct aside *a = ctx;
    while (a->state != ASIDE_QUITS) {
        struct request *r = &a->request;
        if (a->loading)
            dispatch_call(a->dispatch, r->client, r->cmd, (int)r->argc, r->argv, NULL, a->loading);
        else if (a->handler)
            dispatch_call_planned(a->dispatch, r, a->handler);
        else
            dispatch_call_plain(a->dispatch, r, a->slot);
        a->state = ASIDE_IDLE;
        fiber_rest(a->fiber);
    }
}

struct aside *aside_new(struct dispatch *d)
{
    struct aside *a = mem_zalloc(sizeof(*a));
    a->dispatch = d;
    a->fiber = fiber_new(STACK_BYTES, run, a);
    arena_init(&a->arena);
    list_init(&a->streams);
    return a;
}

void aside_free(struct aside *a)
{
    if (!a)
        return;
    ASSERT(a->state == ASIDE_IDLE); /* dispatch_end_aside */
    a->state = ASIDE_QUITS;
    (void)fiber_resume(a->fiber);
    fiber_free(a->fiber);
    arena_done(&a->arena);
    mem_free(a);
}

bool dispatch_takes_long(const struct request *r)
{
    return !command_is_exec(r->cmd) || (multi_needs(r->client).flags & CMD_SCRIPT);
}

/* ---- putting away what belongs to it, and back ---- */

static void put_away(struct aside *a)
{
    struct dispatch *d = a->dispatch;
    a->away.current = d->current;
    a->away.scripted_for = d->scripted_for;
    a->away.frozen = d->frozen;
    a->away.slot = d->slot;
    a->away.inner_errors = d->inner_errors;
    a->away.before = d->before;
    a->away.now = ks_now(d->ks);
    d->current = NULL;
    d->scripted_for = NULL;
    d->frozen = 0;
    d->slot = -1;
    d->wall_us = 0; /* the clock is set anew */
    if (a->loading)
        ks_set_expire_blind(d->ks, false);
}

static void put_back(struct aside *a)
{
    struct dispatch *d = a->dispatch;
    d->current = a->away.current;
    d->scripted_for = a->away.scripted_for;
    d->frozen = a->away.frozen;
    d->slot = a->away.slot;
    d->inner_errors = a->away.inner_errors;
    d->before = a->away.before;
    ks_set_now(d->ks, a->away.now);
    if (a->loading)
        ks_set_expire_blind(d->ks, true);
    dispatch_retarget(d);
}

/* ---- running ---- */

static void finish(struct aside *a)
{
    struct dispatch *d = a->dispatch;
    struct client *client = a->request.client;
    if (!a->loading)
        dispatch_end_request(d, &a->request);
    kept_free(a->kept);
    a->kept = NULL;
    arena_reset(&a->arena);
    if (!a->loading && !client_has_peer(client))
        client_closed(client, 0);
}

/* Until it ends or rests. */
static void advance(struct aside *a)
{
    struct dispatch *d = a->dispatch;
    *d->known = KS_KNOWN_NONE;
    d->ticks = 0;
    d->call_arena = &a->arena;
    (void)fiber_resume(a->fiber);
    d->call_arena = &d->scratch;
    *d->known = KS_KNOWN_NONE;
    d->ticks = 0;
}

/* False: it rests. */
static bool begin(struct aside *a, const struct request *r)
{
    ASSERT(a->state == ASIDE_IDLE);
    a->kept = kept_new((int)r->argc, r->argv, r->blobs);
    a->request = *r;
    a->request.argv = a->kept->argv;
    a->request.blobs = a->kept->blobs;
    a->request.name_at = 0;
    a->state = ASIDE_RUNS;
    advance(a);
    if (a->state == ASIDE_IDLE) {
        finish(a);
        return true;
    }
    node_set_gate(a->dispatch->node, GATE_BUSY, true);
    return false;
}

void dispatch_run_aside(struct dispatch *d, const struct request *r, int slot, void (*handler)(struct call *))
{
    d->aside->handler = handler;
    d->aside->slot = slot;
    d->aside->loading = 0;
    if (!begin(d->aside, r))
        wait_hold(r->client);
}

bool dispatch_call_aside(struct dispatch *d, struct client *client, struct command_entry *cmd, int argc,
                         struct bytes *argv, unsigned flags)
{
    if (d->aside->state != ASIDE_IDLE) { /* DEBUG LOADAOF in a transaction with scripts */
        dispatch_call(d, client, cmd, argc, argv, NULL, flags);
        return true;
    }
    struct request r = { .client = client, .cmd = cmd, .argv = argv, .argc = (uint32_t)argc };
    d->aside->loading = flags;
    return begin(d->aside, &r);
}

bool dispatch_rest(struct dispatch *d)
{
    struct aside *a = d->aside;
    if (a->state != ASIDE_RUNS)
        return false; /* of a master's stream: it is obeyed at once */
    put_away(a);
    a->state = ASIDE_RESTS;
    fiber_rest(a->fiber);
    a->state = ASIDE_RUNS;
    put_back(a);
    return true;
}

bool dispatch_is_busy(const struct dispatch *d)
{
    return d->aside->state == ASIDE_RESTS;
}

bool dispatch_keeps(const struct dispatch *d, const struct client *client)
{
    return dispatch_is_busy(d) && d->aside->request.client == client;
}

void dispatch_go_on(struct dispatch *d)
{
    struct aside *a = d->aside;
    ASSERT(a->state == ASIDE_RESTS);
    struct client *client = a->request.client;
    advance(a);
    if (a->state == ASIDE_RESTS)
        return;
    node_set_gate(d->node, GATE_BUSY, false);
    if (a->loading)
        ks_set_expire_blind(d->ks, false);
    else if (!(client->flags & CLIENT_BLOCKED)) /* Otherwise the script continues in a transaction across shards. */
        wait_end(client);
    finish(a);
    wait_end_queue(&a->streams);
}

void dispatch_hold_stream(struct dispatch *d, const struct request *r)
{
    if (!(r->client->flags & (CLIENT_HELD | CLIENT_STASHING)))
        wait_in_queue(r->client, &d->aside->streams);
}
