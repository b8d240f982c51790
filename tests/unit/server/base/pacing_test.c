#include "server/base/pacing.h"

#include <criterion/criterion.h>

Test(pacing, a_backoff_doubles_up_to_its_limit_and_stays_there)
{
    static const int first[] = { 1, 2, 4, 8, 16, 32 };
    struct backoff b = { 0 };
    for (int i = 0; i < 100; i++) {
        int expected = i < 6 ? first[i] : 60;
        cr_assert_eq(backoff_wait(&b, 1000, 77), expected);
        cr_assert_eq(b.retry_at, 77 + (expected * 1000));
    }
}

/* Returns the number of measurements in a snapshot that writes at a constant rate. */
static int measurements(double bytes_per_s, double seconds, size_t memory)
{
    int n = 0;
    double left = bytes_per_s * seconds;
    for (uint64_t stride = 1; (double)stride < left; n++) {
        left -= (double)stride;
        stride = pacing_cow_stride(stride, (usec_t)((double)stride / bytes_per_s * 1e6), memory);
    }
    return n;
}

Test(pacing, the_number_of_measurements_does_not_depend_on_the_write_rate)
{
    for (int64_t rate = 100; rate <= 1000000000; rate *= 10) {
        int n = measurements((double)rate, 100, 512 << 20);
        cr_expect(n >= 95 && n <= 115, "%d at %lld bytes per second", n, (long long)rate);
    }
}

Test(pacing, a_large_process_measures_less_often)
{
    cr_expect_leq(measurements(2e8, 100, (size_t)20 << 30), 16);
}

Test(pacing, a_burst_does_not_postpone_the_next_measurement_for_long)
{
    cr_expect_leq(pacing_cow_stride(1000, 0, 0), 8001);
    cr_expect_geq(pacing_cow_stride(0, 1000000000, 0), 1);
}

Test(pacing, the_cron_speeds_up_only_if_the_visits_take_long)
{
    static const struct {
        uint64_t clients, ns;
        int configured, expected;
    } cases[] = {
        { 0, 0, 10, 10 },         { 10000, 100, 10, 10 },     { 10000, 250, 10, 10 },     { 10000, 251, 10, 20 },
        { 100000, 200, 10, 80 },  { 1000000, 1000, 10, 500 }, { 1000000, 1000, 300, 300 }, { 10000, 100, 1, 4 },
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        cr_expect_eq(pacing_cron_hz(cases[i].configured, cases[i].clients, cases[i].ns), cases[i].expected, "%zu", i);
}
