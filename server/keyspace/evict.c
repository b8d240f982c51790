/* Eviction: which keys go when memory is over maxmemory.
 *
 * LRU and LFU are approximated as Redis does: a few keys are sampled, the best candidates are kept
 * in a small pool from one eviction to the next, and the best of the pool goes. The samples are the
 * keys around a random position in hash order, whose bucket is one cache line. Keys to expire
 * soonest (volatile-ttl) need no sampling: the table knows which comes first. A candidate of the
 * pool is an entry's address that may have been freed or reused since; it is only believed when the
 * table still has it at its hash.
 *
 * If more than four databases have keys, each eviction samples only four. Two are drawn in proportion to their number
 * of candidates, which finds the cold keys of large databases. The third is chosen round-robin, which finds those of
 * small databases. The fourth is the database of the previous victim, because it probably has more cold keys.
 *
 * With cache-databases, the other databases have no candidates, so their number and size cost nothing.
 *
 * After many keys got a later expiry or lost it, the table has as many outdated times. One search for a victim corrects
 * only a few of them. It then settles for the best key of a sample, or the next search continues. */
#include <stdlib.h>

#include "common/assert.h"
#include "common/memory/alloc.h"
#include "common/work.h"
#include "server/keyspace/inner.h"

#define SAMPLES_MAX 64
#define VOLATILE_BUCKETS                                                                           \
    32 /* looked through for volatile keys before asking the segments that have some */
#define CLOCK_EVERY 16 /* evictions, or retries of their searches */
#define LAZYFREE_SLICE_US 200
#define SEARCH_RETRIES    64
#define DRAWN_DBS         2 /* per eviction */
#define SAMPLED_DBS       (DRAWN_DBS + 2)

struct victim {
    struct db *db;
    struct entry *entry;
    struct key_at at;
};

static bool policy_is_allkeys(int policy)
{
    return policy == POLICY_ALLKEYS_LRU || policy == POLICY_ALLKEYS_LFU ||
           policy == POLICY_ALLKEYS_RANDOM;
}

/* The position to sample at: drawn two samples ago. Its bucket was fetched then and its items one sample later, so that
 * they came from memory while commands ran. */
static uint64_t next_position(struct db *db, unsigned max)
{
    uint64_t now = db->sample_at[0], next = db->sample_at[1], later = prng_u64(&db->ks->prng);
    void *items[SAMPLES_MAX];
    unsigned n = table_sample(&db->table, next, TABLE_SAMPLE_ALL, max, items, max);
    for (unsigned i = 0; i < n; i++)
        table_fetch(items[i]);
    table_prefetch_bucket(table_place(&db->table, later), later);
    db->sample_at[0] = next;
    db->sample_at[1] = later;
    return now;
}

static unsigned sample_any(struct db *db, bool allkeys, void **items, unsigned max)
{
    struct prng *r = &db->ks->prng;
    unsigned *retries = &db->ks->evict_retries;
    if (db->slots) {
        if (allkeys)
            return slots_sample(db->slots, r, TABLE_SAMPLE_ALL, max, items, max);
        unsigned n = slots_sample(db->slots, r, TABLE_SAMPLE_VOLATILE, VOLATILE_BUCKETS / 4, items, max);
        return n ? n : slots_sample_due(db->slots, r, items, max, retries);
    }
    if (allkeys)
        return table_sample(&db->table, next_position(db, max), TABLE_SAMPLE_ALL, max, items, max);
    unsigned n =
        table_sample(&db->table, prng_u64(r), TABLE_SAMPLE_VOLATILE, VOLATILE_BUCKETS, items, max);
    return n ? n : table_sample_due(&db->table, prng_u64(r), items, max, retries);
}

static struct entry *earliest(struct db *db)
{
    struct keyspace *ks = db->ks;
    return db->slots ? slots_earliest(db->slots, ks_spared(ks), &entry_kind, &ks->evict_retries)
                     : table_earliest(&db->table, &entry_kind, &ks->evict_retries);
}

