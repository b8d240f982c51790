/* Hash slot metrics (see scrape.h). All slots would be 80,000 samples, so only those with the most memory or CPU time
 * are exported. */
#include "server/http/scrape_inner.h"

#include "common/keyslot.h"
#include "server/base/parts.h"
#include "server/drivers/cluster/cluster.h"
#include "server/observe/checkup.h"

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

/* Writes two samples of a family, which differ in one label. */
static void write_pair(struct scrape *s, struct sample sample, int slot, const struct metrics_label labels[2],
                       uint64_t second)
{
    scrape_put(s, sample, LABELS(NUMBER_LABEL("slot", slot), labels[0]));
    sample.value = (double)second;
    scrape_put(s, sample, LABELS(NUMBER_LABEL("slot", slot), labels[1]));
}

static void write_slot(struct scrape *s, int family, int i)
{
    int slot = slot_at(s, i);
    if (slot < 0)
        return;
    const struct keyspace *ks = node_keyspace(s->node);
    const struct ks_slot_stats use = ks_slot_stats(ks, (unsigned)slot);
    const struct sample samples[] = {
        { "ouro_slot_keys", GAUGE, "Keys in the slot; only the top slots are exported",
          (double)ks_slot_size(ks, slot) },
        { "ouro_slot_memory_bytes", GAUGE, "Memory used by the slot", (double)ks_slot_memory(ks, slot) },
        { "ouro_slot_cpu_seconds_total", COUNTER, "Time spent in commands on the slot", (double)use.cpu_ns / 1e9 },
        { "ouro_slot_requests_total", COUNTER, "Requests to the slot", (double)use.reads },
        { "ouro_slot_network_bytes_total", COUNTER, "Network traffic of the slot", (double)use.bytes_in },
    };
    const struct metrics_label kinds[] = { LABEL("kind", "read"), LABEL("kind", "write") };
    const struct metrics_label directions[] = { LABEL("direction", "in"), LABEL("direction", "out") };
    if (family == 3)
        write_pair(s, samples[family], slot, kinds, use.writes);
    else if (family == 4)
        write_pair(s, samples[family], slot, directions, use.bytes_out);
    else
        scrape_put(s, samples[family], LABELS(NUMBER_LABEL("slot", slot)));
}

bool scrape_heavy_slots(struct scrape *s)
{
    return node_cluster(s->node) && scrape_each(s, 5, s->by_time.n + s->by_memory.n, write_slot);
}

/* ---- sums ---- */

static void write_ratio(struct scrape *s, const char *by, enum slot_measure measure)
{
    int slot;
    const struct sample ratio = { "ouro_slot_heaviest_ratio", GAUGE,
                                  "Share of the top slot; a slot cannot be split across masters",
                                  heavy_slots_share(node_heavy_slots(s->node), measure, &slot) };
    scrape_put(s, ratio, LABELS(LABEL("by", by)));
}

static void write_states(struct scrape *s, const struct cluster *c)
{
    static const char *const states[] = { "owned", "with_keys", "migrating", "importing" };
    unsigned migrating = 0, importing = 0;
    for (unsigned i = cluster_next_move(c, 0); i < KEY_SLOTS; i = cluster_next_move(c, i + 1)) {
        migrating += cluster_migrating_to(c, i) != NULL;
        importing += cluster_importing_from(c, i) != NULL;
    }
    struct cluster_node_view me;
    cluster_view(c, cluster_myself(c), &me);
    const unsigned n[] = { me.slots, s->slots_with_keys, migrating, importing };
    for (int i = 0; i < 4; i++)
        scrape_put(s, (struct sample){ "ouro_slots", GAUGE, "Slots of this node by state", n[i] },
                   LABELS(LABEL("state", states[i])));
}

static void write_nodes(struct scrape *s, const struct cluster *c)
{
    static const char *const states[] = { "ok", "pfail", "fail", "handshake" };
    unsigned n[4] = { 0 };
    for (size_t i = 0; i < cluster_size(c); i++) {
        struct cluster_node_view v;
        cluster_view(c, cluster_at(c, i), &v);
        n[v.flags & CLUSTER_NODE_HANDSHAKE ? 3 : v.flags & CLUSTER_NODE_FAIL ? 2 : !!(v.flags & CLUSTER_NODE_PFAIL)]++;
    }
    for (int i = 0; i < 4; i++)
        scrape_put(s,
                   (struct sample){ "ouro_cluster_nodes", GAUGE, "Cluster nodes by state, as seen by this node", n[i] },
                   LABELS(LABEL("state", states[i])));
}

static void write_health(struct scrape *s)
{
    struct checkup k;
    checkup_init(&k, s->node);
    for (enum health_state state = HEALTH_OK; state < HEALTH_STATES; state++)
        scrape_put(s,
                   (struct sample){ "ouro_cluster_health", GAUGE, "1 for the state of the whole cluster",
                                    state == k.verdict.state },
                   LABELS(LABEL("state", health_state_names[state])));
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
        const struct cluster *c = cluster_driver_machine(node_cluster(s->node));
        write_ratio(s, "cpu", SLOT_CPU_NS);
        write_ratio(s, "memory", SLOT_MEMORY);
        write_states(s, c);
        write_nodes(s, c);
        write_health(s);
    }
    return false;
}
