/* Bit counting, searching and combining (see bits.h).
 *
 * Counting uses the instruction of the processor for it: for 64 bytes at a time where there is one, else popcnt, four
 * words at a time so that its latency is hidden. Searching skips 128 bytes at a time; combining reads up to eight
 * sources side by side and keeps the result in registers, by pieces that stay in the first-level cache. It is compiled
 * for vectors of 16, 32 (AVX2) and 64 bytes (AVX-512). */
#include "server/commands/data/bits.h"

#if defined(__x86_64__)
#include <immintrin.h>
#endif

#include "common/assert.h"

enum {
    PIECE = 8 * 1024,  /* bytes of the result that are finished before the next are begun */
    LINE = 64,         /* bytes of a cache line */
    VECTORS_MIN = 256, /* bytes from which on wide vectors pay */
};

static inline uint64_t load_word(const void *p)
{
    uint64_t v;
    memcpy(&v, p, sizeof(v));
    return v;
}

static inline uint64_t load_big(const void *p)
{
    uint64_t v = load_word(p);
#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
    v = __builtin_bswap64(v);
#endif
    return v;
}

/* The last n < 8 bytes as a word with zeros for the rest. */
static inline uint64_t load_rest(const uint8_t *p, size_t n)
{
    uint64_t v = 0;
    memcpy(&v, p, n);
    return v;
}

/* ---- counting ---- */

#define COUNT_BODY                                                                                 \
    uint64_t a = 0, b = 0, c = 0, d = 0;                                                           \
    for (; n >= 32; n -= 32, p += 32) {                                                            \
        a += (uint64_t)__builtin_popcountll(load_word(p));                                         \
        b += (uint64_t)__builtin_popcountll(load_word(p + 8));                                     \
        c += (uint64_t)__builtin_popcountll(load_word(p + 16));                                    \
        d += (uint64_t)__builtin_popcountll(load_word(p + 24));                                    \
    }                                                                                              \
    for (; n >= 8; n -= 8, p += 8)                                                                 \
        a += (uint64_t)__builtin_popcountll(load_word(p));                                         \
    return a + b + c + d + (uint64_t)__builtin_popcountll(load_rest(p, n));

static uint64_t count_any(const uint8_t *p, size_t n)
{
    COUNT_BODY
}

#if defined(__x86_64__)
__attribute__((target("popcnt"))) static uint64_t count_popcnt(const uint8_t *p,
                                                               size_t n){ COUNT_BODY }

/* Counts an even number of cache lines. The two halves are read side by side, which keeps more cache misses in flight.
 * With a call in here, GCC would omit the vzeroupper that keeps later SSE code fast. */
__attribute__((target("avx512f,avx512vpopcntdq"))) static uint64_t count_lines(const uint8_t *p, size_t n)
{
    __m512i a = _mm512_setzero_si512(), b = a;
    for (const uint8_t *middle = p + (n / 2); p < middle; p += LINE) {
        a = _mm512_add_epi64(a, _mm512_popcnt_epi64(_mm512_load_si512(p)));
        b = _mm512_add_epi64(b, _mm512_popcnt_epi64(_mm512_load_si512(p + (n / 2))));
    }
    return (uint64_t)_mm512_reduce_add_epi64(_mm512_add_epi64(a, b));
}

static uint64_t count_vectors(const uint8_t *p, size_t n)
{
    size_t head = -(uintptr_t)p % LINE, tail = (n - head) % (2 * LINE);
    return count_popcnt(p, head) + count_lines(p + head, n - head - tail) + count_popcnt(p + n - tail, tail);
}
#endif

uint64_t bits_count(const void *p, size_t n)
{
#if defined(__x86_64__)
    if (n >= VECTORS_MIN && __builtin_cpu_supports("avx512vpopcntdq"))
        return count_vectors(p, n);
    if (__builtin_cpu_supports("popcnt"))
        return count_popcnt(p, n);
#endif
    return count_any(p, n);
}

