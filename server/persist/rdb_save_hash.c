/* Saves hashes in the encoding of the target RDB version. Version 12 (Redis 7.4) and Valkey 9 encode field expiry
 * differently, and older versions cannot store it (see rdb_save.h). */
#include <stdlib.h>

#include "common/alloc.h"
#include "common/table.h"
#include "server/persist/rdb_format.h"
#include "server/persist/rdb_save_inner.h"
#include "server/types/hash.h"

bool rdb_hash_has_times(struct value_ref hash)
{
    return __builtin_expect(hash_has_times(hash), 0) && hash_due(hash) != TABLE_NOT_DUE;
}

unsigned rdb_hash_type(const struct rdb_writer *w, struct value_ref hash)
{
    if (hash.enc == ENC_LISTPACK)
        return lp_has_edge(hash.object) ? RDB_HASH : RDB_HASH_LISTPACK;
    if (!rdb_hash_has_times(hash) || w->without_times)
        return RDB_HASH;
    ASSERT(w->version >= RDB_VERSION_TIMES);
    if (w->version >= RDB_VERSION_VALKEY)
        return RDB_VALKEY_HASH_TIMES;
    return hash.enc == ENC_LISTPACK_TIMES && !lp_has_edge(hash.object) ? RDB_HASH_LISTPACK_TIMES : RDB_HASH_TIMES;
}

/* ---- listpack of (field, value, expiry), sorted by expiry, persistent fields last ---- */

struct triple {
    const uint8_t *p;
    size_t n;
    uint64_t order; /* the expiry; no expiry sorts last */
};

static int by_time(const void *a, const void *b)
{
    const struct triple *x = a, *y = b;
    if (x->order != y->order)
        return x->order < y->order ? -1 : 1;
    return (x->p > y->p) - (x->p < y->p);
}

static void put_triples(struct rdb_writer *w, const uint8_t *lp)
{
    uint32_t n = lp_count(lp) / 3;
    struct triple *v = mem_alloc((n + 1) * sizeof *v);
    const uint8_t *p = lp_begin(lp);
    for (uint32_t i = 0; i < n; i++) {
        int64_t at = 0;
        const uint8_t *time = lp_skip(lp_skip(p)), *next = lp_skip(time);
        (void)lp_get_i64(time, &at);
        v[i] = (struct triple){ p, (size_t)(next - p), (uint64_t)at - 1 };
        p = next;
    }
    qsort(v, n, sizeof *v, by_time);
    uint8_t *sorted = lp_new();
    for (uint32_t i = 0; i < n; i++)
        lp_append_entries(&sorted, v[i].p, v[i].n, 3);
    rdb_put_string(w, bytes_of(sorted, lp_bytes(sorted)));
    lp_free(sorted);
    mem_free(v);
}

/* ---- one by one ---- */

static void put_fields(struct rdb_writer *w, struct value_ref hash, unsigned type, msec_t lowest)
{
    struct hash_walk walk;
    struct element field, value;
    msec_t at;
    rdb_put_length(w, hash_count(hash));
    hash_walk_begin(&walk, hash);
    while (hash_walk_next_time(&walk, &field, &value, &at)) {
        if (type == RDB_HASH_TIMES)
            rdb_put_length(w, at == HASH_NO_TIME ? 0 : (uint64_t)(at - lowest) + 1);
        rdb_put_element(w, &field);
        rdb_put_element(w, &value);
        if (type == RDB_VALKEY_HASH_TIMES)
            rdb_put_u64le(w, (uint64_t)at);
    }
}

void rdb_put_hash(struct rdb_writer *w, struct value_ref hash, unsigned type)
{
    msec_t lowest = hash_due(hash);
    if (type == RDB_HASH_TIMES || type == RDB_HASH_LISTPACK_TIMES)
        rdb_put_u64le(w, (uint64_t)lowest);
    if (type == RDB_HASH_LISTPACK)
        rdb_put_string(w, bytes_of(hash.object, lp_bytes(hash.object)));
    else if (type == RDB_HASH_LISTPACK_TIMES)
        put_triples(w, hash.object);
    else
        put_fields(w, hash, type, lowest);
}
