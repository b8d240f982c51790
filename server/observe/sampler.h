/* The row of a second: what all parts say of themselves, reckoned as series.h wants it. Reads figures that are there
 * anyway and walks over no keys, clients or slots. */
#pragma once

#include "common/clock.h"
#include "server/observe/series.h"

struct events;
struct node;
struct sampler;

struct sampler *sampler_new(struct node *);
void sampler_free(struct sampler *); /* NULL is fine */
/* Since the last time; monotonic us. False: it was the first time, there is nothing to compare with. */
bool sampler_take(struct sampler *, usec_t now, float ret_v[SERIES_N]);
/* Notes what follows from the row that was taken last: eviction begins, a turn was long, ... */
void sampler_note(struct sampler *, struct events *, const float v[SERIES_N]);
