/* Checks of DOCTOR: the gateway. */
#include "server/observe/doctor_facts.h"

#include "server/base/options.h"

enum { OLD_LOCK_S = 5, OFTEN_PER_MINUTE = 100, NEARLY_ALL_PERCENT = 95, HOUR_MS = 3600 * 1000, DAY_MS = 24 * HOUR_MS };

static enum doctor_state link_rejected(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->gateway.link_error[0])
        return DOCTOR_FINE;
    doctor_fix(w, "upgrade all nodes, set masterauth, and give masteruser all permissions");
    return doctor_found(w, "Gateway requests for another shard fail: %s", f->gateway.link_error);
}

static enum doctor_state old_lock(const struct doctor_facts *f, struct doctor_words *w)
{
    if (f->gateway.lock_s < OLD_LOCK_S)
        return DOCTOR_FINE;
    if (f->gateway.script_s >= OLD_LOCK_S) {
        doctor_fix(w, "restore any failed shard, finish any slot migration, or run CLUSTER TRANSACTIONS KILL %s",
                   f->gateway.script_id);
        return doctor_found(w,
                            "The script %s has not finished after %s, and requests for its slots wait. If you kill it, "
                            "its earlier writes remain.",
                            f->gateway.script, doctor_time(f->gateway.script_s).s);
    }
    doctor_fix(w, "restore any failed shard; run CLUSTER TRANSACTIONS on the master of slot %u",
               f->gateway.lock_coordinator);
    return doctor_found(w, "A transaction across shards has held its locks for %s. Requests for its slots wait.",
                        doctor_time(f->gateway.lock_s).s);
}

static bool is_recent(const struct doctor_facts *f, msec_t at, msec_t period_ms)
{
    return at > f->gateway.reset_at && f->now - at < period_ms;
}

static enum doctor_state overdue_elsewhere(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!is_recent(f, f->gateway.unfinished_sync_at, DAY_MS))
        return DOCTOR_FINE;
    doctor_fix(w, "check the disks of the other shards, check the data if one has lost power, and run DOCTOR RESET");
    return doctor_found(w,
                        "A sync on another shard became overdue %s ago, and that shard has not reported its end. If it "
                        "has lost power, transactions across shards from that time may be partly applied.",
                        doctor_time((double)(f->now - f->gateway.unfinished_sync_at) / 1000).s);
}

/* A shard can lose every record of a transaction, so the counter of broken ones proves nothing by staying at zero. */
static enum doctor_state doubtful(const struct doctor_facts *f, struct doctor_words *w)
{
    static const struct {
        const char *event, *fix;
    } doubts[] = {
        [DOUBT_FAILOVER] = { "This node replaced its master without strong mode", "turn on strong mode, " },
        [DOUBT_RESUMPTION] = { "The shard resumed after a possible loss of writes", "" },
        [DOUBT_CRASH] = { "This node restarted after a crash without an append-only file", "set appendonly yes, " },
        [DOUBT_REBOOT] = { "This node restarted after a power failure", "set gateway-sync-transactions yes, " },
    };
    if (!f->gateway.doubt || !is_recent(f, f->gateway.doubt_at, DAY_MS))
        return overdue_elsewhere(f, w);
    doctor_fix(w, "check the data, %sand run DOCTOR RESET", doubts[f->gateway.doubt].fix);
    return doctor_found(w, "%s %s ago. Transactions across shards from just before that may be partly applied.",
                        doubts[f->gateway.doubt].event, doctor_time((double)(f->now - f->gateway.doubt_at) / 1000).s);
}

static enum doctor_state overdue(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!is_recent(f, f->gateway.overdue_at, HOUR_MS))
        return doubtful(f, w);
    doctor_fix(w, "find what slows down the disk of the append-only file, and run DOCTOR RESET");
    return doctor_found(w,
                        "A sync of the append-only file was overdue %s ago, so transactions across shards continued "
                        "without it after 500 ms. A power failure at such a time can leave them partly applied.",
                        doctor_time((double)(f->now - f->gateway.overdue_at) / 1000).s);
}

static enum doctor_state partial(const struct doctor_facts *f, struct doctor_words *w)
{
    uint64_t broken = f->gateway.broken - f->gateway.broken_at_reset;
    uint64_t stopped = f->gateway.stopped - f->gateway.stopped_at_reset;
    if (!broken && !stopped)
        return overdue(f, w);
    doctor_fix(w, "check the data, %s, and run DOCTOR RESET",
               broken ? "turn on strong mode" : "look up the script's error");
    return doctor_found(w,
                        "Requests across shards may be partly applied (transactions that lost writes in a failover or "
                        "restart: %s; scripts that were stopped: %s).",
                        doctor_count((double)broken).s, doctor_count((double)stopped).s);
}

static enum doctor_state needlessly_open(const struct doctor_facts *f, struct doctor_words *w)
{
    doctor_fix(w, "run CONFIG SET gateway-open-scripts learned on the gateway port");
    return doctor_found(w,
                        "Scripts such as %s run %s times per minute, and only one at a time in the cluster, although "
                        "nearly all stay in their declared slots. With 'learned', they run in parallel. The one "
                        "difference is that the first time a script leaves its slots after a write, another script "
                        "may see its earlier writes and change what it has read.",
                        f->gateway.open_script, doctor_count((double)f->gateway.open_runs).s);
}

