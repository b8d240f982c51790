/* See migration_checks.h. */
#include "tests/sim/migration_checks.h"

#include <inttypes.h>

#include "cluster/migration/migration_job.h"
#include "common/assert.h"
#include "common/memory/alloc.h"
#include "tests/sim/cluster_checks.h"
#include "tests/sim/map_checks.h"
#include "tests/sim/node_strong.h"
#include "tests/sim/strong_standing.h"

enum { IDS_MAX = 32 };

struct key {
    uint64_t value; /* what the next client must find */
    uint64_t paused_value; /* at the last pause */
    int shard;      /* which received that value */
    uint32_t decided; /* a bit for each shard that has decided to import it since its last pause */
    write_id head;  /* its dataset right afterward */
    bool excused;
    bool rolled_back; /* the master had lost later writes, which a replica may still have */
    bool failed_over; /* its shard has a new master, which has not served it yet */
    int importer;     /* the master that keeps the barrier of the last import, or -1 once it has restarted */
    write_id copy;    /* the write that brought it to the target of the current handoff */
    write_id import;  /* the same for the last handoff; 0 if a crash may have destroyed it */
    uint32_t unaware; /* the members of both shards of a handoff that may not know its outcome yet */
};

struct migration_checks {
    struct crew *crew;
    const struct ledger *ledger;
    struct key keys[NODE_KEYS];
    enum migration_state seen[CREW_MAX][NODE_KEYS]; /* of the node's job for the key; SUCCESS if it has none */
    int shard[CREW_MAX];                            /* an index of `shard_ids` */
    char shard_ids[IDS_MAX][CLUSTER_NAME];
    int shards;
    int promoted[IDS_MAX];                          /* by shard: the last node that became its master */
    msec_t began_at[CREW_MAX][NODE_KEYS];           /* that job */
    msec_t uncounted_at[CREW_MAX][CREW_MAX];        /* when a master last did not have to wait for a member */
    write_id copies[CREW_MAX][NODE_KEYS];           /* the key's last write when that node had the whole copy */
    bool was_strong[CREW_MAX];                      /* in its last step; the modes wait for different replicas */
    struct buf late;                                /* the write_id of each write by a master that had been replaced */
    write_id newest;                                /* of the clients' writes */
    uint64_t handoffs;
};

struct migration_checks *migration_checks_new(struct crew *crew, const struct ledger *ledger)
{
    struct migration_checks *k = mem_zalloc(sizeof(*k));
    k->crew = crew;
    k->ledger = ledger;
    k->late = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < crew->n; i++)
        k->shard[i] = k->promoted[i] = i % crew->masters;
    for (int key = 0; key < crew->keys; key++)
        k->keys[key].shard = crew->first_owner[key];
    for (int i = 0; i < crew->n; i++)
        for (int key = 0; key < crew->keys; key++)
            k->seen[i][key] = MIGRATION_STATE_SUCCESS;
    return k;
}

void migration_checks_free(struct migration_checks *k)
{
    buf_done(&k->late);
    mem_free(k);
}

static const struct cluster *machine_of(const struct migration_checks *k, int node)
{
    return bus_node_machine(k->crew->nodes[node]);
}

static struct node *data_of(const struct migration_checks *k, int node)
{
    return bus_node_data(k->crew->nodes[node]);
}

static const struct job *job_of(const struct migration_checks *k, int node, int key)
{
    return machine_of(k, node) ? job_of_slot(machine_of(k, node), bus_node_key_slot(k->crew, key)) : NULL;
}

/* In strong mode, the last node to be promoted may be one that can never commit. */
static bool is_replaced(const struct migration_checks *k, int node)
{
    const struct node *data = data_of(k, node);
    if (node_repl(data) && repl_strong_state(node_repl(data)) != STRONG_OFF && !node_strong_view(data).lease_ms)
        return true;
    return k->promoted[k->shard[node]] != node;
}

static void excuse(struct migration_checks *k, int key, int node, const char *why)
{
    if (!k->keys[key].excused && !k->crew->map)
        world_trace(k->crew->w, -1, "key %d is no longer checked: node %d %s", key, node, why);
    k->keys[key].excused = true;
}

