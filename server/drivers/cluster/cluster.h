/* The cluster as the rest of the server sees it. The machine of cluster/ decides; this is its arms and ears: actions to
 * verbs of io.h and of the node, what is heard to events (docs/architecture.md, State machines). */
#pragma once

#include "cluster/cluster.h"
#include "server/base/call.h"
#include "server/clients/client.h"

struct cluster_driver;
struct node_defaults;

/* Locks and reads nodes.conf, makes the machine, listens on the bus. 0, or -errno, logged. */
int cluster_driver_new(struct node *, struct cluster_driver **ret_driver);
void cluster_driver_free(struct cluster_driver *);
const struct cluster *cluster_driver_machine(const struct cluster_driver *);
void cluster_driver_configured(struct cluster_driver *); /* directives changed */
/* Called once, when the data is in memory. `past` is the replication history in the data files. */
void cluster_driver_loaded(struct cluster_driver *, struct bytes past);
/* Call it when the gateway rejects REPLICAOF. A converted server that has not joined a cluster stops serving if that
 * command comes from a Sentinel. */
void cluster_driver_check_replicaof(struct cluster_driver *, const struct call *);

/* ---- the turn ---- */
/* Before anything is executed: the machine hears of the time, so that it notices when some was lost. */
void cluster_driver_after_wait(struct cluster_driver *);
usec_t cluster_driver_before_wait(struct cluster_driver *); /* monotonic us of the next need */
void cluster_driver_replication_changed(struct cluster_driver *); /* if that cannot wait for the next iteration */

/* ---- the bus ---- */
void *cluster_driver_accept(struct cluster_driver *, struct conn *);
/* Whether one more connection fits into maxclients, which counts the links of the bus, too: as in Redis. A link that no
 * known node uses is closed to make room. */
bool cluster_driver_has_room(struct cluster_driver *, uint64_t clients);
struct bus_figures {
    uint64_t connections;
    size_t memory; /* bytes */
};
struct bus_figures cluster_driver_figures(const struct cluster_driver *);
size_t cluster_driver_message_memory(const struct cluster_driver *); /* of Pub/Sub messages to and from other nodes */
void cluster_driver_stop(struct cluster_driver *); /* This iteration is the last, so no message may wait any longer. */
/* Of one link: bytes of output waiting, room for them. */
void cluster_driver_link(const struct cluster_driver *, cluster_link_id, size_t *ret_used, size_t *ret_allocated);
bool cluster_driver_is_unheard(const struct cluster_driver *, cluster_link_id); /* see conn_delivery */
/* Sends a message of the shared table, which bypasses the cluster machine. Returns false if the link is gone. */
bool cluster_driver_send_shared(struct cluster_driver *, cluster_link_id, struct bytes);
void cluster_driver_kill_link(struct cluster_driver *, cluster_link_id); /* DEBUG CLUSTERLINK KILL */

void cluster_driver_measured(struct cluster_driver *, const struct cluster_figures *); /* of this node; it tells them */
void cluster_driver_watch_load(struct cluster_driver *); /* asks the other nodes for fresh metrics within a second */
/* Returns the cached reply of CLUSTER SLOTS, which the caller fills if it is empty. The machine changes only during a
 * step, and every step empties the cache, so the reply cannot be out of date. */
struct writer_buf *cluster_driver_slots_reply(struct cluster_driver *, int resp, bool tls);

/* ---- commands ---- */
/* Gives it to the machine and writes its answer. */
void cluster_driver_command(struct cluster_driver *, struct call *, struct cluster_command *);
void cluster_driver_set_defaults(struct cluster_driver *, struct call *, unsigned record); /* likewise */
const struct node_defaults *cluster_driver_defaults(const struct cluster_driver *);
/* For REPLICATION FORCE. Returns true if the command waits for the other nodes of the shard, and will run again. */
bool cluster_driver_awaits_shard(struct cluster_driver *, struct call *);
/* Runs CLUSTER SETSLOT STABLE right after the current step of the machine. */
void cluster_driver_close_slot(struct cluster_driver *, unsigned slot);
void cluster_driver_fail_over(struct cluster_driver *); /* likewise for CLUSTER FAILOVER */
/* Returns false if the machine answers with an error. The answer is appended to `ret_reply` unless it is NULL. */
bool cluster_driver_migration(struct cluster_driver *, const struct migration_event *, struct buf *ret_reply);
void cluster_driver_published(struct cluster_driver *, struct bytes channel, struct bytes message, bool sharded);
void cluster_driver_send_barrier(struct cluster_driver *, const char *receiver, struct bytes); /* see contact.h */
void cluster_driver_nominate(struct cluster_driver *, const struct cluster_node *successor); /* see CLUSTER_NOMINATED */
void cluster_driver_drop_packets(struct cluster_driver *, int message_type); /* DEBUG DROP-CLUSTER-PACKET-FILTER */
void cluster_driver_close_on_drop(struct cluster_driver *, bool); /* DEBUG CLOSE-CLUSTER-LINK-ON-PACKET-DROP */
