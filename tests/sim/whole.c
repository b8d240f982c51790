/* ouro-sim --cluster: clusters in which each node runs the machines of cluster/ and replication/; see play.h.
 *
 * In addition to the checks of promises.c and cluster_checks.c:
 *  - No write is executed under an older config epoch than an earlier write of the shard.
 *  - A plain CLUSTER FAILOVER loses no acknowledged write.
 *  - A replica that is in sync replaces a killed master at once, and a stale one gives it time to restart.
 *  - A key whose slot moves is in one place, with all acknowledged writes (travel.h). */
#include <inttypes.h>

#include "cluster/machine.h"
#include "tests/sim/crew_play.h"
#include "tests/sim/excuses.h"
#include "tests/sim/map_checks.h"
#include "tests/sim/play.h"
#include "tests/sim/seat_checks.h"
#include "tests/sim/travel.h"

struct cluster_play {
    struct play play; /* first */
    struct crew crew;
    struct travel travel;
    bool moves;                 /* slots move during the faults */
    uint64_t epoch[SHARDS_MAX]; /* of the shard's last write */
    int writer[SHARDS_MAX];     /* of that write; if it was hurt, the others may never have heard of its election */
    bool forced[SHARDS_MAX];    /* a failover has not asked the master, which may therefore go on writing */
    bool promoted;              /* some replica has been */
    msec_t asked_at[CREW_MAX];  /* the last CLUSTER FAILOVER */
    msec_t promoted_at[CREW_MAX];
};

static struct cluster_play *cluster_of(struct play *p)
{
    return (struct cluster_play *)p;
}

/* ---- clients ---- */

static void write_at(struct cluster_play *c, int i)
{
    struct bus_node *b = c->crew.nodes[i];
    if (!bus_node_runs(b) || !bus_node_write(b, 1))
        return;
    int s = bus_node_shard(b);
    uint64_t epoch = bus_node_epoch(b);
    /* Another shard's TAKEOVER can undo an import, and with it the epoch that this master got for it. */
    bool continues = i == c->writer[s] && cluster_map_version(bus_node_machine(b)) > UINT32_MAX;
    bool missed_order = bus_node_machine(b)->voters == 1 && !map_checks_keeps_map(c->crew.map) &&
                        c->play.members[i].hurt && c->asked_at[c->writer[s]] > c->promoted_at[i] && c->promoted_at[i];
    if (epoch < c->epoch[s] &&
        !excused(c->play.w, continues || c->forced[s] || c->play.members[c->writer[s]].hurt,
                 "a master wrote under an older epoch after a forced change or a fault of its successor") &&
        !excused(c->play.w, missed_order, "the only master had no map and missed an ordered failover"))
        world_fail(c->play.w, "two-masters", "node %d executes a write under epoch %" PRIu64 " after one under %"
                   PRIu64, i, epoch, c->epoch[s]);
    c->epoch[s] = epoch;
    c->writer[s] = i;
    play_wait(&c->play, i);
}

/* The only fault of the run has killed a master whose replica was in sync, and it is still down or loading. Two
 * replicas can split the vote, and then the next election takes two node timeouts. */
static void check_quick_failover(const struct cluster_play *c)
{
    enum { FAILOVER_MS = 1000 };
    const struct play *p = &c->play;
    const struct quick_death *death = &p->shards[0].death;
    if (p->faults != 1 || death->member == NO_MEMBER || play_is_master(p, death->member) || c->crew.masters < 3 ||
        p->n > 2 * c->crew.masters || c->moves || c->promoted || world_now(p->w) - death->at <= FAILOVER_MS)
        return;
    world_fail(p->w, "slow-failover", "node %d was killed %d ms ago and is not replaced", death->member, FAILOVER_MS);
}

/* Whether every write that the shards have acknowledged is still on their masters. */
static bool nothing_lost(const struct play *p)
{
    for (int i = 0; i < p->n; i++) {
        const struct shard *s = &p->shards[p->members[i].shard];
        if (s->lost_writes ||
            (play_is_master(p, i) && !ledger_contains(p->ledger, node_holds(p->members[i].data), s->acknowledged)))
            return false;
    }
    return true;
}

