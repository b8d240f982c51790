/* See migration_checks.h. */
#include "tests/sim/migration_checks.h"

#include <inttypes.h>

#include "cluster/migration_job.h"
#include "common/alloc.h"
#include "tests/sim/node_strong.h"
#include "tests/sim/strong_standing.h"

struct key {
    uint64_t value; /* what the next client must find */
    int shard;      /* which received that value */
    uint32_t decided; /* a bit for each shard that has decided to import it since its last pause */
    write_id head;  /* its dataset right afterward */
    bool excused;
    bool rolled_back; /* the master had lost later writes, which a replica may still have */
    uint32_t parties; /* the members of both shards of the last handoff that do not know its outcome yet */
    uint32_t skipped; /* those of them that their master did not have to wait for, or that have restarted */
    uint32_t missed;  /* the nodes that were skipped in that handoff, and whose slot table has been right since */
    uint32_t detached; /* those of them that knew the decision, but not from the master that later claimed the key */
};

struct migration_checks {
    struct crew *crew;
    const struct ledger *ledger;
    struct key keys[NODE_KEYS];
    enum migration_state seen[CREW_MAX][NODE_KEYS]; /* of the node's job for the key; SUCCESS if it has none */
    int shard[CREW_MAX];                            /* named by the node that was its first master */
    int promoted[CREW_MAX];                         /* by shard: the last node that became its master */
    msec_t began_at[CREW_MAX][NODE_KEYS];           /* that job */
    msec_t uncounted_at[CREW_MAX][CREW_MAX];        /* when a master last did not have to wait for a member */
    struct buf late;                                /* the write_id of each write by a master that had been replaced */
    write_id newest;                                /* of the clients' writes */
    uint32_t restarted;                             /* a bit for each node that has taken no step since it crashed */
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
    if (!k->keys[key].excused)
        world_trace(k->crew->w, -1, "key %d is no longer checked: node %d %s", key, node, why);
    k->keys[key].excused = true;
}

/* ---- clients ---- */

void migration_checks_serving(struct migration_checks *k, int key, uint32_t nodes)
{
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
    const struct key *x = &k->keys[key];
    uint64_t value = node_key(data_of(k, node), key);
    if (x->excused || is_replaced(k, node))
        return;
    if (k->shard[node] != x->shard && !(predecessor_claims(k, key, node) && value == x->value))
        world_fail(k->crew->w, "wrong-owner", "node %d serves key %d, which belongs to shard %d", node, key, x->shard);
    if (value != x->value && !x->rolled_back && ledger_contains(k->ledger, node_holds(data_of(k, node)), x->head) &&
        !is_late(k, node_last_put(data_of(k, node), key)))
        world_fail(k->crew->w, "migration-loses-writes", "key %d is %" PRIu64 " on node %d instead of %" PRIu64, key,
                   value, node, x->value);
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
    x->shard = k->shard[node];
    x->rolled_back = false;
}

