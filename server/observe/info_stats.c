/* The statistics of the INFO sections Stats, Commandstats, Errorstats, Latencystats and Debug; CONFIG RESETSTAT. */
#include "common/histogram.h"
#include "common/stat_rows.h"
#include "server/clients/acl.h"
#include "server/clients/clients.h"
#include "server/memory/defrag.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/migration/migrations.h"
#include "server/observe/info.h"
#include "server/base/latency.h"
#include "server/drivers/migration/migrate.h"
#include "server/base/parts.h"
#include "server/persist/rdb_load.h"
#include "server/clients/pubsub.h"
#include "server/disk/saving.h"
#include "server/base/stats.h"
#include "server/clients/tracking.h"
#include "server/observe/served_clients.h"

/* Each key is one allocation, so the figures of keys and of allocations are the same. */
static void info_defrag(struct node *n, struct stat_out *out)
{
    const struct ks_stats *k = ks_stats(node_keyspace(n));
    struct defrag_figures f = defrag_figures(node_defrag(n), io_now_monotonic(node_io(n)));
    GAUGE("active_defrag_hits", NUM, SUM, "redis_defrag_hits", "Allocations moved by active defragmentation",
          k->defrag_hits);
    GAUGE("active_defrag_misses", NUM, SUM, "redis_defrag_misses", "Allocations skipped by active defragmentation",
          k->defrag_misses);
    GAUGE("active_defrag_key_hits", NUM, SUM, "redis_defrag_key_hits", "Keys moved by active defragmentation",
          k->defrag_key_hits);
    GAUGE("active_defrag_key_misses", NUM, SUM, "redis_defrag_key_misses", "Keys skipped by active defragmentation",
          k->defrag_key_misses);
    FIELD("total_active_defrag_time", MSEC, SUM, "Time spent defragmenting", f.total_ms);
    FIELD("current_active_defrag_time", MSEC, MAX, "Duration of the current run", f.current_ms);
}

static void info_keyspace_stats(struct node *n, struct stat_out *out)
{
    const struct ks_stats *k = ks_stats(node_keyspace(n));
    COUNTER("expired_keys", NUM, SUM, "redis_*_total", "Keys expired", k->expired);
    GAUGE("expired_stale_perc", NUM, MEAN, "redis_expired_stale_percentage",
          "Estimated percentage of keys that have expired but are not yet deleted",
          (double)k->expired_stale_perc_x100 / 100);
    COUNTER("expired_time_cap_reached_count", NUM, SUM, "redis_expired_time_cap_reached_total",
            "Expiry cycles that reached their time limit", k->expired_time_cap_reached);
    COUNTER("expire_cycle_cpu_milliseconds", MSEC, SUM, "redis_expire_cycle_cpu_time_ms_total",
            "Time spent in expiry cycles", k->expire_cycle_cpu_us / 1000);
    COUNTER("evicted_keys", NUM, SUM, "redis_*_total", "Keys evicted by maxmemory", k->evicted);
    COUNTER("evicted_clients", NUM, SUM, "redis_*_total", "Clients evicted to free memory",
            clients_stats(node_clients(n))->evicted);
    const struct stats *s = node_stats(n);
    usec_t current = s->over_memory_since ? clock_monotonic_us() - s->over_memory_since : 0;
    COUNTER("total_eviction_exceeded_time", MSEC, SUM, "redis_eviction_exceeded_time_ms_total",
            "Milliseconds spent above maxmemory", (s->over_memory_us + current) / 1000);
    GAUGE("current_eviction_exceeded_time", MSEC, MAX, "redis_*_ms",
          "Milliseconds since memory usage exceeded maxmemory; 0 if it is below", current / 1000);
    COUNTER("keyspace_hits", NUM, SUM, "redis_*_total", "Successful key lookups", k->hits);
    COUNTER("keyspace_misses", NUM, SUM, "redis_*_total", "Failed key lookups", k->misses);
    FIELD("evicted_scripts", NUM, SUM, "Scripts from EVAL that were evicted", s->evicted_scripts);
    COUNTER("expired_subkeys", NUM, SUM, "redis_*_total", "Expired hash fields", k->expired_fields);
    COUNTER("expired_fields", NUM, SUM, "redis_*_total", "Valkey's name for redis_expired_subkeys_total",
            k->expired_fields);
    FIELD("keys_with_volatile_items", NUM, SUM,
          "Hashes that have or had field TTLs. Redis and Valkey report this per database.",
          ks_timed_hashes(node_keyspace(n)));
}

