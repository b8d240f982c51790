/* Checks of DOCTOR: the cluster. */
#include "server/observe/doctor_facts.h"

#include <ctype.h>
#include <math.h>

#include "cluster/cluster.h"
#include "common/protocol.h"
#include "server/base/options.h"

static const char no_loads[] = "a master has not reported its load: it is not an Ouro node, or has just joined";

static void suggest_cluster_fix(const struct doctor_facts *f, struct doctor_words *w)
{
    doctor_fix(w, "ouro-slots fix %s%s", doctor_quote(f->myself, "HOST:PORT").s, doctor_tool_options(f->options).s);
}

static enum doctor_state cluster_down(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || f->health.state == HEALTH_OK || (f->health.state != HEALTH_DOWN && !f->health.refuses))
        return DOCTOR_FINE;
    const char *say = f->health.reason.say;
    doctor_fix(w, "%s", f->health.reason.fix);
    return doctor_found(w, "%s: %c%s", f->health.refuses ? "Clients get CLUSTERDOWN" : "Commands on some keys fail",
                        tolower((unsigned char)say[0]), say + 1);
}

static enum doctor_state one_is_enough(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { DAY_S = 24 * 3600 };
    if (!f->cluster || f->masters < 2)
        return DOCTOR_FINE;
    if (!f->load_known)
        return doctor_unknown(w, no_loads);
    if (f->calm_s < DAY_S)
        return DOCTOR_FINE;
    double times = fmin(1 / fmax(f->all_busy, 0.001), (double)f->memory_total / fmax(f->all_memory, 1));
    doctor_fix(w, "no action is required; CLUSTER LOAD shows the total");
    return doctor_found(w,
                        "A single node with replicas could handle %.0f times this load. The cluster costs you %d "
                        "processes and restricts multi-key commands.",
                        fmin(times, 1000), f->cluster_nodes);
}

static enum doctor_state heavy_slot(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || f->masters < 2)
        return DOCTOR_FINE;
    if (!f->load_known)
        return doctor_unknown(w, no_loads);
    if (f->heavy.slot < 0 || f->heavy.share * f->masters <= 1 || f->all_busy < 0.1)
        return DOCTOR_FINE;
    doctor_fix(w, "ouro-slots analyze %s --by cpu --slot %d%s", doctor_quote(f->myself, "HOST:PORT").s, f->heavy.slot,
               doctor_tool_options(f->options).s);
    return doctor_found(w,
                        "Slot %d alone causes %.0f%% of the load, so more masters will not help. Split its hash tag, "
                        "which this command identifies.",
                        f->heavy.slot, 100 * f->heavy.share);
}

static enum doctor_state uneven(const struct doctor_facts *f, struct doctor_words *w)
{
    const double most = 1.3, idle = 0.05, small = 100.0 * 1024 * 1024;
    if (!f->cluster || f->masters < 2 || f->replica)
        return DOCTOR_FINE;
    if (!f->load_known)
        return doctor_unknown(w, no_loads);
    double busy = f->all_busy / f->masters, memory = f->all_memory / f->masters;
    bool by_cpu = busy > idle && f->own_busy > most * busy, by_memory = memory > small && f->own_memory > most * memory;
    if (!by_cpu && !by_memory)
        return DOCTOR_FINE;
    doctor_fix(w, "ouro-slots plan %s --by %s%s", doctor_quote(f->myself, "HOST:PORT").s, by_cpu ? "cpu" : "memory",
               doctor_tool_options(f->options).s);
    return doctor_found(w, "This node has %.1f times its share of the %s.",
                        by_cpu ? f->own_busy / busy : f->own_memory / memory, by_cpu ? "load" : "data");
}

static enum doctor_state no_replica(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || f->alone.slots == 0)
        return DOCTOR_FINE;
    if (f->alone.spare_port)
        doctor_fix(w, "redis-cli%s -h %s -p %d CLUSTER REPLICATE %s", doctor_tool_options(f->options).s,
                   doctor_quote(f->alone.spare_host, "HOST").s, f->alone.spare_port, f->alone.id);
    else
        doctor_fix(w, "add a node to the cluster, then run CLUSTER REPLICATE %s on it", f->alone.id);
    return doctor_found(w, "If %s fails, %u slots become unavailable: unlike other masters, it has no replica.",
                        f->alone.name, f->alone.slots);
}

