/* The rows of the directives that act in this server, grouped by the part whose struct they fill
 * (see options.h).
 *
 * A row's macro checks the member's type. `apply` names the effects of a change at run time (apply.h); functions
 * named check_* reject or clamp a new value. */
#include "server/base/options.h"

#include <ctype.h>
#include <errno.h>
#include <limits.h>
#include <locale.h>
#include <stdio.h>
#include <syslog.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "server/base/parts.h"
#include "server/clients/acl.h"
#include "server/config/apply.h"
#include "server/io.h"
#include "server/config/options_rows.h"
#include "server/base/version.h"
#include "server/config/options_private.h"

/* ---- net ---- */

static const struct config_word io_backend_words[] = {
    { "auto", IO_BACKEND_AUTO },
    { "io_uring", IO_BACKEND_URING },
    { "epoll", IO_BACKEND_EPOLL },
    { NULL },
};

/* It stands in a line of INFO. */
static const char *check_zone(void *base)
{
    for (const char *p = ((const struct net_config *)base)->availability_zone; *p; p++)
        if ((unsigned char)*p < ' ' || *p == 0x7f)
            return "the availability zone must not contain control characters";
    return NULL;
}

#ifndef SHUTDOWN_ON_SIGTERM
#define SHUTDOWN_ON_SIGTERM "default"
#endif
/* It is "private" in the container image, whose clients are never on its loopback interface. */
#ifndef PROTECTED_MODE
#define PROTECTED_MODE "yes"
#endif

static int set_protected_mode(void *base, const struct config_row *row, int argc, const struct bytes *argv, bool adds,
                              const char **ret_error)
{
    struct net_config *net = base;
    if (argc != 1 || !(bytes_is(argv[0], "yes") || bytes_is(argv[0], "no") || bytes_is(argv[0], "private"))) {
        *ret_error = argc == 1 ? "argument must be 'yes' or 'no'" : "wrong number of arguments"; /* as in Redis */
        return -EINVAL;
    }
    net->protected_mode = bytes_is(argv[0], "yes");
    net->bars_public = bytes_is(argv[0], "private");
    return 0;
}

static void get_protected_mode(const void *base, const struct config_row *row, struct buf *b)
{
    const struct net_config *net = base;
    if (net->bars_public)
        (void)buf_append_str(b, "private");
    else
        (void)buf_append_str(b, net->protected_mode ? "yes" : "no");
}

static const struct config_special special_protected_mode = { .set = set_protected_mode, .get = get_protected_mode };

#define BASE net_config
static const struct config_row net_rows[] = {
    SPECIAL("bind", special_bind, "* -::*", .flags = CONFIG_PER_NODE | CONFIG_WORDS,
            .apply = APPLY_TCP_PORT | APPLY_TLS_PORT | APPLY_GATEWAY_PORT | APPLY_GATEWAY_TLS_PORT | APPLY_BUS_PORT |
                     APPLY_DISCOVERY_PORTS),
    STRING_OR_NULL("bind-source-addr", bind_source_addr, PER_NODE),
    INT("port", port, "6379", 0, 65535,
        .apply = APPLY_TCP_PORT | APPLY_TITLE | APPLY_HISTORY | APPLY_REPLICATION | APPLY_CLUSTER, PER_NODE),
    INT("tcp-backlog", tcp_backlog, "511", 0, INT_MAX, IMMUTABLE),
    INT("tcp-keepalive", tcp_keepalive, "300", 0, INT_MAX),
    STRING_OR_NULL("unixsocket", unixsocket, IMMUTABLE),
    ROW("unixsocketperm", CONFIG_OCTAL, AT(unixsocketperm, unsigned), "0", .max = 0777, IMMUTABLE),
    STRING("unixsocketgroup", unixsocketgroup, NULL, IMMUTABLE),
    SPECIAL("protected-mode", special_protected_mode, PROTECTED_MODE),
    I64("maxclients", maxclients, "10000", 1, UINT32_MAX, .apply = APPLY_MAXCLIENTS),
    INT("timeout", timeout, "0", 0, INT_MAX),
    ENUM("io-backend", io_backend, "auto", io_backend_words, .apply = APPLY_STARTUP_ONLY, PER_NODE),
    INT("io-threads", io_threads, "1", 1, 128, .flags = CONFIG_APPLY_SAME, .apply = APPLY_IO_THREADS),
    BOOL("io-threads-always-active", io_threads_always_active, "no", .apply = APPLY_IO_THREADS),
    BOOL("io-threads-do-reads", io_threads_do_reads, "no", IMMUTABLE),
    I64("socket-mark-id", socket_mark_id, "0", 0, UINT32_MAX, IMMUTABLE),
    STRING("availability-zone", availability_zone, "", .check = check_zone, .apply = APPLY_CLUSTER, PER_NODE),
    INT("http-port", http_port, "0", 0, 65535, .apply = APPLY_HTTP_PORT, PER_NODE),
    ROW("http-bind", CONFIG_SPECIAL, AT(http_bind, char *), "127.0.0.1", .special = &special_names,
        .flags = CONFIG_PER_NODE | CONFIG_WORDS, .apply = APPLY_HTTP_PORT),
    ROW("http-hosts", CONFIG_SPECIAL, AT(http_hosts, char *), "", .special = &special_names,
        .flags = CONFIG_PER_NODE | CONFIG_WORDS),
    CONFIG_ROWS_END,
};
#undef BASE

