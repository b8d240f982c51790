/* ouro-sim --migrations: clusters whose slots move with atomic migrations while faults strike; see play.h.
 *
 * Each key has a range of slots to itself, and any range can move to any master. So there are clusters with one master,
 * masters without slots or without replicas, sources that give away their last slot, and many jobs at a time. Each run
 * picks one step of the protocol, and its ambushes (nemesis.c) and connection resets strike at that step. */
#include "tests/sim/crew_play.h"
#include "tests/sim/excuses.h"
#include "tests/sim/map_checks.h"
#include "tests/sim/migration_node.h"
#include "tests/sim/strong_play.h"
#include "tests/sim/tx_play.h"

enum { KEYS = 8, OPERATOR_MS = 30 * 1000 };

struct resharding {
    struct play play; /* first */
    struct crew crew;
    enum migration_state aim;
    unsigned cut_percent, classic_percent;
    bool blackout; /* all nodes will lose power at that step */
    uint64_t last_value;
    uint32_t written;  /* a bit for each key that has accepted a write since the last look */
    uint32_t opened;   /* a bit for each key whose slot SETSLOT has ever opened */
    uint32_t copied;   /* a bit for each key of which an interrupted MIGRATE has left a copy */
    int host;          /* of the clients and the operator, for their timers */
    uint64_t abandoned[CREW_MAX][KEYS]; /* the value that the operator has left in a slot by closing it, or 0 */
};

static struct resharding *resharding_of(struct play *p)
{
    return (struct resharding *)p;
}

static int any_below(struct world *w, int n)
{
    return (int)world_between(w, 0, (uint64_t)n - 1);
}

static bool is_master(const struct bus_node *b)
{
    return bus_node_runs(b) && !cluster_is_replica(bus_node_machine(b));
}

/* ---- clients ---- */

static void put(struct play *p, int i, int key, uint64_t value)
{
    struct resharding *r = resharding_of(p);
    struct crew *crew = &r->crew;
    if (r->copied >> key & 1 && cluster_migrating_to(bus_node_machine(crew->nodes[i]), bus_node_key_slot(crew, key)))
        world_fail(p->w, "second-copy", "node %d changes key %d, and ASK can expose its old copy", i, key);
    node_apply(bus_node_data(crew->nodes[i]), key, value);
    map_checks_written(crew->map, key, i);
    migration_node_wrote(bus_node_migrations(crew->nodes[i]), key);
    r->written |= 1U << key;
    p->shards[p->members[i].shard].writer = i;
}

/* Clients may know any node, so the write is tried on all of them. Some writes delete the key. */
static void write_key(struct resharding *r, int key)
{
    struct crew *crew = &r->crew;
    uint32_t serving = 0;
    if (r->play.strong)
        return strong_clients_use(r->play.strong->clients, key);
    for (int i = 0; i < crew->n; i++)
        serving |= (uint32_t)bus_node_accepts(crew->nodes[i], key) << i;
    map_checks_serving(crew->map, key, serving);
    for (; serving; serving &= serving - 1) {
        int i = __builtin_ctz(serving);
        map_checks_read(crew->map, key, i);
        uint64_t value = world_chance(crew->w, 15) ? 0 : ++r->last_value;
        if (!node_is_writable(bus_node_data(crew->nodes[i])))
            continue;
        put(&r->play, i, key, value);
        r->play.writes++;
    }
}

/* ---- the operator ---- */

/* The nemesis concentrates on shard 0, so most jobs involve it. */
static struct bus_node *pick_master(struct resharding *r, const struct bus_node *other, bool in_shard_0)
{
    for (int tries = 0; tries < 12; tries++) {
        int i = any_below(r->crew.w, r->crew.n);
        struct bus_node *b = r->crew.nodes[i];
        if (b != other && is_master(b) && (!in_shard_0 || r->play.members[i].shard == 0))
            return b;
    }
    return NULL;
}

static bool is_open(const struct resharding *r, int key)
{
    unsigned slot = bus_node_key_slot(&r->crew, key);
    for (int i = 0; i < r->crew.n && r->opened >> key & 1; i++)
        if (!bus_node_machine(r->crew.nodes[i]) || cluster_next_move(bus_node_machine(r->crew.nodes[i]), slot) == slot)
            return true;
    return false;
}

