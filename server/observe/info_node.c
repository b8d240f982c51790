/* INFO sections about the node: server, clients, memory, persistence, cpu, cluster, keyspace. */
#include "common/memory/alloc.h"
#include "common/log.h"
#include "common/text.h"
#include "server/disk/aof.h"
#include "server/clients/blocked.h"
#include "server/clients/client_evict.h"
#include "server/clients/clients.h"
#include "server/base/config.h"
#include "server/memory/defrag.h"
#include "server/request/dispatch.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/migration/migrations.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/shutdown/ending.h"
#include "server/gateway/classes/classes.h"
#include "server/request/functions.h"
#include "server/observe/info.h"
#include "server/clients/listeners.h"
#include "server/disk/loading.h"
#include "server/loop/process.h"
#include "server/memory/memory.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/pubsub.h"
#include "server/disk/saving.h"
#include "server/request/scripting.h"
#include "server/base/stats.h"
#include "server/clients/tracking.h"
#include "server/clients/watch.h"
#include "server/base/version.h"
#include "server/clients/wait.h"

static const char *supervised_name(const struct process_config *p)
{
    switch ((enum supervised_mode)p->supervised) {
    case SUPERVISED_SYSTEMD: return "systemd";
    case SUPERVISED_UPSTART: return "upstart";
    case SUPERVISED_AUTO:
    case SUPERVISED_NO: break;
    }
    return "no";
}

void info_server(struct node *n, struct buf *b)
{
    const struct options *o = node_options(n);
    struct io *io = node_io(n);
    usec_t now = io_now_wall(io);
    msec_t up = (now / 1000 - node_start_ms(n)) / 1000;
    info_line(b, "redis_version", "%s", o->process.announce_redis_version);
    info_line(b, "redis_git_sha1", "00000000");
    info_line(b, "redis_git_dirty", "0");
    info_line(b, "redis_build_id", "%s", OURO_VERSION);
    info_line(b, "redis_mode", "%s", node_mode(n));
    info_line(b, "os", "%s", process_os());
    info_line(b, "arch_bits", "%d", (int)sizeof(long) * 8);
    info_line(b, "monotonic_clock", "POSIX clock_gettime");
    info_line(b, "multiplexing_api", "%s", io_backend_name(io));
    info_line(b, "atomicvar_api", "c11-builtin");
    info_line(b, "gcc_version", "%d.%d.%d", __GNUC__, __GNUC_MINOR__, __GNUC_PATCHLEVEL__);
    info_line(b, "process_id", "%d", node_pid(n));
    info_line(b, "process_supervised", "%s", supervised_name(&o->process));
    info_line(b, "run_id", "%s", node_run_id(n));
    info_line(b, "tcp_port", "%d", o->net.port ? o->net.port : o->tls.port);
    info_line(b, "server_time_usec", "%lld", (long long)now);
    info_line(b, "uptime_in_seconds", "%lld", (long long)up);
    info_line(b, "uptime_in_days", "%lld", (long long)up / 86400);
    info_line(b, "hz", "%d", o->process.hz);
    info_line(b, "configured_hz", "%d", o->process.hz);
    info_line(b, "lru_clock", "%llu", (unsigned long long)(now / 1000000) & 0xffffff);
    info_line(b, "executable", "%s", process_executable());
    info_line(b, "config_file", "%s", config_file(node_config(n)) ? config_file(node_config(n)) : "");
    info_line(b, "io_threads_active", "0");
    if (*o->net.availability_zone)
        info_line(b, "availability_zone", "%s", o->net.availability_zone);
    if (ending_waits(node_ending(n)))
        info_u64(b, "shutdown_in_milliseconds", (uint64_t)ending_left_ms(node_ending(n)));
    for (int i = 0; i < LISTENER_KINDS; i++) {
        struct buf line = BUF_INIT(4096);
        if (listeners_describe(node_listeners(n), i, &line)) {
            buf_printf(b, "listener%d:", i);
            buf_append(b, buf_bytes(&line));
            buf_append_str(b, "\r\n");
        }
        buf_done(&line);
    }
    info_line(b, "ouro_version", "%s", OURO_VERSION);
    info_line(b, "io_backend", "%s", io_backend_name(io));
    info_line(b, "io_backend_reason", "%s", io_backend_reason(io));
    (void)buf_append_str(b, "config_unsaved:");
    config_list_unsaved(node_config(n), b);
    (void)buf_append_str(b, "\r\n");
}

