/* Sorting many things by a number of 64 bits each, equal ones by a function: a radix sort that starts with the
 * highest bits in which the numbers differ. The function is asked only about equal numbers. If it is NULL, they keep
 * their order. */
#pragma once

#include <stddef.h>
#include <stdint.h>

#include "common/bytes.h"

struct sort_keyed {
    uint64_t key;
    void *item; /* the caller's */
};

/* Whether item a comes before b (< 0), as in qsort. */
typedef int sort_tie(const void *a, const void *b, void *ctx);

/* Sorts the first n < 2^32 of `all`, which has room for 2n; gives where the result is, in `all`. */
struct sort_keyed *sort_keyed(struct sort_keyed *all, size_t n, sort_tie *, void *ctx);
/* The same, but only the first `wanted` <= n items of the result are valid. */
struct sort_keyed *sort_keyed_first(struct sort_keyed *all, size_t n, size_t wanted, sort_tie *, void *ctx);

/* Sorts in place by key, and items with equal keys by the bytes of their names. `all` has room for 2n items. The keys
 * are overwritten. */
typedef struct bytes sort_name(const void *item);
void sort_named(struct sort_keyed *all, size_t n, sort_name *);

size_t sort_common_prefix(struct bytes, struct bytes); /* its length */

/* The bits of a double that is no NaN, as a number that orders as it does; both zeros are equal. */
uint64_t sort_key_double(double);
/* The first bytes of a text as a number: greater for one that comes behind in the order of bytes,
 * or equal. */
uint64_t sort_key_bytes(struct bytes);
