/* Metrics from the server's own records: event loop and fsync durations, events, and the latest HISTORY sample. */
#include "server/http/scrape_inner.h"

#include <stdio.h>

#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/disk/aof.h"
#include "server/drivers/replication/replication.h"
#include "server/io.h"
#include "server/observe/history.h"

struct durations {
    const char *name, *help;
    int steps;
    const uint64_t *steps_us, *longer; /* longer[i] counts durations above steps_us[i], up to the next step */
    uint64_t n, us_sum;
};

/* Writes a histogram with cumulative buckets. */
static void write_durations(struct scrape *s, const struct durations *d)
{
    char name[64];
    uint64_t longer = 0;
    for (int i = 0; i < d->steps; i++)
        longer += d->longer[i];
    uint64_t below = d->n > longer ? d->n - longer : 0;
    metrics_family(&s->text, d->name, "histogram", d->help);
    snprintf(name, sizeof(name), "%s_bucket", d->name);
    for (int i = 0; i <= d->steps; i++) {
        char le[16] = "+Inf";
        if (i < d->steps)
            snprintf(le, sizeof(le), "%g", (double)d->steps_us[i] / 1e6);
        metrics_open(&s->text, name, LABELS(LABEL("le", le)));
        metrics_count(&s->text, below);
        below += i < d->steps ? d->longer[i] : 0;
    }
    snprintf(name, sizeof(name), "%s_sum", d->name);
    metrics_open(&s->text, name, 0, NULL);
    metrics_value(&s->text, (double)d->us_sum / 1e6);
    snprintf(name, sizeof(name), "%s_count", d->name);
    metrics_open(&s->text, name, 0, NULL);
    metrics_count(&s->text, below);
}

bool scrape_turns(struct scrape *s)
{
    const struct stats *st = node_stats(s->node);
    write_durations(s, &(struct durations){ "ouro_turn_duration_seconds", "Duration of an event loop iteration",
                                            TURN_STEPS, turn_steps_us, st->longer_turns, st->turns, st->turn_us_sum });
    return false;
}

static void write_syncs(struct scrape *s)
{
    const struct io_syncs syncs = aof_syncs(node_aof(s->node));
    write_durations(s, &(struct durations){ "ouro_aof_fsync_duration_seconds", "Duration of an AOF fsync",
                                            IO_SYNC_STEPS, io_sync_steps_us, syncs.longer, syncs.n, syncs.us_sum });
}

static void write_event(struct scrape *s, const char *event, double times)
{
    scrape_put(
        s, (struct sample){ "ouro_events_total", COUNTER, "Events recorded in HISTORY EVENTS since startup", times },
        LABELS(LABEL("event", event)));
}

/* The last row of HISTORY. */
static void write_second(struct scrape *s, bool replica)
{
    const struct history_image *image = history_image(node_history(s->node));
    uint64_t next = image->head.next_second;
    const struct history_second *row = next ? image_second(image, next - 1) : NULL;
    if (!row)
        return;
    scrape_one(s, "ouro_expiry_late_seconds", GAUGE, "How long the oldest expired key has been waiting for deletion",
               (double)row->v[SERIES_EXPIRY_LATE]);
    if (!replica && row->v[SERIES_BACKLOG_WINDOW] > 0)
        scrape_one(s, "ouro_backlog_window_seconds", GAUGE,
                   "How long a replica can be disconnected without needing a full resync",
                   (double)row->v[SERIES_BACKLOG_WINDOW]);
    if (row->v[SERIES_DISK_FREE] > 0)
        scrape_one(s, "ouro_disk_free_bytes", GAUGE, "Free disk space in the data directory",
                   (double)row->v[SERIES_DISK_FREE]);
    if (row->v[SERIES_MEMORY_LIMIT_SHARE] > 0)
        scrape_one(s, "ouro_memory_limit_ratio", GAUGE,
                   "Memory usage as a fraction of the container limit or host memory",
                   (double)row->v[SERIES_MEMORY_LIMIT_SHARE]);
}

bool scrape_history(struct scrape *s)
{
    struct node *n = s->node;
    for (int i = 0; i < EVENT_KINDS; i++)
        write_event(s, event_info[i].name, (double)node_events(n)->times[i]);
    if (node_sentinel(n))
        return false;
    const struct replication *rep = node_replication(n);
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    write_second(s, v.replica);
    usec_t since = aof_unsynced_since(node_aof(n));
    if (aof_is_on(node_aof(n))) {
        scrape_one(s, "ouro_aof_unsynced_age_seconds", GAUGE, "Seconds of writes that would be lost in a power failure",
                   since ? (double)(clock_monotonic_us() - since) / 1e6 : 0);
        write_syncs(s);
    }
    if (v.replica)
        scrape_one(s, "ouro_stale_reads_refused_total", COUNTER, "Reads rejected because the data was stale",
                   (double)node_stats(n)->stale_reads);
    return false;
}
