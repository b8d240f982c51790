/* The fast path of the request parser, for an array of a few short bulks that is entirely in the input. It accepts only
 * frames that resp_parse would read in the same way, and it is inline so that a pipeline can be parsed in one loop. */
#pragma once

#include "common/assert.h"
#include "common/resp/parse.h"

enum { RESP_SHORT_ARGS = 9, RESP_SHORT_BULK = 9999, RESP_SHORT_HEADER = sizeof("*1\r\n") - 1 };
STATIC_ASSERT(RESP_SHORT_ARGS <= RESP_PREAUTH_ARGS && RESP_SHORT_BULK <= RESP_PREAUTH_BULK, "allowed to everybody");

/* The number of arguments of a frame that begins at `p`, or 0 if it is not short. */
static inline unsigned resp_short_count(const char *p, const char *end)
{
    if (end - p < RESP_SHORT_HEADER || p[0] != '*' || p[2] != '\r')
        return 0;
    unsigned n = (unsigned char)p[1] - '0';
    return n <= RESP_SHORT_ARGS ? n : 0;
}

/* Reads "$<n>\r\n<n bytes>\r\n". Returns what follows it, or NULL if it is not a short bulk or is incomplete. */
static inline __attribute__((always_inline)) const char *resp_short_bulk(const char *p, const char *end,
                                                                         struct bytes *ret_bulk)
{
    enum { DIGITS_MAX = 4, BULK_MIN = sizeof("$0\r\n\r\n") - 1 };
    STATIC_ASSERT(DIGITS_MAX + 2 <= BULK_MIN, "the digits and their CR may be read before the length is known");
    if (end - p < BULK_MIN || p[0] != '$')
        return NULL;
    size_t n = (size_t)(unsigned char)p[1] - '0', second = (size_t)(unsigned char)p[2] - '0';
    if (n - 1 < 9 && second <= 9 && p[3] == '\r') { /* most keys and many values */
        n = n * 10 + second;
        p += 3;
    } else {
        if (n > 9)
            return NULL;
        p += 2;
        for (int digits = 1; *p != '\r'; digits++, p++) {
            unsigned digit = (unsigned char)*p - '0';
            if (digit > 9 || n == 0 || digits == DIGITS_MAX)
                return NULL;
            n = n * 10 + digit;
        }
    }
    if (end - p < (ptrdiff_t)n + 4)
        return NULL;
    *ret_bulk = bytes_of(p + 2, n);
    return p + n + 4;
}

/* Reads `n` bulks in the same way. */
static inline __attribute__((always_inline)) const char *resp_short_bulks(const char *p, const char *end,
                                                                          struct bytes *ret_bulks, unsigned n)
{
    for (unsigned i = 0; i < n && p; i++)
        p = resp_short_bulk(p, end, &ret_bulks[i]);
    return p;
}
