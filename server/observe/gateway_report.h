/* The state of the gateway on this node, for INFO, the metrics and DOCTOR. */
#pragma once

#include "cluster/gateway/tx.h"
#include "server/gateway/cross_shard_stats.h"
#include "server/gateway/gateway.h"
#include "server/gateway/program/program.h"

struct gateway_report {
    struct gateway_stats forwarding;
    struct tx_stats transactions;
    struct program_stats programs;
    uint64_t oldest_lock_ms;
    unsigned oldest_lock_coordinator; /* a slot of the shard that coordinates that transaction */
};

/* Returns false outside of cluster mode, and on a node that has no gateway port and shows no sign of another one. */
bool gateway_report_read(struct node *, struct gateway_report *ret_report);