/* ---- clients ---- */

#define BASE client_config
static const struct config_word pubsub_words[] = { { "allchannels", ACL_PUBSUB_ALL },
                                                   { "resetchannels", ACL_PUBSUB_NONE },
                                                   { NULL } };
static const struct config_row client_rows[] = {
    SPECIAL("client-output-buffer-limit", special_output_limit,
            "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
            .flags = CONFIG_WORDS | CONFIG_MULTI | CONFIG_KEYED, .apply = APPLY_REPLICATION),
    MEMORY("client-query-buffer-limit", client_query_buffer_limit, "1gb", 1024 * 1024, INT64_MAX),
    MEMORY("proto-max-bulk-len", proto_max_bulk_len, "512mb", 1024 * 1024, INT64_MAX),
    ROW("maxmemory-clients", CONFIG_MEMORY_SIGNED, AT(maxmemory_clients, int64_t), "0",
        .apply = APPLY_CLIENT_MEMORY),
    SECRET("requirepass", requirepass, "", .flags = CONFIG_SENSITIVE, .apply = APPLY_REQUIREPASS),
    STRING("aclfile", aclfile, NULL, IMMUTABLE),
    ENUM("acl-pubsub-default", acl_pubsub_default, "resetchannels", pubsub_words),
    I64("acllog-max-len", acllog_max_len, "128", 0, INT64_MAX),
    BOOL("error-hints", error_hints, "yes"),
    ROW("tracking-table-max-keys", CONFIG_I64, AT(tracking_table_max_keys, uint64_t), "1000000",
        .max = INT64_MAX, .apply = APPLY_TRACKING),
    CONFIG_ROWS_END,
};
#undef BASE

/* ---- process ---- */

static const struct config_word loglevel_words[] = {
    { "debug", LOG_LEVEL_DEBUG },     { "verbose", LOG_LEVEL_VERBOSE },
    { "notice", LOG_LEVEL_NOTICE },   { "warning", LOG_LEVEL_WARNING },
    { "nothing", LOG_LEVEL_NOTHING }, { NULL },
};
static const struct config_word facility_words[] = {
    { "user", LOG_USER },     { "local0", LOG_LOCAL0 },
    { "local1", LOG_LOCAL1 }, { "local2", LOG_LOCAL2 },
    { "local3", LOG_LOCAL3 }, { "local4", LOG_LOCAL4 },
    { "local5", LOG_LOCAL5 }, { "local6", LOG_LOCAL6 },
    { "local7", LOG_LOCAL7 }, { NULL },
};
static const struct config_word supervised_words[] = {
    { "upstart", SUPERVISED_UPSTART },
    { "systemd", SUPERVISED_SYSTEMD },
    { "auto", SUPERVISED_AUTO },
    { "no", SUPERVISED_NO },
    { NULL },
};
static const struct config_word protected_words[] = {
    { "no", PROTECTED_NO },
    { "yes", PROTECTED_YES },
    { "local", PROTECTED_LOCAL },
    { NULL },
};
static const struct config_word shutdown_words[] = {
    { "default", SHUTDOWN_DEFAULT }, { "save", SHUTDOWN_SAVE },   { "nosave", SHUTDOWN_NOSAVE },
    { "now", SHUTDOWN_NOW },         { "force", SHUTDOWN_FORCE }, { "failover", SHUTDOWN_FAILOVER, .unlisted = true },
    { "safe", SHUTDOWN_SAFE, .unlisted = true }, { NULL },
};
static const struct config_word oom_words[] = {
    { "no", OOM_ADJUST_NO },
    { "yes", OOM_ADJUST_RELATIVE },
    { "relative", OOM_ADJUST_RELATIVE },
    { "absolute", OOM_ADJUST_ABSOLUTE },
    { NULL },
};

