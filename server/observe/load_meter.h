/* What this node has to do, measured once a second in cluster mode and told to the other nodes (CLUSTER LOAD). */
#pragma once

#include "common/clock.h"

struct node;

struct load_meter {
    usec_t at, cpu; /* when it was measured last, and the processor time of this thread until then */
};

void load_meter_cron(struct load_meter *, struct node *, usec_t now); /* ten times a second; monotonic */