/* Keys of hidden or locked slots must not be evicted. They are often the oldest, so they would crowd all others out of
 * the pool, and they can be nearly all keys. Returns the new number of items. */
static unsigned without_hidden(struct db *db, bool allkeys, void **items, unsigned n)
{
    unsigned kept = 0;
    for (unsigned i = 0; i < n; i++) {
        if (!ks_key_is_spared(db->ks, key_of(items[i])))
            items[kept++] = items[i];
    }
    if (kept || allkeys)
        return kept;
    items[0] = earliest(db);
    return items[0] != NULL;
}

static void find_expiring(void *ctx, struct entry *e)
{
    struct entry **found = ctx;
    if (expiry_get(e) != NO_EXPIRE)
        *found = e;
}

/* Continues a scan of the database for a key with an expiry. All such keys may be in hidden slots, so while there are
 * any, a scan that finds nothing counts as finished. Otherwise eviction would keep scanning and never fail. */
static struct entry *next_expiring(struct db *db)
{
    enum { STEPS_WITH_HIDDEN = 256 };
    unsigned steps = STEPS_WITH_HIDDEN, *retries = ks_spared(db->ks) ? &steps : &db->ks->evict_retries;
    struct entry *found = NULL;
    do
        db->evict_cursor = db_scan_visible(db, db->evict_cursor, find_expiring, &found);
    while (!found && table_may_retry(retries));
    return found;
}

/* Among volatile items may be hashes that are there for their fields' times only: these are no candidates where keys
 * need an expiry. When a sample has nothing else, next_expiring looks for a key that has one. */
static unsigned sample(struct db *db, bool allkeys, void **items, unsigned max)
{
    unsigned all = sample_any(db, allkeys, items, max), n = 0;
    if (ks_spared(db->ks))
        all = without_hidden(db, allkeys, items, all);
    if (allkeys && all == 0) /* A small sample can miss the keys of sparse tables, or have only hidden ones. */
        return (items[0] = db_any(db)) != NULL;
    if (allkeys || !db->sums.timed_n)
        return all;
    for (unsigned i = 0; i < all; i++) {
        if (expiry_get(items[i]) != NO_EXPIRE)
            items[n++] = items[i];
    }
    if (n)
        return n;
    items[0] = next_expiring(db);
    return items[0] != NULL;
}

/* ---- LRU and LFU ---- */

static uint64_t evict_score(const struct keyspace *ks, const struct entry *e)
{
    if (policy_is_lfu(ks->config->maxmemory_policy))
        return 255u - entry_freq(ks, e);
    return entry_idle_ms(ks, e);
}

/* Keeps the pool sorted; the lowest falls out when it is full. */
static void pool_add(struct keyspace *ks, const struct evict_candidate *c)
{
    struct evict_candidate *pool = ks->pool;
    for (unsigned i = 0; i < ks->pool_n; i++) {
        if (pool[i].entry == c->entry)
            return;
    }
    if (ks->pool_n == EVICT_POOL) {
        if (c->score <= pool[0].score)
            return;
        ks->pool_n--;
        memmove(pool, pool + 1, ks->pool_n * sizeof *pool);
    }
    unsigned i = ks->pool_n;
    for (; i > 0 && pool[i - 1].score > c->score; i--)
        pool[i] = pool[i - 1];
    pool[i] = *c;
    ks->pool_n++;
}

static int compare_numbers(const void *a, const void *b)
{
    return *(const int *)a - *(const int *)b;
}

static bool is_protected(const struct db *db)
{
    const struct cache_dbs *caches = &db->ks->config->cache_dbs;
    return caches->n && !bsearch(&db->id, caches->numbers, (size_t)caches->n, sizeof(int), compare_numbers);
}

