/* A counter of elementary steps, such as lookups, pattern comparisons and moved list chunks.
 *
 * Loops whose cost could grow faster than their input add to it. Tests compare it before and after an operation, so
 * they can bound the cost without measuring time. Only the main thread may use it. */
#pragma once

#include <stdint.h>

extern uint64_t work_steps;

static inline void work_count(uint64_t steps)
{
    work_steps += steps;
}
