/* The HTTP endpoint (http-port): /metrics for Prometheus, /health for load balancers, / for people. It changes nothing.
 *
 * Its connections are no clients: they don't count for maxclients, and run only commands that read (http_reads.c). */
#pragma once

#include <stdbool.h>

#include "common/clock.h"

struct conn;
struct http;
struct node;

struct http *http_new(struct node *); /* clients/listeners.c opens the port */
void http_free(struct http *);

void *http_accept(struct http *, struct conn *); /* as `opened` of io_handler */
/* In each turn: answers requests, and does one step of a scrape. `busy`: a script runs, so the data can't be looked at.
 * Returns the monotonic time of the next turn that it needs. */
usec_t http_before_wait(struct http *, usec_t now, bool busy);