/* Without a map, two moves that cross can leave a slot that no master claims. The next map shows it as unassigned. */
static void cover_orphans(struct cluster_play *c)
{
    const struct bus_node *b = c->crew.nodes[0];
    for (int k = 0; k < c->crew.masters && bus_node_runs(b); k++)
        if (!c->play.master_hurt && bus_node_key_owner(b, k) < 0 && map_checks_repair(c->crew.map, k))
            return travel_mend(&c->travel);
}

static void move_keys(struct cluster_play *c)
{
    cover_orphans(c);
    for (int k = 0; k < c->crew.masters; k++) {
        struct travel_key *key = &c->travel.keys[k];
        if (c->play.faults_until >= world_now(c->play.w) || key->stage)
            travel_step(&c->travel, k);
        for (int s = 0; s < c->crew.masters && key->stage; s++)
            if (c->play.shards[s].disturbed)
                travel_hurt(&c->travel, s);
        key->promised &= nothing_lost(&c->play);
        travel_count(&c->travel, k);
    }
}

static void serve(struct play *p)
{
    struct cluster_play *c = cluster_of(p);
    for (int i = 0; i < p->n; i++)
        if (p->members[i].shard == 0 || p->agreeing || world_chance(p->w, 20))
            write_at(c, i);
    if (c->moves && !p->agreeing)
        move_keys(c);
    check_quick_failover(c);
}

/* ---- promotions ---- */

/* The master pauses its writes in memory, so the guarantee ends if it has restarted since the command. */
static void check_plain_failover(const struct cluster_play *c, int node, int master)
{
    const struct play *p = &c->play;
    const struct node *old = p->members[master].data;
    if (ledger_contains(p->ledger, node_holds(p->members[node].data), node_facts(old)->acknowledged))
        return;
    const struct cluster *winner = bus_node_machine(c->crew.nodes[node]);
    msec_t asked_at = max_ms(c->asked_at[node], cluster_checks_handover_at(c->crew.checks, node));
    bool has_restarted = p->members[master].boot_at >= asked_at || p->members[node].boot_at >= asked_at ||
                         (winner->ownership.live && !ownership_in_term(winner));
    /* The winner may hear of its election only after it has been replaced again. */
    bool is_overtaken = !play_is_master(p, master) ||
                        (c->promoted_at[master] > asked_at &&
                         bus_node_epoch(c->crew.nodes[master]) > bus_node_epoch(c->crew.nodes[node]));
    if (!excused(p->w, has_restarted || is_overtaken, "CLUSTER FAILOVER lost writes after a crash or another failover"))
        world_fail(p->w, "failover-loses-writes", "CLUSTER FAILOVER promotes node %d without writes that node %d has "
                   "acknowledged", node, master);
}

static void check_stale_replica(const struct play *p, int node, int master)
{
    enum { LAG_MS = 2500 };
    int shard = p->members[node].shard;
    const struct shard *s = &p->shards[shard];
    const struct node *winner = p->members[node].data;
    if (s->death.member != master || !ledger_contains(p->ledger, node_holds(p->members[master].data), s->acknowledged))
        return;
    bool lags = s->death.slow >> node & 1 && promises_missed_ms(p, shard, node_holds(winner)) > LAG_MS;
    if (!lags && !(s->death.stale >> node & 1))
        return;
    bool has_more = node_facts(winner)->refused &&
                    ledger_count(p->ledger, node_holds(winner)) > ledger_count(p->ledger, s->acknowledged);
    msec_t soon = s->death.at + p->timeout / 2;
    if ((world_now(p->w) < soon || p->members[master].boot_at < soon) &&
        !ledger_contains(p->ledger, node_holds(p->members[node].data), s->acknowledged) &&
        !excused(p->w, has_more, "a disconnected replica with more writes replaced its master"))
        world_fail(p->w, "stale-replica-elected", "node %d is elected %lld ms after node %d was killed, whose disk has "
                   "more writes", node, (long long)(world_now(p->w) - s->death.at), master);
}

