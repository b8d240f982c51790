/* A simulated Sentinel: the machine of sentinel/, a driver for it, and its configuration file. It monitors one master.
 *
 * The file holds what the machine last asked to save, so a restart loses everything else. The rules of votes and
 * configuration epochs are checked across all Sentinels of a council and across their restarts. */
#pragma once

#include "common/buf.h"
#include "tests/sim/world.h"

struct council {
    struct world *w;
    int size;
    struct buf votes, configurations, forced_epochs;
    bool split_by_force; /* two configurations have the same epoch, because SENTINEL FAILOVER asks for no votes */
};

struct sentinel_node;

void council_init(struct council *, struct world *);
void council_done(struct council *);

/* `name` is its IP address, and its port is its host number plus 1. `file` holds its first configuration
 * lines, each without the word "sentinel". */
struct sentinel_node *sentinel_node_new(struct council *, const char *name, struct bytes file, msec_t skew_ms);
void sentinel_node_free(struct sentinel_node *);
int sentinel_node_host(const struct sentinel_node *);

/* Queries and commands for a Sentinel that is up. */
int sentinel_node_master(const struct sentinel_node *); /* the host that it tells clients */
bool sentinel_node_knows(const struct sentinel_node *, int replicas, int sentinels);
bool sentinel_node_disowns(const struct sentinel_node *, int host); /* it has reported +unrelated-slave for it */
uint64_t sentinel_node_witness(const struct sentinel_node *); /* its witness ID */
bool sentinel_node_is_idle(const struct sentinel_node *); /* no failover is in progress */
void sentinel_node_failover(struct sentinel_node *, bool coordinated);
bool sentinel_node_saw_shard(const struct sentinel_node *); /* in any of its processes */
