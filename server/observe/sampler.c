/* See sampler.h. */
#include "server/observe/sampler_inner.h"

#include <string.h>

#include "common/alloc.h"
#include "server/base/parts.h"
#include "server/loop/jobs.h"
#include "server/loop/process.h"
#include "server/observe/history.h"

struct sampler_look {
    struct sampler *sampler;
    struct job *job;
    usec_t began; /* monotonic */
    struct process_limits limits;
};

struct sampler *sampler_new(struct node *n)
{
    struct sampler *s = mem_zalloc(sizeof(*s));
    s->node = n;
    s->look = mem_zalloc(sizeof(*s->look));
    s->look->sampler = s;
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

/* ---- reading limits in the background ---- */

static void read_limits(void *arg)
{
    process_look_at_limits("", &((struct sampler_look *)arg)->limits);
}

static void take_limits(void *arg)
{
    struct sampler_look *l = arg;
    struct sampler *s = l->sampler;
    double time = s->looked_at ? (double)(l->began - s->looked_at) / 1e6 : 0;
    s->throttled_share = time > 0 ? (l->limits.throttled_s - s->throttled_s) / time : 0;
    s->throttled_s = l->limits.throttled_s;
    s->memory_share = l->limits.memory_share;
    s->disk_free = l->limits.disk_free;
    s->looked_at = l->began;
    l->job = NULL;
}

/* Reads the limits every second if there are any, and otherwise every 10 seconds. The next row uses the result. */
static void look_aside(struct sampler *s, usec_t now)
{
    enum { UNLIMITED_EVERY_US = 10000000 };
    bool limited = s->memory_share > 0 || s->throttled_s > 0;
    if (s->look->job || (now < s->next_look && !limited))
        return;
    s->next_look = now + UNLIMITED_EVERY_US;
    s->look->began = now;
    s->look->job = job_start(node_io(s->node), &history_queue, read_limits, take_limits, s->look);
}

void sampler_free(struct sampler *s)
{
    if (!s)
        return;
    if (s->look->job)
        job_cancel(s->look->job, mem_free);
    else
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
        s->files = process_files_open(); /* must run in the event loop's thread */
    s->elapsed = first || now <= s->at ? 1 : (double)(now - s->at) / 1e6;
    s->at = now;
    s->v = ret_v;
    memset(ret_v, 0, SERIES_N * sizeof(*ret_v));
    look_aside(s, now);
    sample_parts(s);
    s->v = NULL;
    return !first;
}
