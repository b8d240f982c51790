/* See health.h. One failure gives many nodes a symptom, so a reason is left out if another one explains it.
 *
 * One `ouro-slots replace` has to deal with all unreachable nodes at once, so their reasons share one plan. */
#include "cluster/health.h"

#include <stdio.h>
#include <string.h>

#include "common/keyslot.h"
#include "common/memory/alloc.h"

#define FORMAT(field, ...) (void)snprintf(field, sizeof(field), __VA_ARGS__)

enum {
    SERVES_NOTHING = SYMPTOM_UNREACHABLE | SYMPTOM_BUSY | SYMPTOM_LOADING | SYMPTOM_STOPPED | SYMPTOM_NONMEMBER,
    REJECTS_WRITES = SYMPTOM_OOM | SYMPTOM_NOREPLICAS | SYMPTOM_DISK,
    CANNOT_TAKE_OVER = SERVES_NOTHING | SYMPTOM_DISK | SYMPTOM_DISCONNECTED | SYMPTOM_SYNCING,
};

const char *const health_state_names[HEALTH_STATES] = { "ok", "degraded", "down" };

/* The most serious symptom comes first. */
static const struct symptom {
    unsigned bit;
    const char *name, *say, *fix;
} symptoms[] = {
    { SYMPTOM_UNREACHABLE, "unreachable", "is unreachable", "restart it, or restore the network" },
    { SYMPTOM_NO_LOGIN, "refused", "rejects the request for its state", "check the user and password on that node" },
    { SYMPTOM_BUSY, "busy", "is running a long script",
      "run SCRIPT KILL or FUNCTION KILL on that node, or SHUTDOWN NOSAVE if the script has written data. In a cluster, "
      "cluster-busy-timeout ends such scripts automatically" },
    { SYMPTOM_LOADING, "loading", "is loading its dataset", "wait; INFO persistence on that node shows the progress" },
    { SYMPTOM_SYNCING, "syncing", "is in a full sync, or is still catching up with its master",
      "wait; REPLICATION LAG on its master shows the progress" },
    { SYMPTOM_DISCONNECTED, "disconnected", "has no link to its master", "run DOCTOR on that node" },
    { SYMPTOM_STOPPED, "stopped", "has stopped in strong mode",
      "restart or reconnect the shard's other nodes; DOCTOR on that node gives the reason" },
    { SYMPTOM_NONMEMBER, "nonmember", "is not a member of its shard in strong mode", "run DOCTOR on that node" },
    { SYMPTOM_CLUSTERDOWN, "clusterdown", "answers with CLUSTERDOWN",
      "check in CLUSTER NODES on that node which nodes it cannot reach" },
    { SYMPTOM_SUSPECTED, "suspected", "is flagged as failed by other nodes", "check the network between the nodes" },
    { SYMPTOM_DISK, "disk-error", "rejects writes, because it cannot write to its disk (MISCONF)",
      "free up space in its data directory; its log shows what failed" },
    { SYMPTOM_OOM, "oom", "rejects writes, because it has reached maxmemory (OOM)",
      "raise its maxmemory, delete keys, or set an eviction policy" },
    { SYMPTOM_NOREPLICAS, "noreplicas", "rejects writes, because too few replicas are up to date (NOREPLICAS)",
      "start its replicas, or lower its min-replicas-to-write" },
    { SYMPTOM_CLIENTS_FULL, "clients-full", "rejects new clients, because it has reached maxclients",
      "raise the limit with 'ouro-slots config NODE set maxclients N', or find leaked connections with CLIENT LIST" },
    { SYMPTOM_LAGGING, "lagging", "is more than 10 seconds behind its master", "run REPLICATION LAG on its master" },
    { SYMPTOM_INELIGIBLE, "ineligible", "will not replace its master",
      "restart the master; cluster_failover_refusal in CLUSTER INFO on the replica gives the reason" },
    { SYMPTOM_OPEN_SLOT, "open-slot", "has a slot that is migrating key by key",
      "if the migration was interrupted, run ouro-slots fix" },
    { SYMPTOM_FINDING, "finding", "has a DOCTOR finding with the severity error", "run DOCTOR on that node" },
    { SYMPTOM_SETTINGS, "settings", "differs from other masters in strong mode, persistence, eviction or databases",
      "see the differences with ouro-slots config, and set one value on all nodes" },
    { SYMPTOM_USERS, "users", "has ACL users that differ from those of other nodes",
      "see the differences with ouro-slots acl, and set those users on all nodes" },
    { 0, "ok", NULL, NULL },
};

