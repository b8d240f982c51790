/* What the files of the CLUSTER family share. */
#pragma once

#include "cluster/cluster.h"
#include "server/base/call.h"

const struct cluster *cluster_of(const struct call *); /* the machine; cluster mode only */
bool cluster_is_on(struct call *);                     /* else the error is replied */
bool arg_slot(struct call *, int i, int *ret_slot);    /* "ERR Invalid or out of range slot" */
/* A known node, or "ERR Unknown node x". */
const struct cluster_node *arg_node(struct call *, int i);

/* cluster_balance.c */
void cmd_cluster_balance(struct call *);
/* cluster_defaults.c */
void cmd_cluster_defaults(struct call *);
/* cluster_show.c */
void cmd_cluster_flushslot(struct call *);
void cmd_cluster_slots(struct call *);
void cmd_cluster_shards(struct call *);
void cmd_cluster_links(struct call *);
void cmd_cluster_shared(struct call *);       /* cluster_shared.c */
void cmd_cluster_transactions(struct call *); /* cluster_transactions.c */
void cmd_cluster_nodes(struct call *);
void cmd_cluster_view(struct call *);
void cmd_cluster_info(struct call *);
void cmd_cluster_replicas(struct call *);
/* cluster_scan.c */
void cmd_clusterscan(struct call *);
/* cluster_stats.c */
bool slot_is_ours(const struct cluster *, unsigned slot); /* this node, or its master, serves it */
void cmd_cluster_slot_stats(struct call *);
void cmd_cluster_slot_map(struct call *);
void put_field(struct call *, const char *field, int64_t value); /* a pair of a map */
void put_null(struct call *, const char *field);
/* cluster_migrate.c */
void cmd_cluster_migrateslots(struct call *);
void cmd_cluster_getslotmigrations(struct call *);
void cmd_cluster_cancelslotmigrations(struct call *);
void cmd_cluster_syncslots(struct call *);
/* cluster_load.c */
void cmd_cluster_load(struct call *);
/* cluster_explain.c */
void cmd_cluster_explain(struct call *);
