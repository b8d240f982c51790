/* The fiber and the rounds of a run (see run.h). */
#include "server/gateway/program/run.h"

#include "common/fiber.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "server/gateway/program/interpreter.h"
#include "server/gateway/program/postponed.h"
#include "server/gateway/program/scheduler.h"
#include "server/gateway/session.h"

enum {
    STACK_BYTES = 1 << 20,        /* Only the pages that are used take memory. */
    SCRIPT_STACK_BYTES = 8 << 20, /* Lua needs as much as on the normal port. */
    SPARE_BYTES = 256 << 20,      /* Stacks must leave address space for allocations, whose failure is fatal. */
    SPARE_FACTOR = 8,
    IDLE_STACKS_MAX = 64,
};

#define REPLY_FAILED BYTES("-ERR The transaction has ended\r\n")

/* ---- fibers, which are reused because creating one takes several system calls ---- */

struct run_stack {
    struct fiber *fiber;
    struct run *run; /* NULL while it is idle */
    struct stack_pool *pool;
    struct run_stack *next;
};

static void stack_main(void *ctx)
{
    struct run_stack *stack = ctx;
    while (stack->run) {
        interpret_program(stack->run);
        stack->run = NULL;
        fiber_rest(stack->fiber);
    }
}

static struct run_stack *pop_idle(struct stack_pool *pool)
{
    struct run_stack *stack = pool->idle;
    pool->idle = stack->next;
    pool->idle_n--;
    return stack;
}

/* The first stacks of each size leave less spare space, so that some requests still run near the limit. */
static bool take_stack(struct run *r)
{
    bool is_script = r->tx && tx_is_script(r->tx);
    struct stack_pool *pool = is_script ? &r->programs->script_stacks : &r->programs->stacks;
    struct run_stack *stack = pool->idle ? pop_idle(pool) : mem_zalloc(sizeof(*stack));
    size_t bytes = is_script ? SCRIPT_STACK_BYTES : STACK_BYTES;
    if (!stack->fiber)
        stack->fiber = fiber_try_new(bytes, least(SPARE_FACTOR * bytes * pool->busy_n, SPARE_BYTES), stack_main, stack);
    if (!stack->fiber) {
        mem_free(stack);
        return false;
    }
    pool->busy_n++;
    stack->pool = pool;
    stack->run = r;
    r->stack = stack;
    return true;
}

static void trim_stacks(struct stack_pool *pool, unsigned kept)
{
    while (pool->idle_n > kept) {
        struct run_stack *stack = pop_idle(pool);
        (void)fiber_resume(stack->fiber);
        fiber_free(stack->fiber);
        mem_free(stack);
    }
}

static void return_stack(struct run_stack *stack)
{
    struct stack_pool *pool = stack->pool;
    stack->next = pool->idle;
    pool->idle = stack;
    pool->idle_n++;
    pool->busy_n--;
    trim_stacks(pool, IDLE_STACKS_MAX);
}

void run_free_stacks(struct programs *p)
{
    trim_stacks(&p->stacks, 0);
    trim_stacks(&p->script_stacks, 0);
}

void run_resume(struct run *r)
{
    list_remove(&r->in_ready);
    if (!r->stack && r->outcome == RUN_OK && !take_stack(r)) {
        scheduler_lacks_stack(r);
        return;
    }
    if (r->stack) { /* A run that has failed before its start needs none. */
        (void)fiber_resume(r->stack->fiber);
        if (r->stack->run)
            return;
        return_stack(r->stack);
        if (!list_empty(&r->programs->stackless))
            list_push_back(&r->programs->ready, list_pop_front(&r->programs->stackless));
    }
    scheduler_run_ended(r);
}

void run_wait(struct run *r)
{
    fiber_rest(r->stack->fiber);
}

void run_yield(struct run *r)
{
    if (r->outcome != RUN_OK)
        return;
    list_push_back(&r->programs->ready, &r->in_ready);
    run_wait(r);
}

/* ---- lifetime ---- */

