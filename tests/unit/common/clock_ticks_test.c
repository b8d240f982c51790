/* The calibration of the tick counter gives the same result when the host disturbs it. */
#include "common/clock.h"

#include <criterion/criterion.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SECOND_NS = 1000000000, PAUSE_US = 2000, PAUSE_PERIOD = 3 };

static enum { NOTHING, PAUSE_BEFORE, PAUSE_AFTER, SLEW } disturbance;
static unsigned reads;

/* NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): glibc uses reserved names. */
int clock_gettime(clockid_t id, struct timespec *ret_time)
{
    bool pauses = reads++ % PAUSE_PERIOD == 0;
    if (pauses && disturbance == PAUSE_BEFORE)
        (void)usleep(PAUSE_US);
    int r = (int)syscall(SYS_clock_gettime, id, ret_time);
    if (pauses && disturbance == PAUSE_AFTER)
        (void)usleep(PAUSE_US);
    if (disturbance == SLEW && id != CLOCK_MONOTONIC_RAW) {
        int64_t ns = (ret_time->tv_sec * (int64_t)SECOND_NS) + ret_time->tv_nsec;
        ns += ns / 12; /* This is chrony's fastest correction. */
        *ret_time = (struct timespec){ .tv_sec = ns / SECOND_NS, .tv_nsec = ns % SECOND_NS };
    }
    return r;
}

static uint64_t undisturbed;

static void calibrate_undisturbed(void)
{
    clock_ticks_calibrate();
    undisturbed = clock_tick_length;
}

static void expect_the_same_length(void)
{
    clock_ticks_calibrate();
    cr_expect_float_eq((double)clock_tick_length / (double)undisturbed, 1, 0.01);
}

TestSuite(clock_ticks, .init = calibrate_undisturbed);

Test(clock_ticks, a_preemption_between_two_reads_does_not_change_the_length)
{
    for (disturbance = PAUSE_BEFORE; disturbance <= PAUSE_AFTER; disturbance++) {
        for (unsigned first = 0; first < PAUSE_PERIOD; first++) {
            reads = first;
            expect_the_same_length();
        }
    }
    disturbance = NOTHING;
}

Test(clock_ticks, a_correction_by_ntp_does_not_change_the_length)
{
    disturbance = SLEW;
    expect_the_same_length();
    disturbance = NOTHING;
}
