/* A jemalloc arena for stored values, which is replaced after a mass deletion.
 *
 * jemalloc keeps a record of 128 bytes for each run of pages that an arena has had at its peak. That is up to 0.8% of
 * the peak, and only destroying the arena frees it. The blocks of mem_alloc_value therefore have an arena of their own.
 * Once its records are out of proportion to the data, the arena is retired: new blocks go to its successor, compaction
 * (relocate.h) moves the remaining ones there, and the empty arena is destroyed.
 *
 * Only the event loop's thread uses the arena and may call these functions, except where noted. Without jemalloc 5.3
 * or later, they do nothing. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#define VALUE_ARENA_BLOCK_MAX ((size_t)64 * 1024) /* Larger blocks need few records. */

enum value_arena_mode {
    VALUE_ARENA_OFF, /* Values share the default arena, and its free pages, with everything else. */
    VALUE_ARENA_ON,
    VALUE_ARENA_UNCACHED, /* Freed blocks are not cached, so new values cannot get those of the retired arena. */
};
void value_arena_set_mode(enum value_arena_mode); /* It is off at the start. */
void value_arena_flush_cache(void);               /* Nothing else returns the unused blocks in the cache. */
/* Arenas cannot use each other's free pages. This has them purged (heap_purge.h) if the heap takes new pages although
 * it has many free ones. It is cheap enough for each loop iteration. */
void value_arena_balance(void);

struct value_arena_state {
    size_t metadata; /* bytes, of the current arena */
    enum { RETIRED_NONE, RETIRED_IN_USE, RETIRED_EMPTY } retired;
};
/* Takes about 10 us. Once it has reported RETIRED_EMPTY, the next mem_purge_heap destroys the retired arena. */
struct value_arena_state value_arena_check(void);
bool value_arena_retire(void); /* Returns false if it is off, an earlier arena is still retired, or jemalloc fails. */
bool value_arena_is_retired(const void *block); /* for any block from alloc.h */

/* ---- for alloc.c; any thread may call these ---- */

/* The flags for mallocx and its relatives. They are 0 in other threads. */
int value_arena_flag(size_t n);           /* selects the arena for a new block of n bytes */
int value_arena_flag_like(const void *p); /* the same for a copy of `p`; 0 if that is not in a value arena */
int value_arena_cache_flag(void);
void value_arena_purge_all(void); /* purges all arenas, including the default ones */