/* ---- clients ---- */

void migration_checks_serving(struct migration_checks *k, int key, uint32_t nodes)
{
    if (k->crew->map)
        return map_checks_serving(k->crew->map, key, nodes);
    int first = -1;
    for (int i = 0; i < k->crew->n; i++) {
        if (!(nodes >> i & 1))
            continue;
        if (is_replaced(k, i) && k->shard[i] != k->keys[key].shard)
            excuse(k, key, i, "serves it although it has been replaced");
        if (first >= 0 && k->shard[first] != k->shard[i] && !k->keys[key].excused)
            world_fail(k->crew->w, "two-owners", "nodes %d and %d both accept writes for key %d", first, i, key);
        first = i;
    }
}

static bool is_late(const struct migration_checks *k, write_id write)
{
    for (size_t at = 0; at < k->late.n; at += sizeof(write))
        if (memcmp(k->late.p + at, &write, sizeof(write)) == 0)
            return true;
    return false;
}

/* A master can stall after it has saved and sent its claim, but before its job has ended. */
static bool predecessor_claims(const struct migration_checks *k, int key, int node)
{
    for (int i = 0; i < k->crew->n; i++)
        if (i != node && k->shard[i] == k->shard[node] && k->seen[i][key] == MIGRATION_STATE_CLAIMING)
            return true;
    return false;
}

void migration_checks_read(struct migration_checks *k, int key, int node)
{
    if (k->crew->map)
        return map_checks_read(k->crew->map, key, node);
    const struct key *x = &k->keys[key];
    uint64_t value = node_key(data_of(k, node), key);
    if (x->excused || is_replaced(k, node))
        return;
    if (k->shard[node] != x->shard && !(predecessor_claims(k, key, node) && value == x->value))
        world_fail(k->crew->w, "wrong-owner", "node %d serves key %d, which belongs to shard %d", node, key, x->shard);
    if (k->shard[node] == x->shard && !ledger_contains(k->ledger, node_holds(data_of(k, node)), x->import))
        world_fail(k->crew->w, "import-lost", "node %d serves key %d without having imported it", node, key);
    if (value != x->value && !x->rolled_back && ledger_contains(k->ledger, node_holds(data_of(k, node)), x->head) &&
        !is_late(k, node_last_put(data_of(k, node), key)))
        world_fail(k->crew->w, "migration-loses-writes", "key %d is %" PRIu64 " on node %d instead of %" PRIu64, key,
                   value, node, x->value);
}

/* A dropped member whose clock has stopped can be promoted with a lease and an outdated slot record. It executes writes
 * that it can never commit, so they do not show that a key has returned to its shard. */
static bool may_have_outdated_record(const struct migration_checks *k, int key, int node)
{
    const struct cluster_repl *repl = &machine_of(k, node)->repl;
    return repl->incarnation && !repl->strong.has_committed && k->shard[node] != k->keys[key].shard;
}

/* What a master writes after it has been replaced may or may not survive, with or without a migration. */
static void expect(struct migration_checks *k, int key, int node)
{
    struct key *x = &k->keys[key];
    write_id write = node_last_put(data_of(k, node), key);
    if (is_replaced(k, node))
        return (void)buf_append(&k->late, bytes_of(&write, sizeof(write)));
    x->value = node_key(data_of(k, node), key);
    x->head = node_holds(data_of(k, node));
    x->failed_over = false;
    x->import = x->shard == k->shard[node] ? x->import : 0;
    x->shard = k->shard[node];
    x->rolled_back = false;
}

/* A master that has lost its last writes can repeat one of them exactly, and the ledger cannot tell the two apart. */
void migration_checks_written(struct migration_checks *k, int key, int node)
{
    if (k->crew->map)
        return map_checks_written(k->crew->map, key, node);
    write_id write = node_last_put(data_of(k, node), key);
    if (may_have_outdated_record(k, key, node))
        return (void)buf_append(&k->late, bytes_of(&write, sizeof(write)));
    expect(k, key, node);
    if (write <= k->newest && !is_replaced(k, node))
        k->keys[key].rolled_back = true;
    k->newest = write > k->newest ? write : k->newest;
}

