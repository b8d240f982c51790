/* Copying of data that is usually short. */
#pragma once

#include <stdint.h>
#include <string.h>

/* As memcpy. For short data, a call costs more than the copy. Two moves that may overlap cover every length up to twice
 * their size. */
static inline void copy_bytes(char *to, const char *from, size_t n)
{
    enum { CALL_FROM = 64 };
    if (n >= 16) {
        if (n > CALL_FROM) {
            memcpy(to, from, n);
            return;
        }
        for (size_t i = 0; i + 16 < n; i += 16)
            memcpy(to + i, from + i, 16);
        memcpy(to + n - 16, from + n - 16, 16);
    } else if (n >= 8) {
        uint64_t first, last;
        memcpy(&first, from, 8);
        memcpy(&last, from + n - 8, 8);
        memcpy(to, &first, 8);
        memcpy(to + n - 8, &last, 8);
    } else if (n >= 4) {
        uint32_t first, last;
        memcpy(&first, from, 4);
        memcpy(&last, from + n - 4, 4);
        memcpy(to, &first, 4);
        memcpy(to + n - 4, &last, 4);
    } else if (n > 0) {
        to[0] = from[0];
        to[n / 2] = from[n / 2];
        to[n - 1] = from[n - 1];
    }
}
