/* Compares short byte strings without calling memcmp, which would take longer than the comparison itself. */
#pragma once

#include <stdbool.h>
#include <string.h>

static inline __attribute__((always_inline)) bool same_bytes(const char *a, const char *b, size_t n)
{
    if (n >= 8 && n <= 64) {
        for (size_t i = 0; i + 8 < n; i += 8)
            if (memcmp(a + i, b + i, 8) != 0)
                return false;
        return memcmp(a + n - 8, b + n - 8, 8) == 0;
    }
    if (n > 64)
        return memcmp(a, b, n) == 0;
    if (n >= 4)
        return memcmp(a, b, 4) == 0 && memcmp(a + n - 4, b + n - 4, 4) == 0;
    return n == 0 || (a[0] == b[0] && a[n / 2] == b[n / 2] && a[n - 1] == b[n - 1]);
}
