/* INFO replication: Redis' fields in Redis' order. Clients compare the value of slaveN as a whole, so the age of each
 * replica's data has lines of its own. Ours are replicaN_lag_ms, replicaN_lag_bytes and slave_lag_ms;
 * slave_failed_commands and slave_last_failed_command when the data differ from the master's; repl_halt when it is not
 * copied now, or will be copied as a whole, because of a command or a format that is unknown here;
 * replicas_gone while some are missed; repl_spilled_bytes and repl_spill_error when slow replicas are (or cannot be)
 * fed from the spill file, and repl_guard with repl_guard_ends_in_seconds while data are kept, or nothing is served,
 * because a master restarted with less. */
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "replication/strong.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/observe/info.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/observe/doctor.h"

static msec_t seconds_of(msec_t ms)
{
    return ms < 0 ? -1 : ms / 1000;
}

/* As Redis has it: -1 while the size is not known yet, 0 when an end mark takes its place. */
static void info_sync(const struct repl_view *v, struct buf *b)
{
    long long total = v->sync_total, read = (long long)v->sync_read;
    info_line(b, "master_sync_total_bytes", "%lld", total);
    info_line(b, "master_sync_read_bytes", "%lld", read);
    info_line(b, "master_sync_left_bytes", "%lld", total - read);
    info_line(b, "master_sync_perc", "%.2f", total ? (double)read / (double)total * 100 : 0);
    info_line(b, "master_sync_last_io_seconds_ago", "%lld", (long long)seconds_of(v->sync_last_io_ms));
}

static void info_replica(const struct repl *machine, const struct repl_view *v, const struct replication_config *c,
                         struct buf *b)
{
    bool up = v->link == REPL_LINK_CONNECTED;
    info_line(b, "master_host", "%s", v->master_host);
    info_line(b, "master_port", "%d", v->master_port);
    info_line(b, "master_link_status", "%s", up ? "up" : "down");
    info_line(b, "master_last_io_seconds_ago", "%lld", up ? (long long)seconds_of(v->last_stream_ms) : -1LL);
    info_u64(b, "master_sync_in_progress", v->sync_in_progress);
    info_line(b, "slave_read_repl_offset", "%lld", (long long)v->read_offset);
    info_line(b, "slave_repl_offset", "%lld", (long long)v->offset);
    if (v->sync_in_progress)
        info_sync(v, b);
    if (!up)
        info_line(b, "master_link_down_since_seconds", "%lld", (long long)seconds_of(v->down_ms));
    /* Sentinel chooses the smallest, and never 0: who lacks a command of the master is the last choice. */
    int priority = repl_strong_may_promote(machine) ? c->replica_priority : 0;
    info_line(b, "slave_priority", "%d", v->unequal && priority ? INT_MAX : priority);
    info_u64(b, "slave_read_only", c->replica_read_only);
    info_u64(b, "replica_announced", c->replica_announced);
}

static void info_replicas(const struct repl *machine, const struct repl_view *v, msec_t now, struct buf *b)
{
    static const char *const states[] = { "wait_bgsave", "send_bulk", "online" };
    for (int i = 0; i < v->replicas; i++) {
        struct repl_replica_view r;
        repl_replica_at(machine, i, now, &r);
        buf_printf(b, "slave%d:ip=%s,port=%d,state=%s,offset=%lld,lag=%lld\r\n", i, r.ip, r.port, states[r.state],
                   (long long)r.ack_offset, (long long)seconds_of(r.ack_age_ms));
    }
}

static void info_ages(const struct repl *machine, const struct repl_view *v, msec_t now, struct buf *b)
{
    for (int i = 0; i < v->replicas; i++) {
        struct repl_replica_view r;
        repl_replica_at(machine, i, now, &r);
        buf_printf(b, "replica%d_lag_ms:%lld\r\nreplica%d_lag_bytes:%llu\r\n", i, (long long)r.lag_ms, i,
                   (unsigned long long)r.lag_bytes);
    }
}

/* Why a node does not do what its role says, and until when (replication/guard.c, cluster/data.c). */
static void info_guards(struct node *n, const struct repl *machine, const struct repl_view *v, struct buf *b)
{
    const struct cluster *cluster = node_cluster(n) ? cluster_driver_machine(node_cluster(n)) : NULL;
    if (v->guard_text) {
        info_line(b, "repl_guard", "%s", v->guard_text);
        if (v->guard_left_ms >= 0)
            info_line(b, "repl_guard_ends_in_seconds", "%lld", (long long)(v->guard_left_ms + 999) / 1000);
        info_line(b, "repl_guard_failover", "%s", repl_wants_failover(machine) ? "yes" : "no");
    } else if (cluster ? cluster_awaits_data(cluster) : repl_is_held(machine)) {
        info_line(b, "repl_guard", "this master has just started and is checking whether its replicas have newer data");
    }
}

static void info_witness_nodes(const struct cluster *c, struct buf *b)
{
    uint64_t prefixes[CLUSTER_WITNESSES];
    char list[CLUSTER_WITNESSES * 17 + 1] = "";
    for (int i = 0, count = cluster_witnesses(c, cluster_myself(c), prefixes); i < count; i++) {
        size_t at = strlen(list);
        snprintf(list + at, sizeof(list) - at, "%s%016llx", i ? "," : "", (unsigned long long)prefixes[i]);
    }
    info_line(b, "strong_witness_nodes", "%s", list);
}