static struct bus_figures bus_figures(struct node *n)
{
    return node_cluster(n) ? cluster_driver_figures(node_cluster(n)) : (struct bus_figures){ 0 };
}

void info_clients(struct node *n, struct buf *b)
{
    struct clients *all = node_clients(n);
    size_t in_max, out_max;
    clients_recent_max(clients_stats(all), io_now_monotonic(node_io(n)) / 1000, &in_max, &out_max);
    info_u64(b, "connected_clients", gateway_count_clients(n));
    info_u64(b, "cluster_connections", bus_figures(n).connections);
    info_u64(b, "maxclients", (uint64_t)node_options(n)->net.maxclients);
    info_u64(b, "client_recent_max_input_buffer", in_max);
    info_u64(b, "client_recent_max_output_buffer", out_max);
    info_u64(b, "blocked_clients", waits_blocked(node_waits(n)));
    info_u64(b, "tracking_clients", tracking_clients(node_tracking(n)));
    info_u64(b, "clients_in_timeout_table", waits_with_deadline(node_waits(n)));
    info_u64(b, "total_blocking_keys", blocked_keys(node_blocked(n)));
    info_u64(b, "total_blocking_keys_on_nokey", blocked_keys_on_nokey(node_blocked(n)));
    info_u64(b, "pubsub_clients", pubsub_clients(node_pubsub(n))); /* from here on: fields of Redis 7.4 */
    info_u64(b, "watching_clients", watch_clients(node_watches(n)));
    info_u64(b, "total_watched_keys", watch_keys(node_watches(n)));
    dispatch_pause_info(node_dispatch(n), b);
}

static void info_memory_scripts(struct node *n, struct buf *b)
{
    struct scripting_figures f = scripting_figures(node_scripting(n));
    struct functions_figures g = functions_figures(scripting_functions(node_scripting(n)));
    info_human(b, "used_memory_lua", f.engine_bytes);
    info_u64(b, "used_memory_vm_eval", f.engine_bytes);
    info_u64(b, "used_memory_scripts_eval", f.text_bytes);
    info_u64(b, "number_of_cached_scripts", f.scripts);
    info_u64(b, "number_of_functions", g.functions);
    info_u64(b, "number_of_libraries", g.libraries);
    info_u64(b, "used_memory_vm_functions", g.engine_bytes);
    info_human(b, "used_memory_vm_total", f.engine_bytes + g.engine_bytes);
    info_u64(b, "used_memory_functions", g.text_bytes);
    info_human(b, "used_memory_scripts", f.text_bytes + g.text_bytes);
}

static void info_memory_ratios(const struct memory_figures *f, struct buf *b)
{
    const struct mem_stats *a = &f->allocator;
    info_line(b, "allocator_frag_ratio", "%.2f", memory_ratio(a->active, a->allocated));
    info_line(b, "allocator_frag_bytes", "%zu", a->active > a->allocated ? a->active - a->allocated : 0);
    info_line(b, "allocator_rss_ratio", "%.2f", memory_ratio(a->resident, a->active));
    info_line(b, "allocator_rss_bytes", "%lld", (long long)a->resident - (long long)a->active);
    info_line(b, "rss_overhead_ratio", "%.2f", memory_ratio(f->rss, a->resident));
    info_line(b, "rss_overhead_bytes", "%lld", (long long)f->rss - (long long)a->resident);
    info_line(b, "mem_fragmentation_ratio", "%.2f", memory_ratio(f->rss, f->used));
    info_line(b, "mem_fragmentation_bytes", "%lld", (long long)f->rss - (long long)f->used);
}

