/* Databases as a whole: figures, flushing, swapping, walking, random keys, and the cron work on
 * their tables. */
#include "server/keyspace/inner.h"

#include "common/memory/alloc.h"

static const struct bytes whole_db = { NULL, 0 }; /* instead of a key */

uint64_t db_size(const struct db *db)
{
    return db_count(db);
}

uint64_t db_volatile(const struct db *db)
{
    return db->sums.volatile_n;
}

uint64_t db_evicted(const struct db *db)
{
    return db->evicted;
}

void ks_reset_stats(struct keyspace *ks)
{
    ks->stats = (struct ks_stats){ .dirty = ks->stats.dirty };
    for (struct db *db = ks_next_used(ks, NULL); db; db = ks_next_used(ks, db))
        db->evicted = 0;
    for (unsigned slot = 0; slot < KEY_SLOTS && ks_by_slot(ks); slot++)
        ks_slot_reset_stats(ks, slot);
}

uint64_t ks_keys(const struct keyspace *ks)
{
    return ks->keys;
}

uint64_t ks_volatile(const struct keyspace *ks)
{
    return ks->sums.volatile_n;
}

msec_t db_avg_ttl(const struct db *db)
{
    if (!db->sums.volatile_n)
        return 0;
    __int128 ttl = db->expire_sum / (__int128)db->sums.volatile_n - db->ks->now;
    return ttl > 0 ? (msec_t)ttl : 0;
}

uint64_t db_table_slots(const struct db *db)
{
    return db->slots ? slots_table_slots(db->slots) : table_slots(&db->table);
}

size_t db_table_bytes(const struct db *db)
{
    return db->slots ? db->slots->table_bytes : table_bytes(&db->table);
}

size_t db_slot_bytes(const struct db *db)
{
    return db->slots ? slots_directory_bytes(db->slots) : 0;
}

void db_reserve(struct db *db, uint64_t keys)
{
    db_note_used(db);
    db_note_room(db); /* if not so many come, it goes again */
    if (!db->slots) /* small tables grow in small steps */
        table_reserve(&db->table, keys);
}

struct freeing {
    struct keyspace *ks;
    enum ks_del how;
};

static void free_entry_now(void *ctx, void *item)
{
    const struct freeing *f = ctx;
    entry_free_all(f->ks, item, f->how);
}

/* Test suites flush an almost empty database before each test: new tables for all slots would take
 * milliseconds. */
static void flush(struct db *db, enum ks_del how, struct bytes told)
{
    enum { TINY = 64 };
    enum { FEW = 4096 }; /* taken out in less time than new tables take */
    struct keyspace *ks = db->ks;
    bool few = db_count(db) <= FEW;
    ks_touched(db, told);
    ks->keys -= db_count(db);
    ks->sums.volatile_n -= db->sums.volatile_n;
    ks->sums.timed_n -= db->sums.timed_n;
    if (walk_is_saving(ks) && db->origin.walk) /* Only the queue saves keys before it frees them. */
        how = KS_DEL_LAZY;
    if (how == KS_DEL_SYNC || (how == KS_DEL_AUTO && (db_count(db) <= TINY || lazyfree_affords_db(db)))) {
        struct freeing f = { ks, how };
        uint64_t pos = 0;
        while (!(db->slots ? slots_clear_some(db->slots, &pos, free_entry_now, &f)
                           : table_clear_some(&db->table, &pos, free_entry_now, &f)))
            ;
    }
    lazyfree_db(db, few);
}

void ks_flush_db(struct db *db, enum ks_del how)
{
    flush(db, how, whole_db);
}

void ks_flush_all(struct keyspace *ks, enum ks_del how)
{
    /* Observers hear of the flush through database 0, even if it was never used. */
    for (struct db *db = ks_db(ks, 0); db; db = ks_next_used(ks, db))
        flush(db, how, db->id == 0 ? whole_db : KS_FLUSHED_TOO);
    if (how == KS_DEL_SYNC && !walk_is_saving(ks))
        lazyfree_all(ks);
}

void ks_flushed(struct keyspace *ks, int db, uint64_t keys)
{
    if (ks->hooks.flushed)
        ks->hooks.flushed(ks->hooks.ctx, db, keys);
}

