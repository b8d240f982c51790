/* The merge rules, on the replies of two nodes. */
#include <criterion/criterion.h>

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
    expect_info("# Server\r\nhz:10\r\n\r\n# Modules\r\n\r\n# CPU\r\nused:0.25\r\n",
                "# Server\r\nhz:10\r\n\r\n# Modules\r\n\r\n# CPU\r\nused:1.25\r\n",
                "# Server\r\nhz:10\r\n\r\n# Modules\r\n\r\n# CPU\r\nused:1.50\r\n");
    expect_info("# P\r\nloading:1\r\nx_status:ok\r\nmaxmemory:5\r\nx_perc:10.0%\r\n",
                "# P\r\nloading:1\r\nx_status:err\r\nmaxmemory:0\r\nx_perc:20.0%\r\n",
                "# P\r\nloading:1\r\nx_status:err\r\nmaxmemory:0\r\nx_perc:15.0%\r\n");
    expect_info("# K\r\ndb1:keys=1,avg_ttl=0\r\n", "# K\r\ndb1:keys=2,avg_ttl=8\r\ndb11:keys=4,avg_ttl=0\r\n",
                "# K\r\ndb1:keys=3,avg_ttl=8\r\ndb11:keys=4,avg_ttl=0\r\n");
}

Test(merge, info_lists_databases_in_ascending_order)
{
    expect_info("# Keyspace\r\ndb2:keys=1\r\ndb10:keys=1\r\n",
                "# Keyspace\r\ndb0:keys=2\r\ndb2:keys=2\r\ndb9:keys=2\r\n",
                "# Keyspace\r\ndb0:keys=2\r\ndb2:keys=3\r\ndb9:keys=2\r\ndb10:keys=1\r\n");
}
