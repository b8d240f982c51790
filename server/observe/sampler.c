/* See sampler.h. */
#include "server/observe/sampler_inner.h"

#include <string.h>

#include "common/alloc.h"
#include "server/io.h"
#include "server/loop/process.h"
#include "server/observe/aside.h"

struct sampler *sampler_new(struct node *n, struct io_errands *thread)
{
    struct sampler *s = mem_zalloc(sizeof(*s));
    s->node = n;
    s->thread = thread;
    s->machine_memory = (double)process_memory_total();
    s->commands_n = command_ids();
    s->commands = mem_zalloc((size_t)s->commands_n * sizeof(*s->commands));
    for (int i = 0; i < s->commands_n; i++) {
        const struct command_entry *e = command_by_id(i);
        unsigned flags = e->row->flags;
        s->commands[i].stats = e->stats;
        s->commands[i].reads = (flags & (CMD_READ | CMD_SCRIPT)) == CMD_READ;
        s->commands[i].scripts = flags & CMD_SCRIPT && !command_is_exec(e);
    }
    return s;
}

/* ---- what the loop must not wait for ---- */

struct sampler_look {
    atomic_int state; /* enum aside */
    bool busy;
    struct process_limits limits;
};

static void look(void *arg)
{
    struct sampler_look *l = arg;
    process_look_at_limits("", &l->limits);
    if (aside_ends(&l->state, ASIDE_DONE))
        mem_free(l);
}

static void take_look(struct sampler *s, const struct process_limits *l, usec_t now)
{
    double time = s->looked_at ? (double)(now - s->looked_at) / 1e6 : 0;
    s->throttled_share = time > 0 ? (l->throttled_s - s->throttled_s) / time : 0;
    s->throttled_s = l->throttled_s;
    s->memory_share = l->memory_share;
    s->disk_free = l->disk_free;
    s->looked_at = now;
}

/* Each second where there are limits, else now and then. The figures are those of the second before. */
static void look_aside(struct sampler *s, usec_t now)
{
    enum { NOW_AND_THEN_US = 10000000 };
    if (!s->look)
        s->look = mem_zalloc(sizeof(*s->look));
    if (s->look->busy && !aside_is_done(&s->look->state))
        return;
    if (s->look->busy)
        take_look(s, &s->look->limits, now);
    s->look->busy = false;
    bool limited = s->memory_share > 0 || s->throttled_s > 0;
    if (now < s->next_look && !limited)
        return;
    s->next_look = now + NOW_AND_THEN_US;
    s->look->busy = true;
    atomic_store_explicit(&s->look->state, ASIDE_RUNS, memory_order_relaxed);
    io_errands_run(s->thread, look, s->look);
}

void sampler_free(struct sampler *s)
{
    if (!s)
        return;
    if (s->look && (!s->look->busy || aside_ends(&s->look->state, ASIDE_LEFT)))
        mem_free(s->look);
    process_files_close(s->files);
    mem_free(s->commands);
    mem_free(s);
}

void sample_count(struct sampler *s, enum series i, double total)
{
    double since = total >= s->total[i] ? total - s->total[i] : total;
    s->total[i] = total;
    s->v[i] = (float)(since / s->elapsed);
}

bool sampler_take(struct sampler *s, usec_t now, float ret_v[SERIES_N])
{
    bool first = s->at == 0;
    if (first)
        s->files = process_files_open(); /* here: they are those of the loop's thread */
    s->elapsed = first || now <= s->at ? 1 : (double)(now - s->at) / 1e6;
    s->at = now;
    s->v = ret_v;
    memset(ret_v, 0, SERIES_N * sizeof(*ret_v));
    look_aside(s, now);
    sample_parts(s);
    s->v = NULL;
    return !first;
}
