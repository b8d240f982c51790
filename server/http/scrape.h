/* Builds the response of /metrics: INFO fields under the names that redis_exporter uses, and Ouro-specific metrics.
 *
 * The work is split into short steps, which run as background work (request/background.h). */
#pragma once

#include "common/buf.h"
#include "common/clock.h"

struct node;
struct scrape;

struct scrape *scrape_new(struct node *);
void scrape_free(struct scrape *);
/* Runs the next step. Returns false when the text is complete; the next call starts a new scrape. */
bool scrape_step(struct scrape *);
struct bytes scrape_text(const struct scrape *); /* borrowed until the next step */
void scrape_forget(struct scrape *);             /* frees the text */
/* Counts a response in ouro_http_requests_total. */
enum scrape_path {
    SCRAPE_OTHER,
    SCRAPE_METRICS,
    SCRAPE_HEALTH,
    SCRAPE_READS,
    SCRAPE_PAGE,
    SCRAPE_CLUSTER,
    SCRAPE_READY,
    SCRAPE_MASTER,
    SCRAPE_PATHS
};
void scrape_count(struct scrape *, enum scrape_path, int status);
