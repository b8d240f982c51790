/* See map_checks.h. The newest map is the highest version that any node has had. A master is current if that map has a
 * term of its process. */
#include "tests/sim/map_checks.h"

#include <inttypes.h>

#include "cluster/migration/migration_job.h"
#include "common/memory/alloc.h"
#include "tests/sim/excuses.h"
#include "tests/sim/map_history.h"
#include "tests/sim/seat_checks.h"
#include "tests/sim/strong_play.h"

struct key {
    uint64_t value;  /* of the last write by a current master */
    write_id head;   /* its dataset right afterward, or 0 if the value is unknown */
    write_id import; /* the target's dataset at the end of the last move's copy */
    uint64_t grant;  /* the term in which a current master has granted the key, until the next write */
    uint64_t granted_value;
    bool excused;
    bool claimed; /* It has moved without a map, so the newest map does not show its last move. */
};

struct map_checks {
    struct play *p;
    struct crew *crew;
    struct map_history history;
    struct seat_checks seats;
    uint64_t last[CREW_MAX];
    struct ownership_map *newest;
    char predecessors[CREW_MAX][CLUSTER_NAME + 1]; /* the master that each node last replaced */
    bool is_mixed, takes_over, may_need_repair;
    uint64_t forced_version; /* the highest one */
    uint32_t repaired;       /* a bit for each key */
    uint32_t suspended;      /* likewise: a forced map has suspended the checks of strong mode */
    uint32_t outside;        /* a bit for each node that does not use the newest map's cluster ID */
    uint32_t may_lack;       /* the same for those that have restarted or were forced since their last election */
    struct key keys[NODE_KEYS];
    struct {
        uint64_t value;
        write_id head;
        enum migration_state state; /* of the node's job; SUCCESS if it has none */
    } copies[CREW_MAX][NODE_KEYS];
    struct buf late; /* the write_id of each write by a master that was not current */
    struct run_result counts;
};

static void forget_jobs(struct map_checks *k, int node)
{
    for (int key = 0; key < NODE_KEYS; key++)
        k->copies[node][key].state = MIGRATION_STATE_SUCCESS;
}

struct map_checks *map_checks_new(struct play *p, struct crew *crew)
{
    struct map_checks *k = mem_zalloc(sizeof(*k));
    k->p = p;
    k->crew = crew;
    k->late = BUF_INIT(BUF_UNLIMITED);
    k->is_mixed = (world_chance(p->w, 10) || play_mixed) && play_with_map && !p->trial;
    k->takes_over = world_chance(p->w, 15) && p->topology->operate && play_with_map && !p->trial;
    k->outside = (1U << crew->n) - 1;
    for (int i = 0; i < crew->n; i++) {
        crew->supports_map[i] = play_with_map && (!k->is_mixed || world_chance(p->w, 90));
        forget_jobs(k, i);
    }
    seat_checks_init(&k->seats, p);
    return k;
}

void map_checks_end(struct map_checks *k, struct run_result *result)
{
    result->keys = k->crew->has_jobs ? (uint64_t)k->crew->keys : 0;
    result->repaired = (uint64_t)__builtin_popcount(k->repaired);
    result->moves = k->counts.moves;
    result->claims = k->counts.claims;
    result->key_writes = k->counts.key_writes;
    result->unmapped_writes = k->counts.unmapped_writes;
    result->unmapped_waits = k->counts.unmapped_waits;
    result->versions = k->counts.versions;
    result->foundings = k->counts.foundings;
    result->forced_maps = k->counts.forced_maps;
    result->excused_forced = k->counts.excused_forced;
    result->excused_floor = k->counts.excused_floor;
    map_history_done(&k->history);
    map_free(k->newest);
    buf_done(&k->late);
    mem_free(k);
}

static const struct cluster *machine_of(const struct map_checks *k, int node)
{
    return bus_node_machine(k->crew->nodes[node]);
}

