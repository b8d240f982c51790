/* Conversions from a Lua number to an integer that give the same result on every processor.
 *
 * C leaves the result undefined if the number is NaN or does not fit. x86-64 then produces the smallest integer, and
 * arm64 the nearest one. These functions define the results of x86-64, which most scripts were written against. */
#pragma once

#include <stdint.h>

static inline int32_t script_to_int32(double v)
{
    return v > -0x1p31 && v < 0x1p31 ? (int32_t)v : INT32_MIN;
}

static inline int64_t script_to_int64(double v)
{
    return v > -0x1p63 && v < 0x1p63 ? (int64_t)v : INT64_MIN;
}

/* A negative number becomes its two's complement. */
static inline uint64_t script_to_uint64(double v)
{
    if (v >= 0x1p64)
        return 0;
    return v >= 0x1p63 ? (uint64_t)v : (uint64_t)script_to_int64(v);
}
