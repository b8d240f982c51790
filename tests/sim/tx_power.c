/* Transactions across shards under power failures, with gateway-sync-transactions.
 *
 * The shards are a model: each is one transaction machine with a log, of which a power failure keeps the synced part
 * and any amount of the rest. That is also what a strong shard has after it has resumed with its best disk. Messages
 * are delayed, reordered, lost and repeated. In a quarter of the runs, no sync ever finishes instead, and only
 * pipelines and scripts within one shard run. */
#include "cluster/gateway/tx.h"
#include "common/list.h"
#include "common/memory/alloc.h"
#include "tests/sim/run.h"
#include "tests/sim/tx_history.h"

enum { SHARDS = 3, FAULTS_MS = 2000, END_MS = 120 * 1000, STRAY_MS = 300, PROMPT_MS = 80 };

struct block { /* one MULTI in the log */
    size_t records_end;
    account_value accounts[ACCOUNTS];
};

struct shard {
    struct model *m;
    struct tx_machine *machine; /* NULL while it is down */
    struct buf blocks, records;
    account_value accounts[ACCOUNTS];
    bool in_multi;
    int64_t synced, syncing; /* numbers of blocks */
    msec_t synced_at;        /* 0 unless a sync is running */
    msec_t boot_at;
};

struct message {
    struct list_node in_flight;
    int from, to;
    msec_t arrives_at;
    size_t n;
    char bytes[];
};

struct model {
    struct world *w;
    struct tx_history *history;
    struct shard shards[SHARDS];
    struct list in_flight;
    msec_t now, sync_max_ms;
    bool is_hung, is_rough, has_loans;
    int unanswered;
};

/* The bytes of a program, and its state while it runs. */
struct run {
    int program, next, awaited;
    account_value last;
};

struct step {
    int program;
    unsigned operations; /* a bit for each */
    account_value argument;
};

static int any_below(struct model *m, int n)
{
    return (int)world_between(m->w, 0, (uint64_t)n - 1);
}

static uint16_t slot_of(int account)
{
    return (uint16_t)account_key(account);
}

static struct shard *owner_of(struct model *m, unsigned slot)
{
    return &m->shards[slot % SHARDS];
}

static struct tx_peer peer_of(int shard)
{
    return (struct tx_peer){ { (char)(1 + shard) } };
}

/* ---- the host of the machine ---- */

static msec_t wall(void *ctx)
{
    return ((struct shard *)ctx)->m->now;
}

static enum tx_location locate(void *ctx, unsigned slot, struct tx_peer *ret_remote)
{
    if (owner_of(((struct shard *)ctx)->m, slot) == ctx)
        return TX_HERE;
    *ret_remote = peer_of((int)slot % SHARDS);
    return TX_REMOTE;
}

static enum tx_service service(void *ctx, unsigned slot)
{
    return owner_of(((struct shard *)ctx)->m, slot) == ctx ? TX_SERVED : TX_NOT_SERVED;
}

static const char *obstacle(void *ctx, bool checks_gates)
{
    return NULL;
}

static void transmit(struct shard *from, const struct tx_peer *to, struct bytes bytes, msec_t delay_ms)
{
    struct model *m = from->m;
    struct message *p = mem_alloc(sizeof(*p) + bytes.n);
    *p = (struct message){ .from = (int)(from - m->shards), to->id[0] - 1, m->now + delay_ms, bytes.n };
    memcpy(p->bytes, bytes.p, bytes.n);
    list_push_back(&m->in_flight, &p->in_flight);
}

static void send_to(void *ctx, const struct tx_peer *to, struct bytes message)
{
    struct model *m = ((struct shard *)ctx)->m;
    bool is_rough = m->is_rough && m->now < FAULTS_MS;
    if (!is_rough || !world_chance(m->w, 3))
        transmit(ctx, to, message, m->is_hung ? 1 : 1 + any_below(m, 4));
    if (is_rough && world_chance(m->w, 30))
        transmit(ctx, to, message, any_below(m, STRAY_MS));
}

static void multi(void *ctx, msec_t time)
{
    ((struct shard *)ctx)->in_multi = true;
}

