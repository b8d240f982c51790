/* The CLUSTER commands that change ownership. With a map, they only record what the operator wants. changes.c proposes
 * it, and CLUSTER_COMMITTED tells the waiting clients the result. */
#include "cluster/machine.h"

#include <inttypes.h>

#include "cluster/forget.h"

/* The round starts with the next TICK, so that the commands of a transaction form one change. */
static void await_commit(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    o->order.since = c->now;
    o->order.discards = false;
    o->round.held = true;
    c->out->reply.pending = true;
}

void order_takeover(struct cluster *c)
{
    c->ownership.takeover = true;
    c->ownership.round.lacks_voters = false;
    become_master(c);
    ownership_announce(c);
    await_commit(c);
}

bool ownership_has_owner(const struct cluster *c, unsigned slot)
{
    const struct ownership_order *order = &c->ownership.order;
    return bit_get(order->take, slot) || (slot_owner(c, slot) && !bit_get(order->release, slot));
}

void order_slot(struct cluster *c, unsigned slot, bool take)
{
    struct ownership_order *order = &c->ownership.order;
    bit_clear(c->unclaimed, slot);
    if (!take && slot_owner(c, slot) != c->me && !bit_get(order->take, slot))
        return slot_assign(c, slot, NULL); /* until the owner next answers */
    bit_clear(take ? order->release : order->take, slot);
    bit_set(take ? order->take : order->release, slot);
    await_commit(c);
}

/* Only the new owner can take a slot. Until it does, the old one sends clients there for keys that it lacks. */
void ownership_setslot_node(struct cluster *c, const struct cluster_command *cmd, struct cluster_node *n)
{
    unsigned slot = (unsigned)cmd->slot;
    struct ownership *o = &c->ownership;
    if (map_owner(o->map, slot) && map_owner(o->map, slot) == map_naming(o->map, n->name))
        slot_assign(c, slot, n); /* This undoes a DELSLOTS that changed only the local table. */
    const struct cluster_node *owner = slot_owner(c, slot);
    if (n == c->me && (owner != n || o->order.since)) {
        bool discards = (!o->order.since || o->order.discards) && !move_get(&c->importing, slot);
        bool is_claim = o->imports_from_dead && voters_have_exited(c);
        const struct map_line *from = move_get(&c->importing, slot) && !is_claim ? map_owner(o->map, slot) : NULL;
        o->order.ends_import |= from != NULL;
        o->order.imports |=
            from && (voter_is_reachable(c, from, VOTERS_ANSWERING) || voters_may_elect_replica(c, from));
        cluster_jobs_save_slot(c, slot);
        order_slot(c, slot, true);
        o->order.discards = discards;
    } else if (n == owner) {
        move_set(&c->importing, slot, NULL);
    }
    if (!cmd->keys_in_slot || owner != c->me)
        move_set(&c->migrating, slot, owner == c->me && n != owner ? n : NULL);
}

/* A master that still answers keeps its slots, as it would if it were met again. A later FORGET removes it. */
static bool forget(struct cluster *c, struct bytes name)
{
    const struct cluster_node *n = command_node(c, name);
    const struct map_line *line = name.n == CLUSTER_NAME ? map_naming(c->ownership.map, name.p) : NULL;
    bool is_refused = n && (n == c->me || n == c->me->master || node_is_needed_by_replica(c, n));
    bool is_repeated = line && !n && nodes_blacklisted(c, name.p) && !c->ownership.takeover;
    bool is_seat = name.n == CLUSTER_NAME && !is_refused && map_has_seat(c->ownership.map, name.p);
    c->ownership.forgets_seats |= is_seat;
    if (is_seat && !n && !line) {
        reply_ok(c);
        return true;
    }
    if (!line || is_refused || is_repeated || (n && line->n_slots && cluster_node_is_alive(c, n, 0)))
        return false;
    (void)buf_append(&c->ownership.drops, name);
    reply_ok(c);
    return !n;
}

/* In strong mode, no claim is forced. An immediate error also reaches a tool that sends its commands in MULTI. */
static bool is_hopeless(struct cluster *c, const struct cluster_command *cmd)
{
    const struct ownership *o = &c->ownership;
    bool takes = cmd->kind == CLUSTER_SETSLOT_NODE && command_node(c, cmd->name) == c->me &&
                 slot_owner(c, (unsigned)cmd->slot) != c->me;
    bool assigns = takes || cmd->kind == CLUSTER_ADDSLOTS || cmd->kind == CLUSTER_DELSLOTS;
    return (assigns || cmd->kind == CLUSTER_BUMPEPOCH) && !c->me->master && !o->takeover && !o->drops.n &&
           (c->slots_fail || c->slots_pfail) && voters_include_strong(c) &&
           !voters_suffice(c, o->map, VOTERS_UNSUSPECTED);
}

