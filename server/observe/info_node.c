/* The statistics of the INFO sections Server, Clients, Memory, Persistence, CPU, Cluster and Keyspace. */
#include "common/memory/alloc.h"
#include "common/stat_rows.h"
#include "server/disk/aof.h"
#include "server/clients/blocked.h"
#include "server/clients/client_evict.h"
#include "server/clients/clients.h"
#include "server/base/config.h"
#include "server/memory/defrag.h"
#include "server/request/dispatch.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/migration/migrations.h"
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
#include "server/drivers/peer/secret.h"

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

void info_server(struct node *n, struct stat_out *out)
{
    const struct options *o = node_options(n);
    struct io *io = node_io(n);
    usec_t now = io_now_wall(io);
    msec_t up = (now / 1000 - node_start_ms(n)) / 1000;
    FIELD("redis_version", TEXT, ONE, "The announced version of Redis", o->process.announce_redis_version);
    FIELD("redis_git_sha1", TEXT, ONE, "Always zeros", "00000000");
    FIELD("redis_git_dirty", TEXT, ONE, "Always 0", "0");
    FIELD("redis_build_id", TEXT, ONE, "Ouro's version", OURO_VERSION);
    FIELD("redis_mode", TEXT, ONE, "standalone, cluster or sentinel", node_mode(n));
    FIELD("os", TEXT, ONE, "The operating system", process_os());
    FIELD("arch_bits", NUM, ONE, "32 or 64", sizeof(long) * 8);
    FIELD("monotonic_clock", TEXT, ONE, "The source of monotonic time", "POSIX clock_gettime");
    FIELD("multiplexing_api", TEXT, ONE, "The event loop backend", io_backend_name(io));
    FIELD("atomicvar_api", TEXT, ONE, "The source of atomic operations", "c11-builtin");
    if (LINES("gcc_version", "Version of the compiler", STAT_ONE))
        buf_printf(out->text, "gcc_version:%d.%d.%d\r\n", __GNUC__, __GNUC_MINOR__, __GNUC_PATCHLEVEL__);
    GAUGE("process_id", NUM, ONE, "redis_*", "Pid", node_pid(n));
    FIELD("process_supervised", TEXT, ONE, "The supervisor", supervised_name(&o->process));
    FIELD("run_id", TEXT, ONE, "Random ID of this process", node_run_id(n));
    FIELD("tcp_port", NUM, ONE, "The client port", o->net.port ? o->net.port : o->tls.port);
    FIELD("server_time_usec", USEC, ONE, "Current Unix time", now);
    GAUGE("uptime_in_seconds", SEC, ONE, "redis_*", "Seconds since startup", up);
    FIELD("uptime_in_days", NUM, ONE, "Days since startup", up / 86400);
    GAUGE("hz", NUM, ONE, "redis_hz", "Current frequency of background tasks", o->process.hz);
    GAUGE("configured_hz", NUM, ONE, "redis_*", "Configured frequency of background tasks", o->process.hz);
    FIELD("lru_clock", NUM, ONE, "Unix time modulo 2^24", (now / 1000000) & 0xffffff);
    FIELD("executable", TEXT, ONE, "Path of the program", process_executable());
    FIELD("config_file", TEXT, ONE, "Path of the configuration file",
          config_file(node_config(n)) ? config_file(node_config(n)) : "");
    GAUGE("io_threads_active", NUM, ONE, "redis_*", "1 while I/O threads serve clients",
          io_thread_stats(node_io(n)).clients > 0);
    if (*o->net.availability_zone)
        FIELD("availability_zone", TEXT, ONE, "The zone, if one is configured", o->net.availability_zone);
    if (ending_waits(node_ending(n)))
        FIELD("shutdown_in_milliseconds", MSEC, ONE, "Time left to wait for replicas", ending_left_ms(node_ending(n)));
    for (int i = 0; i < LISTENER_KINDS && LINES("listener[0-9]*", "A listening port", STAT_ONE); i++) {
        struct buf line = BUF_INIT(4096);
        if (listeners_describe(node_listeners(n), i, &line))
            buf_printf(out->text, "listener%d:%s\r\n", i, buf_cstr(&line));
        buf_done(&line);
    }
    FIELD("ouro_version", TEXT, ONE, "Ouro's version", OURO_VERSION);
    FIELD("io_backend", TEXT, ONE, "`io_uring` or `epoll`", io_backend_name(io));
    FIELD("io_backend_reason", TEXT, ONE, "Why `io_backend` was chosen", io_backend_reason(io));
    if (!LINES("config_unsaved",
               "The directives that were changed at run time and not saved, with `user` for ACL users", STAT_ONE))
        return;
    (void)buf_append_str(out->text, "config_unsaved:");
    config_list_unsaved(node_config(n), out->text);
    (void)buf_append_str(out->text, "\r\n");
}

