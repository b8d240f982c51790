/* Repairs a shard that has two masters with slots, has no master, or has dropped slots in a failover.
 *
 * It gets two when a replica takes over without the last import, because it is forced to or because its master has
 * lost older data. The old master has the only copy of those slots. With a shard ID of its own, it no longer counts as
 * replaced, and can migrate them. */
#include "cluster/machine.h"

enum { SETTLE_MS = 2000 }; /* in addition to the time in which all nodes hear of a change */

static msec_t settle_time(const struct cluster *c)
{
    return 2 * c->config.node_timeout_ms + SETTLE_MS;
}

static bool is_split(const struct cluster *c)
{
    if (!c->me->n_slots || strong_standing(c) != STANDING_PLAIN || c->migrations.n_running || !has_lease(c))
        return false;
    for (size_t i = 0; i < c->n_nodes; i++) { /* A successor without slots may be about to follow this node. */
        const struct cluster_node *n = c->nodes[i];
        if (same_shard(n, c->me) && !n->n_slots && n->config_epoch > c->me->config_epoch &&
            !node_is(n, CLUSTER_NODE_REPLICA | CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL))
            return false;
    }
    const struct cluster_node *n = node_successor(c, c->me);
    return n && n->n_slots && !n->has_jobs && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
}

/* A replica can win an election after a sibling has taken all slots unheard, and a replaced master can restart
 * before it follows its successor. Returns the master that has the shard's slots, or NULL. */
static struct cluster_node *owner_of_shard(const struct cluster *c)
{
    if (c->me->master || c->me->n_slots || c->repl.strong.on || c->migrations.n_running || c->importing.n)
        return NULL;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (!n->n_slots || !same_shard(n, c->me) || node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL))
            continue;
        if (n->config_epoch < c->me->config_epoch || slots_any_of(c, n, c->departed) || slots_any_of(c, n, c->lost))
            return n;
    }
    return NULL;
}

/* Two masters without slots can each take the other for its successor. */
static void break_cycle(struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    if (!m || m->master != c->me || c->repl.strong.on) {
        c->cycle_since = 0;
    } else if (!c->cycle_since) {
        c->cycle_since = c->now;
    } else if (m->proved_at - c->cycle_since > c->config.node_timeout_ms + SETTLE_MS &&
               memcmp(c->me->name, m->name, CLUSTER_NAME) < 0) {
        trace(c, CLUSTER_TRACE_WARNING, "This node and %.40s are replicas of each other. Taking over.", m->name);
        become_master(c);
        (void)epoch_bump(c); /* After a restart as a replica, it no longer knows its own last epoch. */
        broadcast_pong(c, NULL);
    }
}

unsigned next_orphan(const struct cluster *c, unsigned from)
{
    for (unsigned w = from / 64; w < SLOT_WORDS; w++) {
        uint64_t orphans = bits_word(c->unclaimed, w) & ~bits_word(c->possession.lacking, w);
        for (; orphans; orphans &= orphans - 1) {
            unsigned s = w * 64 + (unsigned)__builtin_ctzll(orphans);
            if (s >= from && !slot_owner(c, s) && !move_get(&c->importing, s))
                return s;
        }
    }
    return CLUSTER_SLOTS;
}

bool may_reclaim_orphans(const struct cluster *c)
{
    return !c->me->master && !c->repl.strong.on && next_orphan(c, 0) < CLUSTER_SLOTS && !node_successor(c, c->me);
}

/* A silent master may own the slots, unless it has been replaced, and a job may be deciding about them. */
static bool masters_are_idle(const struct cluster *c, msec_t since)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n == c->me || !node_may_be_master(n) || (node_is(n, CLUSTER_NODE_FAIL) && node_successor(c, n)))
            continue;
        if (n->has_jobs || n->proved_at < since)
            return false;
    }
    return !c->migrations.n_running;
}

/* In a large cluster, gossip about a master replaces most PINGs to it, so its answer has to be requested. */
static void ask_masters(struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (n != c->me && node_may_be_master(n) && !n->n_probes && c->now - n->proved_at > SETTLE_MS)
            probe(c, n);
    }
}

static bool has_waited(const struct cluster *c, msec_t ms)
{
    return c->now - c->orphans_since > ms && masters_are_idle(c, c->orphans_since + ms);
}

