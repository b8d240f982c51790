/* The cursor argument of SCAN, HSCAN, SSCAN and ZSCAN.
 *
 * A position in a hash table is valid only in the process that returned it, because each process has its own hash key.
 * After a migration, failover or restart, it would skip elements. A cursor therefore names its process, and any other
 * process scans the table again from the start.
 *
 *     bits 48-61  the slot (SCAN in a cluster)      bits 15-17  the number of such restarts
 *     bits 18-47  the position (table_scan)         bits 0-14   a fingerprint of the hash key
 *
 * The restarts are limited, or a scan would never end for a client that sends each call to another replica. */
#pragma once

#include "common/bytes.h"
#include "common/hash.h"
#include "common/num.h"

enum { CURSOR_FINGERPRINT = (1 << 15) - 1, CURSOR_RESTART = 1 << 15, CURSOR_RESTARTS = 7 * CURSOR_RESTART };
#define CURSOR_TAG      ((uint64_t)(CURSOR_FINGERPRINT | CURSOR_RESTARTS))
#define CURSOR_POSITION ((((uint64_t)1 << 48) - 1) & ~CURSOR_TAG)

/* Returns the position at which the scan continues in this process, and the tag for the next cursor. */
static inline uint64_t cursor_resume(uint64_t cursor, uint64_t *ret_tag)
{
    uint64_t own = 1 + hash_bytes(BYTES("cursor")) % CURSOR_FINGERPRINT, restarts = cursor & CURSOR_RESTARTS;
    if ((cursor & CURSOR_POSITION) && (cursor & CURSOR_FINGERPRINT) != own && restarts != CURSOR_RESTARTS) {
        cursor &= ~CURSOR_POSITION;
        restarts += CURSOR_RESTART;
    }
    *ret_tag = restarts | own;
    return cursor & ~CURSOR_TAG;
}

/* In a table with millions of elements, some positions use the bits of the tag. The scan continues to the next that
 * does not, which is at most one segment away. */
static inline bool cursor_can_hold(uint64_t position)
{
    return (position & CURSOR_TAG) == 0;
}

static inline uint64_t cursor_make(uint64_t position, uint64_t tag)
{
    return position ? position | tag : 0;
}

/* As strtoul reads it, which clients of Redis rely on: a sign, leading zeros, no digits at all for
 * 0, and the text ends at its first NUL byte. */
static inline bool cursor_parse(struct bytes s, uint64_t *ret_cursor)
{
    uint64_t v = 0;
    size_t i = 0;
    s.n = strnlen(s.p, s.n);
    bool negative = s.n && s.p[0] == '-';
    if (negative || (s.n && s.p[0] == '+'))
        i++;
    if (s.n && !num_parse_padded_u64(bytes_of(s.p + i, s.n - i), &v))
        return false;
    *ret_cursor = negative ? -v : v;
    return true;
}
