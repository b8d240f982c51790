/* See sampler.h. */
#include "server/observe/sampler_inner.h"

#include <string.h>

#include "common/memory/alloc.h"
#include "server/base/parts.h"
#include "server/loop/jobs.h"
#include "server/loop/process.h"
#include "server/observe/history.h"

struct limits_job {
    struct sampler *sampler;
    struct job *job;
    usec_t began; /* monotonic */
    struct process_limits limits;
};

struct sampler *sampler_new(struct node *n)
{
    struct sampler *s = mem_zalloc(sizeof(*s));
    s->node = n;
    s->reading = mem_zalloc(sizeof(*s->reading));
    s->reading->sampler = s;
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
    process_read_limits("", &((struct limits_job *)arg)->limits);
}

static void take_limits(void *arg)
{
    struct limits_job *l = arg;
    struct sampler *s = l->sampler;
    double time = s->limits_at ? (double)(l->began - s->limits_at) / 1e6 : 0;
    s->throttled_share = time > 0 ? (l->limits.throttled_s - s->throttled_s) / time : 0;
    s->throttled_s = l->limits.throttled_s;
    s->memory_share = l->limits.memory_share;
    s->disk_free = l->limits.disk_free;
    s->limits_at = l->began;
    l->job = NULL;
}

/* Reads the limits every second if there are any, and otherwise every 10 seconds. The next row uses the result. */
static void start_limits_job(struct sampler *s, usec_t now)
{
    enum { UNLIMITED_EVERY_US = 10000000 };
    bool limited = s->memory_share > 0 || s->throttled_s > 0;
    if (s->reading->job || (now < s->next_limits_at && !limited))
        return;
    s->next_limits_at = now + UNLIMITED_EVERY_US;
    s->reading->began = now;
    s->reading->job = job_start(node_io(s->node), &history_queue, read_limits, take_limits, s->reading);
}

void sampler_free(struct sampler *s)
{
    if (!s)
        return;
    if (s->reading->job)
        job_cancel(s->reading->job, mem_free);
    else
        mem_free(s->reading);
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
    start_limits_job(s, now);
    sample_parts(s);
    s->v = NULL;
    return !first;
}
