/* See relocate.h. */
#include "common/relocate.h"

#include <string.h>

#include "common/alloc.h"
#include "common/sanitize.h"
#include "common/slab.h"
#include "common/value_arena.h"

static enum relocate_scope current_scope;
static usec_t evacuate_until;
static struct relocate_stats totals;

void relocate_set_scope(enum relocate_scope scope)
{
    current_scope = scope;
}

void relocate_evacuate_until(usec_t time)
{
    evacuate_until = time;
}

struct relocate_stats relocate_stats(void)
{
    struct relocate_stats stats = totals;
    stats.emptied_bytes += slab_drained_bytes();
    return stats;
}

static bool decide(bool is_sparse)
{
    bool moves = is_sparse || current_scope == RELOCATE_EVERYTHING;
    totals.moved += moves;
    totals.kept += !moves;
    return moves;
}

static bool should_move(const void *block, size_t *ret_emptied)
{
    if (current_scope != RELOCATE_HEAP_TOO)
        return false;
    if (mem_is_sparse(block, ret_emptied))
        return true;
    bool evacuates = evacuate_until && value_arena_is_retired(block) && clock_monotonic_us() < evacuate_until;
    totals.evacuated += evacuates;
    return evacuates;
}

static void *relocate_with(void *block, size_t padding)
{
    size_t emptied = 0;
    if (!block || !decide(should_move(block, &emptied)))
        return block;
    totals.emptied_bytes += emptied;
    return mem_move(block, padding);
}

void *relocate_heap(void *block)
{
    return relocate_with(block, 0);
}

void *relocate_padded(void *block)
{
    return relocate_with(block, MEM_PADDING_BYTES);
}

void *relocate_block(void *block, size_t n)
{
    if (n > SLAB_MAX)
        return relocate_heap(block);
    if (!decide(slab_is_draining(block)))
        return block;
    /* The owner may have asked for the whole size class, and only the sanitizer build can tell the difference. */
    void *copy = memcpy(slab_alloc(WITH_ASAN ? mem_usable(block) : n), block, n);
    slab_free(block, n);
    return copy;
}

void *relocate_medium(void *block, size_t n)
{
    if (!decide(slab_is_draining(block)))
        return block;
    void *copy = memcpy(slab_alloc_medium(n), block, n);
    slab_free_medium(block, n);
    return copy;
}

void *relocate_lines(void *block, size_t lines)
{
    if (!decide(slab_is_draining(block)))
        return block;
    void *copy = memcpy(slab_alloc_lines(lines), block, lines * SLAB_LINE);
    slab_free_lines(block, lines);
    return copy;
}
