#include "server/drivers/moves.h"

#include "common/num.h"
#include "server/drivers/replication.h"
#include "server/base/parts.h"
#include "server/request/propagate.h"

/* How many replicas get the stream; 0 when one of them does not understand. */
static int listeners(struct node *node)
{
    const struct replication *rep = node_replication(node);
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    int online = 0;
    for (int i = 0; i < v.replicas; i++) {
        struct repl_replica_view r;
        repl_replica_at(replication_machine(rep), i, replication_now(rep), &r);
        if (!r.ouro)
            return 0;
        online += r.state == REPL_REPLICA_ONLINE;
    }
    return online;
}

static void tell(struct node *node, const struct cluster *machine, unsigned slot)
{
    const struct cluster_node *to = cluster_migrating_to(machine, slot);
    const struct cluster_node *other = to ? to : cluster_importing_from(machine, slot);
    char number[24];
    struct bytes argv[5] = { BYTES("CLUSTER"), BYTES("SETSLOT"),
                             bytes_of(number, num_format_i64(number, slot)) };
    argv[3] = to ? BYTES("MIGRATING") : other ? BYTES("IMPORTING") : BYTES("STABLE");
    if (other) {
        struct cluster_node_view v;
        cluster_view(machine, other, &v);
        argv[4] = bytes_of(v.name, CLUSTER_NAME);
    }
    propagate_to_replicas(node_propagate(node), 0, other ? 5 : 4, argv);
}

void moves_tell(struct node *node, const struct cluster *machine, unsigned slot)
{
    if (listeners(node))
        tell(node, machine, slot);
}

int moves_tell_newcomers(struct node *node, const struct cluster *machine, int told)
{
    unsigned slot = cluster_next_move(machine, 0);
    if (slot == CLUSTER_SLOTS || cluster_is_replica(machine))
        return 0;
    int online = listeners(node);
    for (; online > told && slot < CLUSTER_SLOTS; slot = cluster_next_move(machine, slot + 1))
        tell(node, machine, slot);
    return online;
}
