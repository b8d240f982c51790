/* Finds the key or hash tag that causes most of one slot's load, for CLUSTER BALANCE. It costs nothing between
 * searches.
 *
 * For memory and key counts it scans the slot as background work. For CPU time and requests it watches commands for
 * 250 ms. */
#pragma once

#include "cluster/balance/balance_message.h"

struct node;
struct top_key;

struct top_key *top_key_new(struct node *);
void top_key_free(struct top_key *);
/* Returns the result of the last search for this slot and metric, and starts a search if there is no recent one.
 * A result is `found` only if one key or tag has at least half of the slot's load. */
struct balance_key top_key_ask(struct top_key *, unsigned slot, enum balance_metric, msec_t now);
/* Continues the search. Returns the monotonic time of the next call, or INT64_MAX. */
msec_t top_key_step(struct top_key *, msec_t now);