/* ---- handoffs ---- */

/* Whether `master` has to wait for this member of its shard: it takes the member for a live replica. */
static bool counts_for(const struct migration_checks *k, int master, int member)
{
    const struct cluster *c = machine_of(k, master);
    const struct cluster_node *n = node_find(c, bus_node_name(k->crew->nodes[member]));
    return n->master == c->me && !node_is(n, CLUSTER_NODE_FAIL | CLUSTER_NODE_PFAIL);
}

enum knowledge { KNOWS_EXPORT, KNOWS_DATA, KNOWS_DECISION };

static bool knows(const struct migration_checks *k, int key, int master, int member, enum knowledge what)
{
    const struct job *j = job_of(k, member, key);
    if (what == KNOWS_DATA)
        return ledger_contains(k->ledger, node_holds(data_of(k, member)), node_last_put(data_of(k, master), key));
    return j && (what == KNOWS_EXPORT ? j->exports : !j->exports && j->decided);
}

/* Each member of the master's shard knows what it must know by now, unless it has not counted during the job. */
static void check_members(struct migration_checks *k, int key, int master, enum knowledge what, bool required)
{
    static const char *const things[] = { "the job", "the data", "the decision" };
    struct key *x = &k->keys[key];
    for (int i = 0; i < k->crew->n; i++) {
        if (k->shard[i] != k->shard[master])
            continue;
        if (i == master || knows(k, key, master, i, what))
            continue;
        bool counted = k->uncounted_at[master][i] < k->began_at[master][key] && machine_of(k, i) &&
                       node_master(data_of(k, i)) == node_host(data_of(k, master)) &&
                       standing_waits_for(node_repl(data_of(k, master)), node_repl(data_of(k, i)));
        x->unaware |= 1U << i;
        if (is_replaced(k, master))
            excuse(k, key, master, "hands it over although it has been replaced");
        if (required && counted && !x->excused)
            world_fail(k->crew->w, "replica-left-behind", "node %d hands over key %d before its replica %d has %s",
                       master, key, i, things[what]);
    }
}

static void paused(struct migration_checks *k, int key, int node)
{
    if (is_replaced(k, node))
        excuse(k, key, node, "exports it although it has been replaced");
    migration_checks_read(k, key, node);
    bool rolled_back = k->keys[key].rolled_back || node_key(data_of(k, node), key) != k->keys[key].value;
    expect(k, key, node);
    k->keys[key].rolled_back = rolled_back;
    k->keys[key].decided = 0;
    k->keys[key].paused_value = k->keys[key].value;
}

/* A source can resume, write, and be replaced before its replicas hear of either. Its successor then still has the
 * job, and the value of the pause. */
static uint64_t value_of_source(const struct migration_checks *k, int key)
{
    const struct key *x = &k->keys[key];
    const struct node *master = data_of(k, k->promoted[x->shard]);
    bool has_lost_write = x->failed_over && !ledger_contains(k->ledger, node_holds(master), x->head);
    return has_lost_write ? x->paused_value : x->value;
}

static void claimed(struct migration_checks *k, int key, int node)
{
    struct key *x = &k->keys[key];
    uint64_t value = node_key(data_of(k, node), key);
    if (is_replaced(k, node))
        excuse(k, key, node, "claims it although it has been replaced");
    if (k->shard[node] == x->shard) /* its predecessor has served the key already */
        migration_checks_read(k, key, node);
    else if (value != x->value && value != value_of_source(k, key) && !x->excused)
        world_fail(k->crew->w, "migration-loses-writes", "node %d claims key %d with %" PRIu64 " instead of %" PRIu64,
                   node, key, value, x->value);
}

