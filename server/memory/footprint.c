/* See footprint.h. */
#include "server/memory/footprint.h"

#include "common/memory/alloc.h"
#include "common/memory/heap_purge.h"
#include "common/resp/parse.h"
#include "common/sizes.h"
#include "common/memory/slab.h"
#include "common/memory/slab_ready.h"
#include "common/memory/value_heap.h"
#include "server/loop/process.h"

/* Assumes that all padding and all pages that are being purged or released are resident. */
static struct footprint estimate(size_t *ret_purging)
{
    struct mem_stats heap;
    struct slab_stats slabs;
    mem_stats_read(&heap);
    slab_stats_get(&slabs);
    struct value_heap_stats values = value_heap_stats();
    size_t leaving = chunks_leaving();
    size_t own = slabs.slab_bytes + slabs.reserve_bytes + leaving + values.active + values.idle;
    *ret_purging = heap_purge_pending();
    size_t heap_idle = heap.dirty + *ret_purging;
    struct footprint f = {
        .used = mem_used(),
        .total = own + heap.active + heap_idle + heap.spare + heap.metadata,
        .own_holes = excess(slabs.active_bytes, slabs.used_bytes + slabs.current_bytes) +
                     excess(values.active, values.used + values.metadata),
        .heap_holes = excess(heap.active, heap.allocated + heap.padding),
        .own_idle = slabs.slab_bytes - slabs.active_bytes + leaving + values.idle,
        .heap_idle = heap_idle,
        .spare = heap.spare,
        .padding = heap.padding,
    };
    if (f.total < f.used) /* The allocator of the C library reports nothing. */
        f.total = f.used;
    return f;
}

struct footprint_baseline footprint_baseline(void)
{
    size_t purging;
    struct footprint f = estimate(&purging);
    size_t counted = f.used + footprint_idle(&f);
    return (struct footprint_baseline){ .estimated = excess(f.total, counted),
                                        .resident = excess(process_anonymous_rss(), counted),
                                        .heap_holes = f.heap_holes };
}

/* The padding of large blocks is up to a quarter of their size, but it is resident only where an earlier block has used
 * the same page. The progress of a purge is unknown, too. The kernel's figure tells how much of the two counts. */
struct footprint footprint_read(const struct footprint_baseline *empty)
{
    size_t purging;
    struct footprint f = estimate(&purging);
    size_t resident = process_anonymous_rss();
    f.total = excess(f.total, empty->estimated);
    f.resident = resident ? excess(resident, empty->resident) : f.total;
    size_t untouched = least(excess(f.total, f.resident), f.padding);
    size_t purged = least(excess(f.total - untouched, f.resident), purging);
    f.total -= untouched + purged;
    f.padding -= untouched;
    f.heap_idle -= purged;
    /* These pages become resident without an allocation, which is what would cause the next measurement. */
    f.resident += least(resp_deferred_bytes(), excess(f.total, f.resident));
    f.heap_holes = excess(f.heap_holes, empty->heap_holes);
    return f;
}

size_t footprint_release_own(size_t bytes)
{
    size_t released = chunks_release_leaving(bytes);
    if (released)
        return released;
    struct slab_stats slabs;
    slab_stats_get(&slabs);
    if (value_heap_stats().idle > slabs.slab_bytes - slabs.active_bytes)
        return value_heap_release(bytes);
    return slab_release_some(bytes);
}

static struct {
    struct footprint_baseline empty;
    size_t total_max;
} guard;

static void make_way(size_t more)
{
    size_t bytes = excess(footprint_read(&guard.empty).total + more, guard.total_max);
    for (size_t released = 1; bytes && released; bytes = excess(bytes, released))
        released = footprint_release_own(bytes);
}

void footprint_guard(const struct footprint_baseline *empty, size_t block_min, size_t total_max)
{
    guard.empty = *empty;
    guard.total_max = total_max;
    mem_before_large_blocks(block_min, total_max ? make_way : NULL);
}

void footprint_await_purge(size_t bytes)
{
    const double poll_s = 20e-6;
    if (!heap_purge_is_busy())
        return;
    size_t before = process_anonymous_rss();
    while (heap_purge_is_busy() && excess(before, process_anonymous_rss()) < bytes)
        process_sleep(poll_s);
}
