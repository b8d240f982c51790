/* A participant grants locks by rank, runs each step once, and keeps its records until the coordinator releases them.
 *
 * A LOCK waits here only for other transactions, and briefly for woken clients. For any other obstacle the answer is
 * RETRY, which makes a transaction that has not started give up its locks. So ranks alone decide who waits for whom,
 * and YIELD breaks every cycle.
 *
 * A holder is stalled if its coordinator has reported no progress for a second, which can last as long as another shard
 * is down. Only probes and started transactions wait for it, and they keep nobody from their other slots meanwhile.
 *
 * Transactions that name different keys share a slot. The keys are only in memory, so a holder that this node has read
 * from a master or a file has whole slots.
 *
 * A late script waits only for slot 0, which the open script holds. If that script needs one of the late script's
 * slots, the late script's coordinator answers YIELD with OFFER, and the slot gets both holders. This is a loan. */
#include "cluster/gateway/tx_inner.h"

#include <stdio.h>

#include "common/assert.h"
#include "common/memory/alloc.h"
#include "common/memory/release.h"
#include "common/xxh3.h"

enum {
    RESERVED_MS = 100, /* from the answer to a probe until its LOCK arrives */
    VACATING_PERIOD_MS = 40,
    FOREIGN_ASKS_MAX = 50, /* leaves time to correct an outdated view of the slot's owner */
    TURN_WAIT_MS = 250,
    CONTESTED_TURN_WAIT_MS = 20,
};

/* The wait of a further lock for woken clients. A time is 0 until it applies. */
struct turn_wait {
    msec_t since, contested_since;
    bool is_over;
};

struct waiter {
    struct list_node in_waiters;
    struct tx_peer from;
    struct tx_message lock; /* owns its slots and keys; its data is `check` */
    msec_t expires_at;
    struct turn_wait turn;
    int stalled_slot;    /* whose stalled holder it has waited for, or -1 */
    bool is_reservation; /* an answered probe, which keeps its place for the LOCK */
    char check[];
};

enum verdict { ANSWERED, WAITS_IN_LINE, WAITS_ASIDE };

/* For an answer that tells the coordinator what the ledger has. */
static void confirm(struct tx_machine *m, const struct tx_peer *to, const struct tx_message *request,
                    const struct tx_message *response)
{
    (request->flags & TX_UNSYNCED ? tx_send : tx_send_synced)(m, to, response);
}

static void answer(struct tx_machine *m, const struct tx_peer *to, const struct tx_message *request, enum tx_kind kind,
                   struct bytes data)
{
    const struct tx_message response = { kind, request->id, .tag = request->tag, .data = data };
    if (kind == TX_LOST)
        tx_prove_mastership(m);
    if (kind == TX_LOST || kind == TX_REPLY)
        confirm(m, to, request, &response);
    else
        tx_send(m, to, &response);
}

/* ---- the queue ---- */

static struct waiter *waiter_at(struct list_node *at)
{
    return LIST_ITEM(at, struct waiter, in_waiters);
}

static void drop_waiter(struct waiter *w)
{
    list_remove(&w->in_waiters);
    tx_message_done(&w->lock);
    mem_free(w);
}

void tx_participant_drop_waiters(struct tx_machine *m)
{
    LIST_EACH_SAFE(&m->waiters, at) {
        drop_waiter(waiter_at(at));
    }
}

/* The coordinator has repeated its request, or is using its reservation. */
static bool is_superseded(const struct waiter *w, const struct tx_message *lock)
{
    return w->lock.tag == lock->tag || (w->is_reservation && !tx_outranks(w->lock.rank, lock->rank));
}

void tx_participant_lock(struct tx_machine *m, const struct tx_peer *from, const struct tx_message *lock)
{
    if (lock->slots.n == 0)
        return;
    struct waiter *w = mem_alloc(sizeof(*w) + lock->data.n);
    *w = (struct waiter){ .from = *from, .expires_at = m->now + TX_WAITER_MS, .stalled_slot = -1 };
    w->lock = (struct tx_message){ TX_LOCK, lock->id, .tag = lock->tag, .slot = lock->slot, .rank = lock->rank };
    w->lock.flags = lock->flags;
    w->lock.idle = lock->idle;
    w->lock.blocks_migration = lock->blocks_migration;
    w->lock.data = bytes_of(memcpy(w->check, lock->data.p, lock->data.n), lock->data.n);
    tx_slots_add(&w->lock.slots, lock->slots);
    if (lock->rank.level == TX_LEVEL_UNSTARTED)
        tx_ranges_add(&w->lock.keys, &lock->keys);
    struct list_node *before = m->waiters.head.prev;
    while (before != &m->waiters.head && tx_outranks(lock->rank, waiter_at(before)->lock.rank))
        before = before->prev;
    list_insert_between(before, &w->in_waiters, before->next);
    if (before != &m->waiters.head && is_superseded(waiter_at(before), lock)) {
        w->turn = waiter_at(before)->turn;
        drop_waiter(waiter_at(before));
    }
    m->may_grant = true;
}

