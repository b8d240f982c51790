/* INFO sections of counters: stats, commandstats, errorstats, latencystats; and CONFIG RESETSTAT. */
#include <stdio.h>

#include "common/histogram.h"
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

static void zeros(struct buf *b, const char *const *fields, size_t n)
{
    for (size_t i = 0; i < n; i++)
        info_u64(b, fields[i], 0);
}
#define ZEROS(b, ...)                                                                              \
    do {                                                                                           \
        static const char *const fields_[] = { __VA_ARGS__ };                                      \
        zeros((b), fields_, sizeof(fields_) / sizeof(*fields_));                                   \
    } while (0)

/* Each key is one allocation, so the figures of keys and of allocations are the same. */
static void info_defrag(struct node *n, struct buf *b)
{
    const struct ks_stats *k = ks_stats(node_keyspace(n));
    struct defrag_figures f = defrag_figures(node_defrag(n), io_now_monotonic(node_io(n)));
    info_u64(b, "active_defrag_hits", k->defrag_hits);
    info_u64(b, "active_defrag_misses", k->defrag_misses);
    info_u64(b, "active_defrag_key_hits", k->defrag_key_hits);
    info_u64(b, "active_defrag_key_misses", k->defrag_key_misses);
    info_u64(b, "total_active_defrag_time", (uint64_t)f.total_ms);
    info_u64(b, "current_active_defrag_time", (uint64_t)f.current_ms);
}

static void info_keyspace_stats(struct node *n, struct buf *b)
{
    const struct ks_stats *k = ks_stats(node_keyspace(n));
    info_u64(b, "expired_keys", k->expired);
    info_line(b, "expired_stale_perc", "%.2f", (double)k->expired_stale_perc_x100 / 100);
    info_u64(b, "expired_time_cap_reached_count", k->expired_time_cap_reached);
    info_u64(b, "expire_cycle_cpu_milliseconds", k->expire_cycle_cpu_us / 1000);
    info_u64(b, "evicted_keys", k->evicted);
    info_u64(b, "evicted_clients", clients_stats(node_clients(n))->evicted);
    const struct stats *s = node_stats(n);
    usec_t current = s->over_memory_since ? clock_monotonic_us() - s->over_memory_since : 0;
    info_u64(b, "total_eviction_exceeded_time", (uint64_t)(s->over_memory_us + current) / 1000);
    info_u64(b, "current_eviction_exceeded_time", (uint64_t)current / 1000);
    info_u64(b, "keyspace_hits", k->hits);
    info_u64(b, "keyspace_misses", k->misses);
    info_u64(b, "evicted_scripts", s->evicted_scripts);
    info_u64(b, "expired_subkeys", k->expired_fields); /* Redis 7.4's name, then that of Valkey 9 */
    info_u64(b, "expired_fields", k->expired_fields);
    info_u64(b, "keys_with_volatile_items", ks_timed_hashes(node_keyspace(n)));
}

static uint64_t all_commands_us(void)
{
    uint64_t ns = 0;
    for (int i = 0; i < command_ids(); i++)
        ns += command_by_id(i)->stats->nsec;
    return ns / 1000;
}

static void info_turns(const struct stats *s, struct buf *b)
{
    uint64_t turns = stats_per_second(s, RATE_TURNS);
    info_u64(b, "eventloop_cycles", s->turns);
    info_u64(b, "eventloop_duration_sum", s->turn_us_sum);
    info_u64(b, "eventloop_duration_cmd_sum", all_commands_us());
    info_u64(b, "instantaneous_eventloop_cycles_per_sec", turns);
    info_u64(b, "instantaneous_eventloop_duration_usec", turns ? stats_per_second(s, RATE_TURN_US) / turns : 0);
}

