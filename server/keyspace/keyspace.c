/* Databases and their keys: finding, adding, replacing, removing (contract: keyspace.h, entries:
 * entry.h).
 *
 * Each database is one table of entries in hash order. What a command does to a key is one lookup;
 * when an entry must move to another size, the slot that the lookup found is rewritten. Expiry
 * times are kept in the entry, and by the table as "earliest of the bucket", which is all that the
 * active expiry needs. */
#include "server/keyspace/keyspace.h"

#include "common/memory/alloc.h"
#include "server/keyspace/huge.h"
#include "server/keyspace/inner.h"
#include "server/keyspace/json.h"
#include "server/types/hash.h"

#define SECONDS_MASK 0xFFFFFFu

struct keyspace *ks_new(int databases, const struct ks_config *borrowed,
                        const struct ks_hooks *copied)
{
    ASSERT(databases > 0);
    struct keyspace *ks = mem_zalloc(sizeof *ks + (size_t)databases * sizeof ks->dbs[0]);
    ks->config = borrowed;
    if (copied)
        ks->hooks = *copied;
    ks->databases = databases;
    ks->touching = ks->touch_wanted = true;
    ks->active_expire = true;
    ks->known = KS_KNOWN_NONE;
    ks->garbage_end = &ks->garbage;
    prng_init(&ks->prng, hash_u64(0));
    for (int i = 0; i < databases; i++) {
        table_init(&ks->dbs[i].table);
        table_init(&ks->dbs[i].own);
        ks->dbs[i].ks = ks;
        ks->dbs[i].id = i;
    }
    list_init(&ks->filled);
    list_init(&ks->untidy);
    ks->used = mem_zalloc(((size_t)databases / 64 + 1) * sizeof(*ks->used));
    return ks;
}

struct keyspace *ks_new_beside(const struct keyspace *like)
{
    struct keyspace *ks = ks_new(like->databases, like->config, NULL);
    ks->expire_by_deletion = like->expire_by_deletion; /* hash_hidden_before is global */
    ks_set_now(ks, like->now);
    if (like->dbs[0].slots)
        ks_keep_by_slot(ks);
    return ks;
}

void ks_free(struct keyspace *ks)
{
    if (!ks)
        return;
    for (int i = 0; i < ks->databases; i++)
        lazyfree_db(&ks->dbs[i], false);
    lazyfree_all(ks);
    for (int i = 0; i < ks->databases; i++)
        slots_free(ks->dbs[i].slots);
    ks_end(ks);
}

void ks_end(struct keyspace *ks)
{
    for (int kind = 0; kind < DUE_KINDS; kind++)
        heap_done(&ks->due[kind]);
    huge_forget(ks);
    mem_free(ks->written.key);
    mem_free(ks->hidden);
    mem_free(ks->used);
    mem_free(ks);
}

struct db *ks_db(struct keyspace *ks, int id)
{
    ASSERT(id >= 0);
    ASSERT(id < ks->databases);
    return &ks->dbs[id];
}

int ks_databases(const struct keyspace *ks)
{
    return ks->databases;
}

struct db *ks_next_used(struct keyspace *ks, const struct db *previous)
{
    for (int64_t id = previous ? previous->id + 1 : 0; id < ks->databases; id += 64 - (id % 64)) {
        uint64_t bits = ks->used[id / 64] >> (id % 64);
        if (bits)
            return &ks->dbs[id + __builtin_ctzll(bits)];
    }
    return NULL;
}

struct ks_known *ks_known(struct keyspace *ks)
{
    return &ks->known;
}

struct ks_stats *ks_stats(struct keyspace *ks)
{
    return &ks->stats;
}

const struct ks_config *ks_config(const struct keyspace *ks)
{
    return ks->config;
}

struct keyspace *db_keyspace(struct db *db)
{
    return db->ks;
}

int db_id(const struct db *db)
{
    return db->id;
}

static inline void hide_fields(const struct keyspace *ks)
{
    hash_hidden_before = ks->expire_blind || ks->expire_by_deletion ? 0 : ks->now;
}

void ks_set_now(struct keyspace *ks, msec_t now)
{
    if (now == ks->now)
        return;
    ks->now = now;
    hide_fields(ks);
    ks->lru_now = (uint32_t)(now / 1000) & SECONDS_MASK;
    ks->lfu_now = (uint16_t)(now / 60000);
}

