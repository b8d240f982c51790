/* See gateway_report.h. */
#include "server/observe/gateway_report.h"

#include "common/log.h"
#include "common/stat_rows.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/gateway/discovery/discovery.h"
#include "server/gateway/tx/driver.h"
#include "server/observe/info.h"

enum { CROSS_SHARD_STATS_SHOWN = 5 };

static void info_counters(const struct gateway_report *r, struct stat_out *out)
{
    GAUGE("gateway_clients", NUM, SUM, "ouro_*", "Clients of the gateway port", r->forwarding.clients);
    GAUGE("gateway_sessions", NUM, SUM, "ouro_*", "Gateway clients that have a session on this node",
          r->forwarding.sessions);
    GAUGE("gateway_links", NUM, SUM, "ouro_*", "Open links to other nodes", r->forwarding.links);
    GAUGE("gateway_queued_bytes", BYTES, SUM, "ouro_*", "Size of the requests that are waiting for a reply",
          r->forwarding.queued_bytes);
    COUNTER("gateway_requests", NUM, SUM, "ouro_*_total", "Requests on the gateway port", r->forwarding.requests);
    COUNTER("gateway_forwarded_requests", NUM, SUM, "ouro_*_total", "Requests that another node answered",
            r->forwarding.forwarded);
    COUNTER("gateway_rerouted_requests", NUM, SUM, "ouro_*_total",
            "Requests that were sent again because their slot had moved", r->forwarding.refused);
    COUNTER("gateway_timeouts", NUM, SUM, "ouro_*_total", "Requests that failed after gateway-timeout",
            r->forwarding.timeouts);
    COUNTER("gateway_unknown_outcomes", NUM, SUM, "ouro_*_total", "Writes whose reply was lost",
            r->forwarding.unknown_outcomes);
    COUNTER("gateway_lost_links", NUM, SUM, "ouro_*_total", "Links that were closed", r->forwarding.lost_links);
    COUNTER("gateway_cross_shard_requests", NUM, SUM, "ouro_*_total",
            "Requests across shards that this node coordinated", r->forwarding.spanning);
    COUNTER("gateway_lock_free_reads", NUM, SUM, "ouro_*_total", "Requests across shards that needed no locks",
            r->programs.lock_free_reads);
    COUNTER("gateway_merged_requests", NUM, SUM, "ouro_*_total", "Requests that shared a transaction",
            r->programs.merged);
    COUNTER("gateway_bundled_requests", NUM, SUM, "ouro_*_total", "Requests that arrived from other nodes in bundles",
            r->forwarding.bundled);
    COUNTER("gateway_copied_bytes", BYTES, SUM, "ouro_*_total", "Size of the values that were copied between shards",
            r->programs.borrowed_bytes);
    COUNTER("gateway_transactions", NUM, SUM, "ouro_*_total", "Transactions that this node coordinated",
            r->transactions.committed);
    GAUGE("gateway_running_transactions", NUM, SUM, "ouro_*", "Transactions that have begun and not ended",
          r->transactions.running);
    COUNTER("gateway_retried_transactions", NUM, SUM, "ouro_*_total", "Attempts that did not get their locks",
            r->transactions.retried);
    COUNTER("gateway_recovered_transactions", NUM, SUM, "ouro_*_total",
            "Transactions resumed after a failover or restart", r->transactions.recovered);
    COUNTER("gateway_broken_transactions", NUM, SUM, "ouro_*_total",
            "Transactions that lost writes have left partly applied", r->transactions.broken);
    COUNTER("gateway_sync_waits", NUM, SUM, "ouro_*_total",
            "Times that transactions across shards waited for a sync of the append-only file",
            r->transactions.sync_waits);
    COUNTER("gateway_overdue_syncs", NUM, SUM, "ouro_*_total",
            "Syncs for which transactions stopped waiting after 500 ms", r->transactions.overdue_syncs);
    GAUGE("gateway_sync_overdue", NUM, SUM, "ouro_*", "1 until such a sync has finished",
          r->transactions.is_sync_overdue);
    GAUGE("gateway_locked_slots", NUM, SUM, "ouro_*", "Slots that transactions have locked",
          r->transactions.locked_slots);
    COUNTER("gateway_open_script_runs", NUM, SUM, "ouro_*_total", "Runs of scripts that use undeclared keys",
            r->programs.open_runs);
    COUNTER("gateway_contained_script_runs", NUM, SUM, "ouro_*_total",
            "Open runs of scripts that never left their slots", r->programs.contained_runs);
    COUNTER("gateway_script_loans", NUM, SUM, "ouro_*_total",
            "Deadlocks resolved by lending a slot of an unfinished script", r->transactions.loans);
    COUNTER("gateway_stopped_scripts", NUM, SUM, "ouro_*_total", "Scripts that were stopped and may be partly applied",
            r->programs.stopped_scripts);
    GAUGE("gateway_oldest_lock_ms", MSEC, MAX, "ouro_gateway_oldest_lock_seconds", "Age of the oldest lock",
          r->oldest_lock_ms);
}