/* The database has got other tables: whatever they need is found out. */
static void look_anew(struct db *db)
{
    db_note_filled(db);
    db_note_room(db);
    db_note_due(db, DUE_KEYS, DUE_UNKNOWN);
    db_note_due(db, DUE_OWN, DUE_UNKNOWN);
}

/* Database 0 keeps the slot statistics for all databases. */
static void take_slot_stats(struct slots *to, struct slots *from)
{
    slots_copy_stats(to, from);
    for (unsigned slot = 0; slot < KEY_SLOTS; slot++)
        slots_reset_stats(from, slot);
}

void ks_swap(struct keyspace *ks, int a, int b)
{
    struct db *x = ks_db(ks, a), *y = ks_db(ks, b);
    if (x == y)
        return;
    fields_settle(ks);
    /* Keys that go and keys that come are both changes: told before and after. */
    ks_touched(x, KS_SWAPPING);
    ks_touched(y, KS_SWAPPING);
    struct db tmp = *x;
    table_swap(&x->table, &y->table);
    table_swap(&x->own, &y->own);
    x->slots = y->slots;
    y->slots = tmp.slots;
    if (x->slots && (a == 0 || b == 0))
        take_slot_stats(ks->dbs[0].slots, ks_db(ks, a + b)->slots);
    x->sums = y->sums;
    y->sums = tmp.sums;
    x->expire_sum = y->expire_sum;
    y->expire_sum = tmp.expire_sum;
    walk_swapped(x, y);
    look_anew(x);
    look_anew(y);
    huge_swapped(x, y);
    ks->pool_n = 0; /* Candidates store the number of their database. */
    ks_touched(x, KS_SWAPPED);
    ks_touched(y, KS_SWAPPED);
}

void ks_replace_all(struct keyspace *ks, struct keyspace *from)
{
    ASSERT(from->databases == ks->databases);
    for (int i = 0; i < ks->databases; i++) {
        struct db *x = &ks->dbs[i], *y = &from->dbs[i];
        ASSERT(!x->slots == !y->slots);
        if (db_count(x) == 0 && db_count(y) == 0) {
            x->origin.walk = 0; /* The mark of new keys may change below. */
            continue;
        }
        ks_touched(x, whole_db);
        lazyfree_db(x, false);
        table_swap(&x->table, &y->table);
        look_anew(x);
        struct slots *old = x->slots;
        x->slots = y->slots;
        y->slots = old;
        if (old && i == 0)
            slots_copy_stats(x->slots, old);
        x->sums = y->sums;
        y->sums = (struct db_sums){ 0 };
        x->expire_sum = y->expire_sum;
        y->expire_sum = 0;
        ks_touched(x, KS_SWAPPED); /* keys that were not there are now */
    }
    huge_take(ks, from);
    ks->mark = from->mark;
    ks->keys = from->keys;
    ks->sums = from->sums;
    ks->pool_n = 0;
}

struct entry *db_any(struct db *db)
{
    struct prng *r = &db->ks->prng;
    if (!db->slots)
        return table_random(&db->table, r);
    struct slot *slot = db->slots->count ? db_pick_visible(db) : NULL;
    return slot ? table_random(&slot->table, r) : NULL;
}

struct entry *db_random(struct db *db)
{
    enum { TRIES = 100 }; /* of expired keys, where they may not be removed */
    struct entry *e = NULL;
    for (int i = 0; i < TRIES;) {
        e = db_any(db);
        if (!e || !entry_is_expired(e, db->ks->now))
            return e;
        struct key_at at = db_locate(db, e);
        i += db->ks->expire_passive || ks_key_is_reserved(db->ks, key_of(e)); /* Otherwise it is deleted now. */
        if (!db_expire_if_due(db, e, &at))
            return e;
    }
    return e;
}

struct visit {
    void (*visit)(void *ctx, struct entry *);
    void *ctx;
};

static void visit_item(void *ctx, void *item)
{
    const struct visit *v = ctx;
    v->visit(v->ctx, item);
}