/* The bits of byte `byte` that lie in [from, to), as a mask. */
static inline unsigned mask_in(uint64_t byte, uint64_t from, uint64_t to)
{
    unsigned mask = 0xff;
    if (byte == from / 8)
        mask &= 0xffu >> (from % 8);
    if (byte == to / 8)
        mask &= 0xff00u >> (to % 8) & 0xff;
    return mask;
}

uint64_t bits_count_range(const void *data, uint64_t from, uint64_t to)
{
    if (from >= to)
        return 0;
    const uint8_t *p = data;
    uint64_t first = from / 8, last = (to - 1) / 8; /* bytes */
    unsigned head = p[first] & mask_in(first, from, to);
    uint64_t n = (uint64_t)__builtin_popcount(head);
    if (first == last)
        return n;
    n += (uint64_t)__builtin_popcount(p[last] & mask_in(last, from, to));
    return n + bits_count(p + first + 1, (size_t)(last - first - 1));
}

/* ---- searching ---- */

#if defined(__x86_64__)
/* Skips blocks of 128 bytes that are all `same`. */
__attribute__((target("avx2"))) static size_t skip_blocks(const uint8_t *p, size_t i, size_t end, uint64_t same)
{
    const __m256i all = _mm256_set1_epi64x((long long)same);
    for (; end - i >= 128; i += 128) {
        const __m256i *v = (const void *)(p + i);
        __m256i a = _mm256_xor_si256(_mm256_loadu_si256(v), all), b = _mm256_xor_si256(_mm256_loadu_si256(v + 1), all);
        __m256i c = _mm256_xor_si256(_mm256_loadu_si256(v + 2), all);
        __m256i d = _mm256_xor_si256(_mm256_loadu_si256(v + 3), all);
        __m256i diff = _mm256_or_si256(_mm256_or_si256(a, b), _mm256_or_si256(c, d));
        if (!_mm256_testz_si256(diff, diff))
            break;
    }
    return i;
}
#endif

/* The first byte in [i, end) that is not `same` (0 or all ones); end if there is none. */
static size_t skip_same(const uint8_t *p, size_t i, size_t end, uint64_t same)
{
#if defined(__x86_64__)
    if (end - i >= VECTORS_MIN && __builtin_cpu_supports("avx2"))
        i = skip_blocks(p, i, end, same);
#endif
    for (; end - i >= 32; i += 32) {
        uint64_t diff = (load_word(p + i) ^ same) | (load_word(p + i + 8) ^ same) |
                        (load_word(p + i + 16) ^ same) | (load_word(p + i + 24) ^ same);
        if (diff)
            break;
    }
    for (; end - i >= 8; i += 8) {
        uint64_t diff = load_big(p + i) ^ same;
        if (diff)
            return i + (size_t)__builtin_clzll(diff) / 8;
    }
    while (i < end && p[i] == (uint8_t)same)
        i++;
    return i;
}

int64_t bits_find(const void *data, uint64_t from, uint64_t to, bool bit)
{
    if (from >= to)
        return -1;
    const uint8_t *p = data;
    uint64_t same = bit ? 0 : ~(uint64_t)0; /* of what is skipped */
    size_t first = (size_t)(from / 8), last = (size_t)((to - 1) / 8);
    unsigned found = (p[first] ^ (uint8_t)same) & mask_in(first, from, to);
    size_t i = first;
    if (!found) {
        i = skip_same(p, first + 1 < last ? first + 1 : last, last, same);
        found = (p[i] ^ (uint8_t)same) & mask_in(i, from, to);
    }
    if (!found)
        return -1;
    return (int64_t)((uint64_t)i * 8 + (unsigned)__builtin_clz(found) - 24);
}

/* ---- combining ---- */

enum { FUSED_MAX = 8 }; /* sources read side by side; the hardware prefetcher follows only so many streams */

#define COMBINE(vec, OP)                                                                           \
    for (; n - i >= 4 * sizeof(vec); i += 4 * sizeof(vec)) {                                       \
        const vec *v = (const vec *)(sources[0] + i);                                              \
        vec a = v[0], b = v[1], c = v[2], d = v[3], *to = (vec *)(dst + i);                        \
        for (int k = 1; k < count; k++) {                                                          \
            v = (const vec *)(sources[k] + i);                                                     \
            a = a OP v[0], b = b OP v[1], c = c OP v[2], d = d OP v[3];                            \
        }                                                                                          \
        to[0] = a, to[1] = b, to[2] = c, to[3] = d;                                                \
    }

