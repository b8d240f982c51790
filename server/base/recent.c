/* See recent.h. */
#include "server/base/recent.h"

enum {
    RATE_WINDOW_MS = 1500,
    PEAK_LIFETIME_MS = 8000,
    PEAK_RENEWAL_MS = 1000, /* In its last second a peak yields to any value, so that readers see no gap. */
};

void recent_record(struct recent_rates *r, const struct recent_reading *reading)
{
    r->readings[r->recorded++ % RECENT_READINGS] = *reading;
}

static const struct recent_reading *reading_before_last(const struct recent_rates *r, uint64_t distance)
{
    return &r->readings[(r->recorded - 1 - distance) % RECENT_READINGS];
}

uint64_t recent_per_second(const struct recent_rates *r, enum recent_counter which)
{
    if (r->recorded < 2)
        return 0;
    uint64_t kept = r->recorded < RECENT_READINGS ? r->recorded : RECENT_READINGS;
    const struct recent_reading *last = reading_before_last(r, 0), *first = last;
    for (uint64_t distance = 1; distance < kept && last->at - first->at < RATE_WINDOW_MS; distance++)
        first = reading_before_last(r, distance);
    if (last->at <= first->at || last->value[which] < first->value[which])
        return 0;
    return (last->value[which] - first->value[which]) * 1000 / (uint64_t)(last->at - first->at);
}

void recent_peak_offer(struct recent_peak *p, size_t value, msec_t now)
{
    if (value >= p->value || now >= p->expires_at - PEAK_RENEWAL_MS)
        *p = (struct recent_peak){ .value = value, .expires_at = now + PEAK_LIFETIME_MS };
}

size_t recent_peak_get(const struct recent_peak *p, msec_t now)
{
    return now < p->expires_at ? p->value : 0;
}