enum { HZ_MIN = 1, HZ_MAX = 500 };

static const char *check_hz(void *base)
{
    struct process_config *p = base; /* more of a hint: too much is made the most, not refused */
    p->hz = p->hz < HZ_MIN ? HZ_MIN : p->hz > HZ_MAX ? HZ_MAX : p->hz;
    return NULL;
}

/* A smaller limit would not even leave room for the libraries. */
static const char *check_lua_memory(void *base)
{
    uint64_t limit = ((const struct process_config *)base)->lua_memory_limit;
    return limit && limit < 1024 * 1024 ? "argument must be 0 (no limit) or at least 1mb" : NULL;
}

static const char *check_shutdown(void *base)
{
    const struct process_config *p = base;
    unsigned both = SHUTDOWN_SAVE | SHUTDOWN_NOSAVE;
    if ((p->shutdown_on_sigint & both) == both || (p->shutdown_on_sigterm & both) == both)
        return "shutdown options SAVE and NOSAVE can't be used simultaneously";
    return NULL;
}

static const char *check_locale(void *base)
{
    const struct process_config *p = base;
    /* newlocale accepts a list such as "LC_COLLATE=C;LC_CTYPE=C", but setlocale does not for a single category. */
    bool is_list = strchr(p->locale_collate, ';') != NULL;
    locale_t locale = is_list ? (locale_t)0 : newlocale(LC_COLLATE_MASK, p->locale_collate, (locale_t)0);
    if (!locale)
        return "Invalid locale name";
    freelocale(locale);
    return NULL;
}

/* A variable of the title's template at `p` ("{port}"): its length, 0 = unknown. *ret_shows: it is
 * never empty. */
static size_t title_variable(const char *p, bool *ret_shows)
{
    static const struct {
        const char *name;
        bool shows;
    } variables[] = {
        { "{title}", false },      { "{listen-addr}", true }, { "{server-mode}", false },
        { "{port}", true },        { "{tls-port}", true },    { "{unixsocket}", false },
        { "{config-file}", true },
    };
    for (size_t i = 0; i < sizeof(variables) / sizeof(variables[0]); i++) {
        size_t n = strlen(variables[i].name);
        if (strncmp(p, variables[i].name, n) == 0) {
            *ret_shows |= variables[i].shows;
            return n;
        }
    }
    return 0;
}

static const char *check_title(void *base)
{
    static const char bad[] = "template format is invalid or contains unknown variables";
    const struct process_config *p = base;
    bool shows = false; /* something is left when title, mode and socket are empty */
    for (const char *t = p->proc_title_template; *t;) {
        if (*t == '{') {
            size_t n = title_variable(t, &shows);
            if (!n)
                return bad;
            t += n;
        } else {
            shows |= !isspace((unsigned char)*t);
            t++;
        }
    }
    return shows ? NULL : bad;
}

static const char *check_version(void *base)
{
    const struct process_config *p = base;
    return redis_version_parse(p->announce_redis_version) >= REDIS_VERSION_NUMBER
               ? NULL
               : "argument must be a Redis version no lower than " REDIS_VERSION;
}

