/* See published.h. The gates ask several of these questions for each request, so those must be cheap. */
#include "server/request/published.h"

#include "cluster/cluster.h"
#include "cluster/gateway/tx.h"
#include "replication/repl.h"
#include "replication/strong.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/io.h"

static msec_t now(struct node *n)
{
    return io_now_monotonic(node_io(n)) / 1000;
}

bool node_is_read_only(struct node *n)
{
    const struct replication_config *c = &node_options(n)->replication;
    return node_published(n)->replica && (c->replica_read_only || c->strong);
}

bool node_has_good_replicas(struct node *n)
{
    return repl_writes_allowed(node_published(n)->repl, now(n));
}

bool node_is_stale(struct node *n)
{
    const struct published *p = node_published(n);
    return p->replica && !node_options(n)->replication.replica_serve_stale_data && !repl_link_up(p->repl);
}

bool node_is_too_old(struct node *n)
{
    const struct published *p = node_published(n);
    /* The loop's cached time does not advance during a script or while the process is stopped. */
    return p->replica && (p->has_torn_script || (node_options(n)->replication.replica_max_staleness_ms &&
                                                 repl_too_stale(p->repl, clock_monotonic_us() / 1000)));
}

bool node_awaits_successor(struct node *n)
{
    return node_published(n)->cluster && cluster_suspends_script(node_published(n)->cluster);
}

bool node_hands_over(struct node *n)
{
    struct repl_view v;
    if (!node_published(n)->replica)
        return false;
    repl_view(node_published(n)->repl, now(n), &v);
    return v.failover == REPL_FAILOVER_IN_PROGRESS;
}

bool node_write_redirect(struct node *n, struct buf *b)
{
    struct repl_view v;
    if (!node_published(n)->replica || node_cluster(n))
        return false;
    repl_view(node_published(n)->repl, now(n), &v);
    return buf_printf(b, "REDIRECT %s:%d", v.master_host, v.master_port) == 0;
}

bool node_is_new_in_cluster(struct node *n)
{
    const struct published *p = node_published(n);
    if (!p->founding || !p->cluster)
        return false;
    struct cluster_node_view me;
    cluster_view(p->cluster, cluster_myself(p->cluster), &me);
    return me.slots == 0;
}

void node_write_strong_error(struct node *n, struct buf *b)
{
    const struct repl *repl = node_published(n)->repl;
    if (repl_is_held(repl))
        (void)buf_append_str(b, "LOADING This master has restarted, and Sentinel is checking whether another server "
                                "has newer data");
    else
        (void)buf_printf(b, "%s %s", node_cluster(n) ? "CLUSTERDOWN" : "MASTERDOWN", repl_strong_refusal(repl));
}

bool node_vacate_slots(struct node *n, const uint8_t *slots)
{
    return !node_published(n)->ledger || tx_vacate(node_published(n)->ledger, slots);
}
