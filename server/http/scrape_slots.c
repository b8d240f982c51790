/* Hash slot metrics (see scrape.h). All slots would be 80,000 samples, so only those with the most memory or CPU time
 * are exported. */
#include "server/http/scrape_inner.h"

#include <stdio.h>

#include "common/keyslot.h"
#include "server/base/parts.h"
#include "server/drivers/cluster/cluster.h"
#include "server/observe/checkup.h"

static const struct cluster *cluster_of(const struct scrape *s)
{
    return cluster_driver_machine(node_cluster(s->node));
}

static const struct keyspace *data_of(const struct scrape *s)
{
    return node_keyspace(s->node);
}

/* Runs a complete scan of the slots, one step per call. The rankings are copied so that all families use the same
 * ones. */
bool scrape_scan_slots(struct scrape *s)
{
    struct heavy_slots *h = node_heavy_slots(s->node);
    if (!h)
        return false;
    if (s->item == 0)
        heavy_slots_begin(h);
    s->item = heavy_slots_step(h);
    if (s->item)
        return true;
    s->by_time = *heavy_slots_ranking(h, SLOT_CPU_NS);
    s->by_memory = *heavy_slots_ranking(h, SLOT_MEMORY);
    s->slots_with_keys = heavy_slots_ranking(h, SLOT_KEYS)->used;
    return false;
}

/* ---- the heaviest ---- */

/* Returns the i-th slot of the two rankings combined, or -1 for a duplicate. */
static int slot_at(const struct scrape *s, int i)
{
    if (i < s->by_time.n)
        return (int)s->by_time.top[i].slot;
    unsigned slot = s->by_memory.top[i - s->by_time.n].slot;
    for (int k = 0; k < s->by_time.n; k++)
        if (s->by_time.top[k].slot == slot)
            return -1;
    return (int)slot;
}

static void write_pair(struct scrape *s, const struct family *f, const char *number, const char *label,
                       const char *const names[2], const uint64_t values[2])
{
    for (int i = 0; i < 2; i++) {
        scrape_open(s, f, 2,
                    (struct metrics_label[]){ { "slot", bytes_of_str(number) }, { label, bytes_of_str(names[i]) } });
        metrics_count(&s->text, values[i]);
    }
}

static void write_slot(struct scrape *s, int family, int i)
{
    static const struct family families[] = {
        { "ouro_slot_keys", GAUGE, "Keys in the slot; only the top slots are exported" },
        { "ouro_slot_memory_bytes", GAUGE, "Memory used by the slot" },
        { "ouro_slot_cpu_seconds_total", COUNTER, "Time spent in commands on the slot" },
        { "ouro_slot_requests_total", COUNTER, "Requests to the slot" },
        { "ouro_slot_network_bytes_total", COUNTER, "Network traffic of the slot" },
    };
    static const char *const kinds[] = { "read", "write" }, *const directions[] = { "in", "out" };
    int slot = slot_at(s, i);
    if (slot < 0)
        return;
    char number[16];
    snprintf(number, sizeof(number), "%d", slot);
    const struct ks_slot_stats use = ks_slot_stats(data_of(s), (unsigned)slot);
    if (family == 3) {
        write_pair(s, &families[3], number, "kind", kinds, (uint64_t[]){ use.reads, use.writes });
        return;
    }
    if (family == 4) {
        write_pair(s, &families[4], number, "direction", directions, (uint64_t[]){ use.bytes_in, use.bytes_out });
        return;
    }
    scrape_open(s, &families[family], 1, &(struct metrics_label){ "slot", bytes_of_str(number) });
    if (family == 2)
        metrics_value(&s->text, (double)use.cpu_ns / 1e9);
    else
        metrics_count(&s->text,
                      family ? ks_slot_memory(data_of(s), (unsigned)slot) : ks_slot_size(data_of(s), (unsigned)slot));
}

bool scrape_heavy_slots(struct scrape *s)
{
    return node_cluster(s->node) && scrape_each(s, 5, s->by_time.n + s->by_memory.n, write_slot);
}