void info_clients(struct node *n, struct stat_out *out)
{
    struct clients *all = node_clients(n);
    msec_t now = io_now_monotonic(node_io(n)) / 1000;
    size_t in_max = recent_peak_get(&clients_stats(all)->input_peak, now);
    size_t out_max = recent_peak_get(&clients_stats(all)->output_peak, now);
    GAUGE("connected_clients", NUM, SUM, "redis_*", "Client connections, replicas excluded", gateway_count_clients(n));
    GAUGE("cluster_connections", NUM, ZERO, "redis_*", "Cluster bus connections",
          node_cluster(n) ? cluster_driver_figures(node_cluster(n)).connections : 0);
    GAUGE("maxclients", NUM, ONE, "redis_max_clients", "Effective limit", node_options(n)->net.maxclients);
    GAUGE("client_recent_max_input_buffer", BYTES, MAX, "redis_*_bytes", "Largest recent query buffer", in_max);
    GAUGE("client_recent_max_output_buffer", BYTES, MAX, "redis_*_bytes", "Largest recent output buffer", out_max);
    GAUGE("blocked_clients", NUM, SUM, "redis_*", "Clients waiting in a blocking command",
          waits_blocked(node_waits(n)));
    GAUGE("tracking_clients", NUM, SUM, "redis_*", "Clients with CLIENT TRACKING on",
          tracking_clients(node_tracking(n)));
    GAUGE("clients_in_timeout_table", NUM, SUM, "redis_*", "Clients in the timeout table",
          waits_with_deadline(node_waits(n)));
    GAUGE("total_blocking_keys", NUM, SUM, "redis_*", "Keys with at least one blocked client",
          blocked_keys(node_blocked(n)));
    GAUGE("total_blocking_keys_on_nokey", NUM, SUM, "redis_*", "Keys whose deletion unblocks a client",
          blocked_keys_on_nokey(node_blocked(n)));
    GAUGE("pubsub_clients", NUM, SUM, "redis_*", "Clients with subscriptions", pubsub_clients(node_pubsub(n)));
    GAUGE("watching_clients", NUM, SUM, "redis_*", "Clients that watch keys", watch_clients(node_watches(n)));
    GAUGE("total_watched_keys", NUM, SUM, "redis_*", "Watched keys", watch_keys(node_watches(n)));
    dispatch_pause_info(node_dispatch(n), out);
}

static void info_memory_scripts(struct node *n, struct stat_out *out)
{
    struct scripting_figures f = scripting_figures(node_scripting(n));
    struct functions_figures g = functions_figures(scripting_functions(node_scripting(n)));
    GAUGE("used_memory_lua", HUMAN, SUM, "redis_memory_used_lua_bytes", "Old name of used_memory_vm_eval",
          f.engine_bytes);
    GAUGE("used_memory_vm_eval", BYTES, SUM, "redis_memory_used_vm_eval_bytes",
          "Memory of the Lua VM for EVAL (not included in used_memory)", f.engine_bytes);
    GAUGE("used_memory_scripts_eval", BYTES, SUM, "redis_memory_used_scripts_eval_bytes",
          "Overhead of cached EVAL scripts", f.text_bytes);
    GAUGE("number_of_cached_scripts", NUM, MAX, "redis_*", "EVAL scripts cached", f.scripts);
    GAUGE("number_of_functions", NUM, MAX, "redis_*", "Functions loaded", g.functions);
    GAUGE("number_of_libraries", NUM, MAX, "redis_*", "Libraries loaded", g.libraries);
    GAUGE("used_memory_vm_functions", BYTES, SUM, "redis_memory_used_vm_functions_bytes",
          "Memory of the Lua VM for functions", g.engine_bytes);
    GAUGE("used_memory_vm_total", HUMAN, SUM, "redis_memory_used_vm_total", "Memory of both Lua VMs",
          f.engine_bytes + g.engine_bytes);
    GAUGE("used_memory_functions", BYTES, SUM, "redis_memory_used_functions_bytes", "Overhead of functions",
          g.text_bytes);
    GAUGE("used_memory_scripts", HUMAN, SUM, "redis_memory_used_scripts_bytes",
          "Overhead of cached EVAL scripts and functions", f.text_bytes + g.text_bytes);
}

