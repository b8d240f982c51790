/* See name_index.h. The table uses linear probing and is at most half full. A position comes from the low bits of the
 * hash, because stored tables are traversed in the order of the high bits. */
#include "server/commands/data/name_index.h"

#include "common/memory/alloc.h"
#include "common/hash.h"

void name_index_resize(struct name_index *x, size_t slots)
{
    mem_free(x->slots);
    x->slots = mem_zalloc_dense(slots * sizeof(*x->slots));
    x->names = mem_realloc(x->names, slots / 2 * sizeof(*x->names));
    x->mask = slots - 1;
    for (size_t i = 0; i < x->n; i++) {
        uint64_t hash = hash_bytes(x->names[i]);
        *name_index_slot(x, hash, x->names[i]) = (hash & ~NAME_INDEX_NUMBER) | (i + 1);
    }
}

static size_t slots_needed(size_t expected)
{
    size_t slots = 16;
    while (slots / 2 < expected)
        slots *= 2;
    return slots;
}

void name_index_init(struct name_index *x, size_t expected)
{
    *x = (struct name_index){ 0 };
    name_index_resize(x, slots_needed(expected));
}

void name_index_done(struct name_index *x)
{
    mem_free(x->slots);
    mem_free(x->names);
}

size_t name_index_find(const struct name_index *x, struct bytes name)
{
    uint64_t slot = *name_index_slot(x, hash_bytes(name), name);
    return slot ? (slot & NAME_INDEX_NUMBER) - 1 : NAME_INDEX_NONE;
}

/* ---- integers ---- */

void integer_index_init(struct integer_index *x, size_t expected)
{
    size_t slots = slots_needed(expected);
    *x = (struct integer_index){ .slots = mem_zalloc_dense(slots * sizeof(*x->slots)), .mask = slots - 1 };
}

void integer_index_done(struct integer_index *x)
{
    mem_free(x->slots);
}

static inline int64_t *integer_slot(const struct integer_index *x, int64_t v)
{
    size_t i = hash_u64((uint64_t)v) & x->mask;
    while (x->slots[i] && x->slots[i] != v)
        i = (i + 1) & x->mask;
    return &x->slots[i];
}

static void grow_integers(struct integer_index *x)
{
    struct integer_index old = *x;
    x->mask = 2 * old.mask + 1;
    x->slots = mem_zalloc_dense((x->mask + 1) * sizeof(*x->slots));
    for (size_t i = 0; i <= old.mask; i++)
        if (old.slots[i])
            *integer_slot(x, old.slots[i]) = old.slots[i];
    integer_index_done(&old);
}

bool integer_index_add(struct integer_index *x, int64_t v)
{
    if (v == 0) {
        bool added = !x->has_zero;
        x->has_zero = true;
        return added;
    }
    int64_t *slot = integer_slot(x, v);
    if (*slot)
        return false;
    *slot = v;
    if (++x->n > (x->mask + 1) / 2)
        grow_integers(x);
    return true;
}