uint64_t db_scan(struct db *db, uint64_t cursor, void (*visit)(void *ctx, struct entry *), void *ctx)
{
    struct visit v = { visit, ctx };
    return db->slots ? slots_scan(db->slots, cursor, visit_item, &v) : table_scan(&db->table, cursor, visit_item, &v);
}

/* ---- by slot ---- */

void ks_keep_by_slot(struct keyspace *ks)
{
    for (int i = 0; i < ks->databases; i++) {
        ASSERT(ks->dbs[i].table.count == 0 && !ks->dbs[i].slots);
        ks->dbs[i].slots = slots_new();
        db_note_used(&ks->dbs[i]);
    }
    slots_own_heads(ks->dbs[0].slots);
}

bool ks_by_slot(const struct keyspace *ks)
{
    return ks->dbs[0].slots != NULL;
}

bool ks_is_single(const struct keyspace *ks)
{
    return ks_by_slot(ks) && ks->databases == 1;
}

/* Evicting keys frees no page, so pages may take only a small part of the room that is left. */
static bool has_room_for_pages(const struct db *db)
{
    enum { SHARE = 8 };
    size_t added = slots_paging_bytes(db->slots);
    uint64_t limit = db->ks->config->maxmemory;
    return !limit || !added || mem_used() + (SHARE * added) <= limit;
}

struct slot *db_make_slot(struct db *db, unsigned slot)
{
    if (!db->slots->is_paged && (db->id == 0 || db->slots->count >= SPARSE_KEYS_MAX) && has_room_for_pages(db))
        slots_use_pages(db->slots);
    return slots_make(db->slots, slot);
}

uint64_t db_slot_size(const struct db *db, unsigned slot)
{
    return slots_at(db->slots, slot)->table.count;
}

uint64_t ks_slot_size(const struct keyspace *ks, unsigned slot)
{
    uint64_t n = 0;
    for (int i = 0; i < ks->databases; i++)
        n += db_slot_size(&ks->dbs[i], slot);
    return n;
}

uint64_t ks_json_keys(struct keyspace *ks)
{
    uint64_t n = 0;
    for (const struct db *db = ks_next_used(ks, NULL); db; db = ks_next_used(ks, db))
        n += db->sums.json_n;
    return n;
}

uint64_t ks_slot_memory(const struct keyspace *ks, unsigned slot)
{
    enum { AHEAD = 8 }; /* Most callers visit the slots in order, and table_bytes misses the cache for each one. */
    uint64_t n = 0;
    slots_prefetch_segment(ks->dbs[0].slots, (slot + AHEAD) % KEY_SLOTS);
    for (int i = 0; i < ks->databases; i++) {
        const struct slot *s = slots_at(ks->dbs[i].slots, slot);
        n += s->bytes + (s->collections ? s->collections_bytes : 0) + table_bytes(&s->table);
    }
    return n;
}

struct ks_slot_stats ks_slot_stats(const struct keyspace *ks, unsigned slot)
{
    return slots_stats(ks->dbs[0].slots, slot);
}

void ks_slot_count(struct keyspace *ks, unsigned slot, unsigned use, uint64_t cpu_ns, uint64_t bytes_in,
                   uint64_t bytes_out)
{
    enum { MUCH = 1 << 30, FULL_SUM = 31, FULL_CALLS = 15 }; /* bits: nothing overflows before it is handed on */
    bool read = use & KS_USE_READ, write = use & KS_USE_WRITE;
    struct slots *slots = ks->dbs[0].slots;
    struct slot_use *u = &slots->heads[slot].use;
    if (__builtin_expect((cpu_ns | bytes_in | bytes_out) >= MUCH, 0)) {
        slots_add_stats(slots, slot, (struct ks_slot_stats){ read, write, bytes_in, bytes_out, cpu_ns });
        return;
    }
    u->reads += read;
    u->writes += write;
    u->cpu_ns += (uint32_t)cpu_ns;
    u->bytes_in += (uint32_t)bytes_in;
    u->bytes_out += (uint32_t)bytes_out;
    uint32_t sums = u->cpu_ns | u->bytes_in | u->bytes_out, calls = u->reads | u->writes;
    if (__builtin_expect(sums >> FULL_SUM | calls >> FULL_CALLS, 0))
        slots_add_stats(slots, slot, (struct ks_slot_stats){ 0 });
}