/* ---- sums ---- */

static void write_ratios(struct scrape *s)
{
    static const struct family ratio = { "ouro_slot_heaviest_ratio", GAUGE,
                                         "Share of the top slot; a slot cannot be split across masters" };
    const struct {
        const char *by;
        enum slot_measure measure;
    } all[] = { { "cpu", SLOT_CPU_NS }, { "memory", SLOT_MEMORY } };
    for (size_t i = 0; i < sizeof(all) / sizeof(*all); i++) {
        int slot;
        scrape_open(s, &ratio, 1, &(struct metrics_label){ "by", bytes_of_str(all[i].by) });
        metrics_value(&s->text, heavy_slots_share(node_heavy_slots(s->node), all[i].measure, &slot));
    }
    s->headed = false;
}

static void write_states(struct scrape *s, const struct cluster *c)
{
    static const struct family slots = { "ouro_slots", GAUGE, "Slots of this node by state" };
    unsigned migrating = 0, importing = 0;
    for (unsigned i = cluster_next_move(c, 0); i < KEY_SLOTS; i = cluster_next_move(c, i + 1)) {
        migrating += cluster_migrating_to(c, i) != NULL;
        importing += cluster_importing_from(c, i) != NULL;
    }
    struct cluster_node_view me;
    cluster_view(c, cluster_myself(c), &me);
    const struct {
        const char *state;
        unsigned n;
    } all[] = { { "owned", me.slots },
                { "with_keys", s->slots_with_keys },
                { "migrating", migrating },
                { "importing", importing } };
    for (size_t i = 0; i < sizeof(all) / sizeof(*all); i++) {
        scrape_open(s, &slots, 1, &(struct metrics_label){ "state", bytes_of_str(all[i].state) });
        metrics_count(&s->text, all[i].n);
    }
    s->headed = false;
}

static void write_nodes(struct scrape *s, const struct cluster *c)
{
    static const struct family nodes = { "ouro_cluster_nodes", GAUGE, "Cluster nodes by state, as seen by this node" };
    static const char *const states[] = { "ok", "pfail", "fail", "handshake" };
    unsigned n[4] = { 0 };
    for (size_t i = 0; i < cluster_size(c); i++) {
        struct cluster_node_view v;
        cluster_view(c, cluster_at(c, i), &v);
        n[v.flags & CLUSTER_NODE_HANDSHAKE ? 3 : v.flags & CLUSTER_NODE_FAIL ? 2 : !!(v.flags & CLUSTER_NODE_PFAIL)]++;
    }
    for (int i = 0; i < 4; i++) {
        scrape_open(s, &nodes, 1, &(struct metrics_label){ "state", bytes_of_str(states[i]) });
        metrics_count(&s->text, n[i]);
    }
    s->headed = false;
}

static void write_health(struct scrape *s)
{
    static const struct family health = { "ouro_cluster_health", GAUGE, "1 for the state of the whole cluster" };
    struct checkup k;
    checkup_init(&k, s->node);
    for (enum health_state state = HEALTH_OK; state < HEALTH_STATES; state++) {
        scrape_open(s, &health, 1, &(struct metrics_label){ "state", bytes_of_str(health_state_names[state]) });
        metrics_count(&s->text, state == k.verdict.state);
    }
    s->headed = false;
    scrape_one(s, "ouro_cluster_unavailable_slots", GAUGE, "Slots without a working master",
               k.verdict.unavailable_slots);
    scrape_one(s, "ouro_cluster_read_only_slots", GAUGE, "Slots whose master rejects writes",
               k.verdict.read_only_slots);
    scrape_one(s, "ouro_cluster_unchecked_nodes", GAUGE, "Reachable nodes that send no health report", k.unchecked);
    checkup_done(&k);
}

bool scrape_slots(struct scrape *s)
{
    if (node_cluster(s->node)) {
        write_ratios(s);
        write_states(s, cluster_of(s));
        write_nodes(s, cluster_of(s));
        write_health(s);
    }
    return false;
}