static struct node *data_of(const struct map_checks *k, int node)
{
    return bus_node_data(k->crew->nodes[node]);
}

static const struct map_line *owner_in(const struct map_checks *k, const struct ownership_map *m, int key)
{
    return map_owner(m, bus_node_key_slot(k->crew, key));
}

static bool is_checked(const struct map_checks *k, int key)
{
    return k->crew->has_jobs && !k->keys[key].excused;
}

/* Returns the node's line if it is a current master. */
static const struct map_line *current(const struct map_checks *k, int node)
{
    const struct cluster *c = machine_of(k, node);
    const struct map_line *line = c && !(k->outside >> node & 1) ? map_naming(k->newest, c->me->name) : NULL;
    return line && (line->term == c->ownership.term || line->term == c->ownership.next_term) ? line : NULL;
}

static void excuse(struct map_checks *k, int key)
{
    if (!is_checked(k, key))
        return;
    world_trace(k->crew->w, -1, "key %d is not checked until its next move: a forced map has undone a change", key);
    k->keys[key].excused = true;
    k->counts.excused_forced++;
}

/* ---- clients ---- */

void map_checks_serving(struct map_checks *k, int key, uint32_t nodes)
{
    for (nodes &= ~k->outside; nodes; nodes &= nodes - 1) {
        int node = __builtin_ctz(nodes);
        if (!ownership_in_term(machine_of(k, node)))
            world_fail(k->crew->w, "serves-without-term", "node %d accepts writes for key %d", node, key);
        if (is_checked(k, key) && current(k, node) && current(k, node) != owner_in(k, k->newest, key))
            world_fail(k->crew->w, "wrong-owner", "node %d serves key %d, which the map gives to another shard", node,
                       key);
    }
}

static bool is_late(const struct map_checks *k, write_id write)
{
    for (size_t at = 0; at < k->late.n; at += sizeof(write))
        if (memcmp(k->late.p + at, &write, sizeof(write)) == 0)
            return true;
    return false;
}

static bool has(const struct map_checks *k, int node, write_id data)
{
    return ledger_contains(k->p->ledger, node_holds(data_of(k, node)), data);
}

void map_checks_read(struct map_checks *k, int key, int node)
{
    const struct key *x = &k->keys[key];
    uint64_t value = node_key(data_of(k, node), key);
    if (is_checked(k, key) && current(k, node) && x->head && value != x->value && has(k, node, x->head) &&
        !excused(k->crew->w, is_late(k, node_last_put(data_of(k, node), key)),
                 "a key had a value from a master that was not current"))
        world_fail(k->crew->w, "migration-loses-writes", "key %d is %" PRIu64 " on node %d instead of %" PRIu64, key,
                   value, node, x->value);
}

/* A master that has lost its last writes can repeat one of them exactly, and the ledger cannot tell the two apart. */
void map_checks_written(struct map_checks *k, int key, int node)
{
    struct key *x = &k->keys[key];
    write_id write = node_last_put(data_of(k, node), key);
    k->counts.key_writes += k->p->faults_from > 0;
    k->counts.unmapped_writes += k->p->faults_from && k->outside >> node & 1;
    if (!current(k, node))
        return (void)buf_append(&k->late, bytes_of(&write, sizeof(write)));
    x->value = node_key(data_of(k, node), key);
    x->head = write > k->counts.writes ? write : 0;
    x->grant = 0;
    k->counts.writes = write > k->counts.writes ? write : k->counts.writes;
}

/* ---- moves ---- */

static int node_named(const struct map_checks *k, const char *name)
{
    int node = 0;
    while (strcmp(bus_node_name(k->crew->nodes[node]), name) != 0)
        node++;
    return node;
}

static void check_claim(struct map_checks *k, int key, int node, int source)
{
    k->counts.claims++;
    k->keys[key].claimed = true;
    if (k->copies[source][key].state == MIGRATION_STATE_GRANTED &&
        node_key(data_of(k, node), key) != node_key(data_of(k, source), key))
        world_fail(k->crew->w, "migration-loses-writes", "node %d claims key %d without its last value", node, key);
}

