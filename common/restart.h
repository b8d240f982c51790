/* The rules for a master that has just restarted. A cluster applies them in cluster/data.c, and Sentinel in
 * sentinel/restart.c.
 *
 *  1. A replica that is loading or unreachable may have data that the master lacks, so the master waits for it.
 *  2. A replica that was in sync replaces a master that is still loading. */
#pragma once

#include <stdbool.h>

#include "common/clock.h"

/* Sentinel publishes these messages to a server's hello channel. They contain no commas, so other Sentinels skip them.
 * A replica that is loading sends the second one to its master with REPLCONF capa. */
#define RESTART_HOLD  "ouro:hold"   /* Reject data commands for RESTART_HOLD_MS. */
#define RESTART_SHARD "ouro:shard:" /* <shard ID>:<membership number>. This shard in strong mode exists already. */

enum {
    RESTART_HOLD_MS = 1000,
    RESTART_LOAD_MS = 250, /* A master that loads faster than this keeps its role. */
    RESTART_RECENT_MS = 60000, /* A failover that undoes a loss discards the master's writes of at most this long. */
};

/* Returns how long a master waits for a replica with more data to take over. `timeout` is cluster-node-timeout or
 * down-after-milliseconds. */
static inline msec_t restart_takeover_ms(msec_t timeout)
{
    return 2 * timeout + 5000;
}

/* Returns true if the master must still wait for a replica whose data is unknown. A load always ends, but an
 * unreachable replica may never return. An empty master has nothing to serve in the meantime, so it waits longer. */
static inline bool restart_awaits_replica(bool loading, bool master_is_empty, msec_t waited, msec_t timeout)
{
    enum { BRIEF_MS = 2000 }; /* as long as a Redis master waits after its start */
    msec_t brief = timeout < BRIEF_MS ? timeout : BRIEF_MS;
    return loading || waited < (master_is_empty ? restart_takeover_ms(timeout) : brief);
}