msec_t ks_now(const struct keyspace *ks)
{
    return ks->now;
}

void ks_set_expire_passive(struct keyspace *ks, bool on)
{
    ks->replica = on;
    ks->expire_passive = ks->replica || ks->paused;
}

void ks_set_paused(struct keyspace *ks, bool on)
{
    ks->paused = on;
    ks->expire_passive = ks->replica || ks->paused;
}

void ks_set_expire_blind(struct keyspace *ks, bool on)
{
    ks->expire_blind = on;
    hide_fields(ks);
}

void ks_set_expire_by_deletion(struct keyspace *ks, bool on)
{
    ks->expire_by_deletion = on;
    hide_fields(ks);
}

bool ks_expires_by_deletion(const struct keyspace *ks)
{
    return ks->expire_by_deletion;
}

void ks_set_undecided_from(struct keyspace *ks, msec_t time)
{
    ks->undecided_from = time;
}

void ks_set_active_expire(struct keyspace *ks, bool on)
{
    ks->active_expire = on;
}

void ks_set_touch(struct keyspace *ks, bool on)
{
    ks->touch_wanted = on;
    ks->touching = on && !ks->shared;
}

bool ks_is_shared(const struct keyspace *ks)
{
    return ks->shared;
}

void ks_set_shared(struct keyspace *ks, bool on)
{
    ks->children += on ? 1 : -1;
    ASSERT(ks->children >= 0);
    ks->shared = ks->children > 0;
    ks->touching = ks->touch_wanted && !ks->shared;
    slab_set_shared(ks->shared);
}

/* ---- adding and removing ---- */

/* One that may stay where it is, or another in its place; `due` as the table has it. */
static inline __attribute__((always_inline)) void replace_at(struct db *db, const struct key_at *at, struct entry *e,
                                                             int64_t due)
{
    table_replace(at->table, &at->in, e, due);
    if (__builtin_expect(db->slots != NULL, 0) && due != TABLE_NOT_DUE)
        slots_note_due(db->slots, slot_of_table(at->table));
}

struct entry *db_add(struct db *db, uint64_t hash, struct entry *e)
{
    msec_t expire = expiry_raw(e);
    e->head = (e->head & ~HEAD_MARK) | db->ks->mark;
    if (__builtin_expect(db->slots != NULL, 0)) {
        struct slot *s = slots_in_page(db->slots, ks_hash_slot(hash));
        if (__builtin_expect(!s, 0))
            s = db_make_slot(db, ks_hash_slot(hash));
        table_insert(&s->table, &entry_kind, hash << (64 - SLOT_HASH_BITS), e, due_of(e, expire));
        slots_counted(db->slots, s, 1);
        db_weigh(db, &s->table, e, 1);
        if (expire != NO_EXPIRE)
            slots_note_due(db->slots, s);
    } else {
        table_insert(&db->table, &entry_kind, hash, e, due_of(e, expire));
        db_weigh(db, &db->table, e, 1);
    }
    db->ks->keys++;
    db_count_json(db, e, 1);
    db_note_filled(db);
    if (expire != NO_EXPIRE)
        db_count_expire(db, NO_EXPIRE, expire);
    if (__builtin_expect(db->ks->config->notify_flags & NOTIFY_NEW, 0))
        ks_notify(db, key_of(e), NOTIFY_NEW, "new");
    return e;
}

void db_take_out(struct db *db, struct entry *e, const struct key_at *at)
{
    if (__builtin_expect(db->slots != NULL, 0))
        slots_counted(db->slots, slot_of_table(at->table), -1);
    db_weigh(db, at->table, e, -1);
    table_remove(at->table, &entry_kind, &at->in);
    db->ks->keys--;
    db_count_json(db, e, -1);
    db_note_room(db);
    if (e->head & HEAD_EXPIRES)
        db_count_expire(db, expiry_raw(e), NO_EXPIRE);
    if (__builtin_expect(db->own.count, 0))
        own_changed(db, key_of(e), NO_EXPIRE);
}

struct key_at db_locate(const struct db *db, const struct entry *e)
{
    uint64_t hash = entry_hash(db, e);
    struct table *t = db_table(db, &hash);
    return (struct key_at){ t, table_locate(t, hash, e) };
}

void db_replace(struct db *db, const struct key_at *at, struct entry *e, msec_t expire)
{
    replace_at(db, at, e, due_of(e, expire));
}

