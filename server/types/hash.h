/* Hashes: a listpack of fields and values in turn while small, else a table (members.h). It becomes
 * a table as Redis 7.2's does, at the limits given, and never goes back. With fields that expire, the
 * compact form is that of triples.h.
 *
 * Verbs take the hash as a value_ref (see value.h); those that only read, by value. */
#pragma once

#include "common/memory/blob.h"
#include "common/clock.h"
#include "common/prng.h"
#include "server/types/limits.h"
#include "server/types/listpack.h"
#include "server/types/members.h"
#include "server/types/value.h"

#define HASH_BLOB_MIN 4096 /* bytes: in a table, values from here on have a blob of their own */

extern const struct value_ops hash_value_ops;

struct value_ref hash_new(void); /* empty, a listpack */
/* Before n different fields are added to an empty hash: it becomes a table of that size if they are too many. */
void hash_reserve(struct value_ref *, uint64_t n, const struct types_limits *);

static inline void hash_free(struct value_ref hash)
{
    hash_value_ops.free(hash.object, hash.enc);
}

static inline uint64_t hash_count(struct value_ref hash) /* fields */
{
    return hash_value_ops.elements(hash.object, hash.enc);
}

bool hash_get(struct value_ref, struct bytes field, struct element *ret_value);

/* Sets a field; true: it is a new one. `shared`, unless NULL, is the blob that holds the value
 * whole: a reference to it may be kept instead of a copy. The bytes may not lie in the hash. */
bool hash_set(struct value_ref *, struct bytes field, struct bytes value, struct blob *shared,
              const struct types_limits *);
/* Before the first of several are set: fields and values in turn, n of them. Becomes a table at
 * once if one is too long or they are too many. */
void hash_expect(struct value_ref *, const struct bytes *fields_values, size_t n,
                 const struct types_limits *);
bool hash_delete(struct value_ref *, struct bytes field); /* true: it was there */
/* Deletes n fields, which may repeat, and returns how many of them existed. */
uint64_t hash_delete_many(struct value_ref *, const struct bytes *fields, size_t n);

/* ---- fields that expire ----
 *
 * A field may have a time, ms since 1970, after which it is gone. A hash that has had such a field has an encoding of
 * its own, so hashes without pay nothing; all verbs take both. Whoever gives times to a hash in the keyspace says so
 * with ks_fields_timed, and the keyspace removes the fields when they are due.
 *
 * Until then a field whose time has come is hidden: no verb that reads gives it, but hash_count and
 * hash_walk_next_time. Verbs that write take it for present: see hash_is_hidden. */
#define HASH_NO_TIME   ((msec_t)-1)
#define HASH_KEEP_TIME ((msec_t)-2)    /* hash_put: the one that the field has */
#define HASH_TIME_MAX  MEMBER_TIME_MAX /* what is later becomes this */

/* Fields whose time is before this one are hidden. The keyspace sets it with its own time; 0: none is (a master's
 * stream is applied). One for the process, so that reading a field needs no clock. */
extern msec_t hash_hidden_before;

static inline bool hash_time_hides(msec_t at)
{
    return at != HASH_NO_TIME && at < hash_hidden_before;
}

static inline bool hash_has_times(struct value_ref hash) /* some field has one, or had */
{
    return hash.enc & ENC_TIMES;
}

/* As hash_set, with a time (0..), HASH_NO_TIME or HASH_KEEP_TIME. */
bool hash_put(struct value_ref *, struct bytes field, struct bytes value, struct blob *shared, msec_t at,
              const struct types_limits *);
/* Gives a field another time, or HASH_NO_TIME. False: it is not there. */
bool hash_set_time(struct value_ref *, struct bytes field, msec_t at);
/* hash_get and hash_set_time in one search. Returns false, and changes nothing, if hash_get would. */
bool hash_get_and_set_time(struct value_ref *, struct bytes field, msec_t at, struct element *ret_value);
/* False: it is not there, or hidden. */
bool hash_get_time(struct value_ref *, struct bytes field, msec_t *ret_at);
bool hash_is_hidden(struct value_ref, struct bytes field); /* it is there, and its time has come */
uint64_t hash_visible_walk(struct value_ref);
static inline uint64_t hash_visible(struct value_ref hash) /* fields that are not hidden */
{
    return __builtin_expect(hash_has_times(hash), 0) ? hash_visible_walk(hash) : hash_count(hash);
}
/* No field is due before this; it may be too early. TABLE_NOT_DUE: no field has a time. A table may report fields that
 * are overdue by more than 24 days as overdue by 24 days (see table_take_due). */
int64_t hash_due(struct value_ref);
void hash_correct_due(struct value_ref, unsigned *retries); /* makes hash_due exact; see table_may_retry */
bool hash_any_field_timed(struct value_ref); /* hash_due() != TABLE_NOT_DUE, but stops at the first such field */
/* Removes fields whose time is before `now`, up to `max` (>= 8) and HASH_EXPIRE_MAX, after telling their names. 0 does
 * not mean that none is left: see hash_due. */
#define HASH_EXPIRE_MAX 64
unsigned hash_expire(struct value_ref *, int64_t now, unsigned max, value_gone *, void *ctx);

/* ---- walking: every field once; the hash may not change meanwhile ---- */
struct hash_walk {
    struct value_ref hash;
    union {
        const uint8_t *p;
        struct members_walk members;
    };
    uint32_t next_triple; /* with ENC_LISTPACK_TIMES */
};
void hash_walk_begin(struct hash_walk *, struct value_ref);
/* False: done. */
bool hash_walk_next(struct hash_walk *, struct element *ret_field, struct element *ret_value);
/* The same for a hash without times (hash_has_times), in fewer instructions. */
bool hash_walk_next_plain(struct hash_walk *, struct element *ret_field, struct element *ret_value);

/* The same with the field's time, or HASH_NO_TIME; hidden fields too: as many as hash_count says. */
bool hash_walk_next_time(struct hash_walk *, struct element *ret_field, struct element *ret_value, msec_t *ret_at);

typedef void hash_visit(void *ctx, const struct element *field, const struct element *value);

/* Cursor walk with the promises of table_scan. Small hashes are visited whole. */
uint64_t hash_scan(struct value_ref, uint64_t cursor, hash_visit *, void *ctx);

/* ---- choosing ---- */
/* False: no field is visible. The hash may not be empty (asserted). */
bool hash_random(struct value_ref, struct prng *, struct element *ret_field,
                 struct element *ret_value);
/* k different fields, each choice equally likely; k <= hash_visible. */
void hash_pick(struct value_ref, uint64_t k, struct prng *, hash_visit *, void *ctx);

/* From outside (DUMP payloads): checked whole, then brought to the encoding that the limits ask
 * for. */
bool hash_load_listpack(struct bytes, const struct types_limits *, struct value_ref *ret_hash);
/* Builds a hash with ENC_LISTPACK_TIMES from a validated, canonical listpack of (field, value, expiry) triples. Returns
 * false if the listpack is too large, or if adding its fields one by one would fail or build another encoding. */
bool hash_load_triples(const uint8_t *lp, const struct lp_facts *, const struct types_limits *,
                       struct value_ref *ret_hash);