/* Defines a function that combines the sources from byte i on, four vectors at a time, and returns where it stopped. */
#define COMBINE_FUNCTION(name, width)                                                              \
    static size_t name(enum bits_op op, uint8_t *dst, const uint8_t *const *sources, int count,    \
                       size_t i, size_t n)                                                         \
    {                                                                                              \
        typedef uint8_t vec __attribute__((vector_size(width), aligned(1), may_alias));            \
        if (op == BITS_AND)                                                                        \
            COMBINE(vec, &)                                                                        \
        else if (op == BITS_OR)                                                                    \
            COMBINE(vec, |)                                                                        \
        else if (op == BITS_XOR)                                                                   \
            COMBINE(vec, ^)                                                                        \
        else                                                                                       \
            COMBINE(vec, &~)                                                                       \
        return i;                                                                                  \
    }

COMBINE_FUNCTION(combine_16, 16)
#if defined(__x86_64__)
__attribute__((target("avx2"))) COMBINE_FUNCTION(combine_32, 32)
__attribute__((target("avx512f,avx512bw"))) COMBINE_FUNCTION(combine_64, 64)
#endif

/* dst = sources[0] op sources[1] op ..., where op is AND, OR, XOR or DIFF; dst may be one of the sources. */
static void combine_all(enum bits_op op, uint8_t *dst, const uint8_t *const *sources, int count, size_t n)
{
    size_t i = 0;
#if defined(__x86_64__)
    if (__builtin_cpu_supports("avx512bw"))
        i = combine_64(op, dst, sources, count, i, n);
    else if (__builtin_cpu_supports("avx2"))
        i = combine_32(op, dst, sources, count, i, n);
#endif
    for (i = combine_16(op, dst, sources, count, i, n); i < n; i++) {
        unsigned a = sources[0][i];
        for (int k = 1; k < count; k++) {
            unsigned b = sources[k][i];
            a = op == BITS_AND ? a & b : op == BITS_OR ? a | b : op == BITS_XOR ? a ^ b : a & ~b;
        }
        dst[i] = (uint8_t)a;
    }
}

static void combine_two(enum bits_op op, uint8_t *dst, const uint8_t *a, const uint8_t *b, size_t n)
{
    combine_all(op, dst, (const uint8_t *const[]){ a, b }, 2, n);
}

/* A source within the piece [off, off + n) of the result. */
struct part {
    const uint8_t *p;
    size_t n; /* bytes that it has there */
};

static inline struct part part_of(struct bytes source, size_t off, size_t n)
{
    if (source.n <= off)
        return (struct part){ .n = 0 };
    size_t left = source.n - off;
    return (struct part){ (const uint8_t *)source.p + off, left < n ? left : n };
}

/* dst, which holds n bytes, becomes dst op b. */
static void combine_more(enum bits_op op, uint8_t *dst, size_t n, struct part b)
{
    combine_two(op, dst, dst, b.p, b.n);
    if (op == BITS_AND)
        memset(dst + b.n, 0, n - b.n);
}

static void copy_part(uint8_t *dst, size_t n, struct part a)
{
    if (a.n)
        memcpy(dst, a.p, a.n);
    memset(dst + a.n, 0, n - a.n);
}

/* Sources that cover the whole piece are combined several at a time. */
static void combine_piece(enum bits_op op, uint8_t *dst, size_t n, const struct bytes *sources, int sources_n,
                          size_t off)
{
    struct part first = part_of(sources[0], off, n);
    const uint8_t *fused[FUSED_MAX] = { first.n == n ? first.p : dst };
    int count = 1;
    if (first.n < n)
        copy_part(dst, n, first);
    for (int k = 1; k < sources_n; k++) {
        struct part b = part_of(sources[k], off, n);
        if (b.n < n)
            continue;
        fused[count++] = b.p;
        if (count < FUSED_MAX)
            continue;
        combine_all(op, dst, fused, count, n);
        fused[0] = dst;
        count = 1;
    }
    if (count > 1 || fused[0] != dst)
        combine_all(op, dst, fused, count, n);
    for (int k = 1; k < sources_n; k++) {
        struct part b = part_of(sources[k], off, n);
        if (b.n < n)
            combine_more(op, dst, n, b);
    }
}

