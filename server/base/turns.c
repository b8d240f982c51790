/* See turns.h. */
#include "server/base/turns.h"

#include "common/thread.h"

void turns_init(struct turns *t, struct stats *stats, usec_t now)
{
    *t = (struct turns){ .stats = stats, .began = now, .commands = stats->commands };
}

/* The turn that ends here, with its wait. */
static void note_cost(struct turns *t, usec_t cpu, uint64_t faults)
{
    struct stats *s = t->stats;
    uint64_t us = (uint64_t)(cpu - t->cpu);
    if (us <= s->turn_cpu_us_max)
        return;
    s->turn_cpu_us_max = us;
    s->turn_cpu_max_faults = faults - t->faults;
    s->turn_cpu_max_commands = s->commands > t->commands ? s->commands - t->commands : 0; /* less after a reset */
}

static void watch_cost(struct turns *t)
{
    usec_t cpu = clock_thread_cpu_us();
    uint64_t faults = thread_page_faults();
    if (t->watched)
        note_cost(t, cpu, faults);
    t->cpu = cpu;
    t->faults = faults;
}

void turns_begin(struct turns *t, usec_t now, bool watch)
{
    if (__builtin_expect(watch, 0))
        watch_cost(t);
    t->watched = watch;
    t->began = now;
    t->commands = t->stats->commands;
}

const uint64_t turn_steps_us[TURN_STEPS] = { 50, 200, 1000, 5000, 20000, 100000, 500000 };

static void count_long(struct stats *s, uint64_t us)
{
    int i = 0;
    while (i + 1 < TURN_STEPS && us > turn_steps_us[i + 1])
        i++;
    s->longer_turns[i]++;
}

void turns_end(struct turns *t)
{
    struct stats *s = t->stats;
    uint64_t us = (uint64_t)(clock_monotonic_us() - t->began);
    uint64_t commands = s->commands > t->commands ? s->commands - t->commands : 0;
    s->turns++;
    s->turn_us_sum += us;
    s->turn_commands_sum += commands;
    if (us > turn_steps_us[0])
        count_long(s, us);
    if (us > s->worst.turn) {
        s->worst.turn = us;
        if (us > s->turn_us_max)
            s->turn_us_max = us;
    }
    if (commands > s->turn_commands_max)
        s->turn_commands_max = commands;
}