/* The claim is saved, so from now on only this shard may serve the key. */
static void arrived(struct migration_checks *k, int key, int node)
{
    struct key *x = &k->keys[key];
    if (x->shard == k->shard[node])
        return;
    if (is_replaced(k, node))
        return excuse(k, key, node, "completes its import although it has been replaced");
    k->handoffs += !x->excused;
    expect(k, key, node);
    x->head = node_last_put(data_of(k, node), key);
    x->importer = node;
    x->import = ledger_contains(k->ledger, node_holds(data_of(k, node)), x->copy) ? x->copy : 0;
}

/* In strong mode, the slot record completes an import whose job has not survived. */
static void note_record(struct migration_checks *k, int key, int node)
{
    const struct cluster *c = machine_of(k, node);
    struct key *x = &k->keys[key];
    if (!(x->decided >> k->shard[node] & 1) || x->shard == k->shard[node])
        return;
    const struct job *j = job_of(k, node, key);
    bool moves_on = j && j->exports && j->state <= MIGRATION_STATE_WAITING_TO_PAUSE && c->repl.strong.has_committed;
    if ((!moves_on && (j || strong_standing(c) != STANDING_SETTLED)) ||
        !bit_get(c->record.owned, bus_node_key_slot(k->crew, key)))
        return;
    if (!is_late(k, node_last_put(data_of(k, node), key))) /* it executes writes before it has a lease */
        claimed(k, key, node);
    arrived(k, key, node);
}

/* If the target was replaced before anyone heard its claim, the source may resume with its own copy. That failover
 * has then lost only the target's last writes. */
static void resolved(struct migration_checks *k, int key, int node)
{
    const struct key *x = &k->keys[key];
    if (!machine_of(k, node)->repl.strong.on && bus_node_key_owner(k->crew->nodes[node], key) == node &&
        x->shard != k->shard[node] && x->failed_over)
        expect(k, key, node);
}

static void changed(struct migration_checks *k, int key, int node, enum migration_state state)
{
    enum migration_state before = k->seen[node][key];
    k->seen[node][key] = state;
    if (k->crew->map) {
        map_checks_job(k->crew->map, key, node, state);
        return k->crew->job_changed(k->crew->ctx, node, key, state);
    }
    if (before == MIGRATION_STATE_SUCCESS)
        k->began_at[node][key] = world_now(k->crew->w);
    if (before == MIGRATION_STATE_RESOLVING && state == MIGRATION_STATE_SUCCESS)
        resolved(k, key, node);
    if (state == MIGRATION_STATE_WAITING_FOR_PAUSED)
        k->copies[node][key] = node_last_put(data_of(k, node), key);
    if (state == MIGRATION_STATE_REQUESTED) {
        k->keys[key].copy = node_key(data_of(k, node), key) ? k->copies[node][key] : 0;
        if (!node_would_keep(data_of(k, node), k->copies[node][key]))
            world_fail(k->crew->w, "copy-not-durable", "node %d asks for key %d before it has saved it", node, key);
    }
    if (state == MIGRATION_STATE_COMMITTING && before == MIGRATION_STATE_REQUESTED)
        check_members(k, key, node, KNOWS_DATA, true);
    if (state == MIGRATION_STATE_CLAIMING) /* the wait for the decision has a time limit */
        check_members(k, key, node, KNOWS_DECISION, before != MIGRATION_STATE_RESOLVING && !k->crew->like_valkey);
    if (state == MIGRATION_STATE_COMMITTING)
        k->keys[key].decided |= 1U << k->shard[node];
    if (state == MIGRATION_STATE_PAUSED)
        paused(k, key, node);
    else if (state == MIGRATION_STATE_GRANTED)
        check_members(k, key, node, KNOWS_EXPORT, true);
    else if (state == MIGRATION_STATE_CLAIMING)
        claimed(k, key, node);
    else if (before == MIGRATION_STATE_CLAIMING && !cluster_is_replica(machine_of(k, node)))
        arrived(k, key, node);
    k->crew->job_changed(k->crew->ctx, node, key, state);
}

