/* Loads the memory that a batch of key lookups will need into the CPU cache. */
#pragma once

#include <stdint.h>

#include "common/table/table.h"

struct db;

enum { KS_PREFETCH_MAX = 64 };

enum ks_fetch {
    KS_FETCH_KEY = 0,
    KS_FETCH_STRING = 1 << 0, /* also the beginning of the value, if the values in this server tend to be long */
    KS_FETCH_OBJECT = 1 << 1, /* also the beginning of the value */
};

struct ks_wanted {
    const struct db *db;
    uint64_t hash;        /* from ks_hash */
    table_hint *ret_hint; /* may be set to where the key probably is, for struct ks_known */
    uint8_t fetch;        /* enum ks_fetch */
};

/* Takes 1 to KS_PREFETCH_MAX keys, and changes nothing in the keyspace. */
void ks_prefetch_batch(const struct ks_wanted *, unsigned n);
