/* The readers of the system's clocks: those of time go through the vDSO, about 20 ns a call. */
#include "common/clock.h"

#include <time.h>

#include "common/assert.h"

static struct timespec read_timespec(clockid_t id)
{
    struct timespec ts;
    int r = clock_gettime(id, &ts);
    ASSERT(r == 0);
    return ts;
}

static usec_t read_clock(clockid_t id)
{
    struct timespec ts = read_timespec(id);
    return (usec_t)ts.tv_sec * 1000000 + ts.tv_nsec / 1000;
}

usec_t clock_wall_us(void)
{
    return read_clock(CLOCK_REALTIME);
}

usec_t clock_monotonic_us(void)
{
    return read_clock(CLOCK_BOOTTIME); /* CLOCK_MONOTONIC stands still while the machine sleeps */
}

usec_t clock_thread_cpu_us(void)
{
    return read_clock(CLOCK_THREAD_CPUTIME_ID);
}

int64_t clock_raw_ns(void)
{
    struct timespec ts = read_timespec(CLOCK_MONOTONIC_RAW);
    return (int64_t)ts.tv_sec * 1000000000 + ts.tv_nsec;
}
