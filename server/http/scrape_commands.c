/* Per-command metrics, as in INFO commandstats, INFO latencystats and LATENCY HISTOGRAM (see scrape.h). */
#include "server/http/scrape_inner.h"

#include <stdio.h>
#include <string.h>

#include "common/histogram.h"
#include "server/base/command.h"
#include "server/base/latency.h"
#include "server/base/options.h"
#include "server/base/parts.h"

static struct metrics_label name_of(const struct command_entry *e)
{
    return (struct metrics_label){ "cmd", bytes_of_str(e->full_name) };
}

static void write_command(struct scrape *s, int family, int id)
{
    static const struct family families[] = {
        { "redis_commands_total", COUNTER, "Calls of each command" },
        { "redis_commands_duration_seconds_total", COUNTER, "Time spent in each command" },
        { "redis_commands_rejected_calls_total", COUNTER, "Calls rejected before execution" },
        { "redis_commands_failed_calls_total", COUNTER, "Calls that returned an error" },
    };
    const struct command_entry *e = command_by_id(id);
    const struct command_stats *c = e->stats;
    if (!c->calls && !c->rejected && !c->failed)
        return;
    const struct metrics_label cmd = name_of(e);
    const uint64_t counts[] = { c->calls, 0, c->rejected, c->failed };
    scrape_open(s, &families[family], 1, &cmd);
    if (family == 1)
        metrics_value(&s->text, (double)c->nsec / 1e9);
    else
        metrics_count(&s->text, counts[family]);
}

bool scrape_commands(struct scrape *s)
{
    return !node_sentinel(s->node) && scrape_each(s, 4, command_ids(), write_command);
}

/* The samples that end a summary or a histogram. */
static void write_totals(struct scrape *s, const char *family, const struct command_entry *e)
{
    char name[64];
    const struct metrics_label cmd = name_of(e);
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
    static const struct family percentiles = { "redis_latency_percentiles_usec", "summary",
                                               "Latency percentiles of each command in microseconds" };
    (void)family;
    const struct monitor_config *cfg = &node_options(s->node)->monitor;
    const struct command_entry *e = command_by_id(id);
    const struct histogram *h = histogram_of(e);
    if (!h)
        return;
    for (int i = 0; i < cfg->latency_tracking_info_percentiles_n; i++) {
        double p = cfg->latency_tracking_info_percentiles[i];
        char quantile[32];
        snprintf(quantile, sizeof(quantile), "%g", p);
        if (is_repeated(cfg->latency_tracking_info_percentiles, i, quantile))
            continue;
        scrape_open(s, &percentiles, 2,
                    (struct metrics_label[]){ name_of(e), { "quantile", bytes_of_str(quantile) } });
        metrics_value(&s->text, (double)histogram_percentile(h, p) / 1000);
    }
    if (cfg->latency_tracking_info_percentiles_n)
        write_totals(s, percentiles.name, e);
}

bool scrape_percentiles(struct scrape *s)
{
    return !node_sentinel(s->node) && node_options(s->node)->monitor.latency_tracking &&
           scrape_each(s, 1, command_ids(), write_percentiles);
}

static const struct family latencies = { "redis_commands_latencies_usec", "histogram",
                                         "Latency histogram of each command in microseconds" };

struct bucket_of {
    struct scrape *scrape;
    const struct command_entry *command;
};

static void open_bucket(const struct bucket_of *b, const char *limit)
{
    if (!b->scrape->headed)
        metrics_family(&b->scrape->text, latencies.name, latencies.type, latencies.help);
    b->scrape->headed = true;
    metrics_open(&b->scrape->text, "redis_commands_latencies_usec_bucket", 2,
                 (struct metrics_label[]){ name_of(b->command), { "le", bytes_of_str(limit) } });
}

static void write_bucket(void *ctx, uint64_t limit_us, uint64_t calls)
{
    const struct bucket_of *b = ctx;
    char limit[24];
    snprintf(limit, sizeof(limit), "%llu", (unsigned long long)limit_us);
    open_bucket(b, limit);
    metrics_count(&b->scrape->text, calls);
}

static void write_histogram(struct scrape *s, int family, int id)
{
    (void)family;
    struct bucket_of b = { s, command_by_id(id) };
    const struct histogram *h = histogram_of(b.command);
    if (!h)
        return;
    latency_each_power(h, write_bucket, &b);
    open_bucket(&b, "+Inf"); /* includes calls made while latency-tracking was off */
    metrics_count(&s->text, b.command->stats->calls);
    write_totals(s, latencies.name, b.command);
}

bool scrape_histograms(struct scrape *s)
{
    return !node_sentinel(s->node) && scrape_each(s, 1, command_ids(), write_histogram);
}
