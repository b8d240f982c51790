/* The 64-bit XXH3 hash of libxxhash, with seed 0. DIGEST returns it, and the history file uses it as a checksum.
 * Clients can compute it, so hash tables must use the keyed hash of hash.h instead. */
#pragma once

#include "common/bytes.h"

#define XXH3_HEX 16

/* "" gives 0x2d06800538d394c2. */
uint64_t xxh3(struct bytes);
/* The same as lower-case hex, with leading zeros and without a NUL. */
void xxh3_hex(char ret_hex[XXH3_HEX], struct bytes);