static void keep_oldest_lock(void *context, const struct tx_view *view)
{
    struct tx_view *oldest = context;
    if (view->holds_locks && view->since < oldest->since)
        *oldest = *view;
}

bool gateway_report_read(struct node *n, struct gateway_report *r)
{
    *r = (struct gateway_report){ 0 };
    if (!node_gateway(n))
        return false;
    msec_t now = io_now_wall(node_io(n)) / 1000;
    struct tx_view oldest = { .since = now };
    tx_each(tx_driver_machine(n), keep_oldest_lock, &oldest);
    *r = (struct gateway_report){ gateway_stats(node_gateway(n)), *tx_stats(tx_driver_machine(n)),
                                  *programs_stats(n->programs), (uint64_t)(now - oldest.since),
                                  oldest.coordinator_slot };
    struct stat_out activity = { STAT_TO_VALUE, .wanted = "gateway_*" };
    info_counters(r, &activity);
    const struct options *o = node_options(n);
    return options_have_gateway(o) || activity.value > 0;
}

static void info_discovery(struct node *n, struct stat_out *out)
{
    const struct options *o = node_options(n);
    const struct discovery_status *s = discovery_status(n->discovery);
    FIELD("discovery_status", TEXT, ONE,
          "`open`, or why the discovery port refuses connections. Only nodes with that port have these fields.",
          discovery_state_name(s->state));
    FIELD("discovery_name", TEXT, ONE, "The master's name for Sentinel clients", o->gateway.discovery_name);
    FIELD("discovery_port", NUM, ONE, "The discovery port, or 0", o->gateway.discovery_port);
    FIELD("discovery_tls_port", NUM, ONE, "The same with TLS", o->tls.discovery_port);
    GAUGE("discovery_clients", NUM, SUM, "ouro_*", "Connections to the discovery port", s->connections);
    COUNTER("discovery_connections_received", NUM, SUM, "ouro_*_total",
            "Connections that the discovery port has accepted", s->received);
    COUNTER("discovery_rejected_connections", NUM, SUM, "ouro_*_total",
            "Connections that the discovery port closed or refused at its limit", s->rejected);
}

static void info_replica_ports(const struct options *o, struct stat_out *out)
{
    FIELD("gateway_replica_port", NUM, ONE, "The replica port, or 0. Only nodes with such a port have these fields.",
          o->gateway.replica_port);
    FIELD("gateway_replica_tls_port", NUM, ONE, "The same with TLS", o->tls.replica_port);
}

void info_gateway(struct node *n, struct stat_out *out)
{
    struct gateway_report r;
    if (!gateway_report_read(n, &r))
        return;
    info_counters(&r, out);
    if (options_have_replica_port(node_options(n)))
        info_replica_ports(node_options(n), out);
    if (n->discovery && options_have_discovery(node_options(n)))
        info_discovery(n, out);
    if (log_hides_user_data()) /* A crash report includes INFO. */
        return;
    if (!LINES("gateway_crossing[0-9]*",
               "The five most frequent kinds of requests across shards, with `*` for IDs. `tagged` has key names that "
               "would stay on one shard.",
               STAT_ONE))
        return;
    struct cross_shard_kind c;
    for (int i = 0; i < CROSS_SHARD_STATS_SHOWN && cross_shard_stats_get(r.programs.cross_shard_stats, i, &c); i++) {
        buf_printf(out->text, "gateway_crossing%d:command=%s,share=%.2f,keys=%s %s", i, c.command, c.share, c.keys[0],
                   c.keys[1]);
        if (c.remedy != CROSS_SHARD_UNRELATED)
            buf_printf(out->text, ",tagged=%s %s", c.tagged[0], c.tagged[1]);
        buf_append_str(out->text, "\r\n");
    }
}
