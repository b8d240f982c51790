/* Reads the metrics of each sample (see sampler.h). */
#include "server/observe/sampler_inner.h"

#include <math.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/clients/pubsub.h"
#include "server/clients/slowlog.h"
#include "server/disk/aof.h"
#include "server/disk/saving.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/io.h"
#include "server/loop/process.h"
#include "server/request/scripting.h"
#include "server/observe/doctor.h"
#include "server/observe/heavy_slots.h"
#include "server/observe/info.h"

/* The series that record a field of INFO. */
static const struct recorded_field {
    enum series series;
    info_table *table;
    const char *name;
} recorded[] = {
    { SERIES_COMMANDS, info_stats, "total_commands_processed" },
    { SERIES_ERRORS, info_stats, "total_error_replies" },
    { SERIES_NET_IN, info_stats, "total_net_input_bytes" },
    { SERIES_NET_OUT, info_stats, "total_net_output_bytes" },
    { SERIES_REPL_OUT, info_stats, "total_net_repl_output_bytes" },
    { SERIES_REPL_IN, info_stats, "total_net_repl_input_bytes" },
    { SERIES_CLIENTS_BLOCKED, info_clients, "blocked_clients" },
    { SERIES_CLIENTS_NEW, info_stats, "total_connections_received" },
    { SERIES_CLIENTS_REFUSED, info_stats, "rejected_connections" },
    { SERIES_AUTH_DENIED, info_stats, "acl_access_denied_*" },
    { SERIES_EXPIRED, info_stats, "expired_keys" },
    { SERIES_EVICTED, info_stats, "evicted_keys" },
    { SERIES_HITS, info_stats, "keyspace_hits" },
    { SERIES_MISSES, info_stats, "keyspace_misses" },
    { SERIES_CHANGES_UNSAVED, info_persistence, "rdb_changes_since_last_save" },
    { SERIES_COW_BYTES, info_persistence, "current_cow_size" },
};

static double seconds(uint64_t us)
{
    return (double)us / 1e6;
}

/* Returns true if the event loop waited for a CPU for more than 1% of the last second. */
static bool is_crowded(struct sampler *s, double wait_s)
{
    double waited = wait_s - s->wait_s;
    s->wait_s = wait_s;
    return waited > 0.01 * s->elapsed;
}

static void take_loop(struct sampler *s)
{
    struct stats *stats = node_stats(s->node);
    struct process_pulse p;
    process_pulse_get(s->files, &p);
    sample_count(s, SERIES_LOOP_BUSY, io_capacity_used_s(node_io(s->node), p.active_s));
    sample_count(s, SERIES_LOOP_WAIT, p.wait_s);
    dispatch_set_crowded(node_dispatch(s->node), is_crowded(s, p.wait_s));
    sample_value(s, SERIES_TURN_MAX, seconds(stats->worst.turn));
    sample_count(s, SERIES_MAJOR_FAULTS, (double)p.major_faults);
    sample_value(s, SERIES_MEMORY_USED, (double)mem_used());
    sample_value(s, SERIES_MEMORY_RSS, (double)p.rss);
    double of_machine = s->machine_memory > 0 ? (double)p.rss / s->machine_memory : 0;
    sample_value(s, SERIES_MEMORY_LIMIT_SHARE, s->memory_share > 0 ? s->memory_share : of_machine);
    sample_value(s, SERIES_CPU_THROTTLED, s->throttled_share);
    sample_value(s, SERIES_DISK_FREE, s->disk_free);
}

/* Returns the seconds spent so far in the running script or function, which command statistics do not include yet. */
static double script_so_far(struct node *n)
{
    const char *name;
    msec_t ms = 0;
    if (!scripting_running(node_scripting(n), SCRIPTING_SCRIPT, &name, &ms))
        (void)scripting_running(node_scripting(n), SCRIPTING_FUNCTION, &name, &ms);
    return (double)ms / 1000;
}

