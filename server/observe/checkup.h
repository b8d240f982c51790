/* This node's input to the health verdict (cluster/health.h): its own symptoms, and those that the other nodes have
 * sent on the cluster bus. Outside of a cluster, the verdict covers only this server. */
#pragma once

#include "cluster/cluster.h"
#include "cluster/health.h"

struct node;

/* It is valid until the next step of the cluster. */
struct checkup {
    struct health_verdict verdict;
    struct health_node *nodes;       /* ordered by ID, so that all nodes reach the same verdict */
    struct cluster_node_view *views; /* in the same order; NULL outside of a cluster */
    int n, myself;
    int unchecked; /* other nodes that are reachable but send no symptoms */
};

unsigned checkup_symptoms(struct node *); /* enum health_symptom */
uint16_t checkup_min_replicas(struct node *); /* min-replicas-to-write, or 0 if it has no effect */
void checkup_init(struct checkup *, struct node *);
void checkup_done(struct checkup *);
/* A node with cluster-voter only is a master without replicas, but it has no data for them to protect. */
bool checkup_only_votes(struct node *);
