/* The cluster machine's answers for struct tx_host. The server and the simulator share them. */
#pragma once

#include "cluster/cluster.h"
#include "cluster/gateway/tx.h"

static inline enum tx_location tx_cluster_locate(const struct cluster *c, unsigned slot, struct tx_peer *ret_remote)
{
    const struct cluster_node *owner = cluster_owner(c, slot);
    if (!owner || owner == cluster_myself(c))
        return owner ? TX_HERE : TX_UNREACHABLE;
    struct cluster_node_view v;
    cluster_view(c, owner, &v);
    memcpy(ret_remote->id, v.name, sizeof(ret_remote->id));
    return v.flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL | CLUSTER_NODE_NOADDR) ? TX_UNREACHABLE : TX_REMOTE;
}

static inline enum tx_service tx_cluster_service(const struct cluster *c, unsigned slot)
{
    if (cluster_serves(cluster_served(c), slot))
        return TX_SERVED;
    return cluster_migrating_to(c, slot) ? TX_MOVING_KEYS : TX_NOT_SERVED;
}
