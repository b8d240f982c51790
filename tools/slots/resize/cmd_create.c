/* ouro-slots create: forms a cluster from empty nodes, or finishes an earlier attempt.
 *
 * Every step is safe to repeat: slots that have an owner stay with it, and a replica stays a replica. The command can
 * therefore run at every start of the nodes, as in docker-compose.yml, and twice at the same time. */
#include "common/memory/alloc.h"
#include "durability.h"
#include "inherit.h"
#include "join.h"
#include "tools/slots/commands.h"
#include "tools/slots/settings/drift.h"

static bool same_cluster(const struct member *a, const struct member *b)
{
    EACH_MEMBER(a->fleet, m)
        if (member_knows(a, m) && member_knows(b, m))
            return true;
    return false;
}

static bool all_assigned(const struct fleet *f)
{
    for (int s = 0; s < SLOTS; s++)
        if (!f->owner[s])
            return false;
    return true;
}

/* A node deletes its keys in slots that it loses. So no node may have keys while slots are being assigned, and all
 * nodes with keys or peers must be in one cluster. Returns the node that should introduce the others. */
static struct member *check_nodes(struct fleet *f)
{
    struct member *base = NULL;
    EACH_MEMBER(f, m) {
        bool keys = info_keys(m->info) > 0;
        if (!m->named || (!keys && !m->peers))
            continue;
        if (keys && !all_assigned(f))
            (void)fleet_fail(f,
                             "%s has keys, and some slots are unassigned. Assign them with 'ouro-slots fix', or "
                             "use empty nodes",
                             m->address);
        else if (base && !same_cluster(base, m))
            (void)fleet_fail(f,
                             keys ? "%s has keys from another cluster. " JOIN_NEEDS_EMPTY
                                  : "%s belongs to another cluster. " JOIN_NEEDS_REMOVAL,
                             m->address);
        base = base ? base : m;
    }
    bool overlap = false;
    EACH_MEMBER(f, m)
        overlap |= m->claimed > m->slots;
    EACH_MEMBER(f, m)
        if (overlap && m->claimed && !m->peers && m != base)
            (void)fleet_fail(f, "%s and another node claim the same slots. " JOIN_NEEDS_EMPTY, m->address);
    return fleet_error(f) ? NULL : base ? base : f->members[0];
}

/* A range goes to the node that already has a part of it, or else to the next master that has no slots. */
static struct member *range_owner(struct fleet *f, const struct seat *seats, int first, int last)
{
    for (int s = first; s <= last; s++)
        if (f->owner[s])
            return f->owner[s];
    struct member *best = NULL;
    for (int i = 0; i < f->n; i++)
        if (seats[i].role == SEAT_MASTER && (!best || f->members[i]->slots < best->slots))
            best = f->members[i];
    return best;
}

static bool assign_range(struct fleet *f, struct member *m, int first, int last)
{
    for (int s = first; m && s <= last; s++) {
        int from = s;
        while (s <= last && !f->owner[s])
            s++;
        if (s == from)
            continue;
        m->slots += s - from;
        if (!member_try(m, "CLUSTER ADDSLOTSRANGE %d %d", from, s - 1) && m->cause != CAUSE_SLOT_ASSIGNED)
            return member_failed(m);
    }
    return true;
}

static bool assign_slots(struct fleet *f, const struct seat *seats, int masters)
{
    for (int i = 0; i < f->n; i++) /* This fails harmlessly on a node that has an epoch or peers. */
        if (seats[i].role == SEAT_MASTER)
            (void)member_try(f->members[i], "CLUSTER SET-CONFIG-EPOCH %d", i + 1);
    bool ok = true;
    for (int first = 0, last = 0; ok && first < SLOTS; first = ++last) {
        while (last + 1 < SLOTS && slot_even_owner(last + 1, masters) == slot_even_owner(first, masters))
            last++;
        ok = assign_range(f, range_owner(f, seats, first, last), first, last);
    }
    return ok;
}

static bool named_are_reachable(struct fleet *f, void *context)
{
    (void)context;
    EACH_MEMBER(f, m)
        if (m->named && !m->reachable)
            return fleet_pending(f, "%s", m->error);
    return true;
}

/* A node that fails before the map exists would keep the cluster from getting one. */
static bool have_map(struct fleet *f, void *context)
{
    (void)context;
    EACH_MEMBER(f, m)
        if (!m->reachable)
            return true;
    EACH_MEMBER(f, m)
        if (m->awaits_map)
            return fleet_pending(f, "%s has no ownership map yet", m->address);
    return true;
}

static bool replicas_are_synced(struct fleet *f, void *context)
{
    (void)context;
    EACH_MEMBER(f, m)
        if (m->named && m->master && m->master->reachable && !info_is(m->info, "master_link_status", "up"))
            return fleet_pending(f, "%s has not synced with %s", m->address, m->master->address);
    return true;
}

/* A replica cannot be elected before its first sync. A cluster with keys is already in use, and a script that runs this
 * command at every start must not fail because a full sync takes long. */
static bool await_replicas(struct fleet *f)
{
    bool in_use = false;
    EACH_MEMBER(f, m)
        in_use |= m->reachable && info_keys(m->info) > 0;
    if (!in_use)
        return fleet_wait(f, f->o->wait_s, replicas_are_synced, NULL);
    if (fleet_wait_at_most(f, f->o->wait_s, replicas_are_synced, NULL) && !replicas_are_synced(f, NULL))
        progress_warn("%s yet, so it cannot take over", f->pending);
    return fleet_continues(f);
}

