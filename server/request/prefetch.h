/* Prefetching for the request queue, so that the cache misses of pipelines and of many clients overlap. */
#pragma once

#include <stdint.h>

struct arena;
struct request;

/* Hashes the keys of a request whose command is known. dispatch_gather_short does it itself for a single key. */
void prefetch_hash_keys(struct arena *, struct request *);
/* Prefetches the keys of the first requests, as many as fit into one batch, and returns the number of these requests.
 * They should run before the next call. `n` must be positive. */
unsigned prefetch_batch(struct request *queue, unsigned n);