static void start_classic(struct resharding *r, struct bus_node *source, struct bus_node *target, int key)
{
    if (r->play.strong && !node_admits(bus_node_data(source), true))
        return;
    if (is_open(r, key) || !bus_node_setslot(target, CLUSTER_SETSLOT_IMPORTING, key, source))
        return;
    r->opened |= 1U << key;
    if (bus_node_setslot(source, CLUSTER_SETSLOT_MIGRATING, key, target) &&
        (!r->play.strong || world_chance(r->crew.w, 50)))
        (void)migration_node_start_classic(bus_node_migrations(source), key);
}

/* In strong mode, a tool sends MIGRATE for one key of an open slot, perhaps after a failover. If the server moves only
 * that key, the command is interrupted between the target's commit and the source's. */
static void migrate_key(struct resharding *r, int source, int key)
{
    struct bus_node *b = r->crew.nodes[source];
    unsigned slot = bus_node_key_slot(&r->crew, key);
    if (migration_moves_whole(bus_node_machine(b), slot))
        (void)migration_node_start_classic(bus_node_migrations(b), key);
    else if (map_checks_is_settled(r->crew.map, source) && !r->play.strong->told_to_leave &&
             !strong_checks_suspended(r->play.strong->checks, key))
        r->copied |= 1U << key;
}

/* A master keeps the keys of a slot that is open for import, because MIGRATE may have brought them. */
static void close_slot(struct resharding *r, int i, int key)
{
    struct bus_node *b = r->crew.nodes[i];
    const struct cluster *c = bus_node_machine(b);
    unsigned slot = bus_node_key_slot(&r->crew, key);
    bool has_copy = cluster_importing_from(c, slot) && !migration_of_slot(c, slot) && node_key(bus_node_data(b), key);
    if (bus_node_setslot(b, CLUSTER_SETSLOT_STABLE, key, NULL) && has_copy)
        r->abandoned[i][key] = node_key(bus_node_data(b), key);
}

/* An operator who finds no job for an open slot closes it. */
static void close_slots(struct resharding *r)
{
    for (uint32_t left = r->opened; left; left &= left - 1) {
        int key = __builtin_ctz(left);
        unsigned slot = bus_node_key_slot(&r->crew, key);
        bool continues = r->play.strong && !r->play.faults_over && world_chance(r->crew.w, 60);
        for (int i = 0; i < r->crew.n; i++) {
            struct bus_node *b = r->crew.nodes[i];
            const struct cluster *c = bus_node_machine(b);
            if (!is_master(b) || cluster_next_move(c, slot) != slot)
                continue;
            if (r->play.faults_over && !migration_of_slot(c, slot))
                excuse_run(r->crew.w, "an operator closed a slot that stayed open");
            if (continues && cluster_migrating_to(c, slot) && !migration_of_slot(c, slot))
                migrate_key(r, i, key);
            else if (!continues && (!migration_of_slot(c, slot) || world_chance(r->crew.w, 10)))
                close_slot(r, i, key);
        }
    }
}

static void start_job(struct resharding *r)
{
    struct world *w = r->crew.w;
    int dice = any_below(w, 100);
    struct bus_node *source = pick_master(r, NULL, dice < 40), *target = pick_master(r, source, dice >= 60);
    if (!source || !target)
        return;
    uint32_t keys = 0;
    unsigned percent = world_chance(w, 15) ? 100 : 40;
    for (int key = 0; key < KEYS; key++) {
        int owner = bus_node_key_owner(source, key);
        keys |= (uint32_t)(owner >= 0 && r->crew.nodes[owner] == source && world_chance(w, percent)) << key;
    }
    if (!keys)
        return;
    int first = __builtin_ctz(keys);
    if (r->crew.key_slots[first].first == r->crew.key_slots[first].last && world_chance(w, r->classic_percent))
        start_classic(r, source, target, first);
    else
        (void)migration_node_start(bus_node_migrations(source), keys, world_chance(w, 70), target);
}

static void serve(struct play *p)
{
    struct resharding *r = resharding_of(p);
    for (int key = 0; key < KEYS; key++)
        if (p->agreeing || world_chance(p->w, 40))
            write_key(r, key);
    for (int i = 0; i < p->n && p->faults_over; i++)
        if (i != p->dead && !play_is_up(p, i)) /* a blackout can outlast the other faults */
            play_boot(p, i);
    close_slots(r);
    tx_play_serve(r->crew.transactions);
    for (int i = p->faults_over || !p->faults_from ? 0 : any_below(p->w, 3); i > 0; i--)
        start_job(r);
}