/* Protected databases have left `filled`, and a new setting may have ended their protection. */
static void follow_cache_databases(struct keyspace *ks)
{
    if (ks->cache_dbs_version == ks->config->cache_dbs.version)
        return;
    ks->cache_dbs_version = ks->config->cache_dbs.version;
    ks->pool_n = ks->drawn_n = 0;
    for (struct db *db = ks_next_used(ks, NULL); db; db = ks_next_used(ks, db))
        db_note_filled(db);
}

/* It does not consider whether the database is protected. */
static uint64_t count_candidates(const struct db *db, bool allkeys)
{
    return allkeys ? db_count(db) : db->sums.volatile_n;
}

static uint64_t count_all_candidates(const struct keyspace *ks, bool allkeys)
{
    const struct cache_dbs *caches = &ks->config->cache_dbs;
    if (caches->n == 0)
        return allkeys ? ks->keys : ks->sums.volatile_n;
    uint64_t n = 0;
    for (int i = 0; i < caches->n && caches->numbers[i] < ks->databases; i++)
        n += count_candidates(&ks->dbs[caches->numbers[i]], allkeys);
    return n;
}

/* Returns the fraction of all candidates that are in this database. */
static float share_of_candidates(const struct db *db, bool allkeys)
{
    uint64_t n = count_candidates(db, allkeys);
    return n ? (float)n / (float)count_all_candidates(db->ks, allkeys) : 0;
}

/* A database that is empty or protected also leaves `filled`, until its next new key. */
static bool has_candidates(struct db *db, bool allkeys)
{
    if (!db_count(db) || is_protected(db)) {
        list_remove(&db->filled);
        return false;
    }
    return count_candidates(db, allkeys) > 0;
}

static void pool_fill_from(struct db *db, bool allkeys)
{
    struct keyspace *ks = db->ks;
    work_count(1);
    if (!has_candidates(db, allkeys))
        return;
    int samples = ks->config->maxmemory_samples;
    unsigned max = samples < 1 ? 1 : samples > SAMPLES_MAX ? SAMPLES_MAX : (unsigned)samples;
    void *items[SAMPLES_MAX];
    unsigned n = sample(db, allkeys, items, max);
    for (unsigned j = 0; j < n; j++)
        table_fetch(items[j]);
    for (unsigned j = 0; j < n; j++) {
        struct entry *e = items[j];
        struct evict_candidate c = { evict_score(ks, e), entry_hash(db, e), e, db->id };
        pool_add(ks, &c);
    }
}

static void pool_fill_from_all(struct keyspace *ks, bool allkeys)
{
    LIST_EACH_SAFE(&ks->filled, node)
        pool_fill_from(LIST_ITEM(node, struct db, filled), allkeys);
}

/* Draws the databases for many evictions in one pass. It numbers all candidates and chooses the databases of
 * EVICT_DRAWS evenly spaced numbers. */
static void draw_databases(struct keyspace *ks, bool allkeys)
{
    uint64_t total = count_all_candidates(ks, allkeys), counted = 0;
    uint64_t next = total ? prng_below(&ks->prng, total) : 0;
    LIST_EACH_SAFE(&ks->filled, node) {
        struct db *db = LIST_ITEM(node, struct db, filled);
        work_count(1);
        if (has_candidates(db, allkeys))
            counted += count_candidates(db, allkeys) * EVICT_DRAWS;
        for (; next < counted && ks->drawn_n < EVICT_DRAWS; next += total)
            ks->drawn[ks->drawn_n++] = (struct evict_draw){ db->id, share_of_candidates(db, allkeys) };
    }
}

/* Returns NULL if there are no candidates. A draw can be much older than this eviction, so it is skipped if its
 * database has lost half of its share. Otherwise a formerly large database would lose its few remaining hot keys. */
static struct db *next_drawn(struct keyspace *ks, bool allkeys)
{
    for (;;) {
        if (ks->drawn_n == 0)
            draw_databases(ks, allkeys);
        if (ks->drawn_n == 0)
            return NULL;
        struct evict_draw *at = &ks->drawn[prng_below(&ks->prng, ks->drawn_n)], draw = *at;
        *at = ks->drawn[--ks->drawn_n];
        if (2 * share_of_candidates(&ks->dbs[draw.db], allkeys) >= draw.share)
            return &ks->dbs[draw.db];
    }
}