static void info_memory_ratios(const struct memory_figures *f, struct stat_out *out)
{
    const struct mem_stats *a = &f->allocator;
    GAUGE("allocator_frag_ratio", NUM, MEAN, "redis_*", "Ratio of allocator active bytes to allocated bytes",
          memory_ratio(a->active, a->allocated));
    GAUGE("allocator_frag_bytes", BYTES, SUM, "redis_*", "Allocator active bytes minus allocated bytes",
          a->active > a->allocated ? a->active - a->allocated : 0);
    GAUGE("allocator_rss_ratio", NUM, MEAN, "redis_*", "Ratio of allocator resident bytes to active bytes",
          memory_ratio(a->resident, a->active));
    GAUGE("allocator_rss_bytes", BYTES, SUM, "redis_*", "Allocator resident bytes minus active bytes",
          (long long)a->resident - (long long)a->active);
    FIELD("rss_overhead_ratio", NUM, MEAN, "Ratio of RSS to allocator memory", memory_ratio(f->rss, a->resident));
    FIELD("rss_overhead_bytes", BYTES, SUM, "RSS minus allocator memory", (long long)f->rss - (long long)a->resident);
    GAUGE("mem_fragmentation_ratio", NUM, MEAN, "redis_*", "Ratio of RSS to used_memory",
          memory_ratio(f->rss, f->used));
    GAUGE("mem_fragmentation_bytes", BYTES, SUM, "redis_*", "RSS minus used_memory",
          (long long)f->rss - (long long)f->used);
}

static void info_memory_overheads(const struct memory_figures *f, struct stat_out *out)
{
    const struct memory_overheads *o = &f->overheads;
    GAUGE("mem_replication_backlog", BYTES, SUM, "redis_*_bytes", "Memory used by the replication backlog",
          o->buffers.backlog);
    GAUGE("mem_total_replication_buffers", BYTES, SUM, "redis_*_bytes",
          "Memory used by the backlog and replica output buffers", o->buffers.backlog + o->buffers.replicas);
    GAUGE("mem_clients_slaves", BYTES, SUM, "redis_*", "Memory used by replica connections, excluding the backlog",
          o->replicas);
    GAUGE("mem_clients_normal", BYTES, SUM, "redis_*", "Memory used by normal clients", o->clients);
    GAUGE("mem_cluster_links", BYTES, SUM, "redis_*_bytes", "Memory used by cluster bus links", o->cluster_links);
    GAUGE("mem_aof_buffer", BYTES, SUM, "redis_*_bytes", "Memory used by AOF buffers", o->buffers.aof);
}

