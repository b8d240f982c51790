/* What strong mode changes about failover. The protocol itself is in replication/.
 *
 * Votes and epochs decide which replica may try to become the master. Replication decides whether it does:
 *
 *     votes, or TAKEOVER --PROMOTE--> candidate --replication is a master--> take_over: the slots are claimed
 *                                         `--it has lost, or takes too long--> FOLLOW the old master again
 *
 * No guarantee depends on this order. It keeps a replica that has been removed from the shard from taking slots that it
 * could not serve. */
#include "cluster/machine.h"

#define PATIENCE_MS 5000 /* for an ordinary failover, in addition to two node timeouts */

static bool has_foreign_master(const struct cluster *c)
{
    return c->repl.strong.on && (c->master_changed_shard || c->repl.strong.foreign_master);
}

enum node_standing own_standing(const struct cluster *c)
{
    return c->ownership.live ? ownership_standing(c) : strong_standing(c);
}

bool strong_bars_election(const struct cluster *c)
{
    return c->repl.strong.barred || has_foreign_master(c);
}

void strong_update_flags(struct cluster *c)
{
    bool barred = c->config.replica_no_failover || (c->me->master && strong_bars_election(c));
    c->me->flags = (uint16_t)((c->me->flags & ~CLUSTER_NODE_NOFAILOVER) | (barred ? CLUSTER_NODE_NOFAILOVER : 0));
}

/* Without an election, the promotion was ordered by TAKEOVER or REPLICATION FORCE. */
static void promoted(struct cluster *c, const struct cluster_repl *before)
{
    const struct election *e = &c->election;
    c->me->config_epoch = e->state == ELECTION_PROMOTING ? e->epoch : 0;
    if (!c->me->config_epoch)
        (void)epoch_bump(c);
    if (c->repl.record.n) /* Its master may have joined another shard meanwhile, whose successor this node is not. */
        node_set_shard(c, c->me, c->record.shard);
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
}

static bool serves_our_shard(const struct cluster *c, const struct cluster_node *n)
{
    return n->standing == STANDING_SETTLED && same_shard(n, c->me) &&
           !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
}

static bool has_serving_master(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++)
        if (serves_our_shard(c, c->nodes[i]))
            return true;
    return false;
}

/* A master whose process has ended loses its link long before it is marked as failed. */
const char *cluster_force_refusal(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (serves_our_shard(c, n) && n->to && n->to->up)
            return "Strong mode: another master is serving this shard, and its writes would be lost. To discard its "
                   "data, stop it first. If it has just failed, retry after cluster-node-timeout";
    }
    return NULL;
}

/* An election needs a master to replace, and a slot table that the voters agree with. After several faults, the last
 * member may have neither. It then takes over without votes, which the witnesses and the slot record make safe. */
static void take_over_if_abandoned(struct cluster *c)
{
    const struct cluster_strong *s = &c->repl.strong;
    bool able = c->me->master && c->repl.record.n && !s->barred && !c->config.replica_no_failover &&
                !c->repl.leaving && !c->foreign_data && (!has_foreign_master(c) || record_names_shard(c));
    bool has_master = c->repl.link_up && !s->refuses;
    if (!able || has_master || (c->repl.link_up && !c->me->master->master) || has_serving_master(c)) {
        c->take_over_at = 0;
        return;
    }
    if (c->take_over_at && (c->now < c->take_over_at || c->election.state == ELECTION_PROMOTING))
        return;
    unsigned reachable = c->take_over_at ? state_count(c) : 0;
    if (c->take_over_at && (reachable >= quorum(c) || !c->size)) { /* Without an owner of slots, nobody can vote. */
        trace(c, CLUSTER_TRACE_WARNING, "The shard has no master, and no election has succeeded. Taking over.");
        election_won(c, 0);
    }
    c->take_over_at = c->now + 2 * c->config.node_timeout_ms + PATIENCE_MS + (msec_t)prng_below(&c->rng, PATIENCE_MS);
}

/* This member has missed that its master moved to another shard, and its own shard has no slots left. */
static void join_shard_of_master(struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    if (!m || !has_foreign_master(c) || c->repl.link_up || !c->repl.record.n || c->foreign_data)
        return;
    record_check_superseded(c);
    if (record_has_slots(c) || m->standing != STANDING_SETTLED)
        return;
    cluster_jobs_demoted(c, false);
    c->migrating.n = c->importing.n = 0;
    c->foreign_data = true;
    c->left_incarnation = c->repl.incarnation;
    save_durable(c);
    follow_master(c, false);
}

