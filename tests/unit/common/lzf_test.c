/* LZF: what is compressed comes back; what is broken is refused and overruns nothing. */
#include "common/lzf.h"

#include <criterion/criterion.h>
#include <stdlib.h>

#include "common/prng.h"

static void check_round_trip(const char *p, size_t n)
{
    size_t max = n + n / 16 + 64;
    char *packed = malloc(max), *back = malloc(n ? n : 1);
    size_t packed_n = lzf_compress(bytes_of(p, n), packed, max);
    cr_assert_gt(packed_n, 0);
    cr_assert(lzf_decompress(bytes_of(packed, packed_n), back, n));
    cr_assert_eq(memcmp(back, p, n), 0);
    cr_assert_not(lzf_decompress(bytes_of(packed, packed_n), back, n - 1), "one byte short");
    char *longer = malloc(n + 1);
    cr_assert_not(lzf_decompress(bytes_of(packed, packed_n), longer, n + 1), "one byte missing");

    /* It fits into exactly its size, and does not into less. */
    char *exact = malloc(packed_n);
    cr_assert_eq(lzf_compress(bytes_of(p, n), exact, packed_n), packed_n);
    cr_assert_eq(lzf_compress(bytes_of(p, n), exact, packed_n - 1), 0);
    free(exact);
    free(longer);
    free(packed);
    free(back);
}

Test(lzf, everything_comes_back)
{
    enum { MAX = 300000 };
    char *p = malloc(MAX);
    struct prng r;
    prng_init(&r, 1);
    for (int round = 0; round < 600; round++) {
        size_t n = prng_below(&r, round % 60 == 0 ? MAX : 600) + 1;
        uint64_t symbols = prng_below(&r, 256) + 1;
        for (size_t i = 0; i < n;) {
            size_t run = prng_below(&r, 300) + 1;
            if (i > 10 && prng_below(&r, 2)) { /* a copy from before */
                size_t back = prng_below(&r, i < 9000 ? i : 9000) + 1;
                for (size_t k = 0; k < run && i < n; k++, i++)
                    p[i] = p[i - back];
            } else {
                for (size_t k = 0; k < run && i < n; k++)
                    p[i++] = (char)prng_below(&r, symbols);
            }
        }
        check_round_trip(p, n);
        p[3] = 0; /* looks like a listpack */
        check_round_trip(p, n);
    }
    for (size_t n = 1; n < 300; n++) {
        memset(p, 'a', n);
        check_round_trip(p, n);
    }
    free(p);
}

/* Fills p with a header like that of a listpack, and records that differ from the previous one in a few bytes. */
static void fill_records(char *p, size_t n, size_t record, uint16_t elements, struct prng *r)
{
    uint64_t changed_one_in = 1 + prng_below(r, 12), symbols = 2 + prng_below(r, 200);
    for (size_t i = 0; i < n; i++)
        p[i] = i < record || prng_below(r, changed_one_in) == 0 ? (char)prng_below(r, symbols) : p[i - record];
    p[3] = 0;
    memcpy(p + 4, &elements, sizeof elements);
}

Test(lzf, records_of_any_size_come_back)
{
    struct prng r;
    prng_init(&r, 4);
    for (int round = 0; round < 6000; round++) {
        size_t n = 6 + prng_below(&r, round % 300 == 0 ? 200000 : round % 3 ? 100 : 2000);
        char *p = calloc(n, 1); /* The size is exact, so that AddressSanitizer reports reads beyond it. */
        fill_records(p, n, 1 + prng_below(&r, 60), round % 4 < 2 ? UINT16_MAX : 1, &r);
        check_round_trip(p, n);
        free(p);
    }
}

Test(lzf, a_listpack_of_hexadecimal_digests_keeps_its_short_matches)
{
    enum { ELEMENTS = 200, ENTRY = 42, HEADER = 6 };
    char lp[HEADER + ELEMENTS * ENTRY] = { [4] = (char)ELEMENTS }, packed[sizeof lp];
    struct prng r;
    prng_init(&r, 5);
    for (size_t i = 0; i < (size_t)ELEMENTS * ENTRY; i++)
        lp[HEADER + i] = i % ENTRY < 2 ? '-' : "0123456789abcdef"[prng_below(&r, 16)];
    cr_expect_gt(lzf_compress(bytes_of(lp, sizeof lp), packed, sizeof lp * 93 / 100), 0);
}

Test(lzf, text_gets_smaller)
{
    char text[5000], packed[5000];
    for (size_t i = 0; i < sizeof text; i++)
        text[i] = "the quick brown fox jumps over the lazy dog "[i % 44];
    cr_assert_lt(lzf_compress(bytes_of(text, sizeof text), packed, sizeof packed), 150);
    memset(text, 0, sizeof text);
    cr_assert_lt(lzf_compress(bytes_of(text, sizeof text), packed, sizeof packed), 70);
}

Test(lzf, short_matches_decompress_at_every_distance_from_the_end)
{
    enum { START = 20 };
    for (size_t i = 0; i < START * 6 * 10; i++) {
        size_t distance = 1 + i % START, length = 3 + i / START % 6, rest = i / START / 6, n = START + length + rest;
        char packed[64] = "\023abcdefghijklmnopqrst", expected[64] = "abcdefghijklmnopqrst", *out = malloc(n);
        packed[1 + START] = (char)((length - 2) << 5);
        packed[2 + START] = (char)(distance - 1);
        packed[3 + START] = (char)(rest - 1); /* followed by zero bytes */
        for (size_t k = START; k < START + length; k++)
            expected[k] = expected[k - distance];
        cr_assert(lzf_decompress(bytes_of(packed, 3 + START + (rest ? 1 + rest : 0)), out, n));
        cr_assert_arr_eq(out, expected, n);
        free(out);
    }
}