/* Of what is freed here and now only a collection can take long. */
static void free_dropped(struct keyspace *ks, struct entry *e, enum notify_class why)
{
    const struct ks_config *cfg = ks->config;
    enum ks_del how = why == NOTIFY_EXPIRED ? cfg->lazyfree_lazy_expire : cfg->lazyfree_lazy_eviction;
    if (how == KS_DEL_LAZY || value_is_bytes(head_type(e)) || !ks->hooks.freed) {
        entry_free_all(ks, e, how);
        return;
    }
    usec_t began = ks->hooks.clock_us();
    entry_free_all(ks, e, how);
    ks->hooks.freed(ks->hooks.ctx, why, ks->hooks.clock_us() - began);
}

void db_drop(struct db *db, struct entry *e, const struct key_at *at, enum notify_class why)
{
    struct keyspace *ks = db->ks;
    struct bytes key = key_of(e);
    bool expired = why == NOTIFY_EXPIRED;
    db->evicted += !expired;
    db_take_out(db, e, at);
    int64_t used = (int64_t)mem_used();
    if (ks->hooks.removed)
        ks->hooks.removed(ks->hooks.ctx, db, key, why);
    ks_notify(db, key, why, expired ? "expired" : "evicted");
    ks_touched(db, key);
    ks->hook_bytes += (int64_t)mem_used() - used;
    if (expired)
        ks->stats.expired++;
    else
        ks->stats.evicted++;
    if (!lazyfree_takes_unsaved(ks, &db->origin, e))
        free_dropped(ks, e, why);
}

__attribute__((noinline)) bool db_expire_if_due(struct db *db, struct entry *e,
                                                const struct key_at *at)
{
    const struct keyspace *ks = db->ks;
    if (!ks_is_expired(ks, e) || ks->expire_blind)
        return false;
    if (!ks->expire_passive && !ks_key_is_reserved(ks, key_of(e)))
        db_drop(db, e, at, NOTIFY_EXPIRED);
    return true;
}

bool ks_is_expired(const struct keyspace *ks, const struct entry *e)
{
    return entry_is_expired(e, ks->now) && !(ks->expire_by_deletion && ks->expire_passive);
}

/* Applies the expiration times of an entry that a lookup has found. Returns what is left of it, or NULL. */
static __attribute__((noinline)) struct entry *apply_expiry(struct db *db, struct entry *e, struct key_at *at)
{
    if (entry_is_expired(e, db->ks->now) && db_expire_if_due(db, e, at))
        return NULL;
    if (db->ks->expire_by_deletion && expiry_has_fields(expiry_raw(e)) && (e = ks_expire_fields(db, e)))
        *at = db_locate(db, e);
    return e;
}

/* ---- lookup ---- */

/* The key as everybody may see it; nothing counted, nothing touched. */
static inline __attribute__((always_inline)) struct entry *
find_visible(struct db *db, struct bytes key, struct key_at *ret_at)
{
    struct entry *e = db_find(db, db_hash(db, key), key, ret_at);
    if (e && __builtin_expect(e->head & HEAD_EXPIRES, 0))
        return apply_expiry(db, e, ret_at);
    return e;
}

static inline __attribute__((always_inline)) struct entry *find_present(struct db *db, uint64_t hash, struct bytes key,
                                                                        struct key_at *ret_at)
{
    struct entry *e = db_find(db, hash, key, ret_at);
    if (!e || !(e->head & HEAD_EXPIRES))
        return e;
    struct entry *left = apply_expiry(db, e, ret_at);
    if (!left && db->ks->expire_passive)
        db_drop(db, e, ret_at, NOTIFY_EXPIRED);
    return left;
}

struct entry *db_find_present(struct db *db, uint64_t hash, struct bytes key, struct key_at *ret_at)
{
    return find_present(db, hash, key, ret_at);
}

static __attribute__((noinline)) void count_miss(struct db *db, struct bytes key, unsigned flags)
{
    if (!(flags & KS_NO_STATS))
        db->ks->stats.misses++;
    if (!(flags & KS_NO_NOTIFY))
        ks_notify(db, key, NOTIFY_KEY_MISS, "keymiss");
}

