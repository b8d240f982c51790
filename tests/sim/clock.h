/* The monotonic clock of a simulated machine. It can run at its own speed, stop and jump, but it never goes back. */
#pragma once

#include "common/clock.h"

enum { CLOCK_TRUE_SPEED = 1000, CLOCK_SKEW_MAX_MS = 1000 };

struct sim_clock {
    msec_t since;   /* a world time; until then the clock is stopped */
    msec_t reading; /* at that time */
    int speed;      /* its milliseconds per second of world time */
};

static inline msec_t sim_clock_read(const struct sim_clock *c, msec_t world)
{
    return c->reading + (world > c->since ? (world - c->since) * c->speed / CLOCK_TRUE_SPEED : 0);
}

/* The world time at which the clock reaches `reading`. */
static inline msec_t sim_clock_when(const struct sim_clock *c, msec_t reading)
{
    msec_t ahead = reading - c->reading;
    return c->since + (ahead * CLOCK_TRUE_SPEED + (ahead > 0 ? c->speed - 1 : 0)) / c->speed;
}

/* Turns a random number into the reading of a clock when its process starts. Half of the hosts have just booted, and
 * the others have been up for an hour to a year. */
static inline msec_t sim_clock_uptime(uint64_t random)
{
    const msec_t hour = (msec_t)3600 * 1000;
    return random % 2 ? 1000 + (msec_t)(random / 2 % 20000) : hour + (msec_t)(random / 2 % (uint64_t)(8760 * hour));
}

/* Turns a random number into the error of a host's wall clock. */
static inline msec_t sim_clock_skew(uint64_t random)
{
    return (msec_t)(random % ((2 * CLOCK_SKEW_MAX_MS) + 1)) - CLOCK_SKEW_MAX_MS;
}

/* At the world time `world`, the clock jumps ahead by `jump_ms` and then stops for `stop_ms`. */
static inline void sim_clock_disturb(struct sim_clock *c, msec_t world, msec_t jump_ms, msec_t stop_ms)
{
    c->reading = sim_clock_read(c, world) + jump_ms;
    c->since = world + stop_ms;
}
