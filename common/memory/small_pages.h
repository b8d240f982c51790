/* Opts out of transparent huge pages by address range. Before Linux 6.18, the opt-out for a whole process also applies
 * to the ranges that ask for huge pages. */
#pragma once

#include <stdbool.h>

/* Makes the general allocator refuse huge pages for the memory that it maps for the main thread from now on. Call it
 * once. Returns false if that is not possible. */
bool small_pages_for_heap(void);