/* A successor leaves out slots that its master did not claim, because they may have moved. If they have not, this
 * shard still has their only copy. Data files can also hold keys from before an export, so a node that has no other
 * evidence lets every other node go first. */
static void reclaim_orphans(struct cluster *c)
{
    c->has_orphans = may_reclaim_orphans(c);
    if (!c->has_orphans || !has_lease(c) || !masters_are_idle(c, 0)) {
        c->orphans_since = 0;
        return;
    }
    c->orphans_since = c->orphans_since ? c->orphans_since : c->now;
    bool sure_are_due = has_waited(c, settle_time(c)), all_are_due = has_waited(c, 3 * settle_time(c));
    unsigned first = CLUSTER_SLOTS;
    for (unsigned s = next_orphan(c, 0); sure_are_due && s < CLUSTER_SLOTS; s = next_orphan(c, s + 1)) {
        if (!all_are_due && bit_get(c->possession.doubtful, s))
            continue;
        first = s < first ? s : first;
        slot_assign(c, s, c->me);
    }
    if (first == CLUSTER_SLOTS)
        return ask_masters(c);
    trace(c, CLUSTER_TRACE_WARNING, "No master claims slots starting at %u, whose keys this node has. Taking them.",
          first);
    (void)epoch_bump(c);
    save_durable(c);
    broadcast_pong(c, NULL);
}

/* A failed master cannot end its jobs. If its successor has none, the slots that it did not claim have no owner, and
 * must neither count it as a voter nor keep its replicas from following the successor. */
static void vacate_abandoned_slots(struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes && c->slots_fail && !c->repl.strong.on; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (!node_is(n, CLUSTER_NODE_FAIL) || n->is_strong || !slots_any_of(c, n, c->unclaimed))
            continue;
        const struct cluster_node *next = node_successor(c, n);
        if (!next || (next == c->me ? c->migrations.n_running : next->has_jobs) ||
            (next == c->me ? c->now : next->proved_at) - max_ms(n->fail_at, n->answered_at) <= settle_time(c))
            continue;
        EACH_BIT(c->unclaimed, s)
        if (slot_owner(c, s) == n)
            slot_vacate(c, s);
    }
}

/* A successor may restart without its data, and then the keys of its slots exist only here. */
static void keep_keys_of_successor(struct cluster *c)
{
    const struct cluster_node *n = c->keep_lost_until && !c->repl.strong.on ? node_successor(c, c->me) : NULL;
    if (n && slots_any_of(c, n, c->lost))
        c->keep_lost_until = c->now + c->config.node_timeout_ms + SETTLE_MS;
}

static void separate(struct cluster *c)
{
    char shard[CLUSTER_NAME + 1];
    trace(c, CLUSTER_TRACE_WARNING,
          "Node %.40s has replaced this master but does not have %u of its slots. This node keeps them as a new "
          "shard; add a replica to it or migrate them.",
          node_successor(c, c->me)->name, c->me->n_slots);
    random_name(c, shard);
    node_set_shard(c, c->me, shard);
    possession_reset(c);
    save_durable(c);
    broadcast_pong(c, NULL);
}

/* If the replication guard kept such data, this node would be elected again and again without gaining a slot. */
static bool has_nothing_for(const struct cluster *c, const struct cluster_node *owner)
{
    for (unsigned w = 0; w < SLOT_WORDS; w++)
        if (slots_word(c, owner, w) & ~bits_word(c->possession.lacking, w))
            return false;
    return owner->serves && node_is_newer(c->me, owner) && next_orphan(c, 0) == CLUSTER_SLOTS;
}

void split_cron(struct cluster *c)
{
    keep_keys_of_successor(c);
    vacate_abandoned_slots(c);
    reclaim_orphans(c);
    break_cycle(c);
    struct cluster_node *owner = c->orphans_since ? NULL : owner_of_shard(c);
    if (!owner && !is_split(c)) {
        c->split_since = 0;
    } else if (!c->split_since) {
        c->split_since = c->now;
    } else if (c->now - c->split_since > settle_time(c)) {
        c->split_since = 0;
        if (owner && has_nothing_for(c, owner))
            become_replica_of(c, owner, true);
        else if (owner)
            follow_last_slots(c, owner);
        else
            separate(c);
    }
}