static const struct symptom *most_serious(unsigned set)
{
    const struct symptom *s = symptoms;
    while (s->bit && !(set & s->bit))
        s++;
    return s;
}

const char *health_symptom_name(unsigned set)
{
    return most_serious(set)->name;
}

unsigned health_symptom_find(const char *name)
{
    const struct symptom *s = symptoms;
    while (s->bit && strcmp(s->name, name) != 0)
        s++;
    return s->bit;
}

struct judge {
    const struct health_input *in;
    struct health_verdict *verdict;
    struct shard {
        int live_replicas, nonmembers;
        unsigned symptoms;
    } * shards; /* by the index of the master */
    int voters, unreachable_voters, seats;
    unsigned assigned;
    bool has_mute_node;
    char plan[sizeof((struct health_reason){ 0 }.fix)]; /* empty outside a cluster, and if all nodes are reachable */
};

static bool is_unreachable(const struct health_node *node)
{
    return node->symptoms & SYMPTOM_UNREACHABLE;
}

/* A node that cannot save nodes.conf sends nothing on the bus. It gets no answers, and so suspects all other nodes. */
static bool is_mute(const struct health_node *node)
{
    return (node->symptoms & SYMPTOM_DISK) && (node->symptoms & SYMPTOM_CLUSTERDOWN);
}

static struct shard *shard_of(const struct judge *j, int node)
{
    return &j->shards[j->in->nodes[node].master >= 0 ? j->in->nodes[node].master : node];
}

static void count(struct judge *j)
{
    for (int i = 0; i < j->in->n; i++) {
        const struct health_node *node = &j->in->nodes[i];
        bool unreachable = is_unreachable(node);
        shard_of(j, i)->live_replicas += node->replica && !unreachable;
        shard_of(j, i)->nonmembers += node->replica && (node->symptoms & SYMPTOM_NONMEMBER);
        shard_of(j, i)->symptoms |= node->symptoms;
        j->assigned += node->slots;
        j->has_mute_node |= is_mute(node);
        j->verdict->has_data |= (node->slots || node->replica) && !unreachable;
        j->seats += node->seat;
        j->voters += node->slots || node->seat;
        j->unreachable_voters += (node->slots || node->seat) && unreachable;
        if (node->symptoms & (SERVES_NOTHING | SYMPTOM_CLUSTERDOWN))
            j->verdict->unavailable_slots += node->slots;
        else if (node->symptoms & REJECTS_WRITES)
            j->verdict->read_only_slots += node->slots;
    }
}

static struct health_reason *add_reason(struct judge *j, enum health_state state, const char *id, int node)
{
    struct health_verdict *v = j->verdict;
    if ((v->reasons_n & (v->reasons_n - 1)) == 0)
        v->reasons = mem_realloc(v->reasons, (2 * (size_t)v->reasons_n + 1) * sizeof(*v->reasons));
    v->state = state > v->state ? state : v->state;
    v->reasons[v->reasons_n] = (struct health_reason){ .state = state, .id = id, .node = node };
    return &v->reasons[v->reasons_n++];
}

static struct health_reason *add_symptom(struct judge *j, enum health_state state, int i, unsigned set,
                                         const char *consequence)
{
    const struct health_node *node = &j->in->nodes[i];
    const struct symptom *s = most_serious(set);
    struct health_reason *r = add_reason(j, state, s->name, i);
    const char *role = node->slots ? "master" : node->seat ? "voter" : "node";
    FORMAT(r->say, "The %s %s %s%s.", node->replica ? "replica" : role, node->address, s->say, consequence);
    FORMAT(r->fix, "%s", j->plan[0] && (is_unreachable(node) || s->bit == SYMPTOM_INELIGIBLE) ? j->plan : s->fix);
    return r;
}

/* ---- The plan ---- */

static bool lacks_majority(const struct judge *j)
{
    return j->unreachable_voters && 2 * j->unreachable_voters >= j->voters;
}

