/* The state of a session. Private to balance*.c. */
#pragma once

#include "cluster/balance/balance_survey.h"

enum balance_phase { PHASE_MEASURE, PHASE_PLAN, PHASE_FIND_KEY, PHASE_PREPARE, PHASE_MOVE, PHASE_RELEASE, PHASE_ENDED };

struct balance_session {
    enum balance_mode mode;
    enum balance_phase phase;
    uint64_t id;
    struct balance_config config;
    struct balance_status status;
    msec_t now, wall;
    msec_t next_at;  /* of the next round */
    msec_t asked_at; /* of the current round */
    msec_t hold_until;
    bool started;
    bool verifying; /* RUN has made its moves and measures the result */
    int retries;    /* consecutive rounds without a usable result */
    int key_rounds; /* rounds of PHASE_FIND_KEY */

    /* Automatic balancing starts after `patience` measurements call for it. */
    int confirmations, patience;
    msec_t ran_at;

    struct planner_plan plan;
    struct balance_node *plan_nodes;
    struct balance_order order; /* the current migration */
    int source, target;         /* in `plan_nodes` */
    uint64_t order_slots, order_bytes, orders;
    double throttle; /* the fraction of the rate limit that is in use */
    msec_t throttled_at;
    struct balance_survey survey;
};

/* balance_order.c */

enum order_result { ORDER_READY, ORDER_NONE_LEFT, ORDER_NO_MEMORY, ORDER_NODE_GONE };
/* Takes the next migration from the plan. It sets `source` and `target` unless none is left. */
enum order_result order_next(struct balance_session *);
/* Lowers the rate quickly while latency is raised, and restores it slowly. */
void order_throttle(struct balance_session *, bool congested);