/* ---- granting ---- */

static bool has_started(const struct tx_message *lock)
{
    return lock->rank.level != TX_LEVEL_UNSTARTED;
}

static bool may_borrow(const struct tx_message *lock)
{
    return lock->rank.level == TX_LEVEL_OPEN && (lock->flags & (TX_LOANS | TX_TENTATIVE)) == TX_LOANS;
}

static bool has_offered(const struct tx_entry *holder, const struct tx_message *lock)
{
    return lock->rank.level == TX_LEVEL_OPEN && memcmp(&holder->borrower, &lock->rank, sizeof(lock->rank)) == 0;
}

static bool excludes(const struct tx_machine *m, const struct tx_entry *holder, const struct tx_message *lock,
                     unsigned slot)
{
    if (has_offered(holder, lock))
        return !may_borrow(lock);
    return tx_keys_conflict(&holder->keys, &lock->keys, slot) ||
           (m->host.is_awaited && m->host.is_awaited(m->host.ctx, slot));
}

/* Returns a holder of one of the slots that has made an offer to this request, or NULL. */
static const struct tx_entry *find_lender(const struct tx_machine *m, const struct tx_message *lock)
{
    for (size_t i = 0; lock->rank.level == TX_LEVEL_OPEN && i < lock->slots.n; i++)
        for (const struct tx_hold *h = tx_holds(m, lock->slots.v[i]); h; h = h->next)
            if (has_offered(h->entry, lock))
                return h->entry;
    return NULL;
}

/* A key-by-key migration moves no key while the slot is locked. Its holder may be waiting for the open script, so that
 * script must not wait for the migration. */
static bool is_available(const struct tx_machine *m, const struct tx_message *lock, unsigned slot)
{
    enum tx_service service = m->host.service(m->host.ctx, slot);
    return service == TX_SERVED || (service == TX_MOVING_KEYS && has_started(lock) && tx_is_locked(m, slot));
}

/* The target of a handoff serves a slot before the source hides its keys, so KEYS and DBSIZE would see them twice. */
static bool is_handing_off(const struct tx_machine *m)
{
    struct tx_peer owner;
    for (unsigned slot = 0; slot < CLUSTER_SLOTS; slot++)
        if (m->host.service(m->host.ctx, slot) == TX_NOT_SERVED && tx_locate(m, slot, &owner) == TX_HERE)
            return true;
    return false;
}

static bool slots_are_unavailable(const struct tx_machine *m, const struct tx_message *lock)
{
    for (size_t i = 0; i < lock->slots.n; i++)
        if (!is_available(m, lock, lock->slots.v[i]))
            return true;
    if ((lock->flags & (TX_ALL_SLOTS | TX_PROBE)) == TX_ALL_SLOTS && is_handing_off(m))
        return true;
    if (has_started(lock))
        return false;
    bool vacating = m->vacating_periods &&
                    (tx_slots_overlap(lock->slots, m->vacating[0]) || tx_slots_overlap(lock->slots, m->vacating[1]));
    return vacating || m->mode != TX_SERVING;
}

/* A tool that has opened several slots may be waiting for this script before it turns to the slot that the script
 * needs. The script cannot give way, so this node takes over that part of the tool's work. */
static void finish_migrations(const struct tx_machine *m, const struct tx_message *lock)
{
    if (!lock->blocks_migration || !m->host.finish_migration || !tx_may_write(m))
        return;
    for (size_t i = 0; i < lock->slots.n; i++)
        if (m->host.service(m->host.ctx, lock->slots.v[i]) == TX_MOVING_KEYS && !tx_is_locked(m, lock->slots.v[i]))
            m->host.finish_migration(m->host.ctx, lock->slots.v[i]);
}

