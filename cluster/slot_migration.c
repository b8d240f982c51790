/* CLUSTER SETSLOT: a slot moves from one master to another while both serve it. */
#include "cluster/machine.h"

#include <stdarg.h>
#include <stdio.h>

enum { ERROR_MAX = 256 };

/* Returns the owner of a slot that this node imports, if that is a third shard by now. Otherwise returns NULL. */
static const struct cluster_node *went_to(const struct cluster *c, unsigned slot)
{
    const struct cluster_node *from = move_get(&c->importing, slot), *owner = slot_owner(c, slot);
    bool is_current = owner && (c->ownership.live || owner->config_epoch > from->config_epoch);
    return is_current && owner != c->me && !same_shard(owner, from) ? owner : NULL;
}

/* A target that has not taken the map may already own the slot by its config epoch. This node learns that when the map
 * ends, and until then only the open slot leads clients to the keys. */
static const struct cluster_node *target_outside_map(const struct cluster *c, unsigned slot)
{
    const struct cluster_node *to = move_get(&c->migrating, slot);
    bool is_outside = to && c->ownership.live && to->ownership.stray_since;
    return is_outside && !node_is(to, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) ? to : NULL;
}

static bool refuse(char error[ERROR_MAX], const char *format, ...) __attribute__((format(printf, 2, 3)));
static bool refuse(char error[ERROR_MAX], const char *format, ...)
{
    va_list ap;
    va_start(ap, format);
    (void)vsnprintf(error, ERROR_MAX, format, ap);
    va_end(ap);
    return false;
}

/* Checks the command on a master and changes nothing. Returns false with the reply in `error` if it must fail. */
static bool is_valid(const struct cluster *c, const struct cluster_command *cmd, char error[ERROR_MAX])
{
    unsigned slot = (unsigned)cmd->slot;
    bool mine = slot_owner(c, slot) == c->me, ends = cmd->kind == CLUSTER_SETSLOT_NODE;
    if (cmd->kind == CLUSTER_SETSLOT_STABLE)
        return true;
    if (cmd->kind == CLUSTER_SETSLOT_MIGRATING && !mine)
        return refuse(error, "ERR I'm not the owner of hash slot %u", slot);
    if (cmd->kind == CLUSTER_SETSLOT_IMPORTING && mine)
        return refuse(error, "ERR I'm already the owner of hash slot %u", slot);
    const struct cluster_node *n = cluster_find(c, cmd->name);
    if (!n)
        return refuse(error, ends ? "ERR Unknown node %.*s" : "ERR I don't know about node %.*s",
                      (int)(cmd->name.n < 200 ? cmd->name.n : 200), cmd->name.p);
    if (node_is(n, CLUSTER_NODE_REPLICA))
        return refuse(error, "ERR Target node is not a master");
    const char *refusal = seats_refuse_data(c, cmd->kind == CLUSTER_SETSLOT_IMPORTING ? c->me : n);
    if (refusal)
        return refuse(error, "%s", refusal);
    if (departure_bars_import(c, cmd))
        return refuse(error,
                      "ERR Hash slot %u was reassigned without its keys, which are still on this node. Discard them "
                      "with 'CLUSTER SETSLOT %u STABLE', or restore them, even if deleted since, with 'ouro-slots fix'",
                      slot, slot);
    bool opens = cmd->kind == CLUSTER_SETSLOT_MIGRATING && move_get(&c->migrating, slot) != n && n != c->me;
    if (opens && target_outside_map(c, slot))
        return refuse(error, "TRYAGAIN Hash slot %u is still being migrated to %.40s", slot,
                      target_outside_map(c, slot)->name);
    if (opens && !cmd->allow_weaker && protection_refusal(c, n))
        return refuse(error, "%s", protection_refusal(c, n));
    if (ends && mine && n != c->me && cmd->keys_in_slot)
        return refuse(error,
                      "ERR Can't assign hashslot %u to a different node while I still hold keys for this hash slot.",
                      slot);
    const struct cluster_node *rival = ends && n == c->me && move_get(&c->importing, slot) ? went_to(c, slot) : NULL;
    return !rival || refuse(error,
                            "ERR Hash slot %u has since been assigned to %.40s. Run 'redis-cli --cluster fix' to move "
                            "the keys there",
                            slot, rival->name);
}

bool cluster_setslot_changes_shard(const struct cluster *c, const struct cluster_command *cmd)
{
    char error[ERROR_MAX];
    unsigned slot = (unsigned)cmd->slot;
    if (node_is(c->me, CLUSTER_NODE_REPLICA) || cluster_jobs_refuse_setslot(c, cmd) || !is_valid(c, cmd, error))
        return false;
    if (move_get(&c->migrating, slot) || move_get(&c->importing, slot))
        return true;
    if (cmd->kind == CLUSTER_SETSLOT_NODE)
        return (slot_owner(c, slot) == c->me) != (cluster_find(c, cmd->name) == c->me);
    return cmd->kind != CLUSTER_SETSLOT_STABLE;
}