void info_memory(struct node *n, struct stat_out *out)
{
    const struct options *o = node_options(n);
    struct memory_figures f = memory_figures(n);
    GAUGE("used_memory", HUMAN, SUM, "redis_memory_used_bytes", "Bytes allocated", f.used);
    GAUGE("used_memory_rss", HUMAN, SUM, "redis_memory_used_rss_bytes", "Resident set size", f.rss);
    GAUGE("used_memory_peak", HUMAN, SUM, "redis_memory_used_peak_bytes", "Peak of used_memory", f.peak);
    FIELD("used_memory_peak_perc", PERCENT, MEAN, "Usage relative to the peak", f.peak_perc);
    GAUGE("used_memory_overhead", BYTES, SUM, "redis_memory_used_overhead_bytes",
          "Memory overhead in addition to the dataset", f.overheads.total);
    GAUGE("used_memory_startup", BYTES, SUM, "redis_memory_used_startup_bytes", "Memory used at startup",
          f.overheads.startup);
    GAUGE("used_memory_dataset", BYTES, SUM, "redis_memory_used_dataset_bytes",
          "Memory used by the dataset, excluding overhead", f.dataset);
    FIELD("used_memory_dataset_perc", PERCENT, MEAN, "The dataset's share of memory", f.dataset_perc);
    GAUGE("allocator_allocated", BYTES, SUM, "redis_*_bytes", "Bytes allocated, including internal fragmentation",
          f.allocator.allocated);
    GAUGE("allocator_active", BYTES, SUM, "redis_*_bytes", "Bytes in the allocator's active pages", f.allocator.active);
    GAUGE("allocator_resident", BYTES, SUM, "redis_*_bytes", "Resident bytes in the allocator", f.allocator.resident);
    GAUGE("total_system_memory", HUMAN, ONE, "redis_*_bytes", "Total memory of the host", process_memory_total());
    info_memory_scripts(n, out);
    GAUGE("maxmemory", HUMAN, LIMIT, "redis_memory_max_bytes", "Effective limit", o->keyspace.maxmemory);
    FIELD("maxmemory_policy", TEXT, ONE, "The eviction policy", maxmemory_policy_name(o));
    if (o->keyspace.cache_dbs.n)
        FIELD("cache_databases", NUM, ONE, "The number of databases in `cache-databases`, if there are any",
              o->keyspace.cache_dbs.n);
    if (o->keyspace.cache_dbs.n)
        GAUGE("cache_databases_memory", BYTES, SUM, "ouro_*_bytes", "Memory of the keys in those databases",
              ks_cache_bytes(node_keyspace(n)));
    info_memory_ratios(&f, out);
    GAUGE("mem_not_counted_for_evict", BYTES, SUM, "redis_mem_not_counted_for_eviction_bytes",
          "Memory that does not count toward eviction (replica and AOF buffers)", memory_not_counted(n));
    info_memory_overheads(&f, out);
    FIELD("mem_cluster_slot_import", BYTES, SUM, "Buffers of running slot imports", slot_jobs_figures(n).import_memory);
    FIELD("mem_cluster_slot_export", BYTES, SUM,
          "Buffers of running slot exports, which do not count toward `maxmemory`", slot_jobs_figures(n).export_memory);
    FIELD("mem_allocator", TEXT, ONE, "The allocator", mem_allocator_name());
    GAUGE("active_defrag_running", NUM, MAX, "redis_*", "CPU percentage targeted by active defragmentation; 0 if idle",
          defrag_figures(node_defrag(n), 0).cpu_percent);
    GAUGE("lazyfree_pending_objects", NUM, SUM, "redis_*", "Values waiting for background freeing",
          ks_lazyfree_pending(node_keyspace(n)));
    GAUGE("lazyfreed_objects", NUM, SUM, "redis_*", "Values freed in the background",
          ks_stats(node_keyspace(n))->lazyfreed);
}

static void info_snapshot(struct node *n, struct stat_out *out)
{
    const struct snapshots *images = node_snapshots(n);
    struct snapshot_progress p;
    snapshot_progress(images, &p);
    msec_t age = p.cow_at ? clock_monotonic_us() / 1000 - p.cow_at : 0;
    FIELD("current_cow_peak", BYTES, SUM, "Peak of current_cow_size", p.cow_peak);
    FIELD("current_cow_size", BYTES, SUM, "Copy-on-write memory of the running snapshot", p.cow_bytes);
    FIELD("current_cow_size_age", SEC, MAX, "Age of current_cow_size", age / 1000);
    FIELD("current_fork_perc", NUM, MEAN, "Progress in percent",
          p.keys_total ? 100.0 * (double)p.keys / (double)p.keys_total : 0);
    FIELD("current_save_keys_processed", NUM, SUM, "Keys that the snapshot has saved", p.keys);
    FIELD("current_save_keys_total", NUM, SUM, "Keys in the snapshot", p.keys_total);
    FIELD("snapshot_method", TEXT, ONE, "`walk` or `fork`: the method of the running snapshot, or else of the next one",
          snapshot_walks(images) ? "walk" : "fork");
    FIELD("snapshot_buffer_bytes", BYTES, SUM, "Unwritten output of a walk in memory", p.buffer_bytes);
    FIELD("snapshot_spilled_bytes", BYTES, SUM, "Unwritten output of a walk in its scratch file", p.spilled_bytes);
    const char *error = snapshot_figures(images)->last_error;
    FIELD("snapshot_last_error", TEXT, WORST,
          "Why the last background save, AOF rewrite or snapshot for a full sync failed, or `none`",
          error[0] ? error : "none");
}

