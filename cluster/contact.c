/* This node's contact with the others (see contact.h). */
#include "cluster/contact.h"

#include "cluster/machine.h"

bool cluster_recovers_from_stall(const struct cluster *c)
{
    const struct lease *l = &c->lease;
    if (!l->earning || !l->quiet || l->starting || l->minority || l->since != c->awake_since)
        return false;
    return c->awake_since - l->suspect_since < c->config.node_timeout_ms;
}

bool cluster_has_majority(const struct cluster *c)
{
    return c->confirmed;
}

/* A node whose process has exited is suspected long before the node timeout. */
bool cluster_is_cut_off(const struct cluster *c)
{
    unsigned heard = 0;
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        heard += node_votes(n) && (!node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) ||
                                   c->now - n->data_received < c->config.node_timeout_ms);
    }
    return c->lease.minority || (c->voters && heard < quorum(c));
}

bool cluster_is_linked_to_all(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n != c->me && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) &&
            !(n->to && n->to->answered && n->from && n->from->proved))
            return false;
    }
    return true;
}

/* A master that has failed cannot take its word back when the others meet this node again. */
bool cluster_is_forgotten(const struct cluster *c)
{
    if (!c->was_forgotten || c->me->n_slots)
        return false;
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n->has_forgotten_us && n->n_slots && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL))
            return true;
    }
    return false;
}

bool cluster_can_elect(const struct cluster *c, const struct cluster_node *master)
{
    unsigned available = 0;
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        available += n != master && node_votes(n) && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
    }
    return available >= quorum(c);
}

msec_t cluster_answered_at(const struct cluster_node *n)
{
    return n->data_received;
}

msec_t cluster_awake_since(const struct cluster *c)
{
    return c->awake_since;
}

bool cluster_node_has_exited(const struct cluster_node *n)
{
    return n->absent_at > n->data_received && !(n->to && n->to->up);
}

bool cluster_master_is_out_of_reach(const struct cluster *c)
{
    return c->me->master && (node_is(c->me->master, CLUSTER_NODE_FAIL) || fitness_master_is_cut_off(c));
}

bool cluster_has_copy_of_all(const struct cluster *c)
{
    if (!c->me->master || c->me->master->n_slots != CLUSTER_SLOTS)
        return false;
    if (!c->repl.synced || c->repl.is_catching_up)
        return false;
    if (cluster_next_move(c, 0) != CLUSTER_SLOTS || migration_running(c))
        return false; /* Some keys may be on another shard already. */
    return ownership_member_may_read_all(c);
}
