/* HyperLogLog: the bytes are Redis', both encodings agree, and nothing in a string from a client is
 * believed. */
#include "server/types/hll.h"

#include <math.h>

#include "common/memory/alloc.h"
#include "common/num.h"
#include "model.h"
#include "server/types/hll_avx2.h"

static struct buf hll_of(const char *const *elements, int n)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    hll_new(&b);
    for (int i = 0; i < n; i++)
        hll_raise(&b, hll_place(bytes_of_str(elements[i])), 3000);
    return b;
}

/* Seen from redis-server 7.0.15 and Valkey 8.1 with PFADD and PFDEBUG DECODE. */
Test(hll, elements_go_where_redis_puts_them)
{
    static const char *const one[] = { "a" }, *const five[] = { "a", "b", "c", "d", "e" };
    struct buf text = BUF_INIT(BUF_UNLIMITED), b = hll_of(one, 1);
    hll_decode(buf_bytes(&b), &text);
    cr_expect_str_eq(buf_cstr(&text), "Z:12711 v:2,1 Z:3672");
    buf_done(&b);
    buf_clear(&text);
    b = hll_of(five, 5);
    hll_decode(buf_bytes(&b), &text);
    cr_expect_str_eq(buf_cstr(&text),
                     "Z:7292 v:1,1 Z:1143 v:1,1 Z:4274 v:2,1 Z:2445 v:1,1 Z:622 v:1,1 Z:603");
    buf_done(&b);
    buf_done(&text);
}

Test(hll, runs_of_one_value_are_joined)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED), text = BUF_INIT(BUF_UNLIMITED);
    hll_new(&b);
    for (uint32_t i = 0; i < 6; i++)
        cr_expect_eq(hll_raise(&b, (struct hll_place){ i, 5 }, 3000), HLL_CHANGED);
    hll_decode(buf_bytes(&b), &text);
    cr_expect_str_eq(buf_cstr(&text), "v:5,4 v:5,2 Z:16378");
    cr_expect_eq(hll_raise(&b, (struct hll_place){ 3, 5 }, 3000), HLL_SAME);
    buf_done(&b);
    buf_done(&text);
}

Test(hll, a_register_between_two_runs_of_its_value_joins_them)
{
    static const uint32_t order[] = { 0, 1, 3, 4, 5, 2 };
    struct buf b = BUF_INIT(BUF_UNLIMITED), text = BUF_INIT(BUF_UNLIMITED);
    hll_new(&b);
    for (size_t i = 0; i < sizeof order / sizeof *order; i++)
        cr_expect_eq(hll_raise(&b, (struct hll_place){ order[i], 5 }, 3000), HLL_CHANGED);
    hll_decode(buf_bytes(&b), &text);
    cr_expect_str_eq(buf_cstr(&text), "v:5,4 v:5,2 Z:16378");
    buf_done(&b);
    buf_done(&text);
}

Test(hll, sparse_and_dense_have_the_same_registers)
{
    struct prng r;
    struct buf sparse = BUF_INIT(BUF_UNLIMITED), dense = BUF_INIT(BUF_UNLIMITED);
    uint8_t expected[HLL_REGISTERS] = { 0 }, got[HLL_REGISTERS];
    prng_init(&r, 5);
    hll_new(&sparse);
    hll_new(&dense);
    cr_assert(hll_to_dense(&dense));
    for (int i = 0; i < 6000; i++) {
        struct hll_place p = { (uint32_t)prng_below(&r, HLL_REGISTERS),
                               (uint8_t)(1 + prng_below(&r, 32)) };
        enum hll_set want = expected[p.index] < p.value ? HLL_CHANGED : HLL_SAME;
        cr_assert_eq(hll_raise(&sparse, p, 100000), want);
        cr_assert_eq(hll_raise(&dense, p, 0), want);
        if (want == HLL_CHANGED)
            expected[p.index] = p.value;
        if (i % 500 != 0)
            continue;
        memset(got, 0, sizeof got);
        cr_assert(hll_merge(buf_bytes(&sparse), got));
        cr_assert_eq(memcmp(got, expected, sizeof got), 0);
        memset(got, 0, sizeof got);
        cr_assert(hll_merge(buf_bytes(&dense), got));
        cr_assert_eq(memcmp(got, expected, sizeof got), 0);
    }
    cr_assert_eq(hll_encoding(buf_bytes(&sparse)), HLL_SPARSE);
    cr_assert(hll_to_dense(&sparse));
    cr_expect(bytes_eq(buf_bytes(&sparse), buf_bytes(&dense)));
    buf_done(&sparse);
    buf_done(&dense);
}

