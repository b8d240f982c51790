/* Glob patterns as Redis matches them: KEYS, SCAN MATCH, PSUBSCRIBE, CONFIG GET, ACL patterns.
 *
 *   *       any bytes, also none          [abc] [a-z] [^x]   one byte of, or not of, a set
 *   ?       any one byte                  \c                 c itself, also inside a set
 *
 * The empty text is matched by the empty pattern only, not by a star: who wants "all" asks for "*"
 * first. Any text is a pattern: a set that is not closed ends with the pattern, a range may be
 * given backwards, a last backslash stands for itself. Bytes, not characters. Time is bounded by
 * pattern length times text length. */
#pragma once

#include "common/bytes.h"

bool glob_match(struct bytes pattern, struct bytes text);
bool glob_match_nocase(struct bytes pattern, struct bytes text); /* ASCII letters in any case */

/* No byte of it is special, so that a lookup can replace the match. */
bool glob_is_literal(struct bytes pattern);

/* A pattern prepared for many texts. Every matching text starts with the first `prefix` bytes of the pattern and ends
 * with its last `suffix` bytes, so most texts are rejected without running the matcher. */
struct glob {
    struct bytes pattern; /* borrowed */
    size_t prefix, suffix;
};
struct glob glob_prepare(struct bytes pattern);
bool glob_test(const struct glob *, struct bytes text); /* the same result as glob_match */

/* A pattern compiled for one pass over many texts, as in KEYS and SCAN. It takes 2 KiB, so it is not meant to be
 * stored. An element is a part of the pattern that matches exactly one byte; bit i of a mask stands for element i
 * after the literal prefix. With up to GLOB_ELEMENTS_MAX elements between the prefix and the suffix, a match never
 * backtracks. Longer patterns fall back to glob_test. */
#define GLOB_ELEMENTS_MAX 64
struct glob_matcher {
    struct glob glob;
    bool compiled, has_star;
    unsigned elements;
    unsigned head, tail;                /* the number of elements before the first star and after the last one */
    uint64_t before_star;               /* elements that are followed by a star */
    uint64_t inverted;                  /* elements that match the bytes that they do not list: [^...] and ? */
    uint64_t listed[256];               /* by byte, the elements that list it; unset if there are no elements */
    int16_t literal[GLOB_ELEMENTS_MAX]; /* the byte of a literal element, or -1 */
};
void glob_matcher_init(struct glob_matcher *, struct bytes pattern); /* borrows the pattern */
bool glob_matcher_run(const struct glob_matcher *, struct bytes text); /* use glob_matcher_test */

/* Returns the same result as glob_match. The last bytes of the prefix and the suffix reject most texts without a
 * function call. */
static inline bool glob_matcher_test(const struct glob_matcher *m, struct bytes text)
{
    const struct glob *g = &m->glob;
    if (text.n < g->prefix + g->suffix)
        return false;
    if (g->prefix && text.p[g->prefix - 1] != g->pattern.p[g->prefix - 1])
        return false;
    if (g->suffix && text.p[text.n - 1] != g->pattern.p[g->pattern.n - 1])
        return false;
    return glob_matcher_run(m, text);
}
