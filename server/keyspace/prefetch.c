/* A lookup visits up to four places, each of which gives the address of the next: the table's directory, the bucket,
 * the entry, and the rest of the value. A batch takes each step for all keys before the next step.
 *
 * In a large keyspace most of these addresses also miss the TLB, and a prefetch instruction does not retire until its
 * address is translated. Only prefetches that are close together overlap, so each step first computes its addresses
 * and then prefetches them in a loop that does nothing else. */
#include "server/keyspace/prefetch.h"

#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "server/keyspace/inner.h"

struct probe {
    struct table_place place;
    uint32_t home, fragment;
};

static inline void fetch_all(const char *const *addresses, unsigned n, int lines)
{
    for (unsigned i = 0; i < n; i++)
        for (int line = 0; line < lines; line++)
            table_fetch(addresses[i] + 64 * line);
}

static inline struct probe probe_of(const struct ks_wanted *key)
{
    uint64_t hash = key->hash;
    struct probe p = { .place = db_place(key->db, &hash) };
    p.fragment = table_fragment(hash, p.place.depth);
    p.home = table_home(p.fragment, p.place.n);
    return p;
}

/* The first item with the right fragment, or NULL. It has no branch, since the outcome is not predictable. */
static inline const char *candidate(const struct probe *p, uint32_t bucket, table_hint *ret_hint)
{
    const struct table_bucket *b = &p->place.buckets[bucket];
    unsigned mask = table_match(b, p->fragment), slot = (unsigned)__builtin_ctz(mask | 1u << (TABLE_SLOTS - 1));
    uint64_t if_found = -(uint64_t)(mask != 0);
    *ret_hint = (table_hint)(table_hint_for(bucket, slot) & if_found);
    return (const char *)(uintptr_t)(table_slot_word(b, slot) & TABLE_ITEM_MASK & if_found);
}

/* For an item that did not fit into its home bucket. */
static const char *displaced_candidate(const struct probe *p, table_hint *ret_hint)
{
    const char *item = NULL;
    uint32_t at = p->home;
    for (unsigned left = table_displacement(&p->place.buckets[at]); left > 0 && !item; left--) {
        at = at + 1 == p->place.n ? 0 : at + 1;
        item = candidate(p, at, ret_hint);
    }
    return item;
}

/* The CPU prefetches the rest of a long sequential read automatically. */
static void fetch_value(const struct entry *e)
{
    enum { FETCHED_LINES = 2, FLAT_LINES = 8 };
    if (!entry_has_pointer(e)) {
        const char *rest = (const char *)e + (size_t)64 * FETCHED_LINES;
        size_t lines = ((uintptr_t)e % 64 + entry_size(e) + 63) / 64;
        fetch_all(&rest, 1, (int)least(lines, FLAT_LINES) - FETCHED_LINES);
        return;
    }
    const char *object = pointer_at(value_at(e)); /* The data of a blob usually follows its header. */
    bool is_flat = value_is_bytes(head_type(e)) || head_form(e) == ENC_LISTPACK || head_form(e) == ENC_INTSET;
    fetch_all(&object, 1, is_flat ? FLAT_LINES : 1);
}

/* Looking at each entry slows short strings down by a few percent, so it is done only if keys are large on average. */
static bool wants_values(const struct keyspace *ks, unsigned fetch)
{
    enum { SHORT_KEY_BYTES = 160 }; /* two cache lines, and a share of the table */
    return (fetch & KS_FETCH_OBJECT) || ((fetch & KS_FETCH_STRING) && mem_used() > ks->keys * SHORT_KEY_BYTES);
}

void ks_prefetch_batch(const struct ks_wanted *keys, unsigned n)
{
    enum { CACHED_KEYS = 4096 }; /* so few stay in the cache, and prefetching would only add work */
    if (db_count(keys[0].db) <= CACHED_KEYS && keys[n - 1].db == keys[0].db)
        return;
    struct probe probes[KS_PREFETCH_MAX];
    const char *addresses[KS_PREFETCH_MAX], *entries[KS_PREFETCH_MAX];
    uint8_t not_at_home[KS_PREFETCH_MAX];
    unsigned found = 0, missing = 0, fetch = KS_FETCH_KEY;
    for (unsigned i = 0; i < n; i++) {
        probes[i] = probe_of(&keys[i]);
        addresses[i] = (const char *)&probes[i].place.buckets[probes[i].home];
        fetch |= keys[i].fetch;
    }
    fetch_all(addresses, n, 2); /* the next bucket has most of the items that did not fit */
    for (unsigned i = 0; i < n; i++) {
        entries[i] = candidate(&probes[i], probes[i].home, keys[i].ret_hint);
        addresses[found] = entries[i];
        not_at_home[missing] = (uint8_t)i;
        found += entries[i] != NULL;
        missing += entries[i] == NULL;
    }
    for (unsigned k = 0; k < missing; k++) {
        unsigned i = not_at_home[k];
        addresses[found] = entries[i] = displaced_candidate(&probes[i], keys[i].ret_hint);
        found += entries[i] != NULL;
    }
    fetch_all(addresses, found, 2); /* most entries straddle two cache lines */
    if (!wants_values(keys[0].db->ks, fetch))
        return;
    for (unsigned i = 0; i < n; i++)
        if (keys[i].fetch != KS_FETCH_KEY && entries[i])
            fetch_value((const struct entry *)entries[i]);
}
