/* The share of the time that paced work gets, on a simulated clock. */
#include <criterion/criterion.h>

#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/io.h"
#include "server/snapshot/pace.h"

enum { SECOND_US = 1000000, STEP_US = 5 };

static usec_t now;
static usec_t cpu_us;

usec_t clock_thread_cpu_us(void)
{
    return cpu_us;
}

usec_t clock_monotonic_us(void)
{
    return now;
}

usec_t io_now_monotonic(const struct io *io)
{
    (void)io;
    return now;
}

struct outcome {
    double share;
    usec_t longest_slice_us;
};

struct traffic {
    int per_s;            /* requests */
    int request_us;       /* CPU time */
    bool waits_for_reply; /* The clients send nothing during a slice, so `per_s` is their rate without background work.
                           */
};

/* Measures the second of two seconds. */
static struct outcome run_with(struct traffic t)
{
    static struct stats stats;
    struct node node = { .stats = &stats };
    struct pace pace = { .node = &node, .copies = 1 };
    struct outcome o = { 0 };
    usec_t rest_until = 0, sliced_us = 0;
    for (now = STEP_US; now < (usec_t)2 * SECOND_US;) {
        stats.commands = (uint64_t)((t.waits_for_reply ? now - sliced_us : now) * t.per_s / SECOND_US);
        cpu_us = sliced_us + ((usec_t)stats.commands * t.request_us);
        struct pace_slice slice = pace_begin(&pace, pace_clients_active(&pace), rest_until);
        if (!slice.end) {
            now += STEP_US;
            continue;
        }
        now = slice.end;
        sliced_us += now - slice.began;
        pace_end(&pace, slice, &rest_until);
        usec_t took = now > SECOND_US ? now - slice.began : 0;
        o.share += (double)took / SECOND_US;
        o.longest_slice_us = took > o.longest_slice_us ? took : o.longest_slice_us;
        now += STEP_US; /* The loop polls for requests. */
    }
    return o;
}

Test(pace, light_traffic_gets_short_slices_and_leaves_most_of_the_time)
{
    struct outcome o = run_with((struct traffic){ 1000, 5, false });
    cr_assert_gt(o.share, 0.9, "%f", o.share);
    cr_assert_leq(o.longest_slice_us, 100);
}

Test(pace, traffic_that_uses_a_tenth_of_the_node_leaves_most_of_the_time)
{
    cr_assert_gt(run_with((struct traffic){ 20000, 5, false }).share, 0.7);
}

Test(pace, heavy_traffic_leaves_a_quarter_of_the_time)
{
    cr_assert_float_eq(run_with((struct traffic){ 100000, 5, false }).share, 0.25, 0.01);
    cr_assert_float_eq(run_with((struct traffic){ 1000000, 0, false }).share, 0.25, 0.01);
    cr_assert_float_eq(run_with((struct traffic){ 10000, 50, false }).share, 0.25, 0.01);
}

Test(pace, clients_that_would_saturate_the_node_get_three_quarters_although_slices_delay_them)
{
    cr_assert_float_eq(run_with((struct traffic){ 200000, 5, true }).share, 0.25, 0.01);
    cr_assert_float_eq(run_with((struct traffic){ 50000, 12, true }).share, 0.25, 0.01);
    cr_assert_float_eq(run_with((struct traffic){ 20000, 50, true }).share, 0.25, 0.01); /* large replies or TLS */
}
