/* The order of the scrape steps, and the metrics that are more than a single INFO field (see scrape.h). */
#include "server/http/scrape.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "server/base/latency.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/base/version.h"
#include "server/clients/certificates.h"
#include "server/clients/slowlog.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/observe/info.h"
#include "server/io.h"
#include "server/loop/process.h"
#include "server/http/scrape_inner.h"

void scrape_one(struct scrape *s, const char *name, const char *type, const char *help, double v)
{
    metrics_family(&s->text, name, type, help);
    metrics_open(&s->text, name, 0, NULL);
    metrics_value(&s->text, v);
}

void scrape_open(struct scrape *s, const struct family *f, int n, const struct metrics_label *labels)
{
    if (!s->headed)
        metrics_family(&s->text, f->name, f->type, f->help);
    s->headed = true;
    metrics_open(&s->text, f->name, n, labels);
}

bool scrape_each(struct scrape *s, int families, int items, scrape_item_fn *item)
{
    enum { BETWEEN_CLOCK_READS = 8, BUDGET_US = 100 };
    usec_t end = clock_monotonic_us() + BUDGET_US;
    for (int i = 1; s->family < families && (i % BETWEEN_CLOCK_READS || clock_monotonic_us() < end); i++) {
        if (s->item < items)
            item(s, s->family, s->item++);
        if (s->item < items)
            continue;
        s->family++;
        s->item = 0;
        s->headed = false;
    }
    if (s->family < families)
        return true;
    s->family = 0;
    return false;
}

static struct repl_view replication_of(struct node *n)
{
    struct repl_view v;
    repl_view(replication_machine(node_replication(n)), replication_now(node_replication(n)), &v);
    return v;
}

static bool cluster(struct scrape *s)
{
    if (node_cluster(s->node))
        cluster_info(cluster_driver_machine(node_cluster(s->node)), &(struct stat_out){ STAT_TO_METRICS, &s->text });
    return false;
}

/* ---- several fields, or labels ---- */

static void write_instance(struct scrape *s)
{
    struct node *n = s->node;
    const struct options *o = node_options(n);
    const struct repl_view v = replication_of(n);
    bool sentinel = node_sentinel(n) != NULL;
    char pid[16], port[16];
    snprintf(pid, sizeof(pid), "%d", process_id());
    snprintf(port, sizeof(port), "%d", o->net.port ? o->net.port : o->tls.port);
    const struct metrics_label labels[] = {
        { "role", bytes_of_str(sentinel ? "" : v.replica ? "slave" : "master") },
        { "redis_version", bytes_of_str(o->process.announce_redis_version) },
        { "redis_build_id", bytes_of_str(OURO_VERSION) },
        { "redis_mode", bytes_of_str(node_mode(n)) },
        { "os", bytes_of_str(process_os()) },
        { "maxmemory_policy", bytes_of_str(sentinel ? "" : maxmemory_policy_name(o)) },
        { "tcp_port", bytes_of_str(port) },
        { "run_id", bytes_of_str(node_run_id(n)) },
        { "process_id", bytes_of_str(pid) },
        { "master_replid", bytes_of_str(sentinel ? "" : v.replid) },
    };
    static const struct family info = { "redis_instance_info", GAUGE, "Server information in labels; always 1" };
    s->headed = false;
    scrape_open(s, &info, sizeof(labels) / sizeof(*labels), labels);
    metrics_count(&s->text, 1);
    s->headed = false;
}

static bool server(struct scrape *s)
{
    scrape_one(s, "redis_up", GAUGE, "Always 1; alert on up == 0, because a server that is down cannot be scraped", 1);
    scrape_one(s, "redis_start_time_seconds", GAUGE, "Unix time at which the process started",
               (double)node_start_ms(s->node) / 1000);
    write_instance(s);
    return false;
}

static bool master(struct scrape *s)
{
    static const struct family info = { "redis_slave_info", GAUGE, "The master of this replica, in labels; always 1" };
    const struct repl_view v = replication_of(s->node);
    if (node_sentinel(s->node) || !v.replica)
        return false;
    char port[16];
    (void)snprintf(port, sizeof(port), "%d", v.master_port);
    bool read_only = node_options(s->node)->replication.replica_read_only;
    scrape_open(s, &info, 3,
                (struct metrics_label[]){ { "master_host", bytes_of_str(v.master_host) },
                                          { "master_port", bytes_of_str(port) },
                                          { "read_only", bytes_of_str(read_only ? "1" : "0") } });
    metrics_count(&s->text, 1);
    return false;
}

