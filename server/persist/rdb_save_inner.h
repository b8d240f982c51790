/* Declarations shared by the files that save values. */
#pragma once

#include "server/persist/rdb_save.h"

static inline size_t element_bytes(const struct element *e)
{
    return e->s.p ? e->s.n : 0;
}

bool rdb_hash_has_times(struct value_ref hash); /* at least one field has an expiry */
unsigned rdb_hash_type(const struct rdb_writer *, struct value_ref hash);
void rdb_put_hash(struct rdb_writer *, struct value_ref hash, unsigned type);
void rdb_put_json(struct rdb_writer *, const struct entry *); /* rdb_json.c */
