/* See relocate.h. */
#include "common/memory/relocate.h"

#include <string.h>

#include "common/memory/alloc.h"
#include "common/memory/poison.h"
#include "common/memory/slab.h"
#include "common/memory/value_heap.h"

static enum relocate_scope current_scope;
static struct relocate_stats totals;

void relocate_set_scope(enum relocate_scope scope)
{
    current_scope = scope;
}

void relocate_plan_begin(void)
{
    slab_plan_begin();
    value_heap_plan_begin();
}

bool relocate_plan_step(size_t *ret_bytes)
{
    size_t in_slabs, in_value_heap;
    if (!value_heap_plan_step(&in_value_heap) || !slab_plan_step(&in_slabs))
        return false;
    *ret_bytes = in_slabs + in_value_heap;
    return true;
}

struct relocate_stats relocate_stats(void)
{
    struct relocate_stats stats = totals;
    stats.emptied_bytes += slab_drained_bytes() + value_heap_stats().drained;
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
    if (value_heap_owns(block))
        return value_heap_is_draining(block);
    return current_scope == RELOCATE_HEAP_TOO && mem_is_sparse(block, ret_emptied);
}

void *relocate_heap(void *block)
{
    size_t emptied = 0;
    if (!block || !decide(should_move(block, &emptied)))
        return block;
    totals.emptied_bytes += emptied;
    totals.heap_bytes += mem_usable(block);
    return mem_move(block);
}

void *relocate_block(void *block, size_t n)
{
    if (n > SLAB_MAX)
        return relocate_heap(block);
    if (!decide(slab_is_draining(block)))
        return block;
    /* The owner may have asked for the whole size class, and only the sanitizer build can tell the difference. */
    void *copy = memcpy(slab_alloc(unpoisoned_bytes(block, slab_good_size(n))), block, n);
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
