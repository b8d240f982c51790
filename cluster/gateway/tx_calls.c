/* The coordinator's requests to participants. A call goes to the current owner of its slots, and is repeated until it
 * is answered. Before BEGIN, any trouble ends the attempt instead, so that its other locks are not held meanwhile. */
#include "cluster/gateway/tx_inner.h"

#include <stdlib.h>

#include "common/assert.h"
#include "common/memory/alloc.h"

enum {
    RESEND_MIN_MS = 250,
    RESEND_BYTES_PER_MS = 10000, /* A large request needs time to arrive. */
    SCRIPT_RECORDS_MAX = 64 << 20,
    HELD_SLOTS_MAX = 64,    /* in a further LOCK */
    STEP_RECORD_BYTES = 64, /* in addition to the reply */
};

/* ---- shards ---- */

void tx_add_shard(struct tx *tx, unsigned anchor, struct tx_slots slots)
{
    unsigned i = 0;
    while (i < tx->shards_n && tx->shards[i].anchor != anchor)
        i++;
    if (i == tx->shards_n) {
        tx->shards = mem_realloc(tx->shards, ++tx->shards_n * sizeof(*tx->shards));
        tx->shards[i] = (struct tx_shard){ .anchor = anchor, .data = BUF_INIT(BUF_UNLIMITED) };
    }
    tx_slots_add(&tx->shards[i].slots, slots);
}

void tx_drop_shards(struct tx *tx)
{
    for (unsigned i = 0; i < tx->shards_n; i++) {
        tx_slots_done(&tx->shards[i].slots);
        buf_done(&tx->shards[i].data);
    }
    mem_free(tx->shards);
    tx->shards = NULL;
    tx->shards_n = tx->numbered = 0;
}

static int compare_anchors(const void *a, const void *b)
{
    return (int)((const struct tx_shard *)a)->anchor - (int)((const struct tx_shard *)b)->anchor;
}

/* The order of the answers differs in a recovery, but the anchors are recorded. */
static void number_shards(struct tx *tx)
{
    if (tx->shards_n > tx->numbered)
        qsort(tx->shards + tx->numbered, tx->shards_n - tx->numbered, sizeof(*tx->shards), compare_anchors);
    tx->numbered = tx->shards_n;
}

unsigned tx_shards(const struct tx *tx)
{
    return tx->numbered;
}

int tx_shard_of(const struct tx *tx, unsigned slot)
{
    for (unsigned i = 0; i < tx->numbered; i++)
        if (tx_slots_has(tx->shards[i].slots, slot))
            return (int)i;
    return -1;
}

/* ---- making calls ---- */

static struct tx_call *call_at(struct list_node *at)
{
    return LIST_ITEM(at, struct tx_call, in_calls);
}

static struct tx_call *add_call(struct tx *tx)
{
    struct tx_call *call = mem_zalloc(sizeof(*call));
    call->tag = ++tx->machine->last_tag;
    call->interval = RESEND_MIN_MS;
    list_push_back(&tx->calls, &call->in_calls);
    return call;
}

static void drop_call(struct tx_call *call)
{
    list_remove(&call->in_calls);
    tx_slots_done(&call->slots);
    mem_free(call);
}

void tx_calls_drop(struct tx *tx)
{
    LIST_EACH_SAFE(&tx->calls, at) {
        drop_call(call_at(at));
    }
}

void tx_call_lock(struct tx *tx, struct tx_slots take, bool probes)
{
    tx->probes = probes;
    tx->since = tx->machine->now;
    for (unsigned i = 0; i < tx->shards_n; i++)
        tx_slots_remove(&take, tx->shards[i].slots);
    if (take.n)
        add_call(tx)->slots = take;
    else
        tx_slots_done(&take);
}

static bool is_here(const struct tx *tx, unsigned slot)
{
    struct tx_peer owner;
    return tx_locate(tx->machine, slot, &owner) == TX_HERE;
}

static bool leaves_home(const struct tx *tx, const struct tx_call *call)
{
    for (size_t i = 0; i < call->slots.n; i++)
        if (call->slots.v[i] != 0 && !is_here(tx, call->slots.v[i]))
            return true;
    return call->slots.n == 0 && call->shard != 0;
}

/* A script that stays in its own shard is atomic without any sync, so it has got slot 0 without one. That lock may have
 * been lost since. The script therefore asks for it again, together with its first lock or before its first step
 * elsewhere. */
