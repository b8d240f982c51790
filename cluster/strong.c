/* What strong mode changes about failover and about reads on replicas. The protocol itself is in replication/.
 *
 * Votes and epochs decide which replica may try to become the master. Replication decides whether it does:
 *
 *     votes, or TAKEOVER --PROMOTE--> candidate --replication is a master--> take_over: the slots are claimed
 *                                         `--it has lost, or takes too long--> FOLLOW the old master again
 *
 * No guarantee depends on this order. It keeps a replica that has been removed from the shard from taking slots that it
 * could not serve. */
#include "cluster/machine.h"

void strong_update_flags(struct cluster *c)
{
    bool barred = c->config.replica_no_failover || (c->me->master && c->repl.strong.barred);
    c->me->flags = (uint16_t)((c->me->flags & ~CLUSTER_NODE_NOFAILOVER) | (barred ? CLUSTER_NODE_NOFAILOVER : 0));
}

/* Only one master of a shard can serve, and it need not be the one with the highest epoch. Slots that a sibling claims
 * may therefore come back, so that claim must not make this node delete their keys. */
bool strong_is_sibling(const struct cluster *c, const struct cluster_node *n)
{
    return c->repl.strong.on && same_shard(n, c->me);
}

void strong_verify_slots(struct cluster *c)
{
    if (!c->repl.strong.on || !c->me->master)
        return;
    c->slots_unverified_at = c->now;
    probe(c, c->me->master);
}

/* Another shard may already accept writes to a slot that is being handed over. The stream announces a migration to all
 * members before it moves anything. A replica that was disconnected may have missed a whole migration, so it first
 * waits for its master's slots on the bus. */
bool strong_replica_may_read(const struct cluster *c, unsigned slot)
{
    if (!c->repl.strong.on)
        return true;
    return !c->repl.strong.refuses && c->me->master->proved_at >= c->slots_unverified_at &&
           !bit_get(c->unclaimed, slot) && !bit_get(c->migrations.busy, slot) && !move_get(&c->migrating, slot);
}

/* Without an election, the promotion was ordered by TAKEOVER or REPLICATION FORCE. */
static void promoted(struct cluster *c, const struct cluster_repl *before)
{
    const struct election *e = &c->election;
    c->me->config_epoch = e->state == ELECTION_PROMOTING ? e->epoch : 0;
    if (!c->me->config_epoch)
        (void)epoch_bump(c);
    trace(c, CLUSTER_TRACE_NOTICE, "Strong mode has promoted this node. Taking over the slots.");
    cluster_jobs_history_renamed(c, before->id); /* replication was promoted first and already has a new ID */
    take_over(c);
}

/* A member of one shard must not be elected for the slots of another one. */
static void watch_shard(struct cluster *c, const struct cluster_repl *before)
{
    if (!c->repl.strong.on)
        return;
    bool has_left = c->repl.incarnation && (c->foreign_data || c->repl.incarnation == c->left_incarnation);
    if (c->me->master && !before->strong.on && has_left) {
        c->foreign_data = true; /* a start has restored the membership that this node was told to leave */
        c->left_incarnation = c->repl.incarnation;
        follow_master(c, false);
    } else if (!c->me->master || (c->repl.link_up && !before->link_up && !c->me->master->master)) {
        c->master_changed_shard = false; /* it is a master, or replication has accepted its master */
        c->left_incarnation = 0;
    }
    c->repl.strong.barred |= c->master_changed_shard;
}

void strong_step(struct cluster *c, const struct cluster_repl *before)
{
    const struct cluster_strong *s = &c->repl.strong;
    if (c->me->master && s->on && before->strong.replica && !s->replica)
        promoted(c, before);
    watch_shard(c, before);
    if (c->repl.link_up && !before->link_up)
        strong_verify_slots(c);
    bool concerns_all = s->on != before->strong.on || s->needs_successor != before->strong.needs_successor;
    for (size_t i = 0; i < c->n_nodes && (concerns_all || s->serves != before->strong.serves); i++)
        if (concerns_all || c->nodes[i]->master == c->me)
            witnesses_announce(c, c->nodes[i]);
    uint16_t flags = c->me->flags;
    strong_update_flags(c);
    if (c->me->flags != flags)
        broadcast_pong(c, NULL);
}