static void write_database(struct scrape *s, int family, int i)
{
    static const struct family families[] = {
        { "redis_db_keys", GAUGE, "Keys in the database" },
        { "redis_db_keys_expiring", GAUGE, "Keys with a TTL" },
        { "redis_db_avg_ttl_seconds", GAUGE, "Average time to live" },
    };
    const struct db *db = ks_db(node_keyspace(s->node), i);
    if (family == 2 && db_size(db) == 0)
        return;
    char name[16];
    snprintf(name, sizeof(name), "db%d", i);
    scrape_open(s, &families[family], 1, &(struct metrics_label){ "db", bytes_of_str(name) });
    if (family == 2)
        metrics_value(&s->text, (double)db_avg_ttl(db) / 1000);
    else
        metrics_count(&s->text, family ? db_visible_volatile(db) : db_visible_size(db));
}

static bool databases(struct scrape *s)
{
    return scrape_each(s, 3, ks_databases(node_keyspace(s->node)), write_database);
}

static void write_error(void *ctx, struct bytes code, uint64_t count)
{
    static const struct family errors = { "redis_errors_total", COUNTER, "Error replies by error code" };
    scrape_open(ctx, &errors, 1, &(struct metrics_label){ "err", code });
    metrics_count(&((struct scrape *)ctx)->text, count);
}

static bool errors(struct scrape *s)
{
    stats_each_error(node_stats(s->node), write_error, s);
    s->headed = false;
    return false;
}

static void write_output_limit(struct scrape *s, int family, int i)
{
    static const struct family families[] = {
        { "redis_config_client_output_buffer_limit_bytes", GAUGE, "Limits of client-output-buffer-limit" },
        { "redis_config_client_output_buffer_limit_overcome_seconds", GAUGE,
          "How long a client may exceed the soft limit" },
    };
    static const char *const classes[CLIENT_CLASSES] = { "normal", "slave", "pubsub" };
    const struct output_limit *l = &node_options(s->node)->client.output_limit[i / 2];
    bool soft = i % 2;
    if (family == 1 && !soft)
        return;
    scrape_open(s, &families[family], 2,
                (struct metrics_label[]){ { "class", bytes_of_str(classes[i / 2]) },
                                          { "limit", bytes_of_str(soft ? "soft" : "hard") } });
    metrics_count(&s->text, family ? (uint64_t)l->soft_s : soft ? l->soft : l->hard);
}

static bool limits(struct scrape *s)
{
    return !node_sentinel(s->node) && scrape_each(s, 2, 2 * CLIENT_CLASSES, write_output_limit);
}

static bool configuration(struct scrape *s)
{
    const struct options *o = node_options(s->node);
    const struct slowlog *slow = node_commandlog(s->node, COMMANDLOG_SLOW);
    const struct slowlog_entry *last = slowlog_first(slow);
    if (node_sentinel(s->node))
        return false;
    scrape_one(s, "redis_config_io_threads", GAUGE, "Configured I/O threads", o->net.io_threads);
    scrape_one(s, "redis_config_maxclients", GAUGE, "Value of maxclients", (double)o->net.maxclients);
    scrape_one(s, "redis_config_maxmemory", GAUGE, "Value of maxmemory", (double)o->keyspace.maxmemory);
    scrape_one(s, "redis_config_repl_backlog_size", GAUGE, "Configured size of the replication backlog",
               (double)o->replication.repl_backlog_size);
    scrape_one(s, "redis_slowlog_length", GAUGE, "Entries in the slow log", (double)slowlog_len(slow));
    scrape_one(s, "redis_slowlog_last_id", GAUGE, "ID of the newest slow log entry", last ? (double)last->id : 0);
    scrape_one(s, "redis_last_slow_execution_duration_seconds", GAUGE, "Duration of the newest slow log entry",
               last ? (double)last->value / 1e6 : 0);
    return false;
}

/* COMMANDLOG metrics, named as for Valkey 8.1. */
static bool command_logs(struct scrape *s)
{
    struct node *n = s->node;
    const struct monitor_config *o = &node_options(n)->monitor;
    const struct {
        const char *name, *help;
        int64_t value;
    } all[] = {
        { "redis_commandlog_slow_length", "Entries in the slow command log",
          slowlog_len(node_commandlog(n, COMMANDLOG_SLOW)) },
        { "redis_commandlog_slow_execution_max_len", "Maximum length of the slow command log", o->slowlog_max_len },
        { "redis_commandlog_execution_slower_than", "Threshold of the slow command log in microseconds",
          o->slowlog_log_slower_than },
        { "redis_commandlog_large_request_length", "Entries in the large request log",
          slowlog_len(node_commandlog(n, COMMANDLOG_LARGE_REQUEST)) },
        { "redis_commandlog_large_request_max_len", "Maximum length of the large request log",
          o->large_request_max_len },
        { "redis_commandlog_request_larger_than", "Threshold of the large request log in bytes",
          o->request_larger_than },
        { "redis_commandlog_large_reply_length", "Entries in the large reply log",
          slowlog_len(node_commandlog(n, COMMANDLOG_LARGE_REPLY)) },
        { "redis_commandlog_large_reply_max_len", "Maximum length of the large reply log", o->large_reply_max_len },
        { "redis_commandlog_reply_larger_than", "Threshold of the large reply log in bytes", o->reply_larger_than },
    };
    for (size_t i = 0; i < sizeof(all) / sizeof(*all) && !node_sentinel(n); i++)
        scrape_one(s, all[i].name, GAUGE, all[i].help, (double)all[i].value);
    return false;
}

