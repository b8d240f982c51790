/* See tracked_keys.h.
 *
 * Keys and readers count their references to each other, so neither has to search the other to leave. A retired reader
 * stays in the arrays of its keys until half of an array is obsolete. A removed key stays in the tables of retired
 * readers until those are freed. */
#include "server/clients/tracked_keys.h"

#include "common/memory/alloc.h"
#include "common/copy.h"
#include "common/hash.h"
#include "common/work.h"

struct key_reader {
    struct table keys;     /* once the reader is retired, this is only cleared */
    void *owner;           /* NULL once the reader is retired */
    uint64_t refs;         /* one for each array that has it, and one until its table is cleared */
    uint64_t clear_pos;
    struct list_node in_retired;
};

struct tracked_key {
    union {
        struct key_reader *one;   /* if readers_n is 1 */
        struct key_reader **many; /* otherwise; its capacity is readers_n rounded up to a power of two */
    };
    uint32_t readers_n;
    uint32_t refs; /* the readers whose tables have it */
    uint32_t n;
    bool is_listed; /* in tracked_keys.keys */
    char text[];
};

static struct bytes key_text(const void *item)
{
    const struct tracked_key *k = item;
    return bytes_of(k->text, k->n);
}

static uint64_t text_hash(struct bytes text)
{
    return hash_bytes(text);
}

static const struct table_kind key_kind = { .key = key_text, .hash = text_hash };

static void take_out(struct table *table, uint64_t hash, struct tracked_key *k)
{
    struct table_at at = table_locate(table, hash, k);
    table_remove(table, &key_kind, &at);
}

void tracked_keys_init(struct tracked_keys *t)
{
    *t = (struct tracked_keys){ 0 };
    table_init(&t->keys);
    list_init(&t->retired);
}

void tracked_keys_done(struct tracked_keys *t)
{
    tracked_keys_free_obsolete(t, UINT64_MAX);
    ASSERT(t->keys.count == 0);
    table_done(&t->keys);
}

/* ---- readers ---- */

struct key_reader *key_reader_new(void *owner)
{
    struct key_reader *r = mem_alloc(sizeof(*r));
    *r = (struct key_reader){ .owner = owner, .refs = 1 };
    table_init(&r->keys);
    return r;
}

uint64_t key_reader_count(const struct key_reader *r)
{
    return r->keys.count;
}

static void reader_unref(struct key_reader *r)
{
    if (--r->refs == 0)
        mem_free(r);
}

static struct key_reader **readers_of(struct tracked_key *k)
{
    return k->readers_n > 1 ? k->many : &k->one;
}

static void append_reader(struct tracked_key *k, struct key_reader *r)
{
    size_t n = k->readers_n++;
    if (n == 1) {
        struct key_reader *first = k->one;
        k->many = mem_alloc(2 * sizeof(struct key_reader *));
        k->many[0] = first;
    } else if (n > 1 && (n & (n - 1)) == 0) {
        k->many = mem_realloc(k->many, 2 * n * sizeof(struct key_reader *));
    }
    readers_of(k)[n] = r;
}

/* Rebuilds the array of readers with only those that are not retired, or with none. */
static void prune_readers(struct tracked_key *k, bool keep_active)
{
    struct key_reader **old = readers_of(k);
    uint32_t n = k->readers_n;
    work_count(n);
    k->readers_n = 0;
    for (uint32_t i = 0; i < n; i++) {
        if (keep_active && old[i]->owner)
            append_reader(k, old[i]);
        else
            reader_unref(old[i]);
    }
    if (n > 1)
        mem_free(old);
}

/* ---- adding and removing keys ---- */

static void expect(struct table *table, uint64_t n)
{
    enum { EXPECTED_MAX = 1 << 15 }; /* The keys may all be equal, and room that is never used does not shrink. */
    if (n <= table->count)           /* All of them may be tracked already. */
        return;
    n = n - table->count < EXPECTED_MAX ? n - table->count : EXPECTED_MAX;
    if (table->count == 0)
        table_reserve(table, n);
    table_expect(table, &key_kind, n);
}

void tracked_keys_expect(struct tracked_keys *t, struct key_reader *r, uint64_t n)
{
    expect(&t->keys, n);
    expect(&r->keys, n);
}