static void job_changed(struct map_checks *k, int key, int node, enum migration_state state)
{
    struct key *x = &k->keys[key];
    if (state == MIGRATION_STATE_WAITING_FOR_PAUSED)
        k->copies[node][key].head = node_last_put(data_of(k, node), key);
    if (state == MIGRATION_STATE_REQUESTED) {
        if (!node_would_keep(data_of(k, node), k->copies[node][key].head))
            world_fail(k->crew->w, "copy-not-durable", "node %d asks for key %d before it has saved it", node, key);
        k->copies[node][key].value = node_key(data_of(k, node), key);
        k->copies[node][key].head = node_holds(data_of(k, node));
    }
    if ((state == MIGRATION_STATE_COMMITTING || state == MIGRATION_STATE_CLAIMING) &&
        node_persistence(data_of(k, node)) >= NODE_AOF_EVERYSEC &&
        !node_would_keep(data_of(k, node), node_last_put(data_of(k, node), key)))
        world_fail(k->crew->w, "copy-not-durable", "node %d takes key %d before it has synced it", node, key);
    if (state == MIGRATION_STATE_GRANTED && current(k, node)) {
        map_checks_read(k, key, node);
        x->grant = machine_of(k, node)->ownership.term;
        x->granted_value = node_key(data_of(k, node), key);
    }
}

static void watch_jobs(struct map_checks *k, int node)
{
    const struct cluster *c = machine_of(k, node);
    for (int key = 0; key < k->crew->keys; key++) {
        const struct job *j = c->migrations.n_running ? job_of_slot(c, bus_node_key_slot(k->crew, key)) : NULL;
        enum migration_state state = j ? j->state : MIGRATION_STATE_SUCCESS;
        if (state == k->copies[node][key].state)
            continue;
        k->copies[node][key].state = state;
        if (state == MIGRATION_STATE_CLAIMING)
            check_claim(k, key, node, node_named(k, j->peer));
        job_changed(k, key, node, state);
        k->crew->job_changed(k->crew->ctx, node, key, state);
    }
}

/* A node that has not heard of the forced map may still serve the key's other history. */
static void resume_strong_checks(struct map_checks *k, int key)
{
    for (int i = 0; i < k->crew->n; i++)
        if (!machine_of(k, i) || cluster_map_version(machine_of(k, i)) < k->forced_version)
            return;
    k->suspended &= ~(1U << key);
    strong_checks_resume(k->p->strong->checks, key);
}

static void moved(struct map_checks *k, int key, const struct map_line *from, const struct map_line *to)
{
    struct key *x = &k->keys[key];
    int target = to ? node_named(k, to->master) : 0;
    bool is_whole =
        from && to && x->grant && x->grant == from->term && k->copies[target][key].value == x->granted_value;
    if (!is_whole && is_checked(k, key) && !(k->repaired >> key & 1))
        world_fail(k->crew->w, "move-not-whole", "key %d moves to node %d without the source's last value", key,
                   target);
    k->counts.moves += is_whole;
    x->excused &= !is_whole;
    x->claimed &= !is_whole;
    if (is_whole && k->suspended >> key & 1)
        resume_strong_checks(k, key);
    x->value = x->granted_value;
    x->import = x->head = is_whole ? k->copies[target][key].head : 0;
    x->grant = 0;
    if (machine_of(k, target) && current(k, target) && has(k, target, x->import))
        k->may_lack &= ~(1U << target);
}

