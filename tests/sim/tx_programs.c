/* The programs and steps of simulated transactions, a model of server/gateway/program/. */
#include "tests/sim/excuses.h"
#include "tests/sim/tx_inner.h"

#include "common/memory/alloc.h"

enum { TIMEOUT_MS = 4000 };

/* The bytes of a program, and its state while it runs. A late script begins with its first operation done. */
struct run {
    int program, next;
    account_value last; /* the previous reply */
    int reads;          /* that have been requested */
    int awaited;        /* the shard of the current step, or -1 */
};

struct step {
    int program;
    unsigned operations; /* a bit for each */
    account_value argument;
};

static account_value execute(struct tx_node *n, struct step s)
{
    const struct program *p = tx_history_program(n->t->history, s.program);
    account_value result = 0;
    for (int i = 0; i < p->n; i++) {
        account_value *value = &n->accounts[p->accounts[i]];
        if (!(s.operations >> i & 1))
            continue;
        world_trace(n->t->w, node_host(n->data), "program %d: operation %d on account %d", s.program, i,
                    p->accounts[i]);
        result = *value = tx_history_append(n->t->history, *value, s.program, i, s.argument);
        if (n->changes)
            changes_note_key(n->changes, (uint64_t)p->accounts[i]);
    }
    return result;
}

static void answer(struct tx_node *n, int program, enum program_outcome outcome)
{
    tx_node_output(n, &(struct packet){ .kind = PACKET_OUTCOME, .to = program, .outcome = outcome }, BYTES(""));
}

/* ---- hooks ---- */

static bool admit(void *ctx, struct bytes check, const uint16_t *slots, size_t slots_n, struct buf *ret_refusal)
{
    const struct tx_node *n = ctx;
    return !world_chance(n->t->w, 1);
}

static void run_step(void *ctx, struct bytes request, struct buf *ret_reply)
{
    const struct tx_node *n = ctx;
    struct step s;
    memcpy(&s, request.p, sizeof(s));
    const struct program *p = tx_history_program(n->t->history, s.program);
    for (int i = 0; i < p->n && !n->t->may_lose_writes; i++)
        if ((s.operations >> i & 1) && !tx_step_has_lock(n->machine, account_slot(n, p->accounts[i])))
            world_fail(n->t->w, "tx-not-isolated", "operation %d of program %d runs without its lock", i, s.program);
    account_value result = execute(ctx, s);
    buf_append(ret_reply, bytes_of(&result, sizeof(result)));
}

static void send_batch(const struct tx_node *n, struct tx *tx, const struct program *p, struct run *r)
{
    for (unsigned shard = 0; shard < tx_shards(tx); shard++) {
        struct step s = { .program = r->program };
        for (int i = 0; i < p->n; i++)
            s.operations |= (unsigned)(tx_shard_of(tx, account_slot(n, p->accounts[i])) == (int)shard) << i;
        tx_step(tx, shard, bytes_of(&s, sizeof(s)), true);
    }
    r->next = p->n;
}

/* Every other script reads its accounts before its first write, and a few lock all slots as KEYS does. */
static void send_next(const struct tx_node *n, struct tx *tx, const struct program *p, struct run *r)
{
    bool reads = r->program % 2 && r->next == 0 && r->reads < p->n;
    uint16_t slot = account_slot(n, p->accounts[reads ? r->reads : r->next]);
    r->awaited = tx_shard_of(tx, slot);
    if (r->awaited < 0) {
        bool locks_all = !n->t->p->crew->partial_coverage && (r->program == 4 || r->program == 5);
        tx_lock(tx, locks_all ? NULL : &slot, 1);
        return;
    }
    struct step s = { r->program, reads ? 0 : 1U << r->next++, r->last };
    bool last = r->next == p->n;
    r->reads += reads;
    if (!reads)
        tx_commit(tx);
    tx_step(tx, (unsigned)r->awaited, bytes_of(&s, sizeof(s)), last);
}

static void resume(void *ctx, struct tx *tx)
{
    struct tx_node *n = ctx;
    struct run *r = tx_owner(tx);
    const struct program *p = tx_history_program(n->t->history, r->program);
    if (r->awaited >= 0)
        memcpy(&r->last, tx_reply(tx, (unsigned)r->awaited).p, sizeof(r->last));
    if (r->next < p->n) {
        (p->kind == PROGRAM_BATCH ? send_batch : send_next)(n, tx, p, r);
        return;
    }
    answer(n, r->program, OUTCOME_DONE);
    mem_free(r);
    tx_finish(tx);
}