static void pool_fill_from_few(struct keyspace *ks, bool allkeys)
{
    struct list_node *next = list_pop_front(&ks->filled);
    list_push_back(&ks->filled, next);
    pool_fill_from(LIST_ITEM(next, struct db, filled), allkeys);
    if (ks->victim_db)
        pool_fill_from(ks->victim_db, allkeys);
    for (int i = 0; i < DRAWN_DBS; i++) {
        struct db *db = next_drawn(ks, allkeys);
        if (db)
            pool_fill_from(db, allkeys);
    }
}

static bool has_many_databases(const struct keyspace *ks)
{
    int n = 0;
    LIST_EACH(&ks->filled, node) {
        if (++n > SAMPLED_DBS)
            return true;
    }
    return false;
}

/* Takes the best candidate out of the pool. One that has gone, or was used since it got its score,
 * does not count. */
static bool pool_take(struct keyspace *ks, bool allkeys, struct victim *ret_victim)
{
    while (ks->pool_n > 0) {
        struct evict_candidate c = ks->pool[--ks->pool_n];
        struct db *db = &ks->dbs[c.db];
        struct key_at at = { .table = db_table(db, &c.hash) };
        if (!table_try_locate(at.table, c.hash, c.entry, &at.in))
            continue;
        if (evict_score(ks, c.entry) < c.score || !(allkeys || expiry_get(c.entry) != NO_EXPIRE))
            continue;
        *ret_victim = (struct victim){ db, c.entry, at };
        ks->victim_db = db;
        return true;
    }
    return false;
}

static bool choose_scored(struct keyspace *ks, bool allkeys, struct victim *ret_victim)
{
    enum { TRIES = 16 };
    for (int i = 0; i < TRIES && ks->evict_retries; i++) {
        /* A few databases may have no key that can be evicted, although others do. */
        if (i == 0 && has_many_databases(ks))
            pool_fill_from_few(ks, allkeys);
        else
            pool_fill_from_all(ks, allkeys);
        if (pool_take(ks, allkeys, ret_victim))
            return true;
    }
    return false;
}

/* ---- the others ---- */

static void set_victim(struct victim *v, struct db *db, struct entry *e)
{
    *v = (struct victim){ db, e, db_locate(db, e) };
}

/* A random key of the next database that has one. */
static bool choose_random(struct keyspace *ks, bool allkeys, struct victim *ret_victim)
{
    LIST_EACH_SAFE(&ks->filled, node) {
        struct db *db = LIST_ITEM(node, struct db, filled);
        if (!has_candidates(db, allkeys))
            continue;
        void *items[SAMPLES_MAX];
        unsigned n = sample(db, allkeys, items, 8);
        if (n == 0)
            continue;
        set_victim(ret_victim, db, items[prng_below(&ks->prng, n)]);
        list_remove(node); /* the others have their turn first */
        list_push_back(&ks->filled, node);
        return true;
    }
    return false;
}

/* For when the table's earliest item is not known yet, or is a hash with a field that is due. */
static struct entry *soonest_sampled(struct db *db)
{
    void *items[SAMPLES_MAX];
    struct entry *soonest = NULL;
    unsigned n = db->sums.volatile_n ? sample(db, false, items, SAMPLES_MAX) : 0;
    for (unsigned i = 0; i < n; i++) {
        if (!soonest || expiry_get(items[i]) < expiry_get(soonest))
            soonest = items[i];
    }
    return soonest;
}

