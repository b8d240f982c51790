/* Declarations shared by the hash commands. */
#pragma once

#include "server/commands/data/collection.h"
#include "server/types/hash.h"

/* The fields that a request names: every step-th of the n arguments from `first` on. */
struct named_fields {
    const struct bytes *first;
    int n, step;
};

static inline struct named_fields fields_from(const struct call *c, int at, int step)
{
    return (struct named_fields){ c->argv + at, c->argc - at, step };
}

/* Looks up the hash at argv[1] for writing; *ret_entry is NULL if the key is missing. Named fields that have expired
 * are deleted first and propagated as HDEL, so that the command has the same result on replicas, which still store
 * them. Returns false after a WRONGTYPE reply. */
bool write_hash(struct call *, struct named_fields, struct entry **ret_entry);

/* Stores the hash in `e`, or under a new key if `e` is NULL. */
static inline struct entry *hash_give(struct call *c, struct entry *e, struct value_ref hash)
{
    if (!e)
        return ks_add_object(c->db, c->argv[1], TYPE_HASH, hash.enc, hash.object);
    ref_store(e, hash);
    return e;
}
