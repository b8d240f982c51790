/* The ledger: a shard's locks, finished steps, running programs and ended IDs.
 *
 * It changes only by records, so a master, its replicas and its files all have the ledger that belongs to their data.
 * A snapshot of it is the shortest sequence of records that rebuilds it. */
#include "cluster/gateway/tx_inner.h"

#include "common/assert.h"
#include "common/memory/alloc.h"

enum { TERMS_MAX = 1024 };

struct term {
    struct tx_item item; /* with the number 0; the least recently changed term is the first */
    struct tx_ranges ended;
};

/* ---- queries ---- */

struct tx_hold *tx_holds(const struct tx_machine *m, unsigned slot)
{
    return m->holds ? m->holds[slot] : NULL;
}

bool tx_was_used(const struct tx_machine *m)
{
    return m->stats.entries || !list_empty(&m->terms.order);
}

bool tx_is_locked(const struct tx_machine *m, unsigned slot)
{
    return tx_holds(m, slot) != NULL;
}

bool tx_key_is_locked(const struct tx_machine *m, unsigned slot, struct bytes key)
{
    if (!tx_syncs(m))
        return true;
    struct tx_range only = { tx_key(slot, key), tx_key(slot, key) };
    for (const struct tx_hold *h = tx_holds(m, slot); h; h = h->next)
        if (!(h->entry->idle & tx_idle_bits(slot, h->entry->coordinator_slot)) &&
            tx_keys_conflict(&h->entry->keys, &(struct tx_ranges){ &only, 1, 1 }, slot))
            return true;
    return false;
}

bool tx_step_has_lock(const struct tx_machine *m, unsigned slot)
{
    for (const struct tx_hold *h = tx_holds(m, slot); h; h = h->next)
        if (h->entry == m->stepping)
            return true;
    return false;
}

bool tx_has_ended(const struct tx_machine *m, struct tx_id id)
{
    const struct term *t = tx_index_find(&m->terms, (struct tx_id){ id.term, 0 });
    return t && tx_ranges_has(&t->ended, id.number);
}

msec_t tx_unfinished_sync(const struct tx_machine *m)
{
    uint64_t latest = 0;
    LIST_EACH(&m->terms.order, at) {
        const struct term *t = tx_item_at(at);
        uint64_t number = tx_is_notice(t->item.id.term) && t->ended.n ? t->ended.v[0].last : 0;
        latest = number % 2 == 0 && number > latest ? number : latest;
    }
    return (msec_t)(latest / 2);
}

size_t tx_entry_steps(const struct tx_entry *e)
{
    return e->steps.n / sizeof(struct tx_done_step);
}

struct bytes tx_entry_reply(const struct tx_entry *e, size_t step, uint64_t *ret_hash)
{
    struct tx_done_step done;
    memcpy(&done, e->steps.p + step * sizeof(done), sizeof(done));
    *ret_hash = done.hash;
    return done.reply_n ? bytes_of(e->replies.p + done.reply_at, done.reply_n) : BYTES("");
}

/* ---- applying records ---- */

static void add_hold(struct tx_hold **list, struct tx_entry *e)
{
    struct tx_hold *h = mem_alloc(sizeof(*h));
    *h = (struct tx_hold){ e, *list };
    *list = h;
}

static void remove_hold(struct tx_hold **list, const struct tx_entry *e)
{
    while (*list && (*list)->entry != e)
        list = &(*list)->next;
    struct tx_hold *h = *list;
    ASSERT(h);
    *list = h->next;
    mem_free(h);
}

/* The host learns only about a slot's first lock and its last unlock. */
static void set_held(struct tx_machine *m, struct tx_slots slots, struct tx_entry *e, bool held)
{
    if (!m->holds)
        m->holds = (struct tx_hold **)mem_zalloc(CLUSTER_SLOTS * sizeof(struct tx_hold *));
    struct tx_slots changed = { mem_alloc((slots.n + 1) * sizeof(*slots.v)), 0 };
    for (size_t i = 0; i < slots.n; i++) {
        struct tx_hold **list = &m->holds[slots.v[i]];
        bool was_free = !*list;
        if (held)
            add_hold(list, e);
        else
            remove_hold(list, e);
        if (was_free || !*list)
            changed.v[changed.n++] = slots.v[i];
    }
    m->stats.locked_slots += held ? changed.n : -changed.n;
    if (changed.n)
        m->clients_first |= m->host.set_locked(m->host.ctx, changed.v, changed.n, held);
    tx_slots_done(&changed);
}

static void unlock(struct tx_machine *m, struct tx_entry *e)
{
    if (e->unlocked)
        return;
    e->unlocked = true;
    set_held(m, e->slots, e, false);
    m->may_grant |= !list_empty(&m->waiters);
}

