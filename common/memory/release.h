/* Frees large temporary buffers together with their pages.
 *
 * The allocator keeps freed pages resident for a while. If data is copied from buffer to buffer, and the buffers differ
 * in size, the peak is then the sum of all copies instead of the two that exist at a time. */
#pragma once

#include "common/buf.h"
#include "common/memory/alloc.h"

static inline void release_pages(char *p, size_t n) /* The content is lost. */
{
    enum { LARGE = 4 << 20 };
    if (n >= LARGE)
        mem_zero_by_release(p, n);
}

static inline void buf_release(struct buf *b) /* like buf_done */
{
    release_pages(b->p, b->cap);
    buf_done(b);
}