static void info_memory_overheads(const struct memory_figures *f, struct buf *b)
{
    const struct memory_overheads *o = &f->overheads;
    info_u64(b, "mem_replication_backlog", o->buffers.backlog);
    info_u64(b, "mem_total_replication_buffers", o->buffers.backlog + o->buffers.replicas);
    info_u64(b, "mem_clients_slaves", o->replicas);
    info_u64(b, "mem_clients_normal", o->clients);
    info_u64(b, "mem_cluster_links", o->cluster_links);
    info_u64(b, "mem_aof_buffer", o->buffers.aof);
}

void info_memory(struct node *n, struct buf *b)
{
    const struct options *o = node_options(n);
    struct memory_figures f = memory_figures(n);
    info_human(b, "used_memory", f.used);
    info_human(b, "used_memory_rss", f.rss);
    info_human(b, "used_memory_peak", f.peak);
    info_line(b, "used_memory_peak_perc", "%.2f%%", f.peak_perc);
    info_u64(b, "used_memory_overhead", f.overheads.total);
    info_u64(b, "used_memory_startup", f.overheads.startup);
    info_u64(b, "used_memory_dataset", f.dataset);
    info_line(b, "used_memory_dataset_perc", "%.2f%%", f.dataset_perc);
    info_u64(b, "allocator_allocated", f.allocator.allocated);
    info_u64(b, "allocator_active", f.allocator.active);
    info_u64(b, "allocator_resident", f.allocator.resident);
    info_human(b, "total_system_memory", (uint64_t)process_memory_total());
    info_memory_scripts(n, b);
    info_human(b, "maxmemory", o->keyspace.maxmemory);
    info_line(b, "maxmemory_policy", "%s", maxmemory_policy_name(o));
    info_memory_ratios(&f, b);
    info_u64(b, "mem_not_counted_for_evict", memory_not_counted(n));
    info_memory_overheads(&f, b);
    info_u64(b, "mem_cluster_slot_import", slot_jobs_figures(n).import_memory);
    info_u64(b, "mem_cluster_slot_export", slot_jobs_figures(n).export_memory);
    info_line(b, "mem_allocator", "%s", mem_allocator_name());
    info_u64(b, "active_defrag_running", (uint64_t)defrag_figures(node_defrag(n), 0).cpu_percent);
    info_u64(b, "lazyfree_pending_objects", ks_lazyfree_pending(node_keyspace(n)));
    info_u64(b, "lazyfreed_objects", ks_stats(node_keyspace(n))->lazyfreed);
}

static void info_snapshot(struct node *n, struct buf *b)
{
    const struct snapshots *images = node_snapshots(n);
    struct snapshot_progress p;
    snapshot_progress(images, &p);
    msec_t age = p.cow_at ? clock_monotonic_us() / 1000 - p.cow_at : 0;
    info_u64(b, "current_cow_peak", p.cow_peak);
    info_u64(b, "current_cow_size", p.cow_bytes);
    info_line(b, "current_cow_size_age", "%lld", (long long)age / 1000);
    info_line(b, "current_fork_perc", "%.2f", p.keys_total ? 100.0 * (double)p.keys / (double)p.keys_total : 0);
    info_u64(b, "current_save_keys_processed", p.keys);
    info_u64(b, "current_save_keys_total", p.keys_total);
    info_line(b, "snapshot_method", "%s", snapshot_walks(images) ? "walk" : "fork");
    info_u64(b, "snapshot_buffer_bytes", p.buffer_bytes);
    info_u64(b, "snapshot_spilled_bytes", p.spilled_bytes);
    const char *error = snapshot_figures(images)->last_error;
    info_line(b, "snapshot_last_error", "%s", error[0] ? error : "none");
}

