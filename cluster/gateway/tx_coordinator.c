/* The coordinator of a transaction: its attempts to lock, BEGIN, END and recovery. tx_inner.h has the state diagram.
 *
 * The functions that programs call only change the state and wake the transaction. tx_coordinator_advance does the
 * rest. */
#include "cluster/gateway/tx_inner.h"

#include "common/assert.h"
#include "common/memory/alloc.h"

enum {
    ADMITTED_MAX = 1024,
    BACKOFF_MAX_MS = 64,
    BACKOFF_SLOTS_PER_MS = 32, /* Many restarted scripts can wait for all slots, and each attempt looks them up. */
    PROMPT_RECOVERIES = 3,
    RECOVERY_DELAY_MAX_MS = 60000,
    /* Transactions with TX_UNSYNCED have this bit of the term inverted. Their RELEASE leaves before a sync, so it must
     * not report the end of the others. */
    UNSYNCED_TERM = 2,
};

/* ---- creating and freeing ---- */

void tx_wake(struct tx *tx)
{
    if (!list_linked(&tx->in_ready))
        list_push_back(&tx->machine->ready, &tx->in_ready);
}

static void enter(struct tx *tx, enum tx_state state)
{
    tx->state = state;
    tx_wake(tx);
}

static void move_to(struct list *list, struct tx *tx, enum tx_state state)
{
    list_remove(&tx->in_all);
    list_push_back(list, &tx->in_all);
    enter(tx, state);
}

static void admit(struct tx *tx, enum tx_state state)
{
    tx->machine->admitted_n += !tx->admitted;
    tx->admitted = true;
    move_to(&tx->machine->active, tx, state);
}

static void give_up_admission(struct tx *tx)
{
    struct tx_machine *m = tx->machine;
    m->admitted_n -= tx->admitted;
    tx->admitted = false;
    if (m->admitted_n < ADMITTED_MAX && !list_empty(&m->queued)) {
        struct tx *next = LIST_ITEM(list_first(&m->queued), struct tx, in_all);
        admit(next, next->state == TX_QUEUED ? TX_RESTING : next->state);
    }
}

static struct tx *create(struct tx_machine *m)
{
    struct tx *tx = mem_zalloc(sizeof(*tx));
    tx->machine = m;
    tx->program = tx->check = tx->first_shards = BUF_INIT(BUF_UNLIMITED);
    list_init(&tx->calls);
    return tx;
}

static struct tx *create_from(struct tx_machine *m, const struct tx_request *q)
{
    ASSERT(q->slots_n > 0);
    ASSERT(!q->keys_n || !(q->flags & (TX_OPEN | TX_ALL_SLOTS)));
    struct tx *tx = create(m);
    tx->flags = q->flags;
    tx->coordinator_slot = q->slots[0];
    tx->owner = q->owner;
    tx->timeout_ms = q->timeout_ms;
    tx->rank = (struct tx_rank){ TX_LEVEL_UNSTARTED, (uint64_t)m->host.wall(m->host.ctx), ++m->last_tie };
    tx->declared = tx_slots_of(q->flags & TX_ALL_SLOTS ? NULL : q->slots, q->slots_n);
    tx->keys = tx_keys_of(q->keys, q->keys_n);
    if (q->flags & TX_OPEN)
        tx_slots_add(&tx->declared, (struct tx_slots){ &(uint16_t){ 0 }, 1 });
    (void)buf_append(&tx->program, q->program);
    (void)buf_append(&tx->check, q->check);
    if ((q->flags & (TX_SCRIPT | TX_ALL_SLOTS)) == TX_SCRIPT && tx_syncs(m))
        tx->idle = TX_IDLE_SLOT_0 | TX_IDLE_COORDINATOR_SLOT;
    for (size_t i = q->is_first_idle; tx->idle && i < q->slots_n; i++)
        tx_use(tx, q->slots[i]);
    return tx;
}

static void take_id(struct tx *tx)
{
    struct tx_machine *m = tx->machine;
    struct tx_id id = { m->last_id.term ^ (tx->flags & TX_UNSYNCED ? UNSYNCED_TERM : 0), ++m->last_id.number };
    tx_index_add(&m->attempts, &tx->item, id);
}

