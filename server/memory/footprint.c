/* See footprint.h. */
#include "server/memory/footprint.h"

#include "common/alloc.h"
#include "common/slab.h"

static size_t excess(size_t a, size_t b)
{
    return a > b ? a - b : 0;
}

struct footprint footprint_read(void)
{
    struct mem_stats heap;
    struct slab_stats slabs;
    mem_stats_read(&heap);
    slab_stats_get(&slabs);
    struct footprint f = {
        .used = mem_used(),
        .total = slabs.slab_bytes + slabs.reserve_bytes + heap.active + heap.dirty + heap.metadata,
        .slab_holes = excess(slabs.active_bytes, slabs.used_bytes + slabs.current_bytes),
        .heap_holes = excess(heap.active, heap.allocated),
        .slab_idle = slabs.slab_bytes - slabs.active_bytes,
        .heap_idle = heap.dirty,
    };
    if (f.total < f.used) /* The allocator of the C library reports nothing. */
        f.total = f.used;
    return f;
}

uint64_t footprint_growth_bound(void)
{
    return slab_taken_ever() + mem_allocated_ever();
}