static void exec(void *ctx)
{
    struct shard *s = ctx;
    struct block b = { s->records.n };
    memcpy(b.accounts, s->accounts, sizeof(b.accounts));
    buf_append(&s->blocks, bytes_of(&b, sizeof(b)));
    s->in_multi = false;
}

static void record(void *ctx, struct bytes r)
{
    struct shard *s = ctx;
    buf_append(&s->records, r);
    if (!s->in_multi)
        exec(s);
}

static bool set_locked(void *ctx, const uint16_t *slots, size_t n, bool locked)
{
    return false;
}

/* The machine warns only about loans. */
static void warn(void *ctx, const char *text)
{
    ((struct shard *)ctx)->m->has_loans = true;
}

static bool syncs(void *ctx)
{
    return true;
}

static int64_t position(void *ctx)
{
    return (int64_t)(((struct shard *)ctx)->blocks.n / sizeof(struct block));
}

static bool has_synced(void *ctx, int64_t blocks)
{
    return ((struct shard *)ctx)->synced >= blocks;
}

/* ---- programs ---- */

static account_value execute(struct shard *s, struct step step)
{
    const struct program *p = tx_history_program(s->m->history, step.program);
    account_value result = 0;
    for (int i = 0; i < p->n; i++) {
        account_value *value = &s->accounts[p->accounts[i]];
        if (step.operations >> i & 1)
            result = *value = tx_history_append(s->m->history, *value, step.program, i, step.argument);
    }
    return result;
}

static bool admit(void *ctx, struct bytes check, const uint16_t *slots, size_t slots_n, struct buf *ret_refusal)
{
    return true;
}

static void run_step(void *ctx, struct bytes request, struct buf *ret_reply)
{
    struct step step;
    memcpy(&step, request.p, sizeof(step));
    account_value result = execute(ctx, step);
    buf_append(ret_reply, bytes_of(&result, sizeof(result)));
}

static void send_batch(struct tx *tx, const struct program *p, struct run *r)
{
    for (unsigned shard = 0; shard < tx_shards(tx); shard++) {
        struct step step = { .program = r->program };
        for (int i = 0; i < p->n; i++)
            step.operations |= (unsigned)(tx_shard_of(tx, slot_of(p->accounts[i])) == (int)shard) << i;
        tx_step(tx, shard, bytes_of(&step, sizeof(step)), true);
    }
    r->next = p->n;
}

static void send_next(struct tx *tx, const struct program *p, struct run *r)
{
    uint16_t slot = slot_of(p->accounts[r->next]);
    tx_use(tx, slot);
    r->awaited = tx_shard_of(tx, slot);
    if (r->awaited < 0) {
        tx_lock(tx, &slot, 1);
        return;
    }
    struct step step = { r->program, 1U << r->next++, r->last };
    tx_commit(tx);
    tx_step(tx, (unsigned)r->awaited, bytes_of(&step, sizeof(step)), r->next == p->n);
}

static void resume(void *ctx, struct tx *tx)
{
    struct model *m = ((struct shard *)ctx)->m;
    struct run *r = tx_owner(tx);
    const struct program *p = tx_history_program(m->history, r->program);
    if (r->awaited >= 0)
        memcpy(&r->last, tx_reply(tx, (unsigned)r->awaited).p, sizeof(r->last));
    if (r->next < p->n) {
        (p->kind == PROGRAM_BATCH ? send_batch : send_next)(tx, p, r);
        return;
    }
    m->unanswered--;
    mem_free(r);
    tx_finish(tx);
}

static void run(void *ctx, struct tx *tx, struct bytes program)
{
    mem_free(tx_owner(tx));
    tx_set_owner(tx, mem_dup(program.p, program.n));
    resume(ctx, tx);
}

static void restart(void *ctx, struct tx *tx)
{
}

static void failed(void *ctx, struct tx *tx, enum tx_failure failure, struct bytes text)
{
    struct shard *s = ctx;
    mem_free(tx_owner(tx));
    if (failure == TX_STOPPED || tx_stats(s->machine)->broken)
        world_fail(s->m->w, "power-tx-broken", "a transaction fails: %.*s", (int)text.n, text.p);
}