Test(hll, dense_registers_are_set_and_merged_all_at_once)
{
    struct prng rng;
    prng_init(&rng, 11);
    char *a = mem_alloc(HLL_DENSE_BYTES), *b = mem_alloc(HLL_DENSE_BYTES); /* exact, for ASan */
    uint8_t *of_a = mem_alloc(HLL_REGISTERS), *max = mem_alloc(HLL_REGISTERS);
    for (int round = 0; round < 10; round++) {
        memset(a, 0xaa, HLL_DENSE_BYTES);
        memset(b, 0, HLL_DENSE_BYTES);
        b[4] = HLL_DENSE;
        for (uint32_t i = 0; i < HLL_REGISTERS; i++) {
            of_a[i] = (uint8_t)prng_below(&rng, HLL_REGISTER_MAX + 1);
            max[i] = (uint8_t)prng_below(&rng, HLL_REGISTER_MAX + 1);
            hll_dense_raise(b, (struct hll_place){ i, (uint8_t)prng_below(&rng, HLL_REGISTER_MAX + 1) });
        }
        hll_dense_fill(a, of_a);
        uint8_t *merged = memcpy(mem_alloc(HLL_REGISTERS), max, HLL_REGISTERS);
        cr_assert(hll_merge(bytes_of(b, HLL_DENSE_BYTES), merged));
        for (uint32_t i = 0; i < HLL_REGISTERS; i++) {
            uint8_t of_b = hll_dense_get(b, i);
            cr_assert_eq(hll_dense_get(a, i), of_a[i], "register %u", i);
            cr_assert_eq(merged[i], of_b > max[i] ? of_b : max[i], "register %u", i);
        }
        cr_assert_eq((uint8_t)a[HLL_HEADER - 1], 0xaa);
        mem_free(merged);
    }
    mem_free(a);
    mem_free(b);
    mem_free(of_a);
    mem_free(max);
}

#if defined(__x86_64__)
/* Called directly, because a CPU with AVX-512 never reaches them. */
Test(hll, the_avx2_routines_agree_with_the_packing_bit_by_bit)
{
    static uint8_t registers[HLL_REGISTERS], before[HLL_REGISTERS], max[HLL_REGISTERS];
    static uint8_t expected[HLL_REGISTERS * 6 / 8], packed[HLL_REGISTERS * 6 / 8];
    struct prng r;
    if (!__builtin_cpu_supports("avx2"))
        cr_skip_test("no AVX2");
    prng_init(&r, 3);
    for (unsigned i = 0; i < HLL_REGISTERS; i++) {
        registers[i] = (uint8_t)prng_below(&r, 64);
        max[i] = before[i] = (uint8_t)prng_below(&r, i % 3 ? 1 : 64);
    }
    for (unsigned bit = 0; bit < HLL_REGISTERS * 6; bit++)
        expected[bit / 8] |= (uint8_t)((registers[bit / 6] >> bit % 6 & 1) << bit % 8);
    hll_avx2_pack(packed, registers);
    cr_expect_arr_eq(packed, expected, HLL_AVX2_REGISTERS * 6 / 8);
    hll_avx2_raise(expected, max);
    for (unsigned i = 0; i < HLL_REGISTERS; i++)
        cr_assert_eq(max[i], i < HLL_AVX2_REGISTERS && registers[i] > before[i] ? registers[i] : before[i], "%u", i);
}
#endif

Test(hll, it_becomes_dense_when_too_large_or_too_high)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    hll_new(&b);
    hll_raise(&b, (struct hll_place){ 7, 33 }, 3000);
    cr_expect_eq(hll_encoding(buf_bytes(&b)), HLL_DENSE);
    cr_expect_eq(hll_dense_get(b.p, 7), 33);
    hll_new(&b);
    hll_raise(&b, (struct hll_place){ 7, 3 }, HLL_HEADER + 3);
    cr_expect_eq(hll_encoding(buf_bytes(&b)), HLL_DENSE);
    cr_expect_eq(hll_dense_get(b.p, 7), 3);
    hll_dense_raise(b.p, (struct hll_place){ HLL_REGISTERS - 1, 63 });
    cr_expect_eq(hll_dense_get(b.p, HLL_REGISTERS - 1), 63);
    cr_expect_eq(hll_dense_get(b.p, HLL_REGISTERS - 2), 0);
    buf_done(&b);
}

Test(hll, the_count_is_within_three_standard_errors)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    hll_new(&b);
    uint64_t count, next = 1;
    for (uint64_t n = 1; n <= 300000; n++) {
        char text[24];
        hll_raise(&b, hll_place(bytes_of(text, num_format_u64(text, n))), 3000);
        if (n != next)
            continue;
        next *= 3;
        cr_assert(hll_count(buf_bytes(&b), &count));
        cr_expect_leq(fabs((double)count - (double)n), 3 * 0.0081 * (double)n + 1, "%llu",
                      (unsigned long long)n);
    }
    buf_done(&b);
}

