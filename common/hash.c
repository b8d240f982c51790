/* See hash.h. XXH3 is compiled into this file from the library's header, because a call into the shared library would
 * cost about as much as hashing a short key. */
#include "common/hash.h"

/* xxhash.h 0.8.1 expects this macro from <assert.h>, but in this directory that name finds common/assert.h. */
#ifndef static_assert
#define static_assert _Static_assert
#endif
#define XXH_INLINE_ALL
#include <xxhash.h>

#include "common/assert.h"

enum { SHORT_MAX = 16 };

static _Alignas(64) unsigned char secret[XXH3_SECRET_DEFAULT_SIZE];

void hash_seed(uint64_t a, uint64_t b)
{
    const uint64_t seed[] = { a, b };
#if XXH_VERSION_NUMBER < 801
    XXH3_generateSecret(secret, seed, sizeof seed);
#else
    XXH_errorcode result = XXH3_generateSecret(secret, sizeof secret, seed, sizeof seed);
    ASSERT(result == XXH_OK);
#endif
}

/* XXH3 distributes poorly with a secret of zeros. The priority runs this before ordinary constructors. */
__attribute__((constructor(101))) static void seed_with_default(void)
{
    hash_seed(0, 0);
}

/* This is a separate function so that short keys do not pay for saving the registers that longer ones need. */
__attribute__((noinline, flatten)) static uint64_t hash_of_longer(struct bytes s)
{
    return XXH3_64bits_withSecret(s.p, s.n, secret, sizeof secret);
}

__attribute__((flatten)) uint64_t hash_bytes(struct bytes s)
{
    if (s.n > SHORT_MAX)
        return hash_of_longer(s);
    return XXH3_64bits_withSecret(s.p, s.n, secret, sizeof secret);
}

__attribute__((flatten)) uint64_t hash_u64(uint64_t v)
{
    return XXH3_64bits_withSecret(&v, sizeof v, secret, sizeof secret);
}
