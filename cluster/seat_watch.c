/* A seat without data records whether the other seat, a replica of the only master, keeps up with that master.
 *
 * The master can serve with this seat alone, so a replica that has been away cannot tell how much it has missed. The
 * record tells it, even after a power failure. It changes only while the master answers. */
#include "cluster/machine.h"

static const struct cluster_node *watched_replica(const struct cluster *c)
{
    const struct cluster_node *n = c->me->master ? NULL : seat_partner(c);
    return n && n->master && n->master->n_slots ? n : NULL;
}

static void record(struct cluster *c, const char *name)
{
    if (strcmp(c->seat_watch.current, name) == 0)
        return;
    memcpy(c->seat_watch.current, name, strlen(name) + 1);
    save_durable(c);
}

const struct cluster_node *seat_partner(const struct cluster *c)
{
    for (size_t i = 0; c->me->seat && i < c->n_nodes; i++)
        if (c->nodes[i] != c->me && c->nodes[i]->seat)
            return c->nodes[i];
    return NULL;
}

/* The replica keeps up if it reaches each sampled offset of the master within two node timeouts. */
void seat_watch_cron(struct cluster *c)
{
    struct seat_watch *w = &c->seat_watch;
    const struct cluster_node *replica = watched_replica(c);
    if (!replica) {
        w->sampled_at = 0;
        return record(c, "");
    }
    const struct cluster_node *master = replica->master;
    if (data_is_loading(master)) { /* It has no offset yet. */
        w->sampled_at = 0;
        return;
    }
    bool is_late = w->sampled_at && master->proved_at - w->sampled_at > 2 * c->config.node_timeout_ms;
    bool has_reached = w->sampled_at && replica->proved_at >= w->sampled_at && data_has_synced(replica) &&
                       replica->offset >= w->offset;
    if (is_late && master->offset != replica->offset)
        record(c, "");
    else if (has_reached)
        record(c, replica->name);
    if (is_late || has_reached || !w->sampled_at) {
        w->offset = master->offset;
        w->sampled_at = master->proved_at;
    }
}

bool seat_watch_vouches(const struct cluster *c)
{
    const struct cluster_node *replica = watched_replica(c);
    return replica && strcmp(replica->name, c->seat_watch.current) == 0;
}

void seat_watch_write(const struct cluster *c, struct buf *b)
{
    if (c->seat_watch.current[0])
        (void)buf_printf(b, "vars currentReplica %s\n", c->seat_watch.current);
}

void seat_watch_read(struct cluster *c, struct bytes name, struct bytes value)
{
    if (bytes_eq(name, BYTES("currentReplica")) && value.n == CLUSTER_NAME && wire_name_ok(value.p))
        memcpy(c->seat_watch.current, value.p, CLUSTER_NAME);
}