void info_persistence(struct node *n, struct stat_out *out)
{
    struct saving *saving = node_saving(n);
    const struct snapshots *images = node_snapshots(n);
    const struct snapshot_figures *figures = snapshot_figures(images);
    const struct rdb_load_report *loaded = loading_last_report(node_loading(n));
    enum loading_state loading = loading_state(node_loading(n));
    struct saving_figures f;
    saving_figures(saving, &f);
    bool saves = snapshot_is_saving(images);
    GAUGE("loading", NUM, MAX, "redis_*_dump_file", "1 while the dataset is loading", loading == LOADING_BLOCKING);
    GAUGE("async_loading", NUM, MAX, "redis_*", "1 while loading a new dataset and still serving the old one",
          loading == LOADING_BESIDE);
    info_snapshot(n, out);
    GAUGE("rdb_changes_since_last_save", NUM, SUM, "redis_*", "Changes since the last successful save", f.dirty);
    GAUGE("rdb_bgsave_in_progress", NUM, MAX, "redis_*", "1 during a background save", saves);
    GAUGE("rdb_last_save_time", SEC, MIN, "redis_rdb_last_save_timestamp_seconds",
          "Unix time of the last successful save", f.last_save_ms / 1000);
    GAUGE("rdb_last_bgsave_status", TEXT, WORST, "redis_*", "1 if the last operation succeeded, 0 if it failed",
          f.last_ok ? "ok" : "err");
    GAUGE("rdb_last_bgsave_time_sec", SEC, MAX, "redis_rdb_last_bgsave_duration_sec",
          "Duration of the last background save; -1 if none", f.last_took_s);
    GAUGE("rdb_current_bgsave_time_sec", SEC, MAX, "redis_rdb_current_bgsave_duration_sec",
          "Duration of the current background save; -1 if none", f.current_s);
    GAUGE("rdb_saves", NUM, MIN, "redis_*_total", "Saves since startup", f.saves);
    GAUGE("rdb_last_cow_size", BYTES, SUM, "redis_*_bytes", "Copy-on-write bytes of the last background save",
          figures->cow_save);
    GAUGE("rdb_last_load_keys_expired", NUM, SUM, "redis_rdb_last_load_expired_keys",
          "Expired keys skipped at the last load", loaded->expired);
    GAUGE("rdb_last_load_keys_loaded", NUM, SUM, "redis_rdb_last_load_loaded_keys", "Keys loaded by the last RDB load",
          loaded->keys);
    FIELD("rdb_last_load_keys_skipped", NUM, SUM,
          "Keys skipped during the last load because of `rdb-skip-unsupported-keys`", loaded->foreign);
    aof_info(node_aof(n), out);
    FIELD("slot_migration_fork_in_progress", NUM, MAX, "1 while a forked process copies slots",
          slot_jobs_figures(n).forked);
    GAUGE("module_fork_in_progress", NUM, MAX, "redis_*", "1 while a module child process is running", 0);
    GAUGE("module_fork_last_cow_size", BYTES, SUM, "redis_*", "Copy-on-write bytes of the last module child process",
          0);
    aof_info_files(node_aof(n), out);
    loading_info(node_loading(n), out);
    const struct stats *stats = node_stats(n);
    GAUGE("backup_oldest_time", SEC, MAX, "ouro_backup_oldest_timestamp_seconds",
          "Earliest restorable Unix time; 0 if unknown", stats->backup.oldest_s);
    GAUGE("backup_newest_time", SEC, MIN, "ouro_backup_newest_timestamp_seconds",
          "Latest restorable Unix time; 0 if unknown", stats->backup.newest_s);
    GAUGE("backup_age_seconds", SEC, MAX, "ouro_*", "Age of the last backup; the uptime if none has been reported",
          stats_backup_age(stats, node_start_ms(n), io_now_wall(node_io(n)) / 1000));
    GAUGE("backup_gap_seconds", SEC, MAX, "ouro_*", "Seconds of the last 24 hours that the archive cannot restore",
          stats->backup.gap_s);
    FIELD("backup_replid", TEXT, ONE, "Replication ID that the last backup covers; empty if unknown",
          stats->backup.replid);
    FIELD("backup_offset", NUM, ONE, "Replication offset up to which the last backup covers that ID",
          stats->backup.offset);
}

