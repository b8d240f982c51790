/* See travel.h. */
#include "tests/sim/travel.h"

#include <inttypes.h>

#include "tests/sim/excuses.h"
#include "tests/sim/map_checks.h"

enum { SETTLE_MS = 1000 }; /* until the replicas have heard of a move that has ended */
enum stage { RESTS, IMPORTING, MIGRATING, MOVED, TOLD_TARGET };
static const char *const names[] = { "done", "importing", "migrating", "key moved", "the target owns its slot" };

void travel_count(struct travel *t, int key)
{
    enum { HOPS = 5 };
    struct travel_key *k = &t->keys[key];
    struct world *w = t->crew->w;
    int at = (int)world_between(w, 0, (uint64_t)t->crew->n - 1), to;
    bool asking = false;
    for (int hop = 0; hop < HOPS && at >= 0; hop++, at = to) {
        uint64_t value;
        enum bus_answer answer = bus_node_count(t->crew->nodes[at], key, asking, &value, &to);
        if (answer == BUS_REFUSED)
            return;
        asking = answer == BUS_ASK;
        if (answer != BUS_DONE)
            continue;
        if (value != k->count + 1 &&
            !excused(w, !k->promised, "a key lost writes after a fault or a repair in a run with key-by-key moves"))
            world_fail(w, "move-loses-writes", "key %d is %" PRIu64 " at node %d after %" PRIu64 " was acknowledged",
                       key, value, at, k->count);
        k->count = value;
        return;
    }
}

static void begin(struct travel *t, int key)
{
    struct travel_key *k = &t->keys[key];
    struct world *w = t->crew->w;
    const struct bus_node *any = t->crew->nodes[world_between(w, 0, (uint64_t)t->crew->n - 1)];
    if (!bus_node_runs(any))
        return;
    k->from = bus_node_key_owner(any, key);
    k->to = (int)world_between(w, 0, (uint64_t)t->crew->n - 1);
    if (k->from < 0 || k->to == k->from || !bus_node_runs(t->crew->nodes[k->to]) ||
        bus_node_shard(t->crew->nodes[k->to]) < 0)
        return;
    if (bus_node_setslot(t->crew->nodes[k->to], CLUSTER_SETSLOT_IMPORTING, key, t->crew->nodes[k->from]))
        k->stage = IMPORTING;
}

/* What is refused or not answered is tried again with the next step; peace mends what can no more go on. */
void travel_step(struct travel *t, int key)
{
    struct travel_key *k = &t->keys[key];
    struct bus_node *from = t->crew->nodes[k->from], *to = t->crew->nodes[k->to];
    int before = k->stage;
    switch ((enum stage)k->stage) {
    case RESTS:
        begin(t, key);
        break;
    case IMPORTING: /* redis-cli looks first whether all is well */
        k->stage += bus_node_runs(from) && !cluster_holds_back(bus_node_machine(from)) &&
                    bus_node_setslot(from, CLUSTER_SETSLOT_MIGRATING, key, to);
        break;
    case MIGRATING:
        k->stage += bus_node_runs(from) && bus_node_migrate(from, to, key);
        break;
    case MOVED: /* With a map, the reply comes after the commit. */
        k->stage += bus_node_setslot(to, CLUSTER_SETSLOT_NODE, key, to) && bus_node_key_owner(to, key) == k->to;
        break;
    case TOLD_TARGET:
        (void)bus_node_setslot(from, CLUSTER_SETSLOT_NODE, key, to); /* it may know already */
        k->stage = RESTS;
        k->settles_at = world_now(t->crew->w) + SETTLE_MS;
        break;
    }
    if (k->stage != before)
        world_trace(t->crew->w, -1, "key %d from node %d to %d: %s", key, k->from, k->to, names[k->stage]);
}

void travel_hurt(struct travel *t, int node)
{
    int masters = t->crew->masters;
    for (int i = 0; i < masters; i++) {
        struct travel_key *k = &t->keys[i];
        bool involved = k->from % masters == node % masters || k->to % masters == node % masters;
        if (involved && (k->stage != RESTS || world_now(t->crew->w) < k->settles_at))
            k->promised = false;
    }
}

/* ---- mending ---- */

/* Of those who say that the slot is theirs, the one with the newest epoch. NULL: nobody. */
static struct bus_node *owner_of(const struct travel *t, int key)
{
    struct bus_node *found = NULL;
    for (int i = 0; i < t->crew->n; i++) {
        struct bus_node *b = t->crew->nodes[i];
        if (bus_node_runs(b) && bus_node_key_owner(b, key) == i &&
            (!found || bus_node_epoch(b) > bus_node_epoch(found)))
            found = b;
    }
    return found;
}

/* Nobody says that the slot is his: a source that gave it away had won it back under a newer epoch by then. */
static void cover(struct travel *t, int key)
{
    struct bus_node *found = NULL;
    for (int i = 0; i < t->crew->n; i++) {
        struct bus_node *b = t->crew->nodes[i];
        if (bus_node_runs(b) && bus_node_shard(b) >= 0 && (!found || node_key(bus_node_data(b), key)))
            found = b;
    }
    if (found)
        bus_node_take_slot(found, key);
}

/* As `redis-cli --cluster fix`: each slot gets an owner, its keys go there, then it is closed everywhere. */
void travel_mend(struct travel *t)
{
    for (int key = 0; key < t->crew->masters; key++) {
        if (!owner_of(t, key) && map_checks_repair(t->crew->map, key))
            cover(t, key);
        struct bus_node *owner = owner_of(t, key);
        for (int i = 0; i < t->crew->n && owner; i++) {
            struct bus_node *b = t->crew->nodes[i];
            if (b == owner || !bus_node_runs(b) || cluster_is_replica(bus_node_machine(b)))
                continue;
            if (t->keys[key].stage != RESTS || node_key(bus_node_data(b), key))
                excuse_run(t->crew->w, "an operator repaired an interrupted key-by-key move");
            (void)bus_node_migrate(b, owner, key);
            (void)bus_node_setslot(b, CLUSTER_SETSLOT_STABLE, key, NULL);
        }
        if (owner)
            (void)bus_node_setslot(owner, CLUSTER_SETSLOT_STABLE, key, NULL);
        t->keys[key].stage = RESTS;
        t->keys[key].promised = false;
    }
}

bool travel_rests(const struct travel *t)
{
    for (int key = 0; key < t->crew->masters; key++)
        for (int i = 0; i < t->crew->n; i++) {
            const struct bus_node *b = t->crew->nodes[i];
            if (!bus_node_machine(b) || cluster_is_replica(bus_node_machine(b)))
                continue;
            if (b != owner_of(t, key) && node_key(bus_node_data(b), key))
                return false;
        }
    return true;
}
