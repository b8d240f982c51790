/* Directives of Redis 8 and Valkey 8 and 9 that Ouro does not implement, so that their configuration files load.
 *
 * A directive that only tunes or reports is validated, stored and rewritten, and a value other than its default is
 * logged as having no effect. A directive that clients or operators would rely on is accepted only with its default
 * value. CONFIG GET * lists none of them, because tools take that list for the features of the server.
 *
 * Those that Ouro does implement are in the other options*.c files, some of them as aliases. */
#include <limits.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "server/config/options_private.h"
#include "server/config/options_rows.h"

enum { ROWS_MAX = 80, FIRST_SLOT = __COUNTER__ + 1 };

/* Nothing reads the values, so each row simply takes the next slot. */
union value {
    bool flag;
    int word;
    int64_t number;
    char *text;
};
struct newer_config {
    union value slots[ROWS_MAX];
};

#define NEXT(name, type, def, how, ...) \
    ROW(name, type, (__COUNTER__ - FIRST_SLOT) * sizeof(union value), def, .flags = CONFIG_HIDDEN | (how), __VA_ARGS__)
#define SWITCH(name, def)         NEXT(name, CONFIG_BOOL, def, 0, )
#define NUMBER(name, def, lo, hi) NEXT(name, CONFIG_I64, def, 0, .min = (lo), .max = (hi))
#define SIZE(name, def)           NEXT(name, CONFIG_MEMORY, def, 0, .max = INT64_MAX)
#define CHOICE(name, def, words)  NEXT(name, CONFIG_ENUM, def, 0, .values = (words))
#define TEXT(name)                NEXT(name, CONFIG_STRING, "", 0, )
#define WORDS(name)               NEXT(name, CONFIG_STRING, "", CONFIG_WORDS, )
#define UNSET_TEXT(name)          NEXT(name, CONFIG_STRING, "", CONFIG_DEFAULT_ONLY, )
#define UNSET_PORT(name)          NEXT(name, CONFIG_I64, "0", CONFIG_DEFAULT_ONLY, .max = 65535)

static const struct config_word log_formats[] = { { "legacy", 0 }, { "logfmt", 1 }, { "json", 2 }, { NULL } };
static const struct config_word time_formats[] = { { "legacy", 0 }, { "iso8601", 1 }, { "milliseconds", 2 }, { NULL } };
static const struct config_word version_checks[] = { { "strict", 0 }, { "relaxed", 1 }, { NULL } };
static const struct config_word save_behaviors[] = { { "sync", 0 }, { "best-effort", 1 }, { NULL } };
static const struct config_word slot_stats[] = { { "no", 0 },  { "yes", 1 }, { "cpu", 2 },
                                                 { "net", 4 }, { "mem", 8 }, { NULL } };

