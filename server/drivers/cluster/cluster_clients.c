/* Clients of a cluster node when slots change hands (see cluster_clients.h). */
#include "server/drivers/cluster/cluster_clients.h"

#include "common/memory/alloc.h"
#include "common/keyslot.h"
#include "server/clients/blocked.h"
#include "server/clients/clients.h"
#include "server/drivers/cluster/cluster.h"
#include "server/base/parts.h"
#include "server/clients/pubsub.h"
#include "server/clients/tracking.h"
#include "server/keyspace/keyspace.h"
#include "server/request/route.h"

/* ---- blocked ---- */

static bool must_leave(void *ctx, struct client *client, const struct command_entry *cmd, int argc,
                       const struct bytes *argv, struct buf *ret_error)
{
    (void)ctx;
    return !route_still_served(client, cmd, argc, argv, ret_error);
}

/* ---- shard channels ---- */

static bool is_of_this_shard(const struct cluster *machine, unsigned slot)
{
    const struct cluster_node *owner = cluster_owner(machine, slot), *me = cluster_myself(machine);
    if (!owner)
        return false;
    if (owner == me)
        return true;
    struct cluster_node_view view;
    cluster_view(machine, me, &view);
    return view.master == owner;
}

struct leaving {
    const struct cluster *machine;
    struct bytes *names;
    size_t n, cap;
};

static void note_leaving(void *ctx, struct bytes channel)
{
    struct leaving *l = ctx;
    if (is_of_this_shard(l->machine, key_slot(channel)))
        return;
    if (l->n == l->cap) {
        l->cap = l->cap ? l->cap * 2 : 16;
        l->names = mem_realloc(l->names, l->cap * sizeof(*l->names));
    }
    l->names[l->n++] = bytes_of(mem_dup(channel.n ? channel.p : "", channel.n + !channel.n), channel.n);
}

static void end_shard_subscriptions(struct node *node, const struct cluster *machine)
{
    struct pubsub *p = node_pubsub(node);
    if (pubsub_count(p, PUBSUB_SHARD) == 0)
        return;
    struct leaving l = { .machine = machine };
    pubsub_each(p, NULL, PUBSUB_SHARD, note_leaving, &l);
    for (size_t i = 0; i < l.n; i++) {
        pubsub_end_channel(p, PUBSUB_SHARD, l.names[i]);
        mem_free((char *)l.names[i].p);
    }
    mem_free(l.names);
}

/* A slot that comes back later starts counting at zero. */
static void reset_stats_of_lost_slots(struct keyspace *ks, const struct cluster *machine)
{
    for (unsigned slot = 0; slot < KEY_SLOTS; slot++) {
        const struct ks_slot_stats s = ks_slot_stats(ks, slot);
        if ((s.cpu_ns | s.bytes_in | s.reads | s.writes) && !is_of_this_shard(machine, slot))
            ks_slot_reset_stats(ks, slot);
    }
}

static void invalidate_lost_slots(struct node *node, const struct cluster *machine)
{
    uint8_t foreign[KEY_SLOTS / 8] = { 0 };
    struct cluster_node_view me;
    cluster_view(machine, cluster_myself(machine), &me);
    const struct cluster_node *master = me.master ? me.master : cluster_myself(machine);
    for (unsigned slot = 0; slot < KEY_SLOTS; slot++)
        foreign[slot / 8] |= (uint8_t)((cluster_owner(machine, slot) != master) << slot % 8);
    tracking_set_foreign_slots(node_tracking(node), foreign);
}

void cluster_clients_slots_changed(struct node *node)
{
    const struct cluster *machine = cluster_driver_machine(node_cluster(node));
    invalidate_lost_slots(node, machine);
    blocked_send_away(node_blocked(node), must_leave, NULL);
    end_shard_subscriptions(node, machine);
    reset_stats_of_lost_slots(node_keyspace(node), machine);
}