struct run *run_new(struct programs *p)
{
    struct run *r = mem_zalloc(sizeof(*r));
    r->programs = p;
    r->node = p->node;
    r->program = r->error = r->slots = r->messages = r->deferred_checks = BUF_INIT(BUF_UNLIMITED);
    list_init(&r->tasks);
    list_init(&r->followers);
    return r;
}

void run_free(struct run *r)
{
    for (unsigned i = 0; i < r->shards_n; i++) {
        buf_done(&r->shards[i].step);
        buf_done(&r->shards[i].targets);
    }
    reading_free(r->reads);
    mem_free(r->shards);
    buf_done(&r->program);
    buf_done(&r->error);
    buf_done(&r->slots);
    buf_done(&r->messages);
    buf_done(&r->deferred_checks);
    arena_done(&r->arena);
    mem_free(r);
}

void run_fail(struct run *r, enum run_outcome outcome)
{
    if (r->outcome == RUN_OK)
        r->outcome = outcome;
}

/* ---- locks ---- */

unsigned run_shard_of(struct run *r, unsigned slot)
{
    if (r->outcome != RUN_OK)
        return RUN_COORDINATOR;
    int shard = r->reads ? reading_shard_of(r->reads, slot) : tx_shard_of(r->tx, slot);
    if (shard >= 0)
        return (unsigned)shard;
    run_fail(r, r->reads ? RUN_CONFLICT : RUN_LOST);
    return RUN_COORDINATOR;
}

enum pattern_reach run_patterns(const struct run *r, const struct instruction *in)
{
    return r->reads || r->version >= 2 ? instruction_patterns(in->cmd, in->argc, in->argv) : PATTERNS_NONE;
}

static bool needs_all_slots(const struct run *r, const struct instruction *in)
{
    return instruction_needs_all_shards(in->cmd) || run_patterns(r, in) == PATTERNS_ANY_SLOT;
}

bool run_has_locks(const struct run *r, const struct instruction *in)
{
    if (r->outcome != RUN_OK || (r->flags & TASK_ALL_SLOTS))
        return true;
    for (int i = 0; i < in->keys_n; i++)
        if (tx_shard_of(r->tx, in->keys[i].slot) < 0)
            return false;
    return !needs_all_slots(r, in);
}

void run_lock(struct run *r, const struct instruction *instructions, size_t n)
{
    if (r->outcome != RUN_OK)
        return;
    struct buf slots = BUF_INIT(BUF_UNLIMITED);
    for (const struct instruction *in = instructions; in < instructions + n; in++) {
        for (int i = 0; i < in->keys_n; i++)
            slot_list_add(&slots, in->keys[i].slot);
        if (needs_all_slots(r, in))
            r->flags |= TASK_ALL_SLOTS;
    }
    tx_lock(r->tx, r->flags & TASK_ALL_SLOTS ? NULL : slot_list_items(&slots), slot_list_size(&slots));
    buf_done(&slots);
    run_wait(r);
}

/* ---- rounds ---- */

static struct run_shard *shard_at(struct run *r, unsigned shard)
{
    if (shard >= r->shards_n)
        r->shards = mem_realloc(r->shards, (shard + 1) * sizeof(*r->shards));
    while (shard >= r->shards_n)
        r->shards[r->shards_n++] = (struct run_shard){ .step.max = BUF_UNLIMITED, .targets.max = BUF_UNLIMITED };
    return &r->shards[shard];
}

/* Each task has its own copy of the identity, so the address stands for the task. */
static bool same_context(const struct step_context *a, const struct step_context *b)
{
    return a->identity.p == b->identity.p && a->db == b->db && a->resp == b->resp && a->flags == b->flags;
}