struct entry *ks_find(struct db *db, struct bytes key, unsigned flags)
{
    struct key_at at;
    struct entry *e =
        flags & KS_EXPIRED_TOO ? db_find(db, db_hash(db, key), key, &at) : find_visible(db, key, &at);
    if (!e) {
        count_miss(db, key, flags);
        return NULL;
    }
    walk_found(db, e);
    if (!(flags & KS_NO_STATS))
        db->ks->stats.hits++;
    if (!(flags & KS_NO_TOUCH))
        access_touch(db->ks, e);
    return e;
}

struct entry *ks_read(struct db *db, struct bytes key)
{
    struct key_at at;
    struct entry *e = find_visible(db, key, &at);
    if (__builtin_expect(!e, 0)) {
        count_miss(db, key, 0);
        return NULL;
    }
    walk_found(db, e);
    db->ks->stats.hits++;
    access_touch(db->ks, e);
    return e;
}

struct entry *ks_write(struct db *db, struct bytes key)
{
    struct key_at at;
    struct entry *e = find_visible(db, key, &at);
    if (!e)
        return NULL;
    walk_found(db, e);
    access_touch(db->ks, e);
    return e;
}

bool ks_exists(struct db *db, struct bytes key)
{
    struct key_at at;
    return find_visible(db, key, &at) != NULL;
}

uint64_t ks_hash(const struct db *db, struct bytes key)
{
    return __builtin_expect(db->slots != NULL, 0) ? key_slot_hash(key) : hash_bytes(key);
}

void ks_prefetch_bucket(const struct db *db, uint64_t hash)
{
    struct table_place p = db_place(db, &hash);
    table_prefetch_bucket(p, hash);
}

void ks_prefetch_entry(const struct db *db, uint64_t hash)
{
    struct table_place p = db_place(db, &hash);
    table_prefetch_item(p, hash);
}

/* ---- setting and deleting ---- */

struct entry *db_put(struct db *db, struct bytes key, const struct entry_value *v, unsigned flags,
                     msec_t expire)
{
    struct keyspace *ks = db->ks;
    uint64_t hash = db_hash(db, key);
    struct key_at at;
    struct entry *e = find_present(db, hash, key, &at);
    if (!e) {
        e = db_add(db, hash, entry_new(key, expire, v, access_new(ks)));
        if (own_matters(db))
            own_changed(db, key, expire);
        return e;
    }

    walk_before_change(db, e);
    msec_t old = expiry_raw(e);
    if (__builtin_expect((e->head | v->type) & HEAD_MAY_BE_JSON, 0))
        db->sums.json_n += (uint64_t)(v->type == TYPE_JSON) - (head_type(e) == TYPE_JSON);
    if (flags & KS_KEEP_TTL)
        expire = expiry_of_key(old);
    int64_t due = expire == NO_EXPIRE ? TABLE_NOT_DUE : expire;
    uint32_t access = access_overwritten(ks, e, flags & KS_KEEP_TTL);
    enum ks_del how = ks->config->lazyfree_lazy_server_del;
    bool fits = entry_fits(e, expire, v),
         weighs_the_same = fits && !entry_has_pointer(e) && !v->pointer;
    if (!weighs_the_same)
        db_weigh(db, at.table, e, -1);
    if (fits) {
        if (entry_has_pointer(e))
            value_free(ks, e, how);
        entry_overwrite(e, expire, v, access);
        if (old != expire)
            replace_at(db, &at, e, due);
    } else {
        struct entry *new = entry_new(key, expire, v, access);
        new->head |= ks->mark;
        replace_at(db, &at, new, due);
        entry_free_all(ks, e, how);
        e = new;
    }
    if (!weighs_the_same)
        db_weigh(db, at.table, e, 1);
    if (old != expire)
        db_count_expire(db, old, expire);
    if (own_matters(db) && !(flags & KS_KEEP_TTL))
        own_changed(db, key, expire);
    return e;
}

/* Nobody sees a key of this name: a hidden one goes. */
static void make_way(struct db *db, uint64_t hash, struct bytes key)
{
    struct key_at at;
    const struct entry *e = db_find_present(db, hash, key, &at);
    ASSERT(!e);
}

static struct entry_value object_value(enum value_type type, enum value_encoding encoding,
                                       void *object)
{
    ASSERT(!value_is_bytes(type));
    return (struct entry_value){ .type = type, .form = encoding, .pointer = object };
}

struct entry *ks_add_object(struct db *db, struct bytes key, enum value_type type,
                            enum value_encoding encoding, void *take)
{
    struct entry_value v = object_value(type, encoding, take);
    uint64_t hash = db_hash(db, key);
    make_way(db, hash, key);
    return db_add(db, hash, entry_new(key, NO_EXPIRE, &v, access_new(db->ks)));
}