static enum doctor_state same_host(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || f->same_host.slots == 0)
        return DOCTOR_FINE;
    if (!f->same_host.elsewhere)
        return doctor_unknown(w, "all nodes have one address");
    doctor_fix(w, "use CLUSTER REPLICATE to put each replica on a different host from its master");
    return doctor_found(w, "If %s fails, %u slots become unavailable: a master and all its replicas run there.",
                        f->same_host.host, f->same_host.slots);
}

static enum doctor_state placement(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->placement.risk[0])
        return DOCTOR_FINE;
    if (f->placement.loses_shard && !f->placement.handover_helps && f->same_host.slots && f->same_host.elsewhere)
        return DOCTOR_FINE; /* same-host reports it. */
    doctor_fix(w, "%s", f->placement.fix);
    return doctor_found(w, "%s.", f->placement.risk);
}

static enum doctor_state few_shards(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->placement.voters_fix[0])
        return DOCTOR_FINE;
    doctor_fix(w, "%s", f->placement.voters_fix);
    return doctor_found(w, "The " PLACEMENT_FEW_SHARDS ".");
}

static enum doctor_state no_ownership_map(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->map_is_blocked)
        return DOCTOR_FINE;
    doctor_fix(w, "run Ouro with cluster-ownership-map yes on every node");
    return doctor_found(w, "The cluster has no ownership map, because a node does not support it. Failovers and slot "
                           "migrations have only the guarantees of Redis and Valkey.");
}

static enum doctor_state slot_stuck(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { LONG_S = 600 };
    if (!f->cluster || f->stuck.slot < 0 || f->stuck.still < LONG_S)
        return DOCTOR_FINE;
    suggest_cluster_fix(f, w); /* SETSLOT STABLE on one side alone would send clients back and forth */
    return doctor_found(w,
                        "The migration of slot %d has been stuck for %s: it is %s %s, and no keys move. Multi-key "
                        "commands on it fail with TRYAGAIN.",
                        f->stuck.slot, doctor_time(f->stuck.still).s,
                        f->stuck.importing ? "importing from" : "migrating to", f->stuck.peer);
}

static enum doctor_state bus_closed(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->bus.name[0])
        return DOCTOR_FINE;
    if (f->old_node[0])
        return DOCTOR_FINE; /* All old nodes seem unreachable, and old-release names only one of them. */
    if (strcmp(f->bus.name, f->copied_node) == 0)
        return DOCTOR_FINE; /* copied-node reports it. */
    doctor_fix(w, "open port %d between the nodes, or set cluster-announce-bus-port", f->bus.port);
    return doctor_found(w, "Node %s is unreachable on cluster bus port %d, so it cannot join or is marked as failed.",
                        f->bus.name, f->bus.port);
}

static enum doctor_state old_release(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->old_node[0])
        return DOCTOR_FINE;
    doctor_fix(w, PROTOCOL_REMEDY);
    return doctor_found(w, "Node %s " PROTOCOL_TOO_OLD ", so this node refuses it and treats it as unreachable.",
                        f->old_node);
}

static enum doctor_state copied_node(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->copied_node[0])
        return DOCTOR_FINE;
    doctor_fix(w, "stop it or empty its directory before you restart any other node");
    return doctor_found(w, "Node %s seems to be a copy that was taken over, so this node refuses it.", f->copied_node);
}

static enum doctor_state duplicate_id(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->twins.used[0])
        return DOCTOR_FINE;
    doctor_fix(w, "stop the one that is a copy; if that is the first, then restart the second");
    return doctor_found(w,
                        "%s and %s have the same node ID. The cluster uses the first, and switches to the second only "
                        "if that restarts while the first is down.",
                        f->twins.used, f->twins.ignored);
}

static enum doctor_state announce(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->announce.told[0])
        return DOCTOR_FINE;
    bool by_name = f->options->cluster.preferred_endpoint_type == CLUSTER_ENDPOINT_HOSTNAME;
    const char *directive = by_name ? "cluster-announce-hostname" : "cluster-announce-ip";
    if (f->announce.used[0])
        doctor_fix(w, "CONFIG SET %s %s", directive, f->announce.used);
    else
        doctor_fix(w, "set %s to the address that clients use", directive);
    return doctor_found(w, "Clients are redirected to %s, which %s cannot reach.", f->announce.told,
                        f->announce.client);
}

static enum doctor_state crossslot(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster)
        return DOCTOR_FINE;
    if (f->ten.minutes < 10)
        return doctor_too_early(w, "the history covers less than 10 minutes");
    double errors = (double)f->ten.mean[SERIES_CROSSSLOT], commands = (double)f->ten.mean[SERIES_COMMANDS];
    if (errors <= 0.001 * (commands + errors))
        return DOCTOR_FINE;
    doctor_fix(w, "run CLUSTER EXPLAIN followed by one of the failing commands");
    return doctor_found(w,
                        "%s requests per hour fail with CROSSSLOT because their keys are in different slots. A shared "
                        "hash tag keeps keys in one slot.",
                        doctor_count(errors * 3600).s);
}

