/* Relocates the memory of a table and of its items (see relocate.h). The arrays in a pool are always dense and stay. */
#include "common/memory/relocate.h"
#include "common/memory/slab.h"
#include "common/table/table_inner.h"

enum { STEP_BUCKETS = TABLE_RELOCATE_MAX / TABLE_SLOTS, BUCKET_SHIFT = 20, BUCKET_MASK = 2047 };
STATIC_ASSERT(BUCKETS_MAX <= BUCKET_MASK && DEPTH_MAX + 11 + BUCKET_SHIFT < 64, "both fit in a position");

void table_moved(struct table *t)
{
    if (t->depth == 0 && !t->outside)
        t->dir = t->one;
}

static void relocate_directory(struct table *t)
{
    if (t->depth)
        t->dir = relocate_heap(t->dir);
    t->due = relocate_heap(t->due);
    if (t->due)
        t->due->slots = relocate_heap(t->due->slots);
}

static void relocate_segment(struct table *t, uint64_t hash)
{
    struct table_segment *old = table_segment(t, hash);
    struct table_segment *s = relocate_heap(old);
    struct table_place p = table_place(t, hash);
    const struct table_bucket *old_buckets = p.buckets;
    if (s != old && s->timed && heap_has(&segment_times(s)->node))
        heap_moved(t->due, &segment_times(s)->node);
    if (s->place == PLACE_OWN) {
        uint32_t lines = array_lines(p.n, s->timed);
        p.buckets = lines > SLAB_LINES_MAX ? relocate_heap(p.buckets) : relocate_lines(p.buckets, lines);
    }
    if (s != old || p.buckets != old_buckets)
        dir_set(t, hash, p, s);
}

static void fetch_items(struct table_place p, uint32_t from)
{
    for (uint32_t i = from; i < from + STEP_BUCKETS && i < p.n; i++) {
        for (unsigned slot = 0; slot < TABLE_SLOTS; slot++)
            table_fetch(table_slot_item(&p.buckets[i], slot));
    }
}

static void relocate_items(struct table_place p, uint32_t from, table_mover *move, void *ctx)
{
    void *items[TABLE_RELOCATE_MAX];
    uint8_t places[TABLE_RELOCATE_MAX];
    unsigned n = 0;
    if (from == 0)
        fetch_items(p, 0);
    fetch_items(p, from + STEP_BUCKETS);
    for (unsigned i = 0; i < TABLE_RELOCATE_MAX && from + (i / TABLE_SLOTS) < p.n; i++) {
        items[n] = table_slot_item(&p.buckets[from + (i / TABLE_SLOTS)], i % TABLE_SLOTS);
        places[n] = (uint8_t)i;
        n += items[n] != NULL;
    }
    move(ctx, items, n);
    for (unsigned i = 0; i < n; i++) {
        struct table_bucket *b = &p.buckets[from + (places[i] / TABLE_SLOTS)];
        unsigned slot = places[i] % TABLE_SLOTS;
        if (table_slot_item(b, slot) != items[i])
            slot_write(b, slot, (uintptr_t)items[i] | (slot_word(b, slot) & SLOT_VOLATILE));
    }
}

/* *pos is the hash of the segment, with the next bucket in bits that name no segment. */
bool table_relocate(struct table *t, uint64_t *pos, table_mover *move, void *ctx)
{
    uint32_t from = *pos >> BUCKET_SHIFT & BUCKET_MASK;
    if (*pos == 0)
        relocate_directory(t);
    if (from == 0 && table_segment(t, *pos))
        relocate_segment(t, *pos);
    struct table_place p = table_place(t, *pos);
    if (move)
        relocate_items(p, from, move, ctx);
    if (move && from + STEP_BUCKETS < p.n)
        *pos = segment_first_hash(*pos, p.depth) | (uint64_t)(from + STEP_BUCKETS) << BUCKET_SHIFT;
    else
        *pos = segment_next_hash(*pos, p.depth);
    return *pos == 0;
}
