/* ouro-sim --places: a cluster of up to 12 shards on several hosts and zones loses a whole place at once.
 *
 * Before the loss, zones can be configured late, and masters can hand over. The run then takes the health verdict as
 * `ouro-slots status` does, from what each node says about itself, and checks that:
 *  - the witnesses endanger no place that the cluster could otherwise lose;
 *  - after the loss of a place that the verdict calls safe, every shard accepts writes without an operator. */
#include <stdio.h>

#include "cluster/health.h"
#include "tests/sim/crew_play.h"
#include "tests/sim/excuses.h"
#include "tests/sim/strong_play.h"

enum { SERVERS_MAX = 12, SETTLE_MS = 2500, RECOVERY_MS = 90 * 1000, LOOK_MS = 300 };

static const char *const zone_names[] = { "a", "b", "c", "d" };

struct places_play {
    struct play play; /* first */
    struct crew crew;
    char hosts[SERVERS_MAX][CLUSTER_IP];
    const char *zones[CREW_MAX]; /* where each node really is, whether or not it is configured; NULL without zones */
};

static struct places_play *places_of(struct play *p)
{
    return (struct places_play *)p;
}

static void serve(struct play *p)
{
    if (p->strong)
        return strong_play_serve(p);
    for (int i = 0; i < p->n; i++)
        if ((p->agreeing || world_chance(p->w, 20)) && bus_node_runs(p->crew->nodes[i]))
            (void)bus_node_write(p->crew->nodes[i], 1);
}

/* ---- the verdict ---- */

static int node_with_prefix(const struct crew *crew, uint64_t prefix)
{
    for (int i = 0; i < crew->n; i++)
        if (cluster_id_prefix(bus_node_name(crew->nodes[i])) == prefix)
            return i;
    return -1;
}

static struct health_node ask(const struct play *p, int member)
{
    const struct cluster *c = bus_node_machine(p->crew->nodes[member]);
    struct cluster_node_view me, master = { .port = BUS_NODE_PORT - 1 };
    cluster_view(c, cluster_myself(c), &me);
    if (me.master)
        cluster_view(c, me.master, &master);
    struct health_node node = {
        .host = me.ip,
        .zone = me.zone,
        .replica = me.master != NULL,
        .no_failover = me.flags & CLUSTER_NODE_NOFAILOVER,
        .master = master.port - BUS_NODE_PORT,
        .slots = me.slots,
        .min_replicas = p->config.repl.min_replicas,
    };
    uint64_t prefixes[CLUSTER_WITNESSES];
    node.witnesses.n = cluster_witnesses(c, cluster_myself(c), prefixes);
    for (int i = 0; i < node.witnesses.n; i++)
        node.witnesses.nodes[i] = node_with_prefix(p->crew, prefixes[i]);
    return node;
}

/* Returns the nodes of a random place that is safe to lose, or 0 if there is none. */
static uint32_t choose_safe_place(struct play *p)
{
    struct health_node nodes[CREW_MAX];
    for (int i = 0; i < p->n; i++)
        nodes[i] = ask(p, i);
    struct health_verdict v = { 0 };
    health_survey_places(&(struct health_input){ nodes, p->n, true, "SEED" }, &v);
    const struct placement_risk *chosen = NULL;
    uint64_t weights = 0;
    for (const struct placement_risk *r = v.places; r < v.places + v.places_n; r++) {
        world_trace(p->w, -1, "the loss of %s: %s", r->name, placement_danger_name(r->danger));
        if (r->danger == PLACEMENT_LOSES_WITNESSES)
            world_fail(p->w, "witnesses-exposed", "the shard of node %d would stop without %s", r->node, r->name);
        uint64_t weight = r->danger != PLACEMENT_SAFE ? 0 : r->zone ? 5 : 1;
        weights += weight;
        chosen = weight && world_between(p->w, 1, weights) <= weight ? r : chosen;
    }
    uint32_t lost = 0;
    for (int i = 0; chosen && i < p->n; i++)
        lost |= (uint32_t)(strcmp(chosen->zone ? places_of(p)->zones[i] : p->crew->hosts[i], chosen->name) == 0) << i;
    health_verdict_done(&v);
    return lost;
}

/* ---- the faults ---- */

static void configure_zones(struct play *p)
{
    for (int i = 0; i < p->n; i++) {
        if (p->crew->zones[i] || !places_of(p)->zones[i] || world_chance(p->w, 3))
            continue;
        p->crew->zones[i] = places_of(p)->zones[i];
        bus_node_reconfigure(p->crew->nodes[i]);
        play_for(p, (msec_t)world_between(p->w, 0, 50));
    }
}

static void hand_over(struct play *p)
{
    int member = (int)world_between(p->w, 0, (uint64_t)p->n - 1);
    if (!cluster_is_replica(bus_node_machine(p->crew->nodes[member])))
        return;
    p->ordered_at = world_now(p->w);
    bus_node_failover(p->crew->nodes[member], CLUSTER_FAILOVER_DEFAULT);
    play_for(p, LOOK_MS);
}

