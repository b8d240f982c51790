/* Reads and samples the position of this node (see position.h). */
#include "server/drivers/replication/position.h"

#include "common/memory/alloc.h"
#include "replication/strong.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/drivers/replication/replication_inner.h"
#include "server/request/published.h"

enum { SAMPLE_MS = 200, SAMPLES = 5 * 60 * 1000 / SAMPLE_MS };

struct position_history {
    char replid[40];
    uint64_t slot_changes;
    uint8_t holdings[CLUSTER_SLOTS];
    size_t n; /* the number of samples since one of the fields above has changed */
    struct position_sample ring[SAMPLES];
};

static void drop_outdated_samples(struct position_history *h, const char *replid, uint64_t slot_changes,
                                  const struct position *p)
{
    if (h->slot_changes == slot_changes && memcmp(h->replid, replid, sizeof(h->replid)) == 0 &&
        memcmp(h->holdings, p->holdings, sizeof(h->holdings)) == 0)
        return;
    memcpy(h->replid, replid, sizeof(h->replid));
    memcpy(h->holdings, p->holdings, sizeof(h->holdings));
    h->slot_changes = slot_changes;
    h->n = 0;
}

void position_read(struct node *node, struct position *ret_position)
{
    struct replication *r = node_replication(node);
    const struct cluster *cluster = node_published(node)->cluster;
    struct strong_fence fence = repl_strong_fence(r->machine);
    struct repl_view v;
    repl_view(r->machine, replication_now(r), &v);
    bool commits = fence.on && fence.serving && fence.commit >= 0 && !v.replica;
    bool serves =
        fence.on ? commits && fence.lease_until > replication_now(r) : !v.replica && !repl_is_held(r->machine);
    ret_position->offset = commits ? fence.commit : v.offset;
    ret_position->is_serving = serves;
    memset(ret_position->holdings, serves ? CLUSTER_HOLDS_ALL : CLUSTER_HOLDS_NOTHING, CLUSTER_SLOTS);
    for (unsigned slot = 0; cluster && serves && slot < CLUSTER_SLOTS; slot++)
        ret_position->holdings[slot] = (uint8_t)cluster_holding(cluster, slot);
    if (v.backlog && !r->positions)
        r->positions = mem_zalloc(sizeof(*r->positions));
    if (serves && r->positions)
        drop_outdated_samples(r->positions, v.replid, node_stats(node)->backup.slot_changes, ret_position);
}

void position_cron(struct node *node)
{
    struct position_history *h = node_replication(node) ? node_replication(node)->positions : NULL;
    if (!h)
        return;
    const struct position_sample *last = position_sample(node, 0);
    msec_t now = clock_monotonic_us() / 1000; /* The loop's cached time precedes the writes of this iteration. */
    if (last && last->at / SAMPLE_MS == now / SAMPLE_MS)
        return;
    struct position p;
    position_read(node, &p);
    if (p.is_serving)
        h->ring[h->n++ % SAMPLES] = (struct position_sample){ now, p.offset };
}

const struct position_sample *position_sample(struct node *node, size_t back)
{
    const struct position_history *h = node_replication(node)->positions;
    return h && back < h->n && back < SAMPLES ? &h->ring[(h->n - 1 - back) % SAMPLES] : NULL;
}