/* The jobs that its new shard has already begun could not wait for it. */
static void changed_shard(struct migration_checks *k, int node)
{
    const char *id = machine_of(k, node)->me->shard;
    int s = 0;
    while (s < k->shards && memcmp(id, k->shard_ids[s], CLUSTER_NAME) != 0)
        s++;
    if (s == k->shards) { /* it has separated from a split shard */
        ASSERT(s < IDS_MAX);
        memcpy(k->shard_ids[k->shards++], id, CLUSTER_NAME);
        for (int i = 0; i < k->crew->n && !is_replaced(k, node); i++)
            if (i != node && k->shard[i] == k->shard[node] && machine_of(k, i) && machine_of(k, i)->me->n_slots)
                k->promoted[k->shard[node]] = i;
        k->promoted[s] = node;
        for (int key = 0; key < k->crew->keys; key++)
            if (bus_node_key_owner(k->crew->nodes[node], key) == node && k->keys[key].shard == k->shard[node])
                k->keys[key].shard = s;
    }
    k->shard[node] = s;
    for (int i = 0; i < k->crew->n; i++)
        k->uncounted_at[i][node] = world_now(k->crew->w);
}

/* Whether the node's slot table is wrong about whether the key belongs to the node's own shard. */
static bool is_mistaken(const struct migration_checks *k, int key, int node)
{
    const struct cluster *c = machine_of(k, node);
    const struct cluster_node *owner = slot_owner(c, bus_node_key_slot(k->crew, key));
    return owner && same_shard(owner, c->me) != (k->keys[key].shard == k->shard[node]);
}

static bool is_up_to_date(const struct migration_checks *k, int key, int node)
{
    int master = k->promoted[k->shard[node]];
    return machine_of(k, master) && !job_of(k, master, key) && !job_of(k, node, key) && !is_mistaken(k, key, node) &&
           !cluster_holds_back(machine_of(k, master)) && node_holds(data_of(k, node)) == node_holds(data_of(k, master));
}

/* A master that starts without an import has lost it in a crash, like any other write. That the target itself keeps it
 * is checked before the handoff. */
static void note_lost_imports(struct migration_checks *k, int node)
{
    for (int key = 0; key < k->crew->keys; key++) {
        struct key *x = &k->keys[key];
        x->importer = x->importer == node ? -1 : x->importer;
        if (x->shard == k->shard[node] && !ledger_contains(k->ledger, node_holds(data_of(k, node)), x->import))
            x->import = 0;
    }
}

/* A dropped master whose clock has stopped believes that it has a lease, but it can never commit a write. */
static bool has_dropped(const struct migration_checks *k, int node, int master)
{
    if (!machine_of(k, node)->repl.strong.on || !node_repl(data_of(k, node)) || !node_repl(data_of(k, master)))
        return false;
    struct standing own, old;
    standing_read(node_repl(data_of(k, node)), &own);
    standing_read(node_repl(data_of(k, master)), &old);
    return own.shard == old.shard && own.number > old.number && !standing_lists(&own, old.id);
}

void migration_checks_step(struct migration_checks *k, int node)
{
    const struct cluster *c = machine_of(k, node);
    for (; k->shards < k->crew->masters; k->shards++)
        memcpy(k->shard_ids[k->shards], bus_node_name(k->crew->nodes[k->shards]), CLUSTER_NAME);
    if (!c->me->master && !c->loaded)
        note_lost_imports(k, node);
    if (memcmp(c->me->shard, k->shard_ids[k->shard[node]], CLUSTER_NAME) != 0)
        changed_shard(k, node);
    int master = c->me->master ? c->me->master->port - BUS_NODE_PORT : node;
    if (c->me->master && !is_replaced(k, node) && same_shard(c->me->master, c->me) &&
        k->shard[master] == k->shard[node] && !has_dropped(k, node, master))
        k->promoted[k->shard[node]] = master; /* the old master has prevailed */
    for (int i = 0; i < k->crew->n && migration_running(c) && !c->me->master; i++)
        if (i != node && (!counts_for(k, node, i) || k->was_strong[node] != c->repl.strong.on))
            k->uncounted_at[node][i] = world_now(k->crew->w);
    k->was_strong[node] = c->repl.strong.on;
    for (int key = 0; key < k->crew->keys; key++) {
        const struct job *j = job_of(k, node, key);
        enum migration_state state = j ? j->state : MIGRATION_STATE_SUCCESS;
        if (state != k->seen[node][key])
            changed(k, key, node, state);
        if (!k->crew->map)
            note_record(k, key, node);
        if (k->keys[key].unaware >> node & 1 && is_up_to_date(k, key, node))
            k->keys[key].unaware &= ~(1U << node);
    }
}

