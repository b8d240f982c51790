/* Thresholds of the encodings, set by directives of the same names (hash-max-listpack-entries, ...). */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct types_limits {
    int64_t hash_max_listpack_entries, hash_max_listpack_value;
    int64_t set_max_intset_entries, set_max_listpack_entries, set_max_listpack_value;
    int64_t zset_max_listpack_entries, zset_max_listpack_value;
    int list_max_listpack_size;  /* > 0 entries, -1..-5: 4, 8, 16, 32, 64 KiB */
    int list_compress_depth;
    int64_t stream_node_max_bytes, stream_node_max_entries; /* 0 = no limit */
    int64_t hll_sparse_max_bytes;
};

/* A threshold as a number of elements: negative ones allow none. */
static inline uint64_t limit_count(int64_t max)
{
    return max < 0 ? 0 : (uint64_t)max;
}

/* Whether an element of n bytes is within a threshold. */
static inline bool limit_takes(int64_t max, size_t n)
{
    return max >= 0 && n <= (uint64_t)max;
}

/* The thresholds for loading a stored collection element by element. Each addition searches the compact encoding, so
 * very high thresholds would make that quadratic. */
static inline struct types_limits limits_for_rebuilding(struct types_limits l)
{
    enum { ENTRIES_MAX = 4096 };
    int64_t *counts[] = { &l.hash_max_listpack_entries, &l.set_max_listpack_entries, &l.set_max_intset_entries };
    for (size_t i = 0; i < sizeof counts / sizeof *counts; i++)
        *counts[i] = *counts[i] < ENTRIES_MAX ? *counts[i] : ENTRIES_MAX;
    return l;
}
