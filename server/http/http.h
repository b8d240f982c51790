/* The read-only HTTP endpoint (http-port): /metrics for Prometheus, /health for load balancers, and the web page at /.
 *
 * Its connections do not count toward maxclients and can run only read-only commands (http_reads.c). */
#pragma once

#include <stdbool.h>

#include "common/clock.h"

struct conn;
struct http;
struct node;

struct http *http_new(struct node *); /* clients/listeners.c opens the port */
void http_free(struct http *);

void *http_accept(struct http *, struct conn *); /* the `opened` callback of io_handler */
/* Call in each event loop iteration. Answers requests and runs one step of a scrape. `busy` means that a script is
 * running, so the data must not be read. Returns the monotonic time at which to call it again. */
usec_t http_before_wait(struct http *, usec_t now, bool busy);
