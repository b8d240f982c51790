/* I/O threads, as the rest of the loop sees them. A saturated loop lends busy clients to lanes (lane.h). With a single
 * thread, io->lanes is NULL and none of this runs.
 *
 *     at home --> CONN_LEAVING --> CONN_AWAY --> recalled or stuck --> back --> at home
 *
 * While a connection is leaving, the backend ends its receive. It is back until the backend has attended to it. In all
 * three states it has a visit, and c->lane is not 0. */
#pragma once

#include "server/loop/loop.h"

/* The value of c->calm after something that a lane handles badly. The client then stays at home for 64 events. */
#define LANES_UNSETTLED (-48)

/* lanes.c */
void lanes_resize(struct io *); /* after a change of io->receive_limit */
void lanes_stop(struct io *);   /* Afterward, no other thread touches a connection or its output. */
void lanes_free(struct io *);   /* after the connections */
void lanes_forked(struct io *);
usec_t lanes_before_wait(struct io *, usec_t timeout); /* hands over the orders, and returns the timeout to use */
void lanes_after_wait(struct io *);                    /* may free io->lanes */
void lanes_collect(struct io *);
void lanes_executed(struct io *);
bool lanes_may_send(const struct io *); /* in this iteration */

/* visits.c */
bool visit_attend(struct conn *); /* for any connection; returns false if the backend must attend to it */
/* These need a connection that is lent to a lane. */
void visit_recall(struct conn *); /* may be repeated */
bool visit_is_ending(const struct conn *);
void visit_hold_replies(struct conn *); /* It has become a replica, so no client gets a reply until it is back. */
/* These need one that has a visit. */
size_t visit_delayed_bytes(const struct conn *); /* the output that waits only because the connection was lent */
void visit_end(struct conn *);
