/* Collects DOCTOR's facts about the gateway (see doctor_collect.h). */
#include "server/observe/doctor_collect.h"

#include <stdio.h>

#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/gateway/discovery/addresses.h"
#include "server/gateway/discovery/discovery.h"
#include "server/gateway/tx/driver.h"
#include "server/loop/supervisor.h"
#include "server/observe/gateway_report.h"
#include "server/observe/history.h"
#include "server/request/published.h"

enum { MINUTE_US = 60 * 1000000, RESTART_MS = 3600 * 1000 /* enough for any load */ };

static void keep_oldest_script(void *context, const struct tx_view *view)
{
    struct tx_view *oldest = context;
    if (view->script.n && view->since < oldest->since)
        *oldest = *view;
}

static void collect_oldest_script(struct node *node, struct doctor_facts *f)
{
    msec_t now = io_now_wall(node_io(node)) / 1000;
    struct tx_view oldest = { .since = now };
    char name[SCRIPT_NAME_SIZE] = "";
    tx_each(tx_driver_machine(node), keep_oldest_script, &oldest);
    if (oldest.script.n)
        program_script_name(node, oldest.script, name);
    doctor_copy_name(f->gateway.script, bytes_of_str(name));
    (void)snprintf(f->gateway.script_id, sizeof(f->gateway.script_id), TX_ID_FORMAT, oldest.term, oldest.number);
    f->gateway.script_s = (double)(now - oldest.since) / 1000;
}

/* Finds the most frequent kind that a hash tag would avoid. Its `command` is NULL if there is none. */
static void find_taggable(const struct cross_shard_stats *cross_shard_stats, struct cross_shard_kind *ret)
{
    struct cross_shard_kind c;
    ret->command = NULL;
    for (int rank = 0; !ret->command && cross_shard_stats_get(cross_shard_stats, rank, &c); rank++)
        if (c.remedy != CROSS_SHARD_UNRELATED)
            *ret = c;
}

/* Returns the start of this process if the previous one did not exit, and a time at which that one was running. */
static const struct event *find_restart_after_crash(struct node *node, msec_t *ret_alive_at)
{
    const struct events *events = history_events(node_history(node));
    for (uint64_t n = events->next; n > 1 && events->next - n < EVENTS_KEPT - 1; n--) {
        const struct event *e = &events->ring[(n - 1) % EVENTS_KEPT];
        if (e->kind != EVENT_START)
            continue;
        *ret_alive_at = (msec_t)events->ring[(n - 2) % EVENTS_KEPT].at_ms;
        return strstr(e->text, "killed or crashed") ? e : NULL;
    }
    return NULL;
}

/* Returns the time of the last REPLICATION FORCE in this process, or 0. */
static msec_t find_forced_takeover(struct node *node)
{
    const struct events *events = history_events(node_history(node));
    const struct event *e;
    for (uint64_t n = events->next; n && (e = events_at(events, n - 1)) && e->kind != EVENT_START; n--)
        if (e->kind == EVENT_FAILOVER && strstr(e->text, "REPLICATION FORCE"))
            return (msec_t)e->at_ms;
    return 0;
}

static void note_doubt(struct doctor_facts *f, enum doctor_doubt doubt, msec_t at)
{
    if (at <= f->gateway.doubt_at)
        return;
    f->gateway.doubt = doubt;
    f->gateway.doubt_at = at;
}

/* Without a file, even the ledger that would show the use of transactions may be lost. */
static void collect_restart(struct node *node, struct doctor_facts *f)
{
    const struct options *o = node_options(node);
    const struct tx_machine *machine = tx_driver_machine(node);
    msec_t alive_at, booted_at = (io_now_wall(node_io(node)) - io_now_monotonic(node_io(node))) / 1000;
    const struct event *start = find_restart_after_crash(node, &alive_at);
    if (start && !o->persist.appendonly && o->gateway.port)
        note_doubt(f, DOUBT_CRASH, (msec_t)start->at_ms);
    else if (start && booted_at > alive_at && tx_was_used(machine) && !tx_syncs(machine) &&
             o->persist.appendfsync != AOF_FSYNC_ALWAYS)
        note_doubt(f, DOUBT_REBOOT, (msec_t)start->at_ms);
}

/* Finds the latest failure through which transactions are not promised to be atomic. `serve` has its own recovery. */
static void collect_doubt(struct node *node, struct doctor_facts *f)
{
    const struct tx_machine *machine = tx_driver_machine(node);
    const struct strong_resumption *resumed = &f->strong.view.resumed;
    if (f->masters < 2 || f->replica || supervisor_state())
        return;
    note_doubt(f, DOUBT_FAILOVER, tx_driver_lossy_promotion(node));
    if (tx_was_used(machine) && (resumed->absent[0] || !tx_syncs(machine)))
        note_doubt(f, DOUBT_RESUMPTION, resumed->at);
    if (tx_was_used(machine) && node_options(node)->replication.strong)
        note_doubt(f, DOUBT_RESUMPTION, find_forced_takeover(node));
    if (!node_options(node)->replication.strong && !f->gateway.doubt && f->now - f->started < RESTART_MS)
        collect_restart(node, f);
}

