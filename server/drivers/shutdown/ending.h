/* What a master waits for before it shuts down, for at most shutdown-timeout. With FAILOVER it first hands over to a
 * replica (handover.h). If it is still a master, it then pauses writes until its replicas have all of them. SHUTDOWN
 * ABORT cancels both. */
#pragma once

#include "server/clients/client.h"

struct ending;
struct ending *ending_new(struct node *);
void ending_free(struct ending *);
/* A shutdown was asked for (enum shutdown_flags). False: there is nothing to wait for. */
bool ending_begin(struct ending *, unsigned flags);
bool ending_waits(const struct ending *);
void ending_skip_handover(struct ending *);
/* Each turn: true once, when the wait is over; the flags are those it began with. */
bool ending_is_over(struct ending *, unsigned *ret_flags);
bool ending_abort(struct ending *);           /* false: none is under way */
void ending_hold(struct ending *, struct client *); /* the client of SHUTDOWN waits, too */
/* The server goes on: those who wait for its end get ending_error, and writes are served again. */
void ending_failed(struct ending *);
extern const char ending_error[];
msec_t ending_left_ms(const struct ending *); /* until it waits no longer; -1: it does not wait */
usec_t ending_deadline(const struct ending *); /* monotonic us */