static void forget_attempt(struct tx *tx)
{
    if (tx->item.id.number)
        tx_index_remove(&tx->machine->attempts, &tx->item);
    tx->item.id.number = 0;
    tx_calls_drop(tx);
    tx_drop_shards(tx);
}

static void destroy(struct tx *tx)
{
    tx->machine->stats.running -= tx->tentative && tx_has_begun(tx);
    forget_attempt(tx);
    list_remove(&tx->in_all);
    list_remove(&tx->in_ready);
    give_up_admission(tx);
    tx_slots_done(&tx->declared);
    tx_ranges_done(&tx->keys);
    tx_slots_done(&tx->awaited);
    tx_slots_done(&tx->deferred);
    buf_done(&tx->program);
    buf_done(&tx->check);
    buf_done(&tx->first_shards);
    mem_free(tx);
}

/* ---- releasing ---- */

static bool is_own_term(const struct tx_machine *m, uint64_t term)
{
    return term == m->last_id.term || term == (m->last_id.term ^ UNSYNCED_TERM);
}

/* A participant takes part in only some transactions. Telling it about all earlier ones keeps its list of ended IDs
 * short. This node knows that only for its own term. */
static struct tx_message release_of(const struct tx_machine *m, struct tx_id id)
{
    struct tx_message release = { .kind = TX_RELEASE, .id = id };
    uint64_t first = is_own_term(m, id.term) ? 0 : id.number;
    LIST_EACH(&m->attempts.order, at) {
        struct tx_id active = ((const struct tx_item *)tx_item_at(at))->id;
        if (active.term != id.term || active.number < first)
            continue;
        if (active.number >= id.number)
            break;
        if (active.number > first)
            tx_ranges_append(&release.ended, (struct tx_range){ first, active.number - 1 });
        first = active.number + 1;
    }
    tx_ranges_append(&release.ended, (struct tx_range){ first, id.number });
    return release;
}

/* If the participant has run no step that writes, its locks end without a sync. It then learns of no ended ID, because
 * a power failure can still undo an END, and that transaction may need further locks when it runs again. */
static void send_release(const struct tx *tx, const struct tx_peer *to, const struct tx_message *release)
{
    struct tx_machine *m = tx->machine;
    if (!to->id[0] || !tx_syncs(m) || (tx->flags & TX_UNSYNCED))
        tx_send(m, to, release);
    else if (tx_needs_syncs(tx))
        tx_send_synced(m, to, release);
    else
        tx_send(m, to, &(struct tx_message){ TX_RELEASE, release->id, .flags = tx->stays_home ? TX_UNSYNCED : 0 });
}

static void release_attempt(struct tx *tx)
{
    struct tx_machine *m = tx->machine;
    if (!tx->item.id.number)
        return;
    struct tx_message release = release_of(m, tx->item.id);
    struct tx_peer owner;
    for (unsigned i = 0; i < tx->shards_n; i++)
        if (tx_locate(m, tx->shards[i].anchor, &owner) != TX_UNREACHABLE)
            send_release(tx, &owner, &release);
    LIST_EACH(&tx->calls, at) {
        const struct tx_call *call = LIST_ITEM(at, struct tx_call, in_calls);
        if (call->sent && call->slots.n)
            send_release(tx, &call->peer, &release);
    }
    tx_message_done(&release);
    forget_attempt(tx);
}

/* During a handoff, the new owner may already be the coordinator of transactions that this node has never seen. */
void tx_coordinator_ask(struct tx_machine *m, const struct tx_peer *from, const struct tx_message *ask)
{
    struct tx *tx = tx_index_find(&m->attempts, ask->id);
    if (tx && ask->blocks_migration)
        tx->blocks_migration_until = m->now + TX_RESEND_MAX_MS;
    if (tx && tx_may_write(m) && !tx_is_delayed(tx) && tx->state != TX_RECOVERING)
        tx_send(m, from, &(struct tx_message){ .kind = TX_BUSY, .id = ask->id });
    if (!m->last_id.term || tx)
        return;
    bool is_own = is_own_term(m, ask->id.term);
    if (!is_own && !(tx_may_write(m) && m->host.service(m->host.ctx, (unsigned)ask->slot) == TX_SERVED))
        return;
    if (!is_own)
        tx_prove_mastership(m);
    if ((ask->flags & TX_UNSYNCED) && tx_syncs(m)) { /* It has only a provisional lock; see send_release. */
        tx_send(m, from, &(struct tx_message){ TX_RELEASE, ask->id, .flags = TX_UNSYNCED });
        return;
    }
    struct tx_message release = release_of(m, ask->id);
    (ask->id.term == (m->last_id.term ^ UNSYNCED_TERM) ? tx_send : tx_send_synced)(m, from, &release);
    tx_message_done(&release);
}

