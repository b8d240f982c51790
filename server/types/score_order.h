/* Checks the order of scores in a listpack from their text, which is several times faster than parsing them. It decides
 * only for plain decimal fractions, and the caller parses the rest. */
#pragma once

#include <emmintrin.h>

#include "common/bytes.h"

enum { PLAIN_SCORE_READ = 32 }; /* bytes that must be readable at the start of a text */

/* The first 16 bytes of a text of the form [-]ddd.ddd, and masks with one bit for each of them. */
struct plain_score {
    __m128i start;
    unsigned used, point; /* `point` is 0 if the text has another form. */
};

static inline unsigned score_bytes_equal(__m128i v, char c)
{
    return (unsigned)_mm_movemask_epi8(_mm_cmpeq_epi8(v, _mm_set1_epi8(c)));
}

static inline unsigned score_other_than_digits(__m128i v)
{
    __m128i moved = _mm_add_epi8(v, _mm_set1_epi8((char)(0x80 - '0'))); /* Digits become the lowest signed values. */
    return (unsigned)_mm_movemask_epi8(_mm_cmpgt_epi8(moved, _mm_set1_epi8((char)(0x80 + 9))));
}

/* If the result has a point, the text is a valid score. */
static inline struct plain_score plain_score_read(struct bytes s)
{
    struct plain_score t = { .start = _mm_loadu_si128((const __m128i *)s.p) };
    if (s.n < 3 || s.n >= PLAIN_SCORE_READ)
        return t;
    unsigned used = (1u << s.n) - 1, other = score_other_than_digits(t.start);
    if (s.n > sizeof t.start)
        other |= score_other_than_digits(_mm_loadu_si128((const __m128i *)s.p + 1)) << 16;
    other &= s.p[0] == '-' ? used - 1 : used;
    t.used = used & 0xFFFF;
    t.point = other & (other - 1) ? 0 : other & score_bytes_equal(t.start, '.');
    return t;
}

/* Returns true if `a` is certain to parse to a lower double than `b`. Different decimals of up to 15 digits are always
 * different doubles. So the texts must differ within 16 bytes, and the smaller magnitude must not continue with nines
 * only, which could round up to the larger one. */
static inline bool plain_score_is_below(const struct plain_score *a, const struct plain_score *b)
{
    if (!a->point || a->point != b->point)
        return false;
    bool negative = (char)_mm_cvtsi128_si32(a->start) == '-';
    if (negative != ((char)_mm_cvtsi128_si32(b->start) == '-'))
        return false;
    const struct plain_score *small = negative ? b : a, *large = negative ? a : b;
    unsigned differ = ~(unsigned)_mm_movemask_epi8(_mm_cmpeq_epi8(a->start, b->start)) & a->used & b->used;
    unsigned first = differ & -differ, after = -(first << 1) & 0xFFFF;
    unsigned rising = (unsigned)_mm_movemask_epi8(_mm_cmpgt_epi8(large->start, small->start));
    unsigned nines = (score_bytes_equal(small->start, '9') | small->point) & small->used;
    return (first & rising) && (after & ~nines);
}
