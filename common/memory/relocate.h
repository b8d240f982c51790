/* Moves blocks out of sparsely used memory, so that the memory can be reused or returned to the kernel.
 *
 * The owner of a block passes it to the function that matches its allocator and stores the result in place of every
 * pointer to the block. The result is either the same block or a copy, in which case the original has been freed. Only
 * the event loop's thread may call these functions. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

void *relocate_block(void *block, size_t n);     /* from slab_alloc(n) */
void *relocate_medium(void *block, size_t n);    /* from slab_alloc_medium(n) */
void *relocate_lines(void *block, size_t lines); /* from slab_alloc_lines(lines) */
void *relocate_heap(void *block);                /* from mem_alloc or mem_alloc_value; may be NULL */

/* A plan chooses the slabs and the zones of the value heap whose blocks are to be moved. */
void relocate_plan_begin(void);
/* Does a bounded amount of work. Returns true when the plan is complete; *ret_bytes is then what it should reclaim. */
bool relocate_plan_step(size_t *ret_bytes);

enum relocate_scope {
    RELOCATE_SLABS,      /* the blocks that the plan has chosen */
    RELOCATE_HEAP_TOO,   /* also blocks in sparse pages of the general allocator, which costs one query per block */
    RELOCATE_EVERYTHING, /* every block, to test that no pointer is forgotten */
};
void relocate_set_scope(enum relocate_scope);

struct relocate_stats {
    uint64_t moved, kept;   /* blocks */
    uint64_t heap_bytes;    /* of the moved blocks that do not lie in slabs */
    uint64_t emptied_bytes; /* memory whose last block has gone */
};
struct relocate_stats relocate_stats(void); /* since the start */