void tracked_keys_add(struct tracked_keys *t, struct key_reader *r, struct bytes key)
{
    uint64_t hash = hash_bytes(key);
    struct tracked_key *k = table_find(&t->keys, &key_kind, hash, key, NULL);
    struct table_at at;
    if (k && (k->readers_n == 1 ? k->one == r : table_try_locate(&r->keys, hash, k, &at)))
        return;
    if (!k) {
        k = mem_alloc(offsetof(struct tracked_key, text) + (key.n < 4 ? 4 : key.n)); /* at least sizeof(*k) */
        *k = (struct tracked_key){ .n = (uint32_t)key.n, .is_listed = true };
        copy_bytes(k->text, key.p, key.n);
        t->text_bytes += key.n;
        table_insert(&t->keys, &key_kind, hash, k, TABLE_NOT_DUE);
    }
    table_insert(&r->keys, &key_kind, hash, k, TABLE_NOT_DUE);
    k->refs++;
    append_reader(k, r);
    r->refs++;
    t->pairs++;
}

uint64_t tracked_keys_memory(const struct tracked_keys *t)
{
    enum { KEY_BYTES = 40 }; /* besides the name */
    uint64_t bytes = t->pairs * TRACKED_PAIR_BYTES, keys = t->keys.count;
    return keys > t->obsolete_pairs ? bytes + (keys - t->obsolete_pairs) * (KEY_BYTES + t->text_bytes / keys) : bytes;
}

struct bytes tracked_key_text(const struct tracked_key *k)
{
    return key_text(k);
}

struct tracked_key *tracked_keys_find(const struct tracked_keys *t, struct bytes key)
{
    return t->keys.count ? table_find(&t->keys, &key_kind, hash_bytes(key), key, NULL) : NULL;
}

void tracked_keys_remove(struct tracked_keys *t, struct tracked_key *k,
                         void (*notify)(void *ctx, void *owner, struct bytes key), void *ctx)
{
    uint64_t hash = hash_bytes(key_text(k));
    take_out(&t->keys, hash, k);
    k->is_listed = false;
    t->text_bytes -= k->n;
    for (uint32_t i = 0; i < k->readers_n; i++) {
        struct key_reader *r = readers_of(k)[i];
        if (!r->owner)
            continue;
        take_out(&r->keys, hash, k);
        k->refs--;
        t->pairs--;
        notify(ctx, r->owner, key_text(k));
    }
    prune_readers(k, false);
    if (k->refs == 0)
        mem_free(k);
}

/* ---- obsolete pairs ---- */

void tracked_keys_retire(struct tracked_keys *t, struct key_reader *r)
{
    r->owner = NULL;
    list_push_back(&t->retired, &r->in_retired);
    t->pairs -= r->keys.count;
    t->obsolete_pairs += r->keys.count;
}

static void free_pair(void *ctx, void *item)
{
    struct tracked_keys *t = ctx;
    struct tracked_key *k = item;
    work_count(1);
    t->obsolete_pairs--;
    if (--k->refs <= k->readers_n / 2)
        prune_readers(k, true);
    if (k->refs)
        return;
    t->text_bytes -= k->is_listed ? k->n : 0;
    if (k->is_listed && t->keys.count) /* The table may have been dropped as a whole. */
        take_out(&t->keys, hash_bytes(key_text(k)), k);
    mem_free(k);
}

void tracked_keys_free_obsolete(struct tracked_keys *t, uint64_t pairs)
{
    bool frees_all = t->pairs == 0 && t->obsolete_pairs > 0 && t->obsolete_pairs <= pairs;
    if (frees_all) { /* This is cheaper than removing the keys one by one. */
        table_done(&t->keys);
        table_init(&t->keys);
    }
    for (uint64_t done = 0; (frees_all || done < pairs) && !list_empty(&t->retired);) {
        struct key_reader *r = LIST_ITEM(list_first(&t->retired), struct key_reader, in_retired);
        uint64_t before = t->obsolete_pairs;
        if (table_clear_some(&r->keys, &r->clear_pos, free_pair, t)) {
            list_remove(&r->in_retired);
            reader_unref(r);
        }
        done += 1 + before - t->obsolete_pairs;
    }
}