/* Either map was forced, or it is from the majority that a forced map has overruled. */
static void compare_branches(struct map_checks *k, const struct ownership_map *m)
{
    k->may_need_repair = true; /* A master that takes a forced map keeps the keys of the slots that it loses. */
    k->forced_version = m->version > k->newest->version ? m->version : k->forced_version;
    for (int key = 0; key < k->crew->keys; key++) {
        const struct map_line *a = owner_in(k, m, key), *b = owner_in(k, k->newest, key);
        bool has_moved = !a || !b || strcmp(a->shard, b->shard) != 0;
        if (has_moved && k->p->strong && !strong_checks_suspended(k->p->strong->checks, key)) {
            strong_checks_suspend(k->p->strong->checks, key, "a forced map undid the move of a key");
            k->suspended |= 1U << key;
        }
        if (has_moved || k->keys[key].claimed || memcmp(&a->floor, &b->floor, sizeof(a->floor)) != 0)
            excuse(k, key);
    }
}

/* Others can complete the proposal of a replica that has since died or frozen, so its fault becomes a master's. */
static void note_new_masters(struct map_checks *k, const struct ownership_map *old, const struct ownership_map *m)
{
    for (int i = 0; i < k->crew->n; i++) {
        const struct map_line *line = map_naming(m, bus_node_name(k->crew->nodes[i]));
        if (!line)
            continue;
        const struct cluster *c = machine_of(k, i);
        k->p->master_hurt |= !c || !c->loaded || k->p->members[i].hurt_until > world_now(k->crew->w);
        const struct map_line *before = old ? map_shard(old, line->shard) : NULL;
        if (before && strcmp(before->master, line->master) != 0)
            memcpy(k->predecessors[i], before->master, CLUSTER_NAME);
    }
}

static void committed(struct map_checks *k, const struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    bool is_founded = m->version == 1, is_same = k->newest && m->id == k->newest->id;
    world_trace(k->crew->w, -1, "the map is now %.*s", (int)c->ownership.text.n, c->ownership.text.p);
    k->counts.versions++;
    k->counts.foundings += is_founded;
    k->counts.forced_maps += is_same && m->version >= k->newest->version + MAP_FORCED_STEP;
    if (is_same)
        seat_checks_committed(&k->seats, k->newest, m);
    if (is_same && m->version != k->newest->version + 1)
        compare_branches(k, m);
    if (!is_founded && (!is_same || m->version < k->newest->version))
        return;
    struct ownership_map *old = k->newest;
    k->newest = map_apply(NULL, buf_bytes(&c->ownership.text));
    for (int key = 0; key < k->crew->keys && is_same && m->version == old->version + 1; key++) {
        const struct map_line *from = owner_in(k, old, key), *to = owner_in(k, m, key);
        if (k->crew->has_jobs && (from && to ? strcmp(from->shard, to->shard) != 0 : from != to))
            moved(k, key, from, to);
    }
    note_new_masters(k, old, m);
    if (is_founded) {
        k->outside = (1U << k->crew->n) - 1;
        memset(k->keys, 0, sizeof(k->keys));
    }
    map_free(old);
}

/* No failover without FORCE or TAKEOVER loses an import. */
static void check_imports(struct map_checks *k, int node)
{
    const struct cluster *c = machine_of(k, node);
    const struct map_line *line = ownership_in_term(c) ? current(k, node) : NULL;
    if (line && c->repl.strong.refuses && !c->repl.incarnation) /* Only an operator can make it serve. */
        k->may_lack |= 1U << node;
    if (!line || cluster_holds_back(c) || c->repl.follows || !ownership_can_commit(c))
        return;
    bool is_below = !ownership_reaches_floor(c) && k->may_lack >> node & 1;
    /* Without keys and a position, its files cannot show that clients have deleted the import. */
    bool is_blank = c->repl.lineage && c->repl.floor_offset < 0 && is_below;
    write_id data = node_holds(data_of(k, node));
    for (int key = 0; key < k->crew->keys; key++) {
        struct key *x = &k->keys[key];
        if (is_below && owner_in(k, k->newest, key) == line && x->head && has(k, node, x->head) &&
            !node_key(data_of(k, node), key) && x->value) { /* It deleted the key while it was in another shard. */
            x->head = 0;
            k->counts.excused_floor++;
        }
        write_id import = x->import;
        if (!import || !is_checked(k, key) || owner_in(k, k->newest, key) != line ||
            (ledger_contains(k->p->ledger, data, import) && !is_blank))
            continue;
        if (!(k->may_lack >> node & 1))
            world_fail(k->crew->w, "import-lost", "node %d is the master of key %d without its import", node, key);
        world_trace(k->crew->w, -1, "the import of key %d is not checked: its master serves below the floor", key);
        k->keys[key].import = 0;
        k->counts.excused_floor++;
    }
}

