/* See pacing.h. */
#include "server/base/pacing.h"

enum {
    WAIT_UNITS_MAX = 60,
    STRIDE_GROWTH_MAX = 8, /* A burst into an empty socket buffer says little about the rate that follows. */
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

/* ---- background work ---- */

enum {
    SHORT_US = 20,
    QUIET_SLICE_US = 500,
    LONG_US = 1000,
    QUIET_US = 100 * 1000,  /* After this time without a request, no client counts as active. */
    OWED_MIN_US = 200,      /* A smaller debt waits for a free iteration. */
    OWED_MAX_US = 10000,    /* Otherwise one slow command would delay the requests of the next seconds. */
    SLICE_PER_OVERHEAD = 4, /* see free_slice */
};

static usec_t shorter(usec_t a, usec_t b)
{
    return a < b ? a : b;
}

static usec_t longer(usec_t a, usec_t b)
{
    return a > b ? a : b;
}

static usec_t split(usec_t us, unsigned askers)
{
    return askers > 1 ? (us + askers - 1) / askers : us;
}

/* Returns the share of the work for the time that requests have just taken. */
static usec_t earned(const struct pacing_turn *t)
{
    static const struct {
        usec_t divisor, saturated_factor, most_us;
    } shares[WORK_KINDS] = {
        [WORK_UPKEEP] = { 1, 2, LONG_US },
        [WORK_COPY] = { 3, 1, INT64_MAX },
        [WORK_IMPORT] = { 1, 1, OWED_MAX_US },
        [WORK_SYNC] = { 1, 8, OWED_MAX_US / 2 },
        [WORK_URGENT] = { 1, 1, 0 },
    };
    /* Free iterations could not pay the larger share, so it would delay replies on a node with time to spare. */
    usec_t factor = t->has_served && t->follows_served ? shares[t->kind].saturated_factor : 1;
    usec_t us = shorter(factor * t->elapsed_us / shares[t->kind].divisor, shares[t->kind].most_us);
    if (t->kind == WORK_SYNC) /* Otherwise slow commands would leave it almost no time. */
        us = longer(us, t->elapsed_us / shares[WORK_COPY].divisor);
    return split(us * t->effort, t->askers_of_kind);
}

/* A slice can cause a send to each replica, or even an fsync. Short slices would then spend most of the time on that,
 * so they grow with the overhead. */
static usec_t free_slice(const struct pacing_turn *t, usec_t overhead_us)
{
    usec_t us = longer(t->quiet_us < QUIET_US ? SHORT_US : QUIET_SLICE_US, SLICE_PER_OVERHEAD * overhead_us);
    return split(shorter(us, LONG_US), t->askers);
}

struct pacing_decision pacing_background(struct pacing_account before, const struct pacing_turn *t)
{
    bool was_for_requests = t->has_served || t->follows_served;
    usec_t share_us = was_for_requests ? earned(t) : 0;
    const struct pacing_account after = {
        .owed_us = shorter(before.owed_us, OWED_MAX_US) + share_us,
        .overhead_us = was_for_requests ? 0 : t->elapsed_us,
    };
    if (t->kind == WORK_URGENT)
        return (struct pacing_decision){ LONG_US * (usec_t)t->effort, after, t->has_served };
    /* An import asks when its data arrives, which is often before the requests of the same iteration run. */
    bool expects_requests = t->kind == WORK_IMPORT && t->follows_served && before.owed_us >= OWED_MIN_US;
    if (!t->has_served && !expects_requests) /* A single long gap means only that the process was preempted. */
        return (struct pacing_decision){ free_slice(t, shorter(before.overhead_us, after.overhead_us)), after, false };
    if (before.owed_us < OWED_MIN_US) /* What this iteration has earned can wait, because free time may follow. */
        return (struct pacing_decision){ 0, after, true };
    usec_t repaid_us = shorter(before.owed_us, split(LONG_US, t->askers_of_kind));
    return (struct pacing_decision){ longer(repaid_us, share_us), after, true };
}

struct pacing_account pacing_spend(struct pacing_account a, usec_t us)
{
    a.owed_us = longer(a.owed_us - us, 0);
    return a;
}
