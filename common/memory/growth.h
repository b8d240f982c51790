/* A cheap way to notice that the allocators have taken more memory. */
#pragma once

#include "common/memory/alloc.h"
#include "common/memory/slab.h"
#include "common/memory/value_heap.h"

/* A counter that advances by at least as much as the memory that the allocators hold grows. It is cheap enough to read
 * for each command. */
static inline uint64_t mem_growth_bound(void)
{
    return slab_taken_ever() + value_heap_growth() + mem_allocated_ever();
}
