/* The entry points of the transaction machine (tx.h). Messages to this node take the same path as all others. */
#include "cluster/gateway/tx_inner.h"

#include "common/hash.h"
#include "common/memory/alloc.h"
#include "common/memory/release.h"

enum {
    BUFFER_KEPT = 64 * 1024,
    ROUNDS_MAX = 256, /* in one tx_run, so that a program with many local steps cannot stall the node */
};

/* ---- indexes ---- */

static struct bytes item_key(const void *item)
{
    return bytes_of(item, sizeof(struct tx_id));
}

static const struct table_kind by_id = { .key = item_key, .hash = hash_bytes };

static void index_init(struct tx_index *index)
{
    table_init(&index->table);
    list_init(&index->order);
}

void *tx_index_find(const struct tx_index *index, struct tx_id id)
{
    struct table_at at;
    return table_find(&index->table, &by_id, hash_bytes(item_key(&id)), item_key(&id), &at);
}

void tx_index_add(struct tx_index *index, struct tx_item *item, struct tx_id id)
{
    item->id = id;
    table_insert(&index->table, &by_id, hash_bytes(item_key(item)), item, TABLE_NOT_DUE);
    list_push_back(&index->order, &item->in_order);
}

void tx_index_remove(struct tx_index *index, struct tx_item *item)
{
    struct table_at at = table_locate(&index->table, hash_bytes(item_key(item)), item);
    table_remove(&index->table, &by_id, &at);
    list_remove(&item->in_order);
}

/* ---- messages ---- */

static void recycle(struct buf *b)
{
    if (b->cap > BUFFER_KEPT)
        buf_release(b);
    buf_clear(b);
}

enum tx_location tx_locate(const struct tx_machine *m, unsigned slot, struct tx_peer *ret)
{
    *ret = (struct tx_peer){ 0 };
    return m->host.locate(m->host.ctx, slot, ret);
}

bool tx_any_unreachable(const struct tx_machine *m, struct tx_slots slots)
{
    struct tx_peer owner;
    for (size_t i = 0; i < slots.n; i++)
        if (tx_locate(m, slots.v[i], &owner) == TX_UNREACHABLE)
            return true;
    return false;
}

void tx_envelope_put(struct buf *sequence, const struct tx_peer *peer, struct bytes message)
{
    (void)buf_append(sequence, bytes_of(peer, sizeof(*peer)));
    (void)buf_append(sequence, bytes_of(&message.n, sizeof(message.n)));
    (void)buf_append(sequence, message);
}

const struct tx_peer *tx_envelope_take(struct bytes *sequence, struct bytes *ret_message)
{
    const size_t head = sizeof(struct tx_peer) + sizeof(size_t);
    const struct tx_peer *peer = (const struct tx_peer *)sequence->p;
    size_t n;
    memcpy(&n, peer + 1, sizeof(n));
    *ret_message = bytes_of(sequence->p + head, n);
    *sequence = bytes_of(sequence->p + head + n, sequence->n - head - n);
    return peer;
}

void tx_received(struct tx_machine *m, const struct tx_peer *from, struct bytes message)
{
    tx_envelope_put(&m->inbox, from, message);
}

void tx_send(struct tx_machine *m, const struct tx_peer *to, const struct tx_message *message)
{
    buf_clear(&m->scratch);
    tx_message_write(message, &m->scratch);
    if (to->id[0])
        m->host.send(m->host.ctx, to, buf_bytes(&m->scratch));
    else
        tx_received(m, to, buf_bytes(&m->scratch));
}

enum tx_location tx_send_to_owner(struct tx_machine *m, unsigned slot, const struct tx_message *message)
{
    struct tx_peer owner;
    enum tx_location location = tx_locate(m, slot, &owner);
    if (location != TX_UNREACHABLE)
        tx_send(m, &owner, message);
    return location;
}

static bool is_known_notice(const struct tx_machine *m, const struct tx_message *ended)
{
    return tx_is_notice(ended->id.term) && ended->ended.n &&
           tx_has_ended(m, (struct tx_id){ ended->id.term, ended->ended.v[0].last });
}

static void handle(struct tx_machine *m, const struct tx_peer *from, const struct tx_message *message)
{
    switch (message->kind) {
    case TX_LOCK:
        tx_participant_lock(m, from, message);
        break;
    case TX_STEP:
        tx_participant_step(m, from, message);
        break;
    case TX_RELEASE:
        tx_participant_release(m, message);
        break;
    case TX_GRANTED:
    case TX_REPLY:
    case TX_REFUSAL:
    case TX_RETRY:
    case TX_LOST:
        tx_calls_answered(m, message);
        break;
    case TX_ASK:
        tx_coordinator_ask(m, from, message);
        break;
    case TX_YIELD:
        tx_coordinator_yield(m, from, message);
        break;
    case TX_OFFER:
        tx_participant_offer(m, message);
        break;
    case TX_BUSY:
        tx_participant_busy(m, message);
        break;
    case TX_RECORD_ENDED:
        if (tx_may_write(m) && !is_known_notice(m, message))
            tx_record(m, message);
        break;
    default:
        break;
    }
}

static void read_inbox(struct tx_machine *m)
{
    struct buf full = m->inbox;
    m->inbox = m->reading;
    m->reading = full;
    for (struct bytes rest = buf_bytes(&full), in; rest.n;) {
        const struct tx_peer *from = tx_envelope_take(&rest, &in);
        for (struct tx_message message; in.n && tx_message_read(&in, &message); tx_message_done(&message))
            handle(m, from, &message);
    }
    recycle(&m->reading);
}

/* ---- running ---- */

