/* Filling or reading a whole table. Such work waits mostly for memory, so these functions size the table beforehand and
 * tell the caller which cache lines to prefetch. */
#pragma once

#include "common/table/table.h"

enum { TABLE_CACHED_MAX = 16384 }; /* A table of at most so many items stays in the CPU's cache. */

/* The state of a table that grows toward a number of items that its input has announced. */
struct table_growth {
    uint64_t announced;
    uint64_t trusted; /* The size of the input proves that about so many items can follow. */
    uint64_t target;  /* The table has room for so many, or is being grown for them. */
    uint64_t pos;     /* the hash at which that growth continues, or 0 if none is under way */
};

/* Resizes at most `segments` segments. Beyond `trusted`, the table gets room for at most 16 times the items that it
 * has, so a false announcement cannot take much memory. */
void table_grow_some(struct table *, const struct table_kind *, struct table_growth *, unsigned segments);

/* Computing the addresses can miss the cache too. Callers therefore do that for TABLE_FETCH_MAX items, and then
 * prefetch all of them. */
enum { TABLE_FETCH_MAX = 32 };
struct table_lines {
    const void *home, *next, *segment, *time;
};
struct table_lines table_lines_to_insert(const struct table *, uint64_t hash);

static inline void table_fetch_lines(const struct table_lines *lines)
{
    table_fetch(lines->home);
    table_fetch(lines->next);
    table_fetch(lines->segment);
    table_fetch(lines->time);
}

/* For a scan of the whole table: if the cursor is at the start of a segment, this prefetches all of its items.
 * Returns the number of items that it has prefetched and stored in `ret_items`. */
enum { TABLE_SEGMENT_ITEMS = 512 };
unsigned table_fetch_segment(const struct table *, uint64_t cursor, const void *ret_items[static TABLE_SEGMENT_ITEMS]);
