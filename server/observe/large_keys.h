/* Finds the largest keys with a background scan, which only a query starts. The scan takes 2% of a CPU, and it is
 * not repeated before ten times its duration has passed. */
#pragma once

#include "server/request/hot_keys.h"

struct large_key {
    struct key_name name;
    const char *type;
    size_t bytes;
    uint64_t seen_in; /* the number of the last scan that saw it */
};

struct large_keys;
struct large_keys *large_keys_new(struct node *);
void large_keys_free(struct large_keys *);
void large_keys_cron(struct large_keys *);
bool large_keys_turn(struct large_keys *); /* continues a scan after the cron; true if it needs another iteration */
/* Returns the largest known keys of at least 64 KB, with their current sizes, and starts a scan if one is due. */
int large_keys_top(struct large_keys *, struct large_key ret_keys[static TOP_KEYS]);
double large_keys_progress(const struct large_keys *); /* 1 if a recent scan is complete, and otherwise less */