const struct config_row newer_rows[] = {
    /* Rejected unless they have the default value */
    UNSET_TEXT("cluster-announce-client-ipv4"),
    UNSET_TEXT("cluster-announce-client-ipv6"),
    UNSET_PORT("cluster-announce-client-port"),
    UNSET_PORT("cluster-announce-client-tls-port"),
    UNSET_TEXT("hash-seed"),
    NEXT("import-mode", CONFIG_BOOL, "no", CONFIG_DEFAULT_ONLY, ),
    UNSET_PORT("rdma-port"),
    /* Connections and threads */
    NUMBER("events-per-io-thread", "2", 0, INT_MAX),
    NUMBER("lookahead", "16", 1, INT_MAX),
    NUMBER("max-new-connections-per-cycle", "10", 1, 1000),
    NUMBER("max-new-tls-connections-per-cycle", "1", 1, 1000),
    NUMBER("min-io-threads-avoid-copy-reply", "7", 0, INT_MAX),
    SIZE("min-string-size-avoid-copy-reply", "16384"),
    SIZE("min-string-size-avoid-copy-reply-threaded", "65536"),
    SWITCH("mptcp", "no"),
    NUMBER("prefetch-batch-max-size", "16", 0, 128),
    TEXT("rdma-bind"),
    NUMBER("rdma-completion-vector", "-1", -1, INT_MAX),
    SIZE("rdma-rx-size", "1048576"),
    /* Logging and debugging */
    TEXT("debug-context"),
    SWITCH("enable-debug-assert", "no"),
    SWITCH("extended-redis-compatibility", "no"),
    SWITCH("key-memory-histograms", "no"),
    CHOICE("log-format", "legacy", log_formats),
    CHOICE("log-timestamp-format", "legacy", time_formats),
    /* Data */
    NUMBER("active-defrag-cycle-us", "500", 0, 100000),
    SWITCH("lazyexpire-nested-arbitrary-keys", "yes"),
    SWITCH("lua-enable-insecure-api", "no"),
    NUMBER("stream-idmp-duration", "100", 1, 86400),
    NUMBER("stream-idmp-maxsize", "100", 1, 10000),
    SWITCH("vset-force-single-threaded-execution", "no"),
    /* Persistence and replication */
    SIZE("aof-load-corrupt-tail-max-size", "0"),
    SWITCH("dual-channel-replication-enabled", "no"),
    CHOICE("rdb-version-check", "strict", version_checks),
    SWITCH("repl-mptcp", "no"),
    SWITCH("repl-rdb-channel", "yes"),
    SIZE("replica-full-sync-buffer-limit", "0"),
    /* Cluster */
    NUMBER("cluster-blacklist-ttl", "60", 0, INT64_MAX),
    NUMBER("cluster-compatibility-sample-ratio", "0", 0, 100),
    CHOICE("cluster-config-save-behavior", "sync", save_behaviors),
    NUMBER("cluster-manual-failover-timeout", "5000", 1, INT_MAX),
    NUMBER("cluster-message-gossip-perc", "10", 0, 100),
    SIZE("cluster-slot-migration-handoff-max-lag-bytes", "1048576"),
    NUMBER("cluster-slot-migration-max-archived-tasks", "32", 0, INT_MAX),
    NUMBER("cluster-slot-migration-sync-buffer-drain-timeout", "60000", 0, INT64_MAX),
    NUMBER("cluster-slot-migration-write-pause-timeout", "10000", 0, INT64_MAX),
    NEXT("cluster-slot-stats-enabled", CONFIG_FLAGS, "no", 0, .values = slot_stats),
    /* Redis 8.12 and Valkey 9.2, whose defaults and ranges are not known */
    TEXT("bgsave-default-method"),
    SWITCH("bitmap-default-roaring", "no"),
    SWITCH("forkless-infrastructure-enabled", "no"),
    WORDS("forkless-policy"),
    TEXT("hotkeys-top-k"),
    TEXT("maxclients-reserved"),
    TEXT("maxmemory-scripts"),
    TEXT("priority-preemptive-poll-interval-us"),
    WORDS("priority-subnets"),
    WORDS("repl-compression"),
    SWITCH("repl-throttling-enabled", "no"),
    CONFIG_ROWS_END,
};
_Static_assert(sizeof(newer_rows) / sizeof(*newer_rows) <= ROWS_MAX, "each row needs a slot");

/* Values that newer servers have added to directives of Redis 7.2. */
static const struct {
    const char *directive, *word, *instead;
} newer_words[] = {
    { "repl-diskless-load", "flush-before-load", "a full sync is stored on disk before it is loaded" },
    { "repl-diskless-load", "flushdb", "a full sync is stored on disk before it is loaded" },
};

static bool is_newer(const struct config_row *row)
{
    for (const struct config_row *r = newer_rows; r->name; r++)
        if (r == row)
            return true;
    return false;
}

void newer_log_if_ignored(const struct config *config, const struct config_row *row)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    config_value(config, row, &text);
    const char *value = buf_cstr(&text);
    if (strcmp(row->name, "cluster-slot-stats-enabled") == 0 && strcmp(value, row->def) != 0)
        log_notice("The directive %s is not needed: slot statistics are always collected", row->name);
    else if (is_newer(row) && strcmp(value, row->def) != 0)
        log_warning("The directive '%s %s' is accepted for compatibility but has no effect", row->name, value);
    for (size_t i = 0; i < sizeof(newer_words) / sizeof(*newer_words); i++)
        if (strcmp(row->name, newer_words[i].directive) == 0 && strstr(value, newer_words[i].word))
            log_warning("The directive '%s %s' is accepted for compatibility but has no effect: %s", row->name,
                        newer_words[i].word, newer_words[i].instead);
    buf_done(&text);
}

struct newer_config *newer_new(void)
{
    return mem_zalloc(sizeof(struct newer_config));
}
