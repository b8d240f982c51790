/* See checkup.h. */
#include "server/observe/checkup.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/gateway_id.h"
#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/memory/memory.h"
#include "server/observe/agreement.h"
#include "server/observe/doctor_facts.h"
#include "server/request/published.h"

/* ---- This node ---- */

/* Memory usage can hover around the limit, so the rejections of the last second count too. */
static bool is_out_of_memory(struct node *n)
{
    uint64_t limit = node_options(n)->keyspace.maxmemory;
    if (!limit || ks_can_evict(node_keyspace(n)))
        return false;
    return memory_counted(n) > limit || doctor_facts(node_doctor(n))->last[SERIES_OOM_REFUSED] > 0;
}

static unsigned master_symptoms(struct node *n)
{
    unsigned set = is_out_of_memory(n) ? SYMPTOM_OOM : 0;
    const struct cluster *c = node_cluster(n) ? cluster_driver_machine(node_cluster(n)) : NULL;
    if (!node_has_good_replicas(n))
        set |= SYMPTOM_NOREPLICAS;
    if (c && cluster_next_move(c, 0) < CLUSTER_SLOTS)
        set |= SYMPTOM_OPEN_SLOT;
    return set;
}

static unsigned replica_symptoms(const struct repl_view *v)
{
    /* The first handshake lasts for the master's repl-diskless-sync-delay. */
    bool awaits_first_sync = v->link == REPL_LINK_HANDSHAKE && v->down_ms < 0 && !v->link_failure;
    if (v->link != REPL_LINK_CONNECTED)
        return v->sync_in_progress || awaits_first_sync ? SYMPTOM_SYNCING : SYMPTOM_DISCONNECTED;
    if (v->catching_up)
        return SYMPTOM_SYNCING;
    return v->staleness_ms > HEALTH_LAG_MS ? SYMPTOM_LAGGING : 0;
}

static unsigned strong_symptoms(const struct replication *r)
{
    if (!repl_strong_refusal(replication_machine(r)))
        return 0;
    struct strong_view v;
    repl_strong_view(replication_machine(r), replication_now(r), &v);
    return v.state == STRONG_OUTSIDE || v.state == STRONG_JOINING ? SYMPTOM_NONMEMBER : SYMPTOM_STOPPED;
}

bool checkup_only_votes(struct node *n)
{
    if (!node_cluster(n))
        return false;
    const struct cluster *c = cluster_driver_machine(node_cluster(n));
    struct cluster_node_view v;
    cluster_view(c, cluster_myself(c), &v);
    return v.voter == CLUSTER_VOTER_ONLY;
}

unsigned checkup_symptoms(struct node *n)
{
    const struct replication *r = node_replication(n);
    struct repl_view v;
    repl_view(replication_machine(r), replication_now(r), &v);
    unsigned set = 0;
    if (!checkup_only_votes(n))
        set = strong_symptoms(r) | (v.replica ? replica_symptoms(&v) : master_symptoms(n));
    if (node_gates(n) & GATE_LOADING)
        set |= SYMPTOM_LOADING;
    if (node_gates(n) & (GATE_MISCONF | GATE_AOF_ERROR))
        set |= SYMPTOM_DISK;
    if (node_cluster(n) && !cluster_ok(cluster_driver_machine(node_cluster(n))))
        set |= SYMPTOM_CLUSTERDOWN;
    if (node_cluster(n) && cluster_failover_refusal(cluster_driver_machine(node_cluster(n))))
        set |= SYMPTOM_INELIGIBLE;
    if (doctor_has_own_error(node_doctor(n)))
        set |= SYMPTOM_FINDING;
    return set | agreement_symptoms(doctor_agreement(node_doctor(n)));
}

uint16_t checkup_min_replicas(struct node *n)
{
    const struct options *o = node_options(n);
    if (!o->replication.min_replicas_max_lag && !o->replication.min_replicas_max_staleness_ms)
        return 0;
    return o->replication.min_replicas_to_write < UINT16_MAX ? (uint16_t)o->replication.min_replicas_to_write
                                                             : UINT16_MAX;
}

/* ---- The other nodes ---- */

/* Redis and Valkey send none. */
static bool sends_symptoms(const struct cluster *c, const struct cluster_node_view *v)
{
    struct cluster_figures figures;
    return cluster_figures(c, cluster_find(c, bytes_of(v->name, CLUSTER_NAME)), &figures) != 0;
}

static unsigned peer_symptoms(const struct cluster *c, const struct cluster_node_view *v)
{
    if (v->flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL | CLUSTER_NODE_NOADDR))
        return SYMPTOM_UNREACHABLE;
    if (v->needs_successor)
        return SYMPTOM_STOPPED;
    struct cluster_figures figures;
    return cluster_figures(c, cluster_find(c, bytes_of(v->name, CLUSTER_NAME)), &figures) ? figures.symptoms : 0;
}

static int by_id(const void *a, const void *b)
{
    const struct cluster_node_view *x = a, *y = b;
    return memcmp(x->name, y->name, CLUSTER_NAME);
}

static int index_of(const struct checkup *k, const struct cluster *c, const struct cluster_node *node)
{
    if (!node)
        return -1;
    struct cluster_node_view v;
    cluster_view(c, node, &v);
    const struct cluster_node_view *found = bsearch(&v, k->views, (size_t)k->n, sizeof(v), by_id);
    return found ? (int)(found - k->views) : -1;
}

