/* Passes the events of the cluster and replication drivers to the parts of the slot migration driver. */
#include "server/drivers/migration/migrations_inner.h"

#include "common/log.h"
#include "server/drivers/observer.h"
#include "server/drivers/replication/replication.h"
#include "server/keyspace/slots.h"
#include "server/request/dispatch.h"

static void drop_at_once(struct slot_jobs *j, const uint8_t *slots)
{
    uint64_t keys = 0;
    for (unsigned slot = 0; slot < CLUSTER_SLOTS; slot++)
        if (cluster_serves(slots, slot))
            keys += ks_drop_slot(node_keyspace(j->node), slot);
    if (keys)
        log_warning("Deleted %llu keys in slots that are now owned by other nodes", (unsigned long long)keys);
}

static void drop_keys(struct slot_jobs *j, const uint8_t *slots)
{
    if (dispatch_is_busy(node_dispatch(j->node))) {
        for (size_t i = 0; i < SLOT_MAP_BYTES; i++)
            j->lost_in_script[i] |= slots[i];
    } else if ((j->had_jobs || migration_running(j->machine)) && !replication_is_replica(node_replication(j->node))) {
        slot_jobs_drop_keys(j, slots);
    } else {
        drop_at_once(j, slots);
    }
}

/* The keys are not deleted in steps, because an import of the same slots may be waiting for the script too. */
void slot_jobs_after_script(struct slot_jobs *j)
{
    drop_at_once(j, j->lost_in_script);
    memset(j->lost_in_script, 0, sizeof(j->lost_in_script));
    slot_jobs_hide(j);
}

static void on_activity(struct node *node, struct driver_activity *activity)
{
    activity->drops_keys |= slot_jobs_drop_pending(slot_jobs_of(node));
}

static void on_action(struct node *node, const struct cluster_action *a)
{
    struct slot_jobs *j = slot_jobs_of(node);
    if (a->kind == CLUSTER_FOLLOW)
        slot_jobs_demoted(j);
    else if (a->kind == CLUSTER_DROP_SLOT_KEYS)
        drop_keys(j, a->drop.slots);
    else if (a->kind == CLUSTER_MIGRATE)
        slot_jobs_perform(j, a->migration);
}

static void on_stepped(struct node *node)
{
    struct slot_jobs *j = slot_jobs_of(node);
    slot_jobs_after_step(j);
    j->had_jobs = migration_running(j->machine) > 0;
}

static void on_command(struct node *node, const struct cluster_command *command)
{
    struct slot_jobs *j = slot_jobs_of(node);
    move_notes_command(&j->notes, node, j->machine, command);
}

static void on_settling(struct node *node)
{
    struct slot_jobs *j = slot_jobs_of(node);
    moves_turn(&j->moves, node);
    move_notes_tick(&j->notes, node, j->machine);
}

static void on_settled(struct node *node, usec_t *deadline)
{
    usec_t next = slot_jobs_turn(slot_jobs_of(node));
    if (next < *deadline)
        *deadline = next;
}

void slot_jobs_observe(struct slot_jobs *j)
{
    static const struct driver_observer observer = {
        .activity = on_activity,
        .sync_loaded = slot_jobs_loaded,
        .cluster_action = on_action,
        .cluster_stepped = on_stepped,
        .cluster_command = on_command,
        .cluster_settling = on_settling,
        .cluster_settled = on_settled,
    };
    j->had_jobs = migration_running(j->machine) > 0;
    drivers_observe(j->node, &observer);
}
