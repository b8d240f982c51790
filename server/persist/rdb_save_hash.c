/* Saves hashes in the encoding of the target RDB version. Version 12 (Redis 7.4) and Valkey 9 encode field expiry
 * differently, and older versions cannot store it (see rdb_save.h). */
#include "common/table/table.h"
#include "server/persist/rdb_format.h"
#include "server/persist/rdb_save_inner.h"
#include "server/types/triples.h"

bool rdb_hash_has_times(struct value_ref hash)
{
    return __builtin_expect(hash_has_times(hash), 0) && hash_any_field_timed(hash);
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
    bool compact = hash.enc == ENC_LISTPACK_TIMES && !triples_have_edge(hash.object);
    return compact ? RDB_HASH_LISTPACK_TIMES : RDB_HASH_TIMES;
}

static void put_triples(struct rdb_writer *w, const uint8_t *triples)
{
    uint8_t *lp = triples_to_listpack(triples);
    rdb_put_string(w, bytes_of(lp, lp_bytes(lp)));
    lp_free(lp);
}

static void put_fields(struct rdb_writer *w, struct value_ref hash, unsigned type, msec_t lowest)
{
    struct hash_walk walk;
    struct element field, value;
    msec_t at;
    rdb_put_length(w, hash_count(hash));
    hash_walk_begin(&walk, hash);
    while (hash_walk_next_time(&walk, &field, &value, &at) && rdb_writer_continues(w, element_bytes(&value))) {
        if (type == RDB_HASH_TIMES)
            rdb_put_length(w, at == HASH_NO_TIME ? 0 : (uint64_t)(at - lowest) + 1);
        rdb_put_element(w, &field);
        rdb_put_element(w, &value);
        if (type == RDB_VALKEY_HASH_TIMES)
            rdb_put_u64le(w, (uint64_t)at);
    }
}

/* hash_due is exact only for the compact form. A table may report a later time once fields are overdue by weeks. */
static msec_t lowest_time(struct rdb_writer *w, struct value_ref hash)
{
    if (hash.enc == ENC_LISTPACK_TIMES)
        return hash_due(hash);
    struct hash_walk walk;
    struct element field, value;
    msec_t at, lowest = TABLE_NOT_DUE;
    hash_walk_begin(&walk, hash);
    while (hash_walk_next_time(&walk, &field, &value, &at) && rdb_writer_continues(w, 0))
        lowest = at != HASH_NO_TIME && at < lowest ? at : lowest;
    return lowest;
}

void rdb_put_hash(struct rdb_writer *w, struct value_ref hash, unsigned type)
{
    msec_t lowest = 0;
    if (type == RDB_HASH_TIMES || type == RDB_HASH_LISTPACK_TIMES) {
        lowest = lowest_time(w, hash);
        rdb_put_u64le(w, (uint64_t)lowest);
    }
    if (type == RDB_HASH_LISTPACK)
        rdb_put_string(w, bytes_of(hash.object, lp_bytes(hash.object)));
    else if (type == RDB_HASH_LISTPACK_TIMES)
        put_triples(w, hash.object);
    else
        put_fields(w, hash, type, lowest);
}
