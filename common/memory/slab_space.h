/* Address space for the chunks of slab.c.
 *
 * Linux limits the number of mappings of a process (vm.max_map_count, 65530 by default), so a chunk cannot be a mapping
 * of its own. Chunks are cut from ranges that grow with the data and are never unmapped. A released chunk returns its
 * pages to the system and keeps its address for the next allocation, so deletions do not split the ranges either.
 *
 * Any thread, and a forked child, may call these functions. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#define CHUNK_BYTES ((size_t)2 * 1024 * 1024)

/* Returns a zeroed chunk that is aligned to its size and has no pages yet, or NULL if the system has no memory. */
void *chunk_try_map(void);
/* Asks for huge pages, from Linux 5.8 on. If a page of the chunk was already touched, only khugepaged can comply. */
void chunk_advise_huge(void *chunk);
/* Takes that advice back, so that khugepaged does not fill the pages that were released. */
void chunk_advise_small(void *chunk);
/* Copies one chunk into a huge page, if it has that advice and all its pages are resident (Linux 6.1). Chunks are
 * numbered from 0. Returns false if there is no such chunk, or if huge pages are disabled. */
bool chunk_collapse(size_t number);
/* Returns the chunk's pages to the system. */
void chunk_release(void *chunk);
