/* Keys that clients of a writable replica gave an expiry. The master knows nothing of them, so no DEL will come: they
 * are expired here, unlike all others on a replica. Found by name, since the entry may be another by then; a key whose
 * expiry the master's stream has changed is the master's again. */
#include "common/memory/alloc.h"
#include "server/keyspace/inner.h"

struct own_key {
    msec_t at;
    size_t n;
    char name[];
};

static struct bytes name_of(const void *item)
{
    const struct own_key *k = item;
    return bytes_of(k->name, k->n);
}

static int64_t due_at(const void *item)
{
    return ((const struct own_key *)item)->at;
}

static const struct table_kind own_kind = { .key = name_of, .hash = hash_bytes, .due = due_at };

static void forget(struct db *db, struct bytes key)
{
    struct table_at at;
    struct own_key *k = table_find(&db->own, &own_kind, hash_bytes(key), key, &at);
    if (!k)
        return;
    table_remove(&db->own, &own_kind, &at);
    mem_free(k);
}

/* The key's expiry is `at` now, or NO_EXPIRE, or it is gone. */
void own_changed(struct db *db, struct bytes key, msec_t at)
{
    const struct keyspace *ks = db->ks;
    if (db->own.count)
        forget(db, key);
    if (!ks->expire_own || ks->expire_blind || at == NO_EXPIRE)
        return;
    struct own_key *k = mem_alloc(sizeof(*k) + key.n);
    k->at = at;
    k->n = key.n;
    memcpy(k->name, key.p, key.n);
    table_insert(&db->own, &own_kind, hash_bytes(key), k, at);
    db_note_due(db, DUE_OWN, at);
}

static void give(void *ctx, void *item)
{
    (void)ctx;
    mem_free(item);
}

void own_clear(struct db *db)
{
    uint64_t pos = 0;
    if (db->own.count == 0) {
        table_done(&db->own);
        return;
    }
    while (!table_clear_some(&db->own, &pos, give, NULL))
        ;
    table_init(&db->own);
}

/* One whose time has come. */
static void expire_one(struct db *db, struct own_key *k)
{
    struct bytes key = name_of(k);
    struct key_at at;
    struct entry *e = db_find(db, db_hash(db, key), key, &at);
    if (e && expiry_get(e) == k->at)
        db_drop(db, e, &at, NOTIFY_EXPIRED); /* which forgets k */
    else
        forget(db, key);
}

void own_expire_some(struct db *db)
{
    enum { BATCH = 64 };
    void *due[BATCH];
    unsigned n = table_take_due(&db->own, &own_kind, db->ks->now, due, BATCH);
    for (unsigned i = 0; i < n; i++)
        expire_one(db, due[i]);
}

msec_t own_next_due(const struct db *db)
{
    return db->own.count ? table_next_due(&db->own) : TABLE_NOT_DUE;
}

void ks_set_expire_own(struct keyspace *ks, bool on)
{
    ks->expire_own = on;
}

void ks_forget_own(struct keyspace *ks)
{
    for (int i = 0; i < ks->databases; i++)
        own_clear(&ks->dbs[i]);
}

uint64_t ks_own_keys(struct keyspace *ks)
{
    uint64_t n = 0;
    for (struct db *db = ks_next_used(ks, NULL); db; db = ks_next_used(ks, db))
        n += db->own.count;
    return n;
}