static int stopped_shard(const struct play *p, msec_t since)
{
    for (int shard = 0; shard < p->shards_n; shard++)
        if (p->shards[shard].written_at <= since)
            return shard;
    return NO_SHARD;
}

static void await_service(struct play *p)
{
    msec_t began = world_now(p->w);
    for (msec_t since = INT64_MAX; stopped_shard(p, since) != NO_SHARD;) {
        if (world_now(p->w) - began > RECOVERY_MS)
            world_fail(p->w, "safe-place-stops-shard", "shard %d accepts no writes %d s after the loss of a safe place",
                       stopped_shard(p, since), RECOVERY_MS / 1000);
        world_run(p->w, world_now(p->w) + LOOK_MS);
        since = world_now(p->w) - 1;
        p->agreeing = true;
        serve(p);
        p->agreeing = false;
        world_run(p->w, world_now(p->w) + LOOK_MS);
    }
}

static void lose_a_place(struct play *p)
{
    configure_zones(p);
    for (uint64_t left = world_chance(p->w, 50) ? world_between(p->w, 1, 4) : 0; left > 0; left--)
        hand_over(p);
    play_await_agreement(p, "no-recovery");
    play_for(p, SETTLE_MS);
    uint32_t lost = choose_safe_place(p);
    if (excused(p->w, !lost, "no host or zone was safe to lose"))
        return;
    p->crew->save_ms = world_chance(p->w, 50) ? (msec_t)world_between(p->w, 1, 50) : 0;
    nemesis_lose_together(p, lost);
    await_service(p);
    nemesis_bring_back(p, lost);
}

/* ---- a run ---- */

static const char *disagreement(struct play *p, msec_t waited)
{
    for (int i = 0; i < p->n; i++)
        if (!bus_node_agrees(p->crew->nodes[i], p->crew->nodes[0]))
            return "the cluster is down or disagrees about slots";
    return NULL;
}

static void resync(struct play *p, int member, int master)
{
    bus_node_replicate(p->crew->nodes[member], p->crew->nodes[master]);
}

static void promoted(void *ctx, int node, int master, enum promotion how)
{
}

static const struct topology topology = {
    .serve = serve,
    .faults = lose_a_place,
    .lose_power = crew_play_lose_power,
    .resync = resync,
    .disagreement = disagreement,
    .begin_turn = crew_play_begin_turn,
    .routes = crew_play_routes,
    .witness = crew_play_witness,
};

/* In most runs, the nodes of a shard are on consecutive hosts, and so in different zones. */
static void place_nodes(struct places_play *c)
{
    static const int zone_counts[] = { 0, 0, 2, 3, 3, 3, 3, 4 };
    struct world *w = c->play.w;
    struct crew *crew = &c->crew;
    int zones = zone_counts[world_between(w, 0, sizeof(zone_counts) / sizeof(*zone_counts) - 1)];
    int hosts = (int)world_between(w, 3, zones ? SERVERS_MAX : 6);
    bool scattered = world_chance(w, 20), late = world_chance(w, 30);
    for (int i = 0; i < crew->n; i++) {
        int host = scattered ? (int)world_between(w, 1, (uint64_t)hosts) - 1
                             : (i % crew->masters + i / crew->masters) % hosts;
        (void)snprintf(c->hosts[host], sizeof(c->hosts[host]), "10.0.1.%d", host);
        crew->hosts[i] = c->hosts[host];
        c->zones[i] = zones ? zone_names[host % zones] : NULL;
        crew->zones[i] = late ? NULL : c->zones[i];
        world_trace(w, -1, "node %d is on host %s in zone '%s'", i, crew->hosts[i], zones ? c->zones[i] : "");
    }
}

static void build(struct places_play *c)
{
    struct play *p = &c->play;
    struct crew *crew = &c->crew;
    *crew = (struct crew){ .w = p->w, .node_timeout = p->timeout, .repl_ping_period = p->config.repl.ping_period_ms };
    int copies = world_chance(p->w, 60) ? 2 : (int)world_between(p->w, 3, 4);
    crew->masters = crew->keys = (int)world_between(p->w, 3, (uint64_t)(CREW_MAX / copies));
    crew->n = crew->masters * copies;
    crew->partial_coverage = true;
    for (int k = 0; k < crew->keys; k++)
        crew->key_slots[k].first = crew->key_slots[k].last = CLUSTER_SLOTS * (k + 1) / crew->masters - 1;
    p->config.repl.min_replicas = copies > 2 && world_chance(p->w, 30);
    p->config.repl.min_replicas_max_lag_ms = 10 * 1000;
    place_nodes(c);
    crew->checks = cluster_checks_new(crew, (struct promotion_observer){ promoted, c });
    crew_play_build(p, crew);
    if (p->strong)
        strong_play_build(p, crew->keys, UINT32_MAX);
}

struct run_result run_places(uint64_t seed)
{
    struct places_play c = { 0 };
    play_init(&c.play, seed, &topology);
    build(&c);
    play_through(&c.play);
    return crew_play_end(&c.play);
}