static bool choose_soonest(struct keyspace *ks, struct victim *ret_victim)
{
    struct db *db = NULL;
    struct entry *soonest = NULL;
    LIST_EACH_SAFE(&ks->filled, node) {
        struct db *x = LIST_ITEM(node, struct db, filled);
        if (!has_candidates(x, false))
            continue;
        struct entry *e = earliest(x);
        if (e ? expiry_has_fields(expiry_raw(e)) : ks->evict_retries == 0)
            e = soonest_sampled(x);
        if (e && (!soonest || expiry_get(e) < expiry_get(soonest))) {
            soonest = e;
            db = x;
        }
    }
    if (soonest)
        set_victim(ret_victim, db, soonest);
    return soonest != NULL;
}

static bool choose(struct keyspace *ks, struct victim *ret_victim)
{
    int policy = ks_eviction_policy(ks->config);
    switch (policy) {
    case POLICY_ALLKEYS_LRU:
    case POLICY_ALLKEYS_LFU:
    case POLICY_VOLATILE_LRU:
    case POLICY_VOLATILE_LFU:
        return choose_scored(ks, policy_is_allkeys(policy), ret_victim);
    case POLICY_ALLKEYS_RANDOM:
    case POLICY_VOLATILE_RANDOM:
        return choose_random(ks, policy_is_allkeys(policy), ret_victim);
    case POLICY_VOLATILE_TTL:
        return choose_soonest(ks, ret_victim);
    default:
        return false;
    }
}

enum search_result { SEARCH_FOUND, SEARCH_UNFINISHED, SEARCH_FAILED };

static enum search_result find_victim(struct keyspace *ks, struct victim *ret_victim)
{
    enum { TRIES = 256 };
    follow_cache_databases(ks);
    ks->evict_retries = SEARCH_RETRIES;
    for (int i = 0; i < TRIES && choose(ks, ret_victim); i++)
        if (!ks_key_is_spared(ks, key_of(ret_victim->entry)))
            return SEARCH_FOUND;
    return ks->evict_retries == 0 ? SEARCH_UNFINISHED : SEARCH_FAILED;
}

/* ---- the loop ---- */

bool ks_over_limit(const struct keyspace *ks, size_t not_counted)
{
    return ks->config->maxmemory && mem_used_without(not_counted) > ks->config->maxmemory;
}

/* How long one slice of eviction may delay clients. The budget is 500 us at the default maxmemory-eviction-tenacity of
 * 10, and about half a second at 99. The ratio is 1,000 for ten times the tenacity, so the time grows with its cube.
 * At 100 there is no limit. A `slice_us` below 500 shortens the budget in proportion. */
static usec_t slice_budget_us(usec_t tenacity, usec_t slice_us)
{
    enum { DEFAULT = 10, DEFAULT_US = 500, UNLIMITED = 100 };
    if (tenacity >= UNLIMITED)
        return INT64_MAX;
    usec_t default_us = slice_us < DEFAULT_US ? slice_us : DEFAULT_US;
    return default_us * tenacity * tenacity * tenacity / ((usec_t)DEFAULT * DEFAULT * DEFAULT);
}

/* Adds to `not_counted` the memory that telling others of evicted keys took since hook_bytes was `before`. */
static size_t with_messages(const struct keyspace *ks, size_t not_counted, int64_t before)
{
    int64_t caused = ks->hook_bytes - before;
    return not_counted + (caused > 0 ? (size_t)caused : 0);
}

size_t ks_evict_tolerance(const struct keyspace *ks)
{
    return ks->config->maxmemory / 512;
}

/* One large value can displace thousands of small keys, more than a slice removes, and a stream of such writes would
 * outrun eviction. So while usage is well above the limit, a slice may take longer to remove what has been added since
 * the previous one. Far above the limit, it removes all of that. A time limit would make the result depend on how much
 * CPU the process gets. */
static bool is_time_up(const struct keyspace *ks, size_t not_counted, usec_t elapsed, usec_t limit)
{
    enum { WELL_ABOVE_FACTOR = 6 };
    if (elapsed <= limit)
        return false;
    if (ks->evicted_to == 0 || mem_used_without(not_counted) <= ks->evicted_to + ks_evict_tolerance(ks))
        return true;
    uint64_t step = ks->config->maxmemory / 64;
    if (ks_over_limit(ks, not_counted + (2 * step)))
        return false;
    return elapsed / WELL_ABOVE_FACTOR >= limit || !ks_over_limit(ks, not_counted + step);
}