static void operate(struct play *p, int member)
{
    struct bus_node *b = resharding_of(p)->crew.nodes[member];
    int dice = p->crew->takes_over ? 99 : any_below(p->w, 100);
    if (!bus_node_runs(b))
        return;
    if (!is_master(b))
        bus_node_failover(b, dice < 55   ? CLUSTER_FAILOVER_DEFAULT
                             : dice < 90 ? CLUSTER_FAILOVER_FORCE
                                         : CLUSTER_FAILOVER_TAKEOVER);
    else if (dice >= 70)
        migration_node_cancel(bus_node_migrations(b));
    else
        bus_node_bump_epoch(b);
}

/* ---- the steps of a job ---- */

enum deed { DEED_WRITE, DEED_CUT, DEED_OPERATE, DEED_BLACKOUT, DEED_MIX, DEEDS };

static void soon(struct resharding *r, enum deed deed, int argument)
{
    struct world *w = r->crew.w;
    world_timer(w, r->host, world_now(w) + any_below(w, 3), (uint64_t)argument * DEEDS + deed);
}

static void on_timer(void *self, uint64_t tag)
{
    struct resharding *r = self;
    int argument = (int)(tag / DEEDS);
    if (tag % DEEDS == DEED_WRITE) {
        write_key(r, argument);
    } else if (tag % DEEDS == DEED_OPERATE) {
        operate(&r->play, argument);
    } else if (tag % DEEDS == DEED_MIX) {
        map_checks_mix(r->crew.map);
    } else if (tag % DEEDS == DEED_BLACKOUT) {
        for (int i = 0; i < r->crew.n && r->play.dead == NO_MEMBER && !r->play.faults_over; i++)
            nemesis_restart(&r->play, i, NODE_POWER_LOST);
    } else if (bus_node_runs(r->crew.nodes[argument])) {
        world_trace(r->crew.w, -1, "FAULT: the migration links of %d are reset", argument);
        migration_node_cut(bus_node_migrations(r->crew.nodes[argument]));
    }
}

/* The node's job for this key has entered a state. The faults hit that node, or any other. */
static void job_changed(void *ctx, int node, int key, enum migration_state state)
{
    struct resharding *r = ctx;
    struct world *w = r->crew.w;
    if (world_chance(w, 50))
        soon(r, DEED_WRITE, key);
    if (r->play.strong && state == MIGRATION_STATE_PAUSED && play_mode == PLAY_STRONG &&
        !node_is_strong(r->play.members[node].data))
        strong_checks_suspend(r->play.strong->checks, key, "a master exported a key without strong mode");
    if (state != r->aim || r->play.faults_over)
        return;
    int other = any_below(w, r->crew.n);
    if (world_chance(w, r->cut_percent))
        soon(r, world_chance(w, 70) ? DEED_CUT : DEED_OPERATE, world_chance(w, 60) ? node : other);
    soon(r, DEED_MIX, 0);
    if (r->blackout && world_chance(w, 20)) {
        r->blackout = false;
        soon(r, DEED_BLACKOUT, 0);
    }
    bool self = world_chance(w, 60);
    if (other != node)
        world_moment(w, bus_node_host(r->crew.nodes[self ? node : other]),
                     bus_node_host(r->crew.nodes[self ? other : node]));
}

/* Without a map, a forced node claims all slots that it still takes for its shard's, as after TAKEOVER in Valkey. */
static void note_stale_claims(struct resharding *r, int node)
{
    const struct bus_node *b = r->crew.nodes[node];
    for (int key = 0; key < KEYS && !cluster_map_version(bus_node_machine(b)); key++)
        if (bus_node_key_owner(b, key) == node && map_checks_has_left(r->crew.map, key, node))
            strong_checks_suspend(r->play.strong->checks, key, "a forced node without a map missed a move");
}

static void promoted(void *ctx, int node, int master, enum promotion how)
{
    struct resharding *r = ctx;
    map_checks_promoted(r->crew.map, node, how == PROMOTED_BY_FORCE);
    if (r->play.strong && how == PROMOTED_BY_FORCE)
        note_stale_claims(r, node);
}

/* ---- recovery ---- */

static bool can_recover(const struct play *p, int dead)
{
    const struct crew *crew = &((const struct resharding *)p)->crew;
    for (int i = 0; i < p->n; i++)
        if (i != dead && bus_node_sees_master(crew->nodes[i], crew->nodes[dead]))
            return play_has_successor(p, dead);
    return true;
}

