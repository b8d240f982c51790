/* Checks the rules of elections and slot ownership around each step of the cluster machines of a run. */
#pragma once

#include "tests/sim/bus_node.h"

enum promotion { PROMOTED_BY_FAILURE, PROMOTED_BY_FAILOVER, PROMOTED_BY_FORCE, PROMOTED_WITHOUT_SLOTS };

/* Is told that `node` takes the place of `master`, before the actions of that step are performed. */
struct promotion_observer {
    void (*promoted)(void *ctx, int node, int master, enum promotion);
    void *ctx;
};

struct cluster_checks *cluster_checks_new(const struct crew *, struct promotion_observer);
void cluster_checks_free(struct cluster_checks *);
bool cluster_checks_is_barred(const struct crew *, int node); /* from automatic elections, because of a migration */

/* Calls cluster_step for the machine of `node`, and compares its state before and after. */
void cluster_checks_step(struct cluster_checks *, int node, struct cluster *, const struct cluster_event *,
                         struct cluster_actions *);
void cluster_checks_unsaved(struct cluster_checks *, int node); /* it died before a save, and before announcing it */
uint64_t cluster_checks_witness(const struct crew *, int node); /* its witness ID */
void cluster_checks_sent(struct cluster_checks *, int from, int to, struct bytes frame);
/* When the node last started a planned failover because its master could not serve, or 0. */
msec_t cluster_checks_handover_at(const struct cluster_checks *, int node);
bool cluster_checks_is_unfit(const struct crew *, int node); /* It is a master that says that it cannot serve. */
