/* What the files of scrape.h share. */
#pragma once

#include "common/metrics.h"
#include "server/http/scrape.h"
#include "server/observe/heavy_slots.h"

#define SCRAPE_STATUSES 16

struct scrape {
    struct node *node;
    struct buf text, info; /* info: a section of INFO */
    unsigned step;
    int family, item; /* where each_item goes on */
    bool headed;      /* the family has a sample already */
    struct slot_ranking by_time, by_memory;
    unsigned slots_with_keys;
    usec_t spent, spent_before; /* by the steps of this text, and of the one before */
    struct {
        int status;
        uint64_t n[SCRAPE_PATHS];
    } requests[SCRAPE_STATUSES];
};

struct family {
    const char *name, *type, *help;
};
/* A sample of a family without others. */
void scrape_one(struct scrape *, const char *name, const char *type, const char *help, double);
/* Opens a sample of several; the first one writes the head of the family. metrics_value or metrics_count follows. */
void scrape_open(struct scrape *, const struct family *, int n, const struct metrics_label *);
/* Some items of some families, in order, each in its turn. False: that was the last. */
typedef void scrape_item_fn(struct scrape *, int family, int item);
bool scrape_each(struct scrape *, int families, int items, scrape_item_fn *);

#define COUNTER "counter"
#define GAUGE   "gauge"

/* A line of INFO or CLUSTER INFO as a metric. */
struct scrape_row {
    const char *field, *name, *type, *help;
    double scale;   /* 0: the number stays as it is */
    bool of_master; /* labelled with the master's address */
};
const struct scrape_row *scrape_row(struct bytes field); /* NULL: there is no metric for it */

/* Steps: false when they are done. scrape_commands.c */
typedef bool scrape_step_fn(struct scrape *);
scrape_step_fn scrape_commands, scrape_percentiles, scrape_histograms;
scrape_step_fn scrape_sentinel; /* scrape_sentinel.c */
/* scrape_own.c: figures that only Ouro has */
scrape_step_fn scrape_own, scrape_replicas, scrape_libraries, scrape_requests, scrape_findings;
scrape_step_fn scrape_turns, scrape_watched; /* scrape_watch.c */
/* scrape_slots.c, in this order */
scrape_step_fn scrape_look_at_slots, scrape_heavy_slots, scrape_slots;