bool ownership_command(struct cluster *c, const struct cluster_command *cmd)
{
    struct ownership *o = &c->ownership;
    bool leaves = cmd->kind == CLUSTER_REPLICATE || cmd->kind == CLUSTER_REPLICATE_NO_ONE;
    /* Its undecided proposal could give it slots. */
    bool may_gain = o->takeover || o->strong.promoted || cluster_jobs_importing(c);
    if (cmd->kind == CLUSTER_SETSLOT_IMPORTING)
        o->imports_from_dead = voters_have_exited(c);
    if (cmd->kind == CLUSTER_FORGET)
        return forget(c, cmd->name);
    if (cmd->kind == CLUSTER_ADDSLOTS && c->me->master) {
        reply_error(c, "ERR Slots can be assigned only to a master");
    } else if (is_hopeless(c, cmd)) {
        reply_error(c, "CLUSTERDOWN Strong mode: a majority of the masters is unreachable, and they may have "
                       "acknowledged writes. Restart them, run 'ouro-slots replace --takeover', or give up their data "
                       "with CLUSTER FORGET and repeat this command");
    } else if (leaves && o->unsettled && (c->me->master ? command_node(c, cmd->name) != c->me->master : may_gain)) {
        reply_error(c, "TRYAGAIN This node is waiting for the outcome of its election");
    } else if (cmd->kind != CLUSTER_BUMPEPOCH) {
        o->takeover &= cmd->kind != CLUSTER_REPLICATE || !cmd->dataset_empty;
        return false;
    } else if (c->me->master || (o->term && !o->order.since && o->map->epoch && o->named->epoch == o->map->epoch)) {
        reply_status(c, "STILL %" PRIu64, c->me->config_epoch);
    } else {
        o->order.epoch = change_epoch(c, o->map) + 1;
        reply_status(c, "BUMPED %" PRIu64, o->order.epoch);
        await_commit(c);
    }
    return true;
}

/* Forgets the parts of the order that the map satisfies. The operator has decided on the basis of the old map. */
static const char *update(struct cluster *c, const struct ownership_map *old)
{
    struct ownership *o = &c->ownership;
    EACH_BIT(o->order.release, s)
    if (slot_owner(c, s) != c->me)
        bit_clear(o->order.release, s);
    EACH_BIT(o->order.take, s)
    {
        const struct map_line *before = old ? map_owner(old, s) : NULL, *now = map_owner(o->map, s);
        if (slot_owner(c, s) == c->me)
            bit_clear(o->order.take, s);
        else if (old && now && (!before || strcmp(before->shard, now->shard) != 0))
            return "ERR A slot has been assigned to another node in the meantime";
    }
    return NULL;
}

void order_step(struct cluster *c, const struct ownership_map *old)
{
    enum { TIMEOUT_MIN_MS = 2000, TAKEOVER_MS = 1800 };
    struct ownership *o = &c->ownership;
    if (!o->order.since || c->out->reply.pending)
        return;
    const char *error = !o->live || c->me->master ? "TRYAGAIN The role of this node or the ownership map has changed"
                        : o->unsettled            ? NULL
                                                  : update(c, old);
    /* A takeover stays in force and may need those of other shards, so its reply is only delayed. */
    if (!error && o->takeover && !o->round.lacks_voters && c->now - o->order.since < TAKEOVER_MS)
        return;
    bool waits = (o->unsettled && !o->takeover) || c->me->config_epoch < o->order.epoch ||
                 bits_overlap(o->order.take, o->order.take) || bits_overlap(o->order.release, o->order.release);
    msec_t limit = max_ms(c->config.node_timeout_ms, TIMEOUT_MIN_MS) + (2 * save_times_commit_ms(c));
    if (!error && waits && o->order.ends_import && !o->order.imports && voters_may_have_isolated_us(c, o->map))
        voters_probe(c);
    if (!error && waits && c->now - o->order.since <= limit)
        return;
    if (!error && waits)
        error = "CLUSTERDOWN A majority of the masters has not confirmed the change; it may still take effect. If they "
                "are gone for good, run CLUSTER FORGET for each of them first";
    o->order = (struct ownership_order){ 0 };
    act(c, CLUSTER_COMMITTED)->error = error;
}
