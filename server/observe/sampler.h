/* Samples the series of series.h once per second. It reads only existing counters and never iterates over keys, clients
 * or slots. */
#pragma once

#include "common/clock.h"
#include "server/observe/series.h"

struct events;
struct node;
struct sampler;

struct sampler *sampler_new(struct node *);
void sampler_free(struct sampler *); /* NULL is fine */
/* Samples the interval since the last call; `now` is monotonic. Returns false the first time, when it has no
 * baseline. */
bool sampler_take(struct sampler *, usec_t now, float ret_v[SERIES_N]);
/* Records the events that the latest sample implies, such as the start of eviction or a long event loop iteration. */
void sampler_note(struct sampler *, struct events *, const float v[SERIES_N]);