/* The move is done: `n` owns the slot. The one who imported it takes a new epoch without asking, so that its claim
 * beats the old owner's everywhere. */
static void finish(struct cluster *c, const struct cluster_command *cmd, struct cluster_node *n)
{
    unsigned slot = (unsigned)cmd->slot;
    bool imports = n == c->me && move_get(&c->importing, slot);
    if (cmd->keys_in_slot == 0)
        move_set(&c->migrating, slot, NULL);
    if (n != c->me && bit_get(c->departures.kept, slot))
        move_set(&c->importing, slot, NULL);
    claims_transfer(c, slot, n);
    if (imports) {
        cluster_jobs_save_slot(c, slot);
        if (epoch_bump(c))
            trace(c, CLUSTER_TRACE_NOTICE, "configEpoch updated after importing slot %u", slot);
        broadcast_pong(c, NULL);
    }
}

/* The replication stream can name a node before gossip has introduced it. The open slot must be recorded anyway: after
 * a failover, this node would otherwise report the keys that have moved as missing. */
static struct cluster_node *peer_named_by_master(struct cluster *c, const struct cluster_command *cmd)
{
    struct cluster_node *n = command_node(c, cmd->name);
    bool opens = cmd->kind == CLUSTER_SETSLOT_MIGRATING || cmd->kind == CLUSTER_SETSLOT_IMPORTING;
    if (n || !opens || cmd->name.n != CLUSTER_NAME || !wire_name_ok(cmd->name.p) || c->n_nodes >= NODES_MAX ||
        nodes_blacklisted(c, cmd->name.p))
        return n;
    n = node_add(c, cmd->name.p, CLUSTER_NODE_MASTER | CLUSTER_NODE_NOADDR);
    n->placeholder = true;
    n->pong_received = n->answered_at = c->now;
    return n;
}

static bool any_move_names(const struct moves *m, const struct cluster_node *n)
{
    for (size_t i = 0; i < m->n; i++)
        if (m->v[i].node == n)
            return true;
    return false;
}

bool moves_involve(const struct cluster *c, const struct cluster_node *n)
{
    return any_move_names(&c->migrating, n) || any_move_names(&c->importing, n);
}

/* MIGRATE commits on two shards, so a failover between the two commits would leave a second copy that ASK exposes. */
static bool needs_job(const struct cluster *c, const struct cluster_node *to)
{
    return cluster_protection(c) & CLUSTER_PROTECTION_STRONG && (protection_is_strong(to) || !to->proved_at);
}

static void open_for_export(struct cluster *c, unsigned slot, struct cluster_node *n)
{
    if (n && !move_get(&c->migrating, slot))
        (needs_job(c, n) ? bit_set : bit_clear)(c->whole, slot);
    move_set(&c->migrating, slot, n);
}

bool migration_moves_whole(const struct cluster *c, unsigned slot)
{
    const struct cluster_node *to = move_get(&c->migrating, slot);
    return to && bit_get(c->whole, slot) && needs_job(c, to);
}

/* Our master's moves become ours if we replace it. The new owner of a slot is learned from the cluster bus, so until
 * then the slot stays open here; otherwise its keys could not be reached if the master failed now. */
static void told_by_master(struct cluster *c, const struct cluster_command *cmd, struct cluster_node *n)
{
    unsigned slot = (unsigned)cmd->slot;
    if (cmd->kind != CLUSTER_SETSLOT_NODE || n == slot_owner(c, slot)) {
        open_for_export(c, slot, cmd->kind == CLUSTER_SETSLOT_MIGRATING ? n : NULL);
        move_set(&c->importing, slot, cmd->kind == CLUSTER_SETSLOT_IMPORTING ? n : NULL);
        save_later(c);
    }
    bit_clear(c->imported, slot);
    if (cmd->kind == CLUSTER_SETSLOT_NODE && n && n == c->me->master && move_get(&c->importing, slot)) {
        bit_set(c->imported, slot);
        cluster_jobs_save_slot(c, slot);
    }
}

static void apply(struct cluster *c, const struct cluster_command *cmd, struct cluster_node *n)
{
    unsigned slot = (unsigned)cmd->slot;
    bool repeats_map = c->ownership.live && cmd->kind == CLUSTER_SETSLOT_NODE && slot_owner(c, slot) == n &&
                       !move_get(&c->migrating, slot) && !move_get(&c->importing, slot);
    departure_before_setslot(c, cmd);
    switch (cmd->kind) {
    case CLUSTER_SETSLOT_MIGRATING:
        open_for_export(c, slot, n);
        break;
    case CLUSTER_SETSLOT_IMPORTING:
        move_set(&c->importing, slot, n);
        break;
    case CLUSTER_SETSLOT_NODE:
        (c->ownership.live ? ownership_setslot_node : finish)(c, cmd, n);
        break;
    default:
        move_set(&c->migrating, slot, NULL);
        move_set(&c->importing, slot, NULL);
    }
    c->todo_state = c->todo_served = true;
    if (!repeats_map)
        save_now(c);
}

