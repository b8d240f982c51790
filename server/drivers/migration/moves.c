/* Slot migrations and replicas (see moves.h). */
#include "server/drivers/migration/moves.h"

#include "cluster/save_times.h"
#include "common/log.h"
#include "common/num.h"
#include "replication/strong.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/wait.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/replication/strong.h"
#include "server/drivers/migration/migrations_inner.h"
#include "server/drivers/migration/slot_classic.h"
#include "server/keyspace/keyspace.h"
#include "server/request/propagate.h"

static const struct cluster *machine_of(struct node *node)
{
    return cluster_driver_machine(node_cluster(node));
}

/* ---- which replicas count ---- */

static bool is_strong(struct node *node)
{
    return repl_strong_state(replication_machine(node_replication(node))) != STRONG_OFF;
}

struct attached_replicas {
    int online, syncing;
    bool all_ouro;
};

static struct attached_replicas attached(struct node *node)
{
    const struct replication *rep = node_replication(node);
    struct attached_replicas a = { .all_ouro = true };
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    for (int i = 0; i < v.replicas; i++) {
        struct repl_replica_view r;
        repl_replica_at(replication_machine(rep), i, replication_now(rep), &r);
        a.all_ouro &= r.ouro;
        a.online += r.lag_ms >= 0; /* it has loaded its snapshot and acknowledged */
        a.syncing += r.state != REPL_REPLICA_ONLINE;
    }
    return a;
}

/* While the cluster is down there may be no majority to turn a suspicion into FAIL. */
static int count_alive(const struct cluster *machine, const struct cluster_node *master, int64_t min_offset)
{
    unsigned dead = cluster_ok(machine) ? CLUSTER_NODE_FAIL : CLUSTER_NODE_FAIL | CLUSTER_NODE_PFAIL;
    const struct cluster_node *replica;
    int n = 0;
    for (size_t i = 0; (replica = cluster_replica(machine, master, i)); i++) {
        struct cluster_node_view v;
        cluster_view(machine, replica, &v);
        n += !(v.flags & dead) && v.offset >= min_offset;
    }
    return n;
}

int moves_successors(const struct cluster *machine, const struct cluster_node *master)
{
    return count_alive(machine, master, 1);
}

/* The offsets on the cluster bus are up to a ping interval old, so the replication connections correct the count: a
 * replica that has just finished a full sync is needed, and one that has just begun one is not. */
static int replicas_needed(struct node *node)
{
    const struct cluster *machine = machine_of(node);
    struct attached_replicas a = attached(node);
    int most = count_alive(machine, cluster_myself(machine), 0) - a.syncing;
    int needed = moves_successors(machine, cluster_myself(machine));
    needed = a.online > needed ? a.online : needed;
    return needed < most ? needed : most > 0 ? most : 0;
}

bool moves_must_wait(struct node *node)
{
    return is_strong(node) || replicas_needed(node) > 0;
}

bool moves_replicated(struct node *node, int64_t offset)
{
    if (is_strong(node))
        return repl_strong_committed(replication_machine(node_replication(node)), offset);
    return replication_acked(node_replication(node), offset, false) >= replicas_needed(node);
}

void moves_prepare_import(struct node *node)
{
    if (repl_strong_state(replication_machine(node_replication(node))) != STRONG_FOUNDING)
        return;
    const struct cluster *machine = machine_of(node);
    const struct config *config = node_config(node);
    struct cluster_node_view me;
    cluster_view(machine, cluster_myself(machine), &me);
    if (me.slots || me.voter == CLUSTER_VOTER_ONLY || ks_keys(node_keyspace(node)) ||
        cluster_replica(machine, cluster_myself(machine), 0) ||
        config_is_explicit(config, config_find(config, BYTES("strong"))))
        return;
    if (!strong_driver_force(node_strong(node)))
        log_warning("Strong mode: this empty master has started its shard without a replica, so that it can import "
                    "slots. Its keys have a single copy until a replica joins.");
}

/* ---- sending changes to the replicas ---- */

int moves_replicas_online(struct node *node)
{
    return attached(node).online;
}

bool moves_replicate(struct node *node, int argc, const struct bytes *argv)
{
    if (replication_is_replica(node_replication(node)))
        return false;
    /* In strong mode, a member that is disconnected now may continue the stream later, and must not miss this. */
    struct attached_replicas a = attached(node);
    if (!is_strong(node) && (!a.all_ouro || !a.online))
        return false;
    /* Redis and Valkey would reject or misread the plain command, which could still reach them from the backlog. */
    propagate_wrapped(node_propagate(node), argc, argv);
    return true;
}