void info_stats(struct node *n, struct buf *b)
{
    const struct stats *s = node_stats(n);
    const struct io_stats *io = io_stats(node_io(n));
    const struct clients_stats *cs = clients_stats(node_clients(n));
    info_u64(b, "total_connections_received", cs->total);
    info_u64(b, "total_commands_processed", s->commands);
    info_u64(b, "instantaneous_ops_per_sec", stats_per_second(s, RATE_COMMANDS));
    info_u64(b, "total_net_input_bytes", io->bytes_in - s->base_bytes_in);
    info_u64(b, "total_net_output_bytes", io->bytes_out - s->base_bytes_out);
    const struct replication *rep = node_replication(n);
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    info_u64(b, "total_net_repl_input_bytes", v.input_bytes - s->base_repl.input);
    info_u64(b, "total_net_repl_output_bytes", v.output_bytes - s->base_repl.output);
    info_u64(b, "total_net_cluster_slot_import_bytes", slot_jobs_figures(n).imported);
    info_u64(b, "total_net_cluster_slot_export_bytes", slot_jobs_figures(n).exported);
    info_line(b, "instantaneous_input_kbps", "%.2f", (double)stats_per_second(s, RATE_BYTES_IN) / 1024);
    info_line(b, "instantaneous_output_kbps", "%.2f", (double)stats_per_second(s, RATE_BYTES_OUT) / 1024);
    info_line(b, "instantaneous_input_repl_kbps", "%.2f", (double)stats_per_second(s, RATE_REPL_IN) / 1024);
    info_line(b, "instantaneous_output_repl_kbps", "%.2f", (double)stats_per_second(s, RATE_REPL_OUT) / 1024);
    info_u64(b, "rejected_connections", cs->rejected);
    info_u64(b, "sync_full", v.sync_full - s->base_repl.full);
    info_u64(b, "sync_partial_ok", v.sync_partial_ok - s->base_repl.partial_ok);
    info_u64(b, "sync_partial_err", v.sync_partial_err - s->base_repl.partial_err);
    info_keyspace_stats(n, b);
    info_u64(b, "pubsub_channels", pubsub_count(node_pubsub(n), PUBSUB_CHANNEL));
    info_u64(b, "pubsub_patterns", pubsub_count(node_pubsub(n), PUBSUB_PATTERN));
    info_u64(b, "pubsubshard_channels", pubsub_count(node_pubsub(n), PUBSUB_SHARD));
    const struct snapshot_figures *images = snapshot_figures(node_snapshots(n));
    info_u64(b, "latest_fork_usec", (uint64_t)images->fork_us);
    info_u64(b, "total_forks", images->forks);
    info_u64(b, "migrate_cached_sockets", migrations_sockets(node_migrations(n)));
    info_u64(b, "slave_expires_tracked_keys", ks_own_keys(node_keyspace(n)));
    info_defrag(n, b);
    info_u64(b, "tracking_total_keys", tracking_keys(node_tracking(n)));
    info_u64(b, "tracking_total_items", tracking_items(node_tracking(n)));
    info_u64(b, "tracking_total_prefixes", tracking_prefixes(node_tracking(n)));
    info_u64(b, "unexpected_error_replies", s->unexpected_errors);
    info_u64(b, "total_error_replies", s->errors);
    info_u64(b, "dump_payload_sanitizations", rdb_checks());
    info_u64(b, "total_reads_processed", io->read_events - s->base_reads);
    info_u64(b, "total_writes_processed", io->write_events - s->base_writes);
    ZEROS(b, "io_threaded_reads_processed", "io_threaded_writes_processed");
    info_u64(b, "reply_buffer_shrinks", io->reply_shrinks - s->base_shrinks);
    info_u64(b, "reply_buffer_expands", io->reply_expands - s->base_expands);
    info_turns(s, b);
    info_u64(b, "acl_access_denied_auth", s->denied_auth);
    info_u64(b, "acl_access_denied_cmd", s->denied_cmd);
    info_u64(b, "acl_access_denied_key", s->denied_key);
    info_u64(b, "acl_access_denied_channel", s->denied_channel);
    info_u64(b, "acl_access_denied_tls_cert", s->denied_tls_cert);
    info_u64(b, "client_query_buffer_limit_disconnections", cs->query_limit_closed); /* from Redis 8 and Valkey 8 on */
    info_u64(b, "client_output_buffer_limit_disconnections", cs->output_limit_closed);
}

