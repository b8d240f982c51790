/* Runs the sessions of CLUSTER BALANCE (cluster/balance/balance.h) and of cluster-auto-balance. Cluster mode only.
 *
 * A node has at most one session that coordinates, and one per metric that computes a plan to show. */
#pragma once

#include "cluster/balance/balance.h"
#include "common/list.h"

struct balancer;
struct node;

struct balancer *balancer_new(struct node *);
void balancer_free(struct balancer *);               /* after the loop has stopped */
usec_t balancer_turn(struct balancer *, usec_t now); /* returns the monotonic time of the next call */

/* The waits in this queue (clients/wait.h) are woken whenever a session starts moving slots or ends. */
struct list *balancer_waiters(struct balancer *);

/* Returns the finished preview for this metric if it started at or after `since` (monotonic ms) and has not expired.
 * Otherwise returns NULL, and starts one unless one is in progress. */
const struct balance_session *balancer_preview(struct balancer *, enum balance_metric, msec_t since);

/* Starts a manual run and returns its number, or 0 if this node is already coordinating one. */
uint64_t balancer_run(struct balancer *, enum balance_metric);
/* Returns false while it is not known whether the run can start. Then sets *ret_error, to NULL if it has started. */
bool balancer_run_outcome(const struct balancer *, uint64_t run, const char **ret_error);

/* CLUSTER BALANCE CANCEL: cancels the current session, and pauses automatic balancing for the cooldown. */
void balancer_cancel(struct balancer *);
struct balance_status balancer_status(struct balancer *);
/* Handles the request of another node's session. Returns false if it is malformed. */
bool balancer_answer(struct balancer *, struct bytes request, struct buf *ret_report);