/* Scripts often stay in their shard, at least at first. */
static struct program any_program(struct model *m)
{
    struct program p = { .kind = (enum program_kind)any_below(m, PROGRAM_KINDS) };
    p.n = p.kind == PROGRAM_PLAIN ? 1 : 2 + any_below(m, OPERATIONS_MAX - 1);
    p.stopped = p.kind == PROGRAM_BATCH && (m->is_hung || world_chance(m->w, 30)); /* a pipeline */
    int at_home = m->is_hung && !p.stopped ? p.n : any_below(m, p.n + 1);
    for (int i = 0; i < p.n; i++) {
        do
            p.accounts[i] = any_below(m, ACCOUNTS);
        while (i < at_home && owner_of(m, slot_of(p.accounts[i])) != owner_of(m, slot_of(p.accounts[0])));
    }
    return p;
}

static bool may_write_at_once(const struct shard *s, const struct program *p)
{
    uint16_t slot = slot_of(p->accounts[0]);
    return !tx_is_locked(s->machine, slot) ||
           (p->kind == PROGRAM_PLAIN && !tx_key_is_locked(s->machine, slot, bytes_of(p->accounts, sizeof(int))));
}

static void submit(struct model *m)
{
    const struct program p = any_program(m);
    struct shard *s = owner_of(m, slot_of(p.accounts[0]));
    bool writes_at_once = p.kind == PROGRAM_PLAIN || p.kind == PROGRAM_LATE;
    if (!s->machine || (writes_at_once && !may_write_at_once(s, &p)))
        return;
    struct run r = { .program = tx_history_add(m->history, p), .awaited = -1 };
    if (r.program < 0)
        return;
    uint16_t slots[OPERATIONS_MAX] = { 0 };
    uint64_t keys[OPERATIONS_MAX] = { 0 };
    for (int i = 0; i < p.n; i++) {
        slots[i] = slot_of(p.accounts[i]);
        keys[i] = tx_key(slots[i], bytes_of(&p.accounts[i], sizeof(int)));
    }
    struct tx_request q = { .program = bytes_of(&r, sizeof(r)), .slots = slots, .keys = keys, .timeout_ms = 4000 };
    q.slots_n = p.kind < PROGRAM_LATE ? (size_t)p.n : 1;
    q.keys_n = p.kind < PROGRAM_LATE ? q.slots_n : 0;
    q.flags = (p.kind >= PROGRAM_SCRIPT ? TX_SCRIPT | TX_LOANS : 0) | (p.kind == PROGRAM_OPEN ? TX_OPEN : 0) |
              (p.stopped ? TX_UNSYNCED : 0);
    q.is_first_idle = p.kind == PROGRAM_OPEN;
    q.tentative = !writes_at_once && (q.flags & TX_SCRIPT);
    m->unanswered += p.kind != PROGRAM_PLAIN;
    if (!writes_at_once) {
        (void)tx_start(s->machine, &q);
        return;
    }
    multi(s, 0);
    r.last = execute(s, (struct step){ r.program, 1U << r.next++ });
    if (p.kind == PROGRAM_LATE)
        (void)tx_start_late(s->machine, &q);
    exec(s);
}

/* ---- machines and disks ---- */

static void boot(struct shard *s)
{
    const struct tx_host host = { s, wall, locate, service, obstacle, send_to, record, multi, exec, set_locked, warn,
                                  .syncs = syncs, .position = position, .has_synced = has_synced };
    const struct tx_hooks hooks = { s, admit, run_step, run, resume, restart, failed };
    s->machine = tx_machine_new(&host, &hooks, prng_u64(world_prng(s->m->w)));
    if (!tx_replay(s->machine, buf_bytes(&s->records)))
        world_fail(s->m->w, "power-bad-ledger", "a prefix of the log does not apply");
    tx_run(s->machine, TX_SERVING, s->m->now);
}

static void crash(struct shard *s, bool loses_power)
{
    struct model *m = s->m;
    tx_machine_free(s->machine);
    s->machine = NULL;
    s->synced_at = 0;
    s->boot_at = m->now + 1 + any_below(m, 100);
    if (!loses_power)
        return;
    s->synced += world_chance(m->w, 50) ? any_below(m, (int)(position(s) - s->synced) + 1) : 0;
    struct block last = { 0 };
    s->blocks.n = (size_t)s->synced * sizeof(last);
    if (s->synced)
        memcpy(&last, s->blocks.p + s->blocks.n - sizeof(last), sizeof(last));
    s->records.n = last.records_end;
    memcpy(s->accounts, last.accounts, sizeof(s->accounts));
}

