/* ouro-slots add: joins empty nodes as new shards or as replicas, and moves a share of the load to the new masters.
 *
 * Nodes that have joined already keep their roles, so running the command again continues an interrupted run. */
#include "common/memory/alloc.h"
#include "durability.h"
#include "inherit.h"
#include "join.h"
#include "mover.h"
#include "tools/slots/commands.h"
#include "tools/slots/settings/drift.h"
#include "tools/slots/settings/omissions.h"

/* redis-cli's add-node takes the new node first. Returns false if the operator seems to have used that order. */
static bool is_in_right_order(struct fleet *f, int members, struct member *const *nodes)
{
    const struct options *o = f->o;
    const struct member *first = f->members[0];
    int existing = 0;
    while (existing < o->nodes_n && !nodes[existing]->peers && !nodes[existing]->state_ok)
        existing++;
    if (members > 1 || first->slots || info_keys(first->info) > 0 || existing == o->nodes_n)
        return true;
    struct buf others = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < o->nodes_n; i++)
        if (i != existing)
            (void)buf_printf(&others, " %s", o->nodes[i]);
    (void)fleet_fail(f,
                     "%s is empty and belongs to no cluster. A node of the existing cluster must come first. Run this "
                     "with the same options: ouro-slots add %s %s:%d%s",
                     first->address, o->nodes[existing], o->server.host, o->server.port, buf_cstr(&others));
    buf_done(&others);
    return false;
}

static bool seat_as_replicas(struct fleet *f, struct seat *seats)
{
    bool any = strcmp(f->o->replica_of, "auto") == 0;
    struct member *master = any ? NULL : fleet_lookup(f, f->o->replica_of);
    if (!any && (!master || !member_shard(master)->slots))
        return fleet_fail(f, "%s is not a node of a shard in this cluster", f->o->replica_of);
    for (int i = 0; i < f->n; i++) {
        struct member *m = f->members[i];
        if (m->named && (m->slots || (master && m->replica && m->master != member_shard(master))))
            return fleet_fail(f, "%s already has another role in this cluster; remove it first", m->address);
        seats[i].closed = master && m != member_shard(master);
    }
    spread_seats(seats, f->n, 0);
    return true;
}

static bool seat_as_shards(struct fleet *f, struct seat *seats)
{
    const struct options *o = f->o;
    int data_nodes = join_data_nodes(f), missing = o->replicas_given ? data_nodes / (1 + o->replicas) : 1;
    if (data_nodes && missing < 1)
        return fleet_fail(f, "there are not enough nodes for a master with %d replica%s", PLURAL(o->replicas));
    for (int i = 0; i < f->n; i++) {
        const struct member *m = f->members[i];
        if (m->named && m->master && !m->master->named)
            return fleet_fail(f, "%s is already a replica of %s; remove it first", m->address, m->master->address);
        seats[i].closed = !m->named;
        missing -= m->named && seats[i].role == SEAT_MASTER;
    }
    spread_seats(seats, f->n, missing);
    return true;
}

/* A replica ignores its maxmemory, but it would evict keys or reject writes as soon as it is promoted. */
static bool replicas_have_room(struct fleet *f, const struct seat *seats, const struct mover *v,
                               const struct transfer *list, int n)
{
    for (int i = 0; i < f->n; i++) {
        if (!f->members[i]->named || f->members[i]->replica || seats[i].master < 0)
            continue;
        const struct member *master = f->members[seats[i].master];
        double bytes = 0;
        for (int s = 0; s < SLOTS; s++)
            bytes += f->owner[s] == master ? v->loads[s].of[BY_MEMORY] : 0;
        for (int k = 0; k < n; k++)
            bytes += list[k].to == master ? v->loads[list[k].slot].of[BY_MEMORY] : 0;
        if (!mover_has_room(f->members[i], bytes))
            return false;
    }
    return true;
}

static bool join_and_sync(struct fleet *f, const struct seat *seats)
{
    int n = f->n;
    if (!join_meet(f, f->members[0])) {
        join_undo(f);
        return false;
    }
    if (!join_replicate(f, seats, n))
        return false;
    EACH_MEMBER(f, m)
        if (m->named && m->replica && !fleet_wait_for_replica(m))
            return false;
    for (int i = 0; i < n; i++)
        if (f->members[i]->named && seats[i].role == SEAT_MASTER &&
            !join_copy_libraries(f, member_shard(f->members[i])))
            return false;
    return true;
}

static void advise_on_throughput(struct fleet *f)
{
    double requests = 0;
    EACH_MEMBER(f, m)
        requests += info_number(m->info, "gateway_requests");
    if (requests > 0)
        progress_step("Note: for clients of the gateway port, a shard adds memory, but makes pipelines and multi-key "
                      "commands slower. For their throughput, spread them over replicas (--replica-of), or use "
                      "'ouro-slots serve --gateways'.");
}

static bool add(struct fleet *f, struct mover *v, const struct seat *seats)
{
    struct member *filled[NODES_MAX + 1] = { NULL };
    for (int i = 0, k = 0; i < f->n; i++)
        if (f->members[i]->named && seats[i].role == SEAT_MASTER)
            filled[k++] = f->members[i];
    int n = 0;
    struct transfer *list = filled[0] ? rebalance_plan(v, filled, NULL, &n) : NULL;
    bool ok = filled[0] ? list != NULL : fleet_loads(f, v->loads);
    ok = ok && replicas_have_room(f, seats, v, list, n);
    if (ok && n) {
        omissions_warn_of_outside_replicas(f);
        advise_on_throughput(f);
    }
    if (ok) {
        join_describe(f, seats);
        struct durability durability = n ? durability_plan(f, seats) : (struct durability){ 0 };
        rebalance_describe(v, list, n);
        join_warn_of_risk(f, seats);
        ok = f->o->dry_run || (join_and_sync(f, seats) && durability_apply(f, durability) && mover_run(v, list, n) &&
                               fleet_await_witnesses(f));
    }
    mem_free(list);
    return ok;
}

static bool prepare(struct fleet *f, struct mover *v)
{
    struct member *nodes[NODES_MAX];
    int members = f->n;
    f->dialer.allows_anonymous = true;
    return join_dial(f, fleet_patience(f), nodes) && is_in_right_order(f, members, nodes) && join_admit(f, members) &&
           rebalance_prepare(v);
}

bool add_listed(struct mover *v)
{
    struct fleet *f = v->fleet;
    if (!prepare(f, v))
        return false;
    struct seat *seats = join_seats(f);
    bool seated = f->o->replica_of ? seat_as_replicas(f, seats) : seat_as_shards(f, seats);
    bool ok = seated && inherit_settings(f, seats) && add(f, v, seats);
    mem_free(seats);
    return ok;
}

int cmd_add(const struct options *o)
{
    progress_start(o, true);
    struct fleet *f = fleet_new(o);
    struct mover *v = mover_new(f);
    if (fleet_open(f) && add_listed(v))
        drift_warn(f);
    fleet_await_doctor(f);
    int code = progress_finish(fleet_error(f), "Done. The cluster has %d node%s. Moved %d slot%s with %.0f key%s.",
                               PLURAL(f->n), PLURAL(v->done), PLURAL(v->keys));
    mem_free(v);
    fleet_free(f);
    return code;
}