static bool send_setslot(struct node *node, unsigned slot, const char *action, struct bytes name)
{
    char number[24];
    struct bytes argv[5] = { BYTES("CLUSTER"), BYTES("SETSLOT"), bytes_of(number, num_format_i64(number, slot)),
                             bytes_of_str(action), name };
    return moves_replicate(node, name.n ? 5 : 4, argv);
}

static bool send_command(struct node *node, const struct cluster_command *cmd)
{
    const char *action = cmd->kind == CLUSTER_SETSLOT_MIGRATING   ? "MIGRATING"
                         : cmd->kind == CLUSTER_SETSLOT_IMPORTING ? "IMPORTING"
                         : cmd->kind == CLUSTER_SETSLOT_NODE      ? "NODE"
                                                                  : "STABLE";
    return send_setslot(node, (unsigned)cmd->slot, action, cmd->name);
}

static void send_state(struct node *node, unsigned slot)
{
    const struct cluster *machine = machine_of(node);
    const struct cluster_node *to = cluster_migrating_to(machine, slot);
    const struct cluster_node *other = to ? to : cluster_importing_from(machine, slot);
    if (!other) {
        (void)send_setslot(node, slot, "STABLE", BYTES(""));
        return;
    }
    struct cluster_node_view v;
    cluster_view(machine, other, &v);
    (void)send_setslot(node, slot, to ? "MIGRATING" : "IMPORTING", bytes_of(v.name, CLUSTER_NAME));
}

/* A snapshot does not say which slots are open, so a replica that comes online is sent all of them. That also cancels
 * the changes that clients are waiting for, so those are sent again. */
static bool send_open_slots(struct slot_moves *m, struct node *node)
{
    const struct cluster *machine = machine_of(node);
    unsigned slot = cluster_next_move(machine, 0);
    int before = m->online;
    m->online = slot == CLUSTER_SLOTS || cluster_is_replica(machine) ? 0 : attached(node).online;
    if (m->online <= before)
        return false;
    for (; slot < CLUSTER_SLOTS; slot = cluster_next_move(machine, slot + 1))
        send_state(node, slot);
    return true;
}

void moves_revoke(struct slot_moves *m, unsigned slot)
{
    m->revoked[slot / 8] |= (uint8_t)(1U << slot % 8);
    m->any_revoked = true;
}

static bool send_revoked(struct slot_moves *m, struct node *node)
{
    if (!m->any_revoked)
        return false;
    if (!replication_is_replica(node_replication(node)) && !attached(node).online)
        return false;
    for (unsigned slot = 0; slot < CLUSTER_SLOTS; slot++)
        if (cluster_serves(m->revoked, slot))
            send_state(node, slot);
    memset(m->revoked, 0, sizeof(m->revoked));
    m->any_revoked = false;
    return true;
}

/* ---- CLUSTER SETSLOT ---- */

struct setslot_wait {
    struct wait wait;
    struct slot_moves *all;
    unsigned slot;
    int64_t offset; /* the replicas must acknowledge this */
    usec_t until;
    usec_t save_at; /* when the replicas answered the probe, or 0 */
    bool probing;   /* the change is held back until the replicas have shown that they respond */
    bool sent;      /* the change is in the stream, and nothing after it overrides it */
    bool revokes;   /* it was sent and has not been applied */
};

static void on_release(struct wait *w)
{
    struct setslot_wait *k = (struct setslot_wait *)w;
    if (k->revokes)
        moves_revoke(k->all, k->slot);
}

static const struct wait_kind for_replicas = {
    .size = sizeof(struct setslot_wait),
    .counted = true,
    .retries = true,
    .release = on_release,
};

/* A replica may be busy with a save, and its report of a slow disk can take a ping interval to arrive. The last
 * wait may have been a stall instead, so it must not extend the next one until the replica is marked as failed. */
static msec_t default_timeout_ms(const struct slot_moves *m, struct node *node, usec_t now)
{
    enum { ANSWER_MS = 2000, SAVES = 4, OBSERVED_VALID_US = 30000000 };
    msec_t reported = save_times_move_ms(machine_of(node));
    msec_t observed = now - m->saved_at < OBSERVED_VALID_US ? SAVES * m->save_us / 1000 : 0;
    msec_t most = node_options(node)->cluster.node_timeout / 2;
    observed = observed < most ? observed : most;
    return ANSWER_MS + (observed > reported ? observed : reported);
}