/* ---- failures ---- */

static void report(struct tx *tx, enum tx_failure failure, struct bytes text)
{
    enter(tx, tx_has_begun(tx) ? TX_ENDING : TX_CANCELED);
    tx->machine->hooks.failed(tx->machine->hooks.ctx, tx, failure, text);
}

/* After BEGIN, the client must not hear of the failure until END can be recorded. */
void tx_fail(struct tx *tx, enum tx_failure failure, struct bytes text)
{
    if (!tx_has_begun(tx)) {
        report(tx, failure, text);
        return;
    }
    tx->failure = failure;
    buf_clear(&tx->check);
    (void)buf_append(&tx->check, text);
    enter(tx, TX_FAILING);
}

static void rest(struct tx *tx, msec_t ms)
{
    tx->machine->stats.retried += tx->state >= TX_LOCKING_COORDINATOR;
    release_attempt(tx);
    tx->rest_until = tx->machine->now + ms;
    enter(tx, TX_RESTING);
}

static void back_off(struct tx *tx, msec_t extra_ms)
{
    msec_t most = BACKOFF_MAX_MS + (msec_t)tx->awaited.n / BACKOFF_SLOTS_PER_MS;
    tx->backoff_ms = tx->backoff_ms < most / 2 ? 2 * tx->backoff_ms + 1 : most;
    tx->has_probed = false;
    give_up_admission(tx);
    rest(tx, tx->backoff_ms + extra_ms);
}

void tx_retry(struct tx *tx)
{
    back_off(tx, 0);
}

/* No copy of the ledger has this run's BEGIN, so no successor can continue it in addition to the next run. */
void tx_restart(struct tx *tx)
{
    struct tx_machine *m = tx->machine;
    ASSERT(tx->tentative);
    tx_calls_note_awaited(tx);
    tx->restarts++;
    tx->locks_all = tx->has_escaped = false;
    tx_slots_done(&tx->deferred);
    tx->rank.level = TX_LEVEL_UNSTARTED;
    tx->recorded_bytes = 0;
    m->stats.running--;
    tx_retry(tx);
    m->hooks.restart(m->hooks.ctx, tx);
}

/* Nothing has been written, so the client gets the same answer as if it had declared the slot. */
void tx_refuse_tentative(struct tx *tx, struct bytes error)
{
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&reply, error);
    (void)buf_append_str(&reply, "\r\n");
    tx_restart(tx);
    tx_fail(tx, TX_REFUSED, buf_bytes(&reply));
    buf_done(&reply);
}

bool tx_kill(struct tx_machine *m, uint64_t term, uint64_t number)
{
    struct tx *tx = tx_index_find(&m->attempts, (struct tx_id){ term, number });
    if (!tx || !(tx->flags & TX_SCRIPT) || !tx_has_begun(tx))
        return false;
    if (tx->state < TX_FAILING)
        tx_fail(tx, TX_STOPPED, BYTES("an operator ran CLUSTER TRANSACTIONS KILL"));
    return true;
}

/* Only an earlier open script outranks the open one. That script has normally ended, and its LOCK has merely arrived
 * late. It can still be running only if a failover has lost the lock of slot 0, and then it keeps renewing its LOCK. */
static bool is_deadlocked(struct tx *tx)
{
    msec_t now = tx->machine->now;
    if (tx->rank.level != TX_LEVEL_OPEN)
        return now - tx->since >= TX_LOCK_WAIT_MS;
    if (now - tx->yield_at >= TX_LOCK_WAIT_MS)
        tx->yields_since = now;
    tx->yield_at = now;
    return now - tx->yields_since >= TX_WAITER_MS + TX_RESEND_MAX_MS;
}