struct entry *ks_replace_object(struct db *db, struct bytes key, enum value_type type,
                                enum value_encoding encoding, void *take, unsigned flags)
{
    struct entry_value v = object_value(type, encoding, take);
    return db_put(db, key, &v, flags, NO_EXPIRE);
}

/* e: what was found there, or NULL. */
static bool remove_found(struct db *db, struct entry *e, const struct key_at *at, enum ks_del how)
{
    if (!e)
        return false;
    if (walk_is_unsaved(db->ks, &db->origin, e) && !walk_is_large(db->ks, e))
        walk_save_for_write(db, e);
    db_take_out(db, e, at);
    if (!lazyfree_takes_unsaved(db->ks, &db->origin, e))
        entry_free_all(db->ks, e, how);
    return true;
}

bool ks_delete(struct db *db, struct bytes key, enum ks_del how)
{
    struct key_at at;
    return remove_found(db, db_find_present(db, db_hash(db, key), key, &at), &at, how);
}

bool ks_remove(struct db *db, struct bytes key, enum ks_del how)
{
    struct key_at at;
    return remove_found(db, db_find(db, db_hash(db, key), key, &at), &at, how);
}

struct entry *ks_move(struct db *from, struct bytes key, struct db *to, struct bytes to_key)
{
    fields_settle(from->ks);
    uint64_t to_hash = db_hash(to, to_key);
    make_way(to, to_hash, to_key);
    struct key_at at;
    struct entry *e = db_find_present(from, db_hash(from, key), key, &at);
    ASSERT(e);
    ASSERT(!walk_is_unsaved(from->ks, &from->origin, e)); /* The command has looked it up. */
    bool rename = !bytes_eq(key, to_key);
    db_take_out(from, e, &at);
    if (rename)
        e = entry_with_key(e, to_key);
    e = db_add(to, to_hash, e);
    ks_huge_note(to, e);
    if (own_matters(to))
        own_changed(to, to_key, expiry_get(e));
    return e;
}

struct entry *ks_copy(struct db *from, struct bytes key, struct db *to, struct bytes to_key)
{
    fields_settle(from->ks);
    uint64_t to_hash = db_hash(to, to_key);
    make_way(to, to_hash, to_key);
    struct key_at at;
    const struct entry *e = db_find_present(from, db_hash(from, key), key, &at);
    ASSERT(e);
    unsigned form = head_form(e);
    const uint8_t *value = value_at(e);
    struct entry_value v = { .type = head_type(e), .form = form };
    if (!value_is_bytes(v.type)) {
        v.pointer = value_ops(v.type)->copy(pointer_at(value), entry_encoding(e));
    } else if (v.type == TYPE_JSON && entry_has_pointer(e)) {
        /* A shared text would be copied by the first JSON.DEL or JSON.ARRPOP, which maxmemory does not refuse. */
        v.form = FORM_BLOB;
        v.pointer = blob_copy_of(blob_bytes(entry_json_blob(e)));
    } else if (form == FORM_BLOB) {
        v.pointer = blob_copy_or_ref(pointer_at(value));
    } else if (form_is_int(form)) {
        v.i = int_at(value, form);
    } else {
        v = entry_value_string(short_at(value), to_key.n,
                               (enum value_encoding)form); /* a longer key may not leave room */
        v.type = head_type(e);
    }
    struct entry *copy = db_add(to, to_hash, entry_new(to_key, expiry_raw(e), &v, access_new(to->ks)));
    if (own_matters(to))
        own_changed(to, to_key, expiry_get(copy));
    return copy;
}

struct entry *ks_set_expire(struct db *db, struct entry *e, msec_t at)
{
    ASSERT(!walk_is_unsaved(db->ks, &db->origin, e)); /* The command has looked it up. */
    msec_t old = expiry_raw(e);
    if (own_matters(db))
        own_changed(db, key_of(e), at);
    if (expiry_of_key(old) == at)
        return e;
    if (expiry_has_fields(old))
        at = expiry_with_fields(at);
    struct key_at place = db_locate(db, e);
    db_weigh(db, place.table, e, -1);
    e = entry_with_expire(e, at);
    db_replace(db, &place, e, at);
    db_weigh(db, place.table, e, 1);
    db_count_expire(db, old, at);
    return e;
}