static bool lacks_witnesses(const struct judge *j, const struct health_node *node)
{
    int reachable = 0;
    const struct placement_witnesses *w = &node->witnesses;
    for (int i = 0; i < w->n; i++)
        reachable += w->nodes[i] >= 0 && !(j->in->nodes[w->nodes[i]].symptoms & SYMPTOM_UNREACHABLE);
    return w->n > 0 && 2 * reachable <= w->n;
}

/* Returns why a shard that has a live node but no working master will not recover unaided, or NULL. */
static const char *obstacle(const struct judge *j, int master)
{
    const struct health_node *node = &j->in->nodes[master];
    if (!is_unreachable(node)) {
        bool stuck = (node->symptoms & SYMPTOM_STOPPED) && lacks_witnesses(j, node) &&
                     (j->shards[master].symptoms & SYMPTOM_UNREACHABLE);
        return stuck ? ". Too few of the shard's witnesses are reachable" : NULL;
    }
    if (!j->in->cluster || !j->shards[master].live_replicas)
        return NULL;
    if (lacks_majority(j))
        return ". No replica can be elected";
    const char *why = ". None of its replicas may take over";
    for (node = j->in->nodes; node < j->in->nodes + j->in->n; node++) {
        if (node->master != master || node->no_failover ||
            (node->symptoms & (SYMPTOM_UNREACHABLE | SYMPTOM_INELIGIBLE)))
            continue;
        if (!lacks_witnesses(j, node))
            return NULL;
        why = ". No replica can take over, because too few of the shard's witnesses are reachable";
    }
    return why;
}

/* The observer may be the one that is cut off, so a replacement is never advised without its condition. `replace`
 * waits for the failovers that can happen, so --takeover is harmless for a shard that is about to recover. */
static void make_plan(struct judge *j)
{
    int dead = 0;
    bool bare_voter = false, lost = false, leaderless = false, stuck = lacks_majority(j);
    for (int i = 0; i < j->in->n; i++) {
        const struct health_node *node = &j->in->nodes[i];
        bool no_copy = is_unreachable(node) && node->slots && !j->shards[i].live_replicas;
        dead += is_unreachable(node);
        bare_voter |= is_unreachable(node) && node->seat && !node->replica;
        lost |= no_copy || (is_unreachable(node) && !node->replica && j->assigned < KEY_SLOTS);
        leaderless |= node->slots && !no_copy && (node->symptoms & (SYMPTOM_UNREACHABLE | SYMPTOM_STOPPED));
        stuck |= node->slots && obstacle(j, i);
    }
    if (!dead)
        return;
    char start[112], restart[48];
    FORMAT(restart, "restart the %s", dead == 1 ? "unreachable node" : "unreachable nodes");
    FORMAT(start, "start %d empty node%s%s", dead, dead == 1 ? "" : "s",
           bare_voter ? " (with cluster-voter only, if the lost voter had that)" : "");
    if (lost)
        FORMAT(j->plan,
               "%s; if lost for good, %s%s, and run this with an earlier, complete backup (or --empty): ouro-slots "
               "replace %s NEW... --from BACKUP%s",
               restart, j->verdict->has_data ? "save the survivors (backup --allow-partial), " : "", start, j->in->seed,
               leaderless ? " --takeover" : "");
    else if (stuck)
        FORMAT(j->plan,
               "%s; if lost for good, save the survivors (backup --allow-partial), and run: ouro-slots replace %s "
               "--takeover",
               restart, j->in->seed);
    else if (leaderless)
        FORMAT(j->plan,
               "wait for the failover, or %s; if lost for good and no failover happens: ouro-slots replace %s "
               "--takeover",
               restart, j->in->seed);
    else
        FORMAT(j->plan, "%s; if lost for good, %s, and run: ouro-slots replace %s NEW%s", restart, start, j->in->seed,
               dead == 1 ? "" : "...");
    j->verdict->needs_repair = lost || stuck;
}

/* ---- Hosts ---- */

/* Returns true if the node's host has several nodes and none is reachable. */
static bool host_is_dead(const struct judge *j, int i)
{
    const struct health_node *nodes = j->in->nodes;
    int n = 0;
    if (!j->in->cluster || !is_unreachable(&nodes[i]) || !nodes[i].host[0])
        return false;
    for (int k = 0; k < j->in->n; k++) {
        if (strcmp(nodes[k].host, nodes[i].host) != 0)
            continue;
        if (!is_unreachable(&nodes[k]))
            return false;
        n++;
    }
    return n > 1;
}

