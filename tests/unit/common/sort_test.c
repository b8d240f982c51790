/* Sorting by numbers: every order that qsort would give, for keys of all kinds. */
#include "common/sort.h"

#include <criterion/criterion.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/prng.h"

TestSuite(sort, .timeout = 30);

static int by_value(const void *a, const void *b, void *ctx)
{
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    ++*(uint64_t *)ctx;
    return (x > y) - (x < y);
}

/* n items whose keys are drawn from `kinds` numbers, `spread` apart. */
static void expect_sorted(size_t n, uint64_t kinds, uint64_t spread, uint64_t *ret_asked)
{
    struct prng r;
    prng_init(&r, n + kinds);
    uint32_t *items = mem_alloc((n + 1) * sizeof *items);
    struct sort_keyed *all = mem_alloc((2 * n + 1) * sizeof *all);
    uint64_t sum = 0, sum_after = 0;
    for (size_t i = 0; i < n; i++) {
        items[i] = (uint32_t)prng_below(&r, 1000);
        all[i] = (struct sort_keyed){ prng_below(&r, kinds) * spread, &items[i] };
        sum += all[i].key ^ (uintptr_t)all[i].item;
    }
    *ret_asked = 0;
    const struct sort_keyed *s = sort_keyed(all, n, by_value, ret_asked);
    cr_assert(s == all || s == all + n);
    for (size_t i = 0; i < n; i++)
        sum_after += s[i].key ^ (uintptr_t)s[i].item;
    cr_assert_eq(sum, sum_after);
    for (size_t i = 1; i < n; i++) {
        cr_assert_leq(s[i - 1].key, s[i].key, "%zu of %zu", i, n);
        if (s[i - 1].key == s[i].key)
            cr_assert_leq(*(uint32_t *)s[i - 1].item, *(uint32_t *)s[i].item, "%zu of %zu", i, n);
    }
    mem_free(items);
    mem_free(all);
}

Test(sort, keys_ascend_and_equal_ones_are_in_the_order_of_the_function)
{
    static const size_t sizes[] = { 0, 1, 2, 3, 24, 25, 100, 1023, 1024, 5000, 70000 };
    static const uint64_t kinds[] = { 1, 2, 50, 100000, UINT64_MAX };
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        for (size_t k = 0; k < sizeof kinds / sizeof *kinds; k++) {
            uint64_t asked;
            expect_sorted(sizes[i], kinds[k], UINT64_MAX / kinds[k], &asked);
            expect_sorted(sizes[i], kinds[k], 1, &asked);
        }
    }
}

Test(sort, different_keys_ask_nobody)
{
    uint64_t asked;
    expect_sorted(1000, UINT64_MAX, 1, &asked);
    cr_expect_eq(asked, 0);
}

/* Keys of very different magnitudes crowd the lowest bucket at each level. An item is its original position. */
Test(sort, skewed_keys_are_sorted_stably_and_the_first_ones_are_the_same)
{
    enum { N = 3000 };
    static struct sort_keyed all[2 * N], some[2 * N];
    static char positions[N];
    struct prng r;
    prng_init(&r, 1);
    for (int round = 0; round < 400; round++) {
        size_t n = prng_below(&r, N), wanted = prng_below(&r, n / 10 + 1);
        for (size_t i = 0; i < n; i++) {
            uint64_t key = round % 4 == 3 ? (n - i) / 3 : prng_below(&r, UINT64_MAX) >> prng_below(&r, 64);
            some[i] = all[i] = (struct sort_keyed){ round % 4 == 2 ? ~key : key, &positions[i] };
        }
        const struct sort_keyed *s = sort_keyed(all, n, NULL, NULL);
        const struct sort_keyed *first = sort_keyed_first(some, n, wanted, NULL, NULL);
        for (size_t i = 1; i < n; i++)
            cr_assert(s[i - 1].key < s[i].key || (s[i - 1].key == s[i].key && s[i - 1].item < s[i].item));
        cr_assert_arr_eq(first, s, wanted * sizeof *s);
    }
}

static uint64_t names_read;

static struct bytes name_of(const void *item)
{
    names_read++;
    return *(const struct bytes *)item;
}

/* Names are `prefix` zero bytes and up to `most` more, of which few are not zero. */
static void expect_sorted_by_name(size_t n, size_t prefix, size_t most, unsigned one_in)
{
    enum { N = 2000, NAME = 200 };
    static char text[N][NAME];
    static struct bytes names[N];
    static struct sort_keyed all[2 * N];
    struct prng r;
    prng_init(&r, n + prefix);
    for (size_t i = 0; i < n; i++) {
        names[i] = bytes_of(text[i], prefix + prng_below(&r, most + 1));
        for (size_t k = 0; k < names[i].n; k++)
            text[i][k] = k >= prefix && prng_below(&r, one_in) == 0 ? (char)prng_below(&r, 256) : 0;
        all[i] = (struct sort_keyed){ i % 2, &names[i] };
    }
    names_read = 0;
    sort_named(all, n, name_of);
    bool seen[N] = { false };
    for (size_t i = 0; i < n; i++) {
        const struct bytes *name = all[i].item;
        cr_assert(!seen[name - names] && (size_t)(name - names) % 2 == (i >= (n + 1) / 2));
        seen[name - names] = true;
        if (i > 0 && i != (n + 1) / 2)
            cr_assert_leq(bytes_cmp(*(struct bytes *)all[i - 1].item, *name), 0);
    }
}

Test(sort, equal_keys_are_in_the_order_of_their_names)
{
    static const size_t sizes[] = { 0, 1, 4, 7, 60, 2000 }, lengths[] = { 0, 1, 9, 100 };
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        for (size_t k = 0; k < sizeof lengths / sizeof *lengths; k++) {
            expect_sorted_by_name(sizes[i], 0, lengths[k], 50);
            expect_sorted_by_name(sizes[i], 21, lengths[k], 2);
        }
    }
}

Test(sort, names_with_a_long_common_prefix_are_read_only_a_few_times)
{
    expect_sorted_by_name(2000, 100, 100, 1);
    cr_expect_leq(names_read, 3 * 2000);
}

Test(sort, keys_of_doubles_order_as_they_do)
{
    static const double v[] = { -INFINITY, -1e308, -2.5, -1, -1e-300, -5e-324, 0,       5e-324,
                                1e-300,    0.5,    1,    2,  3.25,    1e19,    INFINITY };
    for (size_t i = 1; i < sizeof v / sizeof *v; i++)
        cr_expect_lt(sort_key_double(v[i - 1]), sort_key_double(v[i]), "%g", v[i]);
    cr_expect_eq(sort_key_double(-0.0), sort_key_double(0.0));
}

Test(sort, keys_of_texts_never_contradict_the_order_of_bytes)
{
    static const struct bytes v[] = {
        BYTES(""),         BYTES("\0"),        BYTES("\0\1"),     BYTES("a"), BYTES("a\0"),
        BYTES("aaaaaaaa"), BYTES("aaaaaaaab"), BYTES("aaaaaaab"), BYTES("b"), BYTES("\xff"),
    };
    size_t n = sizeof v / sizeof *v;
    for (size_t i = 0; i < n; i++) {
        for (size_t j = i + 1; j < n; j++) {
            cr_assert_lt(bytes_cmp(v[i], v[j]), 0);
            cr_expect_leq(sort_key_bytes(v[i]), sort_key_bytes(v[j]), "%zu %zu", i, j);
        }
    }
    cr_expect_lt(sort_key_bytes(BYTES("aaaaaaab")), sort_key_bytes(BYTES("b")));
}
