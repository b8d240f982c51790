/* Decides what the transaction machine may do, and runs it once per event loop iteration. Its records then reach the
 * replicas and the append-only file before its messages leave. */
#include "server/gateway/tx/inner.h"

#include "cluster/cluster.h"
#include "cluster/migration/migration.h"
#include "common/log.h"
#include "server/disk/aof.h"
#include "server/gateway/gateway.h"
#include "server/request/dispatch.h"
#include "server/request/slot_locks.h"
#include "server/request/published.h"

enum {
    DRAIN_MS = 1000, /* After this time, a planned failover leaves the remaining transactions to the successor. */
    TEXT_KEPT = 16 * 1024,
    QUIET_MS = 60000, /* between two warnings about the disk */
};

/* A planned failover or a shutdown has paused the clients, but treats the stream as final only when this is false. */
static bool may_still_write(const struct tx_driver *d)
{
    return d->running || (tx_stats(d->machine)->running && (!d->drain_until || tx_driver_now(d) < d->drain_until));
}

static enum tx_mode paused_mode(struct tx_driver *d)
{
    if (!cluster_hands_over(d->cluster) && !drivers_activity(d->node).shutdown_pauses)
        return TX_PAUSED;
    if (!d->drain_until)
        d->drain_until = tx_driver_now(d) + DRAIN_MS;
    return may_still_write(d) && dispatch_paused(node_dispatch(d->node)) == PAUSE_WRITE ? TX_DRAINING : TX_PAUSED;
}

static enum tx_mode current_mode(struct tx_driver *d)
{
    unsigned gates = node_gates(d->node);
    enum tx_mode mode = tx_driver_now(d) < d->hold_until ? TX_DRAINING : TX_SERVING;
    if (dispatch_paused(node_dispatch(d->node)) != PAUSE_NONE)
        mode = paused_mode(d);
    else
        d->drain_until = 0;
    if (cluster_is_replica(d->cluster) || node_published(d->node)->replica ||
        (gates & (GATE_LOADING | GATE_LOADING_BESIDE)))
        return TX_FOLLOWING;
    bool serves =
        cluster_may_coordinate(d->cluster) && !(gates & GATE_STRONG) && !dispatch_is_busy(node_dispatch(d->node));
    return serves ? mode : TX_PAUSED;
}

bool tx_driver_is_awake(struct node *node)
{
    struct tx_driver *d = node->tx;
    if (!d->awake)
        d->awake = gateway_is_used(node->gateway) || tx_stats(d->machine)->entries || migration_running(d->cluster);
    return d->awake;
}

static void run_machine(struct tx_driver *d)
{
    struct node *node = d->node;
    enum tx_mode mode = current_mode(d);
    if (d->text.cap > TEXT_KEPT)
        buf_done(&d->text);
    if (mode == d->mode && tx_driver_now(d) < tx_deadline(d->machine))
        return;
    if (mode != d->mode)
        slot_locks_resume_all(d->locks);
    d->mode = mode;
    dispatch_freeze_time(node_dispatch(node)); /* updates the keyspace's clock */
    dispatch_thaw_time(node_dispatch(node));
    d->running = true;
    tx_run(d->machine, mode, tx_driver_now(d));
    d->running = false;
    slot_locks_turn(d->locks, tx_stats(d->machine)->entries > 0, tx_driver_now(d));
}

static void report_overdue_sync(struct tx_driver *d)
{
    if (!tx_stats(d->machine)->is_sync_overdue || tx_driver_now(d) < d->quiet_until)
        return;
    d->quiet_until = tx_driver_now(d) + QUIET_MS;
    log_warning("A sync of the append-only file is overdue. Transactions across shards continue without it after %d "
                "ms, so a power failure could leave them partly applied.",
                TX_SYNC_WAIT_MS);
}

void tx_driver_turn(struct node *node)
{
    run_machine(node->tx);
    report_overdue_sync(node->tx);
    if (tx_awaits_sync(node->tx->machine))
        aof_request_sync(node_aof(node));
}

usec_t tx_driver_deadline(struct node *node)
{
    struct tx_driver *d = node->tx;
    if (tx_stats(d->machine)->entries && current_mode(d) != d->mode)
        return 0;
    msec_t deadline = tx_deadline(d->machine);
    return deadline == INT64_MAX ? INT64_MAX : deadline * 1000;
}

void tx_driver_hold(struct node *node, msec_t ms)
{
    node->tx->hold_until = tx_driver_now(node->tx) + ms;
}

void tx_driver_activity(struct node *node, struct driver_activity *activity)
{
    activity->runs_transactions |= node->tx && node->tx->mode != TX_FOLLOWING && may_still_write(node->tx);
}

/* ---- queries ---- */

struct tx_machine *tx_driver_machine(struct node *node)
{
    return node->tx->machine;
}