/* The import of a missing key writes nothing, so the ledger cannot show that this replica's history lacks it. */
static bool restores_lost_write(const struct migration_checks *k, int key, int node)
{
    const struct key *x = &k->keys[key];
    return machine_of(k, node)->repl.master_lost && x->shard == k->shard[node] && !x->value &&
           !ledger_contains(k->ledger, x->head, node_last_put(data_of(k, node), key));
}

void migration_checks_promoted(struct migration_checks *k, int node, bool forced)
{
    if (k->crew->map)
        map_checks_promoted(k->crew->map, node, forced);
    /* A replica that missed both an export and the return of the slot is stopped only by the importer's barrier. */
    for (int key = 0; key < k->crew->keys; key++) {
        struct key *x = &k->keys[key];
        x->failed_over |= x->shard == k->shard[node];
        if (x->shard == k->shard[node] && x->importer != k->promoted[x->shard] && node_last_put(data_of(k, node), key))
            x->import = 0;
        x->rolled_back |= restores_lost_write(k, key, node);
    }
    int before = k->promoted[k->shard[node]];
    k->promoted[k->shard[node]] = node;
    if (forced || machine_of(k, node)->repl.master_lost)
        note_lost_imports(k, node);
    for (int key = 0; key < k->crew->keys && forced; key++)
        if (k->keys[key].unaware >> node & 1 ||
            (is_mistaken(k, key, node) && !(job_of(k, node, key) && job_of(k, before, key))))
            excuse(k, key, node, "is promoted by force although it missed the handoff");
}

bool migration_checks_is_barred(const struct migration_checks *k, int node)
{
    const struct cluster *c = machine_of(k, node);
    int master = c->me->master ? c->me->master->port - BUS_NODE_PORT : node;
    bool barred = cluster_checks_is_barred(k->crew, node), missed = k->crew->map;
    for (int key = 0; key < k->crew->keys; key++)
        missed |= k->keys[key].unaware >> node & 1;
    for (int key = 0; key < k->crew->keys && c->joined_at; key++)
        if (is_mistaken(k, key, node)) /* it has joined the shard, and has never heard which slots that has */
            return true;
    return barred && (missed || k->uncounted_at[master][node] || migration_running(c));
}

void migration_checks_forced(struct migration_checks *k, int key, int node)
{
    excuse(k, key, node, "is forced by the operator");
}

bool migration_checks_is_replaced_by(const struct migration_checks *k, int node, int successor)
{
    return node != successor && k->promoted[k->shard[node]] == successor;
}

bool migration_checks_is_settled(const struct migration_checks *k, int node)
{
    return machine_of(k, node) && own_standing(machine_of(k, node)) == STANDING_SETTLED;
}

void migration_checks_bumped(struct migration_checks *k, int node)
{
    for (int key = 0; key < k->crew->keys && is_replaced(k, node); key++)
        if (k->keys[key].shard == k->shard[node])
            excuse(k, key, node, "is given a higher epoch although it has been replaced");
}

void migration_checks_crashed(struct migration_checks *k, int node)
{
    if (k->crew->map)
        map_checks_crashed(k->crew->map, node);
    for (int i = 0; i < k->crew->n; i++)
        k->uncounted_at[i][node] = world_now(k->crew->w);
    for (int key = 0; key < k->crew->keys; key++) {
        k->seen[node][key] = MIGRATION_STATE_SUCCESS;
        k->keys[key].unaware |= 1U << node;
    }
}

bool migration_checks_excused(const struct migration_checks *k, int key)
{
    return k->crew->map ? map_checks_may_need_repair(k->crew->map) : k->keys[key].excused;
}

uint64_t migration_checks_handoffs(const struct migration_checks *k)
{
    return k->handoffs;
}
