/* Whole clusters from a seed: in each node the machine of the cluster and that of replication, with data. A nemesis,
 * then peace, in which all must agree and the nodes of a shard be equal.
 *
 * Beside what checks.h and the machines themselves watch:
 *  - a write of a shard is executed under the newest configuration epoch under which it ever was: no two masters;
 *  - what was acknowledged when all living nodes of a shard had it, in sync with its master, is there after whatever
 *    happens to one of them;
 *  - a key whose slot moves is in one place, with all that was acknowledged (travel.h). */
#include <inttypes.h>
#include <stdio.h>

#include "tests/sim/bus_node.h"
#include "tests/sim/checks.h"
#include "tests/sim/run.h"
#include "tests/sim/travel.h"

enum { DRAIN_MS = 60, FORCED_MS = 6000, REPL_TIMEOUT_MS = 10 * 1000, PEACE_MS = 120 * 1000 };

struct shard {
    uint64_t epoch;   /* of the newest write */
    uint64_t version; /* of the data after it */
    bool promised;    /* it is to survive what comes next */
    msec_t forced;    /* CLUSTER FAILOVER FORCE may be under way until then: it asks nobody, and gives up the rest */
};

struct play {
    struct crew crew;
    struct world *w;
    struct checks *checks;
    struct shard shards[CREW_MAX];
    bool cut[CREW_MAX];
    struct travel travel;
    bool moves;       /* slots do */
    uint64_t writes;
};

/* ---- writes ---- */

static void write_at(struct play *p, int i)
{
    struct bus_node *b = p->crew.nodes[i];
    if (!bus_node_runs(b))
        return;
    int s = bus_node_shard(b);
    uint64_t before = node_version(bus_node_data(b));
    if (s < 0 || !bus_node_write(b, (unsigned)world_between(p->w, 1, 3)) || node_version(bus_node_data(b)) == before)
        return;
    struct shard *shard = &p->shards[s];
    uint64_t epoch = bus_node_epoch(b);
    bool forced = world_now(p->w) < shard->forced;
    if (epoch < shard->epoch && !forced)
        world_fail(p->w, "node %d executes a write of shard %d under epoch %" PRIu64 ", another did under %" PRIu64, i,
                   s, epoch, shard->epoch);
    if (shard->promised && !forced && before < shard->version)
        world_fail(p->w, "shard %d has lost acknowledged writes: node %d has %" PRIu64 " of %" PRIu64, s, i, before,
                   shard->version);
    shard->epoch = epoch;
    shard->version = node_version(bus_node_data(b));
    shard->promised &= !p->cut[i] && !forced;
    p->writes++;
}

static void work(struct play *p, msec_t ms)
{
    for (msec_t until = world_now(p->w) + ms; world_now(p->w) < until;) {
        world_run(p->w, world_now(p->w) + (msec_t)world_between(p->w, 1, 20));
        for (int i = 0; i < p->crew.n; i++)
            write_at(p, i);
        for (int k = 0; k < p->crew.masters; k++) {
            travel_count(&p->travel, k);
            if (p->moves && world_chance(p->w, 10))
                travel_step(&p->travel, k);
        }
    }
}

/* ---- what is promised ---- */

/* All that live of the shard's nodes have all that was acknowledged, and somebody lives. (A master that was elected
 * a moment ago, and comes back empty before its replicas have found it, does not know whom to ask for more.) */
static bool is_safe(const struct play *p, int s)
{
    uint64_t version = 0;
    for (int i = s; i < p->crew.n; i += p->crew.masters) {
        const struct bus_node *b = p->crew.nodes[i];
        if (!bus_node_machine(b))
            continue;
        const struct repl *repl = node_repl(bus_node_data(b));
        if (repl_is_replica(repl) && !repl_link_up(repl))
            return false;
        uint64_t its = node_version(bus_node_data(b));
        if (!bus_node_runs(b) || p->cut[i] || its < p->shards[s].version || (version && its != version))
            return false;
        version = its;
    }
    return version > 0;
}

/* All keys are safe that are in shard s. */
static void promise_keys(struct play *p, int s)
{
    for (int k = 0; k < p->crew.masters; k++)
        for (int i = s; i < p->crew.n; i += p->crew.masters) {
            const struct bus_node *b = p->crew.nodes[i];
            if (bus_node_runs(b) && bus_node_shard(b) == s && node_key(bus_node_data(b), k) &&
                node_key(bus_node_data(b), k) == p->travel.keys[k].count)
                travel_promise(&p->travel, k);
        }
}