static const struct cluster_node *any_sibling(struct cluster *c)
{
    const struct cluster_node *pick = NULL;
    uint64_t seen = 0;
    LIST_EACH(&c->me->master->replicas, r) {
        const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        if (n != c->me && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) && prng_below(&c->rng, ++seen) == 0)
            pick = n;
    }
    return pick;
}

/* A member may be unable to take over until it hears that this node has retired. Retirements are reported only in the
 * replication handshake, so while the master is down or cannot serve, this node contacts a sibling now and then. */
static void visit_siblings(struct cluster *c)
{
    enum { VISIT_MS = 1000 };
    const struct cluster_node *m = c->me->master;
    bool stranded = m && c->repl.strong.on && !c->repl.incarnation && !c->foreign_data &&
                    (node_is(m, CLUSTER_NODE_FAIL) || (m->needs_successor && (c->repl.link_up || c->visiting)));
    if (stranded && c->now < c->visit_at)
        return;
    bool is_due = stranded && c->visit_at && !c->visiting && (!c->repl.link_up || m->needs_successor);
    const struct cluster_node *n = is_due ? any_sibling(c) : NULL;
    if (n)
        (void)follow_node(c, n);
    else if (c->visiting && m)
        follow_master(c, false);
    c->visiting = n != NULL;
    c->visit_at = !stranded ? 0 : c->now + (n ? VISIT_MS : 2 * c->config.node_timeout_ms + PATIENCE_MS);
}

/* A master that restarted before it had saved its promotion waits to be promoted again. The witnesses still decide. */
static void repeat_promotion(struct cluster *c)
{
    if (!c->repl.strong.needs_successor || !c->repl.incarnation || !c->lease.starting ||
        c->now - c->lease.since < PATIENCE_MS)
        return;
    LIST_EACH(&c->me->replicas, r)
        if (!node_is(LIST_ITEM(r, struct cluster_node, in_master), CLUSTER_NODE_NOFAILOVER | CLUSTER_NODE_FAIL))
            return;
    if (state_count(c) >= quorum(c))
        act(c, CLUSTER_PROMOTE)->promote.handover = false;
}

void strong_cron(struct cluster *c)
{
    if (!c->ownership.live) {
        join_shard_of_master(c);
        take_over_if_abandoned(c);
        repeat_promotion(c);
    }
    visit_siblings(c);
}

/* nodes.conf names the shard, so a node cannot forget it without losing its node ID and its slots too. Of the
 * membership number, only the upper half matters, which REPLICATION FORCE raises. */
static void remember_shard(struct cluster *c, const struct cluster_repl *before)
{
    struct cluster_strong_shard now = c->repl.strong_shard;
    if (c->repl.strong.starting || (now.id == c->strong_shard.id && now.number >> 32 <= c->strong_shard.number >> 32))
        return;
    if (c->repl.strong.on && !before->strong.on && !now.id) {
        act(c, CLUSTER_SHARD_EXISTS)->strong_shard = c->strong_shard;
        return;
    }
    c->strong_shard = now;
    save_durable(c);
}

/* A master that serves is followed only while this node refuses commands (strong_heard), which an election may end. */
static void ask_other_masters(struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (n != c->me && !n->master && same_shard(n, c->me) && n->to && n->to->up)
            probe(c, n);
    }
}

void strong_step(struct cluster *c, const struct cluster_repl *before)
{
    const struct cluster_strong *s = &c->repl.strong;
    remember_shard(c, before);
    (c->ownership.live ? ownership_watch_replication : record_step)(c, before);
    if (c->me->master && s->on && before->strong.replica && !s->replica)
        promoted(c, before);
    watch_shard(c, before);
    if (!c->me->master && s->refuses && !before->strong.refuses && !c->ownership.live)
        ask_other_masters(c);
    bool concerns_all = s->on != before->strong.on || s->needs_successor != before->strong.needs_successor;
    for (size_t i = 0; i < c->n_nodes && (concerns_all || s->serves != before->strong.serves); i++)
        if (concerns_all || c->nodes[i]->master == c->me)
            witnesses_announce(c, c->nodes[i]);
    uint16_t flags = c->me->flags;
    strong_update_flags(c);
    if (c->me->flags != flags)
        broadcast_pong(c, NULL);
}