void tx_calls_leave_home(struct tx *tx)
{
    if (!tx->stays_home || tx->probes)
        return;
    LIST_EACH(&tx->calls, at) {
        tx->stays_home &= !leaves_home(tx, call_at(at));
    }
    if (tx->stays_home)
        return;
    if (!tx_awaits_lock(tx) || call_at(list_first(&tx->calls))->sent) {
        struct tx_call *lock = add_call(tx);
        list_remove(&lock->in_calls);
        list_push_front(&tx->calls, &lock->in_calls);
    }
    tx_slots_add(&call_at(list_first(&tx->calls))->slots, (struct tx_slots){ &(uint16_t){ 0 }, 1 });
}

/* The obstacle is usually a whole shard. One slot of it is then enough, and is much cheaper to probe than thousands. */
void tx_calls_note_awaited(struct tx *tx)
{
    LIST_EACH(&tx->calls, at) {
        const struct tx_call *call = call_at(at);
        struct tx_slots slots = call->slots.n ? call->slots : tx->shards[call->shard].slots;
        tx_slots_add(&tx->awaited, (struct tx_slots){ slots.v, tx->restarts ? slots.n : 1 });
    }
}

bool tx_is_full(const struct tx *tx)
{
    return (tx->flags & TX_SCRIPT) && tx->recorded_bytes > SCRIPT_RECORDS_MAX;
}

/* Returns false if the transaction has failed. */
static bool begin_calling(struct tx *tx, bool last)
{
    if (tx->state != TX_RUNNING && tx->state != TX_CALLING)
        return false;
    if (!last && tx_is_full(tx)) {
        tx_fail(tx, TX_STOPPED, BYTES(TX_FULL_TEXT));
        return false;
    }
    tx->state = TX_CALLING;
    tx->since = tx->machine->now;
    tx_wake(tx);
    return true;
}

void tx_use(struct tx *tx, unsigned slot)
{
    tx->idle &= ~tx_idle_bits(slot, tx->coordinator_slot);
}

bool tx_is_at_home(const struct tx *tx)
{
    return tx->stays_home && (tx->idle & TX_IDLE_SLOT_0);
}

void tx_lock(struct tx *tx, const uint16_t *slots, size_t slots_n)
{
    tx->locks_all |= !slots;
    if (!slots)
        tx->idle = 0;
    if (!begin_calling(tx, false))
        return;
    ASSERT(list_empty(&tx->calls));
    /* It could not use other keys in the slots that it already shares. A wrong proof must not crash the node. */
    ASSERT(!tx->keys.n || (tx->flags & TX_SCRIPT));
    bool is_late = (tx->flags & (TX_LOANS | TX_OPEN)) == TX_LOANS && !tx->has_escaped;
    tx->has_escaped = true;
    if (is_late) {
        tx->stays_home = tx_syncs(tx->machine) && tx->shards_n == 1 && tx_shard_of(tx, 0) < 0;
        tx->deferred = tx_slots_of(slots, slots_n);
        tx_call_lock(tx, tx_slots_of(&(uint16_t){ 0 }, 1), false);
    } else {
        tx_call_lock(tx, tx_slots_of(slots, slots_n), !slots);
    }
}

void tx_step(struct tx *tx, unsigned shard, struct bytes request, bool last)
{
    if (!begin_calling(tx, last))
        return;
    ASSERT(shard < tx->numbered);
    ASSERT(!tx_awaits_lock(tx));
    /* A lender continues as soon as it gets slot 0, so a possible borrower keeps that slot until its END. */
    last &= !(tx->has_escaped && tx_slots_has(tx->shards[shard].slots, 0));
    struct buf copy = BUF_INIT(BUF_UNLIMITED); /* The request may be a part of the previous reply. */
    (void)buf_append(&copy, request);
    buf_done(&tx->shards[shard].data);
    tx->shards[shard].data = copy;
    tx->shards[shard].last = last;
    add_call(tx)->shard = shard;
}

struct bytes tx_reply(const struct tx *tx, unsigned shard)
{
    ASSERT(shard < tx->numbered);
    return buf_bytes(&tx->shards[shard].data);
}

/* ---- sending ---- */

/* Moves the slots that the call's peer does not own to a new call. */
static void split_by_owner(struct tx *tx, struct tx_call *call)
{
    struct tx_slots others = { 0 };
    size_t kept = 1;
    for (size_t i = 1; i < call->slots.n; i++) {
        struct tx_peer owner;
        uint16_t slot = call->slots.v[i];
        if (tx_locate(tx->machine, slot, &owner) != TX_UNREACHABLE && tx_same_peer(&owner, &call->peer)) {
            call->slots.v[kept++] = slot;
            continue;
        }
        others.v = others.v ? others.v : mem_alloc(call->slots.n * sizeof(slot));
        others.v[others.n++] = slot;
    }
    call->slots.n = kept;
    if (others.n)
        add_call(tx)->slots = others;
}