/* If the waiter can neither borrow nor start again, a holder that has written must stop. */
static void send_yield(struct tx_machine *m, struct tx_entry *holder, const struct tx_message *lock)
{
    bool spares = lock->rank.level == TX_LEVEL_STARTED || (lock->flags & TX_TENTATIVE) || may_borrow(lock);
    holder->yield_at = m->now + TX_ASK_MS;
    struct tx_message yield = { TX_YIELD, holder->item.id, .flags = spares ? lock->flags & TX_LOANS : 0,
                                .rank = lock->rank };
    (void)tx_send_to_owner(m, holder->coordinator_slot, &yield);
}

/* Returns true if a holder excludes the request, and sends YIELD to those that may have a lower rank. */
static bool contend(struct tx_machine *m, const struct tx_message *lock)
{
    bool excluded = false;
    for (size_t i = 0; i < lock->slots.n; i++) {
        for (const struct tx_hold *h = tx_holds(m, lock->slots.v[i]); h; h = h->next) {
            if (!excludes(m, h->entry, lock, lock->slots.v[i]))
                continue;
            excluded = true;
            h->entry->blocks_migration |= lock->blocks_migration != 0;
            if (m->now >= h->entry->yield_at && tx_outranks(lock->rank, h->entry->rank))
                send_yield(m, h->entry, lock);
        }
    }
    return excluded;
}

static bool is_stalled(const struct tx_machine *m, const struct tx_message *lock, unsigned slot)
{
    for (const struct tx_hold *h = tx_holds(m, slot); h; h = h->next)
        if (m->now >= h->entry->stalls_at && excludes(m, h->entry, lock, slot))
            return true;
    return false;
}

static bool meets_stalled_holder(const struct tx_machine *m, struct waiter *w)
{
    for (size_t i = 0; i < w->lock.slots.n; i++) {
        if (!is_stalled(m, &w->lock, w->lock.slots.v[i]))
            continue;
        w->stalled_slot = w->lock.slots.v[i];
        return true;
    }
    return false;
}

static void report_loan(struct tx_machine *m, struct tx_id borrower, struct tx_id lender)
{
    char text[256];
    (void)snprintf(text, sizeof(text),
                   "To resolve a deadlock, script " TX_ID_FORMAT
                   " borrows a slot of the unfinished script " TX_ID_FORMAT
                   ". Both will finish, but they are not isolated from each other.",
                   borrower.term, borrower.number, lender.term, lender.number);
    m->stats.loans++;
    if (m->host.warn)
        m->host.warn(m->host.ctx, text);
}

static struct tx_entry *record_lock(struct tx_machine *m, const struct tx_message *lock)
{
    const struct tx_entry *lender = find_lender(m, lock);
    if (lender)
        report_loan(m, lock->id, lender->item.id);
    bool shares = false;
    for (size_t i = 0; i < lock->slots.n; i++)
        shares |= tx_is_locked(m, lock->slots.v[i]);
    ASSERT(!shares || lender || lock->keys.n);
    tx_record(m, &(struct tx_message){ TX_RECORD_LOCK, lock->id, .slot = lock->slot, .anchor = lock->slots.v[0],
                                       .slots = lock->slots, .time = (uint64_t)m->host.wall(m->host.ctx),
                                       .flags = shares ? TX_SHARED : 0 });
    struct tx_entry *e = tx_index_find(&m->entries, lock->id);
    tx_ranges_add(&e->keys, &lock->keys);
    for (size_t i = 0; lock->idle && i < lock->slots.n; i++)
        e->idle |= (unsigned)lock->idle & tx_idle_bits(lock->slots.v[i], e->coordinator_slot);
    e->rank = lock->rank;
    if (e->rank.level == TX_LEVEL_OPEN) /* A late script loses that level when it is recovered. */
        e->rank.level = TX_LEVEL_STARTED;
    e->stalls_at = m->now + TX_LOCK_WAIT_MS;
    e->ask_at = m->now + TX_ASK_MS;
    return e;
}

/* Returns false after it has answered the waiter. */
static bool admit(struct tx_machine *m, const struct waiter *w)
{
    const struct tx_message *lock = &w->lock;
    const char *obstacle = m->host.obstacle(m->host.ctx, has_started(lock) && !(lock->flags & TX_READ_ONLY));
    bool started = has_started(lock); /* Its coordinator would take a REFUSAL for a lost record. */
    struct buf refusal = BUF_INIT(BUF_UNLIMITED);
    if (obstacle)
        (void)buf_printf(&refusal, started ? "-%s" : "-%s\r\n", obstacle);
    bool admitted =
        !obstacle && (started || m->hooks.admit(m->hooks.ctx, lock->data, lock->slots.v, lock->slots.n, &refusal));
    if (!admitted)
        answer(m, &w->from, lock, started ? TX_RETRY : TX_REFUSAL, buf_bytes(&refusal));
    buf_done(&refusal);
    return admitted;
}

