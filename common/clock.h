/* Time types and the only readers of the system's clocks. Modules get time handed in; the loop reads it once a turn. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

typedef int64_t msec_t; /* milliseconds: since 1970 for wall time, since boot for monotonic time */
typedef int64_t usec_t; /* microseconds, likewise */

/* Limits a duration from a command or a directive to about 139 years. The result can be multiplied by a small number,
 * added to a time and converted to microseconds without overflow. */
static inline msec_t clock_duration_ms(int64_t ms)
{
    const msec_t longest = (msec_t)1 << 42;
    return ms < longest ? ms : longest;
}

/* Converts a deadline. One that is too late for microseconds becomes INT64_MAX, which means never. */
static inline usec_t clock_deadline_us(msec_t at)
{
    return at > INT64_MAX / 1000 ? INT64_MAX : at * 1000;
}

usec_t clock_wall_us(void);
usec_t clock_monotonic_us(void);  /* goes on while the machine is suspended, as the rest of the world does */
usec_t clock_thread_cpu_us(void); /* processor time of this thread: a system call */
int64_t clock_raw_ns(void);       /* Monotonic time whose rate NTP does not adjust. */

extern bool clock_counter_is_constant; /* set by clock_ticks_calibrate */

/* A cheap tick for measuring commands: the time stamp counter where the kernel calls it constant, else
 * clock_monotonic. */
static inline uint64_t clock_ticks(void)
{
#if defined(__x86_64__)
    if (__builtin_expect(clock_counter_is_constant, true))
        return __builtin_ia32_rdtsc();
#endif
    return (uint64_t)clock_monotonic_us();
}

void clock_ticks_calibrate(void);            /* once at start (takes about 1 ms); safe to call again */
bool clock_flags_constant(const char *line); /* whether a line of /proc/cpuinfo says that the counter is constant */
extern uint64_t clock_tick_length;           /* in units of 2^-32 ns */

/* Returns the time between two results of clock_ticks, or 0 if the counter has stepped back. That can happen when the
 * thread moves to another CPU or the virtual machine moves to another host. */
static inline uint64_t clock_elapsed_ns(uint64_t begin, uint64_t end)
{
    uint64_t ticks = end > begin ? end - begin : 0;
    return (uint64_t)((unsigned __int128)ticks * clock_tick_length >> 32);
}

static inline uint64_t clock_ticks_per_ms(void)
{
    return ((uint64_t)1000000 << 32) / clock_tick_length;
}

void clock_random(void *p, unsigned long n); /* bytes from the system's random source */