static void promoted(void *ctx, int node, int master, enum promotion how)
{
    struct cluster_play *c = ctx;
    const struct member *m = &c->play.members[node];
    c->promoted = true;
    c->promoted_at[node] = world_now(c->play.w);
    if (how == PROMOTED_BY_FAILOVER)
        check_plain_failover(c, node, master);
    if (how == PROMOTED_BY_FAILURE)
        check_stale_replica(&c->play, node, master);
    if (how == PROMOTED_BY_FORCE) {
        c->forced[m->shard] = true;
        promises_give_up(&c->play, m->shard, node_holds(m->data));
    }
}

/* ---- faults ---- */

static void hurt(struct play *p, int member)
{
    travel_hurt(&cluster_of(p)->travel, member);
}

static void operate(struct play *p, int member)
{
    struct cluster_play *c = cluster_of(p);
    struct bus_node *b = c->crew.nodes[member];
    if (!bus_node_runs(b))
        return;
    if (!cluster_is_replica(bus_node_machine(b))) {
        bus_node_bump_epoch(b);
        return;
    }
    uint64_t dice = c->crew.takes_over ? 99 : world_between(p->w, 0, 99);
    p->ordered_at = c->asked_at[member] = world_now(p->w);
    p->shards[p->members[member].shard].disturbed = true;
    hurt(p, member);
    bus_node_failover(b, dice < 55 ? CLUSTER_FAILOVER_DEFAULT : dice < 90 ? CLUSTER_FAILOVER_FORCE
                                                                          : CLUSTER_FAILOVER_TAKEOVER);
}

/* ---- recovery ---- */

static bool can_recover(const struct play *p, int dead)
{
    const struct crew *crew = &((const struct cluster_play *)p)->crew;
    int shard = p->members[dead].shard;
    bool owns = false, served = false;
    for (int i = 0; i < p->n; i++) {
        if (i == dead)
            continue;
        owns |= bus_node_shard_owner(crew->nodes[i], shard) == dead;
        served |= bus_node_shard(crew->nodes[i]) == shard && play_has_data(p, i);
        for (int k = 0; k < crew->masters; k++) /* a master of a split shard has no replica */
            if (bus_node_key_owner(crew->nodes[i], k) == dead && bus_node_shard_owner(crew->nodes[i], shard) != dead)
                return false;
    }
    return owns ? (crew->masters >= 3 || map_checks_has_seats(crew->map)) && play_has_successor(p, dead) : served;
}

/* A master that has lost its shard to a replica, and then its last slot by a move, belongs to no shard. Neither
 * does a replica that took over from a master without slots. The operator returns such a node to its shard. */
static void reattach(struct cluster_play *c)
{
    for (int i = 0; i < c->crew.n; i++)
        for (int k = i % c->crew.masters; k < c->crew.n; k += c->crew.masters) {
            struct bus_node *b = c->crew.nodes[i], *master = c->crew.nodes[k];
            if (b == master || !bus_node_runs(b) || cluster_is_replica(bus_node_machine(b)) || bus_node_epoch(b) ||
                bus_node_shard(master) != i % c->crew.masters)
                continue;
            excuse_run(c->play.w, "an operator returned a master without slots to its shard");
            promises_give_up(&c->play, i % c->crew.masters, node_holds(bus_node_data(master)));
            bus_node_replicate(b, master);
        }
}

/* A master that was replaced without its last import becomes a shard of its own. These runs have fixed shards, so the
 * operator then moves that slot to its successor. */
static void merge_new_shards(struct cluster_play *c)
{
    for (int i = 0; i < c->crew.n; i++) {
        struct bus_node *b = c->crew.nodes[i];
        int successor = bus_node_runs(b) ? bus_node_shard_owner(b, i % c->crew.masters) : -1;
        if (successor < 0 || successor == i || !bus_node_runs(c->crew.nodes[successor]) ||
            !memcmp(cluster_myshardid(bus_node_machine(b)),
                    cluster_myshardid(bus_node_machine(c->crew.nodes[successor])), CLUSTER_NAME))
            continue;
        for (int key = 0; key < c->crew.keys; key++)
            if (bus_node_key_owner(b, key) == i) {
                excuse_run(c->play.w, "an operator merged a shard that a failover had split");
                bus_node_take_slot(c->crew.nodes[successor], key);
            }
    }
}