static void info_strong(struct node *n, const struct repl *machine, msec_t now, struct buf *b)
{
    struct strong_view v;
    repl_strong_view(machine, now, &v);
    info_line(b, "strong_state", "%s", strong_state_name(v.state));
    if (v.state == STRONG_OFF)
        return;
    info_u64(b, "strong_serving", !repl_strong_refusal(machine));
    info_line(b, "strong_shard", "%016llx", (unsigned long long)v.shard);
    info_u64(b, "strong_roster", v.membership);
    info_line(b, "strong_members", "%d", v.members);
    info_line(b, "strong_witnesses", "%d/%d", v.witnesses_heard, v.witnesses);
    if (node_cluster(n))
        info_witness_nodes(cluster_driver_machine(node_cluster(n)), b);
    info_line(b, "strong_commit_offset", "%lld", (long long)v.commit);
    info_line(b, "strong_lease_ms", "%lld", (long long)v.lease_ms);
    info_line(b, "strong_timeout_ms", "%lld", (long long)v.timeout_ms);
    info_u64(b, "strong_drops", v.drops);
    if (v.reason)
        info_line(b, "strong_reason", "%s", v.reason);
    struct io_fence_stats held = io_fence_stats(node_io(n));
    info_u64(b, "strong_held_clients", held.conns);
    info_u64(b, "strong_held_bytes", held.bytes);
    info_u64(b, "strong_closed_clients", held.aborted);
}

static void info_gone(struct node *n, struct buf *b)
{
    struct buf gone = BUF_INIT(BUF_UNLIMITED);
    doctor_write_gone(node_doctor(n), &gone);
    if (gone.n)
        info_line(b, "replicas_gone", "%s", buf_cstr(&gone));
    buf_done(&gone);
}

void info_replication(struct node *n, struct buf *b)
{
    static const char *const failover[] = { "no-failover", "waiting-for-sync", "failover-in-progress" };
    struct replication *rep = node_replication(n);
    const struct repl *machine = replication_machine(rep);
    const struct replication_config *c = &node_options(n)->replication;
    msec_t now = replication_now(rep);
    struct repl_view v;
    repl_view(machine, now, &v);
    info_line(b, "role", "%s", v.replica ? "slave" : "master");
    if (v.replica)
        info_replica(machine, &v, c, b);
    info_line(b, "connected_slaves", "%d", v.replicas);
    if (c->min_replicas_to_write)
        info_line(b, "min_slaves_good_slaves", "%d", repl_good_replicas(machine, now));
    info_replicas(machine, &v, now, b);
    info_line(b, "master_failover_state", "%s", failover[v.failover]);
    info_line(b, "master_replid", "%s", v.replid);
    info_line(b, "master_replid2", "%s", v.replid2);
    info_line(b, "master_repl_offset", "%lld", (long long)v.offset);
    info_line(b, "second_repl_offset", "%lld", (long long)v.second_offset);
    info_u64(b, "repl_backlog_active", v.backlog);
    info_u64(b, "repl_backlog_size", v.backlog_size);
    info_line(b, "repl_backlog_first_byte_offset", "%lld", (long long)v.backlog_first);
    info_line(b, "repl_backlog_histlen", "%lld", (long long)v.backlog_histlen);
    info_line(b, "repl_history_origin", "%lld", (long long)v.origin);
    info_ages(machine, &v, now, b);
    info_gone(n, b);
    if (v.replica)
        info_line(b, "slave_lag_ms", "%lld", (long long)v.staleness_ms);
    const char *last;
    uint64_t failures = replication_failed_commands(rep, &last);
    if (v.replica && failures) {
        info_u64(b, "slave_failed_commands", failures);
        info_line(b, "slave_last_failed_command", "%s", last);
    }
    if (v.replica && v.unequal && !failures && !v.halt_text && !v.omit_text)
        info_line(b, "repl_omitted", "before the restart");
    if (v.replica && v.forced_syncs)
        info_u64(b, "slave_forced_syncs", v.forced_syncs);
    if (v.replica && v.halt_text)
        info_line(b, "repl_halt", "%s", v.halt_text);
    if (v.replica && v.halt_left_ms && v.halt_left_ms != REPL_NEVER)
        info_line(b, "repl_halt_ends_in_seconds", "%lld", (long long)(v.halt_left_ms + 999) / 1000);
    if (v.replica && v.omit_text) {
        const char *names = replication_failed_names(rep);
        info_line(b, "repl_omitted", "%s", names[0] ? names : "before the restart");
        info_line(b, "repl_omitted_reason", "%s", v.omit_text);
        info_line(b, "repl_omitted_copy_in_seconds", "%lld", (long long)(v.omit_left_ms + 999) / 1000);
    }
    info_strong(n, machine, now, b);
    info_guards(n, machine, &v, b);
    if (v.observers)
        info_line(b, "connected_observers", "%d", v.observers);
    if (v.spill_failure)
        info_line(b, "repl_spill_error", "%s", v.spill_failure);
    if (v.spilled)
        info_u64(b, "repl_spilled_bytes", v.spilled);
}
