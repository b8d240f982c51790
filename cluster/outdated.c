/* Remembers which replicas have missed their master's writes for longer than cluster-replica-validity-factor allows.
 *
 * A replica that has restarted cannot tell how long its master served without it. The voters can, so they save an
 * offset that it has missed, and tell it in their frames. A replica whose link is broken does the same for itself. */
#include "cluster/machine.h"

#include <inttypes.h>

#include "common/num.h"

static int64_t offset_of(const struct cluster *c, const struct cluster_node *n)
{
    return n == c->me ? c->repl.offset : n->offset;
}

/* Everything that this node knows about `n` was still true at the returned time. */
static msec_t known_at(const struct cluster *c, const struct cluster_node *n)
{
    return n == c->me ? c->now : n->proved_at;
}

static void record(struct cluster *c, struct cluster_node *n, int64_t missed)
{
    if (!n->progress.missed == !missed)
        return;
    n->progress.missed = missed;
    save_durable(c);
}

static void watch(struct cluster *c, struct cluster_node *n, const struct cluster_node *m)
{
    struct replica_progress *p = &n->progress;
    int64_t offset = offset_of(c, n), changed = offset_of(c, m) - (m == c->me ? c->repl.quiet : m->quiet);
    bool has_moved = offset != p->offset, follows = n == c->me ? c->repl.link_up : data_has_synced(n);
    if (offset >= p->missed || (has_moved && p->since && p->offset && follows))
        record(c, n, 0); /* Offsets begin again with a master that has lost its data. */
    bool has_gap = !p->since || (m != c->me && (!m->to || m->to->created > p->since)); /* It may have been down. */
    if (has_moved || has_gap || changed < p->master_changed || data_is_loading(m)) {
        *p = (struct replica_progress){ p->missed, offset, changed, data_is_loading(m) ? 0 : known_at(c, m) };
        return;
    }
    msec_t until = node_is(n, CLUSTER_NODE_FAIL) ? known_at(c, m) : min_ms(known_at(c, m), known_at(c, n));
    if (changed == p->master_changed) /* Time counts only from the first write that it has missed. */
        p->since = known_at(c, m);
    else if (changed > offset && c->config.replica_validity_factor && until - p->since > election_max_age(c))
        record(c, n, changed);
}

/* A master that was replaced while it was down becomes a replica when it returns. */
static const struct cluster_node *master_of(const struct cluster *c, const struct cluster_node *n)
{
    return n->n_slots || (n->master && n->master->n_slots) ? n->master : claims_shard_owner(c, n);
}

void outdated_cron(struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes && c->loaded; i++) {
        struct cluster_node *n = c->nodes[i];
        const struct cluster_node *master = n == c->me || node_votes(c->me) ? master_of(c, n) : NULL;
        if (master) {
            watch(c, n, master);
        } else {
            record(c, n, 0);
            n->progress.since = 0;
        }
    }
}

bool outdated_is_recorded(const struct cluster *c, const struct cluster_node *n)
{
    return offset_of(c, n) < n->progress.missed;
}

bool outdated_is_reported(const struct cluster *c)
{
    if (c->validity_was_raised)
        return false;
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->calls_us_outdated)
            return true;
    return outdated_is_recorded(c, c->me);
}

void outdated_write(const struct cluster *c, struct buf *b)
{
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->progress.missed)
            (void)buf_printf(b, "vars outdatedReplica %s:%" PRId64 "\n", c->nodes[i]->name,
                             c->nodes[i]->progress.missed);
}

void outdated_read(struct cluster *c, struct bytes name, struct bytes value)
{
    struct bytes id = text_cut(&value, ':');
    struct cluster_node *n = bytes_is(name, "outdatedReplica") && id.n == CLUSTER_NAME ? node_find(c, id.p) : NULL;
    if (n)
        (void)num_parse_i64(value, &n->progress.missed);
}
