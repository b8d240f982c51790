/* See xxh3.h. */
#include "common/xxh3.h"

#include <xxhash.h>

/* The same hash with the widest vector instructions of the CPU. Only some builds of the library for x86 have it. */
XXH64_hash_t XXH3_64bits_dispatch(const void *, size_t) __attribute__((weak));

/* Debian's AVX versions return with data in the upper halves of the vector registers. Until those are cleared, each SSE
 * instruction of the thread waits for the previous value of its destination, which slows floating-point code. */
static void clear_upper_halves(void)
{
#ifdef __x86_64__
    if (__builtin_cpu_supports("avx"))
        __asm__ volatile("vzeroupper" ::: "memory");
#endif
}

uint64_t xxh3(struct bytes s)
{
    if (!XXH3_64bits_dispatch)
        return XXH3_64bits(s.p, s.n);
    uint64_t sum = XXH3_64bits_dispatch(s.p, s.n);
    clear_upper_halves();
    return sum;
}

void xxh3_hex(char ret_hex[XXH3_HEX], struct bytes s)
{
    uint64_t sum = xxh3(s);
    for (int i = XXH3_HEX - 1; i >= 0; i--, sum >>= 4)
        ret_hex[i] = "0123456789abcdef"[sum & 15];
}
