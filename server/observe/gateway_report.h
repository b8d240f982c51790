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

struct gateway_field {
    const char *name; /* without the prefix */
    bool is_counter;
    size_t offset;
    const char *help;
};
extern const struct gateway_field gateway_fields[]; /* ends with a NULL name */
uint64_t gateway_field_value(const struct gateway_field *, const struct gateway_report *);

void info_gateway(struct node *, struct buf *);
