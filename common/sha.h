/* SHA-1 (names of scripts) and SHA-256 (passwords in ACLs), computed by Nettle. */
#pragma once

#include "common/bytes.h"

#define SHA1_BYTES 20
#define SHA256_BYTES 32

/* Digests of more than one thing: with xor their order does not matter, with mix it does. */
void digest_xor(unsigned char bits[SHA1_BYTES], struct bytes); /* bits ^= SHA-1(bytes) */
void digest_mix(unsigned char bits[SHA1_BYTES], struct bytes); /* bits = SHA-1(bits ^ SHA-1(bytes)) */

void sha256_sum(unsigned char ret_digest[SHA256_BYTES], struct bytes);

/* In one go, as lower-case hex without a NUL. */
void sha1_hex(char ret_hex[2 * SHA1_BYTES], struct bytes);
void sha256_hex(char ret_hex[2 * SHA256_BYTES], struct bytes);
