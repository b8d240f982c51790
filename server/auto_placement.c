/* See auto_placement.h. */
#include "server/auto_placement.h"

#include <string.h>

#include "common/log.h"
#include "server/base/events.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/shutdown/ending.h"
#include "server/observe/checkup.h"

enum { CHECK_MS = 1000, STABLE_MS = 3000, LAG_MS = 2000, RETRY_MS = 15000, DOUBLINGS_MAX = 8, QUIET_MS = 3600000 };

/* A command of ouro-slots that changes the cluster keeps a connection with this name to every node. */
static bool operator_is_working(struct node *n)
{
    static const char lock[] = "ouro-slots-lock:";
    LIST_EACH(clients_list(node_clients(n)), item) {
        const char *name = LIST_ITEM(item, struct client, all)->name;
        if (name && strncmp(name, lock, sizeof(lock) - 1) == 0)
            return true;
    }
    return false;
}

/* A handover would cancel a migration, and the master would pause writes until a lagging replica has caught up. */
static bool is_quiet(const struct cluster *c)
{
    struct cluster_figures f;
    for (size_t i = 0; i < cluster_size(c); i++) {
        struct cluster_node_view v;
        cluster_view(c, cluster_at(c, i), &v);
        if (v.slots && cluster_figures(c, cluster_at(c, i), &f) && (f.migrating || (f.symptoms & SYMPTOM_OPEN_SLOT)))
            return false;
    }
    return cluster_figures(c, cluster_myself(c), &f) && f.own_lag_ms < LAG_MS;
}

/* A replica that has skipped commands would make their loss permanent. */
static bool is_fit(struct node *n)
{
    const struct replication *r = node_replication(n);
    const char *last_failed;
    struct repl_view v;
    repl_view(replication_machine(r), replication_now(r), &v);
    return !v.omit_text && !replication_failed_commands(r, &last_failed) && !ending_waits(node_ending(n));
}

/* Each attempt pauses writes, so the attempts become rarer. Successful ones count too, because a node that keeps
 * stalling, or two nodes whose views differ, would otherwise swap roles every few seconds. */
static void take_over(struct auto_placement *p, struct node *n, const char *risk, msec_t now)
{
    if (now - p->retry_at > QUIET_MS)
        p->attempts = 0;
    log_notice("%s. Taking over from the master, because cluster-auto-placement is enabled.", risk);
    events_note(node_events(n), EVENT_FAILOVER, "requested by cluster-auto-placement");
    cluster_driver_fail_over(node_cluster(n));
    p->retry_at = now + ((msec_t)RETRY_MS << p->attempts);
    p->attempts += p->attempts < DOUBLINGS_MAX;
}

void auto_placement_cron(struct auto_placement *p, struct node *n, msec_t now)
{
    const struct cluster *c = cluster_driver_machine(node_cluster(n));
    if (!node_options(n)->cluster.auto_placement || !cluster_is_replica(c)) {
        p->chosen_since = 0;
        return;
    }
    if (now < p->check_at)
        return;
    p->check_at = now + CHECK_MS;
    struct checkup k;
    checkup_init(&k, n);
    if (k.verdict.handover != k.myself || !is_fit(n) || !is_quiet(c) || operator_is_working(n))
        p->chosen_since = 0;
    else if (!p->chosen_since)
        p->chosen_since = now;
    else if (now - p->chosen_since >= STABLE_MS && now >= p->retry_at)
        take_over(p, n, k.verdict.risk_text, now);
    checkup_done(&k);
}
