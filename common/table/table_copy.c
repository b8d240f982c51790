/* Copying a table: the same segments with other items in their slots. Nothing is hashed, placed or
 * grown; items are read in the order of their slots, which are looked at some buckets ahead. */
#include "common/memory/alloc.h"
#include "common/table/table_inner.h"

enum { FETCH_AHEAD = 4 }; /* buckets */

static void fetch_items(const struct table_bucket *b)
{
    for (unsigned slot = 0; slot < TABLE_SLOTS; slot++)
        table_fetch(table_slot_item(b, slot));
}

/* An empty directory of the same depth. */
static void copy_directory(struct table *to, const struct table *from)
{
    size_t n = (size_t)1 << from->depth;
    to->count = from->count;
    to->depth = from->depth;
    to->shift = from->shift;
    to->deepest = from->deepest;
    if (from->depth)
        to->dir = mem_alloc(n * (sizeof *to->dir + sizeof(struct table_segment *)));
    if (from->pool && !pool_is_closed(from))
        pool_open(to, 0);
}

static void copy_slots(struct table_place to, struct table_place from,
                       void *(*copy)(void *ctx, void *item), void *ctx)
{
    memcpy(to.buckets, from.buckets, from.n * sizeof *from.buckets);
    for (uint32_t i = 0; i < FETCH_AHEAD && i < from.n; i++)
        fetch_items(&from.buckets[i]);
    for (uint32_t i = 0; i < from.n; i++) {
        if (i + FETCH_AHEAD < from.n)
            fetch_items(&from.buckets[i + FETCH_AHEAD]);
        for (unsigned slot = 0; slot < TABLE_SLOTS; slot++) {
            void *item = table_slot_item(&from.buckets[i], slot);
            if (item)
                slot_write(&to.buckets[i], slot, (uint64_t)(uintptr_t)copy(ctx, item));
        }
    }
}

void table_copy(struct table *to, const struct table *from, void *(*copy)(void *ctx, void *item),
                void *ctx)
{
    ASSERT(!from->due && to->count == 0 && !to->depth && !to->dir[1] && !to->outside);
    copy_directory(to, from);
    uint64_t hash = 0;
    do {
        struct table_place p = table_place(from, hash), q = p;
        const struct table_segment *old = table_segment(from, hash);
        struct table_segment *s = NULL;
        if (old) {
            s = segment_new(to, false, p.n, p.depth, hash, &q);
            s->count = old->count;
            copy_slots(q, p, copy, ctx);
        }
        dir_set(to, hash, q, s);
        hash = segment_next_hash(hash, p.depth);
    } while (hash);
}
