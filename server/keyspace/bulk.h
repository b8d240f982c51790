/* Presizing and prefetching for work on many keys (bulk.c). */
#pragma once

#include "common/table/table_bulk.h"
#include "server/keyspace/keyspace.h"

/* An entry that is not in a table yet. */
struct ks_made {
    uint64_t hash;
    struct entry *e;
};

/* Makes room for a batch in the order of its file, and for some of the keys that are announced to follow it. */
void ks_expect_made(struct db *, const struct ks_made *, size_t n, struct table_growth *);
/* Prefetches what ks_put_made needs for the first TABLE_FETCH_MAX entries. */
void ks_fetch_made(const struct db *, const struct ks_made *, size_t n);

/* Makes room for `n` new keys in the slot of `key`. It does nothing unless the database is kept by slot. */
void db_expect_beside(struct db *, struct bytes key, uint64_t n);

/* A scan of a whole database or slot calls these before each db_scan or db_scan_slot. */
void db_fetch_for_scan(const struct db *, uint64_t cursor);
void db_fetch_for_slot_scan(const struct db *, unsigned slot, uint64_t cursor);
unsigned db_next_slot(const struct db *, unsigned slot); /* the first with keys from this one on, or KEY_SLOTS */