static void turn(struct shard *s)
{
    struct model *m = s->m;
    if (!s->machine && m->now >= s->boot_at)
        boot(s);
    if (!s->machine)
        return;
    if (s->synced_at && m->now >= s->synced_at) {
        s->synced = s->syncing;
        s->synced_at = 0;
    }
    if (m->now >= tx_deadline(s->machine))
        tx_run(s->machine, TX_SERVING, m->now);
    if (m->is_hung && tx_stats(s->machine)->sync_waits)
        world_fail(m->w, "power-needless-wait", "a pipeline or a script within one shard waits for a sync");
    if (!s->synced_at && tx_awaits_sync(s->machine)) {
        s->syncing = position(s);
        s->synced_at = m->now + 1 + any_below(m, (int)m->sync_max_ms);
    }
}

static void deliver(struct model *m)
{
    LIST_EACH_SAFE(&m->in_flight, at) {
        struct message *p = LIST_ITEM(at, struct message, in_flight);
        const struct tx_peer from = peer_of(p->from), to = peer_of(p->to);
        if (p->arrives_at > m->now)
            continue;
        if (m->shards[p->to].machine)
            tx_received(m->shards[p->to].machine, &from, bytes_of(p->bytes, p->n));
        else if (m->shards[p->from].machine)
            tx_link_lost(m->shards[p->from].machine, &to, NULL);
        list_remove(at);
        mem_free(p);
    }
}

/* ---- a run ---- */

static void act(struct model *m)
{
    if (m->is_hung && m->now % PROMPT_MS == 0 && m->unanswered)
        world_fail(m->w, "power-needless-wait", "a pipeline or a script within one shard has not finished");
    if (m->is_hung ? m->now % PROMPT_MS == 0 : world_chance(m->w, 3))
        submit(m);
    if (m->is_hung || any_below(m, 150))
        return;
    int victims = 1 + any_below(m, (1 << SHARDS) - 1);
    for (int i = 0; i < SHARDS; i++)
        if (victims >> i & 1)
            crash(&m->shards[i], world_chance(m->w, 80));
}

static bool is_busy(const struct model *m)
{
    bool busy = !list_empty(&m->in_flight);
    for (const struct shard *s = m->shards; s < m->shards + SHARDS; s++)
        busy |= !s->machine || tx_deadline(s->machine) != INT64_MAX;
    return busy;
}

void run_power_failures(uint64_t seed)
{
    struct model m = { .w = world_new(seed), .is_hung = seed % 4 == 0 };
    m.history = tx_history_new(m.w);
    m.is_rough = !m.is_hung && world_chance(m.w, 50);
    m.sync_max_ms = (msec_t)2 << 2 * any_below(&m, 3);
    list_init(&m.in_flight);
    for (int i = 0; i < SHARDS; i++)
        m.shards[i] = (struct shard){ &m, .blocks = BUF_INIT(BUF_UNLIMITED), .records = BUF_INIT(BUF_UNLIMITED) };
    for (m.now = 1; m.now < FAULTS_MS || is_busy(&m); m.now++) {
        deliver(&m);
        for (int i = 0; i < SHARDS; i++)
            turn(&m.shards[i]);
        if (m.now < FAULTS_MS)
            act(&m);
        if (m.now > END_MS)
            world_fail(m.w, "power-tx-never-ends", "a shard still has a transaction or a record");
    }
    account_value final[ACCOUNTS];
    for (int a = 0; a < ACCOUNTS; a++)
        final[a] = owner_of(&m, slot_of(a))->accounts[a];
    (void)(m.has_loans ? tx_history_check_outcomes : tx_history_check)(m.history, final);
    for (struct shard *s = m.shards; s < m.shards + SHARDS; s++) {
        tx_machine_free(s->machine);
        buf_done(&s->blocks);
        buf_done(&s->records);
    }
    tx_history_free(m.history);
    world_free(m.w);
}
