/* Returns the free pages of the general allocator to the kernel in a background thread. A purge cannot be interrupted,
 * and it takes about 1 ms per megabyte if the pages are scattered. Only the event loop's thread may call these
 * functions. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

void heap_purge_later(void);   /* does nothing while heap_purge_is_busy */
bool heap_purge_is_busy(void); /* A purge has been requested and is not complete. */
/* The bytes that the thread is purging. They can still be resident, although mem_stats_read no longer reports them. */
size_t heap_purge_pending(void);