static enum doctor_state node_login(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->login.failure)
        return DOCTOR_FINE;
    doctor_fix(w, "on all nodes, set cluster-secret, or correct masteruser and masterauth");
    return doctor_found(w,
                        "The nodes log in to each other as the user %s, but %s. Open links may still work, but after "
                        "a failover or restart, replicas cannot sync or gateways cannot forward requests.",
                        f->login.user, f->login.failure);
}

static enum doctor_state users_differ(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->users_differ)
        return DOCTOR_FINE;
    doctor_fix(w, "ouro-slots acl %s%s", doctor_quote(f->myself, "HOST:PORT").s, doctor_tool_options(f->options).s);
    return doctor_found(w, "This node's ACL users differ from those of other nodes, so it may admit a deleted user or "
                           "reject a new one. This command shows the differences.");
}

static struct doctor_text limit_text(uint64_t bytes)
{
    return bytes ? doctor_size((double)bytes) : (struct doctor_text){ "unlimited" };
}

static enum doctor_state limits_differ(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->cluster || !f->other_limit.name[0])
        return DOCTOR_FINE;
    doctor_fix(w, "ouro-slots config %s set maxmemory SIZE%s", doctor_quote(f->myself, "HOST:PORT").s,
               doctor_tool_options(f->options).s);
    return doctor_found(w,
                        "maxmemory is %s on this node, but %s on %s. A failover or slot migration can therefore "
                        "change how much data fits.",
                        limit_text(f->options->keyspace.maxmemory).s, limit_text(f->other_limit.bytes).s,
                        f->other_limit.name);
}

const struct doctor_check doctor_cluster_checks[CLUSTER_CHECKS] = {
    { "cluster-down", DOCTOR_ERROR, cluster_down,
      "cluster_state is fail, or the master of a slot is missing, unreachable, loading or stopped" },
    { "one-is-enough", DOCTOR_NOTE, one_is_enough,
      "all masters together have used less than half a CPU and half of one host's memory for 24 h" },
    { "heavy-slot", DOCTOR_WARNING, heavy_slot,
      "one slot causes more than a master's share of the load, at 10% CPU utilization or more" },
    { "uneven", DOCTOR_NOTE, uneven,
      "this master has over 1.3 times the mean CPU utilization (from 5%) or memory (from 100 MB)" },
    { "no-replica", DOCTOR_WARNING, no_replica, "a master with slots has no replica, while other masters have one" },
    { "same-host", DOCTOR_WARNING, same_host, "a master and all its replicas have the same IP address" },
    { "placement", DOCTOR_WARNING, placement,
      "the cluster spans several hosts or zones, but the loss of one of them would stop reads or writes" },
    { "few-shards", DOCTOR_WARNING, few_shards,
      "the cluster has replicas, but fewer than three voters, so it cannot elect one" },
    { "no-map", DOCTOR_WARNING, no_ownership_map, "a node lacks support for the ownership map or has it turned off" },
    { "slot-stuck", DOCTOR_ERROR, slot_stuck, "a slot has been migrating or importing for 10 min, and no keys move" },
    { "bus-closed", DOCTOR_ERROR, bus_closed,
      "a running or newly introduced node does not respond on its cluster bus port" },
    { "old-release", DOCTOR_ERROR, old_release, "another node runs a release before Ouro 0.6.0" },
    { "copied-node", DOCTOR_ERROR, copied_node, "a copy of a node was taken over, and tries to join the cluster" },
    { "duplicate-id", DOCTOR_ERROR, duplicate_id,
      "two running processes have the same node ID, because nodes.conf was copied" },
    { "announce", DOCTOR_ERROR, announce, "clients are redirected to an address that they cannot reach" },
    { "crossslot", DOCTOR_NOTE, crossslot, "more than 1 in 1,000 commands fails with CROSSSLOT" },
    { "node-login", DOCTOR_ERROR, node_login,
      "the node has no cluster secret, and its masteruser and masterauth would fail after a failover" },
    { "users-differ", DOCTOR_WARNING, users_differ,
      "the node's ACL users differ from those of most nodes, other than in their passwords" },
    { "limits-differ", DOCTOR_WARNING, limits_differ, "another node's maxmemory differs by more than 10%" },
};