void tx_tick_by(struct tx_machine *m, msec_t time)
{
    if (time < m->tick_at)
        m->tick_at = time;
}

static void enter_mode(struct tx_machine *m, enum tx_mode mode)
{
    if (mode != m->mode)
        m->tick_at = 0;
    m->mode = mode;
    if (mode == TX_FOLLOWING || m->replaced) /* The positions, and perhaps the records, are of another history. */
        tx_unsynced_discard(m);
    if (m->last_id.term && (mode == TX_FOLLOWING || m->replaced))
        tx_coordinator_end_term(m);
    m->replaced = false;
    if (!m->last_id.term && tx_may_write(m))
        tx_coordinator_begin_term(m);
}

static void advance_ready(struct tx_machine *m)
{
    struct list ready;
    list_init(&ready);
    list_splice(&ready, &m->ready);
    for (struct list_node *at; (at = list_pop_front(&ready));)
        tx_coordinator_advance(LIST_ITEM(at, struct tx, in_ready));
}

static bool has_work(const struct tx_machine *m)
{
    return m->inbox.n || !list_empty(&m->ready) || (m->may_grant && !m->clients_first);
}

void tx_run(struct tx_machine *m, enum tx_mode mode, msec_t now)
{
    m->now = now;
    enter_mode(m, mode);
    if (now >= m->tick_at) {
        m->tick_at = INT64_MAX;
        tx_coordinator_tick(m);
        tx_participant_tick(m);
    }
    for (int round = 0; round < ROUNDS_MAX && has_work(m); round++) {
        if (m->may_grant && !m->clients_first)
            tx_participant_grant(m);
        read_inbox(m);
        advance_ready(m);
    }
    if (!m->replaced)
        tx_unsynced_send(m);
    m->clients_first = false;
    recycle(&m->scratch);
    if (!list_empty(&m->active) || !list_empty(&m->waiters) || m->vacating_periods ||
        (tx_may_write(m) && m->stats.entries))
        tx_tick_by(m, now + TX_TICK_MS);
}

msec_t tx_deadline(const struct tx_machine *m)
{
    if (has_work(m) || m->may_grant || (m->replaced && m->last_id.term))
        return 0;
    msec_t synced_at = tx_unsynced_deadline(m);
    return synced_at < m->tick_at ? synced_at : m->tick_at;
}

struct tx_machine *tx_machine_new(const struct tx_host *host, const struct tx_hooks *hooks, uint64_t seed)
{
    struct tx_machine *m = mem_zalloc(sizeof(*m));
    m->host = *host;
    m->hooks = *hooks;
    m->inbox = m->reading = m->scratch = m->next_batch = m->notified = BUF_INIT(BUF_UNLIMITED);
    prng_init(&m->prng, seed);
    m->last_tag = prng_u64(&m->prng) >> 16; /* An answer to an earlier process must not match a call. */
    m->last_tie = prng_u64(&m->prng) >> 16;
    index_init(&m->entries);
    index_init(&m->begun);
    index_init(&m->terms);
    index_init(&m->attempts);
    list_init(&m->unsynced);
    list_init(&m->waiters);
    list_init(&m->queued);
    list_init(&m->active);
    list_init(&m->ready);
    return m;
}

void tx_machine_free(struct tx_machine *m)
{
    if (!m)
        return;
    while (!list_empty(&m->active)) /* The hook `failed` may start the transaction that was next in its own queue. */
        tx_coordinator_end_term(m);
    tx_participant_drop_waiters(m);
    tx_unsynced_discard(m);
    tx_clear(m);
    table_done(&m->entries.table);
    table_done(&m->begun.table);
    table_done(&m->terms.table);
    table_done(&m->attempts.table);
    buf_done(&m->inbox);
    buf_done(&m->reading);
    buf_done(&m->scratch);
    mem_free((void *)m->holds);
    mem_free(m);
}

/* ---- monitoring ---- */

const struct tx_stats *tx_stats(const struct tx_machine *m)
{
    return &m->stats;
}

static struct tx_view view_of_coordinator(const struct tx *tx)
{
    struct tx_view v = { .term = tx->item.id.term,
                         .number = tx->state == TX_PROBING ? 0 : tx->item.id.number,
                         .is_coordinator = true,
                         .coordinator_slot = tx->coordinator_slot,
                         .since = (msec_t)tx->rank.born };
    if (tx_has_begun(tx))
        v.state = tx->recoveries ? "recovering" : "running";
    else
        v.state = v.number ? "locking" : "waiting";
    if (tx_has_begun(tx) && (tx->flags & TX_SCRIPT))
        v.script = buf_bytes(&tx->program);
    for (unsigned i = 0; i < tx->shards_n; i++) {
        v.slots += tx->shards[i].slots.n;
        v.steps += tx->shards[i].steps;
    }
    return v;
}

void tx_each(const struct tx_machine *m, void (*visit)(void *ctx, const struct tx_view *), void *ctx)
{
    LIST_EACH(&m->active, at) {
        struct tx_view v = view_of_coordinator(LIST_ITEM(at, struct tx, in_all));
        visit(ctx, &v);
    }
    LIST_EACH(&m->entries.order, at) {
        const struct tx_entry *e = tx_item_at(at);
        struct tx_view v = { .term = e->item.id.term,
                             .number = e->item.id.number,
                             .holds_locks = !e->unlocked,
                             .state = e->unlocked ? "applied" : "locked",
                             .coordinator_slot = e->coordinator_slot,
                             .slots = e->slots.n,
                             .steps = tx_entry_steps(e),
                             .since = e->time };
        visit(ctx, &v);
    }
}
