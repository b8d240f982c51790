/* Grows the table of a large hash, set or sorted set while it is loaded, and prefetches for the elements that the
 * reader has buffered. A load cannot pause while it makes a table, so a huge one is not made at once. */
#pragma once

#include "common/table/table_bulk.h"
#include "server/persist/rdb_reader.h"
#include "server/types/members.h"

/* What follows the name of an element. */
enum rdb_element { RDB_NAME_ONLY, RDB_NAME_AND_SCORE, RDB_NAME_AND_STRING, RDB_NAME_AND_OTHER };

struct rdb_filling {
    enum rdb_element element;
    struct table_growth growth;
    unsigned fetched; /* elements that are prefetched and still ahead */
};

/* The table has room for rdb_reader_trust_elements of the `announced` elements. */
struct rdb_filling rdb_filling_of(const struct rdb_reader *, enum rdb_element, uint64_t announced);

void rdb_filling_look_ahead(struct rdb_filling *, const struct rdb_reader *, struct members *);

/* Call this before each element. */
static inline void rdb_filling_step(struct rdb_filling *f, const struct rdb_reader *r, struct members *m)
{
    if (f->growth.announced <= TABLE_CACHED_MAX)
        return;
    if (f->fetched == 0)
        rdb_filling_look_ahead(f, r, m);
    f->fetched--;
}