static uint64_t all_commands_us(void)
{
    uint64_t ns = 0;
    for (int i = 0; i < command_ids(); i++)
        ns += command_by_id(i)->stats->nsec;
    return ns / 1000;
}

static void info_turns(const struct stats *s, struct stat_out *out)
{
    uint64_t turns = recent_per_second(&s->rates, RATE_TURNS);
    COUNTER("eventloop_cycles", NUM, SUM, "redis_*_total", "Event loop iterations", s->turns);
    COUNTER("eventloop_duration_sum", USEC, SUM, "redis_*_usec_total", "Microseconds spent in the event loop",
            s->turn_us_sum);
    COUNTER("eventloop_duration_cmd_sum", USEC, SUM, "redis_*_usec_total", "Microseconds spent executing commands",
            all_commands_us());
    GAUGE("instantaneous_eventloop_cycles_per_sec", NUM, SUM, "redis_*", "Recent event loop iterations per second",
          turns);
    GAUGE("instantaneous_eventloop_duration_usec", USEC, MAX, "redis_*", "Recent duration of an event loop iteration",
          turns ? recent_per_second(&s->rates, RATE_TURN_US) / turns : 0);
}

void info_stats(struct node *n, struct stat_out *out)
{
    const struct stats *s = node_stats(n);
    const struct io_stats *io = io_stats(node_io(n));
    const struct clients_stats *cs = clients_stats(node_clients(n));
    if (out->to == STAT_TO_INFO) /* The gateway that has asked reads them next. */
        served_clients_publish(n);
    COUNTER("total_connections_received", NUM, SUM, "redis_connections_received_total", "Connections accepted",
            cs->total);
    COUNTER("total_commands_processed", NUM, SUM, "redis_commands_processed_total", "Commands processed", s->commands);
    FIELD("instantaneous_ops_per_sec", NUM, SUM, "Recent commands per second",
          recent_per_second(&s->rates, RATE_COMMANDS));
    COUNTER("total_net_input_bytes", BYTES, SUM, "redis_net_input_bytes_total", "Bytes received",
            io->bytes_in - s->base_bytes_in);
    COUNTER("total_net_output_bytes", BYTES, SUM, "redis_net_output_bytes_total", "Bytes sent",
            io->bytes_out - s->base_bytes_out);
    const struct replication *rep = node_replication(n);
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    COUNTER("total_net_repl_input_bytes", BYTES, SUM, "redis_net_repl_input_bytes_total", "Replication bytes received",
            v.input_bytes - s->base_repl.input);
    COUNTER("total_net_repl_output_bytes", BYTES, SUM, "redis_net_repl_output_bytes_total", "Replication bytes sent",
            v.output_bytes - s->base_repl.output);
    FIELD("total_net_cluster_slot_import_bytes", BYTES, SUM, "Bytes received by atomic slot migrations",
          slot_jobs_figures(n).imported);
    FIELD("total_net_cluster_slot_export_bytes", BYTES, SUM, "Bytes sent by atomic slot migrations",
          slot_jobs_figures(n).exported);
    FIELD("instantaneous_input_kbps", NUM, SUM, "Recent input in KiB/s",
          (double)recent_per_second(&s->rates, RATE_BYTES_IN) / 1024);
    FIELD("instantaneous_output_kbps", NUM, SUM, "Recent output in KiB/s",
          (double)recent_per_second(&s->rates, RATE_BYTES_OUT) / 1024);
    FIELD("instantaneous_input_repl_kbps", NUM, SUM, "Replication input",
          (double)recent_per_second(&s->rates, RATE_REPL_IN) / 1024);
    FIELD("instantaneous_output_repl_kbps", NUM, SUM, "Replication output",
          (double)recent_per_second(&s->rates, RATE_REPL_OUT) / 1024);
    COUNTER("rejected_connections", NUM, SUM, "redis_*_total", "Connections rejected because of maxclients",
            cs->rejected);
    GAUGE("sync_full", NUM, SUM, "redis_replica_resyncs_full", "Full resyncs served", v.sync_full - s->base_repl.full);
    GAUGE("sync_partial_ok", NUM, SUM, "redis_replica_partial_resync_accepted", "Partial resyncs accepted",
          v.sync_partial_ok - s->base_repl.partial_ok);
    GAUGE("sync_partial_err", NUM, SUM, "redis_replica_partial_resync_denied", "Partial resyncs denied",
          v.sync_partial_err - s->base_repl.partial_err);
    info_keyspace_stats(n, out);
    GAUGE("pubsub_channels", NUM, SUM, "redis_*", "Channels with subscribers",
          pubsub_count(node_pubsub(n), PUBSUB_CHANNEL));
    GAUGE("pubsub_patterns", NUM, SUM, "redis_*", "Patterns with subscribers",
          pubsub_count(node_pubsub(n), PUBSUB_PATTERN));
    GAUGE("pubsubshard_channels", NUM, SUM, "redis_*", "Shard channels with subscribers",
          pubsub_count(node_pubsub(n), PUBSUB_SHARD));
    const struct snapshot_figures *images = snapshot_figures(node_snapshots(n));
    GAUGE("latest_fork_usec", USEC, MAX, "redis_latest_fork_seconds", "Duration of the latest fork", images->fork_us);
    FIELD("total_forks", NUM, SUM, "Forks since startup", images->forks);
    GAUGE("migrate_cached_sockets", NUM, SUM, "redis_*_total", "Open MIGRATE sockets",
          migrations_sockets(node_migrations(n)));
    GAUGE("slave_expires_tracked_keys", NUM, SUM, "redis_*", "Keys with TTL written on a writable replica",
          ks_own_keys(node_keyspace(n)));
    info_defrag(n, out);
    GAUGE("tracking_total_keys", NUM, SUM, "redis_*", "Keys in the tracking table", tracking_keys(node_tracking(n)));
    GAUGE("tracking_total_items", NUM, SUM, "redis_*", "Key-client pairs in the tracking table",
          tracking_items(node_tracking(n)));
    GAUGE("tracking_total_prefixes", NUM, MAX, "redis_*", "Prefixes tracked in broadcast mode",
          tracking_prefixes(node_tracking(n)));
    COUNTER("unexpected_error_replies", NUM, SUM, "redis_*", "Errors in replication or AOF loading",
            s->unexpected_errors);
    COUNTER("total_error_replies", NUM, SUM, "redis_*", "Error replies sent", s->errors);
    COUNTER("dump_payload_sanitizations", NUM, SUM, "redis_*", "Deep validations of serialized payloads", rdb_checks());
    COUNTER("total_reads_processed", NUM, SUM, "redis_*", "Read events", io->read_events - s->base_reads);
    COUNTER("total_writes_processed", NUM, SUM, "redis_*", "Write events", io->write_events - s->base_writes);
    COUNTER("io_threaded_reads_processed", NUM, SUM, "redis_*", "Read events that I/O threads handled",
            io->threaded_reads - s->base_threaded_reads);
    COUNTER("io_threaded_writes_processed", NUM, SUM, "redis_*", "Write events that I/O threads handled",
            io->threaded_writes - s->base_threaded_writes);
    COUNTER("reply_buffer_shrinks", NUM, SUM, "redis_*_total", "Reply buffer shrinks",
            io->reply_shrinks - s->base_shrinks);
    COUNTER("reply_buffer_expands", NUM, SUM, "redis_*_total", "Reply buffer expansions",
            io->reply_expands - s->base_expands);
    info_turns(s, out);
    COUNTER("acl_access_denied_auth", NUM, SUM, "redis_*_total", "Failed authentications", s->denied_auth);
    COUNTER("acl_access_denied_cmd", NUM, SUM, "redis_*_total", "Commands denied by an ACL", s->denied_cmd);
    COUNTER("acl_access_denied_key", NUM, SUM, "redis_*_total", "Key accesses denied by an ACL", s->denied_key);
    COUNTER("acl_access_denied_channel", NUM, SUM, "redis_*_total", "Channel accesses denied by an ACL",
            s->denied_channel);
    COUNTER("acl_access_denied_tls_cert", NUM, SUM, "redis_*_total", "Client certificates that matched no ACL user",
            s->denied_tls_cert);
    COUNTER("client_query_buffer_limit_disconnections", NUM, SUM, "redis_*_total",
            "Clients disconnected for exceeding the query buffer limit", cs->query_limit_closed);
    COUNTER("client_output_buffer_limit_disconnections", NUM, SUM, "redis_*_total",
            "Clients disconnected for exceeding the output buffer limit", cs->output_limit_closed);
}

