/* See xxh3.h. */
#include "common/xxh3.h"

#include <xxhash.h>

uint64_t xxh3(struct bytes s)
{
    return XXH3_64bits(s.p, s.n);
}

void xxh3_hex(char ret_hex[XXH3_HEX], struct bytes s)
{
    uint64_t sum = xxh3(s);
    for (int i = XXH3_HEX - 1; i >= 0; i--, sum >>= 4)
        ret_hex[i] = "0123456789abcdef"[sum & 15];
}