/* A snapshot may list a slot's holders in any order, so either side can have the flag. */
static bool conflicts(const struct tx_machine *m, const struct tx_message *r, const struct tx_entry *e)
{
    for (size_t i = 0; i < r->slots.n; i++)
        for (const struct tx_hold *h = tx_holds(m, r->slots.v[i]); h; h = h->next)
            if (h->entry == e || !((r->flags & TX_SHARED) || h->entry->shares))
                return true;
    return false;
}

static bool apply_lock(struct tx_machine *m, const struct tx_message *r)
{
    struct tx_entry *e = tx_index_find(&m->entries, r->id);
    if (e && (e->unlocked || r->last))
        return false;
    if (!r->last && conflicts(m, r, e))
        return false;
    if (!e) {
        e = mem_alloc(sizeof(*e));
        *e = (struct tx_entry){ .coordinator_slot = (unsigned)r->slot,
                                .anchor = (unsigned)r->anchor,
                                .unlocked = r->last,
                                .time = (msec_t)r->time,
                                .rank.born = UINT64_MAX };
        e->steps = e->replies = BUF_INIT(BUF_UNLIMITED);
        tx_index_add(&m->entries, &e->item, r->id);
        m->stats.entries++;
    }
    e->shares |= (r->flags & TX_SHARED) != 0;
    tx_slots_add(&e->slots, r->slots);
    if (!e->unlocked)
        set_held(m, r->slots, e, true);
    return true;
}

static bool apply_step(struct tx_machine *m, const struct tx_message *r)
{
    struct tx_entry *e = tx_index_find(&m->entries, r->id);
    if (!e || r->count != tx_entry_steps(e))
        return false;
    struct tx_done_step done = { r->tag, e->replies.n, r->data.n };
    (void)buf_append(&e->steps, bytes_of(&done, sizeof(done)));
    (void)buf_append(&e->replies, r->data);
    if (r->last)
        unlock(m, e);
    return true;
}

static void drop_entry(struct tx_machine *m, struct tx_entry *e)
{
    if (!e)
        return;
    unlock(m, e);
    tx_index_remove(&m->entries, &e->item);
    m->stats.entries--;
    tx_slots_done(&e->slots);
    tx_ranges_done(&e->keys);
    buf_done(&e->steps);
    buf_done(&e->replies);
    mem_free(e);
}

static void drop_term(struct tx_machine *m, struct term *t)
{
    tx_index_remove(&m->terms, &t->item);
    tx_ranges_done(&t->ended);
    mem_free(t);
}

static void apply_ended(struct tx_machine *m, const struct tx_message *r)
{
    struct tx_id key = { r->id.term, 0 };
    struct term *t = tx_index_find(&m->terms, key);
    if (!t) {
        if (m->terms.table.count == TERMS_MAX)
            drop_term(m, tx_item_at(list_first(&m->terms.order)));
        t = mem_zalloc(sizeof(*t));
        tx_index_add(&m->terms, &t->item, key);
    }
    list_remove(&t->item.in_order);
    list_push_back(&m->terms.order, &t->item.in_order);
    tx_ranges_add(&t->ended, &r->ended);
}

static void drop_begun(struct tx_machine *m, struct tx_begun *b)
{
    if (!b)
        return;
    tx_index_remove(&m->begun, &b->item);
    buf_done(&b->record);
    mem_free(b);
    m->stats.running--;
}

/* A repeated BEGIN counts a recovery. */
static void apply_begin(struct tx_machine *m, const struct tx_message *r)
{
    struct tx_begun *b = tx_index_find(&m->begun, r->id);
    if (!b) {
        b = mem_zalloc(sizeof(*b));
        b->record = BUF_INIT(BUF_UNLIMITED);
        tx_index_add(&m->begun, &b->item, r->id);
        m->stats.running++;
    }
    buf_clear(&b->record);
    tx_message_write(r, &b->record);
}

static bool apply(struct tx_machine *m, const struct tx_message *r)
{
    switch (r->kind) {
    case TX_RECORD_LOCK:
        return apply_lock(m, r);
    case TX_RECORD_STEP:
        return apply_step(m, r);
    case TX_RECORD_RELEASE:
        drop_entry(m, tx_index_find(&m->entries, r->id));
        apply_ended(m, r);
        return true;
    case TX_RECORD_ENDED:
        apply_ended(m, r);
        return true;
    case TX_RECORD_BEGIN:
        apply_begin(m, r);
        return true;
    case TX_RECORD_END:
        drop_begun(m, tx_index_find(&m->begun, r->id));
        return true;
    default:
        return false;
    }
}

