/* What the files of the sampler share. Nobody else includes this.
 *
 *     sampler.c         the row: counters to rates
 *     sampler_parts.c   where each figure comes from
 *     sampler_events.c  what follows from the row */
#pragma once

#include "server/base/command.h"
#include "server/base/stats.h"
#include "server/request/dispatch.h"
#include "server/observe/sampler.h"

struct process_files;

#define SAMPLE_OFFSETS 60
#define SAMPLER_LASTING 5

struct sampler {
    struct node *node;
    struct process_files *files;
    usec_t at;               /* monotonic, of the last row; 0: there was none */
    double elapsed;          /* seconds since then */
    float *v;                /* the row under way */
    double total[SERIES_N];  /* of counters, at the last row */
    struct command_stats_of { /* all commands, side by side */
        const struct command_stats *stats;
        bool reads, scripts;
    } *commands;
    int commands_n;
    double command_calls, command_ns, scripts_s; /* of the last row */
    struct sample_stream { /* of replication, in the last minute */
        char replid[8];
        unsigned n; /* taken so far */
        int64_t offset[SAMPLE_OFFSETS];
        usec_t at[SAMPLE_OFFSETS];
    } stream;
    double machine_memory; /* bytes */
    struct sampler_look *look; /* the job that reads the resource limits */
    double throttled_s, throttled_share, memory_share, disk_free;
    usec_t looked_at, next_look;
    /* for events */
    struct stats_worst worst;
    struct longest_call longest;
    double wait_s; /* of the loop, at the last row */
    struct sampler_state {
        bool on;
        double sum, quiet_s;
    } lasting[SAMPLER_LASTING];
    bool writes_stopped;
    struct {
        int passed; /* limits */
        double quiet_s;
    } lag;
};

static inline void sample_value(struct sampler *s, enum series i, double value)
{
    s->v[i] = (float)value;
}
/* The difference of a counter, a second. One that is smaller than before was reset. */
void sample_count(struct sampler *, enum series, double total);
void sample_parts(struct sampler *);
