/* The share of the time that paced work gets, on a simulated clock. */
#include <criterion/criterion.h>

#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/io.h"
#include "server/snapshot/pace.h"

enum { SECOND_US = 1000000, STEP_US = 5 };

static usec_t now;
static uint64_t handlers_nsec;

uint64_t commands_nsec(void)
{
    return handlers_nsec;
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

/* Measures the second of two seconds. */
static struct outcome run_with(int commands_per_s, uint64_t nsec_per_command)
{
    static struct stats stats;
    struct node node = { .stats = &stats };
    struct pace pace = { .node = &node, .copies = 1 };
    struct outcome o = { 0 };
    usec_t rest_until = 0;
    for (now = STEP_US; now < (usec_t)2 * SECOND_US;) {
        stats.commands = (uint64_t)(now * commands_per_s / SECOND_US);
        handlers_nsec = stats.commands * nsec_per_command;
        struct pace_slice slice = pace_begin(&pace, pace_clients_active(&pace), rest_until);
        if (!slice.end) {
            now += STEP_US;
            continue;
        }
        now = slice.end;
        pace_end(&pace, slice, &rest_until);
        usec_t took = now > SECOND_US ? now - slice.began : 0;
        o.share += (double)took / SECOND_US;
        o.longest_slice_us = took > o.longest_slice_us ? took : o.longest_slice_us;
    }
    return o;
}

Test(pace, light_traffic_gets_short_slices_and_leaves_most_of_the_time)
{
    struct outcome o = run_with(1000, 200);
    cr_assert_gt(o.share, 0.9, "%f", o.share);
    cr_assert_leq(o.longest_slice_us, 100);
}

Test(pace, traffic_that_uses_a_tenth_of_the_node_leaves_most_of_the_time)
{
    cr_assert_gt(run_with(20000, 200).share, 0.7);
}

Test(pace, heavy_traffic_leaves_a_quarter_of_the_time)
{
    cr_assert_float_eq(run_with(100000, 200).share, 0.25, 0.01);
    cr_assert_float_eq(run_with(1000000, 100).share, 0.25, 0.01);
    cr_assert_float_eq(run_with(10000, 50000).share, 0.25, 0.01);
}
