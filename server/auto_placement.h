/* cluster-auto-placement: a replica takes over from its master if that lets the cluster survive the loss of a host or
 * zone again.
 *
 * There is no coordinator. All nodes compute the same next handover, and only the replica that it names acts. That
 * replica runs an ordinary CLUSTER FAILOVER, so views that differ can cause a needless handover but lose no write. */
#pragma once

#include "common/clock.h"

struct node;

struct auto_placement {
    msec_t check_at, chosen_since, retry_at;
    int attempts; /* including successful ones; reset after a quiet hour */
};

void auto_placement_cron(struct auto_placement *, struct node *, msec_t now); /* cluster mode only */
