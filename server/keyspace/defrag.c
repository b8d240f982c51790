/* Defragmentation: moves entries out of slabs that are mostly free, so that these become empty and their memory can go
 * back to the system.
 *
 * An entry is one allocation that only its table points to, and whatever else remembers its address checks it with the
 * table (the eviction pool). So moving it is a copy and a table_replace, as for any change of its size. Elements of
 * collections and values beside the entry stay where they are. */
#include "common/slab.h"
#include "server/keyspace/inner.h"

enum { BATCH = 64 }; /* entries that are looked at together */

struct batch {
    struct entry *entries[BATCH];
    unsigned n;
    struct ks_stats *stats;
};

static void look(void *ctx, struct entry *e)
{
    struct batch *b = ctx;
    size_t n = entry_size(e);
    if (b->n < BATCH && n <= ENTRY_SLAB_MAX && slab_is_sparse(e))
        b->entries[b->n++] = e; /* what does not fit has its turn in the next round */
    else
        b->stats->defrag_misses++;
}

static void move(struct db *db, struct entry *e)
{
    size_t n = entry_size(e);
    struct entry *copy = entry_alloc(n);
    memcpy(copy, e, n);
    struct key_at at = db_locate(db, e);
    db_replace(db, &at, copy, expiry_raw(copy));
    entry_give_back(e, n);
    db->ks->stats.defrag_hits++;
}

/* Moves what is near the cursor; the next one. */
static uint64_t scan(struct db *db, uint64_t cursor)
{
    struct batch b = { .stats = &db->ks->stats };
    cursor = db_scan(db, cursor, look, &b);
    for (unsigned i = 0; i < b.n; i++)
        move(db, b.entries[i]);
    return cursor;
}

bool ks_defrag_step(struct keyspace *ks, usec_t (*clock_us)(void), usec_t budget_us)
{
    enum { STEPS = 16 }; /* between two looks at the clock */
    usec_t end = clock_us() + budget_us;
    for (unsigned i = 1; i % STEPS || clock_us() < end; i++) {
        struct db *db = &ks->dbs[ks->defrag_db];
        ks->defrag_cursor = db_count(db) ? scan(db, ks->defrag_cursor) : 0;
        if (ks->defrag_cursor)
            continue;
        ks->defrag_db = (ks->defrag_db + 1) % ks->databases;
        if (ks->defrag_db == 0)
            return true;
    }
    return false;
}
