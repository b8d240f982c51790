/* Statistics about the last few seconds: the instantaneous rates and the buffer peaks in INFO. Times are monotonic, and
 * zeroed structs are empty. */
#pragma once

#include <stddef.h>
#include <stdint.h>

#include "common/clock.h"

enum recent_counter {
    RATE_COMMANDS,
    RATE_BYTES_IN,
    RATE_BYTES_OUT,
    RATE_TURNS,
    RATE_TURN_US,
    RATE_REPL_IN,
    RATE_REPL_OUT,
    RATE_COUNTERS,
};

/* The values of all counters at one time. */
struct recent_reading {
    msec_t at;
    uint64_t value[RATE_COUNTERS];
};

enum { RECENT_READINGS = 20 };

struct recent_rates {
    uint64_t recorded; /* Reading n is at index n % RECENT_READINGS. */
    struct recent_reading readings[RECENT_READINGS];
};

void recent_record(struct recent_rates *, const struct recent_reading *); /* about every 100 ms */
/* The increase per second over about the last 1.5 seconds. It is 0 until there are two readings. */
uint64_t recent_per_second(const struct recent_rates *, enum recent_counter);

/* The largest value that was offered in about the last eight seconds. */
struct recent_peak {
    size_t value;
    msec_t expires_at;
};

void recent_peak_offer(struct recent_peak *, size_t value, msec_t now);
size_t recent_peak_get(const struct recent_peak *, msec_t now);