void tx_record(struct tx_machine *m, const struct tx_message *r)
{
    bool applied = apply(m, r);
    ASSERT(applied);
    if (r->kind == TX_RECORD_BEGIN) { /* It may be large, and the ledger has it already encoded. */
        m->host.record(m->host.ctx, buf_bytes(&((struct tx_begun *)tx_index_find(&m->begun, r->id))->record));
        return;
    }
    buf_clear(&m->scratch);
    tx_message_write(r, &m->scratch);
    m->host.record(m->host.ctx, buf_bytes(&m->scratch));
}

void tx_prove_mastership(struct tx_machine *m)
{
    tx_record(m, &(struct tx_message){ TX_RECORD_ENDED, .id.term = m->last_id.term });
}

/* ---- records from elsewhere ---- */

static bool lists_shards(struct bytes data)
{
    for (struct tx_message shard; tx_message_read(&data, &shard);) {
        tx_message_done(&shard);
        if (shard.kind != TX_RECORD_SHARD || shard.last)
            return shard.kind == TX_RECORD_SHARD;
    }
    return false;
}

static bool is_record(const struct tx_message *r)
{
    if (r->kind == TX_RECORD_BEGIN)
        return r->id.number && lists_shards(r->data);
    return (r->kind >= TX_RECORD_LOCK && r->kind <= TX_RECORD_END) || r->kind == TX_RECORD_ENDED;
}

bool tx_records_are_valid(struct bytes records)
{
    bool valid = true;
    for (struct tx_message r; valid && tx_message_read(&records, &r); tx_message_done(&r))
        valid = is_record(&r);
    return valid && records.n == 0;
}

bool tx_replay(struct tx_machine *m, struct bytes records)
{
    bool valid = true;
    m->replaced = true;
    for (struct tx_message r; valid && tx_message_read(&records, &r); tx_message_done(&r))
        valid = is_record(&r) && apply(m, &r);
    return valid && records.n == 0;
}

bool tx_import_ended(struct tx_machine *m, struct bytes records)
{
    bool valid = true;
    for (struct tx_message r; valid && tx_message_read(&records, &r); tx_message_done(&r)) {
        valid = r.kind == TX_RECORD_ENDED;
        if (valid)
            tx_record(m, &r);
    }
    return valid && records.n == 0;
}

void tx_clear(struct tx_machine *m)
{
    m->replaced = true;
    LIST_EACH_SAFE(&m->entries.order, at) {
        drop_entry(m, tx_item_at(at));
    }
    LIST_EACH_SAFE(&m->begun.order, at) {
        drop_begun(m, tx_item_at(at));
    }
    LIST_EACH_SAFE(&m->terms.order, at) {
        drop_term(m, tx_item_at(at));
    }
}

static void record_for_each(struct tx_machine *m, struct tx_index *index, enum tx_kind kind)
{
    LIST_EACH_SAFE(&index->order, at) {
        const struct tx_item *item = tx_item_at(at);
        struct tx_range only = { item->id.number, item->id.number };
        tx_record(m, &(struct tx_message){ kind, item->id, .ended = { &only, 1, 1 } });
    }
}

void tx_reset(struct tx_machine *m)
{
    m->replaced = true;
    record_for_each(m, &m->begun, TX_RECORD_END);
    record_for_each(m, &m->entries, TX_RECORD_RELEASE);
}

/* ---- snapshots ---- */

static void save_terms(const struct tx_machine *m, bool with_notices, struct buf *out)
{
    LIST_EACH(&m->terms.order, at) {
        const struct term *t = tx_item_at(at);
        if (with_notices || !tx_is_notice(t->item.id.term))
            tx_message_write(&(struct tx_message){ TX_RECORD_ENDED, t->item.id, .ended = t->ended }, out);
    }
}

/* Another shard would never learn that an overdue sync has finished. */
void tx_export_ended(const struct tx_machine *m, struct buf *ret_records)
{
    save_terms(m, false, ret_records);
}

static void save_entry(const struct tx_entry *e, struct buf *out)
{
    struct tx_message lock = { .kind = TX_RECORD_LOCK,
                               .id = e->item.id,
                               .slot = e->coordinator_slot,
                               .anchor = e->anchor,
                               .slots = e->slots,
                               .time = (uint64_t)e->time,
                               .flags = e->shares ? TX_SHARED : 0,
                               .last = e->unlocked };
    tx_message_write(&lock, out);
    for (size_t i = 0; i < tx_entry_steps(e); i++) {
        struct tx_message step = { TX_RECORD_STEP, e->item.id, .count = i };
        step.data = tx_entry_reply(e, i, &step.tag);
        tx_message_write(&step, out);
    }
}

void tx_save(const struct tx_machine *m, struct buf *ret_records)
{
    save_terms(m, true, ret_records);
    LIST_EACH(&m->entries.order, at) {
        save_entry(tx_item_at(at), ret_records);
    }
    LIST_EACH(&m->begun.order, at) {
        const struct tx_begun *b = tx_item_at(at);
        (void)buf_append(ret_records, buf_bytes(&b->record));
    }
}