/* A majority of the masters with slots has to mark the dead node as failed. Jobs change who those masters are. */
static bool lacks_majority(const struct resharding *r)
{
    for (int i = 0; i < r->crew.n && r->play.dead != NO_MEMBER; i++) {
        uint32_t owners = 0;
        for (int key = 0; key < KEYS && i != r->play.dead; key++) {
            int owner = bus_node_key_owner(r->crew.nodes[i], key);
            owners |= owner >= 0 ? 1U << owner : 0;
        }
        if (owners >> r->play.dead & 1 && __builtin_popcount(owners) < 3 && !map_checks_has_seats(r->crew.map))
            return true;
    }
    return false;
}

/* The dead master has the only copy of an import. */
static bool lacks_successor(const struct resharding *r)
{
    for (int i = 0; i < r->crew.n && r->play.dead != NO_MEMBER; i++)
        if (i != r->play.dead && node_master(r->play.members[i].data) == r->play.members[r->play.dead].hosts[0] &&
            cluster_checks_is_barred(&r->crew, i))
            return true;
    return false;
}

/* Without a map, a failover can leave a slot without an owner. The operator then follows the log and the manual. */
static void repair_key(struct resharding *r, int key)
{
    struct bus_node *owner = NULL, *any = NULL;
    for (int i = 0; i < r->crew.n; i++) /* The operator waits for the answer of a node that is saving. */
        if (bus_node_machine(r->crew.nodes[i]) && !bus_node_runs(r->crew.nodes[i]))
            return;
    for (int i = 0; i < r->crew.n; i++) {
        struct bus_node *b = r->crew.nodes[i];
        if (!is_master(b))
            continue;
        migration_id job = migration_of_slot(bus_node_machine(b), bus_node_key_slot(&r->crew, key));
        if (job && !cluster_map_version(bus_node_machine(b)) && map_checks_repair(r->crew.map, key))
            return (void)bus_node_setslot(b, CLUSTER_SETSLOT_NODE, key, b);
        if (cluster_importing_from(bus_node_machine(b), bus_node_key_slot(&r->crew, key)) &&
            map_checks_repair(r->crew.map, key)) /* it lost a conflict */
            (void)bus_node_setslot(b, CLUSTER_SETSLOT_STABLE, key, NULL);
        int seen = bus_node_key_owner(b, key);
        if (seen >= 0 && seen != i && r->abandoned[i][key] && r->abandoned[i][key] == node_key(bus_node_data(b), key)) {
            excuse_run(r->crew.w, "an operator deleted a copy that was left in a closed slot");
            (void)node_put(bus_node_data(b), key, 0); /* as `ouro-slots fix` does */
        }
        owner = seen == i || (seen >= 0 && seen == r->play.dead) ? r->crew.nodes[seen] : owner;
        any = !any || bus_node_epoch(b) > bus_node_epoch(any) ? b : any;
    }
    if (owner || !any || !map_checks_repair(r->crew.map, key))
        return;
    if (r->play.strong)
        strong_checks_suspend(r->play.strong->checks, key, "an operator assigned a slot without moving its key");
    bus_node_take_slot(any, key);
}

/* Whether the node replicates from the dead one, directly or through other replicas. */
static bool follows_dead_node(const struct resharding *r, int i)
{
    int host = node_host(bus_node_data(r->crew.nodes[i]));
    for (int hops = 0; hops < r->crew.n && r->play.dead != NO_MEMBER; hops++)
        for (int m = 0; m < r->crew.n; m++)
            if (m != r->play.dead && node_host(bus_node_data(r->crew.nodes[m])) == host)
                host = node_master(bus_node_data(r->crew.nodes[m]));
    return r->play.dead != NO_MEMBER && host == node_host(bus_node_data(r->crew.nodes[r->play.dead]));
}

/* A replica of a dead master keeps the record of an import, because it has to delete the copy if it is promoted. */
static bool has_overdue_job(const struct resharding *r, int i)
{
    const struct cluster *c = bus_node_machine(r->crew.nodes[i]);
    for (int key = 0; key < KEYS && migration_running(c); key++) {
        struct migration_view v;
        if (migration_find(c, migration_of_slot(c, bus_node_key_slot(&r->crew, key)), &v) &&
            (v.exports || !excused(r->crew.w, follows_dead_node(r, i), "a replica of a dead master kept an import")))
            return true;
    }
    return false;
}

