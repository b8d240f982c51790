/* The merge rules, on the replies of two nodes. */
#include <criterion/criterion.h>
#include <stdio.h>

#include "common/text.h"
#include "server/gateway/merge.h"
#include "server/gateway/tokens.h"

static const struct {
    const char *request, *first, *second, *merged;
} cases[] = {
    { "dbsize", ":1\r\n", ":2\r\n", ":3\r\n" },
    { "dbsize", ":1\r\n", "-BUSY x\r\n", "-BUSY x\r\n" },
    { "waitaof 1 1 0", "*2\r\n:1\r\n:0\r\n", "*2\r\n:0\r\n:2\r\n", "*2\r\n:0\r\n:0\r\n" },
    { "script exists a b", "*2\r\n:1\r\n:0\r\n", "*2\r\n:0\r\n:1\r\n", "*2\r\n:1\r\n:1\r\n" },
    { "script kill", "-NOTBUSY x\r\n", "-UNKILLABLE x\r\n", "-UNKILLABLE x\r\n" },
    { "client kill a:1", "-ERR No such client\r\n", "+OK\r\n", "+OK\r\n" },
    { "client list", "=6\r\ntxt:a\n\r\n", "=6\r\ntxt:b\n\r\n", "=8\r\ntxt:a\nb\n\r\n" },
    { "pubsub channels", "*1\r\n$1\r\nb\r\n", "*2\r\n$1\r\nb\r\n$1\r\na\r\n", "*2\r\n$1\r\na\r\n$1\r\nb\r\n" },
    { "randomkey", "$-1\r\n", "$1\r\na\r\n", "$1\r\na\r\n" },
    { "slowlog get 1", "*1\r\n*2\r\n:9\r\n:5\r\n", "*1\r\n*2\r\n:0\r\n:6\r\n", "*1\r\n*2\r\n:0\r\n:6\r\n" },
    { "function stats", "%1\r\n+r\r\n_\r\n", "%1\r\n+r\r\n%0\r\n", "%1\r\n+r\r\n%0\r\n" },
};

Test(merge, each_rule_gives_the_reply_of_one_server)
{
    command_table_init();
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct arena arena = { 0 };
        struct buf out = BUF_INIT(BUF_UNLIMITED);
        struct bytes *argv, replies[] = { bytes_of_str(cases[i].first), bytes_of_str(cases[i].second) };
        size_t argc;
        cr_assert(text_split(bytes_of_str(cases[i].request), &arena, &argv, &argc));
        merge_replies(command_resolve(argv, (int)argc), (int)argc, argv, replies, 2, &out);
        cr_expect_str_eq(buf_cstr(&out), cases[i].merged, "%s", cases[i].request);
        buf_done(&out);
        arena_done(&arena);
    }
}

static void expect_info(const char *first, const char *second, const char *merged)
{
    struct buf a = BUF_INIT(BUF_UNLIMITED), b = a, out = a;
    token_put_bulk(&a, bytes_of_str(first));
    token_put_bulk(&b, bytes_of_str(second));
    merge_info(&(struct merge_info){ .replies = (struct bytes[]){ buf_bytes(&a), buf_bytes(&b) }, .n = 2 }, &out);
    cr_expect(bytes_eq(merge_text_of(buf_bytes(&out)), bytes_of_str(merged)), "%.*s", (int)out.n, out.p);
    buf_done(&a);
    buf_done(&b);
    buf_done(&out);
}

Test(merge, info_adds_counters_but_not_flags_or_identities)
{
    expect_info("# Server\r\nhz:10\r\n\r\n# Modules\r\n\r\n# CPU\r\nused_cpu_sys:0.25\r\n",
                "# Server\r\nhz:10\r\n\r\n# Modules\r\n\r\n# CPU\r\nused_cpu_sys:1.25\r\n",
                "# Server\r\nhz:10\r\n\r\n# Modules\r\n\r\n# CPU\r\nused_cpu_sys:1.50\r\n");
    expect_info("# K\r\ndb1:keys=1,expires=0,avg_ttl=0\r\n",
                "# K\r\ndb1:keys=2,expires=1,avg_ttl=8\r\ndb11:keys=4,expires=0,avg_ttl=0\r\n",
                "# K\r\ndb1:keys=3,expires=1,avg_ttl=8\r\ndb11:keys=4,expires=0,avg_ttl=0\r\n");
}

Test(merge, info_uses_the_rule_in_the_row_of_each_field)
{
    static const char *const fields[][4] = {
        { "loading", "1", "1", "1" },
        { "loading_eta_seconds", "5", "7", "7" },
        { "aof_pending_rewrite", "1", "1", "1" },
        { "aof_rewrites_consecutive_failures", "2", "3", "3" },
        { "current_eviction_exceeded_time", "5", "7", "7" },
        { "current_active_defrag_time", "5", "7", "7" },
        { "rdb_last_save_time", "7", "5", "5" },
        { "aof_last_write_status", "ok", "err", "err" },
        { "snapshot_last_error", "none", "errno=28, no space", "errno=28, no space" },
        { "paused_actions", "none", "write", "write" },
        { "paused_owners", "", "7", "7" },
        { "maxmemory", "5", "0", "0" },
        { "cluster_enabled", "1", "1", "0" },
        { "used_memory_peak_perc", "10.0%", "20.0%", "15.0%" },
        { "used_memory", "512\r\nused_memory_human:512B", "512\r\nused_memory_human:512B",
          "1024\r\nused_memory_human:1.00K" },
        { "cmdstat_get", "a=1,b=2,c=2.00,d=1,e=1", "a=1,b=4,c=4.00,d=1,e=1", "a=2,b=6,c=3.00,d=2,e=2" },
        { "latency_percentiles_usec_get", "p50=1.0,p99=4.0", "p50=2.0,p99=3.0", "p50=2.0,p99=4.0" },
        { "gateway_crossing0", "command=a,share=0.50", "command=b,share=0.25", "command=a,share=0.50" },
    };
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++) {
        char text[3][128];
        for (int k = 0; k < 3; k++)
            (void)snprintf(text[k], sizeof(text[k]), "# P\r\n%s:%s\r\n", fields[i][0], fields[i][k + 1]);
        expect_info(text[0], text[1], text[2]);
    }
}

Test(merge, info_accepts_older_nodes_and_omits_unknown_fields_of_newer_ones)
{
    expect_info("# P\r\nevicted_keys:1\r\n", "# P\r\nevicted_keys:1\r\nevicted_scripts:2\r\nunknown:3\r\n",
                "# P\r\nevicted_keys:2\r\nevicted_scripts:2\r\n");
}

Test(merge, info_lists_databases_in_ascending_order)
{
    expect_info("# Keyspace\r\ndb2:keys=1\r\ndb10:keys=1\r\n",
                "# Keyspace\r\ndb0:keys=2\r\ndb2:keys=2\r\ndb9:keys=2\r\n",
                "# Keyspace\r\ndb0:keys=2\r\ndb2:keys=3\r\ndb9:keys=2\r\ndb10:keys=1\r\n");
}