void command_setslot(struct cluster *c, const struct cluster_command *cmd)
{
    char error[ERROR_MAX];
    bool replica = node_is(c->me, CLUSTER_NODE_REPLICA);
    if (replica && !cmd->from_master)
        return reply_error(c, "ERR Please use SETSLOT only with masters.");
    if (!replica && cluster_jobs_setslot(c, cmd))
        return;
    if (!replica && !is_valid(c, cmd, error))
        return reply_error(c, "%s", error);
    unsigned slot = (unsigned)cmd->slot;
    const struct cluster_node *old_source = move_get(&c->importing, slot);
    bool was_kept = bit_get(c->departures.kept, slot);
    if (replica)
        told_by_master(c, cmd, peer_named_by_master(c, cmd));
    else
        apply(c, cmd, command_node(c, cmd->name));
    /* Resharding runs thousands of these commands, so most do not fsync. An import must survive a power failure,
     * because the next start would otherwise delete the imported keys (moves_loaded). A master repeats its open slots
     * to its replicas, which have saved them already. */
    if (cmd->kind == CLUSTER_SETSLOT_IMPORTING) {
        (replica ? departure_opened_by_master : departure_reopen)(c, slot);
        bit_clear(c->departures.stale, slot);
        if (!replica || old_source != move_get(&c->importing, slot) || was_kept != bit_get(c->departures.kept, slot))
            save_durable(c);
    }
    reply_ok(c);
}

/* ---- failovers and restarts during a migration ---- */

bool moves_master_may_have_new_epoch(const struct cluster *c)
{
    for (size_t i = 0; i < c->importing.n; i++)
        if (bit_get(c->imported, c->importing.v[i].slot))
            return true;
    return cluster_jobs_importing(c);
}

/* The cluster bus can overtake the replication stream, so a replica may have opened a slot that had already moved. */
void moves_close_finished(struct cluster *c)
{
    for (size_t i = c->migrating.n; i-- > 0;)
        if (slot_owner(c, c->migrating.v[i].slot) != c->me)
            move_set(&c->migrating, c->migrating.v[i].slot, NULL);
    for (size_t i = c->importing.n; i-- > 0;)
        if (slot_owner(c, c->importing.v[i].slot) == c->me)
            move_set(&c->importing, c->importing.v[i].slot, NULL);
}

/* The old master may have claimed these slots without being heard. If we left them open, it would return as their
 * owner, with outdated keys. */
void moves_take_over(struct cluster *c)
{
    for (size_t i = c->importing.n; i-- > 0;)
        if (bit_get(c->imported, c->importing.v[i].slot))
            claims_transfer(c, c->importing.v[i].slot, c->me);
    memset(c->imported, 0, sizeof c->imported);
    moves_close_finished(c);
}

/* Keys in another node's slot are outdated copies only if this node wrote the files. Files from elsewhere, such as the
 * snapshot of a standalone server, may hold the only copy, so the slot is opened for `redis-cli --cluster fix`. */
void moves_loaded(struct cluster *c, const uint8_t *slots_with_keys, bool foreign)
{
    bool is_replica = node_is(c->me, CLUSTER_NODE_REPLICA);
    EACH_BIT(slots_with_keys, s)
    {
        struct cluster_node *owner = slot_owner(c, s);
        if (owner == c->me || move_get(&c->importing, s))
            continue;
        if (c->ownership.live && (!owner || !foreign)) /* The next term decides about these keys. */
            continue;
        if (is_replica) { /* it deletes them if it is promoted before its master does */
            if (!foreign && owner != c->me->master)
                departure_suspect(c, s);
        } else if (!owner) {
            trace(c, CLUSTER_TRACE_WARNING, "I have keys for unassigned slot %u. Taking responsibility for it.", s);
            slot_assign(c, s, c->me);
            save_durable(c);
        } else if (foreign) {
            trace(c, CLUSTER_TRACE_WARNING,
                  "I have keys for slot %u, but the slot is assigned to another node. Setting it to importing state.",
                  s);
            move_set(&c->importing, s, owner);
            save_durable(c);
        } else {
            departure_suspect(c, s);
        }
    }
}

bool moves_skip_replica(const struct cluster *c)
{
    bool by_key = false;
    for (size_t i = 0; i < c->importing.n && !by_key; i++)
        by_key = !bit_get(c->migrations.busy, c->importing.v[i].slot);
    for (size_t i = 0; i < c->n_nodes && by_key && !c->repl.strong.on; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n != c->me && same_shard(n, c->me) &&
            (n->master != c->me || node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL)))
            return true;
    }
    return false;
}
