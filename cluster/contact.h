/* What a gateway needs to know about this node's contact with the others. */
#pragma once

#include "cluster/cluster.h"

/* Whether this node has loaded its data and reaches a majority of the voters. A master must also hold its lease. */
bool cluster_has_majority(const struct cluster *);
bool cluster_is_cut_off(const struct cluster *); /* No majority of the voters has answered for a node timeout. */
/* Whether the links to and from every node that is not suspected can carry messages. */
bool cluster_is_linked_to_all(const struct cluster *);
/* Whether this node has no slots, and a master with slots has said that it has forgotten this node. */
bool cluster_is_forgotten(const struct cluster *);
/* Whether the reachable voters other than this master are a majority, which its successor needs. */
bool cluster_can_elect(const struct cluster *, const struct cluster_node *master);
msec_t cluster_answered_at(const struct cluster_node *); /* when it last answered on the bus, or 0 */
msec_t cluster_awake_since(const struct cluster *);      /* when this process last resumed after a stall, or 0 */
/* Whether this master holds its clients' commands after a stall that was too short to count as a failure. */
bool cluster_recovers_from_stall(const struct cluster *);
bool cluster_node_has_exited(const struct cluster_node *); /* Its host has refused the latest connection. */
void cluster_list_absent(const struct cluster *, struct buf *); /* the addresses of this shard's unreachable nodes */
/* How many times this node has found that messages of PUBLISH did not reach it. It grows before a later message of the
 * same sender is delivered. */
uint64_t cluster_message_gaps(const struct cluster *);
/* Whether another node has published messages that have not arrived. They either arrive or become a gap. */
bool cluster_awaits_messages(const struct cluster *);
const char *cluster_message_sender(const struct cluster_action *); /* of CLUSTER_PUBLISH; a node ID */
/* A shard message on the channel with this prefix and a node's ID is sent only to that node, whatever its shard. It
 * travels in order with the messages of PUBLISH. Other servers deliver it to no subscriber. */
#define CLUSTER_BARRIER_PREFIX "\001ouro-barrier:"
const char *cluster_barrier_receiver(struct bytes channel); /* CLUSTER_NAME bytes, or NULL for any other channel */
/* Whether this replica's master has failed or reports that it is cut off, so that a running full sync may never end. */
bool cluster_master_is_out_of_reach(const struct cluster *);
/* Whether this replica may answer reads of any slot from its own data. That includes the time of an election. */
bool cluster_has_copy_of_all(const struct cluster *);
