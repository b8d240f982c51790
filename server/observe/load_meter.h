/* Measures this node's load once per second in cluster mode and passes it to the cluster bus (CLUSTER LOAD). */
#pragma once

#include "common/clock.h"

struct node;

struct load_meter {
    usec_t at, cpu; /* time of the last measurement, and this thread's CPU time then */
};

/* Call ten times per second. `now` is monotonic. */
void load_meter_cron(struct load_meter *, struct node *, usec_t now);
