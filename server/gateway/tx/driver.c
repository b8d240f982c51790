/* Connects the transaction machine to the links, the cluster and the keyspace (see driver.h). */
#include "server/gateway/tx/inner.h"

#include "cluster/gateway/tx_cluster.h"
#include "cluster/gateway/tx_message.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "replication/strong.h"
#include "server/disk/aof.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/migration/migrations.h"
#include "server/drivers/observer.h"
#include "server/drivers/replication/replication.h"
#include "server/gateway/direct.h"
#include "server/gateway/messages.h"
#include "server/keyspace/locks.h"
#include "server/request/dispatch.h"
#include "server/request/gates.h"
#include "server/request/propagate.h"
#include "server/request/published.h"
#include "server/request/slot_locks.h"
#include "server/script/flags.h"

enum { FOREIGN_MS = 10000 };

/* ---- peers ---- */

static struct tx_peer peer_of(const char *id)
{
    struct tx_peer peer;
    memcpy(peer.id, id, sizeof(peer.id));
    return peer;
}

static msec_t *foreign_until(struct tx_driver *d, const struct tx_peer *peer)
{
    for (unsigned i = 0; i < d->foreign_n && i < TX_FOREIGN_PEERS; i++)
        if (memcmp(&d->foreign[i].peer, peer, sizeof(*peer)) == 0)
            return &d->foreign[i].until;
    return NULL;
}

static void on_received(struct node *node, const char *from, struct bytes message)
{
    if (!node->tx)
        return;
    struct tx_peer peer = peer_of(from);
    msec_t *until = foreign_until(node->tx, &peer);
    if (until)
        *until = 0;
    tx_received(node->tx->machine, &peer, message);
}

static void on_lost(struct node *node, const char *id, const char *refusal)
{
    struct tx_driver *d = node->tx;
    struct tx_peer peer = peer_of(id);
    if (!d)
        return;
    tx_link_lost(d->machine, &peer, refusal);
    if (!refusal || !strcasestr(refusal, "unknown subcommand")) /* A wrong password says nothing about the ledger. */
        return;
    if (!foreign_until(d, &peer))
        d->foreign[d->foreign_n++ % TX_FOREIGN_PEERS].peer = peer;
    *foreign_until(d, &peer) = tx_driver_now(d) + FOREIGN_MS;
}

static void on_progressed(struct node *node, const char *id)
{
    struct tx_peer peer = peer_of(id);
    if (node->tx)
        tx_link_progressed(node->tx->machine, &peer, tx_driver_now(node->tx));
}

/* A coordinator repeats a step whose reply is slow, and the reply would then cross the network again. */
static void send_to(void *ctx, const struct tx_peer *to, struct bytes message)
{
    enum { LARGE = 64 * 1024 };
    const struct tx_driver *d = ctx;
    char id[sizeof(to->id) + 1] = "";
    memcpy(id, to->id, sizeof(to->id));
    bool is_large_reply = message.n > LARGE && message.p[0] == TX_REPLY;
    (is_large_reply ? gateway_send_once : gateway_send)(d->node, id, message);
}

/* ---- the machine's view of the node ---- */

static msec_t wall(void *ctx)
{
    const struct tx_driver *d = ctx;
    return node_now(d->node);
}

static enum tx_location locate(void *ctx, unsigned slot, struct tx_peer *ret_remote)
{
    struct tx_driver *d = ctx;
    enum tx_location location = tx_cluster_locate(d->cluster, slot, ret_remote);
    const msec_t *until = location == TX_REMOTE ? foreign_until(d, ret_remote) : NULL;
    return until && *until > tx_driver_now(d) ? TX_FOREIGN : location;
}

static enum tx_service service(void *ctx, unsigned slot)
{
    const struct tx_driver *d = ctx;
    return tx_cluster_service(d->cluster, slot);
}

/* Before BEGIN, the hook `admit` checks the gates, because only the program knows whether it writes. */
static const char *obstacle(void *ctx, bool checks_gates)
{
    const struct tx_driver *d = ctx;
    const struct replication *replication = node_replication(d->node);
    if (!repl_strong_keeps_ledger(replication_machine(replication)))
        return "ERR Transactions across shards are not possible until all members of each strong shard are upgraded";
    return checks_gates ? gate_script(d->node, SCRIPT_ALLOW_OOM) : NULL;
}

static void step_begins(void *ctx, msec_t time)
{
    struct tx_driver *d = ctx;
    struct keyspace *ks = node_keyspace(d->node);
    dispatch_freeze_time(node_dispatch(d->node));
    d->wall = ks_now(ks);
    ks_set_now(ks, time);
    ks_set_in_step(ks, true);
    propagate_multi_begin(node_propagate(d->node));
}

static void step_ends(void *ctx)
{
    struct tx_driver *d = ctx;
    propagate_multi_end(node_propagate(d->node));
    ks_set_in_step(node_keyspace(d->node), false);
    ks_set_now(node_keyspace(d->node), d->wall);
    dispatch_thaw_time(node_dispatch(d->node));
}

