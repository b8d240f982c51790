/* Detects equal entries of one listpack during a walk that the caller makes anyway. The offsets of the entries are
 * collected in a hash table with linear probing. */
#pragma once

#include "common/memory/alloc.h"
#include "common/same_bytes.h"
#include "server/types/listpack.h"

struct lp_seen {
    const uint8_t *lp;
    uint32_t *offsets;
    size_t mask;
};

/* At most n entries may be added. */
static inline struct lp_seen lp_seen_begin(const uint8_t *lp, size_t n)
{
    size_t slots = 16;
    while (slots < 3 * n)
        slots *= 2;
    return (struct lp_seen){ lp, mem_zalloc_dense(slots * sizeof(uint32_t)), slots - 1 };
}

/* Adds the entry at p and returns false if an equal one was added before. `hash` must come from a function with a
 * secret seed (common/hash.h). */
static inline __attribute__((always_inline)) bool lp_seen_add(struct lp_seen *s, const uint8_t *p, uint64_t hash)
{
    size_t at = hash & s->mask;
    for (; s->offsets[at]; at = (at + 1) & s->mask) {
        const uint8_t *other = s->lp + s->offsets[at]; /* It precedes p, so the comparison stays in the block. */
        if (same_bytes((const char *)other, (const char *)p, lp_size(p)))
            return false;
    }
    s->offsets[at] = (uint32_t)(p - s->lp);
    return true;
}

static inline void lp_seen_end(struct lp_seen *s)
{
    mem_free(s->offsets);
}