void map_checks_step(struct map_checks *k, int node)
{
    const struct cluster *c = machine_of(k, node);
    enum map_news news = map_history_note(&k->history, c, &k->last[node]);
    if (news == MAP_DIFFERS)
        world_fail(k->crew->w, "maps-differ", "node %d has another text for version %" PRIu64, node,
                   c->ownership.map->version);
    if (news == MAP_NEW)
        committed(k, c);
    if (news == MAP_NEW && (c->ownership.map->version == 1 || c->ownership.map->ended))
        world_moment(k->crew->w, bus_node_host(k->crew->nodes[node]), -1);
    seat_checks_step(&k->seats, node);
    bool is_inside = c->ownership.live && c->ownership.map->id == k->newest->id;
    if (!is_inside && play_with_map && !k->is_mixed && k->p->faults_from)
        world_fail(k->crew->w, "map-ends", "node %d has no map, although all nodes support it", node);
    k->outside = (k->outside & ~(1U << node)) | (uint32_t)!is_inside << node;
    if (!is_inside && k->p->faults_from)
        k->may_need_repair = true;
    if (!k->crew->has_jobs)
        return;
    check_imports(k, node);
    watch_jobs(k, node);
}

void map_checks_promoted(struct map_checks *k, int node, bool forced)
{
    if (forced || ownership_in_term(machine_of(k, node))) /* Otherwise, an earlier process was elected. */
        k->may_lack = (k->may_lack & ~(1U << node)) | (uint32_t)forced << node;
}

void map_checks_forced(struct map_checks *k, int node)
{
    k->may_lack |= 1U << node;
    bool had_shard = machine_of(k, node)->repl.strong_shard.number > 0; /* Otherwise, the command has founded it. */
    if (had_shard && ownership_in_term(machine_of(k, node)))
        world_fail(k->crew->w, "serves-without-term", "node %d continues its term after REPLICATION FORCE", node);
}

void map_checks_crashed(struct map_checks *k, int node)
{
    k->may_lack |= 1U << node;
    forget_jobs(k, node);
}

bool map_checks_is_settled(const struct map_checks *k, int node)
{
    const struct cluster *c = machine_of(k, node);
    return c && c->repl.incarnation && !c->me->master && (!c->ownership.live || ownership_in_term(c)) &&
           ownership_is_settled(c);
}

bool map_checks_repair(struct map_checks *k, int key)
{
    k->repaired |= (uint32_t)((k->p->faults_over || !k->crew->has_jobs) && k->may_need_repair) << key;
    return k->repaired >> key & 1;
}

/* ---- founding and ending ---- */

bool map_checks_has_left(const struct map_checks *k, int key, int node)
{
    const struct map_line *line = k->newest ? owner_in(k, k->newest, key) : NULL;
    return line && strcmp(line->shard, machine_of(k, node)->me->shard) != 0;
}

static void set_support(struct map_checks *k, int node, bool supports)
{
    if (k->crew->supports_map[node] == supports || (machine_of(k, node) && !bus_node_runs(k->crew->nodes[node])))
        return;
    world_trace(k->crew->w, -1, "node %d has cluster-ownership-map %s", node, supports ? "yes" : "no");
    k->crew->supports_map[node] = supports;
    if (machine_of(k, node))
        bus_node_reconfigure(k->crew->nodes[node]);
}

