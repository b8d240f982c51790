/* LZF, see lzf.h. The compressor remembers, for a hash of four bytes, where they were last seen.
 * The table of places is sized by the input, since clearing it would otherwise be most of the work
 * for short strings.
 *
 * The format allows matches of three bytes. They save at most one byte and are not worth the time, except in listpacks
 * and intsets of small elements, which have few other matches. compress_records handles those. */
#include "common/lzf.h"

#define LITERALS_MAX   32
#define DISTANCE_MAX   8192
#define MATCH_MIN      4
#define MATCH_MAX      (255 + 7 + 2)
#define TABLE_BITS_MIN 6
#define TABLE_BITS_MAX 13
#define SKIP_SHIFT     5 /* after 32 bytes without a match half of the places are tried, and so on */
#define STRIDE         16 /* bytes copied at once where the buffers have room beyond the data */

static inline uint32_t four_bytes(const unsigned char *p)
{
    uint32_t v;
    memcpy(&v, p, sizeof v);
    return v;
}

struct output {
    unsigned char *p, *end;
};

/* Literals in runs of up to 32, each behind its control byte. `readable` bytes may be read at p. */
static inline bool put_literals(struct output *o, const unsigned char *p, size_t n, size_t readable)
{
    if (n <= LITERALS_MAX && readable >= LITERALS_MAX && o->end - o->p > LITERALS_MAX) {
        *o->p = (unsigned char)(n - 1);
        memcpy(o->p + 1, p, LITERALS_MAX);
        o->p += n + (n > 0);
        return true;
    }
    while (n) {
        size_t run = n < LITERALS_MAX ? n : LITERALS_MAX;
        if ((size_t)(o->end - o->p) < run + 1)
            return false;
        *o->p++ = (unsigned char)(run - 1);
        memcpy(o->p, p, run);
        o->p += run;
        p += run;
        n -= run;
    }
    return true;
}

static inline bool put_match(struct output *o, size_t distance, size_t n)
{
    size_t length = n - 2, back = distance - 1, is_long = length >= 7;
    if ((size_t)(o->end - o->p) < 2 + is_long)
        return false;
    o->p[0] = (unsigned char)((is_long ? 7 : length) << 5 | back >> 8);
    o->p[1] = (unsigned char)(length - 7);
    o->p[1 + is_long] = (unsigned char)back;
    o->p += 2 + is_long;
    return true;
}

/* Compares words instead of vectors, because the next search waits for this result and vectors deliver it later. */
static inline size_t match_length(const unsigned char *a, const unsigned char *b, size_t max)
{
    size_t n = MATCH_MIN;
#pragma GCC unroll 4
    for (uint64_t x, y; n + sizeof x <= max; n += sizeof x) {
        memcpy(&x, a + n, sizeof x);
        memcpy(&y, b + n, sizeof y);
        if (x != y)
            return n + (size_t)__builtin_ctzll(x ^ y) / 8; /* little-endian */
    }
    while (n < max && a[n] == b[n])
        n++;
    return n;
}

/* Places seen, by the hash of what is there. The low 16 bits of a place are enough, because a match
 * is near and is always verified. The first place stands for "none" too. */
struct places {
    int shift;
    uint16_t seen[1 << TABLE_BITS_MAX];
};

/* Records the place and returns the distance to the previous one with the same hash. One that is too far away gives
 * some distance within reach, which fails the verification like any other collision. */
static inline size_t places_swap(struct places *t, uint32_t v, size_t at)
{
    uint16_t *slot = &t->seen[v * 2654435761u >> t->shift];
    size_t distance = (at - *slot - 1) % DISTANCE_MAX + 1;
    *slot = (uint16_t)at;
    return distance;
}

/* Finds the next match from *at on, moves *at to it, and returns its length, or 0 if there is none. The step grows
 * while nothing is found, so that incompressible data costs little. An outer loop keeps the inner one short. */
static inline size_t next_match(struct places *t, const unsigned char *base, size_t n, size_t *at,
                                size_t *ret_distance)
{
    size_t i = *at, end = n < MATCH_MIN ? 0 : n - MATCH_MIN + 1;
    for (size_t step = 1; i < end; step++) {
        size_t next_step_at = i + (step << SKIP_SHIFT);
        for (size_t limit = next_step_at < end ? next_step_at : end; i < limit; i += step) {
            uint32_t v = four_bytes(base + i);
            size_t distance = places_swap(t, v, i);
            if (__builtin_expect(four_bytes(base + i - distance) != v, 1))
                continue;
            *at = i;
            *ret_distance = distance;
            return match_length(base + i, base + i - distance, n - i < MATCH_MAX ? n - i : MATCH_MAX);
        }
    }
    *at = n;
    return 0;
}

/* Whether `matches` that cover `matched` of the first `n` bytes are long, or fairly long and far apart. Matches of
 * three bytes gain almost nothing in such data. */