/* In which bits exactly one of the sources has a one: `more` collects those where two or more have. */
static void combine_one(uint8_t *dst, size_t n, const struct bytes *sources, int sources_n, size_t off)
{
    _Alignas(LINE) uint8_t more[PIECE], both[PIECE];
    copy_part(dst, n, part_of(sources[0], off, n));
    memset(more, 0, n);
    for (int k = 1; k < sources_n; k++) {
        struct part b = part_of(sources[k], off, n);
        combine_two(BITS_AND, both, dst, b.p, b.n);
        combine_two(BITS_OR, more, more, both, b.n);
        combine_two(BITS_OR, dst, dst, b.p, b.n);
    }
    combine_two(BITS_DIFF, dst, dst, more, n);
}

void bits_combine(enum bits_op op, char *dst, size_t dst_n, const struct bytes *sources, int n)
{
    ASSERT(n > 0 && (op != BITS_NOT || n == 1) && ((op != BITS_DIFF1 && op != BITS_ANDOR) || n > 1));
    /* Large values have the same offset in a cache line, so a short first piece aligns all of them. */
    size_t most = dst_n > PIECE && (uintptr_t)dst % LINE ? LINE - (uintptr_t)dst % LINE : PIECE;
    for (size_t off = 0; off < dst_n; off += most, most = PIECE) {
        size_t piece = dst_n - off < most ? dst_n - off : most;
        uint8_t *d = (uint8_t *)dst + off;
        if (op == BITS_ONE) {
            combine_one(d, piece, sources, n, off);
        } else if (op == BITS_NOT) {
            memset(d, 0xff, piece);
            combine_more(BITS_XOR, d, piece, part_of(sources[0], off, piece));
        } else if (op == BITS_DIFF1 || op == BITS_ANDOR) { /* the first source against all others together */
            combine_piece(BITS_OR, d, piece, sources + 1, n - 1, off);
            combine_more(op == BITS_ANDOR ? BITS_AND : BITS_DIFF, d, piece, part_of(sources[0], off, piece));
        } else {
            combine_piece(op, d, piece, sources, n, off);
        }
    }
}

/* ---- numbers of some bits ---- */

/* Up to 64 bits at any offset lie in 9 bytes: a window of 72 bits, the first one highest. */
static unsigned __int128 window(const uint8_t bytes[static 9])
{
    return (unsigned __int128)load_big(bytes) << 8 | bytes[8];
}

uint64_t bits_get(struct bytes s, uint64_t offset, unsigned bits)
{
    ASSERT(bits >= 1 && bits <= 64);
    uint64_t first = offset / 8;
    if (first >= s.n)
        return 0;
    uint8_t bytes[9] = { 0 };
    size_t have = s.n - (size_t)first;
    memcpy(bytes, s.p + first, have < 9 ? have : 9);
    unsigned __int128 v = window(bytes) >> (72 - offset % 8 - bits);
    return (uint64_t)v & (~(uint64_t)0 >> (64 - bits));
}

void bits_put(char *p, uint64_t offset, unsigned bits, uint64_t v)
{
    ASSERT(bits >= 1 && bits <= 64);
    uint8_t bytes[9] = { 0 };
    unsigned skip = (unsigned)(offset % 8), shift = 72 - skip - bits;
    size_t n = (skip + bits + 7) / 8;
    p += offset / 8;
    memcpy(bytes, p, n);
    unsigned __int128 mask = (unsigned __int128)(~(uint64_t)0 >> (64 - bits)) << shift;
    unsigned __int128 w = (window(bytes) & ~mask) | ((unsigned __int128)v << shift & mask);
    for (int i = 8; i >= 0; i--, w >>= 8)
        bytes[i] = (uint8_t)w;
    memcpy(p, bytes, n);
}
