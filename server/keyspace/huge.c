/* See huge.h. */
#include "server/keyspace/huge.h"

#include "common/memory/alloc.h"
#include "server/keyspace/inner.h"

enum {
    HUGE_BYTES = 256 * 1024,
    SEARCH_STEPS = 4096,
};

static size_t size_of_key(struct db *db, struct bytes key)
{
    struct key_at at;
    const struct entry *e = db_find(db, db_hash(db, key), key, &at);
    return e ? walk_bytes_to_save(e) : 0;
}

static void update(struct keyspace *ks, struct huge_key *k)
{
    k->bytes = k->name ? size_of_key(ks_db(ks, k->db), bytes_of(k->name, k->name_n)) : 0;
}

static struct huge_key *smallest_record(struct keyspace *ks)
{
    struct huge_key *smallest = ks->huge;
    for (struct huge_key *k = ks->huge; k < ks->huge + HUGE_KEYS; k++)
        smallest = k->bytes < smallest->bytes ? k : smallest;
    return smallest;
}

/* Replaces the key's own record, or else the one with the smallest value. */
static void remember(struct db *db, struct bytes key, size_t bytes)
{
    if (bytes < HUGE_BYTES)
        return;
    struct huge_key *all = db->ks->huge;
    for (struct huge_key *k = all; k < all + HUGE_KEYS; k++) {
        if (k->name && k->db == db->id && bytes_eq(bytes_of(k->name, k->name_n), key)) {
            k->bytes = bytes;
            return;
        }
    }
    struct huge_key *chosen = smallest_record(db->ks);
    if (chosen->bytes > bytes)
        return;
    char *name = mem_realloc(chosen->name, key.n + 1);
    memcpy(name, key.p, key.n);
    *chosen = (struct huge_key){ .name = name, .name_n = key.n, .bytes = bytes, .db = db->id };
}

void ks_huge_note(struct db *db, const struct entry *e)
{
    remember(db, entry_key(e), walk_bytes_to_save(e));
}

void ks_huge_note_key(struct db *db, struct bytes key)
{
    size_t bytes = size_of_key(db, key);
    if (bytes < HUGE_BYTES)
        return;
    struct huge_key *smallest = smallest_record(db->ks);
    if (smallest->bytes > bytes) /* The record of a deleted value must not keep this one out. */
        update(db->ks, smallest);
    remember(db, key, bytes);
}

void huge_swapped(struct db *a, struct db *b)
{
    for (struct huge_key *k = a->ks->huge; k < a->ks->huge + HUGE_KEYS; k++)
        if (k->db == a->id || k->db == b->id)
            k->db = a->id + b->id - k->db;
}

uint64_t ks_huge_bytes(struct keyspace *ks)
{
    uint64_t sum = 0;
    for (struct huge_key *k = ks->huge; k < ks->huge + HUGE_KEYS; k++) {
        update(ks, k);
        sum += k->bytes;
    }
    return sum;
}

struct search {
    struct db *db;
    int steps;
};

static void visit(void *ctx, struct entry *e)
{
    struct search *s = ctx;
    s->steps++;
    ks_huge_note(s->db, e);
}

void ks_huge_search(struct keyspace *ks)
{
    (void)ks_huge_bytes(ks); /* This frees the records of deleted keys. */
    struct search s = { 0 };
    for (s.db = ks_next_used(ks, NULL); s.db && s.steps < SEARCH_STEPS; s.db = ks_next_used(ks, s.db)) {
        uint64_t cursor = 0;
        do
            cursor = db_scan(s.db, cursor, visit, &s);
        while (cursor && ++s.steps < SEARCH_STEPS);
    }
}

struct sample {
    size_t min;
    uint64_t keys, large_bytes;
};

static void add_to_sample(void *ctx, struct entry *e)
{
    enum { ELEMENTS = 2 };
    struct sample *s = ctx;
    size_t bytes = entry_has_pointer(e) ? entry_memory(e, ELEMENTS) : 0;
    s->keys++;
    if (bytes < s->min)
        return;
    s->large_bytes += bytes < HUGE_BYTES ? bytes : HUGE_BYTES; /* One outlier must not stand for thousands of keys. */
}

uint64_t ks_estimate_bytes_over(struct keyspace *ks, size_t min)
{
    uint64_t sum = 0;
    for (struct db *db = ks_next_used(ks, NULL); db; db = ks_next_used(ks, db)) {
        if (db_size(db) == 0)
            continue;
        struct sample s = { .min = min };
        uint64_t cursor = 0, steps = 0, share = SEARCH_STEPS * db_size(db) / ks_keys(ks);
        do
            cursor = db_scan(db, cursor, add_to_sample, &s);
        while (cursor && s.keys + ++steps <= share);
        sum += s.keys ? s.large_bytes / s.keys * db_size(db) : 0;
    }
    return sum;
}

void huge_forget(struct keyspace *ks)
{
    for (struct huge_key *k = ks->huge; k < ks->huge + HUGE_KEYS; k++) {
        mem_free(k->name);
        *k = (struct huge_key){ 0 };
    }
}

void huge_take(struct keyspace *ks, struct keyspace *from)
{
    huge_forget(ks);
    memcpy(ks->huge, from->huge, sizeof(ks->huge));
    memset(from->huge, 0, sizeof(from->huge));
}