/* Adds the one reason of a dead host, unless an earlier node of that host has added it. */
static void judge_host(struct judge *j, int i)
{
    const struct health_node *nodes = j->in->nodes;
    for (int k = 0; k < j->verdict->reasons_n; k++)
        if (j->verdict->reasons[k].whole_host && strcmp(nodes[j->verdict->reasons[k].node].host, nodes[i].host) == 0)
            return;
    unsigned n = 0, slots = 0, lost = 0;
    const char *why = NULL;
    for (int k = 0; k < j->in->n; k++) {
        if (strcmp(nodes[k].host, nodes[i].host) != 0)
            continue;
        n++;
        slots += nodes[k].slots;
        lost += j->shards[k].live_replicas ? 0 : nodes[k].slots;
        why = why || !nodes[k].slots ? why : obstacle(j, k);
    }
    struct health_reason *r = add_reason(j, slots ? HEALTH_DOWN : HEALTH_DEGRADED, "unreachable", i);
    char masters[64] = "", copies[64] = "";
    if (slots)
        FORMAT(masters, ", so %u %s no master", slots, slots == 1 ? "slot has" : "slots have");
    if (lost)
        FORMAT(copies, ". No working replica has a copy of %u of them", lost);
    FORMAT(r->say, "All %u nodes on host %s are unreachable%s%s%s.", n, nodes[i].host, masters, copies, why ? why : "");
    FORMAT(r->fix, "%s", j->plan);
    r->whole_host = true;
}

/* ---- Outages ---- */

static void judge_majority(struct judge *j)
{
    if (!lacks_majority(j))
        return;
    struct health_reason *r = add_reason(j, HEALTH_DOWN, "no-majority", -1);
    FORMAT(r->say, "No %sreplica can be elected without a majority of the %s (%d of %d unreachable).",
           j->seats ? "master can serve and no " : "", j->seats ? "voters" : "masters", j->unreachable_voters,
           j->voters);
    FORMAT(r->fix, "%s", j->plan);
}

static void judge_coverage(struct judge *j)
{
    if (j->assigned >= KEY_SLOTS)
        return;
    struct health_reason *r = add_reason(j, HEALTH_DOWN, "unassigned", -1);
    j->verdict->unavailable_slots += KEY_SLOTS - j->assigned;
    FORMAT(r->say, "%u of %d slots belong to no node.", KEY_SLOTS - j->assigned, KEY_SLOTS);
    if (!j->assigned)
        FORMAT(r->fix, "run ouro-slots create with the addresses of all nodes");
    else if (j->verdict->needs_repair) /* `fix` refuses while an unreachable master may have these slots. */
        FORMAT(r->fix, "%s", j->plan);
    else
        FORMAT(r->fix, "ouro-slots fix %s", j->in->seed);
}

/* Restarting nodes does not help such a shard. Only `ouro-slots status` can compare their data. */
static bool has_only_nonmembers(const struct shard *shard)
{
    return shard->nonmembers && shard->nonmembers == shard->live_replicas &&
           !(shard->symptoms & (SYMPTOM_UNREACHABLE | SYMPTOM_LOADING));
}

static void judge_master(struct judge *j, int i)
{
    const struct health_node *node = &j->in->nodes[i];
    const char *why = obstacle(j, i);
    const char *replicas = j->shards[i].live_replicas ? ". No replica has taken over" : ". It has no working replica";
    char slots[48] = "", consequence[160];
    if (j->in->cluster)
        FORMAT(slots, ", so %u %s unavailable", node->slots, node->slots == 1 ? "slot is" : "slots are");
    FORMAT(consequence, "%s%s", slots, why ? why : is_unreachable(node) ? replicas : "");
    struct health_reason *r = add_symptom(j, HEALTH_DOWN, i, node->symptoms & SERVES_NOTHING, consequence);
    if (j->verdict->needs_repair && (node->symptoms & SYMPTOM_STOPPED))
        FORMAT(r->fix, "%s", j->plan);
    else if ((node->symptoms & SYMPTOM_STOPPED) && has_only_nonmembers(&j->shards[i]))
        FORMAT(r->fix, "all nodes of the shard are up; if it does not resume within a minute, ouro-slots status shows "
                       "where to run REPLICATION FORCE");
}