#define BASE process_config
static const struct config_row process_rows[] = {
    BOOL("daemonize", daemonize, "no", IMMUTABLE),
    ENUM("supervised", supervised, "no", supervised_words, IMMUTABLE),
    STRING("pidfile", pidfile, NULL, IMMUTABLE),
    SPECIAL("dir", special_dir, NULL, .flags = CONFIG_PER_NODE | CONFIG_PROTECTED | CONFIG_NOT_LOADING,
            .apply = APPLY_HISTORY | APPLY_STRONG),
    INT("databases", databases, "16", 1, INT_MAX, IMMUTABLE),
    ENUM("loglevel", loglevel, "notice", loglevel_words, .apply = APPLY_LOG),
    STRING("logfile", logfile, NULL, IMMUTABLE),
    BOOL("hide-user-data-from-log", hide_user_data, "no", .apply = APPLY_LOG),
    BOOL("syslog-enabled", syslog_enabled, "no", IMMUTABLE),
    STRING("syslog-ident", syslog_ident, "redis", IMMUTABLE),
    ENUM("syslog-facility", syslog_facility, "local0", facility_words, IMMUTABLE),
    BOOL("crash-log-enabled", crash_log_enabled, "yes", .apply = APPLY_CRASH_LOG),
    BOOL("crash-memcheck-enabled", crash_memcheck_enabled, "yes", .apply = APPLY_CRASH_LOG),
    BOOL("use-exit-on-panic", use_exit_on_panic, "no", .flags = CONFIG_HIDDEN,
         .apply = APPLY_CRASH_LOG),
    INT("watchdog-period", watchdog_period, "0", 0, INT_MAX, .flags = CONFIG_HIDDEN,
        .apply = APPLY_WATCHDOG),
    BOOL("always-show-logo", always_show_logo, "no", IMMUTABLE),
    BOOL("set-proc-title", set_proc_title, "yes", IMMUTABLE),
    STRING("proc-title-template", proc_title_template, "{title} {listen-addr} {server-mode}",
           .check = check_title, .apply = APPLY_TITLE),
    STRING("locale-collate", locale_collate, NULL, .check = check_locale, .apply = APPLY_LOCALE),
    I64("busy-reply-threshold", busy_reply_threshold, "5000", 0, INT64_MAX, OLD_NAME("lua-time-limit")),
    MEMORY("lua-memory-limit", lua_memory_limit, "1gb", 0, INT64_MAX, .check = check_lua_memory),
    INT("hz", hz, "10", 0, INT_MAX, .check = check_hz),
    BOOL("dynamic-hz", dynamic_hz, "yes"),
    BOOL("disable-thp", disable_thp, "yes", IMMUTABLE),
    BOOL("jemalloc-bg-thread", jemalloc_bg_thread, "yes", .apply = APPLY_ALLOCATOR),
    BOOL("auto-compaction", auto_compaction, "yes"),
    BOOL("activedefrag", activedefrag, "no"),
    INT("active-defrag-cycle-min", defrag_cycle_min, "1", 1, 99),
    INT("active-defrag-cycle-max", defrag_cycle_max, "25", 1, 99),
    INT("active-defrag-threshold-lower", defrag_threshold_lower, "10", 0, 1000),
    INT("active-defrag-threshold-upper", defrag_threshold_upper, "100", 0, 1000),
    MEMORY("active-defrag-ignore-bytes", defrag_ignore_bytes, "100mb", 1, INT64_MAX),
    I64("active-defrag-max-scan-fields", defrag_max_scan_fields, "1000", 1, INT64_MAX),
    ENUM("oom-score-adj", oom_score_adj, "no", oom_words, .apply = APPLY_OOM_SCORE),
    SPECIAL("oom-score-adj-values", special_oom_values, "0 200 800", .flags = CONFIG_WORDS,
            .apply = APPLY_OOM_SCORE),
    STRING("server_cpulist", server_cpulist, NULL, IMMUTABLE, OLD_NAME("server-cpulist")),
    STRING("bio_cpulist", bio_cpulist, NULL, IMMUTABLE, OLD_NAME("bio-cpulist")),
    STRING("aof_rewrite_cpulist", aof_rewrite_cpulist, NULL, IMMUTABLE, OLD_NAME("aof-rewrite-cpulist")),
    STRING("bgsave_cpulist", bgsave_cpulist, NULL, IMMUTABLE, OLD_NAME("bgsave-cpulist")),
    STRING("ignore-warnings", ignore_warnings, NULL),
    STRING("announce-redis-version", announce_redis_version, REDIS_VERSION, .check = check_version,
           .apply = APPLY_VERSION),
    BOOL("json-enabled", json_enabled, "no"),
    ENUM("enable-protected-configs", enable_protected_configs, "no", protected_words, IMMUTABLE),
    ENUM("enable-debug-command", enable_debug_command, "no", protected_words, IMMUTABLE),
    ENUM("enable-module-command", enable_module_command, "no", protected_words, IMMUTABLE),
    FLAGS("shutdown-on-sigint", shutdown_on_sigint, "default", shutdown_words,
          .check = check_shutdown),
    FLAGS("shutdown-on-sigterm", shutdown_on_sigterm, SHUTDOWN_ON_SIGTERM, shutdown_words,
          .check = check_shutdown),
    INT("shutdown-timeout", shutdown_timeout, "10", 0, INT_MAX),
    CONFIG_ROWS_END,
};
#undef BASE

/* ---- slow log and latency ---- */

