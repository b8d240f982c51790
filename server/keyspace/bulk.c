/* Many keys at once: entries are made first and put in a little later, so that the lines of the
 * table can be fetched in between. Loading is bound by those misses. */
#include "server/keyspace/bulk.h"

#include "common/bitset.h"
#include "common/sizes.h"
#include "server/keyspace/inner.h"

struct entry *ks_make_string(const struct db *db, struct bytes key, struct bytes value,
                             msec_t expire)
{
    struct entry_value v = entry_value_of(value, key.n);
    return entry_new(key, expire, &v, access_new(db->ks));
}

struct entry *ks_make_blob(const struct db *db, struct bytes key, struct blob *take, msec_t expire)
{
    if (take->n <= BLOB_SLAB_MAX) {
        struct entry *e = ks_make_string(db, key, blob_bytes(take), expire);
        blob_unref(take);
        return e;
    }
    struct entry_value v = entry_value_blob(take);
    return entry_new(key, expire, &v, access_new(db->ks));
}

struct entry *ks_make_json(const struct db *db, struct bytes key, struct blob *take, msec_t expire)
{
    struct entry_value v = take->n <= BLOB_SLAB_MAX ? entry_value_json(blob_bytes(take), key.n)
                                                    : entry_value_blob(blob_ref(take));
    v.type = TYPE_JSON;
    struct entry *e = entry_new(key, expire, &v, access_new(db->ks));
    blob_unref(take);
    return e;
}

struct entry *ks_make_object(const struct db *db, struct bytes key, enum value_type type,
                             enum value_encoding encoding, void *take, msec_t expire)
{
    ASSERT(!value_is_bytes(type));
    struct entry_value v = { .type = type, .form = encoding, .pointer = take };
    if (type == TYPE_HASH && encoding & ENC_TIMES &&
        value_ops(type)->due((struct value_ref){ take, encoding }) != TABLE_NOT_DUE)
        expire = expiry_with_fields(expire);
    return entry_new(key, expire, &v, access_new(db->ks));
}

bool ks_put_made(struct db *db, uint64_t hash, struct entry *take)
{
    struct key_at at;
    if (db_find(db, hash, key_of(take), &at))
        return false;
    (void)db_add(db, hash, take);
    return true;
}

void ks_drop_made(struct db *db, struct entry *take)
{
    entry_free_all(db->ks, take, KS_DEL_LAZY);
}

/* ---- presizing ---- */

static void expect_in_slot(struct db *db, unsigned slot, uint64_t keys)
{
    struct table *t = &db_make_slot(db, slot)->table;
    table_reserve(t, keys);
    table_expect(t, &entry_kind, keys);
}

void db_expect_beside(struct db *db, struct bytes key, uint64_t n)
{
    if (!db->slots)
        return;
    db_note_used(db);
    expect_in_slot(db, ks_hash_slot(ks_hash(db, key)), n);
}

static size_t run_length(const struct ks_made *made, size_t n)
{
    size_t length = 1;
    while (length < n && ks_hash_slot(made[length].hash) == ks_hash_slot(made[0].hash))
        length++;
    return length;
}

static void expect_by_slot(struct db *db, const struct ks_made *made, size_t n, uint64_t total)
{
    uint64_t seen[KEY_SLOTS / 64] = { 0 };
    size_t runs = 0, slots = 0;
    for (size_t i = 0; i < n; i += run_length(made + i, n - i), runs++) {
        slots += !bitset_get(seen, ks_hash_slot(made[i].hash));
        bitset_put(seen, ks_hash_slot(made[i].hash), true);
    }
    if (runs == slots) {
        /* A cluster node saves its keys slot by slot, so a run is a whole slot unless the batch ends within it. */
        for (size_t i = 0, length; i < n; i += length) {
            length = run_length(made + i, n - i);
            expect_in_slot(db, ks_hash_slot(made[i].hash), length);
        }
    } else if (db_count(db) == 0 && slots >= KEY_SLOTS / 2) {
        /* A standalone server saves them in any order, and the first batch shows that they are spread evenly. */
        for (unsigned slot = 0; slot < KEY_SLOTS; slot++)
            if (bitset_get(seen, slot))
                expect_in_slot(db, slot, total / KEY_SLOTS);
    }
}

void ks_expect_made(struct db *db, const struct ks_made *made, size_t n, struct table_growth *g)
{
    enum { KEYS_PER_SEGMENT = 16 }; /* far fewer than a segment holds, so the table grows before the keys need it */
    if (n == 0)
        return;
    db_note_used(db);
    if (db->slots)
        expect_by_slot(db, made, n, g->trusted);
    else
        table_grow_some(&db->table, &entry_kind, g, (unsigned)(n / KEYS_PER_SEGMENT) + 1);
}

/* ---- prefetching ---- */

void ks_fetch_made(const struct db *db, const struct ks_made *made, size_t n)
{
    struct table_lines lines[TABLE_FETCH_MAX];
    n = least(n, TABLE_FETCH_MAX);
    for (size_t i = 0; i < n; i++) {
        uint64_t hash = made[i].hash;
        const struct table *t = db_table(db, &hash);
        lines[i] = table_lines_to_insert(t, hash);
    }
    for (size_t i = 0; i < n; i++) {
        table_fetch_lines(&lines[i]);
        table_fetch(made[i].e);
    }
}

/* Prefetches the beginnings of the values that are not stored in their entries, which is all of a small collection. */
static void fetch_outside_values(const void **entries, unsigned n)
{
    enum { LINES = 4, LINE_BYTES = 64 };
    unsigned outside = 0;
    for (unsigned i = 0; i < n; i++)
        if (entry_has_pointer(entries[i]))
            entries[outside++] = pointer_at(value_at(entries[i]));
    for (unsigned i = 0; i < outside; i++)
        for (size_t line = 0; line < LINES; line++)
            table_fetch((const char *)entries[i] + (line * LINE_BYTES));
}

static void fetch_segment(const struct table *t, uint64_t cursor)
{
    const void *entries[TABLE_SEGMENT_ITEMS];
    fetch_outside_values(entries, table_fetch_segment(t, cursor, entries));
}

unsigned db_next_slot(const struct db *db, unsigned slot)
{
    return slots_next(db->slots, slot);
}

void db_fetch_for_slot_scan(const struct db *db, unsigned slot, uint64_t cursor)
{
    fetch_segment(&slots_at(db->slots, slot)->table, cursor);
}

void db_fetch_for_scan(const struct db *db, uint64_t cursor)
{
    if (db->slots)
        db_fetch_for_slot_scan(db, (unsigned)(cursor >> TABLE_CURSOR_BITS), cursor);
    else
        fetch_segment(&db->table, cursor);
}