void ks_slot_reset_stats(struct keyspace *ks, unsigned slot)
{
    slots_reset_stats(ks->dbs[0].slots, slot);
}

uint64_t db_scan_slot(struct db *db, unsigned slot, uint64_t cursor, void (*visit)(void *ctx, struct entry *),
                      void *ctx)
{
    struct visit v = { visit, ctx };
    return table_scan(&slots_at(db->slots, slot)->table, cursor, visit_item, &v);
}

uint64_t db_slot_position(const struct db *db, struct bytes key)
{
    return ks_hash(db, key) << (64 - SLOT_HASH_BITS) >> (64 - TABLE_CURSOR_BITS);
}

static void announce_gone(void *ctx, void *item)
{
    struct db *db = ctx;
    const struct ks_hooks *hooks = &db->ks->hooks;
    struct entry *e = item;
    struct bytes key = key_of(e);
    if (hooks->removed)
        hooks->removed(hooks->ctx, db, key, NOTIFY_GENERIC);
    ks_notify(db, key, NOTIFY_GENERIC, "del");
    ks_touched(db, key);
    db_count_expire(db, expiry_raw(e), NO_EXPIRE);
    db_count_json(db, e, -1);
}

/* Everybody hears of the keys while they are still there; then the slot's table goes as a whole. */
uint64_t db_drop_slot(struct db *db, unsigned slot)
{
    struct slot *s = slots_at(db->slots, slot);
    uint64_t n = s->table.count;
    if (n == 0)
        return 0;
    uint64_t cursor = 0;
    do {
        cursor = table_scan(&s->table, cursor, announce_gone, db);
    } while (cursor);
    heap_remove(&db->slots->due, &s->due);
    db->ks->keys -= n;
    slots_counted(db->slots, s, -(int64_t)n);
    db_unweigh_slot(db, s);
    lazyfree_table(db, &s->table);
    return n;
}

uint64_t ks_drop_slot(struct keyspace *ks, unsigned slot)
{
    uint64_t n = 0;
    for (int i = 0; i < ks->databases; i++)
        n += db_drop_slot(&ks->dbs[i], slot);
    return n;
}

/* Shrinks the tables of a database. False: the round through them goes on the next time. */
static bool tidy_db(struct db *db, usec_t (*clock_us)(void), usec_t end)
{
    enum { SEGMENTS = 8, SLOTS = 128 };
    if (db->slots) { /* many small tables: a round takes 128 calls, and memory does not wait for its end */
        slots_tidy(db->slots, &db->tidy_pos, SLOTS);
        return db->tidy_pos == 0;
    }
    do {
        if (clock_us() >= end)
            return false;
        table_tidy(&db->table, &db->tidy_pos, SEGMENTS);
    } while (db->tidy_pos);
    return true;
}

/* One round through each database that had removals; without them there is nothing to find, and the walk would cost
 * every tick's budget, which requests that come meanwhile feel. */
static void tidy_all(struct keyspace *ks, usec_t (*clock_us)(void), usec_t end)
{
    struct list later;
    list_init(&later);
    while (!list_empty(&ks->untidy)) {
        struct db *db = LIST_ITEM(list_first(&ks->untidy), struct db, untidy);
        if (!tidy_db(db, clock_us, end))
            break;
        list_remove(&db->untidy);
        if (--db->tidy_rounds)
            list_push_back(&later, &db->untidy);
    }
    list_splice(&ks->untidy, &later);
}

void ks_housekeep(struct keyspace *ks, usec_t (*clock_us)(void), usec_t budget_us)
{
    if (ks->shared)
        return;
    ks_measure(ks, clock_us, budget_us / 2);
    usec_t end = clock_us() + budget_us;
    tidy_all(ks, clock_us, end);
    /* The kernel may take long, so one slab is released at a time. While values are being freed, the neighbors of an
     * empty slab probably follow, and a background thread then releases the whole chunk. */
    while (!ks_has_garbage(ks) && clock_us() < end && slab_trim())
        ;
}
