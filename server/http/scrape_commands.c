/* Per-command metrics, as in INFO commandstats, INFO latencystats and LATENCY HISTOGRAM (see scrape.h). */
#include "server/http/scrape_inner.h"

#include <stdio.h>
#include <string.h>

#include "common/histogram.h"
#include "server/base/command.h"
#include "server/base/latency.h"
#include "server/base/options.h"
#include "server/base/parts.h"

static void write_command(struct scrape *s, int family, int id)
{
    const struct command_entry *e = command_by_id(id);
    const struct command_stats *c = e->stats;
    if (!c->calls && !c->rejected && !c->failed)
        return;
    const struct sample samples[] = {
        { "redis_commands_total", COUNTER, "Calls of each command", (double)c->calls },
        { "redis_commands_duration_seconds_total", COUNTER, "Time spent in each command", (double)c->nsec / 1e9 },
        { "redis_commands_rejected_calls_total", COUNTER, "Calls rejected before execution", (double)c->rejected },
        { "redis_commands_failed_calls_total", COUNTER, "Calls that returned an error", (double)c->failed },
    };
    scrape_put(s, samples[family], LABELS(LABEL("cmd", e->full_name)));
}

bool scrape_commands(struct scrape *s)
{
    return !node_sentinel(s->node) && scrape_each(s, 4, command_ids(), write_command);
}

/* The samples that end a summary or a histogram. */
static void write_totals(struct scrape *s, const char *family, const struct command_entry *e)
{
    char name[64];
    const struct metrics_label cmd = LABEL("cmd", e->full_name);
    snprintf(name, sizeof(name), "%s_sum", family);
    metrics_open(&s->text, name, 1, &cmd);
    metrics_count(&s->text, e->stats->nsec / 1000);
    snprintf(name, sizeof(name), "%s_count", family);
    metrics_open(&s->text, name, 1, &cmd);
    metrics_count(&s->text, e->stats->calls);
}

static const struct histogram *histogram_of(const struct command_entry *e)
{
    const struct histogram *h = e->stats->latency;
    return h && h->n ? h : NULL;
}

/* Whether one of the first `n` percentiles has this label: a series must not appear twice. */
static bool is_repeated(const double *percentiles, int n, const char *label)
{
    for (int i = 0; i < n; i++) {
        char other[32];
        snprintf(other, sizeof(other), "%g", percentiles[i]);
        if (strcmp(other, label) == 0)
            return true;
    }
    return false;
}

static void write_percentiles(struct scrape *s, int family, int id)
{
    struct sample sample = { "redis_latency_percentiles_usec", "summary",
                             "Latency percentiles of each command in microseconds" };
    const struct monitor_config *cfg = &node_options(s->node)->monitor;
    const struct command_entry *e = command_by_id(id);
    const struct histogram *h = histogram_of(e);
    if (!h)
        return;
    for (int i = 0; i < cfg->latency_tracking_info_percentiles_n; i++) {
        double p = cfg->latency_tracking_info_percentiles[i];
        char quantile[32];
        snprintf(quantile, sizeof(quantile), "%g", p);
        sample.value = (double)histogram_percentile(h, p) / 1000;
        if (!is_repeated(cfg->latency_tracking_info_percentiles, i, quantile))
            scrape_put(s, sample, LABELS(LABEL("cmd", e->full_name), LABEL("quantile", quantile)));
    }
    if (cfg->latency_tracking_info_percentiles_n)
        write_totals(s, sample.name, e);
}

bool scrape_percentiles(struct scrape *s)
{
    return !node_sentinel(s->node) && node_options(s->node)->monitor.latency_tracking &&
           scrape_each(s, 1, command_ids(), write_percentiles);
}

#define LATENCIES "redis_commands_latencies_usec"

struct bucket_of {
    struct scrape *scrape;
    const struct command_entry *command;
};

static void write_bucket(void *ctx, uint64_t limit_us, uint64_t calls)
{
    const struct bucket_of *b = ctx;
    metrics_open(&b->scrape->text, LATENCIES "_bucket",
                 LABELS(LABEL("cmd", b->command->full_name),
                        limit_us == UINT64_MAX ? LABEL("le", "+Inf") : NUMBER_LABEL("le", (int64_t)limit_us)));
    metrics_count(&b->scrape->text, calls);
}

static void write_histogram(struct scrape *s, int family, int id)
{
    struct bucket_of b = { s, command_by_id(id) };
    const struct histogram *h = histogram_of(b.command);
    if (!h)
        return;
    scrape_family(s, LATENCIES, "histogram", "Latency histogram of each command in microseconds");
    latency_each_power(h, write_bucket, &b);
    write_bucket(&b, UINT64_MAX, b.command->stats->calls); /* includes calls made while latency-tracking was off */
    write_totals(s, LATENCIES, b.command);
}

bool scrape_histograms(struct scrape *s)
{
    return !node_sentinel(s->node) && scrape_each(s, 1, command_ids(), write_histogram);
}