static void write_spike(struct scrape *s, int family, int i)
{
    static const struct family families[] = {
        { "redis_latency_spike_last", GAUGE, "Unix time of the latest latency spike" },
        { "redis_latency_spike_duration_seconds", GAUGE, "Duration of the latest latency spike" },
    };
    const struct latency_series *l = latency_series_at(node_latency(s->node), i);
    const struct latency_sample *last = &l->samples[(l->next + LATENCY_SAMPLES - 1) % LATENCY_SAMPLES];
    scrape_open(s, &families[family], 1, &(struct metrics_label){ "event_name", bytes_of_str(l->event) });
    metrics_value(&s->text, family ? (double)last->ms / 1000 : (double)last->at_s);
}

static bool spikes(struct scrape *s)
{
    return scrape_each(s, 2, latency_series_count(node_latency(s->node)), write_spike);
}

/* Exports only certificates that exist, so that expiry alerts do not fire for a server without TLS. */
static bool certificates(struct scrape *s)
{
    static const struct family info = { "redis_tls_certificate_info", GAUGE,
                                        "The certificates in use, in labels; always 1" };
    struct certificate_view v;
    for (int i = 0; i < CERTIFICATE_KINDS; i++) {
        char name[64];
        v = certificates_at(node_certificates(s->node), i);
        (void)snprintf(name, sizeof(name), "redis_tls_%s_cert_expires_in_seconds", v.kind);
        if (v.serial[0])
            scrape_one(s, name, GAUGE, "Time until the certificate expires; 0 if it has expired", (double)v.left_s);
    }
    for (int i = 0; i < CERTIFICATE_KINDS; i++) {
        v = certificates_at(node_certificates(s->node), i);
        if (!v.serial[0])
            continue;
        scrape_open(s, &info, 2,
                    (struct metrics_label[]){ { "certificate", bytes_of_str(v.kind) },
                                              { "serial", bytes_of_str(v.serial) } });
        metrics_count(&s->text, 1);
    }
    return false;
}

/* ---- running the steps ---- */

/* clang-format off */
static const struct step {
    scrape_step_fn *write; /* either may be NULL */
    info_table *table;     /* written when `write` is done */
} steps[] = {
    { server, info_server }, { NULL, info_clients }, { NULL, info_memory }, { NULL, info_persistence },
    { NULL, info_stats }, { master, info_replication }, { NULL, info_held_replies }, { NULL, info_cpu },
    { NULL, info_cluster }, { cluster, info_sentinel }, { databases }, { errors }, { configuration }, { command_logs },
    { limits }, { spikes }, { certificates }, { scrape_replicas }, { scrape_libraries }, { scrape_turns },
    { scrape_history }, { scrape_build, info_cpu_wait }, { scrape_own }, { scrape_strong_state, info_strong },
    { NULL, info_gateway }, { scrape_scan_slots }, { scrape_heavy_slots }, { scrape_slots }, { scrape_sentinel },
    { scrape_findings }, { scrape_requests }, { scrape_commands }, { scrape_percentiles }, { scrape_histograms },
};
/* clang-format on */

struct scrape *scrape_new(struct node *n)
{
    struct scrape *s = mem_zalloc(sizeof(*s));
    s->node = n;
    s->text = BUF_INIT(BUF_UNLIMITED);
    return s;
}

void scrape_free(struct scrape *s)
{
    if (!s)
        return;
    buf_done(&s->text);
    mem_free(s);
}

bool scrape_step(struct scrape *s)
{
    usec_t began = clock_monotonic_us();
    if (s->step == 0 && s->family == 0 && s->item == 0) {
        buf_clear(&s->text);
        s->spent_before = s->spent;
        s->spent = 0;
    }
    const struct step *step = &steps[s->step];
    if (!step->write || !step->write(s)) {
        if (step->table)
            info_write_metrics(s->node, step->table, &s->text);
        s->step = (s->step + 1) % (sizeof(steps) / sizeof(*steps));
        s->headed = false;
    }
    s->spent += clock_monotonic_us() - began;
    return s->step != 0;
}

struct bytes scrape_text(const struct scrape *s)
{
    return buf_bytes(&s->text);
}

void scrape_forget(struct scrape *s)
{
    buf_done(&s->text);
    s->step = 0;
    s->family = s->item = 0;
    s->headed = false;
}