bool map_checks_has_seats(const struct map_checks *k)
{
    return k->newest && k->newest->n_seats && !k->outside && !k->seats.disagrees && map_checks_keeps_map(k);
}

bool map_checks_keeps_map(const struct map_checks *k)
{
    return play_with_map && !k->is_mixed;
}

void map_checks_mix(struct map_checks *k)
{
    if (!k->is_mixed || !k->p->faults_from || k->p->faults_over)
        return;
    for (int i = 0; i < k->crew->n; i++)
        set_support(k, i, k->crew->supports_map[i] ? !world_chance(k->crew->w, 5) : world_chance(k->crew->w, 70));
}

/* Forced maps need an operator who acts while most voters are unreachable. */
void map_checks_operate(struct map_checks *k)
{
    if (world_chance(k->crew->w, 10))
        map_checks_mix(k);
    seat_checks_operate(&k->seats);
    for (int i = 0; i < k->crew->n && k->takes_over && k->p->faults && !k->p->faults_over; i++) {
        const struct cluster *c = machine_of(k, i);
        if (!c || !c->me->master || c->confirmed || !node_is(c->me->master, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) ||
            !world_chance(k->crew->w, 30))
            continue;
        k->crew->takes_over = true;
        k->p->faults++;
        k->p->topology->operate(k->p, i);
        k->crew->takes_over = false;
    }
}

bool map_checks_restore_support(struct map_checks *k)
{
    bool was_needed = false;
    for (int i = 0; i < k->crew->n && k->p->faults_over; i++) {
        was_needed |= k->crew->supports_map[i] != play_with_map;
        set_support(k, i, play_with_map);
    }
    return was_needed;
}

/* A proposal that names the dead node can commit after the run has decided that the others must recover. They cannot
 * without a majority, and must not unless a replica has been in sync or has the files of the replaced master. */
static bool lacks_successor(const struct map_checks *k)
{
    const struct map_line *line = map_naming(k->newest, bus_node_name(k->crew->nodes[k->p->dead]));
    for (int i = 0; line && k->newest->voters >= 3 && i < k->crew->n; i++) {
        const struct cluster *c = machine_of(k, i);
        if (!c || strcmp(c->me->shard, line->shard) != 0)
            continue;
        bool was_replaced = strcmp(c->me->name, k->predecessors[k->p->dead]) == 0;
        if (c->repl.heard || (c->repl.lineage && (was_replaced || c->synced_at)))
            return false;
    }
    return line && line->n_slots;
}

/* By the rules of Redis, only the dead node itself can tell the others what they have missed about its slots. */
bool map_checks_awaits_dead_node(struct map_checks *k)
{
    const struct cluster_node *first = NULL;
    bool differs = false;
    for (int i = 0; i < k->crew->n && k->p->dead != NO_MEMBER; i++) {
        const struct cluster *c = machine_of(k, i);
        if (!c)
            continue;
        if (c->ownership.live) {
            differs = lacks_successor(k);
            break;
        }
        const struct cluster_node *dead = node_find(c, bus_node_name(k->crew->nodes[k->p->dead]));
        first = first ? first : dead;
        differs |= dead->n_slots != first->n_slots;
    }
    k->counts.unmapped_waits += differs;
    return differs;
}

const char *map_checks_problem(struct map_checks *k)
{
    if (!play_with_map || k->p->dead != NO_MEMBER ||
        (k->is_mixed && !k->p->faults_over && world_chance(k->crew->w, 10)))
        return NULL;
    (void)map_checks_restore_support(k);
    for (int i = 0; i < k->crew->n; i++)
        if (!k->crew->supports_map[i] && !k->p->faults_over)
            return NULL;
    for (int i = 0; i < k->crew->n; i++)
        if (!machine_of(k, i) || !machine_of(k, i)->ownership.live || k->last[i] != k->last[0])
            return "the nodes do not use one version of the ownership map";
    return seat_checks_problem(&k->seats, machine_of(k, 0)->ownership.map);
}