static const char *node_problem(const struct resharding *r, int i)
{
    const struct crew *crew = &r->crew;
    const struct bus_node *b = crew->nodes[i], *first = crew->nodes[r->play.dead == 0];
    const struct node *data = bus_node_data(b);
    if (has_overdue_job(r, i))
        return "a job has not ended";
    for (int key = 0; key < KEYS; key++) {
        int owner = bus_node_key_owner(b, key);
        if (owner != bus_node_key_owner(first, key))
            return "the nodes disagree about a slot";
        if (is_master(b) && owner != i && node_key(data, key) && !map_checks_repair(crew->map, key))
            return "a master keeps a key of a slot that it does not own";
    }
    for (int m = 0; m < crew->n; m++) {
        const struct node *master = bus_node_data(crew->nodes[m]);
        /* A dead master without slots is not replaced, so the rest of its shard has nothing to replicate. */
        bool headless = r->play.dead != NO_MEMBER && m != r->play.dead &&
                        node_master(master) == node_host(bus_node_data(crew->nodes[r->play.dead]));
        if (node_master(data) == node_host(master) && m != r->play.dead &&
            (!repl_link_up(node_repl(data)) || node_digest(data) != node_digest(master)) &&
            !excused(crew->w, headless, "the replicas of a dead master were not in sync with each other"))
            return "a replica lacks writes";
    }
    return NULL;
}

static const char *disagreement(struct play *p, msec_t waited)
{
    struct resharding *r = resharding_of(p);
    const char *problem = NULL;
    for (int i = 0; i < p->n && !problem; i++)
        problem = i == p->dead ? NULL : node_problem(r, i);
    if (!problem && r->written != (1U << KEYS) - 1)
        problem = "a slot accepts no writes";
    r->written = 0;
    for (int i = 0; i < p->n && p->strong && !problem && waited > OPERATOR_MS; i++)
        if (i != p->dead && follows_dead_node(r, i)) /* all slots are served, so the dead master has none */
            return PLAY_LEFT_TO_OPERATOR;
    for (int key = 0; key < KEYS && problem && waited > OPERATOR_MS; key++)
        repair_key(r, key);
    bool needs_dead_node = problem && (lacks_majority(r) || (waited > 3 * p->timeout && lacks_successor(r)));
    return needs_dead_node ? PLAY_LEFT_TO_OPERATOR : problem;
}

static void resync(struct play *p, int member, int writer)
{
    struct crew *crew = &resharding_of(p)->crew;
    for (int m = 0; m < crew->n; m++)
        if (node_master(p->members[member].data) == p->members[m].hosts[0])
            bus_node_replicate(crew->nodes[member], crew->nodes[m]);
}

static void describe(const struct play *p, int member)
{
    const struct crew *crew = &((const struct resharding *)p)->crew;
    const struct bus_node *b = crew->nodes[member];
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    for (int key = 0; key < KEYS; key++) {
        struct migration_view v;
        buf_printf(&text, " %d/%llu", bus_node_key_owner(b, key), (unsigned long long)node_key(bus_node_data(b), key));
        if (migration_find(bus_node_machine(b), migration_of_slot(bus_node_machine(b), bus_node_key_slot(crew, key)),
                           &v))
            buf_printf(&text, "(%s)", v.exports ? "export" : "import");
    }
    struct cluster_node_view me;
    cluster_view(bus_node_machine(b), cluster_myself(bus_node_machine(b)), &me);
    world_trace(p->w, bus_node_host(b), "is %s in shard %.4s with epoch %llu; owner/value of each key:%s",
                cluster_ok(bus_node_machine(b)) ? "ok" : "down", me.shard, (unsigned long long)bus_node_epoch(b),
                buf_cstr(&text));
    buf_done(&text);
}

static void promote(struct play *p, int member)
{
    bus_node_failover(resharding_of(p)->crew.nodes[member], CLUSTER_FAILOVER_TAKEOVER);
}

static void follow(struct play *p, int member, int other)
{
    bus_node_replicate(resharding_of(p)->crew.nodes[member], resharding_of(p)->crew.nodes[other]);
}

/* A key that another shard serves keeps its guarantees. */
static void give_up(struct play *p, uint32_t members)
{
    struct crew *crew = &resharding_of(p)->crew;
    for (int key = 0; key < KEYS; key++) {
        bool safe = false;
        for (int i = 0; i < crew->n; i++)
            safe |= !(members >> i & 1) && map_checks_is_settled(crew->map, i) &&
                    bus_node_key_owner(crew->nodes[i], key) == i &&
                    !migration_of_slot(bus_node_machine(crew->nodes[i]), bus_node_key_slot(crew, key));
        if (!safe)
            strong_checks_suspend(p->strong->checks, key, "a shard needed REPLICATION FORCE");
    }
}

