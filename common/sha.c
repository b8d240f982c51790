#include "common/sha.h"

#include <nettle/sha1.h>
#include <nettle/sha2.h>

#include "common/text.h"

static void sha1_sum(unsigned char ret_digest[SHA1_BYTES], struct bytes b)
{
    struct sha1_ctx s;
    sha1_init(&s);
    if (b.n)
        sha1_update(&s, b.n, (const uint8_t *)b.p);
    sha1_digest(&s, SHA1_BYTES, ret_digest);
}

void sha256_sum(unsigned char ret_digest[SHA256_BYTES], struct bytes b)
{
    struct sha256_ctx s;
    sha256_init(&s);
    if (b.n)
        sha256_update(&s, b.n, (const uint8_t *)b.p);
    sha256_digest(&s, SHA256_BYTES, ret_digest);
}

void digest_xor(unsigned char bits[SHA1_BYTES], struct bytes b)
{
    unsigned char one[SHA1_BYTES];
    sha1_sum(one, b);
    for (int i = 0; i < SHA1_BYTES; i++)
        bits[i] ^= one[i];
}

void digest_mix(unsigned char bits[SHA1_BYTES], struct bytes b)
{
    digest_xor(bits, b);
    sha1_sum(bits, bytes_of(bits, SHA1_BYTES));
}

void sha1_hex(char ret_hex[2 * SHA1_BYTES], struct bytes b)
{
    unsigned char digest[SHA1_BYTES];
    sha1_sum(digest, b);
    text_hex(ret_hex, digest, sizeof digest);
}

void sha256_hex(char ret_hex[2 * SHA256_BYTES], struct bytes b)
{
    unsigned char digest[SHA256_BYTES];
    sha256_sum(digest, b);
    text_hex(ret_hex, digest, sizeof digest);
}
