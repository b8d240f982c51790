/* Presizes and prefetches for a large hash, set or sorted set that arrives in pieces on the link of a slot import. The
 * elements come in the order of the source's hash function, so each one would otherwise miss the cache. */
#pragma once

#include "common/table/table_bulk.h"
#include "server/base/command.h"
#include "server/keyspace/keyspace.h"

/* The collection whose size the source has announced last. */
struct import_filling {
    struct table_growth growth;
    bool has_key; /* The first piece has arrived, and `key_hash` identifies its key. */
    uint64_t key_hash;
};

/* The next piece begins a collection of this many elements. Its table never gets room for more than 16 times the
 * elements that it has. */
void import_filling_announce(struct import_filling *, uint64_t elements);

/* Returns true for a command that can carry a piece. Only such a command may be passed to the functions below. */
bool import_filling_applies(const struct command_entry *);
/* Call this before the command runs. */
void import_filling_prefetch(struct db *, const struct bytes *argv, unsigned argc);
/* Call this after the command has run. A snapshot in progress has then saved the value, so its table may change. */
void import_filling_grow(struct import_filling *, struct db *, struct bytes key);
