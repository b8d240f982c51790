/* Who may change the slots of a shard in strong mode.
 *
 * A replaced master can have the highest config epoch, so an epoch proves nothing. A master is *settled* while it holds
 * a lease and its shard has committed its slot record (strong_record.c). Only a settled master grants slots, completes
 * an import or leaves its shard, and only the answers of a settled master take slots from another shard. */
#include "cluster/machine.h"

/* Strong mode guarantees nothing until the shard has been founded, and the master may be serving meanwhile. */
static bool applies(const struct cluster *c)
{
    const struct cluster_strong *s = &c->repl.strong;
    return s->starting || (s->on && (s->refuses || c->repl.incarnation));
}

enum node_standing strong_standing(const struct cluster *c)
{
    if (!applies(c))
        return STANDING_PLAIN;
    bool settled = record_is_adopted(c) && c->repl.strong.committed && c->repl.leased && !record_is_pending(c);
    return settled ? STANDING_SETTLED : STANDING_UNSETTLED;
}

bool strong_is_unsettled(const struct cluster *c)
{
    return strong_standing(c) == STANDING_UNSETTLED;
}

bool strong_may_delete(const struct cluster *c)
{
    return !applies(c) || (record_is_adopted(c) && c->repl.strong.has_committed);
}

/* The master can't settle without its members, so they leave after it. */
bool strong_binds_to_shard(const struct cluster *c)
{
    const struct cluster_node *master = c->me->master;
    if (!master)
        return strong_is_unsettled(c) || c->now < c->record.stays_until;
    bool master_stays = c->repl.record.n && !master->master && !node_is(master, CLUSTER_NODE_FAIL);
    return c->repl.strong.starting || record_has_slots(c) || master_stays;
}

/* ---- claims of other shards ---- */

static bool is_leaving(const struct cluster *c, unsigned slot)
{
    return bit_get(c->migrations.withheld, slot) || move_get(&c->migrating, slot);
}

/* An answer to an older PING may be from before the slot came here. */
static bool is_credible(const struct cluster *c, const struct cluster_node *n)
{
    return n->standing != STANDING_UNSETTLED && n->proved_at >= c->record.gained_at && !c->record.hearsay;
}

/* A master never hears of a successor that has given all slots away and left the shard. If it kept its slots,
 * REPLICATION FORCE would take them from a new owner that is unreachable at that time. */
static bool has_long_stopped(const struct cluster *c)
{
    enum { SUCCESSOR_MS = 2000 };
    return c->record.stopped_since && c->now - c->record.stopped_since > c->config.node_timeout_ms + SUCCESSOR_MS;
}

enum claim_verdict strong_judge_claim(const struct cluster *c, unsigned slot, const struct cluster_node *sender)
{
    if (!record_is_adopted(c) || same_shard(sender, c->me))
        return CLAIM_BY_EPOCH;
    if (!is_credible(c, sender))
        return CLAIM_REFUSED;
    if (!is_leaving(c, slot) && sender->standing == STANDING_SETTLED && survey_is_running(c))
        return CLAIM_OVERRULES;
    if (!is_leaving(c, slot) && sender->standing == STANDING_SETTLED && has_long_stopped(c))
        return CLAIM_CONFLICTS;
    if (!is_leaving(c, slot))
        return c->repl.strong.committed && c->repl.leased ? CLAIM_CONFLICTS : CLAIM_REFUSED;
    return sender->standing == STANDING_SETTLED ? CLAIM_ACCEPTED : CLAIM_BY_EPOCH;
}

/* Other nodes follow the highest epoch, so the owner has to outbid a claim that it refuses. It also outbids a
 * sibling that has failed, which can neither serve the slots nor resolve a collision of epochs. */
void strong_defend(struct cluster *c, const struct cluster_node *rival, uint64_t epoch, const uint8_t *slots)
{
    bool may_succeed_us = same_shard(rival, c->me) && !node_is(rival, CLUSTER_NODE_FAIL);
    if (epoch < c->me->config_epoch || may_succeed_us || strong_standing(c) != STANDING_SETTLED)
        return;
    EACH_BIT(slots, s)
    {
        if (slot_owner(c, s) != c->me || is_leaving(c, s))
            continue;
        if (epoch >= c->current_epoch)
            c->current_epoch = epoch + 1; /* so that the bump also breaks a tie */
        (void)epoch_bump(c);
        broadcast_pong(c, NULL);
        return;
    }
}

/* ---- answers to PINGs ---- */

enum node_standing strong_standing_in(const struct frame *f)
{
    size_t at = 0;
    struct wire_ext x;
    while (wire_ext_find(f->ext, WIRE_EXT_STANDING, &at, &x))
        if (x.text.n)
            return x.text.p[0] & WIRE_SETTLED ? STANDING_SETTLED : STANDING_UNSETTLED;
    return STANDING_PLAIN;
}

/* A master that is founding a shard serves commands, but without slots it has nothing to lose. */
static bool needs_master(const struct cluster *c)
{
    const struct cluster_strong *s = &c->repl.strong;
    bool is_idle_founder = s->on && !c->me->master && !c->repl.incarnation && !c->me->n_slots &&
                           !c->migrations.n_running && !c->importing.n;
    return (s->refuses || is_idle_founder) && !s->candidate;
}

/* No conflict between claims shows a node its shard's master if all of its own slots have moved on. */
void strong_heard(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    const struct cluster_node *master = c->me->master;
    n->disputes = survey_is_running(c) && !f->master && slots_any_of(c, c->me, f->slots);
    if (n->standing != STANDING_SETTLED || !needs_master(c) || !same_shard(n, c->me))
        return;
    if (n == master || (master && !master->master && same_shard(master, n) && n->config_epoch < master->config_epoch))
        return;
    trace(c, CLUSTER_TRACE_NOTICE, "Configuration change detected. Reconfiguring myself as a replica of %.40s",
          n->name);
    become_replica_of(c, n, false);
}

/* ---- each step ---- */

void strong_slots_step(struct cluster *c)
{
    struct slot_record *r = &c->record;
    /* A successor may have returned an imported slot, so this node must stop insisting on it against its source. */
    if (c->arrived.n && record_is_adopted(c) &&
        (c->repl.strong.needs_successor || survey_is_running(c) || has_long_stopped(c))) {
        c->arrived.n = 0;
        c->slots_version++;
    }
    survey_step(c);
    record_publish(c);
    /* A demotion does not restart this time, because two dropped members can keep replacing each other. */
    if (c->repl.leased || c->now - c->heard_at > c->config.node_timeout_ms)
        r->stopped_since = 0;
    else if (r->stopped_since <= c->awake_since)
        r->stopped_since = c->me->master ? 0 : c->now;
    if (!r->heir[0] || strong_is_unsettled(c) || c->now < r->stays_until)
        return;
    struct cluster_node *heir = node_find(c, r->heir);
    r->heir[0] = '\0';
    if (heir && !heir->master && !c->me->master && !c->me->n_slots && !c->migrations.n_running && !c->importing.n)
        follow_last_slots(c, heir);
}

/* Another shard may already accept writes to a slot that is being handed over. The stream announces a key-by-key
 * migration before the record does. */
bool strong_replica_may_read(const struct cluster *c, unsigned slot)
{
    if (!c->repl.strong.on)
        return true;
    return !c->repl.strong.refuses && bit_get(c->record.owned, slot) && !bit_get(c->record.moving, slot) &&
           !move_get(&c->migrating, slot);
}
