/* Decides how often recurring work runs. These functions read no clock, so their callers pass the measurements. */
#pragma once

#include <stddef.h>
#include <stdint.h>

#include "common/clock.h"

/* Exponential backoff for an operation that keeps failing. A zeroed struct allows an attempt at once. */
struct backoff {
    unsigned waits;  /* so far */
    usec_t retry_at; /* monotonic */
};

/* Starts the next wait and returns its length in units: 1, 2, 4 and so on, but at most 60. */
int backoff_wait(struct backoff *, usec_t unit_us, usec_t now);

/* The bytes that a snapshot child writes before it next measures its copy-on-write memory, given that it wrote `bytes`
 * in the `took_us` since the last measurement. The kernel walks all pages for a measurement, so a process with more
 * `memory` measures less often. */
uint64_t pacing_cow_stride(uint64_t bytes, usec_t took_us, size_t memory);

/* The cron visits every client once per second. Returns the lowest multiple of `configured_hz` at which the visits of
 * one run fit in a short time slice, within the limit of the `hz` directive. */
int pacing_cron_hz(int configured_hz, uint64_t clients, uint64_t ns_per_client);
