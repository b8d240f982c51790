/* Zeroes large ranges of heap memory or private mappings, such as the gap that SETBIT leaves in a bitmap.
 *
 * Returning the pages to the kernel is fastest if few of them will be used, and it saves their memory. If many will be
 * used, the page faults cost ten times as much as writing zeros. The previous use of the same pages is the best
 * prediction, because the allocator hands the block of a deleted value to its successor. */
#pragma once

#include "common/bytes.h"

/* Only the main thread may call these functions. */
void zero_range(char *p, size_t n);
/* Copies to a range that may have just been zeroed, without a separate fault for each page that was released. */
void zero_overwrite(char *p, struct bytes with);