/* While another script is open, a started one can be waiting only for slot 0, and cannot continue before that script's
 * END. The exception is a failover that has lost the lock of slot 0. A loan then still lets both scripts finish. */
void tx_coordinator_yield(struct tx_machine *m, const struct tx_peer *from, const struct tx_message *yield)
{
    struct tx *tx = tx_index_find(&m->attempts, yield->id);
    if (!tx || !tx_outranks(yield->rank, tx->rank))
        return;
    bool is_blocked = tx->state == TX_CALLING && tx_awaits_lock(tx), lends = tx->flags & yield->flags & TX_LOANS;
    if (tx->state == TX_LOCKING_COORDINATOR || (tx->state == TX_LOCKING && tx_awaits_lock(tx)))
        rest(tx, 0);
    else if (is_blocked && lends && yield->rank.level == TX_LEVEL_OPEN)
        tx_send_synced(m, from, &(struct tx_message){ TX_OFFER, yield->id, .rank = yield->rank });
    else if (is_blocked && !lends && is_deadlocked(tx))
        tx_fail(tx, TX_STOPPED, BYTES("it reached an undeclared key after a write and blocked another script"));
}

/* ---- BEGIN and END ---- */

static void keep_first_shards(struct tx *tx)
{
    buf_clear(&tx->first_shards);
    for (unsigned i = 0; i < tx->shards_n; i++)
        tx_message_write(&(struct tx_message){ TX_RECORD_SHARD, .anchor = tx->shards[i].anchor,
                                               .slots = tx->shards[i].slots, .last = i + 1 == tx->shards_n },
                         &tx->first_shards);
}

static void record_begin(struct tx *tx)
{
    ASSERT(!tx->tentative);
    struct buf data = tx->first_shards;
    tx->first_shards = BUF_INIT(BUF_UNLIMITED);
    buf_done(&tx->check);
    tx_record(tx->machine,
              &(struct tx_message){ TX_RECORD_BEGIN, tx->item.id, .tag = tx->seed, .slot = tx->coordinator_slot,
                                    .count = tx->recoveries, .time = (uint64_t)tx->time, .flags = tx->flags,
                                    .rank = tx->rank, .data = buf_bytes(&data), .data_rest = buf_bytes(&tx->program) });
    buf_done(&data);
}

static void begin(struct tx *tx)
{
    struct tx_machine *m = tx->machine;
    tx->rank.level = tx->flags & TX_OPEN ? TX_LEVEL_OPEN : TX_LEVEL_STARTED;
    tx->time = m->host.wall(m->host.ctx);
    tx->seed = prng_u64(&m->prng);
    keep_first_shards(tx);
    if (tx->tentative)
        m->stats.running++; /* The ledger counts the others. */
    else
        record_begin(tx);
    m->stats.committed += tx->restarts == 0;
    enter(tx, TX_BEGUN);
}

static void commit(struct tx *tx)
{
    tx->tentative = false;
    tx->machine->stats.running--;
    record_begin(tx);
}

static void end(struct tx *tx)
{
    if (tx_has_begun(tx))
        tx_record(tx->machine, &(struct tx_message){ .kind = TX_RECORD_END, .id = tx->item.id });
    release_attempt(tx);
    destroy(tx);
}

/* ---- terms ---- */

static struct tx *restore(struct tx_machine *m, struct bytes record)
{
    struct tx_message r, shard = { 0 };
    bool valid = tx_message_read(&record, &r);
    ASSERT(valid);
    struct tx *tx = create(m);
    tx_index_add(&m->attempts, &tx->item, r.id);
    tx->flags = (unsigned)r.flags;
    tx->coordinator_slot = (unsigned)r.slot;
    tx->rank = r.rank;
    tx->time = (msec_t)r.time;
    tx->seed = r.tag;
    tx->recoveries = r.count + 1;
    for (; !shard.last && tx_message_read(&r.data, &shard); tx_message_done(&shard))
        tx_add_shard(tx, (unsigned)shard.anchor, shard.slots);
    tx->numbered = tx->shards_n;
    tx->stays_home = tx_syncs(m) && (tx->flags & TX_OPEN) && tx->shards_n == 2 && tx->shards[1].slots.n == 1 &&
                     tx->shards[1].anchor == 0;
    keep_first_shards(tx);
    (void)buf_append(&tx->program, r.data);
    tx_message_done(&r);
    return tx;
}

