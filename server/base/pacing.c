/* See pacing.h. */
#include "server/base/pacing.h"

enum {
    WAIT_UNITS_MAX = 60,
    STRIDE_GROWTH_MAX = 8,  /* A burst into an empty socket buffer says little about the rate that follows. */
    CRON_SLICE_NS = 250000, /* Requests wait while the cron runs. */
    CRON_HZ_MAX = 500,
};

int backoff_wait(struct backoff *b, usec_t unit_us, usec_t now)
{
    int units = 1 << b->waits;
    if (units < WAIT_UNITS_MAX)
        b->waits++;
    else
        units = WAIT_UNITS_MAX;
    b->retry_at = now + (units * unit_us);
    return units;
}

uint64_t pacing_cow_stride(uint64_t bytes, usec_t took_us, size_t memory)
{
    double interval_us = 1e6 * (0.5 + ((double)memory / (1 << 30)));
    double growth = interval_us / (double)(took_us > 0 ? took_us : 1);
    return 1 + (uint64_t)((double)bytes * (growth < STRIDE_GROWTH_MAX ? growth : STRIDE_GROWTH_MAX));
}

int pacing_cron_hz(int configured_hz, uint64_t clients, uint64_t ns_per_client)
{
    uint64_t run_ns = clients * ns_per_client / (uint64_t)configured_hz;
    uint64_t wanted = (run_ns + CRON_SLICE_NS - 1) / CRON_SLICE_NS, allowed = CRON_HZ_MAX / configured_hz;
    uint64_t factor = wanted < allowed ? wanted : allowed;
    return factor > 1 ? configured_hz * (int)factor : configured_hz;
}