static void run(void *ctx, struct tx *tx, struct bytes program)
{
    const struct tx_node *n = ctx;
    struct run *r = mem_dup(program.p, program.n);
    world_trace(n->t->w, node_host(n->data), "program %d %s", r->program, tx_owner(tx) ? "begins" : "is recovered");
    mem_free(tx_owner(tx));
    tx_set_owner(tx, r);
    resume(ctx, tx);
}

static void restart(void *ctx, struct tx *tx)
{
    const struct tx_node *n = ctx;
    const struct run *r = tx_owner(tx);
    world_trace(n->t->w, node_host(n->data), "program %d gives its locks back", r->program);
}

static void failed(void *ctx, struct tx *tx, enum tx_failure failure, struct bytes text)
{
    struct tx_node *n = ctx;
    struct run r;
    memcpy(&r, tx_program(tx).p, sizeof(r));
    world_trace(n->t->w, node_host(n->data), "program %d fails: %.*s", r.program, (int)text.n, text.n ? text.p : "");
    struct program *p = tx_history_program(n->t->history, r.program);
    bool yielded =
        n->t->old_percent && failure == TX_STOPPED && memmem(text.p, text.n, "undeclared", strlen("undeclared"));
    if (failure == TX_STOPPED && !yielded)
        world_fail(n->t->w, "tx-script-stopped", "program %d: %.*s", r.program, (int)text.n, text.p);
    p->stopped |= excused(n->t->w, yielded, "a script was stopped at an undeclared key");
    /* REPLICATION FORCE on a former coordinator can bring back a program that has long ended. It has no client. */
    bool is_broken = failure == TX_BROKEN &&
                     !excused(n->t->w, bus_node_key_owner(n->bus, account_key(p->accounts[0])) != n->member,
                              "a former coordinator reported a broken transaction");
    if (failure < TX_STOPPED || is_broken)
        answer(n, r.program, is_broken ? OUTCOME_BROKEN : OUTCOME_REJECTED);
    else if (yielded)
        answer(n, r.program, OUTCOME_YIELDED);
    mem_free(tx_owner(tx));
}

struct tx_hooks tx_programs_hooks(struct tx_node *n)
{
    return (struct tx_hooks){ n, admit, run_step, run, resume, restart, failed };
}

/* ---- requests ---- */

void tx_programs_submit(struct tx_node *n, int program)
{
    const struct program *p = tx_history_program(n->t->history, program);
    struct run r = { .program = program, .awaited = -1 };
    uint16_t slots[OPERATIONS_MAX] = { 0 };
    uint64_t keys[OPERATIONS_MAX] = { 0 };
    for (int i = 0; i < p->n; i++) {
        slots[i] = account_slot(n, p->accounts[i]);
        keys[i] = tx_key(slots[i], bytes_of(&p->accounts[i], sizeof(p->accounts[i])));
    }
    struct tx_request q = { .program = bytes_of(&r, sizeof(r)), .slots = slots, .timeout_ms = TIMEOUT_MS };
    q.slots_n = p->kind < PROGRAM_LATE ? (size_t)p->n : 1;
    q.keys = keys;
    q.keys_n = p->kind == PROGRAM_BATCH && program % 8 ? q.slots_n : 0;
    q.flags = (p->kind >= PROGRAM_SCRIPT ? TX_SCRIPT : 0) | (p->kind == PROGRAM_OPEN ? TX_OPEN : 0);
    if (q.flags && !world_chance(n->t->w, n->t->old_percent))
        q.flags |= TX_LOANS;
    if (p->kind != PROGRAM_PLAIN && p->kind != PROGRAM_LATE) {
        q.tentative = q.flags & TX_SCRIPT;
        tx_set_owner(tx_start(n->machine, &q), mem_dup(&r, sizeof(r)));
        return;
    }
    tx_node_multi(n);
    r.last = execute(n, (struct step){ program, 1U << r.next++ });
    if (p->kind == PROGRAM_PLAIN)
        answer(n, program, OUTCOME_DONE);
    else
        tx_set_owner(tx_start_late(n->machine, &q), mem_dup(&r, sizeof(r)));
    tx_node_exec(n);
}