static msec_t recovery_delay_ms(uint64_t recoveries)
{
    if (recoveries <= PROMPT_RECOVERIES)
        return 1;
    msec_t ms = 1000;
    for (uint64_t n = PROMPT_RECOVERIES + 1; n < recoveries && ms < RECOVERY_DELAY_MAX_MS; n++)
        ms *= 2;
    return ms < RECOVERY_DELAY_MAX_MS ? ms : RECOVERY_DELAY_MAX_MS;
}

/* A script may be what crashed the server. It runs only after the new count has been written, and a growing delay lets
 * the node serve its other slots and gives an operator time to kill the script. */
static void recover(struct tx *tx)
{
    bool is_script = tx->flags & TX_SCRIPT;
    tx->machine->stats.recovered++;
    tx->rest_until = tx->machine->now + recovery_delay_ms(is_script ? tx->recoveries : 0);
    admit(tx, TX_RECOVERING);
    if (is_script)
        record_begin(tx);
}

void tx_coordinator_begin_term(struct tx_machine *m)
{
    m->last_id = (struct tx_id){ prng_u64(&m->prng) | 1, 0 };
    if (tx_syncs(m) && (m->stats.entries || m->stats.running))
        tx_prove_mastership(m); /* The previous process may not have synced its records, so this one must sync. */
    LIST_EACH(&m->begun.order, at) {
        const struct tx_begun *b = tx_item_at(at);
        recover(restore(m, buf_bytes(&b->record)));
    }
}

/* Nothing is released here. The participants ask the successor, which knows what has begun. */
void tx_coordinator_end_term(struct tx_machine *m)
{
    struct list all;
    list_init(&all);
    list_splice(&all, &m->active);
    list_splice(&all, &m->queued);
    m->last_id.term = 0;
    for (struct list_node *at; (at = list_pop_front(&all));) {
        struct tx *tx = LIST_ITEM(at, struct tx, in_all);
        if (tx->state != TX_CANCELED && tx->state != TX_ENDING)
            report(tx, tx_has_begun(tx) ? TX_REPLACED : TX_MOVED, BYTES("this node is no longer the master"));
        destroy(tx);
    }
}

/* ---- advancing ---- */

static bool is_resting(struct tx *tx)
{
    if (tx->machine->now >= tx->rest_until)
        return false;
    if (tx->backoff_ms < TX_TICK_MS) /* Each tick visits all transactions, so long rests share the regular ones. */
        tx_tick_by(tx->machine, tx->rest_until);
    return true;
}

/* Returns the worst location of the declared slots, and those that are here. */
static enum tx_location survey(const struct tx *tx, struct tx_slots *ret_local)
{
    enum tx_location worst = TX_HERE;
    *ret_local = (struct tx_slots){ mem_alloc(tx->declared.n * sizeof(uint16_t)), 0 };
    for (size_t i = 0; i < tx->declared.n; i++) {
        struct tx_peer owner;
        enum tx_location location = tx_locate(tx->machine, tx->declared.v[i], &owner);
        worst = location > worst ? location : worst;
        if (location == TX_HERE)
            ret_local->v[ret_local->n++] = tx->declared.v[i];
    }
    return worst;
}

/* Any number of transactions may be probing. Their IDs are outside of the term and of `attempts.order`, so that they do
 * not lengthen each RELEASE. */
static void probe(struct tx *tx)
{
    struct tx_slots all = { 0 };
    tx_slots_add(&all, tx->declared);
    tx_slots_add(&all, tx->awaited);
    give_up_admission(tx);
    tx_index_add(&tx->machine->attempts, &tx->item, (struct tx_id){ 0, ++tx->machine->last_tag });
    list_remove(&tx->item.in_order);
    tx_call_lock(tx, all, true);
    enter(tx, TX_PROBING);
}