#define BASE monitor_config
static const struct config_row monitor_rows[] = {
    I64("slowlog-log-slower-than", slowlog_log_slower_than, "10000", -1, INT64_MAX, .apply = APPLY_SLOWLOG,
        OLD_NAME("commandlog-execution-slower-than")), /* of Valkey: later, but the same */
    I64("slowlog-max-len", slowlog_max_len, "128", 0, INT64_MAX, .apply = APPLY_SLOWLOG,
        OLD_NAME("commandlog-slow-execution-max-len")),
    I64("commandlog-request-larger-than", request_larger_than, "1048576", -1, INT64_MAX, .apply = APPLY_SLOWLOG),
    I64("commandlog-large-request-max-len", large_request_max_len, "128", 0, INT64_MAX, .apply = APPLY_SLOWLOG),
    I64("commandlog-reply-larger-than", reply_larger_than, "1048576", -1, INT64_MAX, .apply = APPLY_SLOWLOG),
    I64("commandlog-large-reply-max-len", large_reply_max_len, "128", 0, INT64_MAX, .apply = APPLY_SLOWLOG),
    I64("latency-monitor-threshold", latency_monitor_threshold, "0", 0, INT64_MAX, .apply = APPLY_SLOWLOG),
    BOOL("latency-tracking", latency_tracking, "yes"),
    SPECIAL("latency-tracking-info-percentiles", special_percentiles, "50 99 99.9",
            .flags = CONFIG_WORDS),
    CONFIG_ROWS_END,
};
#undef BASE

/* ---- encodings ---- */

#define BASE types_limits
static const struct config_row types_rows[] = {
    I64("hash-max-listpack-entries", hash_max_listpack_entries, "512", 0, INT64_MAX,
        OLD_NAME("hash-max-ziplist-entries")),
    MEMORY_I64("hash-max-listpack-value", hash_max_listpack_value, "64", 0, INT64_MAX,
               OLD_NAME("hash-max-ziplist-value")),
    I64("set-max-intset-entries", set_max_intset_entries, "512", 0, INT64_MAX),
    I64("set-max-listpack-entries", set_max_listpack_entries, "128", 0, INT64_MAX),
    I64("set-max-listpack-value", set_max_listpack_value, "64", 0, INT64_MAX),
    I64("zset-max-listpack-entries", zset_max_listpack_entries, "128", 0, INT64_MAX,
        OLD_NAME("zset-max-ziplist-entries")),
    MEMORY_I64("zset-max-listpack-value", zset_max_listpack_value, "64", 0, INT64_MAX,
               OLD_NAME("zset-max-ziplist-value")),
    INT("list-max-listpack-size", list_max_listpack_size, "-2", INT_MIN, INT_MAX,
        OLD_NAME("list-max-ziplist-size")),
    INT("list-compress-depth", list_compress_depth, "0", 0, INT_MAX),
    MEMORY_I64("stream-node-max-bytes", stream_node_max_bytes, "4kb", 0, INT64_MAX),
    I64("stream-node-max-entries", stream_node_max_entries, "100", 0, INT64_MAX),
    MEMORY_I64("hll-sparse-max-bytes", hll_sparse_max_bytes, "3000", 0, INT64_MAX),
    CONFIG_ROWS_END,
};
#undef BASE

/* ---- keyspace ---- */

static const struct config_word policy_words[] = {
    { "volatile-lru", POLICY_VOLATILE_LRU },
    { "volatile-lfu", POLICY_VOLATILE_LFU },
    { "volatile-random", POLICY_VOLATILE_RANDOM },
    { "volatile-ttl", POLICY_VOLATILE_TTL },
    { "allkeys-lru", POLICY_ALLKEYS_LRU },
    { "allkeys-lfu", POLICY_ALLKEYS_LFU },
    { "allkeys-random", POLICY_ALLKEYS_RANDOM },
    { "noeviction", POLICY_NOEVICTION },
    { NULL },
};