static void take_commands(struct sampler *s)
{
    uint64_t calls = 0, ns = 0, reads = 0, rejected = 0, scripts_ns = 0;
    for (int i = 0; i < s->commands_n; i++) {
        const struct command_stats *c = s->commands[i].stats;
        calls += c->calls;
        ns += c->nsec;
        rejected += c->rejected;
        reads += s->commands[i].reads ? c->calls : 0;
        scripts_ns += s->commands[i].scripts ? c->nsec : 0;
    }
    bool reset = (double)calls < s->command_calls;
    double new_calls = (double)calls - (reset ? 0 : s->command_calls);
    double new_ns = (double)ns - (reset ? 0 : s->command_ns);
    s->command_calls = (double)calls;
    s->command_ns = (double)ns;
    sample_count(s, SERIES_READS, (double)reads);
    sample_count(s, SERIES_REJECTED, (double)rejected);
    sample_value(s, SERIES_COMMAND_MEAN, new_calls > 0 ? new_ns / new_calls / 1e9 : 0);
    double scripts_s = (double)scripts_ns / 1e9 + script_so_far(s->node),
           new_s = scripts_s - (reset ? 0 : s->scripts_s);
    s->scripts_s = scripts_s;
    sample_value(s, SERIES_SCRIPTS_SHARE, new_s > 0 ? fmin(new_s / s->elapsed, 1) : 0);
}

struct error_counts {
    uint64_t oom, redirects, crossslot;
};

static void count_error(void *ctx, struct bytes code, uint64_t count)
{
    struct error_counts *e = ctx;
    if (bytes_is(code, "OOM"))
        e->oom += count;
    else if (bytes_is(code, "CROSSSLOT"))
        e->crossslot += count;
    else if (bytes_is(code, "MOVED") || bytes_is(code, "ASK") || bytes_is(code, "TRYAGAIN") ||
             bytes_is(code, "CLUSTERDOWN"))
        e->redirects += count;
}

static void take_requests(struct sampler *s)
{
    const struct stats *stats = node_stats(s->node);
    struct error_counts errors = { 0 };
    take_commands(s);
    s->longest = dispatch_take_longest(node_dispatch(s->node));
    sample_value(s, SERIES_COMMAND_MAX, (double)s->longest.ns / 1e9);
    sample_count(s, SERIES_SLOW_COMMANDS, (double)slowlog_noted(node_commandlog(s->node, COMMANDLOG_SLOW)));
    stats_each_error(stats, count_error, &errors);
    sample_count(s, SERIES_OOM_REFUSED, (double)errors.oom);
    sample_count(s, SERIES_REDIRECTS, (double)errors.redirects);
    sample_count(s, SERIES_CROSSSLOT, (double)errors.crossslot);
}

static void take_clients(struct sampler *s)
{
    struct node *n = s->node;
    const struct io_stats *io = io_stats(node_io(n));
    const struct clients_stats *c = clients_stats(node_clients(n));
    sample_value(s, SERIES_OUTPUT_WAITING, (double)io->out_bytes);
    sample_value(s, SERIES_CLIENTS, (double)clients_count(node_clients(n)));
    sample_count(s, SERIES_CLIENTS_KILLED, (double)(c->query_limit_closed + c->output_limit_closed + c->evicted));
    sample_value(s, SERIES_CLIENTS_MEMORY, (double)c->memory_normal);
    sample_count(s, SERIES_PUBSUB_MESSAGES, (double)pubsub_delivered(node_pubsub(n)));
}

static void take_keys(struct sampler *s)
{
    struct keyspace *ks = node_keyspace(s->node);
    const struct ks_stats *k = ks_stats(ks);
    msec_t due = ks_first_due(ks), late = ks_now(ks) - due;
    sample_value(s, SERIES_KEYS, (double)ks_keys(ks));
    sample_value(s, SERIES_KEYS_EXPIRING, (double)ks_volatile(ks));
    sample_count(s, SERIES_WRITES, (double)k->dirty);
    sample_value(s, SERIES_EXPIRY_LATE, late > 0 ? (double)late / 1000 : 0);
}

static void take_disk(struct sampler *s)
{
    struct node *n = s->node;
    const struct snapshots *images = node_snapshots(n);
    struct snapshot_progress p;
    snapshot_progress(images, &p);
    double progress = ((double)p.keys + 1) / ((double)p.keys_total + 1);
    sample_value(s, SERIES_SAVE_PROGRESS, snapshot_running(images) ? progress : 0);
    sample_value(s, SERIES_AOF_WRITE_MAX, seconds(node_stats(n)->worst.aof_write));
    sample_value(s, SERIES_AOF_FSYNC_MAX, seconds((uint64_t)aof_slowest_sync(node_aof(n))));
    sample_value(s, SERIES_AOF_UNSYNCED, (double)aof_unsynced(node_aof(n)));
}