/* Before somebody is hurt: what is under way arrives. */
static void drain(struct play *p)
{
    world_run(p->w, world_now(p->w) + DRAIN_MS);
    for (int k = 0; k < p->crew.masters; k++)
        p->travel.keys[k].promised = false;
    for (int s = 0; s < p->crew.masters; s++) {
        p->shards[s].promised = world_now(p->w) >= p->shards[s].forced && is_safe(p, s);
        if (p->shards[s].promised)
            promise_keys(p, s);
    }
}

/* Nobody is left who has it. */
static void note_loss(struct play *p, int i)
{
    int s = i % p->crew.masters;
    bool left = false;
    for (int k = s; k < p->crew.n; k += p->crew.masters)
        left |= bus_node_machine(p->crew.nodes[k]) &&
                node_version(bus_node_data(p->crew.nodes[k])) >= p->shards[s].version;
    p->shards[s].promised &= left;
    for (int k = 0; k < p->crew.masters && !left; k++)
        p->travel.keys[k].promised = false;
}

/* ---- the nemesis ---- */

static void kill_or_start(struct play *p, int i)
{
    struct bus_node *b = p->crew.nodes[i];
    if (!bus_node_machine(b)) {
        bus_node_boot(b);
        return;
    }
    switch (world_between(p->w, 0, 3)) {
    case 0: (void)node_save(bus_node_data(b)); break;
    case 1: node_save_commands(bus_node_data(b)); break;
    default: node_wipe(bus_node_data(b)); break;
    }
    bus_node_crash(b, world_chance(p->w, 20));
    note_loss(p, i);
    if (world_chance(p->w, 40)) /* by a supervisor */
        bus_node_boot(b);
}

static void disturb(struct play *p)
{
    int i = (int)world_between(p->w, 0, (uint64_t)p->crew.n - 1);
    struct bus_node *b = p->crew.nodes[i];
    drain(p);
    travel_hurt(&p->travel, i);
    switch (world_between(p->w, 0, 6)) {
    case 0:
    case 1: kill_or_start(p, i); break;
    case 2:
    case 3:
        if (bus_node_runs(b))
            bus_node_stall(b, (msec_t)world_between(p->w, 10, world_chance(p->w, 50) ? 400 : 6000));
        break;
    case 4:
        p->cut[i] = !p->cut[i];
        bus_node_cut(b, p->cut[i]);
        for (int k = 0; k < p->crew.n; k++) /* two that are cut off do not hear each other, either */
            if (!p->cut[i] && p->cut[k])
                bus_node_cut(p->crew.nodes[k], true);
        break;
    case 5: bus_node_failover(b, CLUSTER_FAILOVER_DEFAULT); break;
    case 6:
        for (int k = 0; k < p->crew.masters; k++)
            p->travel.keys[k].promised = false;
        p->shards[i % p->crew.masters].forced = world_now(p->w) + FORCED_MS;
        bus_node_failover(b, CLUSTER_FAILOVER_FORCE);
        break;
    }
}

/* ---- peace ---- */

static bool is_peaceful(const struct play *p)
{
    for (int i = 0; i < p->crew.n; i++)
        if (!bus_node_runs(p->crew.nodes[i]) || !bus_node_agrees(p->crew.nodes[i]) ||
            !bus_node_knows_loads(p->crew.nodes[i]))
            return false;
    for (int i = 0; i < p->crew.n; i++) {
        const struct node *data = bus_node_data(p->crew.nodes[i]);
        const struct node *first = bus_node_data(p->crew.nodes[i % p->crew.masters]);
        if (node_loading(data) || (repl_is_replica(node_repl(data)) && !repl_link_up(node_repl(data))))
            return false;
        if (!repl_is_replica(node_repl(data)) && bus_node_shard(p->crew.nodes[i]) < 0)
            return false; /* outside its shard, whose data it still has */
        if (node_digest(data) != node_digest(first) || repl_offset(node_repl(data)) != repl_offset(node_repl(first)))
            return false;
    }
    return true;
}

/* A master that had lost its shard to a replica, and then its last slot by a move, belongs to nobody: the operator
 * gives it back to its shard. */
static void employ(struct play *p)
{
    for (int i = 0; i < p->crew.n; i++)
        for (int k = i % p->crew.masters; k < p->crew.n; k += p->crew.masters) {
            struct bus_node *b = p->crew.nodes[i], *master = p->crew.nodes[k];
            if (b != master && !cluster_is_replica(bus_node_machine(b)) && bus_node_epoch(b) == 0 &&
                bus_node_shard(master) == i % p->crew.masters)
                bus_node_replicate(b, master);
        }
}

/* A replica that was away while its master took a slot does not know of it, and is elected without it, since the epoch
 * is the same (as in Redis). The old master comes back and keeps that slot alone. All agree on that; an operator moves
 * the slot. */
