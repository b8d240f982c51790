/* How much resident memory the allocators hold, and why it is more than the memory in use. All in bytes. */
#pragma once

#include <stddef.h>
#include <stdint.h>

/* "Own" stands for the slabs and the value heap together, and "heap" for the general allocator. */
struct footprint {
    size_t used;                   /* mem_used() */
    size_t total;                  /* everything that the allocators hold, including the parts below */
    size_t own_holes, heap_holes;  /* free space between blocks, which only compaction can reclaim */
    size_t own_idle, heap_idle;    /* free pages, which can be returned to the kernel */
    size_t spare;                  /* the same for the mappings of freed large values */
    size_t padding;                /* the resident part of the extra page that each large block has */
    size_t resident;               /* the kernel's figure plus arguments that are arriving, or `total` if unknown */
};

static inline size_t footprint_idle(const struct footprint *f)
{
    return f->own_idle + f->heap_idle + f->spare;
}

/* The overhead of the empty server. */
struct footprint_baseline {
    size_t estimated; /* according to the allocators */
    size_t resident;  /* according to the kernel */
    size_t heap_holes;
};

struct footprint_baseline footprint_baseline(void);
/* Leaves out the baseline. Takes about 25 us. */
struct footprint footprint_read(const struct footprint_baseline *);

/* Releases about `bytes` of own_idle, at least one slab or gap. Returns their size, which is 0 if there are none. */
size_t footprint_release_own(size_t bytes);
/* Before a block of `block_min` bytes or more gets new pages, own_idle is released so that `total` stays within
 * `total_max`, as far as possible. A `total_max` of 0 turns that off. */
void footprint_guard(const struct footprint_baseline *, size_t block_min, size_t total_max);

/* Sleeps while the heap is being purged (common/memory/heap_purge.h), but only until the process has shrunk by
 * `bytes`. */
void footprint_await_purge(size_t bytes);