/* Without a reservation, the transactions of this node would always get a slot before a remote one that has waited. */
static enum verdict serve_probe(struct tx_machine *m, struct waiter *w)
{
    if (meets_stalled_holder(m, w)) {
        (void)contend(m, &w->lock);
        return WAITS_ASIDE;
    }
    if (has_started(&w->lock) && w->lock.slots.n && !admit(m, w))
        return ANSWERED;
    answer(m, &w->from, &w->lock, TX_GRANTED, BYTES(""));
    w->is_reservation = true;
    w->expires_at = m->now + RESERVED_MS;
    return w->stalled_slot >= 0 ? WAITS_IN_LINE : ANSWERED;
}

static enum verdict wait_for_holders(struct tx_machine *m, struct waiter *w)
{
    if (!meets_stalled_holder(m, w))
        return WAITS_IN_LINE;
    if (has_started(&w->lock))
        return WAITS_ASIDE;
    answer(m, &w->from, &w->lock, TX_RETRY, BYTES(""));
    return ANSWERED;
}

/* Whether a transaction holds one of the slots, or one that is not a script waits for it. */
static bool is_contested(struct tx_machine *m, struct tx_slots slots)
{
    for (size_t i = 0; i < slots.n; i++)
        if (tx_is_locked(m, slots.v[i]))
            return true;
    LIST_EACH(&m->waiters, at) {
        const struct tx_message *other = &waiter_at(at)->lock;
        for (size_t i = 0; !has_started(other) && !(other->flags & TX_SCRIPT) && i < other->slots.n; i++)
            if (tx_slots_has(slots, other->slots.v[i]))
                return true;
    }
    return false;
}

/* The hook `admit` cannot refuse a further lock, so that lock waits for woken clients as if its message were late. The
 * client may be behind a transaction that waits for the script, so a contested slot ends the wait early. */
static bool awaits_turn(struct tx_machine *m, struct waiter *w)
{
    struct turn_wait *t = &w->turn;
    msec_t since = t->since ? t->since : m->now;
    if (!has_started(&w->lock) || t->is_over || !m->hooks.has_turn)
        return false;
    struct tx_message held = { 0 };
    struct bytes data = w->lock.data;
    (void)tx_message_read(&data, &held); /* Older coordinators name no slots. */
    bool has_turn = m->hooks.has_turn(m->hooks.ctx, w->lock.slots, held.slots, since);
    tx_message_done(&held);
    if (!has_turn)
        return false;
    t->since = since;
    if (!is_contested(m, w->lock.slots))
        t->contested_since = 0;
    else if (!t->contested_since)
        t->contested_since = m->now;
    t->is_over =
        m->now - since >= TURN_WAIT_MS || (t->contested_since && m->now - t->contested_since >= CONTESTED_TURN_WAIT_MS);
    return !t->is_over;
}

void tx_turn_ended(struct tx_machine *m)
{
    m->may_grant |= !list_empty(&m->waiters) && has_started(&waiter_at(list_first(&m->waiters))->lock);
}

/* `wanted` has the slots for which higher ranks wait. A started transaction overtakes them, because they may be waiting
 * for its end. */
static enum verdict serve_waiter(struct tx_machine *m, struct waiter *w, const uint8_t *wanted)
{
    struct tx_message *lock = &w->lock;
    if (w->is_reservation)
        return WAITS_IN_LINE;
    if (!has_started(lock) && w->stalled_slot >= 0 && is_stalled(m, lock, (unsigned)w->stalled_slot))
        return WAITS_ASIDE; /* There may be many such probes, each for thousands of slots. */
    struct tx_entry *e = tx_index_find(&m->entries, lock->id);
    if (e)
        tx_slots_remove(&lock->slots, e->slots);
    if (!tx_may_write(m) || slots_are_unavailable(m, lock)) {
        finish_migrations(m, lock);
        answer(m, &w->from, lock, TX_RETRY, BYTES(""));
        return ANSWERED;
    }
    if ((lock->flags & TX_TENTATIVE) && find_lender(m, lock)) {
        tx_send(m, &w->from, &(struct tx_message){ TX_RETRY, lock->id, .tag = lock->tag, .flags = TX_TENTATIVE });
        return ANSWERED;
    }
    if (lock->flags & TX_PROBE)
        return serve_probe(m, w);
    bool is_provisional = (lock->flags & TX_UNSYNCED) && (!e || e->is_provisional);
    if (!e || lock->slots.n) {
        if (lock->slots.n == 0 || (e && e->unlocked) || tx_has_ended(m, lock->id)) {
            answer(m, &w->from, lock, TX_LOST, BYTES(""));
            return ANSWERED;
        }
        if (awaits_turn(m, w))
            return WAITS_ASIDE;
        if (contend(m, lock) || (!has_started(lock) && tx_slots_overlap(lock->slots, wanted)))
            return wait_for_holders(m, w);
        if (!admit(m, w))
            return ANSWERED;
        e = record_lock(m, lock);
    }
    e->is_provisional = is_provisional;
    confirm(m, &w->from, lock, &(struct tx_message){ TX_GRANTED, lock->id, .tag = lock->tag, .anchor = e->anchor });
    return ANSWERED;
}