static msec_t transfer_ms(const struct tx *tx, const struct tx_call *call)
{
    return call->slots.n ? 0 : (msec_t)(tx->shards[call->shard].data.n / RESEND_BYTES_PER_MS);
}

/* The data of a further LOCK names the first slots that the script holds, for the hook `has_turn`. */
static struct buf held_slots(const struct tx *tx)
{
    uint16_t first[HELD_SLOTS_MAX] = { 0 };
    size_t n = 0;
    for (unsigned i = 0; i < tx->shards_n; i++)
        for (size_t j = 0; j < tx->shards[i].slots.n && n < HELD_SLOTS_MAX; j++)
            first[n++] = tx->shards[i].slots.v[j];
    struct tx_message held = { TX_RECORD_SHARD, .slots = tx_slots_of(first, n) };
    struct buf data = BUF_INIT(BUF_UNLIMITED);
    tx_message_write(&held, &data);
    tx_message_done(&held);
    return data;
}

/* A tool that works on several slots in parallel gets time to finish the awaited one itself. */
static bool blocks_migration(const struct tx *tx)
{
    msec_t now = tx->machine->now;
    return tx_has_written(tx) && now < tx->blocks_migration_until && now - tx->since >= TX_LOCK_WAIT_MS;
}

static void send_call(struct tx *tx, struct tx_call *call, const struct tx_peer *to)
{
    struct tx_machine *m = tx->machine;
    ASSERT(!tx->tentative || !tx->commits); /* BEGIN precedes the first write. */
    ASSERT(call->slots.n || tx_has_begun(tx));
    call->peer = *to;
    call->sent = true;
    call->due = m->now + call->interval + transfer_ms(tx, call);
    call->interval = call->interval < TX_RESEND_MAX_MS ? 2 * call->interval : TX_RESEND_MAX_MS;
    if (call->slots.n) {
        unsigned flags = tx->flags | (tx->locks_all ? TX_ALL_SLOTS : 0) | (tx->probes ? TX_PROBE : 0);
        flags |= tx->stays_home ? TX_UNSYNCED : 0;
        if (tx_has_written(tx))
            flags |= TX_READ_ONLY; /* In a LOCK, this flag only makes the participant skip its gates. */
        else if (tx_has_begun(tx))
            flags |= TX_TENTATIVE;
        split_by_owner(tx, call);
        struct tx_ranges keys = tx_keys_in(&tx->keys, call->slots);
        struct buf held = tx_has_begun(tx) ? held_slots(tx) : BUF_INIT(0);
        tx_send(m, to,
                &(struct tx_message){ TX_LOCK, tx->item.id, .tag = call->tag, .slot = tx->coordinator_slot,
                                      .flags = flags, .rank = tx->rank, .slots = call->slots, .keys = keys,
                                      .blocks_migration = blocks_migration(tx), .idle = tx->idle,
                                      .data = buf_bytes(tx->probes || tx_has_begun(tx) ? &held : &tx->check) });
        buf_done(&held);
        tx_ranges_done(&keys);
        return;
    }
    const struct tx_shard *s = &tx->shards[call->shard];
    const struct tx_message step = { TX_STEP, tx->item.id, .tag = call->tag, .anchor = s->anchor, .count = s->steps,
                                     .flags = tx->flags & TX_UNSYNCED, .locks = s->slots.n, .last = s->last,
                                     .idle = tx->idle, .data = buf_bytes(&s->data) };
    (tx_needs_syncs(tx) ? tx_send_synced : tx_send)(m, to, &step);
}

/* A started transaction cannot return single locks, so it asks for none of these unless it could get all. */
static bool needs_failed_shard(const struct tx *tx, const struct tx_call *call)
{
    return tx_has_begun(tx) && !tx->probes && !call->sent && tx_any_unreachable(tx->machine, call->slots);
}

void tx_calls_send(struct tx *tx)
{
    tx_note_waiting(tx);
    LIST_EACH(&tx->calls, at) {
        struct tx_call *call = call_at(at);
        if (call->slots.n == 0 && tx_awaits_lock(tx)) /* see tx_calls_leave_home */
            return;
        struct tx_peer owner;
        unsigned slot = call->slots.n ? call->slots.v[0] : tx->shards[call->shard].anchor;
        enum tx_location location = tx_locate(tx->machine, slot, &owner);
        bool moved = call->sent && !tx_same_peer(&owner, &call->peer);
        if (!tx_has_begun(tx) && (moved || location == TX_UNREACHABLE)) {
            tx_retry(tx);
            return;
        }
        if (tx_has_begun(tx) && location == TX_FOREIGN) {
            tx_fail(tx, call->slots.n ? TX_STOPPED : TX_BROKEN,
                    BYTES("the owner of one of its slots does not support transactions across shards"));
            return;
        }
        if (location != TX_UNREACHABLE && (moved || tx->machine->now >= call->due) && !needs_failed_shard(tx, call))
            send_call(tx, call, &owner);
    }
}

