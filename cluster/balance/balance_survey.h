/* The coordinator's estimate of the load of every slot, built from the masters' reports. Private to balance*.c. */
#pragma once

#include "cluster/balance/balance.h"

struct balance_survey {
    struct planner_slot slots[CLUSTER_SLOTS];
    struct {
        uint64_t total;     /* the owner's running total at `sampled_at` */
        uint32_t counter;   /* hash of the node ID that `total` is from; 0: none */
        uint32_t shard;     /* hash of the owning shard's ID; 0: the balancer is moving the slot, or not known yet */
        msec_t stays_until; /* automatic balancing does not move the slot before this time */
    } history[CLUSTER_SLOTS];
    struct balance_node *nodes; /* the masters, as `owner` counts them */
    struct planner_node *limits;
    int nodes_n;
    int skipped;             /* one of the masters that are frozen, if `skip_reason` is not NULL */
    const char *skip_reason;
    bool by_snapshots; /* the other masters have only save points */
    int samples; /* measurements in the current average; the first one only sets the totals */
    msec_t sampled_at;
    double latest_ratio; /* the most loaded master over the mean, in the last measurement alone */
};

enum survey_result {
    SURVEY_OK,
    SURVEY_INCONSISTENT, /* a slot has no owner or two; the survey is unchanged */
    SURVEY_SLOTS_MOVED,  /* a slot has moved outside the balancer's plan */
};

struct survey_round {
    const struct balance_reply *replies;
    const struct balance_report *reports; /* one per reply; only those of required nodes are read */
    int n;
    msec_t now;
    enum balance_metric by;
    bool measures; /* false: updates owners and memory, but not the rates */
};

enum survey_result survey_update(struct balance_survey *, const struct survey_round *);
void survey_done(struct balance_survey *);
bool survey_is_rate(enum balance_metric);
int survey_find(const struct balance_survey *, const char *id); /* -1 if it is not a master */
/* Returns the load of the most loaded master minus the mean, and their ratio in *ret_ratio. */
double survey_excess(const struct balance_survey *, double *ret_ratio);
