/* Backpressure for publishers: requests that may publish wait while the cluster bus has a backlog. */
#pragma once

#include <stddef.h>

struct dispatch;
struct list;

/* Which requests wait. Each level includes the previous ones. */
enum publish_pressure {
    PRESSURE_NONE,
    PRESSURE_PUBLISHERS, /* those that may publish, if their client has had its share of this round */
    PRESSURE_SCRIPTS,    /* Any script counts as such a request, because one publishes without naming the command. */
    PRESSURE_NO_SHARES,  /* The backlog has kept growing even so. */
};

/* All clients together may publish `reserve` bytes in a round. The waiting clients resume when the pressure falls. */
void publishers_set_pressure(struct dispatch *, enum publish_pressure, size_t reserve);
void publishers_begin_round(struct dispatch *);        /* The links have made up for the previous one. */
void publishers_charge(struct dispatch *, size_t bytes); /* The running request has published a message. */

/* While this node may lack changes of other gateways' subscriptions, SPUBLISH waits in this queue. NULL ends that. */
void publishers_await_counts(struct dispatch *, struct list *queue);