static void repeat_soon(struct tx *tx, struct tx_call *call)
{
    call->due = tx->machine->now + TX_TICK_MS / 2 + transfer_ms(tx, call);
    call->interval = RESEND_MIN_MS;
    tx_tick_by(tx->machine, call->due);
}

static void answer_for_link(const struct tx *tx, const struct tx_call *call, const char *refusal)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED), message = BUF_INIT(BUF_UNLIMITED);
    enum tx_kind kind = refusal && !tx_has_begun(tx) ? TX_REFUSAL : TX_RETRY;
    if (kind == TX_REFUSAL)
        (void)buf_printf(&text, "-%s\r\n", refusal);
    tx_message_write(&(struct tx_message){ kind, tx->item.id, .tag = call->tag, .data = buf_bytes(&text) }, &message);
    tx_received(tx->machine, &call->peer, buf_bytes(&message));
    buf_done(&text);
    buf_done(&message);
}

void tx_link_lost(struct tx_machine *m, const struct tx_peer *peer, const char *refusal)
{
    LIST_EACH(&m->active, in_all) {
        const struct tx *tx = LIST_ITEM(in_all, struct tx, in_all);
        LIST_EACH(&tx->calls, at) {
            if (call_at(at)->sent && tx_same_peer(&call_at(at)->peer, peer))
                answer_for_link(tx, call_at(at), refusal);
        }
    }
}

void tx_link_progressed(struct tx_machine *m, const struct tx_peer *peer, msec_t now)
{
    LIST_EACH(&m->active, in_all) {
        struct tx *tx = LIST_ITEM(in_all, struct tx, in_all);
        LIST_EACH(&tx->calls, at) {
            struct tx_call *call = call_at(at);
            if (!call->sent || call->slots.n || !tx_same_peer(&call->peer, peer))
                continue;
            if (call->due < now + TX_RESEND_MAX_MS)
                call->due = now + TX_RESEND_MAX_MS;
            tx->since = now;
            if (m->hooks.progressed && tx->state == TX_CALLING)
                m->hooks.progressed(m->hooks.ctx, tx);
        }
    }
}

/* ---- answers ---- */

static void complete(struct tx *tx, struct tx_call *call, const struct tx_message *answer)
{
    if (call->slots.n) {
        if (!tx->probes)
            tx_add_shard(tx, (unsigned)answer->anchor, call->slots);
    } else {
        struct tx_shard *s = &tx->shards[call->shard];
        s->steps++;
        buf_clear(&s->data);
        (void)buf_append(&s->data, answer->data);
        tx->recorded_bytes += STEP_RECORD_BYTES + answer->data.n;
    }
    tx_note_completed(tx->machine, &call->peer);
    bool was_lock = call->slots.n;
    drop_call(call);
    if (was_lock && !tx_awaits_lock(tx)) /* Steps may have waited for it. */
        tx_wake(tx);
    if (!list_empty(&tx->calls))
        return;
    number_shards(tx);
    tx_wake(tx);
}

static void take_answer(struct tx *tx, struct tx_call *call, const struct tx_message *answer)
{
    if (answer->kind == (call->slots.n ? TX_GRANTED : TX_REPLY))
        complete(tx, call, answer);
    else if (!tx_has_begun(tx) && answer->kind == TX_REFUSAL)
        tx_fail(tx, TX_REFUSED, answer->data);
    else if (!tx_has_begun(tx))
        tx_retry(tx);
    else if (answer->kind != TX_RETRY)
        tx_fail(tx, TX_BROKEN, BYTES("a shard has lost its records, or the program ran differently in a recovery"));
    else if (answer->data.n && answer->data.p[0] == '-' && !tx_has_written(tx) && tx_may_write(tx->machine))
        tx_refuse_tentative(tx, answer->data);
    else if ((answer->flags & TX_TENTATIVE) && !tx_has_written(tx) && tx_may_write(tx->machine))
        tx_restart(tx);
    else
        repeat_soon(tx, call);
}

void tx_calls_answered(struct tx_machine *m, const struct tx_message *answer)
{
    struct tx *tx = tx_index_find(&m->attempts, answer->id);
    if (!tx || !((tx->state >= TX_PROBING && tx->state <= TX_LOCKING) || tx->state == TX_CALLING))
        return;
    LIST_EACH(&tx->calls, at) {
        if (call_at(at)->tag == answer->tag) {
            take_answer(tx, call_at(at), answer);
            return;
        }
    }
}
