/* This node as a member of CLUSTER BALANCE: it reports its load and runs the migrations that the coordinator orders.
 * The decisions are in cluster/balance/balance_member.h. */
#pragma once

#include "cluster/balance/balance_member.h"

struct balance_local;
struct node;

struct balance_local *balance_local_new(struct node *);
void balance_local_free(struct balance_local *);
struct balance_member *balance_local_member(struct balance_local *);
/* Handles a request, and appends the encoded report. */
void balance_local_answer(struct balance_local *, const struct balance_request *, msec_t now, struct buf *ret_report);
void balance_local_cancel(struct balance_local *, msec_t now, msec_t hold_ms);
msec_t balance_local_turn(struct balance_local *, msec_t now); /* returns the time of the next call */
