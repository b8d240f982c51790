/* Decides how many clients the loop lends to which lane, and when it takes them back. It does no I/O and reads no
 * clock, so the unit tests can simulate it.
 *
 * The loop keeps as many clients as it has time for. Sockets are most of its work, so handing all of them to one lane
 * would gain nothing. No thread spins, so CPU time measures load. A loop that lacks a CPU therefore does not look
 * saturated, and lends nothing. */
#pragma once

#include <stdbool.h>

enum {
    LENDING_PERIOD_US = 20 * 1000,
    LENDING_ACTIVE_MIN = 8, /* Fewer clients wait for their replies most of the time, so a lane only delays them. */
    LENDING_LANES_MAX = 127,
};

/* What one thread did in the last period. */
struct thread_load {
    int percent;     /* of one CPU */
    unsigned active; /* clients */
    unsigned reads;
    unsigned room; /* of a lane: how many more clients it can take, whether or not it has started */
};

struct lending_period {
    struct thread_load loop;
    unsigned turns; /* iterations of the loop */
    const struct thread_load *lanes;
    unsigned n_lanes;
};

enum lending_move { LENDING_STAY, LENDING_LEND, LENDING_RECALL, LENDING_RECALL_ALL };
struct lending_step {
    enum lending_move move;
    unsigned lane, clients; /* The clients are the next active ones. */
};

/* It starts zeroed. */
struct lending {
    unsigned saturated, wanted; /* periods in a row with a saturated loop, and with a reason for a recall */
    unsigned recalled_from;     /* the lane of the last recall */
    unsigned since_recall;      /* counts down the periods in which lending to that lane undoes it */
    unsigned regrets;           /* Each one doubles the wait before a recall. */
};

struct lending_step lending_decide(struct lending *, const struct lending_period *);

/* Estimates the used share of the capacity of all threads, in percent. The node is full if its threads are saturated
 * together, or if the work that the loop cannot lend saturates it. `kernel_percent` is the share of the loop's CPU time
 * that it spends in system calls, which stands for the socket work while no lane shows what that costs. */
int lending_utilization(const struct lending_period *, int kernel_percent);