void collect_gateway(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    struct gateway_tracking *t = &l->gateway;
    struct gateway_report r;
    if (!gateway_report_read(l->node, &r)) {
        memset(&f->gateway, 0, sizeof(f->gateway));
        return;
    }
    (void)snprintf(f->gateway.link_error, sizeof(f->gateway.link_error), "%s",
                   r.forwarding.link_error ? r.forwarding.link_error : "");
    f->gateway.lock_s = (double)r.oldest_lock_ms / 1000;
    f->gateway.lock_coordinator = r.oldest_lock_coordinator;
    collect_oldest_script(l->node, f);
    f->gateway.broken = r.transactions.broken;
    f->gateway.stopped = r.programs.stopped_scripts;
    f->gateway.overdue_at = r.transactions.is_sync_overdue ? f->now : r.transactions.overdue_at;
    f->gateway.unfinished_sync_at = f->replica ? 0 : tx_unfinished_sync(tx_driver_machine(l->node));
    collect_doubt(l->node, f);
    if (now - t->since < MINUTE_US)
        return;
    f->gateway.spanning = r.forwarding.spanning - t->spanning;
    f->gateway.open_runs = r.programs.open_runs - t->open_runs;
    f->gateway.contained_runs = r.programs.contained_runs - t->contained_runs;
    *t = (struct gateway_tracking){ now, r.forwarding.spanning, r.programs.open_runs, r.programs.contained_runs };
    doctor_copy_name(f->gateway.escaped_script, bytes_of_str(r.programs.last_escaped_script));
    find_taggable(r.programs.escapes, &f->gateway.escape);
    doctor_copy_name(f->gateway.open_script, bytes_of_str(r.programs.last_open_script));
    find_taggable(r.programs.cross_shard_stats, &f->gateway.cross_shard);
}

/* Returns where to note the problem that this node causes for Sentinel clients, or NULL if there is none. */
static char *find_discovery_problem(struct doctor_facts *f, const struct cluster_discovery *own,
                                    const struct cluster_figures *other, bool has_data)
{
    const struct cluster_discovery *d = &other->discovery;
    if (has_data && !other->gateway_port && !other->gateway_tls_port)
        return f->discovery.without_gateway;
    if (!d->port && !d->tls_port)
        return has_data ? f->discovery.without_port : NULL;
    if (d->name_digest != own->name_digest)
        return f->discovery.other_name;
    if (d->has_password != own->has_password)
        return f->discovery.other_login;
    if (has_data && (own->replica_port || own->replica_tls_port) && !d->replica_port && !d->replica_tls_port)
        return f->discovery.without_replica_port;
    return NULL;
}

static void compare_discovery_ports(struct node *node, struct doctor_facts *f)
{
    const struct cluster *c = node_published(node)->cluster;
    const struct cluster_discovery own = discovery_own_figures(node);
    for (size_t i = 0; i < cluster_size(c); i++) {
        struct cluster_node_view v;
        struct cluster_figures figures;
        cluster_view(c, cluster_at(c, i), &v);
        bool has_told = cluster_figures(c, cluster_at(c, i), &figures) != 0;
        if ((v.flags & (CLUSTER_NODE_MYSELF | CLUSTER_NODE_HANDSHAKE)) || !v.connected)
            continue;
        if (!has_told && v.is_ouro) /* Its metrics are on their way. */
            continue;
        char *problem = find_discovery_problem(f, &own, &figures, v.slots || v.master);
        if (problem)
            (void)snprintf(problem, HEALTH_ADDRESS, "%s:%d", v.ip, v.port ? v.port : v.tls_port);
    }
}

void collect_discovery(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    memset(&f->discovery, 0, sizeof(f->discovery));
    if (!l->node->discovery || !options_have_discovery(node_options(l->node)))
        return;
    const struct discovery_status *s = discovery_status(l->node->discovery);
    if (s->rejected != l->discovery.rejected)
        l->discovery.rejected_at = now;
    l->discovery.rejected = s->rejected;
    f->discovery.is_full = s->rejected && now - l->discovery.rejected_at < MINUTE_US;
    f->discovery.limit = s->connections_max;
    f->discovery.closed = discovery_state_reason(s->state);
    f->discovery.bars_gateway = s->bars_gateway;
    compare_discovery_ports(l->node, f);
}
