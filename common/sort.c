/* See sort.h. */
#include "common/sort.h"

#include <stdbool.h>
#include <stdlib.h>

#include "common/assert.h"

enum { DIGIT_BITS = 11, DIGITS = 1 << DIGIT_BITS, RADIX_FROM = 512 };

struct tie {
    sort_tie *compare;
    void *ctx;
};

static int by_tie(const void *a, const void *b, void *ctx)
{
    const struct sort_keyed *x = a, *y = b;
    const struct tie *t = ctx;
    return t->compare(x->item, y->item, t->ctx);
}

/* Merges from[0..half) and from[half..n) into `to`, without a branch on the keys. */
static void merge(const struct sort_keyed *from, struct sort_keyed *to, size_t half, size_t n)
{
    size_t a = 0, b = half;
    while (a < half && b < n) {
        size_t right = from[b].key < from[a].key;
        *to++ = from[a + ((b - a) & -right)];
        b += right;
        a += 1 - right;
    }
    while (a < half)
        *to++ = from[a++];
    while (b < n)
        *to++ = from[b++];
}

/* Merges neighboring sorted runs of `width` items. */
static void merge_runs(const struct sort_keyed *from, struct sort_keyed *to, size_t n, size_t width)
{
    for (size_t i = 0; i < n; i += 2 * width) {
        size_t left = n - i;
        merge(from + i, to + i, left < width ? left : width, left < 2 * width ? left : 2 * width);
    }
}

/* One pass. False: all have the same digit, nothing was moved. */
static bool sort_by_digit(const struct sort_keyed *from, struct sort_keyed *to, size_t n,
                          unsigned shift)
{
    uint32_t at[DIGITS] = { 0 };
    for (size_t i = 0; i < n; i++)
        at[from[i].key >> shift & (DIGITS - 1)]++;
    if (at[from[0].key >> shift & (DIGITS - 1)] == n)
        return false;
    uint32_t sum = 0;
    for (unsigned d = 0; d < DIGITS; d++) {
        uint32_t count = at[d];
        at[d] = sum;
        sum += count;
    }
    for (size_t i = 0; i < n; i++)
        to[at[from[i].key >> shift & (DIGITS - 1)]++] = from[i];
    return true;
}

struct sort_keyed *sort_keyed(struct sort_keyed *all, size_t n, sort_tie *compare, void *ctx)
{
    struct sort_keyed *from = all, *to = all + n;
    struct tie tie = { compare, ctx };
    ASSERT(n < UINT32_MAX);
    for (size_t width = 1; n < RADIX_FROM && width < n; width *= 2) {
        merge_runs(from, to, n, width);
        struct sort_keyed *t = from;
        from = to;
        to = t;
    }
    for (unsigned shift = 0; n >= RADIX_FROM && shift < 64; shift += DIGIT_BITS) {
        if (!sort_by_digit(from, to, n, shift))
            continue;
        struct sort_keyed *t = from;
        from = to;
        to = t;
    }
    for (size_t i = 0, end; compare && i < n; i = end) {
        for (end = i + 1; end < n && from[end].key == from[i].key; end++)
            ;
        if (end - i > 1)
            qsort_r(from + i, end - i, sizeof *from, by_tie, &tie);
    }
    return from;
}

uint64_t sort_key_double(double v)
{
    uint64_t bits;
    v = v == 0 ? 0 : v;
    memcpy(&bits, &v, sizeof bits);
    return bits >> 63 ? ~bits : bits | (uint64_t)1 << 63;
}

uint64_t sort_key_bytes(struct bytes s)
{
    uint64_t key = 0;
    if (s.n)
        memcpy(&key, s.p, s.n < sizeof key ? s.n : sizeof key);
    return __builtin_bswap64(key);
}