void tx_participant_grant(struct tx_machine *m)
{
    uint8_t wanted[CLUSTER_SLOTS / 8] = { 0 };
    m->may_grant = false;
    LIST_EACH_SAFE(&m->waiters, at) {
        struct waiter *w = waiter_at(at);
        enum verdict verdict = m->now >= w->expires_at ? ANSWERED : serve_waiter(m, w, wanted);
        for (size_t i = 0; verdict == WAITS_IN_LINE && i < w->lock.slots.n; i++)
            bit_set(wanted, w->lock.slots.v[i]);
        if (verdict == ANSWERED)
            drop_waiter(w);
    }
}

void tx_participant_offer(struct tx_machine *m, const struct tx_message *offer)
{
    struct tx_entry *e = tx_index_find(&m->entries, offer->id);
    if (!e)
        return;
    e->borrower = offer->rank;
    m->may_grant = true;
}

bool tx_participant_seize(struct tx_machine *m, const struct tx_message *lock)
{
    if (slots_are_unavailable(m, lock) || m->host.obstacle(m->host.ctx, false) || contend(m, lock))
        return false;
    (void)record_lock(m, lock);
    return true;
}

/* ---- steps ---- */

/* The first step on the keys of an idle slot takes the place of a further lock, so it too waits for woken clients. */
static bool step_awaits_turn(struct tx_machine *m, struct tx_entry *e, const struct tx_message *step)
{
    unsigned used = e->idle & ~(unsigned)step->idle;
    if (!used || !m->hooks.has_turn)
        return false;
    struct tx_slots wanted = { (uint16_t[2]){ 0 }, (used & TX_IDLE_SLOT_0) != 0 };
    if (used & TX_IDLE_COORDINATOR_SLOT)
        wanted.v[wanted.n++] = (uint16_t)e->coordinator_slot;
    e->turn_since = e->turn_since ? e->turn_since : m->now;
    return m->now - e->turn_since < TURN_WAIT_MS && m->hooks.has_turn(m->hooks.ctx, wanted, e->slots, e->turn_since);
}

static void run_step(struct tx_machine *m, struct tx_entry *e, const struct tx_message *step, uint64_t hash)
{
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    ASSERT(tx_may_write(m));
    ASSERT(!e->unlocked);
    e->idle &= (unsigned)step->idle;
    e->turn_since = 0;
    m->host.step_begins(m->host.ctx, e->time);
    m->stepping = e;
    m->hooks.step(m->hooks.ctx, step->data, &reply);
    m->stepping = NULL;
    if (!m->replaced) /* The step may have been DEBUG RELOAD. */
        tx_record(m, &(struct tx_message){ TX_RECORD_STEP, step->id, .tag = hash, .count = step->count,
                                           .last = step->last, .data = buf_bytes(&reply) });
    m->host.step_ends(m->host.ctx);
    buf_release(&reply);
}

/* During a handoff, the record may already be at the new owner. So only a node that serves the slot may conclude from
 * a missing record that it is lost. */
static bool is_responsible(const struct tx_machine *m, const struct tx_entry *e, unsigned anchor)
{
    struct tx_peer owner;
    return e ? tx_locate(m, anchor, &owner) == TX_HERE : m->host.service(m->host.ctx, anchor) == TX_SERVED;
}