/* The coordinator locks its own slots first, so transactions on a hot key queue here without holding remote locks. That
 * record also keeps the coordinator's slot from moving while participants may ask about the attempt. */
static void attempt(struct tx *tx)
{
    struct tx_slots local;
    enum tx_location worst = survey(tx, &local);
    if (!tx_slots_has(local, tx->coordinator_slot)) {
        tx_fail(tx, TX_MOVED, BYTES("its first slot has moved"));
    } else if (worst == TX_UNREACHABLE || tx_any_unreachable(tx->machine, tx->awaited) ||
               tx->machine->mode != TX_SERVING) {
        tx_retry(tx);
    } else if (tx_must_probe(tx)) {
        probe(tx);
    } else if (!tx->admitted && tx->machine->admitted_n >= ADMITTED_MAX) {
        move_to(&tx->machine->queued, tx, TX_QUEUED);
    } else {
        admit(tx, TX_LOCKING_COORDINATOR);
        take_id(tx);
        tx->stays_home = tx_syncs(tx->machine) && (tx->flags & TX_OPEN) && !tx_slots_has(local, 0) &&
                         local.n + 1 == tx->declared.n;
        tx_call_lock(tx, local, false);
        tx_calls_send(tx);
        return;
    }
    tx_slots_done(&local);
}

static void lock_others(struct tx *tx)
{
    struct tx_slots all = { 0 };
    tx_slots_add(&all, tx->declared);
    tx_call_lock(tx, all, false);
    enter(tx, TX_LOCKING);
}

static void end_probing(struct tx *tx)
{
    forget_attempt(tx);
    tx->has_probed = true;
    enter(tx, TX_RESTING);
}

static void advance_attempt(struct tx *tx)
{
    struct tx_machine *m = tx->machine;
    if (m->mode != TX_SERVING || !tx_may_write(m))
        tx_retry(tx);
    else if (list_empty(&tx->calls) && tx->state == TX_PROBING)
        end_probing(tx);
    else if (list_empty(&tx->calls))
        (tx->state == TX_LOCKING ? begin : lock_others)(tx);
    else if (tx->state == TX_LOCKING && m->now - tx->since >= TX_LOCK_WAIT_MS)
        back_off(tx, TX_LOCK_WAIT_MS / 4); /* A long script may have a slot, so leave the others free for a while. */
    else
        tx_calls_send(tx);
}

static void advance_unstarted(struct tx *tx)
{
    if (!tx->expires_at)
        tx->expires_at = tx->machine->now + tx->timeout_ms;
    if (tx->state == TX_CANCELED)
        end(tx);
    else if (tx->machine->now > tx->expires_at)
        tx_fail(tx, TX_TIMED_OUT, BYTES("its slots could not be locked in time"));
    else if (tx->state >= TX_PROBING)
        advance_attempt(tx);
    else if (tx->state == TX_RESTING && !is_resting(tx))
        attempt(tx);
}

/* The coordinator's slot cannot move during a transaction. If it has, this ledger is outdated, for example after
 * REPLICATION FORCE on a replaced master, and its programs must not write to other shards. */
static bool is_on_coordinator(struct tx *tx)
{
    struct tx_peer owner;
    enum tx_location location = tx_locate(tx->machine, tx->coordinator_slot, &owner);
    if (location == TX_REMOTE || location == TX_FOREIGN)
        tx_fail(tx, TX_BROKEN, BYTES("another node has taken its first slot"));
    return location == TX_HERE;
}

/* With slot 0, a late script is the open one. */
static void lock_deferred(struct tx *tx)
{
    ASSERT(tx_shard_of(tx, 0) >= 0);
    tx->rank.level = TX_LEVEL_OPEN;
    tx_call_lock(tx, tx->deferred, tx->locks_all);
    tx->deferred = (struct tx_slots){ 0 };
    tx_wake(tx);
}

