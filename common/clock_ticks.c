/* Calibration of clock_ticks: counts ticks over a millisecond of the monotonic clock. */
#include "common/clock.h"

#include <stdio.h>
#include <string.h>

uint64_t clock_tick_length = (uint64_t)1 << 32;
bool clock_counter_is_constant;

bool clock_flags_constant(const char *line)
{
    /* The same rate at every frequency of the processor, and in its deep sleep, too. Virtual machines often hide the
     * second flag: their processor does not sleep by itself. */
    return strncmp(line, "flags", 5) == 0 && strstr(line, " constant_tsc") &&
           (strstr(line, " nonstop_tsc") || strstr(line, " hypervisor"));
}

static bool kernel_says_constant(void)
{
    char line[8192];
    bool constant = false, flags = false;
    FILE *f = fopen("/proc/cpuinfo", "re");
    while (f && !flags && fgets(line, sizeof(line), f)) { /* those of the first processor: all have the same */
        flags = strncmp(line, "flags", 5) == 0;
        constant = clock_flags_constant(line);
    }
    if (f)
        (void)fclose(f);
    return constant;
}

/* Returns false if the counter has stepped back. The length would then round to 0, and others divide by it. */
static bool measure_tick_length(void)
{
    usec_t begin_us = clock_monotonic_us();
    uint64_t begin = clock_ticks();
    usec_t now_us;
    do {
        now_us = clock_monotonic_us();
    } while (now_us - begin_us < 1000);
    uint64_t end = clock_ticks();
    if (end > begin)
        clock_tick_length = (uint64_t)(((unsigned __int128)(now_us - begin_us) * 1000 << 32) / (end - begin));
    return end >= begin;
}

void clock_ticks_calibrate(void)
{
    clock_counter_is_constant = kernel_says_constant();
    while (!measure_tick_length())
        ;
}
