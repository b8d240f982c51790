/* Backpressure for publishers: requests that may publish wait while the cluster bus has a backlog. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

struct client;
struct command_entry;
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

/* Returns true if the request may count the subscribers of other gateways. The command may be NULL. */
bool publishers_may_count(struct client *, const struct command_entry *);
/* While this node may lack changes of those subscriptions, such requests wait in this queue. NULL ends that. */
void publishers_await_counts(struct dispatch *, struct list *queue);
/* Makes the client wait in that queue if its request must, and then returns true. */
bool publishers_hold_for_counts(struct dispatch *, struct client *, const struct command_entry *);
