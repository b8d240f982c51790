/* Frees large blocks in a background thread, because releasing their pages can stall the event loop for milliseconds.
 *
 * A queued block no longer counts toward mem_used(). Otherwise eviction would remove keys to make room that is about to
 * become free. Only the event loop's thread may call these functions. A forked child frees its blocks immediately. */
#pragma once

#include <stddef.h>
#include <stdint.h>

void free_later_block(void *block);             /* takes a large block from mem_alloc */
void free_later_mapping(void *p, size_t bytes); /* takes a mapping from mem_try_remap */

/* Frees queued blocks in the calling thread, as long as their total size stays within `bytes`. */
void free_later_help(size_t bytes);

size_t free_later_pending(void); /* blocks that are queued or being freed */
uint64_t free_later_total(void); /* blocks that have passed through the queue */