void tx_participant_step(struct tx_machine *m, const struct tx_peer *from, const struct tx_message *step)
{
    struct tx_entry *e = tx_index_find(&m->entries, step->id);
    if (!tx_may_write(m) || !is_responsible(m, e, (unsigned)step->anchor) || (e && step_awaits_turn(m, e, step))) {
        answer(m, from, step, TX_RETRY, BYTES(""));
        return;
    }
    uint64_t hash = xxh3(step->data), recorded_hash = ~hash;
    struct bytes reply = BYTES("");
    if (e && e->anchor == step->anchor && e->slots.n >= step->locks) {
        if (step->count == tx_entry_steps(e) && !e->unlocked)
            run_step(m, e, step, hash);
        if (!m->replaced && step->count < tx_entry_steps(e))
            reply = tx_entry_reply(e, step->count, &recorded_hash);
    }
    answer(m, from, step, hash == recorded_hash ? TX_REPLY : TX_LOST, reply);
}

/* ---- the end of a transaction ---- */

/* A node that cannot write now sends ASK later. So does one that ignores the release of a provisional lock, because a
 * power failure may have taken the END, and the recovered script may rely on the lock by now. */
void tx_participant_release(struct tx_machine *m, const struct tx_message *release)
{
    LIST_EACH_SAFE(&m->waiters, at) {
        if (memcmp(&waiter_at(at)->lock.id, &release->id, sizeof(release->id)) != 0)
            continue;
        drop_waiter(waiter_at(at));
        m->may_grant = true;
    }
    const struct tx_entry *e = tx_index_find(&m->entries, release->id);
    if (tx_may_write(m) && e && (e->is_provisional || !(release->flags & TX_UNSYNCED)))
        tx_record(m, &(struct tx_message){ TX_RECORD_RELEASE, release->id, .ended = release->ended });
}

static bool holds_awaited_open_slot(const struct tx_machine *m, const struct tx_entry *e)
{
    for (size_t i = 0; m->vacating_periods && i < e->slots.n; i++) {
        unsigned slot = e->slots.v[i];
        if ((bit_get(m->vacating[0], slot) || bit_get(m->vacating[1], slot)) &&
            m->host.service(m->host.ctx, slot) == TX_MOVING_KEYS)
            return true;
    }
    return false;
}

/* If a server without a ledger has replaced the coordinator, nobody will ever finish the transaction or answer. */
static void ask_coordinator(struct tx_machine *m, struct tx_entry *e)
{
    struct tx_id id = e->item.id;
    e->ask_at = m->now + TX_ASK_MS;
    struct tx_message ask = { TX_ASK, id, .slot = e->coordinator_slot,
                              .flags = e->is_provisional && !tx_entry_steps(e) ? TX_UNSYNCED : 0,
                              .blocks_migration = e->blocks_migration || holds_awaited_open_slot(m, e) };
    e->blocks_migration = false;
    enum tx_location coordinator = tx_send_to_owner(m, e->coordinator_slot, &ask);
    e->foreign_asks = coordinator == TX_FOREIGN ? e->foreign_asks + 1 : 0;
    if (e->foreign_asks < FOREIGN_ASKS_MAX)
        return;
    struct tx_range only = { id.number, id.number };
    tx_participant_release(m, &(struct tx_message){ TX_RELEASE, id, .ended = { &only, 1, 1 } });
}

void tx_participant_busy(struct tx_machine *m, const struct tx_message *busy)
{
    struct tx_entry *e = tx_index_find(&m->entries, busy->id);
    if (e)
        e->stalls_at = m->now + TX_LOCK_WAIT_MS;
}

bool tx_vacate(struct tx_machine *m, const uint8_t *slots)
{
    LIST_EACH(&m->entries.order, at) {
        const struct tx_entry *e = tx_item_at(at);
        if (!tx_slots_overlap(e->slots, slots))
            continue;
        for (size_t i = 0; i < sizeof(m->vacating[0]); i++)
            m->vacating[0][i] |= slots[i];
        m->vacating_periods = 2;
        return false;
    }
    return true;
}

void tx_participant_tick(struct tx_machine *m)
{
    if (m->vacating_periods && m->now >= m->vacating_until) {
        memcpy(m->vacating[1], m->vacating[0], sizeof(m->vacating[0]));
        memset(m->vacating[0], 0, sizeof(m->vacating[0]));
        m->vacating_periods--;
        m->vacating_until = m->now + VACATING_PERIOD_MS;
    }
    m->may_grant |= !list_empty(&m->waiters);
    LIST_EACH_SAFE(&m->entries.order, at) {
        struct tx_entry *e = tx_item_at(at);
        if (tx_may_write(m) && m->now >= e->ask_at)
            ask_coordinator(m, e);
    }
}