#define BASE ks_config
#define LAZYFREE(n, m) ROW(n, CONFIG_SPECIAL, AT(m, enum ks_del), "auto", .special = &special_lazyfree)
static const struct config_row keyspace_rows[] = {
    SPECIAL("maxmemory", special_maxmemory, "0", .flags = CONFIG_APPLY_SAME, .apply = APPLY_MAXMEMORY | APPLY_STRONG),
    ENUM("maxmemory-policy", maxmemory_policy, "noeviction", policy_words, .apply = APPLY_STRONG),
    SPECIAL("cache-databases", special_cache_dbs, "", .flags = CONFIG_WORDS | CONFIG_DROP_DEFAULT,
            .apply = APPLY_STRONG),
    INT("maxmemory-samples", maxmemory_samples, "5", 1, INT_MAX),
    INT("maxmemory-eviction-tenacity", maxmemory_eviction_tenacity, "10", 0, 100),
    INT("lfu-log-factor", lfu_log_factor, "10", 0, INT_MAX),
    INT("lfu-decay-time", lfu_decay_time, "1", 0, INT_MAX),
    LAZYFREE("lazyfree-lazy-eviction", lazyfree_lazy_eviction),
    LAZYFREE("lazyfree-lazy-expire", lazyfree_lazy_expire),
    LAZYFREE("lazyfree-lazy-server-del", lazyfree_lazy_server_del),
    LAZYFREE("lazyfree-lazy-user-del", lazyfree_lazy_user_del),
    LAZYFREE("lazyfree-lazy-user-flush", lazyfree_lazy_user_flush),
    INT("active-expire-effort", active_expire_effort, "1", 1, 10),
    SPECIAL("notify-keyspace-events", special_notify, ""),
    CONFIG_ROWS_END,
};
#undef BASE

/* ---- lines that stand in files only ---- */

static int rename_line(void *owner, struct config *c, const struct config_line *line,
                       const char **ret_error)
{
    (void)owner, (void)c;
    int r = command_rename(line->argv[1], line->argv[2]);
    if (r == -ENOENT)
        *ret_error = "No such command in rename-command";
    else if (r < 0)
        *ret_error = "Target command name already exists";
    return r < 0 ? -EINVAL : 0;
}

/* user <name> <rules>: looked at here, so that the error names the line; taken at the start of the node (acl_start).
 * A line of an included file may be replaced behind the include: CONFIG REWRITE does so. */
static int user_line(void *owner, struct config *c, const struct config_line *line, const char **ret_error)
{
    (void)owner;
    for (int i = 0; i < config_line_count(c) - 1; i++) { /* the last one is this */
        const struct config_line *other = config_line_at(c, i);
        if (!bytes_is(other->argv[0], "user") || !bytes_eq(other->argv[1], line->argv[1]) ||
            (other->in_include && !line->in_include))
            continue;
        *ret_error = config_error("Error in user declaration '%.*s': Duplicate user found. A user can only be defined "
                                  "once in config files",
                                  (int)(line->argv[1].n < 128 ? line->argv[1].n : 128), line->argv[1].p);
        return -EINVAL;
    }
    const char *why = acl_check_words(line->argc - 2, line->argv + 2);
    if (why)
        *ret_error = config_error("Error in user declaration '%.*s': %s",
                                  (int)(line->argv[1].n < 128 ? line->argv[1].n : 128), line->argv[1].p, why);
    return why ? -EINVAL : 0;
}

static void state_users(void *owner, struct config *c, const struct config_row *row)
{
    acl_state_lines(owner, c, row);
}

static const struct config_line_rule lines[] = {
    { "user", 1, INT_MAX, user_line, state_users },
    { "rename-command", 2, 2, rename_line, NULL },
    CONFIG_LINE_RULES_END,
};

void options_attach(struct options *o, struct config *c, struct node *node)
{
    o->later = later_new();
    o->newer = newer_new();
    config_attach(c, net_rows, &o->net, node);
    config_attach(c, client_rows, &o->client, node);
    config_attach(c, process_rows, &o->process, node);
    config_attach(c, monitor_rows, &o->monitor, node);
    config_attach(c, types_rows, &o->types, node);
    config_attach(c, keyspace_rows, &o->keyspace, node);
    config_attach(c, replication_rows, &o->replication, node);
    config_attach(c, persist_rows, &o->persist, node);
    config_attach(c, cluster_rows, &o->cluster, node);
    config_attach(c, gateway_rows, &o->gateway, node);
    config_attach(c, tls_rows, &o->tls, node);
    config_attach(c, later_rows, o->later, node);
    config_attach(c, newer_rows, o->newer, node);
    config_attach_lines(c, lines, node);
    config_attach_lines(c, later_lines, node);
}

void options_done(struct options *o)
{
    special_bind_done(&o->net);
    special_names_done(&o->net);
    mem_free(o->replication.replicaof);
    mem_free(o->cluster.secret);
    persist_config_done(&o->persist);
    later_free(o->later);
    o->later = NULL;
    mem_free(o->newer);
    o->newer = NULL;
}
