/* The layout of the value heap's memory, which value_heap.c describes. Only its own files include this. */
#pragma once

#include "common/list.h"
#include "common/value_heap.h"

enum { GRAIN = 16, LINE = 64, PAGE_MIN = 4096, REGION_LOG = 25 };

#define REGION_BYTES ((size_t)1 << REGION_LOG)
#define ZONE_BYTES   ((size_t)256 * 1024)
#define ZONES        (REGION_BYTES / ZONE_BYTES)

enum state { STATE_FREE, STATE_USED, STATE_USED_COLD };

struct block {
    uint32_t size : REGION_LOG;
    uint32_t state : 31 - REGION_LOG;
    uint32_t has_owner : 1;           /* in its last bytes */
    uint32_t previous : REGION_LOG;   /* its size; 0 for the first block */
    uint32_t slack : 32 - REGION_LOG; /* bytes behind the requested ones */
};

struct zone {
    uint32_t used, holes; /* bytes, including the headers */
    bool is_draining;
};

struct region {
    struct list_node all;
    bool has_stale_bins; /* The plan has changed which zones drain. */
    struct zone zones[ZONES];
    uint64_t resident[REGION_BYTES / PAGE_MIN / 64]; /* All pages but the cold ones have their bit set. */
} __attribute__((aligned(LINE)));

static inline size_t offset_of(const void *p)
{
    return (uintptr_t)p % REGION_BYTES;
}

static inline struct region *region_of(const void *p)
{
    return (struct region *)((char *)p - offset_of(p));
}

static inline struct block *next_of(const struct block *b)
{
    return offset_of(b) + b->size == REGION_BYTES ? NULL : (struct block *)((char *)b + b->size);
}

static inline struct block *previous_of(const struct block *b)
{
    return b->previous ? (struct block *)((char *)b - b->previous) : NULL;
}

static inline bool is_gap(const struct block *b)
{
    return b && b->state == STATE_FREE;
}

static inline size_t alignment_for(size_t n)
{
    return n >= VALUE_HEAP_ALIGNED_MIN ? LINE : GRAIN;
}

static inline size_t size_for(size_t n)
{
    size_t owner = n >= VALUE_HEAP_OWNED_MIN ? sizeof(struct value_heap_owner) : 0;
    return (sizeof(struct block) + n + owner + alignment_for(n) - 1) & ~(alignment_for(n) - 1);
}

static inline struct value_heap_owner *owner_of(const struct block *b)
{
    return (struct value_heap_owner *)((char *)b + b->size) - 1;
}

/* Returns the number of bytes from the start of a gap to its first cold page, or to its end. */
size_t gap_resident_bytes(const struct block *gap);

/* ---- value_heap_window.c ---- */

enum { WINDOW_GAPS_MAX = 24 };

/* Consecutive blocks and gaps of one region. */
struct window {
    struct block *first, *last;
};

struct target {
    struct block *gap;
    size_t room; /* resident bytes that no block is going to take */
    bool is_taken;
};

/* The search starts near these gaps, and expects to move blocks into them. */
struct targets {
    struct target all[WINDOW_GAPS_MAX];
    size_t n;
};

/* Finds the window that yields a resident gap of `bytes` for the least copying. Returns false if all are too costly. */
bool window_find(size_t bytes, const struct targets *, struct window *ret);
