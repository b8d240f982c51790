/* Loads the memory that a batch of key lookups will need into the CPU cache. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "common/table.h"

struct db;

enum { KS_PREFETCH_MAX = 64 };

struct ks_wanted {
    const struct db *db;
    uint64_t hash;        /* from ks_hash */
    table_hint *ret_hint; /* may be set to where the key probably is, for struct ks_known */
    bool object;          /* also load the beginning of a collection */
};

/* Takes 1 to KS_PREFETCH_MAX keys, and changes nothing in the keyspace. */
void ks_prefetch_batch(const struct ks_wanted *, unsigned n);