void info_commandstats(struct node *n, struct stat_out *out)
{
    if (!LINES("cmdstat_*", "Calls, time and errors of a command", STAT_SUM, STAT_SUM, STAT_MEAN, STAT_SUM))
        return;
    for (int i = 0; i < command_ids(); i++) {
        const struct command_entry *e = command_by_id(i);
        const struct command_stats *s = e->stats;
        if (!s->calls && !s->rejected && !s->failed)
            continue;
        uint64_t usec = s->nsec / 1000;
        buf_printf(out->text,
                   "cmdstat_%s:calls=%llu,usec=%llu,usec_per_call=%.2f,rejected_calls=%llu,failed_calls=%llu\r\n",
                   e->full_name, (unsigned long long)s->calls, (unsigned long long)usec,
                   s->calls ? (double)s->nsec / 1000 / (double)s->calls : 0.0, (unsigned long long)s->rejected,
                   (unsigned long long)s->failed);
    }
}

void info_debug(struct node *n, struct stat_out *out)
{
    const struct stats *s = node_stats(n);
    FIELD("eventloop_duration_aof_sum", USEC, SUM, "Time spent writing the AOF", s->aof_us_sum);
    FIELD("eventloop_duration_cron_sum", USEC, SUM, "Time spent in periodic tasks", s->cron_us_sum);
    FIELD("eventloop_duration_max", USEC, MAX, "Longest iteration", s->turn_us_max);
    FIELD("eventloop_cmd_per_cycle_max", NUM, MAX, "Most commands in one iteration", s->turn_commands_max);
    FIELD("eventloop_cpu_max", USEC, MAX,
          "CPU time of the longest event loop iteration; requires `latency-monitor-threshold`", s->turn_cpu_us_max);
    FIELD("eventloop_cpu_max_faults", NUM, MAX, "Page faults of that iteration", s->turn_cpu_max_faults);
    FIELD("eventloop_cpu_max_cmds", NUM, MAX, "Commands of that iteration", s->turn_cpu_max_commands);
}

