/* Declarations shared by the sampler's files:
 *
 *   sampler.c          builds a row and converts counters to rates
 *   sampler_parts.c    reads each metric
 *   sampler_events.c   derives events from a row */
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
    usec_t at;               /* monotonic time of the last row, or 0 */
    double elapsed;          /* seconds since then */
    float *v;                /* the row being built */
    double total[SERIES_N];  /* counter values at the last row */
    struct command_stats_of { /* the statistics of all commands, in one array */
        const struct command_stats *stats;
        bool reads, scripts;
    } *commands;
    int commands_n;
    double command_calls, command_ns, scripts_s; /* totals at the last row */
    struct sample_stream { /* replication offsets of the last minute */
        char replid[8];
        unsigned n; /* offsets recorded so far */
        int64_t offset[SAMPLE_OFFSETS];
        usec_t at[SAMPLE_OFFSETS];
    } stream;
    double machine_memory;      /* bytes */
    struct limits_job *reading; /* the job that reads the resource limits */
    double throttled_s, throttled_share, memory_share, disk_free;
    usec_t limits_at, next_limits_at;
    /* for events */
    struct stats_worst worst;
    struct longest_call longest;
    double wait_s; /* the event loop's CPU wait time at the last row */
    struct sampler_state {
        bool on;
        double sum, quiet_s;
    } lasting[SAMPLER_LASTING];
    bool writes_stopped;
    struct {
        int passed; /* the number of lag thresholds exceeded */
        double quiet_s;
    } lag;
};

static inline void sample_value(struct sampler *s, enum series i, double value)
{
    s->v[i] = (float)value;
}
/* Stores a counter's increase per second. A counter that decreased is taken to have been reset. */
void sample_count(struct sampler *, enum series, double total);
void sample_parts(struct sampler *);