void info_commandstats(struct node *n, struct buf *b)
{
    (void)n;
    for (int i = 0; i < command_ids(); i++) {
        const struct command_entry *e = command_by_id(i);
        const struct command_stats *s = e->stats;
        if (!s->calls && !s->rejected && !s->failed)
            continue;
        uint64_t usec = s->nsec / 1000;
        buf_printf(b, "cmdstat_%s:calls=%llu,usec=%llu,usec_per_call=%.2f,rejected_calls=%llu,failed_calls=%llu\r\n",
                   e->full_name, (unsigned long long)s->calls, (unsigned long long)usec,
                   s->calls ? (double)s->nsec / 1000 / (double)s->calls : 0.0, (unsigned long long)s->rejected,
                   (unsigned long long)s->failed);
    }
}

void info_debug(struct node *n, struct buf *b)
{
    const struct stats *s = node_stats(n);
    info_u64(b, "eventloop_duration_aof_sum", s->aof_us_sum);
    info_u64(b, "eventloop_duration_cron_sum", s->cron_us_sum);
    info_u64(b, "eventloop_duration_max", s->turn_us_max);
    info_u64(b, "eventloop_cmd_per_cycle_max", s->turn_commands_max);
    info_u64(b, "eventloop_cpu_max", s->turn_cpu_us_max); /* ours: while the latency monitor is on */
    info_u64(b, "eventloop_cpu_max_faults", s->turn_cpu_max_faults);
    info_u64(b, "eventloop_cpu_max_cmds", s->turn_cpu_max_commands);
}

static void put_error(void *ctx, struct bytes code, uint64_t count)
{
    buf_printf(ctx, "errorstat_%.*s:count=%llu\r\n", (int)code.n, code.p, (unsigned long long)count);
}

void info_errorstats(struct node *n, struct buf *b)
{
    stats_each_error(node_stats(n), put_error, b);
}

void info_latencystats(struct node *n, struct buf *b)
{
    const struct monitor_config *cfg = &node_options(n)->monitor;
    for (int i = 0; cfg->latency_tracking && i < command_ids(); i++) {
        const struct command_entry *e = command_by_id(i);
        const struct histogram *h = e->stats->latency;
        if (!h || !h->n)
            continue;
        buf_printf(b, "latency_percentiles_usec_%s:", e->full_name);
        for (int k = 0; k < cfg->latency_tracking_info_percentiles_n; k++) {
            double p = cfg->latency_tracking_info_percentiles[k];
            buf_printf(b, "%sp%g=%.3f", k ? "," : "", p, (double)histogram_percentile(h, p) / 1000);
        }
        buf_append_str(b, "\r\n");
    }
}

void stats_reset_all(struct node *n)
{
    const struct io_stats *io = io_stats(node_io(n));
    struct stats *s = node_stats(n);
    struct ks_stats *k = ks_stats(node_keyspace(n));
    struct clients_stats *cs = clients_stats(node_clients(n));
    stats_reset(s);
    s->base_bytes_in = io->bytes_in;
    s->base_bytes_out = io->bytes_out;
    s->base_reads = io->read_events;
    s->base_writes = io->write_events;
    s->base_shrinks = io->reply_shrinks;
    s->base_expands = io->reply_expands;
    struct repl_view v;
    repl_view(replication_machine(node_replication(n)), replication_now(node_replication(n)), &v);
    s->base_repl.full = v.sync_full;
    s->base_repl.partial_ok = v.sync_partial_ok;
    s->base_repl.partial_err = v.sync_partial_err;
    s->base_repl.input = v.input_bytes;
    s->base_repl.output = v.output_bytes;
    *k = (struct ks_stats){ .dirty = k->dirty };
    *cs = (struct clients_stats){ .memory_normal = cs->memory_normal,
                                  .memory_replicas = cs->memory_replicas,
                                  .memory_closing = cs->memory_closing };
    if (ks_by_slot(node_keyspace(n)))
        ks_slots_reset_stats(node_keyspace(n));
    rdb_reset_checks();
    latency_reset_commands();
    for (int i = 0; i < command_ids(); i++) {
        struct command_stats *c = command_by_id(i)->stats;
        *c = (struct command_stats){ .latency = c->latency };
    }
}