void info_persistence(struct node *n, struct buf *b)
{
    struct saving *saving = node_saving(n);
    const struct snapshots *images = node_snapshots(n);
    const struct snapshot_figures *figures = snapshot_figures(images);
    const struct rdb_load_report *loaded = loading_last_report(node_loading(n));
    enum loading_state loading = loading_state(node_loading(n));
    struct saving_figures f;
    saving_figures(saving, &f);
    bool saves = snapshot_is_saving(images);
    info_u64(b, "loading", loading == LOADING_BLOCKING);
    info_u64(b, "async_loading", loading == LOADING_BESIDE);
    info_snapshot(n, b);
    info_u64(b, "rdb_changes_since_last_save", f.dirty);
    info_u64(b, "rdb_bgsave_in_progress", saves);
    info_u64(b, "rdb_last_save_time", (uint64_t)f.last_save_ms / 1000);
    info_line(b, "rdb_last_bgsave_status", "%s", f.last_ok ? "ok" : "err");
    info_line(b, "rdb_last_bgsave_time_sec", "%lld", (long long)f.last_took_s);
    info_line(b, "rdb_current_bgsave_time_sec", "%lld", (long long)f.current_s);
    info_u64(b, "rdb_saves", f.saves);
    info_u64(b, "rdb_last_cow_size", figures->cow_save);
    info_u64(b, "rdb_last_load_keys_expired", loaded->expired);
    info_u64(b, "rdb_last_load_keys_loaded", loaded->keys);
    info_u64(b, "rdb_last_load_keys_skipped", loaded->foreign);
    aof_info(node_aof(n), b);
    info_u64(b, "slot_migration_fork_in_progress", slot_jobs_figures(n).forked);
    info_u64(b, "module_fork_in_progress", 0);
    info_u64(b, "module_fork_last_cow_size", 0);
    aof_info_files(node_aof(n), b);
    loading_info(node_loading(n), b);
    const struct stats *stats = node_stats(n);
    info_u64(b, "backup_oldest_time", (uint64_t)stats->backup.oldest_s);
    info_u64(b, "backup_newest_time", (uint64_t)stats->backup.newest_s);
    info_u64(b, "backup_age_seconds",
             (uint64_t)stats_backup_age(stats, node_start_ms(n), io_now_wall(node_io(n)) / 1000));
    info_u64(b, "backup_gap_seconds", (uint64_t)stats->backup.gap_s);
}

void info_cpu(struct node *n, struct buf *b)
{
    (void)n;
    struct process_usage u;
    process_usage_get(&u);
    info_line(b, "used_cpu_sys", "%f", u.sys_s);
    info_line(b, "used_cpu_user", "%f", u.user_s);
    info_line(b, "used_cpu_sys_children", "%f", u.sys_children_s);
    info_line(b, "used_cpu_user_children", "%f", u.user_children_s);
    info_line(b, "used_cpu_sys_main_thread", "%f", u.sys_thread_s);
    info_line(b, "used_cpu_user_main_thread", "%f", u.user_thread_s);
    struct process_load load;
    process_load_get(&load);
    info_line(b, "used_active_time_main_thread", "%f", load.active_s); /* a field of Valkey 9.1 */
    info_line(b, "cpu_wait_main_thread", "%f", load.wait_s);           /* from here on: ours */
    info_line(b, "cpu_throttled", "%f", load.throttled_s);
}

void info_cluster(struct node *n, struct buf *b)
{
    info_u64(b, "cluster_enabled", node_cluster(n) != NULL);
}

void info_keyspace(struct node *n, struct buf *b)
{
    struct keyspace *ks = node_keyspace(n);
    for (struct db *db = ks_next_used(ks, NULL); db; db = ks_next_used(ks, db)) {
        uint64_t keys = db_visible_size(db);
        if (keys == 0)
            continue;
        buf_printf(b, "db%d:keys=%llu,expires=%llu,avg_ttl=%lld\r\n", db_id(db), (unsigned long long)keys,
                   (unsigned long long)db_visible_volatile(db), (long long)db_avg_ttl(db));
    }
}
