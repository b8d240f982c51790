/* See gateway_report.h. */
#include "server/observe/gateway_report.h"

#include <inttypes.h>

#include "common/log.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/gateway/tx/driver.h"

enum { CROSS_SHARD_STATS_SHOWN = 5 };

#define CURRENT(member) false, offsetof(struct gateway_report, member)
#define TOTAL(member)   true, offsetof(struct gateway_report, member)

const struct gateway_field gateway_fields[] = {
    { "clients", CURRENT(forwarding.clients), "Clients of the gateway port" },
    { "sessions", CURRENT(forwarding.sessions), "Gateway clients that have a session on this node" },
    { "links", CURRENT(forwarding.links), "Open links to other nodes" },
    { "queued_bytes", CURRENT(forwarding.queued_bytes), "Size of the requests that are waiting for a reply" },
    { "requests", TOTAL(forwarding.requests), "Requests on the gateway port" },
    { "forwarded_requests", TOTAL(forwarding.forwarded), "Requests that another node answered" },
    { "rerouted_requests", TOTAL(forwarding.refused), "Requests that were sent again because their slot had moved" },
    { "timeouts", TOTAL(forwarding.timeouts), "Requests that failed after gateway-timeout" },
    { "unknown_outcomes", TOTAL(forwarding.unknown_outcomes), "Writes whose reply was lost" },
    { "lost_links", TOTAL(forwarding.lost_links), "Links that were closed" },
    { "cross_shard_requests", TOTAL(forwarding.spanning), "Requests across shards that this node coordinated" },
    { "lock_free_reads", TOTAL(programs.lock_free_reads), "Requests across shards that needed no locks" },
    { "merged_requests", TOTAL(programs.merged), "Requests that shared a transaction" },
    { "copied_bytes", TOTAL(programs.borrowed_bytes), "Size of the values that were copied between shards" },
    { "transactions", TOTAL(transactions.committed), "Transactions that this node coordinated" },
    { "running_transactions", CURRENT(transactions.running), "Transactions that have begun and not ended" },
    { "retried_transactions", TOTAL(transactions.retried), "Attempts that did not get their locks" },
    { "recovered_transactions", TOTAL(transactions.recovered), "Transactions resumed after a failover or restart" },
    { "broken_transactions", TOTAL(transactions.broken), "Transactions that lost writes have left partly applied" },
    { "locked_slots", CURRENT(transactions.locked_slots), "Slots that transactions have locked" },
    { "open_script_runs", TOTAL(programs.open_runs), "Runs of scripts that use undeclared keys" },
    { "contained_script_runs", TOTAL(programs.contained_runs), "Open runs of scripts that never left their slots" },
    { "script_loans", TOTAL(transactions.loans), "Deadlocks resolved by lending a slot of an unfinished script" },
    { "stopped_scripts", TOTAL(programs.stopped_scripts), "Scripts that were stopped and may be partly applied" },
    { 0 },
};

uint64_t gateway_field_value(const struct gateway_field *field, const struct gateway_report *report)
{
    uint64_t value;
    memcpy(&value, (const char *)report + field->offset, sizeof(value));
    return value;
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
    bool in_use = node_options(n)->gateway.port || node_options(n)->tls.gateway_port;
    for (const struct gateway_field *field = gateway_fields; field->name; field++)
        in_use |= gateway_field_value(field, r) > 0;
    return in_use;
}

void info_gateway(struct node *n, struct buf *b)
{
    struct gateway_report r;
    if (!gateway_report_read(n, &r))
        return;
    for (const struct gateway_field *field = gateway_fields; field->name; field++)
        buf_printf(b, "gateway_%s:%" PRIu64 "\r\n", field->name, gateway_field_value(field, &r));
    buf_printf(b, "gateway_oldest_lock_ms:%" PRIu64 "\r\n", r.oldest_lock_ms);
    if (log_hides_user_data()) /* A crash report includes INFO. */
        return;
    struct cross_shard_kind c;
    for (int i = 0; i < CROSS_SHARD_STATS_SHOWN && cross_shard_stats_get(r.programs.cross_shard_stats, i, &c); i++) {
        buf_printf(b, "gateway_crossing%d:command=%s,share=%.2f,keys=%s %s", i, c.command, c.share, c.keys[0],
                   c.keys[1]);
        if (c.remedy != CROSS_SHARD_UNRELATED)
            buf_printf(b, ",tagged=%s %s", c.tagged[0], c.tagged[1]);
        buf_append_str(b, "\r\n");
    }
}