bool ks_can_evict(const struct keyspace *ks)
{
    int policy = ks_eviction_policy(ks->config);
    if (policy == POLICY_NOEVICTION)
        return false;
    if (policy_is_allkeys(policy) && ks->config->cache_dbs.n == 0)
        return true; /* Whatever a client writes can be evicted. */
    return count_all_candidates(ks, policy_is_allkeys(policy)) > 0;
}

/* An empty slot of a sparse database takes as much memory as a small key, so it would cause further evictions. */
static void evict(const struct victim *v)
{
    ASSERT(!is_protected(v->db));
    struct slots *slots = v->db->slots;
    unsigned sparse_slot = slots && slots->sparse ? slot_of_table(v->at.table)->number : KEY_SLOTS;
    db_drop(v->db, v->entry, &v->at, NOTIFY_EVICTED);
    if (sparse_slot < KEY_SLOTS)
        (void)slots_free_if_unused(slots, sparse_slot);
}

/* Frees until below the limit, or the time is over. Writes are accepted while eviction is running, so there is no time
 * limit if only pending memory can make room: the caller must know whether it is enough. */
static enum evict_result evict_until(struct keyspace *ks, size_t not_counted, usec_t (*clock_us)(void), usec_t limit)
{
    usec_t start = clock_us();
    int64_t before = ks->hook_bytes;
    for (unsigned steps = 1; ks_over_limit(ks, with_messages(ks, not_counted, before)); steps++) {
        if (steps >= CLOCK_EVERY || ks->garbage) {
            if (ks_can_evict(ks) &&
                is_time_up(ks, with_messages(ks, not_counted, before), clock_us() - start, limit))
                return EVICT_RUNNING;
            steps = 0;
        }
        if (ks->garbage) { /* what was evicted lazily counts until it is freed */
            (void)ks_lazyfree_step(ks, clock_us, limit < LAZYFREE_SLICE_US ? limit : LAZYFREE_SLICE_US);
            continue;
        }
        struct victim v;
        enum search_result search = find_victim(ks, &v);
        if (search == SEARCH_FAILED)
            return EVICT_FAIL;
        steps += SEARCH_RETRIES - ks->evict_retries;
        if (search == SEARCH_FOUND)
            evict(&v);
    }
    return EVICT_OK;
}

int64_t ks_hook_bytes(const struct keyspace *ks)
{
    return ks->hook_bytes;
}

void ks_evict_stop(struct keyspace *ks)
{
    ks->evicted_to = 0;
}

enum evict_result ks_evict(struct keyspace *ks, size_t not_counted, usec_t (*clock_us)(void))
{
    return ks_evict_within(ks, not_counted, clock_us, INT64_MAX);
}

enum evict_result ks_evict_within(struct keyspace *ks, size_t not_counted, usec_t (*clock_us)(void), usec_t slice_us)
{
    usec_t limit = slice_budget_us(ks->config->maxmemory_eviction_tenacity, slice_us);
    int64_t before = ks->hook_bytes;
    enum evict_result result = EVICT_FAIL;
    if (!ks_over_limit(ks, not_counted))
        result = EVICT_OK;
    else if (ks_eviction_policy(ks->config) != POLICY_NOEVICTION || ks->garbage)
        result = evict_until(ks, not_counted, clock_us, limit);
    /* Tolerated growth keeps the old level, so that it cannot add up. */
    size_t used = mem_used_without(with_messages(ks, not_counted, before));
    if (result != EVICT_RUNNING)
        ks->evicted_to = 0;
    else if (ks->evicted_to == 0 || used < ks->evicted_to)
        ks->evicted_to = used;
    else if (used > ks->evicted_to + ks_evict_tolerance(ks))
        ks->evicted_to = used - ks_evict_tolerance(ks);
    return result;
}
