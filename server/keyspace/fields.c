/* Hash field expiry in the keyspace.
 *
 * A hash with expiring fields is treated as a volatile key. The table knows when its first field is due
 * (entry_due_fields), so the cycle in expire.c finds it like any expiring key. The hash then finds its own expired
 * fields (value_ops.expire). */
#include "common/memory/alloc.h"
#include "server/keyspace/inner.h"
#include "server/types/hash.h"

bool ks_expires(const struct keyspace *ks)
{
    return !ks->expire_passive && !ks->expire_blind;
}

void ks_fields_expired(struct db *db, struct bytes key, const struct bytes *fields, unsigned n)
{
    struct keyspace *ks = db->ks;
    if (ks->hooks.fields_removed)
        ks->hooks.fields_removed(ks->hooks.ctx, db, key, fields, n);
    ks->stats.expired_fields += n;
    /* Redis 8 sends this in the hash class and Valkey 9 in the expired class. */
    ks_notify(db, key, (enum notify_class)(NOTIFY_HASH | NOTIFY_EXPIRED), "hexpired");
    ks_touched(db, key);
}

struct gone {
    struct db *db;
    struct bytes key;
};

static void tell_gone(void *ctx, const struct bytes *fields, unsigned n)
{
    const struct gone *g = ctx;
    ks_fields_expired(g->db, g->key, fields, n);
}

static void drop_empty(struct db *db, struct entry *e, const struct key_at *at)
{
    db_take_out(db, e, at);
    ks_notify(db, key_of(e), NOTIFY_GENERIC, "del");
    entry_free_all(db->ks, e, KS_DEL_SYNC);
}

void fields_fetch(const struct entry *e)
{
    if (!expiry_has_fields(expiry_raw(e)))
        return;
    const char *object = entry_object(e);
    table_fetch(object);
    table_fetch(object + 64);
}

/* Clears the entry's field expiry flag after the last field expiry was removed. */
static struct entry *end_times(struct db *db, struct entry *e, const struct key_at *at)
{
    msec_t old = expiry_raw(e), new = expiry_of_key(old);
    db_weigh(db, at->table, e, -1);
    e = entry_with_expire(e, new);
    db_replace(db, at, e, new);
    db_weigh(db, at->table, e, 1);
    db_count_expire(db, old, new);
    return e;
}

/* Records in the table when the first field is due. `at` may be earlier than the true time. */
static void note_due(struct db *db, const struct key_at *place, struct entry *e, msec_t at)
{
    msec_t key_at = expiry_get(e);
    table_replace(place->table, &place->in, e, key_at != NO_EXPIRE && key_at < at ? key_at : at);
    db_note_due(db, DUE_KEYS, at);
    if (db->slots)
        slots_note_due(db->slots, slot_of_table(place->table));
}

void fields_settle(struct keyspace *ks)
{
    struct db *db = ks->written.db;
    if (!db)
        return;
    struct bytes key = bytes_of(ks->written.key, ks->written.key_n);
    struct key_at at;
    struct entry *e = db_find(db, db_hash(db, key), key, &at);
    if (e && expiry_has_fields(expiry_raw(e)) && !hash_any_field_timed(entry_collection(e)))
        (void)end_times(db, e, &at);
    mem_free(ks->written.key);
    ks->written.key = NULL;
    ks->written.db = NULL;
}

void ks_fields_written(struct db *db, struct bytes key)
{
    struct keyspace *ks = db->ks;
    if (ks->written.db == db && bytes_eq(key, bytes_of(ks->written.key, ks->written.key_n)))
        return;
    fields_settle(ks);
    ks->written.key = memcpy(mem_alloc(key.n), key.p, key.n);
    ks->written.key_n = key.n;
    ks->written.db = db;
}

uint64_t ks_timed_hashes(struct keyspace *ks)
{
    fields_settle(ks);
    return ks->sums.timed_n;
}

unsigned fields_expire(struct db *db, struct entry **entry, const struct key_at *at, unsigned max)
{
    enum { AT_ONCE = 64 };
    struct entry *e = *entry;
    if (walk_is_unsaved(db->ks, &db->origin, e) && !walk_save_some(db->ks, db->origin, e)) {
        note_due(db, at, e, db->ks->now - 1); /* The next attempt saves the next part. */
        return 0;
    }
    const struct value_ops *ops = value_ops(head_type(e));
    struct gone g = { db, key_of(e) };
    struct value_ref r = entry_collection(e);
    unsigned n = 0, some = 1;
    while (n < max && some) {
        some = ops->expire(&r, db->ks->now, AT_ONCE, tell_gone, &g);
        n += some;
    }
    entry_set_collection(e, r);
    if (n && ops->elements(r.object, r.enc) == 0) {
        drop_empty(db, e, at);
        *entry = NULL;
        return n;
    }
    msec_t due = ops->due(r);
    if (due == TABLE_NOT_DUE)
        *entry = end_times(db, e, at);
    else
        note_due(db, at, e, due);
    return n;
}

struct entry *ks_expire_fields(struct db *db, struct entry *e)
{
    const struct keyspace *ks = db->ks;
    if (!ks_expires(ks) || (e && ks_key_is_reserved(ks, key_of(e))))
        return e;
    while (e && expiry_has_fields(expiry_raw(e)) &&
           value_ops(head_type(e))->due(entry_collection(e)) < ks->now) {
        struct key_at at = db_locate(db, e);
        (void)fields_expire(db, &e, &at, UINT32_MAX);
    }
    return e;
}

struct entry *ks_fields_timed(struct db *db, struct entry *e, msec_t at)
{
    struct key_at place = db_locate(db, e);
    msec_t old = expiry_raw(e);
    if (!expiry_has_fields(old)) {
        msec_t new = expiry_with_fields(old);
        db_weigh(db, place.table, e, -1);
        e = entry_with_expire(e, new);
        db_weigh(db, place.table, e, 1);
        db_count_expire(db, old, new);
    }
    note_due(db, &place, e, at); /* the table keeps the earliest time that it was given */
    return e;
}