static const char *disagreement(struct play *p, msec_t waited)
{
    struct cluster_play *c = cluster_of(p);
    bool repairs = c->moves && p->faults;
    if (repairs && waited > 3 * p->timeout)
        travel_mend(&c->travel);
    if ((repairs || c->forced[0]) && waited > 3 * p->timeout)
        reattach(c);
    for (int i = 0; i < p->n && repairs && p->dead != NO_MEMBER && waited > 3 * p->timeout; i++)
        if (i != p->dead && node_master(p->members[i].data) == p->members[p->dead].hosts[0] &&
            cluster_checks_is_barred(&c->crew, i))
            return PLAY_LEFT_TO_OPERATOR; /* the dead master may have the only copy of an import */
    const struct bus_node *first = c->crew.nodes[p->dead == 0];
    for (int i = 0; i < p->n; i++)
        if (i != p->dead && !bus_node_agrees(c->crew.nodes[i], first))
            return "the cluster is down or disagrees about slots";
    if (repairs)
        merge_new_shards(c);
    if (repairs && !travel_rests(&c->travel)) {
        travel_mend(&c->travel);
        return "a key is not on the owner of its slot";
    }
    for (int i = 0; i < p->n && p->faults; i++)
        if (i != p->dead && !bus_node_knows_loads(c->crew.nodes[i]))
            return "CLUSTER LOAD lacks a node";
    return NULL;
}

static void resync(struct play *p, int member, int master)
{
    bus_node_replicate(cluster_of(p)->crew.nodes[member], cluster_of(p)->crew.nodes[master]);
}

static void describe(const struct play *p, int member)
{
    const struct crew *crew = &((const struct cluster_play *)p)->crew;
    const struct bus_node *b = crew->nodes[member];
    struct buf owners = BUF_INIT(BUF_UNLIMITED);
    for (int s = 0; s < crew->masters; s++)
        buf_printf(&owners, " %d/%d", bus_node_shard_owner(b, s), bus_node_key_owner(b, s));
    world_trace(p->w, bus_node_host(b), "is %s with epoch %" PRIu64 "; owners of each shard/its last slot:%s",
                cluster_ok(bus_node_machine(b)) ? "ok" : "down", bus_node_epoch(b), buf_cstr(&owners));
    buf_done(&owners);
}

/* ---- a run ---- */

static const struct topology topology = {
    .serve = serve,
    .operate = operate,
    .lose_power = crew_play_lose_power,
    .hurt = hurt,
    .describe = describe,
    .resync = resync,
    .can_recover = can_recover,
    .disagreement = disagreement,
    .has_trials = true,
};

static void build(struct cluster_play *c)
{
    struct play *p = &c->play;
    struct crew *crew = &c->crew;
    crew->w = p->w;
    crew->masters = world_chance(p->w, 80) ? 3 : 2 * (int)world_between(p->w, 1, 2);
    crew->n = 2 * crew->masters + (int)world_between(p->w, 0, 1); /* shard 0 has one replica or two */
    if (play_stress && crew->masters == 2) { /* Two masters cannot replace each other. */
        crew->masters++;
        crew->n += 2;
    }
    if (play_seats) {
        crew->masters = seat_checks_masters(p->w);
        crew->n = (2 * crew->masters) + (crew->masters == 1) + world_chance(p->w, 30);
    }
    crew->keys = crew->masters;
    for (int k = 0; k < crew->keys; k++)
        crew->key_slots[k].first = crew->key_slots[k].last = CLUSTER_SLOTS * (k + 1) / crew->masters - 1;
    crew->node_timeout = p->timeout;
    crew->repl_ping_period = p->config.repl.ping_period_ms;
    crew->checks = cluster_checks_new(crew, (struct promotion_observer){ promoted, c });
    crew_play_build(p, crew);
    c->moves = world_chance(p->w, 15) && crew->masters > 1 && !play_stress;
    c->travel.crew = crew;
    for (int k = 0; k < crew->masters; k++)
        c->travel.keys[k].promised = true;
}

struct run_result run_whole(uint64_t seed)
{
    struct cluster_play c = { 0 };
    play_init(&c.play, seed, &topology);
    build(&c);
    play_through(&c.play);
    return crew_play_end(&c.play);
}
