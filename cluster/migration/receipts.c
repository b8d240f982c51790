/* A receipt says that an import has succeeded. The target's shard keeps it until the source's shard has ended the job.
 *
 * Without it, a source that missed the outcome would depend on slot tables once the slots have moved on, and could take
 * them back with their old keys. A receipt names its job, so one that is kept for too long is harmless. */
#include "cluster/migration/migration_job.h"

#include "common/memory/alloc.h"
#include "common/num.h"

enum {
    LASTING_MS = 1000, /* most receipts are acknowledged sooner, and so cost no disk write */
    TOLD_MAX = 256,    /* in one frame */
};

struct receipt receipt_of(const struct job *j)
{
    struct receipt r = { .slot = (unsigned)j->ranges[0].first };
    memcpy(r.name, j->name, CLUSTER_NAME);
    memcpy(r.shard, j->peer_shard[0] ? j->peer_shard : j->peer, CLUSTER_NAME);
    return r;
}

bool receipts_have(const struct cluster *c, const char *name)
{
    for (size_t i = 0; i < c->receipts.n; i++)
        if (strcmp(c->receipts.v[i].name, name) == 0)
            return true;
    return false;
}

void receipts_add(struct cluster *c, struct receipt r)
{
    struct receipts *all = &c->receipts;
    if (receipts_have(c, r.name))
        return;
    r.since = c->now;
    all->v = mem_realloc(all->v, (all->n + 1) * sizeof *all->v);
    all->v[all->n++] = r;
}

static void drop(struct cluster *c, size_t i)
{
    if (c->receipts.v[i].lasting)
        save_later(c);
    c->receipts.v[i] = c->receipts.v[--c->receipts.n];
}

void receipt_write(const struct receipt *r, struct buf *b)
{
    (void)buf_printf(b, "%s,%s,%u", r->name, r->shard, r->slot);
}

bool receipts_read(struct cluster *c, struct bytes text)
{
    struct receipt r = { .lasting = true };
    uint64_t slot;
    if (!name_copy(text_cut(&text, ','), r.name) || !name_copy(text_cut(&text, ','), r.shard) ||
        !num_parse_u64(text_cut(&text, ','), &slot) || slot >= CLUSTER_SLOTS)
        return false;
    r.slot = (unsigned)slot;
    receipts_add(c, r);
    return true;
}

void receipts_keep(struct cluster *c)
{
    for (size_t i = 0; i < c->receipts.n; i++)
        c->receipts.v[i].lasting = true;
}

/* ---- the cluster bus ---- */

static bool is_for(const struct receipt *r, const struct cluster_node *n)
{
    return memcmp(r->shard, n->shard, CLUSTER_NAME) == 0;
}

/* A source also names the jobs for which it waits, so that a target does not complete an older one instead. */
struct bytes receipts_for(struct cluster *c, const struct cluster_node *asker)
{
    char *names = arena_alloc(&c->out->arena, (size_t)TOLD_MAX * CLUSTER_NAME);
    size_t n = 0;
    EACH_JOB(c, j)
    if (job_withholds(j) && job_is_peer(j, asker) && n < TOLD_MAX)
        memcpy(names + n++ * CLUSTER_NAME, j->name, CLUSTER_NAME);
    for (size_t i = 0; i < c->receipts.n && n < TOLD_MAX; i++)
        if (is_for(&c->receipts.v[i], asker))
            memcpy(names + n++ * CLUSTER_NAME, c->receipts.v[i].name, CLUSTER_NAME);
    return bytes_of(names, n * CLUSTER_NAME);
}

bool receipts_name(const struct frame *f, const struct job *j)
{
    size_t at = 0;
    struct wire_ext x;
    return wire_ext_find(f->ext, WIRE_EXT_RECEIPTS, &at, &x) && memmem(x.text.p, x.text.n, j->name, CLUSTER_NAME);
}

bool receipts_omit(const struct frame *f, const struct job *j)
{
    size_t at = 0;
    struct wire_ext x;
    return wire_ext_find(f->ext, WIRE_EXT_RECEIPTS, &at, &x) && x.text.n < (size_t)TOLD_MAX * CLUSTER_NAME &&
           !receipts_name(f, j);
}

void receipts_heard(struct cluster *c, const struct cluster_node *n, const uint8_t *busy)
{
    if (!c->receipts.n || !node_is(n, CLUSTER_NODE_MASTER) || n->standing == STANDING_UNSETTLED ||
        (n->standing == STANDING_PLAIN && node_successor(c, n)))
        return;
    for (size_t i = c->receipts.n; i-- > 0;) {
        const struct receipt *r = &c->receipts.v[i];
        if (is_for(r, n) && n->proved_at > r->since && !(busy && bit_get(busy, r->slot)))
            drop(c, i);
    }
}

/* Asks the source while the receipt is new; the regular PINGs suffice afterward. Returns false if its shard is gone. */
static bool ask_source(struct cluster *c, const struct receipt *r)
{
    bool exists = false;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (!is_for(r, n) || same_shard(n, c->me))
            continue;
        exists = true;
        if (!n->master && !n->n_probes && c->now - r->since < LASTING_MS)
            probe(c, n);
    }
    return exists;
}

void receipts_cron(struct cluster *c)
{
    for (size_t i = c->receipts.n; i-- > 0;) {
        struct receipt *r = &c->receipts.v[i];
        if (!ask_source(c, r)) {
            drop(c, i);
        } else if (!r->lasting && c->now - r->since >= LASTING_MS) {
            r->lasting = true;
            save_later(c);
        }
    }
}
