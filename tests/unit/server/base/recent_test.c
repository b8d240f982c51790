#include "server/base/recent.h"

#include <criterion/criterion.h>

static struct recent_rates rates;

static void record(enum recent_counter which, uint64_t value, msec_t at)
{
    struct recent_reading reading = { .at = at };
    reading.value[which] = value;
    recent_record(&rates, &reading);
}

Test(recent, a_rate_covers_the_last_second_and_a_half)
{
    msec_t now = 1000;
    uint64_t value = 0;
    record(RATE_COMMANDS, value, now);
    cr_expect_eq(recent_per_second(&rates, RATE_COMMANDS), 0, "one reading is no rate");
    for (int i = 0; i < 50; i++) {
        record(RATE_COMMANDS, value += 60, now += 100);
        cr_expect_eq(recent_per_second(&rates, RATE_COMMANDS), 600);
    }
    for (int idle = 1; idle <= 15; idle++) {
        record(RATE_COMMANDS, value, now += 100);
        cr_expect_eq(recent_per_second(&rates, RATE_COMMANDS), (uint64_t)(15 - idle) * 40);
    }
    cr_expect_eq(recent_per_second(&rates, RATE_BYTES_IN), 0);
}

Test(recent, late_readings_count_by_their_time)
{
    record(RATE_TURNS, 0, 1000);
    record(RATE_TURNS, 1000, 1100);
    record(RATE_TURNS, 1000, 2000);
    cr_expect_eq(recent_per_second(&rates, RATE_TURNS), 1000);
    record(RATE_TURNS, 1050, 7000);
    cr_expect_eq(recent_per_second(&rates, RATE_TURNS), 10);
}

Test(recent, a_counter_that_went_back_or_a_clock_that_stands_gives_no_nonsense)
{
    record(RATE_TURNS, 1000, 1000);
    record(RATE_TURNS, 2000, 1000);
    cr_expect_eq(recent_per_second(&rates, RATE_TURNS), 0);
    record(RATE_TURNS, 0, 1100);
    cr_expect_eq(recent_per_second(&rates, RATE_TURNS), 0);
}

Test(recent, a_peak_lasts_until_it_expires_and_then_yields_without_a_gap)
{
    struct recent_peak peak = { 0 };
    cr_expect_eq(recent_peak_get(&peak, 0), 0);
    recent_peak_offer(&peak, 900, 1000);
    for (msec_t now = 1100; now < 20000; now += 100) {
        cr_expect_neq(recent_peak_get(&peak, now), 0);
        recent_peak_offer(&peak, 5, now);
        cr_expect_eq(recent_peak_get(&peak, now), now < 8000 ? 900 : 5);
    }
    cr_expect_eq(recent_peak_get(&peak, 30000), 0, "without clients nothing is offered");
}