static void put_error(void *ctx, struct bytes code, uint64_t count)
{
    buf_printf(ctx, "errorstat_%.*s:count=%llu\r\n", (int)code.n, code.p, (unsigned long long)count);
}

void info_errorstats(struct node *n, struct stat_out *out)
{
    if (LINES("errorstat_*", "Error replies with this code", STAT_SUM))
        stats_each_error(node_stats(n), put_error, out->text);
}

void info_latencystats(struct node *n, struct stat_out *out)
{
    const struct monitor_config *cfg = &node_options(n)->monitor;
    if (!cfg->latency_tracking || !LINES("latency_percentiles_usec_*", "Durations of a command", STAT_MAX))
        return;
    for (int i = 0; i < command_ids(); i++) {
        const struct command_entry *e = command_by_id(i);
        const struct histogram *h = e->stats->latency;
        if (!h || !h->n)
            continue;
        buf_printf(out->text, "latency_percentiles_usec_%s:", e->full_name);
        for (int k = 0; k < cfg->latency_tracking_info_percentiles_n; k++) {
            double p = cfg->latency_tracking_info_percentiles[k];
            buf_printf(out->text, "%sp%g=%.3f", k ? "," : "", p, (double)histogram_percentile(h, p) / 1000);
        }
        buf_append_str(out->text, "\r\n");
    }
}

void stats_reset_all(struct node *n)
{
    const struct io_stats *io = io_stats(node_io(n));
    struct stats *s = node_stats(n);
    struct clients_stats *cs = clients_stats(node_clients(n));
    stats_reset(s);
    s->base_bytes_in = io->bytes_in;
    s->base_bytes_out = io->bytes_out;
    s->base_reads = io->read_events;
    s->base_writes = io->write_events;
    s->base_threaded_reads = io->threaded_reads;
    s->base_threaded_writes = io->threaded_writes;
    s->base_lent = io->lent;
    s->base_shrinks = io->reply_shrinks;
    s->base_expands = io->reply_expands;
    struct repl_view v;
    repl_view(replication_machine(node_replication(n)), replication_now(node_replication(n)), &v);
    s->base_repl.full = v.sync_full;
    s->base_repl.partial_ok = v.sync_partial_ok;
    s->base_repl.partial_err = v.sync_partial_err;
    s->base_repl.input = v.input_bytes;
    s->base_repl.output = v.output_bytes;
    ks_reset_stats(node_keyspace(n));
    *cs = (struct clients_stats){ .memory_normal = cs->memory_normal,
                                  .memory_replicas = cs->memory_replicas,
                                  .memory_closing = cs->memory_closing };
    LIST_EACH(clients_list(node_clients(n)), at)
        usage_settle(LIST_ITEM(at, struct client, all));
    usage_reset(acl_usage(node_acl(n)));
    served_clients_reset(n);
    rdb_reset_checks();
    latency_reset_commands();
    for (int i = 0; i < command_ids(); i++) {
        struct command_stats *c = command_by_id(i)->stats;
        *c = (struct command_stats){ .latency = c->latency };
    }
}
