/* Kinds and encodings of values, shared by the keyspace, the types and the commands.
 *
 * Names are Redis' names as TYPE and OBJECT ENCODING print them. The encoding is what Redis would report for such a
 * value; the structures behind the names are ours. */
#pragma once

#include <stdint.h>

#include "common/assert.h"
#include "common/num.h"

enum value_type {
    TYPE_STRING,
    TYPE_LIST,
    TYPE_SET,
    TYPE_ZSET,
    TYPE_HASH,
    TYPE_STREAM,
    TYPE_JSON,
    TYPES_N,
};

/* These values are stored as bytes, in their entry or in a blob. All others are collections, which have value_ops. */
static inline bool value_is_bytes(enum value_type type)
{
    return type == TYPE_STRING || type == TYPE_JSON;
}

enum value_encoding {
    ENC_RAW,    /* string: bytes, as APPEND and SETRANGE leave them, or longer than ENC_EMBSTR_MAX */
    ENC_INT,    /* string: a canonical 64-bit integer, kept as such */
    ENC_EMBSTR, /* string: short bytes */
    ENC_LISTPACK,
    ENC_QUICKLIST,
    ENC_INTSET,
    ENC_HASHTABLE,
    ENC_SKIPLIST,
    ENC_STREAM,
    /* Hashes whose fields may have a time: nothing else needs to look for times. */
    ENC_LISTPACK_TIMES,
    ENC_HASHTABLE_TIMES, /* "hashtable" too */
    ENCODINGS_N,
};
#define ENC_TIMES 8u /* the bit that tells hashes with times from those without */
STATIC_ASSERT((ENC_LISTPACK_TIMES & ENC_TIMES) != 0 && (ENC_HASHTABLE_TIMES & ENC_TIMES) != 0 &&
                  !((ENC_LISTPACK | ENC_HASHTABLE) & ENC_TIMES),
              "it does (see entry_is_plain_hash, too)");

#define ENC_EMBSTR_MAX 44 /* bytes: Redis reports longer strings as raw */

const char *value_type_name(enum value_type);         /* "string", "list", ... "stream" */
const char *value_encoding_name(enum value_encoding); /* "int", "embstr", "raw", "listpack", ... */

/* ---- a collection in the hands of a verb ----
 *
 * A collection is an object and its encoding, and an operation may change both: a listpack grows and moves, a set
 * becomes a hash table. So verbs of all types (hash_*, set_*, zset_*, list_*, stream_*) take the pair: those that only
 * read by value, those that change through a pointer. Who keeps it (an entry of the keyspace) loads it before and
 * stores it after:
 *
 *     struct value_ref set = ref_of(e);             (server/commands/data/collection.h)
 *     bool added = set_add(&set, member, c->limits);
 *     ref_store(e, set);                            (does nothing when neither has changed)
 *
 * Verbs never free the last of it: a collection that became empty is still an object, which the caller deletes. */
struct value_ref {
    void *object;
    enum value_encoding enc;
};

/* Functions with `cut` in their name remove many elements at once. They may return the memory of those elements as a
 * second collection of the same type, so that the caller can free it in steps. That collection may only be measured
 * and freed. Its object is NULL if the function has freed the elements itself. */
#define CUT_NOTHING ((struct value_ref){ 0 })
#define CUT_MIN     128 /* blocks of memory; fewer are not worth a second collection */

/* An element on its way out of a collection: bytes, borrowed until the collection changes, or (s.p NULL) an integer. */
struct blob;
struct element {
    struct bytes s;
    int64_t i;
    struct blob *blob; /* the blob that holds s whole, or NULL; borrowed */
};
#define ELEMENT_SCRATCH 24
/* Its text; integers are printed into `scratch`. */
static inline struct bytes element_text(const struct element *e, char scratch[ELEMENT_SCRATCH])
{
    /* clang-tidy does not see that i is set where s.p is NULL. NOLINTNEXTLINE(clang-analyzer-core.CallAndMessage) */
    return e->s.p ? e->s : bytes_of(scratch, num_format_i64(scratch, e->i));
}
/* Its value when it is an integer, kept as one or as canonical text. */
static inline bool element_i64(const struct element *e, int64_t *ret_v)
{
    if (e->s.p)
        return num_parse_i64(e->s, ret_v);
    *ret_v = e->i;
    return true;
}

/* Elements that are about to be removed since their time has come: their names, borrowed for the call. */
typedef void value_gone(void *ctx, const struct bytes *names, unsigned n);

/* How far a collection has been relocated. It starts zeroed, and each type uses the members that it needs. */
struct value_position {
    uint64_t hash, index, cursor, id[2];
    unsigned stage;
};

/* What the keyspace and the commands need to do with any collection, by type. Each type's file defines one. */
struct value_ops {
    void (*free)(void *object, enum value_encoding);
    /* Frees a part, at most about `effort` elements. True when the object is gone. */
    int (*free_some)(void *object, enum value_encoding, unsigned effort);
    void *(*copy)(const void *object, enum value_encoding);
    uint64_t (*elements)(const void *object, enum value_encoding);
    uint64_t (*blocks)(const void *object); /* of memory, estimated: lists with chunks and streams; else NULL */
    /* Bytes of memory, estimated from `samples` elements (0 = all). */
    uint64_t (*memory)(const void *object, enum value_encoding, uint64_t samples);
    /* Adds the content to a digest as DEBUG DIGEST of Redis does (sha.h: digest_mix what has an order, digest_xor what
     * has none): equal exactly for equal contents, whatever the encoding. */
    void (*digest)(const void *object, enum value_encoding, unsigned char bits[20]);
    /* Moves the next part out of sparse memory (common/memory/relocate.h), and returns true after the last part. The
     * collection may change between calls. */
    bool (*relocate)(struct value_ref *, struct value_position *);
    /* Types whose elements may have a time at which they expire (hashes); else NULL. See hash_due, hash_expire. */
    int64_t (*due)(struct value_ref);
    unsigned (*expire)(struct value_ref *, int64_t now, unsigned max, value_gone *, void *ctx);
};

/* The verbs of the file that says so: each type names them alike. */
#define VALUE_OPS_HERE                                                                             \
    .free = object_free, .free_some = object_free_some, .copy = object_copy,                       \
    .elements = object_elements, .memory = object_memory, .digest = object_digest

/* NULL if value_is_bytes. Filled by types/value.c from the types that exist. */
const struct value_ops *value_ops(enum value_type);
struct value_ref value_new_empty(enum value_type); /* a list, set or sorted set */
