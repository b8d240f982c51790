/* See seat_checks.h. The capitalized names are properties of tests/model/one-shard.pml. */
#include "tests/sim/seat_checks.h"

#include "cluster/machine.h"

int seat_checks_masters(struct world *w)
{
    return world_chance(w, 60) ? 1 : world_chance(w, 70) ? 2 : 4;
}

void seat_checks_init(struct seat_checks *k, struct play *p)
{
    *k = (struct seat_checks){ .p = p, .disagrees = play_seats && world_chance(p->w, 15) && !p->trial };
    for (int i = 0; i < p->crew->n; i++)
        p->crew->is_willing[i] = play_seats;
}

/* Returns a bit for each node. */
static uint64_t voters_of(const struct crew *crew, const struct ownership_map *m)
{
    uint64_t voters = 0;
    for (size_t place = 0; place < map_places(m); place++)
        for (int i = 0; map_voter(m, place) && i < crew->n; i++)
            voters |= (uint64_t)(strcmp(map_voter(m, place), bus_node_name(crew->nodes[i])) == 0) << i;
    return voters;
}

/* THREE */
void seat_checks_committed(struct seat_checks *k, const struct ownership_map *old, const struct ownership_map *m)
{
    k->was_forced |= m->version != old->version + 1;
    if (k->was_forced && !k->was_ordered && old->n_seats)
        world_fail(k->p->w, "forced-without-order", "a map with seats is overruled, although no operator asked");
    for (int i = 0; i < k->p->crew->n && old->n_seats && !k->was_forced && !m->ended; i++) {
        const struct map_line *before = map_naming(old, bus_node_name(k->p->crew->nodes[i]));
        const struct map_line *now = before && before->n_slots ? map_shard(m, before->shard) : NULL;
        if (!now || strcmp(now->master, before->master) == 0)
            continue;
        if (m->voters < 3)
            world_fail(k->p->w, "failover-loses-voter", "%u voters remain after node %d is replaced", m->voters, i);
        k->replaced[i].at = old->masters == 1 ? world_now(k->p->w) : 0;
        const struct cluster *c = bus_node_machine(k->p->crew->nodes[i]);
        k->replaced[i].own_at = c ? c->now : 0;
        k->replaced[i].epoch = now->epoch;
    }
}

/* FENCED. A voter that has accepted the successor may not know the outcome, and reveals it only after a round.
 * That round may need the old master's vote, so the time counts from when it last asked for a new lease. */
static void check_fenced(const struct seat_checks *k, int node, const struct cluster *c)
{
    msec_t limit = (2 * k->p->timeout) + 2000, at = k->replaced[node].at;
    if (!at || k->was_forced || !c->me->n_slots || !c->confirmed || !has_lease(c) ||
        c->me->config_epoch >= k->replaced[node].epoch)
        return;
    for (int i = 0; i < k->p->crew->n; i++)
        limit += 8 * k->p->crew->slow_disk_ms[i];
    bool has_new_clock = k->p->members[node].boot_at >= at;
    msec_t own_time = c->now - max_ms(c->lease.since, has_new_clock ? 0 : k->replaced[node].own_at);
    if (c->ownership.live && min_ms(world_now(k->p->w) - at, own_time) <= limit)
        return;
    world_fail(k->p->w, "replaced-master-serves", "node %d has a lease %lld ms after it was replaced", node,
               (long long)(world_now(k->p->w) - at));
}

/* AGREED depends on these rules, but a run rarely turns their violation into two different maps. */
static void check_votes(const struct seat_checks *k, int node, const struct cluster *c, struct seat_view now)
{
    const struct seat_view *was = &k->seen[node];
    if (was->live && now.voters != was->voters && c->ownership.round.won)
        world_fail(k->p->w, "votes-outlast-voters", "node %d would skip the vote although the voters are new", node);
    if (!was->live && (c->me->seat || (now.id == c->ownership.left.id && now.version < c->ownership.left.version)))
        world_fail(k->p->w, "forgetful-voter", "node %d returns to a map in which it may have voted", node);
}

/* FENCED depends on this rule in the same way. */
static void check_departure(const struct seat_checks *k, int node, const struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    for (size_t place = m->n; place < map_places(m) && c->me->n_slots && c->size == 1; place++)
        if (node_is(voter_at(c, m, place), CLUSTER_NODE_PFAIL))
            world_fail(k->p->w, "master-leaves-alone", "node %d becomes its own majority while a seat is silent", node);
}

void seat_checks_step(struct seat_checks *k, int node)
{
    const struct cluster *c = bus_node_machine(k->p->crew->nodes[node]);
    const struct ownership *o = &c->ownership;
    struct seat_view *was = &k->seen[node];
    if (!play_seats)
        return;
    k->was_ordered |= o->takeover || o->order.since;
    check_fenced(k, node, c);
    if (!o->live && was->live && c->steps > 1)
        check_departure(k, node, c);
    if (!o->live) {
        *was = (struct seat_view){ 0 };
    } else if (was->id != o->map->id || was->version != o->map->version) {
        struct seat_view now = { true, o->map->id, o->map->version, voters_of(k->p->crew, o->map) };
        if (c->steps > 1) /* A new process has its map and its votes from nodes.conf. */
            check_votes(k, node, c, now);
        *was = now;
    }
}

static void set_willing(struct crew *crew, int node, bool is_willing)
{
    if (crew->is_willing[node] == is_willing || !bus_node_runs(crew->nodes[node]))
        return;
    world_trace(crew->w, -1, "node %d has cluster-voter %s", node, is_willing ? "yes" : "no");
    crew->is_willing[node] = is_willing;
    bus_node_reconfigure(crew->nodes[node]);
}

void seat_checks_operate(struct seat_checks *k)
{
    struct crew *crew = k->p->crew;
    for (int i = 0; i < crew->n && k->disagrees && k->p->faults && !k->p->faults_over; i++)
        set_willing(crew, i, world_chance(crew->w, crew->is_willing[i] ? 97 : 30));
}

const char *seat_checks_problem(struct seat_checks *k, const struct ownership_map *m)
{
    unsigned wanted = map_seats_for(m->masters);
    for (int i = 0; i < k->p->crew->n; i++)
        set_willing(k->p->crew, i, play_seats);
    bool is_due = play_seats && m->masters + wanted <= (unsigned)k->p->crew->n;
    return is_due && m->n_seats != wanted ? "the map has no seats" : NULL;
}