Test(lzf, noise_is_given_up)
{
    char noise[1000], packed[1000];
    struct prng r;
    prng_init(&r, 2);
    for (size_t i = 0; i < sizeof noise; i++)
        noise[i] = (char)prng_u64(&r);
    cr_assert_eq(lzf_compress(bytes_of(noise, sizeof noise), packed, sizeof noise - 4), 0);
    cr_assert_eq(lzf_compress(bytes_of(noise, 0), packed, sizeof packed), 0);
}

/* Written by hand from the format. */
Test(lzf, known_bytes_decompress)
{
    char out[20];
    /* a, then 7+1+2 from 1 back; octal, since "\x00a" would be one escape */
    cr_assert(lzf_decompress(BYTES("\000a\xe0\x01\x00"), out, 11));
    cr_assert_eq(memcmp(out, "aaaaaaaaaaa", 11), 0);
    cr_assert(lzf_decompress(BYTES("\x02" "abc" "\x20\x02"), out, 6)); /* abc, then 3 from 3 back */
    cr_assert_eq(memcmp(out, "abcabc", 6), 0);
    cr_assert(lzf_decompress(BYTES(""), out, 0));
}

Test(lzf, broken_input_is_refused)
{
    static const struct {
        struct bytes s;
        size_t n;
    } cases[] = {
        { { "\x05" "abc", 4 }, 6 },         /* literals cut */
        { { "\x00" "a\x20", 3 }, 4 },       /* distance cut */
        { { "\x00" "a\xe0", 3 }, 10 },      /* length cut */
        { { "\x00" "a\x20\x01", 4 }, 4 },   /* from before the beginning */
        { { "\x20\x00", 2 }, 3 },           /* nothing there yet */
        { { "\x00" "a\xe0\xff\x00", 5 }, 20 }, /* more than there is room for */
        { { "\x1f", 1 }, 32 },
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char *out = malloc(cases[i].n);
        cr_assert_not(lzf_decompress(cases[i].s, out, cases[i].n), "case %zu", i);
        free(out);
    }
}

Test(lzf, random_input_overruns_nothing)
{
    struct prng r;
    prng_init(&r, 3);
    int accepted = 0;
    for (int i = 0; i < 200000; i++) {
        char src[24];
        size_t n = prng_below(&r, sizeof src), out_n = prng_below(&r, 64);
        for (size_t k = 0; k < n; k++)
            src[k] = (char)(prng_u64(&r) & (prng_below(&r, 2) ? 0xff : 0x23));
        char guarded[64 + 16];
        memset(guarded, 0x5a, sizeof guarded);
        accepted += lzf_decompress(bytes_of(src, n), guarded, out_n);
        for (size_t k = out_n; k < sizeof guarded; k++)
            cr_assert_eq(guarded[k], 0x5a);
    }
    cr_assert_gt(accepted, 0);
}

/* Follows the format one byte at a time. Returns the size of the output, or SIZE_MAX if the input is invalid. */
static size_t decompress_slowly(const unsigned char *p, size_t n, char *out)
{
    size_t done = 0;
    for (size_t i = 0; i < n;) {
        size_t control = p[i++], length = control >> 5;
        if (i + (length == 0 ? control : length == 7) >= n)
            return SIZE_MAX;
        if (length == 0) {
            for (size_t k = 0; k <= control; k++)
                out[done++] = (char)p[i++];
            continue;
        }
        length += 2 + (length == 7 ? p[i++] : 0u);
        size_t distance = ((control & 31) << 8 | p[i++]) + 1;
        if (distance > done)
            return SIZE_MAX;
        for (; length > 0; length--, done++)
            out[done] = out[done - distance];
    }
    return done;
}

Test(lzf, long_random_input_decompresses_as_the_format_says)
{
    enum { IN_MAX = 300, GUARD = 64 };
    static char expected[IN_MAX * 100], out[sizeof expected + GUARD];
    struct prng r;
    prng_init(&r, 4);
    int valid = 0;
    for (int i = 0; i < 20000; i++) {
        size_t n = 40 + prng_below(&r, IN_MAX - 40);
        unsigned char *src = malloc(n);
        for (size_t k = 0; k < n; k++) /* Most distances are short, and therefore valid. */
            src[k] = (unsigned char)(prng_u64(&r) & (prng_below(&r, 4) ? 0x20 : i % 2 ? 0xE0 : 0x1F));
        src[0] = 31;
        size_t size = decompress_slowly(src, n, expected);
        size_t claimed = size == SIZE_MAX || i % 3 == 0 ? prng_below(&r, 3000) : size;
        memset(out + claimed, 0x5A, GUARD);
        cr_assert(lzf_decompress(bytes_of(src, n), out, claimed) == (claimed == size));
        cr_assert(claimed != size || memcmp(out, expected, size) == 0);
        cr_assert(out[claimed] == 0x5A && memcmp(out + claimed, out + claimed + 1, GUARD - 1) == 0);
        valid += claimed == size;
        free(src);
    }
    cr_assert_gt(valid, 1000);
}
