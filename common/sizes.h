/* Arithmetic on byte counts. For sizes that come from outside, see checked.h. */
#pragma once

#include <stddef.h>

static inline size_t least(size_t a, size_t b)
{
    return a < b ? a : b;
}

/* Returns how far `a` is above `b`, or 0. */
static inline size_t excess(size_t a, size_t b)
{
    return a > b ? a - b : 0;
}
