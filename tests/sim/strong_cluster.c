/* ouro-sim --strong --cluster: a cluster whose slots stay in their shards; see strong_play.h.
 *
 * In most runs only shard 0 uses strong mode and has replicas, and the other masters are its witnesses. In the others,
 * every shard has a replica and uses strong mode. */
#include "tests/sim/crew_play.h"
#include "tests/sim/excuses.h"
#include "tests/sim/map_checks.h"
#include "tests/sim/seat_checks.h"
#include "tests/sim/strong_play.h"

struct strong_cluster {
    struct play play; /* first */
    struct crew crew;
    uint32_t strayed; /* a bit for each node that the operator has moved to another shard by mistake */
};

static struct strong_cluster *cluster_of(struct play *p)
{
    return (struct strong_cluster *)p;
}

static struct bus_node *bus_of(struct play *p, int member)
{
    return cluster_of(p)->crew.nodes[member];
}

/* ---- the operator ---- */

static void operate(struct play *p, int member)
{
    p->ordered_at = world_now(p->w);
    bus_node_failover(bus_of(p, member), CLUSTER_FAILOVER_DEFAULT);
}

static void promote(struct play *p, int member)
{
    struct bus_node *b = bus_of(p, member);
    if (!cluster_is_replica(bus_node_machine(b)))
        bus_node_bump_epoch(b);
    else
        bus_node_failover(b, world_chance(p->w, 30) ? CLUSTER_FAILOVER_FORCE : CLUSTER_FAILOVER_TAKEOVER);
}

static void resync(struct play *p, int member, int master)
{
    world_trace(p->w, p->members[member].hosts[0], "is sent CLUSTER REPLICATE %d", master);
    bus_node_replicate(bus_of(p, member), bus_of(p, master));
}

static void follow(struct play *p, int member, int other)
{
    uint32_t strays = (uint32_t)(p->members[member].shard != p->members[other].shard) << member;
    cluster_of(p)->strayed |= strays;
    p->strong->told_to_leave |= strays;
    resync(p, member, other);
}

static void promoted(void *ctx, int node, int master, enum promotion how)
{
}

/* ---- recovery ---- */

static bool can_recover(const struct play *p, int dead)
{
    const struct strong_cluster *c = (const struct strong_cluster *)p;
    if (c->strayed || (c->crew.masters < 3 && !map_checks_has_seats(c->crew.map)))
        return false;
    for (int i = 0; i < p->n; i++)
        for (int shard = 0; shard < c->crew.masters && i != dead; shard++)
            if (bus_node_shard_owner(c->crew.nodes[i], shard) == dead && !strong_play_uses(p, dead))
                return false;
    return true;
}

/* As the manual says for nodes that were replicas of each other before REPLICATION FORCE. */
static void assign_orphaned_slots(struct play *p, int member)
{
    int shard = p->members[member].shard, masters = cluster_of(p)->crew.masters;
    if (!strong_recovery_forced(p->strong->recovery) || !strong_play_uses(p, member) || !play_is_master(p, member) ||
        !node_strong_view(p->members[member].data).lease_ms)
        return;
    for (int i = 0; i < p->n; i++)
        if (i != p->dead && bus_node_shard_owner(bus_of(p, i), shard) >= 0)
            return;
    excuse_run(p->w, "an operator assigned slots after REPLICATION FORCE");
    bus_node_add_slots(bus_of(p, member), (struct cluster_range){ CLUSTER_SLOTS * shard / masters,
                                                                  CLUSTER_SLOTS * (shard + 1) / masters - 1 });
}

/* A stray node can stand for election in a shard without strong mode, and get `strong yes` before the map names it.
 * It then refuses the promotion, and its shard has no member to replace it. The setting has to be undone first. */
static void finish_promotion(struct play *p, int stray)
{
    struct node *data = p->members[stray].data;
    if (play_is_up(p, stray) && !cluster_is_replica(bus_node_machine(bus_of(p, stray))) && !play_is_master(p, stray) &&
        node_wants_strong(data) && !node_strong_view(data).shard && node_set_strong(data, false)) {
        excuse_run(p->w, "an operator turned strong mode off to complete a promotion");
        play_for(p, p->timeout);
        (void)node_set_strong(data, true);
    }
}