static bool is_split(const struct play *p)
{
    bool split = false;
    for (int i = 0; i < p->crew.n; i++) {
        const struct bus_node *b = p->crew.nodes[i];
        if (!bus_node_runs(b) || !bus_node_agrees(b))
            return false;
        split |= !cluster_is_replica(bus_node_machine(b)) && bus_node_epoch(b) && bus_node_shard(b) < 0;
    }
    return split;
}

static void make_peace(struct play *p)
{
    world_trace(p->w, -1, "peace");
    for (int i = 0; i < p->crew.n; i++)
        bus_node_cut(p->crew.nodes[i], false);
    for (int i = 0; i < p->crew.n; i++) {
        p->cut[i] = false;
        if (!bus_node_machine(p->crew.nodes[i]))
            bus_node_boot(p->crew.nodes[i]);
    }
    world_run(p->w, world_now(p->w) + REPL_TIMEOUT_MS + 2000); /* links to who crashed silently are noticed */
    msec_t until = world_now(p->w) + PEACE_MS;
    while (world_now(p->w) < until && !is_peaceful(p)) {
        travel_mend(&p->travel);
        if (p->moves)
            employ(p);
        world_run(p->w, world_now(p->w) + 500);
    }
    if (!is_peaceful(p) && p->moves && is_split(p)) {
        world_trace(p->w, -1, "a shard is split: left to an operator");
        return;
    }
    if (!is_peaceful(p))
        world_fail(p->w, "no peace after %d s", PEACE_MS / 1000);
    travel_mend(&p->travel);
    world_run(p->w, world_now(p->w) + 1000);
    if (!travel_rests(&p->travel))
        world_fail(p->w, "a key is where its slot is not");
    for (int s = 0; s < p->crew.masters; s++)
        p->shards[s].forced = 0;
    drain(p);
    work(p, 500);
    for (int k = 0; k < p->crew.masters; k++) {
        for (int tries = 0; p->travel.keys[k].stage && tries < 100; tries++) {
            world_run(p->w, world_now(p->w) + 100);
            travel_step(&p->travel, k);
        }
        if (p->travel.keys[k].stage)
            world_fail(p->w, "the move of key %d does not end", k);
    }
    drain(p);
    for (int s = 0; s < p->crew.masters; s++)
        if (!p->shards[s].promised)
            world_fail(p->w, "shard %d is not whole", s);
}

/* ---- a run ---- */

static struct node_config data_config(struct world *w)
{
    return (struct node_config){
        .repl = {
            .timeout_ms = REPL_TIMEOUT_MS,
            .ping_period_ms = 1000,
            .backlog_size = 1024 * 1024,
            .backlog_ttl_ms = 3600 * 1000,
            .diskless_sync = world_chance(w, 50),
            .rdb_version = 11,
            .load_mode = (enum repl_load_mode)world_between(w, 0, 2),
            .empty_master_guard = world_chance(w, 80),
            .guard_ms = 300 * 1000,
        },
        .work_max_ms = (msec_t)world_between(w, 1, 200),
        .image_pad_max = 100,
        .clock_start = 1000000, /* the times of the cluster machine are never 0 */
    };
}

static void begin(struct play *p, uint64_t seed)
{
    static const char *const names[CREW_MAX] = { "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11" };
    *p = (struct play){ .w = world_new(seed) };
    p->checks = checks_new(p->w);
    p->crew.w = p->w;
    p->crew.masters = (int)world_between(p->w, 2, 4);
    p->crew.n = p->crew.masters * (int)world_between(p->w, 2, CREW_MAX / p->crew.masters < 3 ? 2 : 3);
    p->travel.crew = &p->crew;
    p->travel.cut = p->cut;
    p->moves = world_chance(p->w, 50);
    p->crew.node_timeout = (msec_t)world_between(p->w, 1000, 3000);
    struct node_config config = data_config(p->w);
    for (int i = 0; i < p->crew.n; i++)
        (void)bus_node_new(&p->crew, i, node_new(p->w, p->checks, names[i], &config));
    for (int i = 0; i < p->crew.n; i++)
        bus_node_boot(p->crew.nodes[i]);
}

struct run_result run_whole(uint64_t seed)
{
    struct play p;
    begin(&p, seed);
    work(&p, 3000);
    for (uint64_t k = world_between(p.w, 3, 12); k > 0; k--) {
        disturb(&p);
        work(&p, (msec_t)world_between(p.w, 20, world_chance(p.w, 50) ? 400 : 5000));
    }
    make_peace(&p);
    struct run_result result = { .states = checks_states(p.checks), .virtual_ms = (uint64_t)world_now(p.w),
                                 .writes = p.writes };
    world_free(p.w);
    for (int i = 0; i < p.crew.n; i++)
        bus_node_free(p.crew.nodes[i]);
    checks_free(p.checks);
    return result;
}
