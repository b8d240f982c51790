/* XXH3 matches DIGEST of Redis 8.6 around the input lengths at which the algorithm changes. */
#include <criterion/criterion.h>

#include "common/xxh3.h"

Test(xxh3, short_texts)
{
    cr_assert_eq(xxh3(BYTES("")), 0x2d06800538d394c2);
    cr_assert_eq(xxh3(BYTES("a")), 0xe6c632b61e964e1f);
    cr_assert_eq(xxh3(BYTES("12345")), 0xf34099ede96b5581);
}

Test(xxh3, every_range_of_lengths)
{
    static const struct {
        size_t n;
        uint64_t sum;
    } cases[] = {
        { 1, 0x4c5cca45d0f4811f },    { 3, 0x6e3e2670e61106ac },    { 4, 0x5c4c63133443d03f },
        { 8, 0xf9fd4dd0b04d78f5 },    { 9, 0x7c20df9712c26edf },    { 16, 0x86abf6baccea0858 },
        { 17, 0xb58bf5dc5022d071 },   { 32, 0xe3712ed84c04a66e },   { 33, 0xa4dee99b093e1f73 },
        { 65, 0x97c6bf83217e5ec9 },   { 97, 0xf145a45b658ab9dd },   { 128, 0x10d17f72c0ccba41 },
        { 129, 0x1648bdc3db49d1a2 },  { 144, 0xb46dbfc6d9e31aba },  { 200, 0xc0fbc0f4e181c826 },
        { 240, 0xb6cfaf343fab81e6 },  { 241, 0x956cae592c67279e },  { 512, 0xa0e9790eb93990d7 },
        { 1024, 0x70bd377d9574f4bb }, { 1025, 0x66c4487c41e127a7 }, { 2048, 0x8b46caa67dab3a30 },
        { 4096, 0x9ddd66c14af0daff }, { 5000, 0xe4007929540f095c },
    };
    static char text[5000];
    for (size_t i = 0; i < sizeof text; i++)
        text[i] = (char)(131 * i + 7);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        cr_expect_eq(xxh3(bytes_of(text, cases[i].n)), cases[i].sum, "%zu bytes", cases[i].n);
}

Test(xxh3, hex_has_leading_zeros)
{
    char hex[XXH3_HEX];
    xxh3_hex(hex, BYTES("z6"));
    cr_assert(bytes_eq(bytes_of(hex, sizeof hex), BYTES("0e10423e84b79bec")));
}