/* A master that has lost its last writes can repeat one of them exactly, and the ledger cannot tell the two apart. */
void migration_checks_written(struct migration_checks *k, int key, int node)
{
    write_id write = node_last_put(data_of(k, node), key);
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

/* Acknowledgments are counted and not matched with nodes, so a failed replica that has just sent one can stand in for a
 * sibling whose replication link is down. */
static void note_uncounted(struct migration_checks *k, int master)
{
    for (int i = 0; i < k->crew->n; i++)
        k->uncounted_at[master][i] = world_now(k->crew->w);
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
        x->parties |= 1U << i;
        x->missed &= ~(1U << i);
        if (i != master && what == KNOWS_DECISION && node_master(data_of(k, i)) != node_host(data_of(k, master)))
            x->detached |= 1U << i;
        if (i == master || knows(k, key, master, i, what))
            continue;
        x->skipped |= 1U << i;
        bool counted = k->uncounted_at[master][i] < k->began_at[master][key] && machine_of(k, i) &&
                       node_master(data_of(k, i)) == node_host(data_of(k, master)) &&
                       standing_waits_for(node_repl(data_of(k, master)), node_repl(data_of(k, i)));
        if (!counted && !is_replaced(k, i)) /* it was promoted after the pause began */
            excuse(k, key, i, "is promoted although it missed the handoff");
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
    k->keys[key].decided = k->keys[key].detached = 0;
}

static void claimed(struct migration_checks *k, int key, int node)
{
    struct key *x = &k->keys[key];
    uint64_t value = node_key(data_of(k, node), key);
    if (is_replaced(k, node))
        excuse(k, key, node, "claims it although it has been replaced");
    if (k->shard[node] == x->shard) /* its predecessor has served the key already */
        migration_checks_read(k, key, node);
    else if (value != x->value && !x->excused)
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
}

/* In strong mode, the slot record completes an import whose job has not survived. */
static void note_record(struct migration_checks *k, int key, int node)
{
    const struct cluster *c = machine_of(k, node);
    struct key *x = &k->keys[key];
    if (!(x->decided >> k->shard[node] & 1) || x->shard == k->shard[node] || job_of(k, node, key) ||
        strong_standing(c) != STANDING_SETTLED || !bit_get(c->record.owned, bus_node_key_slot(k->crew, key)))
        return;
    if (!is_late(k, node_last_put(data_of(k, node), key))) /* it executes writes before it has a lease */
        claimed(k, key, node);
    arrived(k, key, node);
}

static void changed(struct migration_checks *k, int key, int node, enum migration_state state)
{
    enum migration_state before = k->seen[node][key];
    k->seen[node][key] = state;
    if (before == MIGRATION_STATE_SUCCESS)
        k->began_at[node][key] = world_now(k->crew->w);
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
    for (int s = 0; s < k->crew->masters; s++)
        if (memcmp(machine_of(k, node)->me->shard, bus_node_name(k->crew->nodes[s]), CLUSTER_NAME) == 0)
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

/* A replica without a job for the key knows the outcome only from its slot table. If it has missed handoffs, the table
 * may be right by chance, and wrong again after it has caught up with only some of them. */
static void note_outcome(struct migration_checks *k, int key, int node)
{
    struct key *x = &k->keys[key];
    uint32_t bit = 1U << node;
    if ((x->missed | k->restarted) & bit && is_mistaken(k, key, node)) {
        x->parties |= bit;
        x->skipped |= bit;
    }
    if (!(x->parties & bit))
        return;
    int owner = bus_node_key_owner(k->crew->nodes[node], key);
    if (owner < 0 || k->shard[owner] != x->shard || job_of(k, owner, key) || is_mistaken(k, key, node))
        return;
    if (x->shard == k->shard[node] && machine_of(k, node)->me->master->port != BUS_NODE_PORT + owner)
        return; /* the shard has two masters, and this replica would replace the one that lacks the key */
    x->missed |= x->skipped & bit;
    x->parties &= ~bit;
    x->skipped &= ~bit;
}

void migration_checks_step(struct migration_checks *k, int node)
{
    const struct cluster *c = machine_of(k, node);
    if (memcmp(c->me->shard, bus_node_name(k->crew->nodes[k->shard[node]]), CLUSTER_NAME) != 0)
        changed_shard(k, node);
    if (c->me->master && !is_replaced(k, node) && same_shard(c->me->master, c->me) &&
        k->shard[c->me->master->port - BUS_NODE_PORT] == k->shard[node])
        k->promoted[k->shard[node]] = c->me->master->port - BUS_NODE_PORT; /* the old master has prevailed */
    for (int i = 0; i < k->crew->n && migration_running(c) && !c->me->master; i++) {
        bool attached = machine_of(k, i) && node_master(data_of(k, i)) == node_host(data_of(k, node));
        if (i != node && (attached || k->shard[i] == k->shard[node]) && !counts_for(k, node, i))
            note_uncounted(k, node);
    }
    for (int key = 0; key < k->crew->keys; key++) {
        struct key *x = &k->keys[key];
        const struct job *j = job_of(k, node, key);
        enum migration_state state = j ? j->state : MIGRATION_STATE_SUCCESS;
        if (state != k->seen[node][key])
            changed(k, key, node, state);
        note_record(k, key, node);
        if (j && x->detached >> node & 1 && c->me->master && j->history != c->repl.id)
            x->skipped |= x->parties & 1U << node; /* the decision does not count under its replication ID */
        if (j && j->exports && j->decided && x->missed >> node & 1 && x->shard == k->shard[node]) {
            x->parties |= 1U << node; /* it has replayed an old export, but not the import that followed */
            x->skipped |= 1U << node;
        }
        if (!j && c->me->master && !x->excused)
            note_outcome(k, key, node);
    }
    k->restarted &= ~(1U << node);
}

static bool completes_import(const struct migration_checks *k, int node, int key)
{
    const struct job *j = job_of(k, node, key);
    return j && !j->exports && j->inherited && !machine_of(k, node)->me->master;
}

void migration_checks_promoted(struct migration_checks *k, int node)
{
    int before = k->promoted[k->shard[node]];
    k->promoted[k->shard[node]] = node;
    for (int key = 0; key < k->crew->keys; key++) {
        if (k->keys[key].skipped >> node & 1)
            excuse(k, key, node, "is promoted although it missed the handoff");
        if (before != node && completes_import(k, before, key) && !job_of(k, node, key))
            excuse(k, key, before, "is replaced too, before it has completed the import of its predecessor");
    }
}

void migration_checks_bumped(struct migration_checks *k, int node)
{
    for (int key = 0; key < k->crew->keys && is_replaced(k, node); key++)
        if (k->keys[key].shard == k->shard[node])
            excuse(k, key, node, "is given a higher epoch although it has been replaced");
}

void migration_checks_crashed(struct migration_checks *k, int node)
{
    k->restarted |= 1U << node;
    for (int i = 0; i < k->crew->n; i++)
        k->uncounted_at[i][node] = world_now(k->crew->w);
    for (int key = 0; key < k->crew->keys; key++) {
        if (completes_import(k, node, key))
            excuse(k, key, node, "fails too, before it has completed the import of its predecessor");
        k->seen[node][key] = MIGRATION_STATE_SUCCESS;
        if (cluster_is_replica(machine_of(k, node)))
            k->keys[key].skipped |= k->keys[key].parties & 1U << node;
    }
}

bool migration_checks_excused(const struct migration_checks *k, int key)
{
    return k->keys[key].excused;
}

uint64_t migration_checks_handoffs(const struct migration_checks *k)
{
    return k->handoffs;
}