/* In strong mode, a new shard serves clients only after a replica has joined it. */
static bool await_strong_shards(struct fleet *f)
{
    char reason[STOP_REASON_SIZE];
    EACH_MEMBER(f, m)
        if (m->named && m->replica && member_is_stopped(m, reason) && !fleet_wait_for_replica(m))
            return false;
    fleet_refresh(f); /* A master may have been asked just before its replica joined. */
    EACH_MEMBER(f, m)
        if (m->named && m->slots && member_is_stopped(m, reason))
            progress_warn("%s rejects reads and writes. %s", m->address, reason);
    return true;
}

/* By default, three nodes become three masters and not a single one, unless they may vote without slots or strong mode
 * needs replicas. */
static int count_masters(struct fleet *f, bool quiet)
{
    const struct options *o = f->o;
    int masters = join_data_nodes(f) / (1 + o->replicas);
    bool wants_seats = false;
    EACH_MEMBER(f, m)
        wants_seats |= m->may_vote;
    if (quiet || o->replicas_given || masters >= 3 || wants_seats || all_assigned(f))
        return masters;
    if (o->nodes_n == 3 && !info_find(f->members[0]->info, "strong_serving"))
        masters = 3;
    progress_warn("the cluster gets %d master%s and %d replica%s; choose another layout with --replicas. Automatic "
                  "failover needs a replica for each master, and three masters or cluster-voter yes on three nodes",
                  PLURAL(masters), PLURAL(o->nodes_n - masters));
    return masters;
}

static bool form(struct fleet *f, struct member *via, bool quiet, bool *ret_changed)
{
    int masters = count_masters(f, quiet), missing = masters, n = f->n;
    bool assigned = all_assigned(f);
    struct seat *seats = join_seats(f);
    for (int i = 0; i < n; i++)
        missing -= f->members[i]->named && seats[i].role == SEAT_MASTER;
    spread_seats(seats, n, missing);
    *ret_changed = !assigned;
    for (int i = 0; i < n; i++) {
        const struct member *m = f->members[i];
        *ret_changed |= m->named && (!member_knows(via, m) || (seats[i].master >= 0 && !m->replica));
        if (assigned && m->named && seats[i].role == SEAT_MASTER && !m->slots)
            progress_warn("%s gets no slots, because all are assigned; use 'ouro-slots add' to move some to it",
                          m->address);
    }
    if (*ret_changed && !quiet)
        join_describe(f, seats);
    if (!quiet) {
        join_warn_of_risk(f, seats);
        drift_warn(f);
    }
    bool ok = inherit_check_logins(f, seats) && (assigned || durability_apply(f, durability_plan(f, seats))) &&
              (f->o->dry_run || assigned || assign_slots(f, seats, masters));
    if (ok && !f->o->dry_run) {
        progress_bar(1, 3, "introducing the nodes");
        ok = join_meet(f, via);
        progress_bar(2, 3, "attaching the replicas");
        ok = ok && join_replicate(f, seats, n) && await_strong_shards(f) && await_replicas(f) &&
             fleet_await_witnesses(f) && fleet_wait(f, f->o->wait_s, have_map, NULL);
    }
    mem_free(seats);
    return ok;
}

bool create_cluster(struct fleet *f, bool quiet, struct member *ret_nodes[], bool *ret_changed)
{
    const struct options *o = f->o;
    if (o->nodes_n < 1 + o->replicas)
        return fleet_fail(f, "there are not enough nodes for masters with %d replica%s each", PLURAL(o->replicas));
    if (!join_dial(f, o->wait_s, ret_nodes) || !fleet_wait(f, o->wait_s, named_are_reachable, NULL))
        return false;
    if (join_data_nodes(f) < 1 + o->replicas)
        return fleet_fail(f, "there are not enough nodes for masters with %d replica%s each, because a node with "
                             "cluster-voter only holds no data", PLURAL(o->replicas));
    struct member *via = check_nodes(f);
    return via && form(f, via, quiet, ret_changed);
}

static void print_json(const struct options *o, struct member *const nodes[], const char *result)
{
    struct json j = JSON_INIT;
    progress_result(&j, result);
    json_array(&j, "nodes");
    for (int i = 0; i < o->nodes_n; i++) {
        json_object(&j, NULL);
        json_str(&j, "id", nodes[i]->id);
        json_str(&j, "address", o->nodes[i]);
        if (!o->dry_run)
            json_str(&j, "role", member_role(nodes[i]));
        json_end_object(&j);
    }
    json_end_array(&j);
    json_end_object(&j);
    json_print(&j, stdout);
}

int cmd_create(const struct options *o)
{
    progress_start(o, o->dry_run); /* Scripts read the output of a real run as a single JSON object. */
    struct fleet *f = fleet_new(o);
    struct member *nodes[NODES_MAX];
    bool changed = false, ok = create_cluster(f, false, nodes, &changed);
    if (changed)
        fleet_await_doctor(f);
    int code = 0, masters = 0;
    EACH_MEMBER(f, m)
        masters += m->named && !m->replica && !m->only_votes;
    const char *result = changed ? "created" : "already";
    if (ok && o->json)
        print_json(o, nodes, o->dry_run ? "dry-run" : result);
    else
        code = progress_finish(fleet_error(f), "%s a cluster of %d node%s with %d master%s", result,
                               PLURAL(o->nodes_n), PLURAL(masters));
    fleet_free(f);
    return code;
}