/* ---- a run ---- */

static const struct topology topology = {
    .serve = serve,
    .operate = operate,
    .lose_power = crew_play_lose_power,
    .describe = describe,
    .resync = resync,
    .can_recover = can_recover,
    .disagreement = disagreement,
    .shards_change = true,
    .begin_turn = crew_play_begin_turn,
    .routes = crew_play_routes,
    .write = put,
    .promote = promote,
    .follow = follow,
    .witness = crew_play_witness,
};

static void do_nothing(void *self)
{
}

static void choose_layout(struct crew *crew)
{
    struct world *w = crew->w;
    crew->masters = world_chance(w, play_seats ? 30 : 70) ? (int)world_between(w, 3, 4) : 2;
    crew->n = world_chance(w, 85) ? 2 * crew->masters + any_below(w, 2) : crew->masters + any_below(w, crew->masters);
    crew->keys = KEYS;
    crew->partial_coverage = world_chance(w, 70);
    crew->replicas_migrate = world_chance(w, 30);
    crew->like_valkey = world_chance(w, 50) && !play_with_map;
    int with_slots = crew->masters - world_chance(w, 35), shift = any_below(w, crew->masters);
    for (int key = 0, slot = 0; key < KEYS; key++) {
        crew->key_slots[key] = (struct cluster_range){ slot, slot + key % 2 };
        crew->first_owner[key] = (key % with_slots + shift) % crew->masters;
        slot += 1 + key % 2;
    }
    if (!crew->partial_coverage)
        crew->key_slots[KEYS - 1].last = CLUSTER_SLOTS - 1;
}

static void build(struct resharding *r)
{
    static const struct host_ops ops = { .booted = do_nothing, .crashed = do_nothing, .timer = on_timer };
    struct play *p = &r->play;
    struct crew *crew = &r->crew;
    *crew = (struct crew){ .w = p->w, .node_timeout = p->timeout, .job_changed = job_changed, .ctx = r };
    crew->repl_ping_period = p->config.repl.ping_period_ms;
    crew->migration_links = BUF_INIT(BUF_UNLIMITED);
    choose_layout(crew);
    if (p->strong) { /* a shard is founded with a replica, and Valkey has no strong mode */
        crew->n = crew->n < 2 * crew->masters ? 2 * crew->masters : crew->n;
        crew->like_valkey = false;
    }
    crew->checks = cluster_checks_new(crew, (struct promotion_observer){ promoted, r });
    crew->has_jobs = true;
    crew_play_build(p, crew);
    r->host = world_host(p->w, "clients", &ops, r);
    world_boot(p->w, r->host);
    if (p->strong) {
        strong_play_build(p, KEYS, UINT32_MAX);
        p->strong->give_up = give_up;
    }
    /* Half of the runs aim at the steps from the pause to the claim. */
    const enum migration_state late[] = { MIGRATION_STATE_PAUSED, MIGRATION_STATE_REQUESTED, MIGRATION_STATE_GRANTED,
                                          play_with_map ? MIGRATION_STATE_COMMITTING : MIGRATION_STATE_CLAIMING };
    r->aim = world_chance(p->w, 50) ? late[any_below(p->w, 4)]
                                    : (enum migration_state)any_below(p->w, MIGRATION_STATE_SUCCESS + 1);
    r->blackout = world_chance(p->w, p->config.persistence == NODE_SNAPSHOTS ? 25 : 5);
    r->cut_percent = world_chance(p->w, 50) ? 30 : 0;
    r->classic_percent = world_chance(p->w, 25) ? 50 : 0;
}

static struct run_result run(uint64_t seed, bool with_transactions)
{
    struct resharding r = { 0 };
    play_init(&r.play, seed, &topology);
    build(&r);
    r.crew.transactions = with_transactions ? tx_play_new(&r.play) : NULL;
    play_through(&r.play);
    struct run_result checked = { 0 };
    tx_play_finish(r.crew.transactions, &checked);
    struct run_result result = crew_play_end(&r.play);
    result.ended_runs = checked.ended_runs;
    result.transactions = checked.transactions;
    buf_done(&r.crew.migration_links);
    return result;
}

struct run_result run_resharding(uint64_t seed)
{
    return run(seed, false);
}

struct run_result run_transactions(uint64_t seed)
{
    return run(seed, true);
}