Test(hll, the_cached_count_is_kept_until_forgotten)
{
    struct buf b = hll_of(NULL, 0);
    uint64_t count = 1;
    cr_expect(hll_cached(buf_bytes(&b), &count));
    cr_expect_eq(count, 0);
    hll_set_cached(b.p, 12345);
    cr_expect(hll_cached(buf_bytes(&b), &count));
    cr_expect_eq(count, 12345);
    hll_forget_cached(b.p);
    cr_expect_not(hll_cached(buf_bytes(&b), &count));
    buf_done(&b);
}

/* Whatever bytes follow the header: an answer or HLL_CORRUPT, and never a look beyond them (see the
 * sanitizer build). */
Test(hll, arbitrary_bytes_do_no_harm)
{
    struct prng r;
    prng_init(&r, 9);
    unsigned corrupt = 0;
    for (int i = 0; i < 20000; i++) {
        struct buf b = BUF_INIT(BUF_UNLIMITED), text = BUF_INIT(BUF_UNLIMITED);
        uint8_t registers[HLL_REGISTERS] = { 0 };
        uint64_t count, n = prng_below(&r, 40);
        buf_append(&b, BYTES("HYLL\1\0\0\0"
                             "\0\0\0\0\0\0\0\0"));
        for (uint64_t k = 0; k < n; k++)
            buf_append_char(&b, (char)prng_u64(&r));
        cr_assert(hll_is(buf_bytes(&b)));
        bool counts = hll_count(buf_bytes(&b), &count);
        cr_assert_eq(hll_merge(buf_bytes(&b), registers), counts);
        corrupt += !counts;
        hll_decode(buf_bytes(&b), &text);
        for (int k = 0; k < 5; k++)
            hll_raise(
                &b, (struct hll_place){ (uint32_t)prng_below(&r, HLL_REGISTERS), (uint8_t)(1 + k) },
                3000);
        buf_done(&b);
        buf_done(&text);
    }
    cr_expect_gt(corrupt, 10000);
}

Test(hll, strings_that_are_none_are_told)
{
    static const struct {
        struct bytes s;
        bool is;
    } cases[] = {
        { BYTES(""), false },
        { BYTES("HYLL\1\0\0\0\0\0\0\0\0\0\0"), false },
        { BYTES("HYLL\1\0\0\0\0\0\0\0\0\0\0\0"), true },
        { BYTES("HYLL\0\0\0\0\0\0\0\0\0\0\0\0"), false },
        { BYTES("HYLL\2\0\0\0\0\0\0\0\0\0\0\0"), false },
        { BYTES("HYLM\1\0\0\0\0\0\0\0\0\0\0\0"), false },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        cr_expect_eq(hll_is(cases[i].s), cases[i].is, "case %zu", i);
}

/* Registers close together, with few values, so that runs are split and joined. */
static struct hll_place random_place(struct prng *r, uint32_t spread)
{
    return (struct hll_place){ (uint32_t)prng_below(r, spread), (uint8_t)(1 + prng_below(r, 3)) };
}

Test(hll, raising_all_registers_gives_the_bytes_of_raising_each)
{
    struct prng r;
    prng_init(&r, 11);
    for (int round = 0; round < 300; round++) {
        uint32_t spread = HLL_REGISTERS >> prng_below(&r, 10);
        size_t sparse_max = round % 3 ? 3000 : 300;
        uint8_t max[HLL_REGISTERS] = { 0 };
        struct buf each = BUF_INIT(BUF_UNLIMITED), all = BUF_INIT(BUF_UNLIMITED);
        hll_new(&each);
        for (uint64_t n = prng_below(&r, 200); n > 0; n--) {
            struct hll_place p = random_place(&r, spread);
            cr_assert_eq(hll_sparse_has(buf_bytes(&each), p), max[p.index] >= p.value);
            hll_raise(&each, p, 3000);
            max[p.index] = max[p.index] > p.value ? max[p.index] : p.value;
        }
        uint64_t count;
        cr_assert(hll_count(buf_bytes(&each), &count));
        cr_assert_eq(count, hll_count_registers(max));
        buf_append(&all, buf_bytes(&each));
        for (uint64_t n = prng_below(&r, 200); n > 0; n--) {
            struct hll_place p = random_place(&r, spread);
            max[p.index] = max[p.index] > p.value ? max[p.index] : p.value;
        }
        if (round % 50 == 0)
            max[spread / 2] = 40; /* too large for the sparse encoding */
        for (uint32_t i = 0; i < HLL_REGISTERS; i++) {
            if (max[i])
                hll_raise(&each, (struct hll_place){ i, max[i] }, sparse_max);
        }
        cr_assert(hll_raise_all(&all, max, sparse_max));
        cr_assert(bytes_eq(buf_bytes(&all), buf_bytes(&each)), "round %d", round);
        buf_done(&each);
        buf_done(&all);
    }
}