static bool looks_like_text(size_t matches, size_t matched, size_t n)
{
    enum { LONG = 8, FAIRLY_LONG = 5, FAR_APART = 16 };
    return matched >= matches * LONG || (matched >= matches * FAIRLY_LONG && n >= matches * FAR_APART);
}

/* Compresses with matches of three bytes or more. Regular records make its branches predictable. It stops early if the
 * records hold text. Returns the bytes consumed, or SIZE_MAX if `o` is full. */
static size_t compress_records(struct places *t, const unsigned char *base, size_t n, struct output *o)
{
    enum { SHORT = 3, SAMPLE = 32 };
    size_t written = 0, matches = 0, matched = 0;
    for (size_t i = 1; i + SHORT < n;) {
        uint32_t v = four_bytes(base + i) << 8;
        size_t distance = places_swap(t, v, i), length = SHORT, max = n - i < MATCH_MAX ? n - i : MATCH_MAX;
        if (__builtin_expect(four_bytes(base + i - distance) << 8 != v, 1)) {
            i += 1 + ((i - written) >> SKIP_SHIFT);
            continue;
        }
        while (length < max && base[i + length] == base[i + length - distance])
            length++;
        if (!put_literals(o, base + written, i - written, n - written) || !put_match(o, distance, length))
            return SIZE_MAX;
        written = i += length;
        matched += length;
        if (++matches == SAMPLE && looks_like_text(matches, matched, written))
            return written;
        if (i + SHORT >= n)
            break;
        if (length > SHORT) /* Repetitions often start in the last bytes of a match. */
            (void)places_swap(t, four_bytes(base + i - 2) << 8, i - 2);
        (void)places_swap(t, four_bytes(base + i - 1) << 8, i - 1);
    }
    return put_literals(o, base + written, n - written, n - written) ? n : SIZE_MAX;
}

size_t lzf_compress(struct bytes src, char *dst, size_t dst_max)
{
    if (src.n == 0 || src.n > UINT32_MAX - 1)
        return 0;
    struct places t; /* large: only what is used is cleared */
    int bits = TABLE_BITS_MIN;
    while (bits < TABLE_BITS_MAX && (size_t)1 << bits < src.n)
        bits++;
    t.shift = 32 - bits;
    memset(t.seen, 0, sizeof *t.seen << bits);

    const unsigned char *base = (const unsigned char *)src.p;
    struct output o = { (unsigned char *)dst, (unsigned char *)dst + dst_max };
    bool records = src.n > 4 && base[3] == 0; /* they start with a small number of 32 bits; text has no zero byte */
    size_t written = records ? compress_records(&t, base, src.n, &o) : 0;
    if (written == SIZE_MAX)
        return 0;
    size_t at = written ? written : 1, distance, n; /* no match begins at 0 */
    while ((n = next_match(&t, base, src.n, &at, &distance)) > 0) {
        if (!put_literals(&o, base + written, at - written, src.n - written) || !put_match(&o, distance, n))
            return 0;
        at += n;
        written = at;
    }
    if (!put_literals(&o, base + written, src.n - written, src.n - written))
        return 0;
    return (size_t)(o.p - (unsigned char *)dst);
}

/* Forward byte by byte where the parts overlap: that is how a distance of 1 repeats a byte. `room` bytes may be
 * written. */
static inline void copy_match(unsigned char *dst, size_t distance, size_t n, size_t room)
{
    if (distance >= STRIDE && room >= n + STRIDE) {
        for (size_t i = 0; i < n; i += STRIDE)
            memcpy(dst + i, dst + i - distance, STRIDE);
        return;
    }
    if (n <= 8 && room >= 8) { /* A wide load of bytes that were just written in several pieces would stall. */
#pragma GCC unroll 8
        for (size_t i = 0; i < 8; i++)
            dst[i] = dst[i - distance];
        return;
    }
    if (distance >= n) {
        memcpy(dst, dst - distance, n);
        return;
    }
    if (distance == 1) {
        memset(dst, dst[-1], n);
        return;
    }
    for (size_t i = 0; i < n; i++)
        dst[i] = dst[i - distance];
}

bool lzf_decompress(struct bytes src, char *dst, size_t n)
{
    const unsigned char *p = (const unsigned char *)src.p, *end = p + src.n;
    unsigned char *out = (unsigned char *)dst;
    size_t done = 0;
    while (p < end) {
        size_t control = *p++;
        if (control < LITERALS_MAX) {
            size_t run = control + 1;
            if ((size_t)(end - p) < run || n - done < run)
                return false;
            if (end - p >= LITERALS_MAX && n - done >= LITERALS_MAX)
                memcpy(out + done, p, LITERALS_MAX);
            else
                memcpy(out + done, p, run);
            p += run;
            done += run;
            continue;
        }
        size_t length = control >> 5;
        if (length == 7) {
            if (p == end)
                return false;
            length += *p++;
        }
        length += 2;
        if (p == end)
            return false;
        size_t distance = ((control & 31) << 8 | *p++) + 1;
        if (distance > done || n - done < length)
            return false;
        copy_match(out + done, distance, length, n - done);
        done += length;
    }
    return done == n;
}