void info_cpu(struct node *n, struct stat_out *out)
{
    struct process_usage u;
    process_usage_get(&u);
    COUNTER("used_cpu_sys", SEC, SUM, "redis_cpu_sys_seconds_total", "System CPU seconds of the process", u.sys_s);
    COUNTER("used_cpu_user", SEC, SUM, "redis_cpu_user_seconds_total", "User CPU seconds", u.user_s);
    COUNTER("used_cpu_sys_children", SEC, SUM, "redis_cpu_sys_children_seconds_total", "CPU seconds of child processes",
            u.sys_children_s);
    COUNTER("used_cpu_user_children", SEC, SUM, "redis_cpu_user_children_seconds_total",
            "CPU seconds of child processes", u.user_children_s);
    COUNTER("used_cpu_sys_main_thread", SEC, SUM, "redis_cpu_sys_main_thread_seconds_total",
            "CPU seconds of the main thread", u.sys_thread_s);
    COUNTER("used_cpu_user_main_thread", SEC, SUM, "redis_cpu_user_main_thread_seconds_total",
            "CPU seconds of the main thread", u.user_thread_s);
    struct process_load load;
    process_load_get(&load);
    COUNTER("used_active_time_main_thread", SEC, SUM, "redis_active_time_main_thread_seconds_total",
            "Time that the event loop was active; rate() gives its utilization", load.active_s);
    const int threads = io_thread_stats(node_io(n)).threads;
    for (int i = 1; i < threads; i++)
        if (LINES("used_active_time_io_thread_[0-9]*", "Time that an I/O thread was active", STAT_SUM))
            buf_printf(out->text, "used_active_time_io_thread_%d:%.6f\r\n", i, io_thread_active_s(node_io(n), i));
}

static void info_io_threads(struct node *n, struct stat_out *out, double loop_active_s)
{
    struct io *io = node_io(n);
    const struct io_thread_stats now = io_thread_stats(io);
    COUNTER("used_capacity_time", SEC, SUM, "ouro_capacity_used_seconds_total",
            "Grows by 1 per second on a saturated node, with any number of I/O threads",
            io_capacity_used_s(io, loop_active_s));
    GAUGE("io_threads_usable", NUM, MAX, "ouro_*", "The value of io-threads, limited to the usable CPUs", now.threads);
    GAUGE("io_threaded_clients", NUM, SUM, "ouro_*", "Clients that I/O threads serve now", now.clients);
    COUNTER("io_threaded_handovers", NUM, SUM, "ouro_*_total", "Times that a client moved to an I/O thread",
            io_stats(io)->lent - node_stats(n)->base_lent);
    COUNTER("io_threads_active_time", SEC, SUM, "ouro_io_threads_active_seconds_total",
            "Time that the I/O threads were active, in total", io_threads_active_s(io));
}

void info_cpu_wait(struct node *n, struct stat_out *out)
{
    struct process_load load;
    process_load_get(&load);
    COUNTER("cpu_wait_main_thread", SEC, SUM, "ouro_cpu_wait_seconds_total",
            "Time that the event loop was runnable but waiting for a CPU", load.wait_s);
    COUNTER("cpu_throttled", SEC, SUM, "ouro_*_seconds_total",
            "Time that the process was throttled by the container's CPU limit", load.throttled_s);
    info_io_threads(n, out, load.active_s);
}

void info_modules(struct node *n, struct stat_out *out)
{
    if (node_options(n)->process.json_enabled && LINES("module", "`ReJSON`, with `json-enabled yes`", STAT_ONE))
        buf_printf(out->text, "module:name=%s,ver=%d,api=1,filters=0,usedby=[],using=[],options=[]\r\n",
                   JSON_MODULE_NAME, JSON_MODULE_VERSION);
}

void info_cluster(struct node *n, struct stat_out *out)
{
    GAUGE("cluster_enabled", NUM, ZERO, "redis_*", "1 in cluster mode", node_cluster(n) != NULL);
    secret_write_info(n, out);
}

void info_keyspace(struct node *n, struct stat_out *out)
{
    struct keyspace *ks = node_keyspace(n);
    if (!LINES("db[0-9]*", "Keys, keys with a TTL, and their average TTL", STAT_SUM, STAT_SUM, STAT_MEAN))
        return;
    for (struct db *db = ks_next_used(ks, NULL); db; db = ks_next_used(ks, db)) {
        uint64_t keys = db_visible_size(db);
        if (keys == 0)
            continue;
        buf_printf(out->text, "db%d:keys=%llu,expires=%llu,avg_ttl=%lld\r\n", db_id(db), (unsigned long long)keys,
                   (unsigned long long)db_visible_volatile(db), (long long)db_avg_ttl(db));
    }
}