/* Returns the seconds of writes that the backlog holds, at the rate of the last minute. */
static double backlog_window(struct sampler *s, const struct repl_view *v)
{
    enum { LONGEST_S = 86400, N = SAMPLE_OFFSETS };
    struct sample_stream *t = &s->stream;
    if (memcmp(t->replid, v->replid, sizeof(t->replid)) != 0)
        *t = (struct sample_stream){ 0 };
    memcpy(t->replid, v->replid, sizeof(t->replid));
    t->at[t->n % N] = s->at;
    t->offset[t->n++ % N] = v->offset;
    unsigned first = t->n > N ? t->n % N : 0;
    double bytes = (double)(v->offset - t->offset[first]), time = (double)(s->at - t->at[first]) / 1e6;
    if (!v->backlog)
        return 0;
    return bytes * LONGEST_S > (double)v->backlog_size * time ? (double)v->backlog_size * time / bytes : LONGEST_S;
}

static void take_replicas(struct sampler *s, const struct repl *machine, msec_t now, int n)
{
    msec_t lag = 0;
    uint64_t behind = 0;
    for (int i = 0; i < n; i++) {
        struct repl_replica_view r;
        repl_replica_at(machine, i, now, &r);
        lag = r.lag_ms > lag ? r.lag_ms : lag;
        behind = r.lag_bytes > behind ? r.lag_bytes : behind;
    }
    sample_value(s, SERIES_REPLICAS, n);
    sample_value(s, SERIES_REPLICA_LAG_MAX, (double)lag / 1000);
    sample_value(s, SERIES_REPLICA_BEHIND_MAX, (double)behind);
}

static void take_replication(struct sampler *s)
{
    const struct replication *rep = node_replication(s->node);
    msec_t now = replication_now(rep);
    struct repl_view v;
    repl_view(replication_machine(rep), now, &v);
    take_replicas(s, replication_machine(rep), now, v.replicas);
    sample_value(s, SERIES_DATA_AGE, !v.replica ? 0 : v.staleness_ms < 0 ? -1 : (double)v.staleness_ms / 1000);
    sample_value(s, SERIES_MASTER_LINK, v.replica && v.link == REPL_LINK_CONNECTED);
    if (memcmp(s->stream.replid, v.replid, sizeof(s->stream.replid)) != 0)
        s->total[SERIES_STREAM] = (double)v.offset; /* offsets of a different stream are not comparable */
    sample_count(s, SERIES_STREAM, (double)v.offset);
    sample_value(s, SERIES_BACKLOG_WINDOW, backlog_window(s, &v));
    sample_value(s, SERIES_SPILLED, (double)v.spilled);
}

static void take_cluster(struct sampler *s)
{
    struct cluster_pulse p;
    if (!node_cluster(s->node))
        return;
    cluster_pulse(cluster_driver_machine(node_cluster(s->node)), &p);
    sample_value(s, SERIES_SLOTS_OWNED, p.slots);
    sample_value(s, SERIES_SLOTS_MOVING, p.moving);
    sample_value(s, SERIES_NODES_DOWN, p.down);
    sample_count(s, SERIES_BUS_MESSAGES, (double)p.messages);
    int slot;
    sample_value(s, SERIES_SLOT_HEAVIEST, heavy_slots_share(node_heavy_slots(s->node), SLOT_CPU_NS, &slot));
}

void sample_parts(struct sampler *s)
{
    for (const struct recorded_field *f = recorded; f < recorded + sizeof(recorded) / sizeof(*f); f++) {
        bool is_rate = series_info[f->series].kind == SERIES_KIND_RATE;
        (is_rate ? sample_count : sample_value)(s, f->series, info_value(s->node, f->table, f->name));
    }
    take_loop(s);
    take_requests(s);
    take_clients(s);
    take_keys(s);
    take_disk(s);
    take_replication(s);
    take_cluster(s);
    sample_value(s, SERIES_FINDINGS, doctor_findings(node_doctor(s->node)));
    s->worst = node_stats(s->node)->worst;
    node_stats(s->node)->worst = (struct stats_worst){ 0 };
}