static enum doctor_state open_scripts(const struct doctor_facts *f, struct doctor_words *w)
{
    const struct cross_shard_kind *c = &f->gateway.escape;
    if (f->gateway.open_runs < OFTEN_PER_MINUTE)
        return DOCTOR_FINE;
    bool are_contained = 100 * f->gateway.contained_runs >= NEARLY_ALL_PERCENT * f->gateway.open_runs;
    if (are_contained && f->options->gateway.open_scripts != GATEWAY_OPEN_LEARNED)
        return needlessly_open(f, w);
    if (c->command)
        doctor_fix(w, "pass all keys in KEYS, or name the keys %s and %s", c->tagged[0], c->tagged[1]);
    else
        doctor_fix(w, "pass all keys in KEYS, or add a hash tag to the prefix (BullMQ) or namespace (Dramatiq)");
    return doctor_found(w,
                        "Scripts such as %s, which may use undeclared keys, run %s times per minute. Only one such "
                        "script runs in the cluster at a time.",
                        f->gateway.escaped_script[0] ? f->gateway.escaped_script : f->gateway.open_script,
                        doctor_count((double)f->gateway.open_runs).s);
}

static enum doctor_state missing_tags(const struct doctor_facts *f, struct doctor_words *w)
{
    const struct cross_shard_kind *c = &f->gateway.cross_shard;
    if (!c->command || (double)f->gateway.spanning * c->share < OFTEN_PER_MINUTE)
        return DOCTOR_FINE;
    doctor_fix(w, "name the keys %s and %s", c->tagged[0], c->tagged[1]);
    return doctor_found(
        w,
        "%s requests per minute span shards, which takes several round trips. %.0f%% of them are '%s' with "
        "keys such as %s and %s. A hash tag would keep these on one shard.",
        doctor_count((double)f->gateway.spanning).s, 100 * c->share, c->command, c->keys[0], c->keys[1]);
}

static enum doctor_state discovery_closed(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->discovery.closed)
        return DOCTOR_FINE;
    doctor_fix(w, "run ouro-slots status; the port opens when the node reaches a master with a gateway");
    return doctor_found(w, "The discovery port refuses connections, because %s.%s", f->discovery.closed,
                        f->discovery.bars_gateway ? " So do the gateway ports, to make Sentinel clients leave." : "");
}

static enum doctor_state discovery_differs(const struct doctor_facts *f, struct doctor_words *w)
{
    if (f->discovery.without_gateway[0]) {
        doctor_fix(w, "set gateway-port and discovery-port on %s", f->discovery.without_gateway);
        return doctor_found(w, "%s has no gateway port, so Sentinel clients find no master while it has slot 0.",
                            f->discovery.without_gateway);
    }
    if (f->discovery.other_name[0]) {
        doctor_fix(w, "set the same discovery-name on all nodes");
        return doctor_found(w, "%s has another discovery-name, so it does not know the master '%s'.",
                            f->discovery.other_name, f->options->gateway.discovery_name);
    }
    if (f->discovery.other_login[0]) {
        doctor_fix(w, "set the same discovery-password on all nodes");
        return doctor_found(w, "Only one of this node and %s has a discovery-password.", f->discovery.other_login);
    }
    if (f->discovery.without_port[0]) {
        doctor_fix(w, "set discovery-port on %s", f->discovery.without_port);
        return doctor_found(w, "%s has no discovery port, so Sentinel clients would stay there if it were isolated.",
                            f->discovery.without_port);
    }
    if (f->discovery.without_replica_port[0]) {
        doctor_fix(w, "set gateway-replica-port on %s", f->discovery.without_replica_port);
        return doctor_found(w, "%s has no replica port, so Sentinel clients cannot read from it.",
                            f->discovery.without_replica_port);
    }
    return DOCTOR_FINE;
}

static enum doctor_state discovery_full(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->discovery.is_full)
        return DOCTOR_FINE;
    doctor_fix(w, "raise maxclients and the open file limit, or find the client that leaks connections");
    return doctor_found(w, "The discovery port has reached its limit of %d connections.", f->discovery.limit);
}

const struct doctor_check doctor_gateway_checks[GATEWAY_CHECKS] = {
    { "gateway-link", DOCTOR_ERROR, link_rejected, "another node rejects this node's gateway link" },
    { "gateway-lock", DOCTOR_ERROR, old_lock, "a transaction across shards has held its locks for 5 s" },
    { "gateway-partial", DOCTOR_WARNING, partial,
      "since the last DOCTOR RESET, a request across shards may have been partly applied, or its sync was overdue" },
    { "gateway-scripts", DOCTOR_NOTE, open_scripts, "100 scripts per minute may use undeclared keys" },
    { "gateway-tags", DOCTOR_NOTE, missing_tags, "one hash tag would keep 100 requests per minute on one shard" },
    { "discovery-closed", DOCTOR_WARNING, discovery_closed, "the discovery port refuses connections" },
    { "discovery-nodes", DOCTOR_WARNING, discovery_differs,
      "another node lacks a port that Sentinel clients need, or has another name or login" },
    { "discovery-clients", DOCTOR_WARNING, discovery_full,
      "the discovery port has reached its connection limit in the last minute" },
};
