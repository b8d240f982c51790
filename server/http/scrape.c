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
#include "server/observe/served_clients.h"
#include "server/io.h"
#include "server/loop/process.h"
#include "server/http/scrape_inner.h"

void scrape_family(struct scrape *s, const char *name, const char *type, const char *help)
{
    if (strcmp(s->headed, name) == 0)
        return;
    metrics_family(&s->text, name, type, help);
    (void)snprintf(s->headed, sizeof(s->headed), "%s", name);
}

void scrape_put(struct scrape *s, struct sample sample, int n, const struct metrics_label *labels)
{
    scrape_family(s, sample.name, sample.type, sample.help);
    metrics_open(&s->text, sample.name, n, labels);
    metrics_value(&s->text, sample.value);
}

void scrape_one(struct scrape *s, const char *name, const char *type, const char *help, double v)
{
    scrape_put(s, (struct sample){ name, type, help, v }, 0, NULL);
}

struct metrics_label scrape_number_label(const char *name, char *room, int64_t n)
{
    return (struct metrics_label){ name, bytes_of(room, num_format_i64(room, n)) };
}

bool scrape_each(struct scrape *s, int families, int items, scrape_item_fn *item)
{
    enum { STEP_ITEMS = 8 };
    for (int i = 0; s->family < families && i < STEP_ITEMS; i++) {
        if (s->item < items)
            item(s, s->family, s->item++);
        if (s->item < items)
            continue;
        s->family++;
        s->item = 0;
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

static bool server(struct scrape *s)
{
    struct node *n = s->node;
    const struct options *o = node_options(n);
    const struct repl_view v = replication_of(n);
    bool sentinel = node_sentinel(n) != NULL;
    const char *role = v.replica ? "slave" : "master";
    scrape_one(s, "redis_up", GAUGE, "Always 1; alert on up == 0, because a server that is down cannot be scraped", 1);
    scrape_one(s, "redis_start_time_seconds", GAUGE, "Unix time at which the process started",
               (double)node_start_ms(n) / 1000);
    scrape_put(s, (struct sample){ "redis_instance_info", GAUGE, "Server information in labels; always 1", 1 },
               LABELS(LABEL("role", sentinel ? "" : role), LABEL("redis_version", o->process.announce_redis_version),
                      LABEL("redis_build_id", OURO_VERSION), LABEL("redis_mode", node_mode(n)),
                      LABEL("os", process_os()), LABEL("maxmemory_policy", sentinel ? "" : maxmemory_policy_name(o)),
                      NUMBER_LABEL("tcp_port", o->net.port ? o->net.port : o->tls.port),
                      LABEL("run_id", node_run_id(n)), NUMBER_LABEL("process_id", process_id()),
                      LABEL("master_replid", sentinel ? "" : v.replid)));
    return false;
}

static bool master(struct scrape *s)
{
    const struct repl_view v = replication_of(s->node);
    if (!node_sentinel(s->node) && v.replica)
        scrape_put(s,
                   (struct sample){ "redis_slave_info", GAUGE, "The master of this replica, in labels; always 1", 1 },
                   LABELS(LABEL("master_host", v.master_host), NUMBER_LABEL("master_port", v.master_port),
                          NUMBER_LABEL("read_only", node_options(s->node)->replication.replica_read_only)));
    return false;
}

static void write_database(struct scrape *s, int family, int i)
{
    const struct db *db = ks_db(node_keyspace(s->node), i);
    const struct sample samples[] = {
        { "redis_db_keys", GAUGE, "Keys in the database", (double)db_visible_size(db) },
        { "redis_db_keys_expiring", GAUGE, "Keys with a TTL", (double)db_visible_volatile(db) },
        { "redis_db_avg_ttl_seconds", GAUGE, "Average time to live", (double)db_avg_ttl(db) / 1000 },
    };
    char name[16];
    (void)snprintf(name, sizeof(name), "db%d", i);
    if (family < 2 || db_size(db) > 0)
        scrape_put(s, samples[family], LABELS(LABEL("db", name)));
}

static bool databases(struct scrape *s)
{
    return scrape_each(s, 3, ks_databases(node_keyspace(s->node)), write_database);
}

static void write_error(void *ctx, struct bytes code, uint64_t count)
{
    scrape_put(ctx, (struct sample){ "redis_errors_total", COUNTER, "Error replies by error code", (double)count },
               LABELS({ "err", code }));
}

static bool errors(struct scrape *s)
{
    stats_each_error(node_stats(s->node), write_error, s);
    return false;
}

static void write_output_limit(struct scrape *s, int family, int i)
{
    static const char *const classes[CLIENT_CLASSES] = { "normal", "slave", "pubsub" };
    const struct output_limit *l = &node_options(s->node)->client.output_limit[i / 2];
    bool soft = i % 2;
    const struct sample samples[] = {
        { "redis_config_client_output_buffer_limit_bytes", GAUGE, "Limits of client-output-buffer-limit",
          (double)(soft ? l->soft : l->hard) },
        { "redis_config_client_output_buffer_limit_overcome_seconds", GAUGE,
          "How long a client may exceed the soft limit", (double)l->soft_s },
    };
    if (family == 0 || soft)
        scrape_put(s, samples[family], LABELS(LABEL("class", classes[i / 2]), LABEL("limit", soft ? "soft" : "hard")));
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
    scrape_one(s, "redis_config_maxclients", GAUGE, "Value of maxclients",
               served_clients_limit((double)o->net.maxclients));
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
    const struct latency_series *l = latency_series_at(node_latency(s->node), i);
    const struct latency_sample *last = &l->samples[(l->next + LATENCY_SAMPLES - 1) % LATENCY_SAMPLES];
    const struct sample samples[] = {
        { "redis_latency_spike_last", GAUGE, "Unix time of the latest latency spike", (double)last->at_s },
        { "redis_latency_spike_duration_seconds", GAUGE, "Duration of the latest latency spike",
          (double)last->ms / 1000 },
    };
    scrape_put(s, samples[family], LABELS(LABEL("event_name", l->event)));
}

static bool spikes(struct scrape *s)
{
    return scrape_each(s, 2, latency_series_count(node_latency(s->node)), write_spike);
}

/* Exports only certificates that exist, so that expiry alerts do not fire for a server without TLS. */
static bool certificates(struct scrape *s)
{
    const struct sample info = { "redis_tls_certificate_info", GAUGE, "The certificates in use, in labels; always 1",
                                 1 };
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
        if (v.serial[0])
            scrape_put(s, info, LABELS(LABEL("certificate", v.kind), LABEL("serial", v.serial)));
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
    { scrape_findings }, { scrape_requests }, { scrape_database_usage, info_databases },
    { scrape_user_usage, info_users }, { scrape_commands }, { scrape_percentiles }, { scrape_histograms },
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
        s->headed[0] = '\0';
        s->spent_before = s->spent;
        s->spent = 0;
    }
    const struct step *step = &steps[s->step];
    if (!step->write || !step->write(s)) {
        if (step->table)
            info_write_metrics(s->node, step->table, &s->text);
        s->step = (s->step + 1) % (sizeof(steps) / sizeof(*steps));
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
}
