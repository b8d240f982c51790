/* Calibration of clock_ticks: counts ticks over a millisecond of the raw monotonic clock. */
#include "common/clock.h"

#include <stdio.h>
#include <string.h>

enum { MEASURED_NS = 1000000, ATTEMPTS = 8 };

struct reading {
    uint64_t ticks;
    int64_t ns;
};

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

/* Reads both clocks at nearly the same moment. The thread can be interrupted between two reads, so this keeps the
 * attempt that took the fewest ticks. */
static struct reading read_both(void)
{
    struct reading best = { 0 };
    uint64_t shortest = UINT64_MAX;
    for (int i = 0; i < ATTEMPTS; i++) {
        uint64_t before = clock_ticks();
        int64_t ns = clock_raw_ns();
        uint64_t took = clock_ticks() - before;
        if (took <= shortest) {
            shortest = took;
            best = (struct reading){ .ticks = before + took / 2, .ns = ns };
        }
    }
    return best;
}

/* Returns false if the counter has stepped back. The length would then round to 0, and others divide by it. */
static bool measure_tick_length(void)
{
    struct reading begin = read_both();
    while (clock_raw_ns() - begin.ns < MEASURED_NS)
        ;
    struct reading end = read_both();
    if (end.ticks > begin.ticks)
        clock_tick_length = (uint64_t)(((unsigned __int128)(end.ns - begin.ns) << 32) / (end.ticks - begin.ticks));
    return end.ticks >= begin.ticks;
}

void clock_ticks_calibrate(void)
{
    clock_counter_is_constant = kernel_says_constant();
    if (!clock_counter_is_constant) {
        clock_tick_length = (uint64_t)1000 << 32; /* A tick is a microsecond. */
        return;
    }
    while (!measure_tick_length())
        ;
}
