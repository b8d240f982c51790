/* The text of /metrics: what INFO says, under the names that redis_exporter gives it, and figures of our own.
 *
 * It is made in steps, one in each turn of the event loop, so that no client waits for it. */
#pragma once

#include "common/buf.h"
#include "common/clock.h"

struct node;
struct scrape;

struct scrape *scrape_new(struct node *);
void scrape_free(struct scrape *);
/* Does the next step; false: the text is whole, and the next call begins anew. */
bool scrape_step(struct scrape *);
struct bytes scrape_text(const struct scrape *); /* borrowed until the next step */
void scrape_forget(struct scrape *);             /* frees the text */
/* For ouro_http_requests_total. */
enum scrape_path { SCRAPE_OTHER, SCRAPE_METRICS, SCRAPE_HEALTH, SCRAPE_READS, SCRAPE_PAGE, SCRAPE_PATHS };
void scrape_count(struct scrape *, enum scrape_path, int status);