static const char *disagreement(struct play *p, msec_t waited)
{
    struct strong_cluster *c = cluster_of(p);
    const struct bus_node *first = c->crew.nodes[p->dead == 0];
    for (int i = 0; i < p->n && p->faults_over && c->strayed; i++) {
        int shard = p->members[i].shard, owner = i == p->dead ? -1 : bus_node_shard_owner(c->crew.nodes[i], shard);
        int master = node_master(p->members[i].data);
        if (owner < 0 || owner == i)
            continue;
        if (!strong_play_uses(p, i) && strong_play_uses(p, owner))
            finish_promotion(p, owner);
        if (master != p->members[owner].hosts[0] || p->members[owner].shard != shard)
            excuse_run(p->w, "an operator returned a node to its shard");
        if (master != p->members[owner].hosts[0])
            resync(p, i, owner);
        else if (p->members[owner].shard != shard) /* a master with slots can't be moved back */
            operate(p, i);
    }
    for (int i = 0; i < p->n && p->faults_over; i++)
        assign_orphaned_slots(p, i);
    for (int i = 0; i < p->n; i++)
        if (i != p->dead && !bus_node_agrees(c->crew.nodes[i], first))
            return "the cluster is down or disagrees about slots";
    return NULL;
}

static void describe(const struct play *p, int member)
{
    const struct bus_node *b = ((const struct strong_cluster *)p)->crew.nodes[member];
    world_trace(p->w, bus_node_host(b), "is %s with epoch %llu; node %d has shard 0",
                cluster_ok(bus_node_machine(b)) ? "ok" : "down", (unsigned long long)bus_node_epoch(b),
                bus_node_shard_owner(b, 0));
}

/* ---- a run ---- */

static const struct topology topology = {
    .serve = strong_play_serve,
    .operate = operate,
    .lose_power = crew_play_lose_power,
    .describe = describe,
    .resync = resync,
    .can_recover = can_recover,
    .disagreement = disagreement,
    .has_trials = true,
    .begin_turn = crew_play_begin_turn,
    .routes = crew_play_routes,
    .promote = promote,
    .follow = follow,
    .witness = crew_play_witness,
};

static void build(struct strong_cluster *c)
{
    struct play *p = &c->play;
    struct crew *crew = &c->crew;
    *crew = (struct crew){ .w = p->w, .node_timeout = p->timeout, .repl_ping_period = p->config.repl.ping_period_ms };
    crew->one_big_shard = world_chance(p->w, 85);
    crew->masters = crew->keys = crew->one_big_shard && world_chance(p->w, 30) ? 4 : 3;
    crew->n = crew->masters + (crew->one_big_shard ? (int)world_between(p->w, 1, 3) : crew->masters);
    if (play_seats) {
        crew->masters = crew->keys = seat_checks_masters(p->w);
        crew->one_big_shard = crew->masters == 1 || world_chance(p->w, 40);
        int replicas = crew->one_big_shard ? 1 + world_chance(p->w, 30) : crew->masters;
        crew->n = crew->masters + replicas + (crew->masters == 1);
    }
    crew->partial_coverage = world_chance(p->w, 85);
    for (int k = 0; k < crew->keys; k++)
        crew->key_slots[k].first = crew->key_slots[k].last = CLUSTER_SLOTS * (k + 1) / crew->masters - 1;
    crew->checks = cluster_checks_new(crew, (struct promotion_observer){ promoted, c });
    crew_play_build(p, crew);
    strong_play_build(p, crew->keys, crew->one_big_shard ? 1 : UINT32_MAX);
}

struct run_result run_strong_cluster(uint64_t seed)
{
    struct strong_cluster c = { 0 };
    play_init(&c.play, seed, &topology);
    build(&c);
    play_through(&c.play);
    return crew_play_end(&c.play);
}