static bool set_locked(void *ctx, const uint16_t *slots, size_t n, bool locked)
{
    struct tx_driver *d = ctx;
    bool resumed = slot_locks_set(d->locks, slots, n, locked);
    direct_update_clients(node_gateway(d->node));
    return resumed;
}

static bool is_awaited(void *ctx, unsigned slot)
{
    const struct tx_driver *d = ctx;
    return slot_locks_is_awaited(d->locks, slot);
}

static bool is_reserved(void *machine, unsigned slot, struct bytes key)
{
    return tx_key_is_locked(machine, slot, key);
}

static void finish_migration(void *ctx, unsigned slot)
{
    const struct tx_driver *d = ctx;
    slot_jobs_finish(d->node, slot);
}

/* The checkpoints of `ouro-slots serve` already cut all files at one moment. */
static bool syncs(void *ctx)
{
    const struct tx_driver *d = ctx;
    const struct aof *aof = node_aof(d->node);
    return node_options(d->node)->gateway.sync_transactions && aof_is_on(aof) && !aof_uses_checkpoints(aof);
}

static int64_t position(void *ctx)
{
    const struct tx_driver *d = ctx;
    return repl_last_change(replication_machine(node_replication(d->node)));
}

static bool has_synced(void *ctx, int64_t offset)
{
    const struct tx_driver *d = ctx;
    return aof_has_synced(node_aof(d->node), offset);
}

static void warn(void *ctx, const char *text)
{
    log_warning("%s", text);
}

/* ---- other drivers ---- */

static void on_cluster_action(struct node *node, const struct cluster_action *a)
{
    if (node->tx && a->kind == CLUSTER_SLOTS_CHANGED)
        slot_locks_resume_all(node->tx->locks);
    /* A strong member has every write, even if an operator has ordered its promotion. */
    if (node->tx && a->kind == CLUSTER_BECOME_MASTER && !a->follow.is_handover &&
        !node_options(node)->replication.strong && tx_was_used(node->tx->machine))
        node->tx->promoted_at = io_now_wall(node_io(node)) / 1000;
}

msec_t tx_driver_lossy_promotion(struct node *node)
{
    return node->tx->promoted_at;
}

static void on_cluster_stepped(struct node *node)
{
    if (node->tx)
        slot_locks_follow_cluster(node->tx->locks);
}

/* A key-by-key migration has no link of its own on which the ended IDs could travel. */
static void send_ended(struct tx_driver *d, struct bytes target)
{
    struct buf ended = BUF_INIT(BUF_UNLIMITED);
    tx_export_ended(d->machine, &ended);
    if (ended.n && target.n == CLUSTER_NAME)
        send_to(d, (const struct tx_peer *)target.p, buf_bytes(&ended));
    buf_done(&ended);
}

static void on_cluster_command(struct node *node, const struct cluster_command *command)
{
    if (node->tx && command->kind == CLUSTER_RESET)
        tx_reset(node->tx->machine);
    else if (node->tx && command->kind == CLUSTER_SETSLOT_MIGRATING && !command->from_master)
        send_ended(node->tx, command->name);
}

/* ---- life cycle ---- */

void tx_driver_start(struct node *node, const struct tx_hooks *hooks)
{
    static const struct gateway_message_events events = { on_received, on_lost, on_progressed };
    static const struct driver_observer observer = { .activity = tx_driver_activity,
                                                     .cluster_action = on_cluster_action,
                                                     .cluster_stepped = on_cluster_stepped,
                                                     .cluster_command = on_cluster_command };
    struct tx_driver *d = node->tx = mem_zalloc(sizeof(*d));
    struct tx_host host = { .ctx = d,
                            .wall = wall,
                            .locate = locate,
                            .service = service,
                            .obstacle = obstacle,
                            .send = send_to,
                            .record = tx_driver_record,
                            .step_begins = step_begins,
                            .step_ends = step_ends,
                            .set_locked = set_locked,
                            .warn = warn,
                            .is_awaited = is_awaited,
                            .finish_migration = finish_migration,
                            .syncs = syncs,
                            .position = position,
                            .has_synced = has_synced };
    uint64_t seed;
    clock_random(&seed, sizeof(seed));
    d->node = node;
    d->cluster = cluster_driver_machine(node_cluster(node));
    d->text = BUF_INIT(BUF_UNLIMITED);
    d->locks = slot_locks_new(node);
    node_published(node)->ledger = d->machine = tx_machine_new(&host, hooks, seed);
    ks_set_reserved(node_keyspace(node), is_reserved, d->machine);
    drivers_observe(node, &observer);
    gateway_listen(node, &events);
}

void tx_driver_stop(struct node *node)
{
    struct tx_driver *d = node->tx;
    if (!d)
        return;
    node_published(node)->ledger = NULL;
    tx_machine_free(d->machine);
    slot_locks_free(d->locks);
    buf_done(&d->text);
    mem_free(d);
    node->tx = NULL;
}