void run_queue(struct run *r, unsigned shard, enum op_kind kind, int argc, const struct bytes *argv, struct bytes data,
               struct bytes *ret_reply)
{
    if (ret_reply)
        *ret_reply = REPLY_FAILED;
    if (r->outcome != RUN_OK)
        return;
    struct run_shard *s = shard_at(r, shard);
    bool is_first = !s->step.n;
    if (is_first || !same_context(&s->context, &r->context)) {
        s->context = r->context;
        encode_number(&s->step, OP_CONTEXT);
        step_context_encode(&s->step, &s->context);
    }
    if (is_first && r->postpones)
        run_queue_data(r, shard, OP_KEEP_EVENTS, BYTES(""), NULL);
    size_t before = s->step.n;
    encode_number(&s->step, kind);
    encode_strings(&s->step, argc, argv);
    encode_string(&s->step, data);
    r->queued_bytes += s->step.n - before;
    (void)buf_append(&s->targets, bytes_of((const void *)&ret_reply, sizeof(struct bytes *)));
}

void run_queue_data(struct run *r, unsigned shard, enum op_kind kind, struct bytes data, struct bytes *ret_reply)
{
    run_queue(r, shard, kind, 1, &BYTES("PING"), data, ret_reply);
}

bool run_take_replies(struct run *r, unsigned shard, struct bytes replies)
{
    struct run_shard *s = shard_at(r, shard);
    struct decoder d = { .rest = replies };
    struct bytes **targets = (struct bytes **)(void *)s->targets.p;
    for (size_t i = 0; i < s->targets.n / sizeof(struct bytes *); i++) {
        struct bytes reply = decode_string(&d);
        if (targets[i] && !d.failed)
            *targets[i] = reply;
    }
    if (r->postpones)
        postpone_events(r, shard, d.rest);
    buf_clear(&s->step);
    buf_clear(&s->targets);
    return !d.failed;
}

static void exchange_steps(struct run *r, bool last)
{
    bool any = false;
    if (r->has_written)
        tx_commit(r->tx);
    for (unsigned i = 0; i < r->shards_n; i++) {
        if (!r->shards[i].step.n)
            continue;
        tx_step(r->tx, i, buf_bytes(&r->shards[i].step), last);
        any = true;
    }
    if (any)
        run_wait(r);
    for (unsigned i = 0; i < r->shards_n && r->outcome == RUN_OK; i++) {
        if (!r->shards[i].step.n)
            continue;
        struct bytes replies = tx_reply(r->tx, i);
        if (!run_take_replies(r, i, last ? replies : arena_copy(&r->arena, replies)))
            run_fail(r, RUN_LOST);
    }
}

void run_drop_replies(struct run *r)
{
    arena_done(&r->arena);
    if (r->reads)
        reading_drop_replies(r->reads);
}

static void flush(struct run *r, bool last)
{
    if (r->outcome != RUN_OK)
        return;
    r->queued_bytes = 0;
    if (r->reads)
        reading_exchange(r->reads, last);
    else
        exchange_steps(r, last);
}

void run_flush(struct run *r)
{
    flush(r, false);
}

void run_report_progress(struct run *r)
{
    LIST_EACH(&r->tasks, at)
        if (LIST_ITEM(at, struct task, in_queue)->session)
            gateway_session_progress(LIST_ITEM(at, struct task, in_queue)->session);
}

/* The limit grows with the program, so that a large one needs only a few more rounds. */
void run_flush_if_large(struct run *r)
{
    enum { QUEUED_MIN = 1 << 20, ROUNDS_MAX = 32 };
    if (r->queued_bytes < QUEUED_MIN || r->outcome != RUN_OK || !r->tx || r->version < 2 ||
        r->queued_bytes < tx_program(r->tx).n / ROUNDS_MAX)
        return;
    run_flush(r);
    if (r->outcome == RUN_OK && !tx_is_script(r->tx))
        run_report_progress(r);
}

void run_flush_last(struct run *r)
{
    flush(r, true);
}

struct bytes run_ask(struct run *r, unsigned shard, enum op_kind kind, const struct instruction *in)
{
    struct bytes reply;
    run_queue(r, shard, kind, in->argc, in->argv, BYTES(""), &reply);
    run_flush(r);
    return reply;
}
