/* The compact form of a hash with field expiry (ENC_LISTPACK_TIMES): (field, value, expiry) triples in insertion order,
 * followed by an index, in one block.
 *
 *   0   u32    bytes of the block, as in a listpack, so that lp_bytes, lp_copy, lp_memory and lp_free apply
 *   4   u32    number of triples
 *   8          triples: TRIPLE_TIMED and a 6-byte expiry if the field has one, then the field and the value as
 *              listpack entries without back lengths
 *       u32[]  for each triple, 8 bits of the hash of its field (the tag) above its 24-bit offset
 *
 * A search scans the tags and reads only the triples whose tag matches. The index takes no more memory than the back
 * lengths and the wider expiry of the equivalent listpack, which exists only in RDB data.
 *
 * Functions that take uint8_t ** may move the block. The bytes passed to them must not point into it. */
#pragma once

#include "server/types/hash.h"

enum {
    TRIPLES_HEADER = 8,
    TRIPLE_OFFSET_BITS = 24,
    TRIPLE_TIMED = 0xFF, /* no listpack entry starts with this byte */
    TRIPLE_TIME_SIZE = 7,
};

/* ---- reading ---- */

static inline uint32_t triples_count(const uint8_t *t)
{
    uint32_t n;
    memcpy(&n, t + 4, sizeof n);
    return n;
}

static inline uint8_t *triples_index(const uint8_t *t)
{
    return (uint8_t *)t + lp_bytes(t) - sizeof(uint32_t) * triples_count(t);
}

static inline uint8_t *triples_at(const uint8_t *t, uint32_t i) /* the start of triple i */
{
    uint32_t slot;
    memcpy(&slot, triples_index(t) + sizeof slot * i, sizeof slot);
    return (uint8_t *)t + slot % (1u << TRIPLE_OFFSET_BITS);
}

static inline msec_t triple_time(const uint8_t *p) /* or HASH_NO_TIME */
{
    uint64_t v;
    if (*p != TRIPLE_TIMED)
        return HASH_NO_TIME;
    memcpy(&v, p, sizeof v); /* includes the marker and the first byte of the field */
    return (msec_t)(v << 8 >> 16);
}

static inline bool triple_is_due(const uint8_t *p, int64_t now)
{
    return *p == TRIPLE_TIMED && triple_time(p) < now;
}

static inline uint8_t *triple_field(const uint8_t *p) /* for lp_get */
{
    return (uint8_t *)p + (*p == TRIPLE_TIMED ? TRIPLE_TIME_SIZE : 0);
}

static inline uint8_t *triple_value(const uint8_t *p) /* for lp_get */
{
    return triple_field(p) + lp_size(triple_field(p));
}

bool triples_find(const uint8_t *t, struct bytes field, uint32_t *ret_i);
int64_t triples_due(const uint8_t *t); /* the earliest expiry, or TABLE_NOT_DUE */

/* ---- changing; `at` is 0 to HASH_TIME_MAX, or HASH_NO_TIME ---- */

/* Returns true if the offsets stay in range when a field and a value of `more` bytes in total are added or replaced,
 * even if all fields get an expiry afterward. */
bool triples_fit(const uint8_t *t, size_t more);
void triples_append(uint8_t **t, struct bytes field, struct bytes value, msec_t at);
void triples_set_value(uint8_t **t, uint32_t i, struct bytes value);
void triples_set_time(uint8_t **t, uint32_t i, msec_t at);
void triples_delete(uint8_t **t, uint32_t i);
void triples_delete_due(uint8_t **t, int64_t now, uint32_t n); /* the first n whose expiry is before `now` */

/* ---- listpacks ---- */

/* Converts a listpack of (field, value) pairs, or of triples in which an expiry of 0 means none. Returns NULL if the
 * result would not fit, a field is repeated or an expiry is invalid. */
uint8_t *triples_from_listpack(const uint8_t *lp, bool with_times);
/* Returns a new listpack of triples, sorted by expiry with persistent fields last, as RDB data requires. */
uint8_t *triples_to_listpack(const uint8_t *t);
bool triples_have_edge(const uint8_t *t); /* lp_has_edge for that listpack */