static void advance_started(struct tx *tx)
{
    struct tx_machine *m = tx->machine;
    if (tx->state == TX_BEGUN || (tx->state == TX_RECOVERING && !is_resting(tx))) {
        tx->state = TX_RUNNING;
        m->hooks.run(m->hooks.ctx, tx, buf_bytes(&tx->program));
    } else if (tx->state == TX_CALLING && list_empty(&tx->calls) && tx->deferred.n) {
        lock_deferred(tx);
    } else if (tx->state == TX_CALLING && list_empty(&tx->calls) && tx->probes) {
        /* After a long wait for one shard, the answers of the others are outdated. */
        tx_call_lock(tx, tx_slots_of(NULL, 0), tx_loses_patience(tx));
        tx_wake(tx);
    } else if (tx->state == TX_CALLING && list_empty(&tx->calls)) {
        tx->state = TX_RUNNING;
        m->hooks.resume(m->hooks.ctx, tx);
    } else if (tx->state == TX_FAILING) {
        m->stats.broken += tx->failure == TX_BROKEN && !(tx->flags & TX_UNSYNCED);
        m->stats.stopped += tx->failure != TX_BROKEN;
        report(tx, tx->failure, buf_bytes(&tx->check));
    }
    if (tx->state == TX_CALLING && tx->tentative && tx->commits)
        commit(tx);
    if (tx->state == TX_CALLING && is_on_coordinator(tx)) {
        tx_calls_leave_home(tx);
        tx_calls_send(tx);
    }
    if (tx->state == TX_CALLING && tx->tentative && !list_empty(&tx->calls) && tx_loses_patience(tx))
        tx_restart(tx);
    else if (tx->state == TX_ENDING)
        end(tx);
}

void tx_coordinator_advance(struct tx *tx)
{
    if (!tx_has_begun(tx))
        advance_unstarted(tx);
    else if (tx_may_write(tx->machine))
        advance_started(tx);
}

void tx_coordinator_tick(struct tx_machine *m)
{
    LIST_EACH(&m->active, at) {
        tx_wake(LIST_ITEM(at, struct tx, in_all));
    }
    LIST_EACH(&m->queued, at) {
        struct tx *tx = LIST_ITEM(at, struct tx, in_all);
        if (tx->expires_at < m->now)
            tx_wake(tx);
    }
}

/* ---- for programs ---- */

struct tx *tx_start(struct tx_machine *m, const struct tx_request *q)
{
    struct tx *tx = create_from(m, q);
    tx->tentative = q->tentative;
    move_to(&m->active, tx, TX_RESTING);
    return tx;
}

struct tx *tx_start_late(struct tx_machine *m, const struct tx_request *q)
{
    if (m->last_id.term && m->replaced)
        return NULL;
    m->replaced = false;
    if (!m->last_id.term) /* The node has become a master since the last tx_run. */
        tx_coordinator_begin_term(m);
    struct tx *tx = create_from(m, q);
    take_id(tx);
    tx->rank.level = TX_LEVEL_STARTED;
    struct tx_message lock = { TX_LOCK, tx->item.id, .slot = tx->coordinator_slot, .rank = tx->rank,
                               .slots = tx->declared };
    if (!tx_participant_seize(m, &lock)) {
        destroy(tx);
        return NULL;
    }
    tx_add_shard(tx, tx->declared.v[0], tx->declared);
    tx->numbered = 1;
    admit(tx, TX_BEGUN);
    begin(tx);
    return tx;
}

void tx_commit(struct tx *tx)
{
    tx->commits = true;
}

bool tx_has_written(const struct tx *tx)
{
    return tx_has_begun(tx) && (!tx->tentative || tx->commits);
}

void tx_finish(struct tx *tx)
{
    enter(tx, tx_has_begun(tx) ? TX_ENDING : TX_CANCELED);
}

struct bytes tx_program(const struct tx *tx)
{
    return buf_bytes(&tx->program);
}

bool tx_is_script(const struct tx *tx)
{
    return tx->flags & TX_SCRIPT;
}

void *tx_owner(const struct tx *tx)
{
    return tx->owner;
}

void tx_set_owner(struct tx *tx, void *owner)
{
    tx->owner = owner;
}

bool tx_conflicts(const struct tx *tx, const struct tx_ranges *keys, unsigned slot)
{
    return tx_keys_conflict(&tx->keys, keys, slot);
}

uint64_t tx_seed(const struct tx *tx)
{
    return tx->seed;
}
