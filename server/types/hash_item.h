/* The layout of a field in a large hash. A table item (members.h) holds the name and then the value:
 *
 *   length n   1 byte: 0..253, the value's bytes follow
 *   254        2 bytes of length, then the bytes (less than HASH_BLOB_MIN)
 *   255        8 bytes: pointer to a blob, one reference
 *   255        an odd byte, which no pointer starts with: the field's expiry (members.h), then the value
 *              in one of the forms above
 *
 * Used by hash.c and hash_times.c. The common forms are decoded inline. */
#pragma once

#include "server/types/hash.h"

enum { VALUE_LONG = 254, VALUE_BLOB = 255 };
STATIC_ASSERT(HASH_BLOB_MIN <= UINT16_MAX, "the length of a value in an item has 2 bytes");
STATIC_ASSERT(VALUE_BLOB == MEMBER_TIMED, "a time stands where a blob's pointer could, which is even");

extern const struct member_ops hash_item_ops;

/* For values that start with an expiry. */
size_t hash_timed_size(const uint8_t *value);
bool hash_timed_value(const uint8_t *value, struct element *ret); /* false if the field has expired */

static inline uint8_t *value_at(const void *item)
{
    struct bytes name = member_name(item);
    return (uint8_t *)name.p + name.n;
}

static inline struct blob *blob_at(const uint8_t *value)
{
    struct blob *b;
    memcpy(&b, value + 1, sizeof b);
    return b;
}

/* Skips the expiry, if there is one. */
static inline const uint8_t *value_behind_time(const uint8_t *value)
{
    return member_rest_is_timed(value) ? value + MEMBER_TIME_SIZE : value;
}

/* If the item's value is a blob, replaces it with the result of `replace`. */
static inline void item_replace_blob(void *item, struct blob *(*replace)(struct blob *))
{
    uint8_t *value = (uint8_t *)value_behind_time(value_at(item));
    if (*value != VALUE_BLOB)
        return;
    struct blob *b = replace(blob_at(value));
    if (b != blob_at(value)) /* An unneeded write would copy a page that a forked process shares. */
        memcpy(value + 1, (const void *)&b, sizeof(struct blob *));
}

static inline size_t value_size(size_t n) /* encoded size of a value of n bytes */
{
    if (n >= HASH_BLOB_MIN)
        return 1 + sizeof(struct blob *);
    return n < VALUE_LONG ? 1 + n : 1 + sizeof(uint16_t) + n;
}

static inline size_t value_bytes(const uint8_t *value) /* encoded size of a stored value */
{
    if (*value < VALUE_LONG)
        return 1 + (size_t)*value;
    if (*value == VALUE_BLOB)
        return value[1] & 1 ? hash_timed_size(value) : 1 + sizeof(struct blob *);
    uint16_t n;
    memcpy(&n, value + 1, sizeof n);
    return 1 + sizeof n + n;
}

static inline size_t item_size(const void *item)
{
    const uint8_t *value = value_at(item);
    return (size_t)(value - (const uint8_t *)item) + value_bytes(value);
}

/* Decodes the value. Returns false if the field has expired, but still fills in *ret. */
static inline bool value_get(const uint8_t *value, struct element *ret)
{
    ret->blob = NULL;
    if (*value < VALUE_LONG) {
        ret->s = bytes_of(value + 1, *value);
    } else if (*value == VALUE_BLOB) {
        if (value[1] & 1)
            return hash_timed_value(value, ret);
        ret->blob = blob_at(value);
        ret->s = blob_bytes(ret->blob);
    } else {
        uint16_t n;
        memcpy(&n, value + 1, sizeof n);
        ret->s = bytes_of(value + 1 + sizeof n, n);
    }
    return true;
}

static inline bool elements_of(const void *item, struct element *ret_field, struct element *ret_value)
{
    *ret_field = (struct element){ .s = member_name(item) };
    return value_get(value_at(item), ret_value);
}

/* Encodes the value in the value_size(value.n) bytes at `at`. A large value reuses the blob `shared` if possible. */
void hash_write_value(uint8_t *at, struct bytes value, struct blob *shared);

void hash_become_table(struct value_ref *); /* from ENC_LISTPACK */

/* ---- thresholds ---- */

static inline uint64_t listpack_limit(const struct types_limits *limits)
{
    return limit_count(limits->hash_max_listpack_entries);
}

static inline bool listpack_takes(const struct types_limits *limits, size_t n)
{
    return limit_takes(limits->hash_max_listpack_value, n);
}

/* ---- hash_times.c: hashes with field expiry; "triples" is their compact form (triples.h) ---- */

bool triples_get(struct value_ref, struct bytes field, struct element *ret_value);
bool hash_delete_timed(struct value_ref *, struct bytes field);
void triples_walk_begin(struct hash_walk *);
bool triples_walk_next(struct hash_walk *, struct element *ret_field, struct element *ret_value);
struct members *hash_copy_table(const struct members *);
size_t hash_due_memory(const struct members *); /* memory of the expiry index */
/* Picks a random field that has not expired. Returns false if there is none. */
bool hash_random_visible(struct value_ref, struct prng *, struct element *ret_field, struct element *ret_value);