static struct setslot_wait *begin_wait(struct call *c, const struct cluster_command *cmd, msec_t timeout_ms)
{
    struct setslot_wait *k = wait_in_call(c, &for_replicas);
    usec_t now = io_now_monotonic(node_io(c->node));
    k->all = &slot_jobs_of(c->node)->moves;
    k->slot = (unsigned)cmd->slot;
    if (timeout_ms == MOVES_DEFAULT_TIMEOUT) {
        k->probing = cmd->kind == CLUSTER_SETSLOT_IMPORTING;
        timeout_ms = default_timeout_ms(k->all, c->node, now);
    }
    k->until = timeout_ms == 0 ? INT64_MAX : now + (clock_duration_ms(timeout_ms) * 1000);
    list_push_back(&k->all->waiting, &k->wait.in_queue);
    return k;
}

/* A replica syncs an import to disk before it acknowledges, and is as silent as a frozen one meanwhile. Replicas that
 * have just answered are not frozen, so they get as long as failure detection allows. */
static void end_probe(struct setslot_wait *k, struct node *node)
{
    k->probing = false;
    k->save_at = io_now_monotonic(node_io(node));
    k->until += clock_duration_ms(node_options(node)->cluster.node_timeout) * 1000;
}

static void note_save_time(const struct setslot_wait *k, struct node *node)
{
    k->all->saved_at = io_now_monotonic(node_io(node));
    k->all->save_us = k->all->saved_at - k->save_at;
}

/* Returns true if the command may take effect now. Otherwise the call is suspended or has failed. */
static bool replicas_agree(struct call *c, const struct cluster_command *cmd, msec_t timeout_ms)
{
    struct setslot_wait *k = wait_of(c->client, &for_replicas);
    bool first = !k;
    if (first)
        k = begin_wait(c, cmd, timeout_ms);
    else if (k->probing && moves_replicated(c->node, k->offset))
        end_probe(k, c->node);
    bool sends = !k->probing && !k->sent && send_command(c->node, cmd);
    k->sent |= sends;
    k->revokes |= sends;
    if (first || sends)
        k->offset = replication_request_acks(node_replication(c->node));
    if (!first && moves_replicated(c->node, k->offset))
        return true;
    if (!first && io_now_monotonic(node_io(c->node)) >= k->until) {
        resp_error_str(client_writer(c->client), "NOREPLICAS Not enough good replicas to write.");
        return false;
    }
    if (!first)
        (void)wait_in_call(c, &for_replicas);
    wait_set_deadline(&k->wait, k->until);
    return false;
}

void moves_setslot(struct call *c, struct cluster_command *cmd, msec_t timeout_ms)
{
    const struct cluster *machine = machine_of(c->node);
    bool changes = cluster_setslot_changes_shard(machine, cmd);
    effect_none(c);
    if (changes && slot_finish_rejects(slot_jobs_of(c->node), cmd))
        return reply_error(c, "TRYAGAIN This node is finishing the migration of the slot");
    if (changes && cmd->kind == CLUSTER_SETSLOT_IMPORTING)
        moves_prepare_import(c->node);
    if (changes && call_may_block(c) && moves_must_wait(c->node) && !replicas_agree(c, cmd, timeout_ms))
        return;
    struct setslot_wait *k = wait_of(c->client, &for_replicas);
    if (k && k->save_at)
        note_save_time(k, c->node);
    if (changes && !(k && k->sent))
        (void)send_command(c->node, cmd); /* first, because giving away the last slot makes this node a replica */
    unsigned slot = (unsigned)cmd->slot;
    bool was_open = cluster_migrating_to(machine, slot) != NULL;
    cluster_driver_command(node_cluster(c->node), c, cmd);
    if (!was_open && cluster_migrating_to(machine, slot))
        slot_classic_opened(c, slot);
    if (k && changes)
        k->revokes = false;
}

/* ---- once per event loop iteration ---- */

void moves_turn(struct slot_moves *m, struct node *node)
{
    bool overridden = send_open_slots(m, node);
    overridden |= send_revoked(m, node);
    LIST_EACH(&m->waiting, n)
    {
        struct setslot_wait *k = LIST_ITEM(n, struct setslot_wait, wait.in_queue);
        k->sent &= !overridden;
        if (overridden || cluster_is_replica(machine_of(node)) || moves_replicated(node, k->offset))
            wait_wake(&k->wait);
    }
}

void moves_init(struct slot_moves *m)
{
    list_init(&m->waiting);
}

void moves_done(struct slot_moves *m)
{
    wait_end_queue(&m->waiting);
}