static int by_prefix(const void *prefix, const void *view)
{
    uint64_t a = *(const uint64_t *)prefix, b = cluster_id_prefix(((const struct cluster_node_view *)view)->name);
    return (a > b) - (a < b);
}

static void read_needs(const struct checkup *k, const struct cluster *c, int i)
{
    const struct cluster_node *peer = cluster_find(c, bytes_of(k->views[i].name, CLUSTER_NAME));
    struct health_node *node = &k->nodes[i];
    struct cluster_figures figures;
    uint64_t prefixes[CLUSTER_WITNESSES];
    node->min_replicas = cluster_figures(c, peer, &figures) ? figures.min_replicas : 0;
    node->witnesses.n = cluster_witnesses(c, peer, prefixes);
    for (int w = 0; w < node->witnesses.n; w++) {
        const struct cluster_node_view *v = bsearch(&prefixes[w], k->views, (size_t)k->n, sizeof(*v), by_prefix);
        node->witnesses.nodes[w] = v ? (int)(v - k->views) : -1;
    }
}

static enum placement_consent consent_of(const struct cluster_node_view *v)
{
    if (id_is_gateway(v->name))
        return PLACEMENT_NEVER;
    if (!v->is_ouro)
        return PLACEMENT_UNSUPPORTED;
    return v->voter == CLUSTER_VOTER_NO ? PLACEMENT_UNWILLING : PLACEMENT_WILLING;
}

/* Seats need the ownership map, and the views do not show which node has turned it off. */
static void rule_out_seats(struct checkup *k)
{
    for (int i = 0; i < k->n; i++)
        if (!k->views[i].is_ouro)
            return;
    for (int i = 0; i < k->n; i++)
        k->nodes[i].consent = PLACEMENT_UNSUPPORTED;
}

static void list_cluster(struct checkup *k, const struct cluster *c, bool tls)
{
    k->views = mem_alloc(cluster_size(c) * sizeof(*k->views));
    for (size_t i = 0; i < cluster_size(c); i++) {
        cluster_view(c, cluster_at(c, i), &k->views[k->n]);
        k->n += !(k->views[k->n].flags & CLUSTER_NODE_HANDSHAKE);
    }
    qsort(k->views, (size_t)k->n, sizeof(*k->views), by_id);
    k->myself = index_of(k, c, cluster_myself(c));
    k->nodes = mem_alloc((size_t)k->n * sizeof(*k->nodes));
    for (int i = 0; i < k->n; i++) {
        const struct cluster_node_view *v = &k->views[i];
        struct health_node *node = &k->nodes[i];
        *node = (struct health_node){
            .host = v->ip[0] || i != k->myself ? v->ip : "127.0.0.1",
            .zone = v->zone,
            .replica = v->flags & CLUSTER_NODE_REPLICA || v->replaces,
            .no_failover = v->flags & CLUSTER_NODE_NOFAILOVER,
            .master = index_of(k, c, v->replaces ? v->replaces : v->master),
            .slots = v->slots,
            .symptoms = peer_symptoms(c, v),
            .seat = v->seat,
            .consent = consent_of(v),
        };
        read_needs(k, c, i);
        k->unchecked += i != k->myself && !node->symptoms && !sends_symptoms(c, v);
        int port = v->tls_port && (tls || !v->port) ? v->tls_port : v->port;
        (void)snprintf(node->address, sizeof(node->address), "%s:%d", node->host, port);
    }
    for (int i = 0; i < k->n; i++) { /* A dead replica keeps naming the master that it had before a failover. */
        struct health_node *node = &k->nodes[i];
        int successor = node->master >= 0 ? k->nodes[node->master].master : -1;
        if (node->symptoms & SYMPTOM_UNREACHABLE && successor >= 0 && successor != i)
            node->master = successor;
    }
    if (cluster_map_is_blocked(c))
        rule_out_seats(k);
}

static void list_standalone(struct checkup *k, struct node *n)
{
    const struct options *o = node_options(n);
    bool replica = replication_is_replica(node_replication(n));
    k->n = 1;
    k->nodes = mem_alloc(sizeof(*k->nodes));
    *k->nodes = (struct health_node){ .host = "", .zone = "", .replica = replica, .master = -1 };
    k->nodes->slots = replica ? 0 : CLUSTER_SLOTS;
    (void)snprintf(k->nodes->address, sizeof(k->nodes->address), "on port %d", o->net.port ? o->net.port : o->tls.port);
}

void checkup_init(struct checkup *k, struct node *n)
{
    *k = (struct checkup){ 0 };
    if (node_cluster(n))
        list_cluster(k, cluster_driver_machine(node_cluster(n)), doctor_tools_use_tls(node_options(n)));
    else
        list_standalone(k, n);
    k->nodes[k->myself].symptoms = checkup_symptoms(n);
    k->nodes[k->myself].min_replicas = checkup_min_replicas(n);
    char seed[2 * sizeof(struct doctor_argument)];
    (void)snprintf(seed, sizeof(seed), "%s%s", doctor_quote(k->nodes[k->myself].address, "HOST:PORT").s,
                   doctor_tool_options(node_options(n)).s);
    health_judge(&(struct health_input){ k->nodes, k->n, k->views != NULL, seed }, &k->verdict);
}

void checkup_done(struct checkup *k)
{
    health_verdict_done(&k->verdict);
    mem_free(k->nodes);
    mem_free(k->views);
}
