/* SHA-1 and SHA-256: the examples of FIPS 180-4 and their like. */
#include "common/sha.h"

#include <criterion/criterion.h>
#include <stdlib.h>

#include "common/text.h"

static const struct {
    const char *text, *sha1, *sha256;
} cases[] = {
    { "", "da39a3ee5e6b4b0d3255bfef95601890afd80709",
      "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855" },
    { "abc", "a9993e364706816aba3e25717850c26c9cd0d89d",
      "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad" },
    { "abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq",
      "84983e441c3bd26ebaae4aa1f95129e5e54670f1",
      "248d6a61d20638b8e5c026930c3e6039a33ce45964ff2167f6ecedd419db06c1" },
    { "return 1", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
      "486d9affb60dbb0063b03d8e23a6ccf6364ce203dc3a9f56f20e750eb41ecade" },
};

Test(sha, examples)
{
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char hex[65] = { 0 };
        sha1_hex(hex, bytes_of_str(cases[i].text));
        cr_assert_str_eq(hex, cases[i].sha1);
        sha256_hex(hex, bytes_of_str(cases[i].text));
        cr_assert_str_eq(hex, cases[i].sha256);
    }
}

Test(sha, a_million_times_a)
{
    char *text = malloc(1000000), hex[65] = { 0 };
    memset(text, 'a', 1000000);
    sha1_hex(hex, bytes_of(text, 1000000));
    cr_assert_str_eq(hex, "34aa973cd4c4daa4f61eeb2bdbad27316534016f");
    sha256_hex(hex, bytes_of(text, 1000000));
    cr_assert_str_eq(hex, "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0");
    free(text);
}

/* Test case 2 of RFC 4231. HMAC pads a short key with zeros. */
Test(sha, hmac_of_an_input_in_two_pieces)
{
    unsigned char key[SHA256_BYTES] = "Jefe", tag[SHA256_BYTES];
    struct hmac mac;
    hmac_begin(&mac, key);
    hmac_add(&mac, BYTES("what do ya want "));
    hmac_add(&mac, BYTES("for nothing?"));
    hmac_end(&mac, tag);
    char hex[65] = { 0 };
    text_hex(hex, tag, sizeof tag);
    cr_assert_str_eq(hex, "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843");
}
