/* See sort.h. */
#include "common/sort.h"

#include <stdbool.h>
#include <stdlib.h>

#include "common/assert.h"

enum { BUCKET_BITS_MAX = 11, FEW = 24 };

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

static void insertion_sort(const struct sort_keyed *from, struct sort_keyed *to, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        struct sort_keyed next = from[i];
        size_t at = i;
        for (; at > 0 && to[at - 1].key > next.key; at--)
            to[at] = to[at - 1];
        to[at] = next;
    }
}

/* Copies the items to `to`, ordered by (key - min) >> shift, which must be below `buckets`. Returns the size of the
 * largest bucket. It is not inlined, so that the counters are on the stack only once. */
static __attribute__((noinline)) size_t distribute(const struct sort_keyed *from, struct sort_keyed *to, size_t n,
                                                   uint64_t min, unsigned shift, size_t buckets)
{
    uint32_t at[1 << BUCKET_BITS_MAX], sum = 0, largest = 0;
    memset(at, 0, buckets * sizeof *at);
    for (size_t i = 0; i < n; i++)
        at[(from[i].key - min) >> shift]++;
    for (size_t b = 0; b < buckets; b++) {
        uint32_t count = at[b];
        largest = count > largest ? count : largest;
        at[b] = sum;
        sum += count;
    }
    for (size_t i = 0; i < n; i++)
        to[at[(from[i].key - min) >> shift]++] = from[i];
    return largest;
}

static unsigned bit_length(uint64_t v)
{
    return 64 - (unsigned)__builtin_clzll(v);
}

/* A stable sort. It divides the range of the keys into about n buckets, sorts the crowded ones in the same way, and
 * leaves the rest to one insertion sort. Each level shortens the range by at least 6 bits. */
static void sort_by_key(struct sort_keyed *all, struct sort_keyed *spare, size_t n)
{
    if (n <= FEW) {
        insertion_sort(all, all, n);
        return;
    }
    uint64_t min = all[0].key, max = min;
    bool in_order = true;
    for (size_t i = 1; i < n; i++) {
        in_order &= all[i].key >= max;
        min = all[i].key < min ? all[i].key : min;
        max = all[i].key > max ? all[i].key : max;
    }
    if (in_order)
        return;
    unsigned bits = bit_length(n) < BUCKET_BITS_MAX ? bit_length(n) + 1 : BUCKET_BITS_MAX;
    unsigned shift = bit_length(max - min) > bits ? bit_length(max - min) - bits : 0;
    bool crowded = distribute(all, spare, n, min, shift, ((max - min) >> shift) + 1) > FEW && shift > 0;
    for (size_t i = 0, end; crowded && i < n; i = end) {
        for (end = i + 1; end < n && (spare[end].key - min) >> shift == (spare[i].key - min) >> shift; end++)
            ;
        if (end - i > FEW / 4)
            sort_by_key(spare + i, all + i, end - i);
    }
    insertion_sort(spare, all, n);
}

/* Returns the end of the run of equal keys that starts at i. */
static size_t run_end(const struct sort_keyed *all, size_t i, size_t n)
{
    size_t end = i + 1;
    while (end < n && all[end].key == all[i].key)
        end++;
    return end;
}

struct sort_keyed *sort_keyed(struct sort_keyed *all, size_t n, sort_tie *compare, void *ctx)
{
    struct tie tie = { compare, ctx };
    ASSERT(n < UINT32_MAX);
    sort_by_key(all, all + n, n);
    for (size_t i = 0, end; compare && i < n; i = end) {
        end = run_end(all, i, n);
        if (end - i > 1)
            qsort_r(all + i, end - i, sizeof *all, by_tie, &tie);
    }
    return all;
}

/* Collects candidates at the front. Whenever there are enough, it sorts them and keeps the best, and the last of those
 * is the bar that later items must beat. */
struct sort_keyed *sort_keyed_first(struct sort_keyed *all, size_t n, size_t wanted, sort_tie *compare, void *ctx)
{
    if (wanted == 0 || wanted > n / 16)
        return wanted ? sort_keyed(all, n, compare, ctx) : all;
    struct sort_keyed *best = all + n;
    size_t found = 0;
    const struct sort_keyed *bar = NULL;
    for (size_t i = 0; i < n; i++) {
        if (bar && all[i].key >= bar->key &&
            (all[i].key > bar->key || !compare || compare(all[i].item, bar->item, ctx) >= 0))
            continue;
        best[found++] = all[i];
        if (found == 2 * wanted) {
            bar = sort_keyed(best, found, compare, ctx) + wanted - 1;
            found = wanted;
        }
    }
    return sort_keyed(best, found, compare, ctx);
}

static int by_name(const void *a, const void *b, void *ctx)
{
    sort_name *const *name = ctx;
    return bytes_cmp((*name)(((const struct sort_keyed *)a)->item), (*name)(((const struct sort_keyed *)b)->item));
}

/* Replaces the keys by the first bytes in which the names differ. Returns false if all names are equal. */
static bool key_by_name(struct sort_keyed *all, size_t n, sort_name *name)
{
    struct bytes common = name(all[0].item);
    for (size_t i = 1; i < n && common.n; i++)
        common.n = sort_common_prefix(common, name(all[i].item));
    bool differ = false;
    for (size_t i = 0; i < n; i++) {
        struct bytes text = name(all[i].item);
        differ |= text.n > common.n;
        all[i].key = sort_key_bytes(bytes_of(text.p + common.n, text.n - common.n));
    }
    return differ;
}

/* `rounds` bounds the recursion, because a round may separate only one name from the others. */
static void sort_by_key_and_name(struct sort_keyed *all, struct sort_keyed *spare, size_t n, sort_name *name,
                                 unsigned rounds)
{
    sort_by_key(all, spare, n);
    for (size_t i = 0, end; i < n; i = end) {
        end = run_end(all, i, n);
        if (end - i > 2 && rounds > 0) {
            if (key_by_name(all + i, end - i, name))
                sort_by_key_and_name(all + i, spare, end - i, name, rounds - 1);
        } else if (end - i > 1) {
            qsort_r(all + i, end - i, sizeof *all, by_name, &name);
        }
    }
}

void sort_named(struct sort_keyed *all, size_t n, sort_name *name)
{
    enum { ROUNDS = 4 };
    ASSERT(n < UINT32_MAX);
    sort_by_key_and_name(all, all + n, n, name, ROUNDS);
}

size_t sort_common_prefix(struct bytes a, struct bytes b)
{
    size_t most = a.n < b.n ? a.n : b.n, n = 0;
    if (most == 0 || memcmp(a.p, b.p, most) == 0)
        return most;
    while (a.p[n] == b.p[n])
        n++;
    return n;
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