static void judge_outages(struct judge *j)
{
    if (j->in->cluster) {
        make_plan(j);
        judge_majority(j);
        judge_coverage(j);
    }
    for (int i = 0; i < j->in->n; i++)
        if (j->in->nodes[i].slots && (j->in->nodes[i].symptoms & SERVES_NOTHING))
            (host_is_dead(j, i) ? judge_host : judge_master)(j, i);
    bool explained = j->verdict->state == HEALTH_DOWN;
    for (int i = 0; i < j->in->n && !explained; i++)
        if (j->in->nodes[i].slots && (j->in->nodes[i].symptoms & SYMPTOM_CLUSTERDOWN))
            (void)add_symptom(j, HEALTH_DOWN, i, SYMPTOM_CLUSTERDOWN, "");
}

/* ---- Problems that leave all slots readable ---- */

static void suggest_successor(const struct judge *j, struct health_reason *r)
{
    for (const struct health_node *n = j->in->nodes; j->in->cluster && n < j->in->nodes + j->in->n; n++) {
        if (n->master != r->node || n->no_failover || (n->symptoms & CANNOT_TAKE_OVER))
            continue;
        size_t used = strlen(r->fix);
        (void)snprintf(r->fix + used, sizeof(r->fix) - used, ". To restore writes now, run CLUSTER FAILOVER on %s",
                       n->address);
        return;
    }
}

static void judge_problem(struct judge *j, int i)
{
    const struct health_node *node = &j->in->nodes[i];
    unsigned explained = j->verdict->state == HEALTH_DOWN ? SYMPTOM_CLUSTERDOWN : 0;
    if (node->slots && (node->symptoms & SERVES_NOTHING))
        return;
    if (node->master >= 0 && (j->in->nodes[node->master].symptoms & (SYMPTOM_UNREACHABLE | SYMPTOM_BUSY)))
        explained |= SYMPTOM_DISCONNECTED | SYMPTOM_SYNCING | SYMPTOM_LAGGING | SYMPTOM_STOPPED;
    if (node->master < 0 || !obstacle(j, node->master)) /* Another replica takes over. */
        explained |= SYMPTOM_INELIGIBLE;
    if (j->has_mute_node)
        explained |= SYMPTOM_SUSPECTED | (is_mute(node) ? SYMPTOM_CLUSTERDOWN : 0);
    if (most_serious(shard_of(j, i)->symptoms)->bit != SYMPTOM_FINDING)
        explained |= SYMPTOM_FINDING;
    if (!most_serious(node->symptoms & ~explained)->bit)
        return;
    if (host_is_dead(j, i))
        return judge_host(j, i);
    struct health_reason *r = add_symptom(j, HEALTH_DEGRADED, i, node->symptoms & ~explained, "");
    if (node->slots && health_symptom_find(r->id) == SYMPTOM_DISK)
        suggest_successor(j, r);
}

/* An inherent risk is only a warning. So is one that another reason may explain, unless a handover removes it. */
static void judge_placement(struct judge *j)
{
    struct health_verdict *v = j->verdict;
    health_survey_places(j->in, v);
    if (v->handover < 0 && (v->risk.danger == PLACEMENT_SAFE || v->risk.inherent || v->state != HEALTH_OK))
        return;
    struct health_reason *r = add_reason(j, HEALTH_DEGRADED, "placement", -1);
    FORMAT(r->say, "%s.", v->risk_text);
    FORMAT(r->fix, "%s", v->risk_fix);
}

void health_judge(const struct health_input *in, struct health_verdict *ret)
{
    struct judge j = { .in = in, .verdict = ret, .shards = mem_zalloc((size_t)in->n * sizeof(*j.shards)) };
    *ret = (struct health_verdict){ .handover = -1 };
    count(&j);
    judge_outages(&j);
    for (int i = 0; i < in->n; i++)
        judge_problem(&j, i);
    if (in->cluster && ret->state != HEALTH_DOWN)
        judge_placement(&j);
    mem_free(j.shards);
}

void health_verdict_done(struct health_verdict *v)
{
    mem_free(v->reasons);
    mem_free(v->places);
}
