/* Commands whose cost must not grow faster than their input. The tests count steps (common/work.h), not time. */
#include <criterion/criterion.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "common/memory/alloc.h"
#include "common/sanitize.h"
#include "common/work.h"
#include "server/clients/blocked.h"
#include "tests/unit/server/node_harness.h"

enum { WORKERS = 60, PATTERNS = 1000 };

static struct node_harness h;
static struct peer *writer, *reader, *workers[WORKERS];

static void setup(void)
{
    node_start(&h, NULL);
    writer = node_dial(&h);
    reader = node_dial(&h);
}

static void teardown(void)
{
    for (int i = 0; i < WORKERS && workers[i]; i++)
        peer_hang_up(workers[i]);
    peer_hang_up(writer);
    peer_hang_up(reader);
    node_stop(&h);
}

TestSuite(scaling, .init = setup, .fini = teardown, .timeout = 100);

struct counters {
    uint64_t steps, blocked;
};

static void read_counters(struct call *c, void *ctx)
{
    *(struct counters *)ctx = (struct counters){ work_steps, blocked_clients(node_blocked(c->node)) };
}

static struct counters counters(void)
{
    struct counters now;
    node_probe(&h, read_counters, &now);
    return now;
}

/* Runs a command that must succeed. */
__attribute__((format(printf, 2, 3))) static const char *run(struct peer *p, const char *format, ...)
{
    char line[256];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof(line), format, args);
    va_end(args);
    const char *reply = ask(p, line);
    cr_assert_neq(reply[0], '-', "%s: %s", line, reply);
    return reply;
}

/* Returns `head` followed by `count` copies of `each`, in which # stands for a number from `from` on. The result is
 * valid until the next call. */
static const char *repeated(const char *head, const char *each, int from, int count)
{
    static struct buf line = BUF_INIT(BUF_UNLIMITED);
    buf_clear(&line);
    buf_printf(&line, "%s ", head);
    for (int i = from; i < from + count; i++) {
        for (const char *p = each; *p; p++) {
            if (*p == '#')
                buf_printf(&line, "%d", i);
            else
                buf_append_char(&line, *p);
        }
        buf_append_char(&line, ' ');
    }
    return buf_cstr(&line);
}

static void expect_steps(struct peer *p, const char *line, const char *reply, uint64_t most)
{
    uint64_t before = counters().steps;
    cr_expect_str_eq(ask(p, line), reply);
    uint64_t steps = counters().steps - before;
    cr_expect(steps > 0 && steps <= most, "%.40s: %lu steps, at most %lu expected", line, steps, most);
}

static void block(struct peer *p, const char *line)
{
    uint64_t before = counters().blocked;
    peer_send(p, line);
    while (counters().blocked == before)
        nanosleep(&(struct timespec){ .tv_nsec = 1000000 }, NULL);
}

Test(scaling, zdiff_is_linear_in_its_sources)
{
    cr_assert_str_eq(ask(writer, repeated("ZADD all", "# #", 0, 1000)), ":1000");
    for (int i = 0; i < 200; i++)
        run(writer, "%s s%d %s %d", i % 2 ? "SADD" : "ZADD", i, i % 2 ? "" : "1", i);
    cr_assert_str_eq(ask(writer, repeated("ZADD most", "1 #", 202, 797)), ":797");
    expect_steps(writer, repeated("ZDIFFSTORE out 201 all", "s#", 0, 200), ":800", 2400);
    expect_steps(writer, repeated("ZDIFF 203 all missing most", "s#", 0, 200), "['200' '201' '999']", 2400);
}

Test(scaling, sunion_is_linear_in_its_sources)
{
    for (int i = 0; i < 200; i++)
        run(writer, "SADD s%d %d %d %s", i, i, i + 1, i % 2 ? "text" : "0");
    expect_steps(writer, repeated("SUNIONCARD 200", "s#", 0, 200), ":202", 1200);
}

Test(scaling, combining_large_listpacks_is_linear)
{
    enum { MOST = 10 * 1000 };
    run(writer, "CONFIG SET set-max-listpack-entries 2000 zset-max-listpack-entries 2000");
    cr_assert_str_eq(ask(writer, repeated("SADD a x", "#", 0, 999)), ":1000");
    cr_assert_str_eq(ask(writer, repeated("SADD b x y", "#", 1, 999)), ":1001");
    cr_assert_str_eq(ask(writer, repeated("ZADD z", "# #", 996, 1002)), ":1002");
    expect_steps(writer, "SINTERCARD 2 a b", ":999", MOST);
    expect_steps(writer, "SUNIONCARD 2 a b", ":1002", MOST);
    expect_steps(writer, "SDIFF a b", "['0']", MOST);
    expect_steps(writer, "ZINTER 3 a z b WITHSCORES", "['996' '998' '997' '999' '998' '1000']", MOST);
}

Test(scaling, sdiff_does_not_search_a_large_listpack_for_each_member)
{
    run(writer, "CONFIG SET set-max-listpack-entries 2000");
    cr_assert_str_eq(ask(writer, repeated("SADD all", "m#", 0, 2000)), ":2000");
    cr_assert_str_eq(ask(writer, repeated("SADD part", "m#", 1100, 900)), ":900");
    expect_steps(writer, "SDIFFCARD 5 all part part part part", ":1100", 20000);
}

Test(scaling, sdiffcard_with_a_limit_does_not_copy_the_first_set)
{
    cr_assert_str_eq(ask(writer, repeated("SADD all", "m#", 0, 2000)), ":2000");
    run(writer, "SADD few m0 m1");
    expect_steps(writer, "SDIFFCARD 5 all few few few few LIMIT 3", ":3", 100);
}

Test(scaling, pfmerge_of_sparse_values_takes_one_pass)
{
    cr_assert_str_eq(ask(writer, repeated("PFADD a", "a#", 0, 700)), ":1");
    cr_assert_str_eq(ask(writer, repeated("PFADD b", "b#", 0, 700)), ":1");
    expect_steps(writer, "PFMERGE new a b", "OK", 10000);
    expect_steps(writer, "PFMERGE a b", "OK", 10000);
    cr_expect_str_eq(run(writer, "PFDEBUG ENCODING new"), "sparse");
}

Test(scaling, xadd_skips_idle_workers_and_serves_them_in_order)
{
    char text[100];
    run(writer, "XGROUP CREATE jobs g0 $ MKSTREAM");
    run(writer, "XGROUP CREATE jobs g1 $");
    run(writer, "XGROUP CREATE other g0 $ MKSTREAM");
    run(writer, "XGROUP CREATE other g1 $");
    for (int i = 0; i < WORKERS; i++) {
        (void)snprintf(text, sizeof(text), "XREADGROUP GROUP g%d w%d BLOCK 0 STREAMS %s", i % 2, i,
                       i % 3 ? "jobs >" : "other jobs > >");
        block(workers[i] = node_dial(&h), text);
    }
    block(reader, "XREAD BLOCK 0 STREAMS jobs 2-0");
    for (int i = 0; i < WORKERS / 2; i++) {
        char id[16];
        (void)snprintf(id, sizeof(id), "'%d-0'", i + 1);
        (void)snprintf(text, sizeof(text), "XADD jobs %d-0 f v", i + 1);
        expect_steps(writer, text, id, 12);
        (void)snprintf(text, sizeof(text), "[['jobs' [[%s ['f' 'v']]]]]", id);
        cr_assert_str_eq(peer_hear(workers[2 * i]), text);
        cr_assert_str_eq(peer_hear(workers[2 * i + 1]), text);
    }
    cr_expect_str_eq(peer_hear(reader), "[['jobs' [['3-0' ['f' 'v']]]]]");
}

Test(scaling, all_workers_of_a_group_learn_that_it_is_gone)
{
    run(writer, "XGROUP CREATE jobs g $ MKSTREAM");
    for (int i = 0; i < 5; i++)
        block(workers[i] = node_dial(&h), "XREADGROUP GROUP g w BLOCK 0 STREAMS jobs >");
    run(writer, "XADD jobs 1-0 f v");
    run(writer, "XGROUP DESTROY jobs g");
    for (int i = 1; i < 5; i++)
        cr_expect_eq(strncmp(peer_hear(workers[i]), "-NOGROUP", strlen("-NOGROUP")), 0);
}

Test(scaling, a_push_skips_idle_workers_while_a_stream_reader_waits)
{
    run(writer, "XGROUP CREATE events g $ MKSTREAM");
    block(reader, "XREADGROUP GROUP g w BLOCK 0 STREAMS events >");
    for (int i = 0; i < WORKERS; i++)
        block(workers[i] = node_dial(&h), "BRPOP jobs 0");
    expect_steps(writer, "LPUSH jobs j", ":1", 3);
    cr_expect_str_eq(peer_hear(workers[0]), "['jobs' 'j']");
}

static void subscribe_to_many(const char *pattern)
{
    peer_send(reader, repeated("PSUBSCRIBE", pattern, 0, PATTERNS));
    for (int i = 0; i < PATTERNS; i++)
        cr_assert_eq(peer_hear(reader)[0], '[');
}

Test(scaling, publish_tries_only_candidate_patterns_and_delivers_oldest_first)
{
    run(reader, "PSUBSCRIBE room:1?:in");
    subscribe_to_many("room:#:*");
    subscribe_to_many("*:to:#");
    run(reader, "PSUBSCRIBE *");
    expect_steps(writer, "PUBLISH room:17:in m", ":3", 20);
    cr_expect_str_eq(peer_hear(reader), "['pmessage' 'room:1?:in' 'room:17:in' 'm']");
    cr_expect_str_eq(peer_hear(reader), "['pmessage' 'room:17:*' 'room:17:in' 'm']");
    cr_expect_str_eq(peer_hear(reader), "['pmessage' '*' 'room:17:in' 'm']");
    expect_steps(writer, "PUBLISH mail:to:512 m", ":2", 20);
}

Test(scaling, keyspace_notifications_try_only_candidate_patterns)
{
    run(writer, "CONFIG SET notify-keyspace-events K$");
    subscribe_to_many("__keyspace@*__:k#");
    expect_steps(writer, "SET k7 v", "OK", 10);
    cr_expect_str_eq(peer_hear(reader), "['pmessage' '__keyspace@*__:k7' '__keyspace@0__:k7' 'set']");
}

Test(scaling, acl_checks_try_only_candidate_patterns)
{
    expect_steps(writer, repeated("ACL SETUSER app on nopass +@all %R~t7:*", "%W~t#:* &c#:*", 0, PATTERNS), "OK", 100);
    run(reader, "AUTH app any");
    expect_steps(reader, "SET t999:k v", "OK", 10);
    expect_steps(reader, "GET t7:k", "nil", 10);
    expect_steps(reader, "GET t999:k", "-NOPERM No permissions to access a key", 10);
    expect_steps(reader, "PUBLISH c999:x m", ":0", 10);
    expect_steps(reader, "PUBLISH c1000:x m", "-NOPERM No permissions to access a channel", 10);
}

Test(scaling, invalidation_visits_only_the_prefixes_that_changed)
{
    run(reader, "HELLO 3");
    cr_assert_str_eq(ask(reader, repeated("CLIENT TRACKING on BCAST", "PREFIX p#:", 0, 300)), "OK");
    expect_steps(writer, "SET p7:k v", "OK", 4);
    cr_expect_str_eq(peer_hear(reader), ">['invalidate' ['p7:k']]");
}

Test(scaling, removing_many_list_chunks_moves_the_others_once)
{
    run(writer, "CONFIG SET list-max-listpack-size 1");
    cr_assert_str_eq(ask(writer, repeated("RPUSH l", "# x", 0, 1000)), ":2000");
    run(writer, "RPUSH l last");
    run(writer, "COPY l m");
    expect_steps(writer, "LREM l -900 x", ":900", 4000);
    cr_expect_str_eq(run(writer, "LRANGE l 198 201"), "['99' 'x' '100' '101']");
    uint64_t before = counters().steps;
    run(writer, "LTRIM m 500 1000");
    cr_expect_leq(counters().steps - before, 2000);
    cr_expect_str_eq(run(writer, "LRANGE m -2 -1"), "['x' '500']");
}

static uint64_t steps_of(const char *line)
{
    uint64_t before = counters().steps;
    cr_assert_eq(ask(writer, line)[0], '[', "%.40s", line);
    return counters().steps - before;
}

Test(scaling, many_draws_walk_a_listpack_once)
{
    cr_assert_str_eq(ask(writer, repeated("SADD s", "m#", 0, 100)), ":100");
    cr_assert_str_eq(ask(writer, repeated("HSET h", "f# #", 0, 100)), ":100");
    cr_assert_str_eq(ask(writer, repeated("ZADD z", "# m#", 0, 100)), ":100");
    cr_expect_leq(steps_of("SRANDMEMBER s -200"), 200);
    cr_expect_leq(steps_of("HRANDFIELD h -200 WITHVALUES"), 200);
    cr_expect_leq(steps_of("ZRANDMEMBER z -200 WITHSCORES"), 200);
}

Test(scaling, field_expiry_does_not_search_for_fields_that_come_in_their_order)
{
    cr_assert_str_eq(ask(writer, repeated("HSET h", "f# #", 0, 100)), ":100");
    cr_expect_leq(steps_of(repeated("HEXPIRE h 1000 FIELDS 100", "f#", 0, 100)), 2);
    cr_expect_leq(steps_of(repeated("HEXPIRE h 2000 GT FIELDS 100", "f#", 0, 100)), 2);
    cr_expect_leq(steps_of(repeated("HTTL h FIELDS 100", "f#", 0, 100)), 2);
    cr_expect_leq(steps_of(repeated("HGETEX h EX 3000 FIELDS 100", "f#", 0, 100)), 2);
    cr_expect_leq(steps_of(repeated("HPERSIST h FIELDS 100", "f#", 0, 100)), 2);
    cr_expect_str_eq(run(writer, "HPEXPIREAT h 9000000000000 FIELDS 7 f98 f99 f0 none f1 f1 f3"),
                     "[:1 :1 :1 :-2 :1 :1 :1]");
    cr_expect_str_eq(run(writer, "HEXPIRETIME h FIELDS 3 f0 f3 f99"), "[:9000000000 :9000000000 :9000000000]");
    cr_expect_str_neq(run(writer, "HEXPIRETIME h FIELDS 1 f2"), "[:9000000000]");
}

Test(scaling, restore_does_not_search_for_each_field_with_an_expiry)
{
    cr_assert_str_eq(ask(writer, repeated("HSET h", "f# #", 0, 100)), ":100");
    run(writer, "HPEXPIREAT h 9000000000000 FIELDS 2 f0 f50");
    cr_expect_leq(steps_of("EVAL \"return{redis.call('RESTORE','r',0,redis.call('DUMP','h'))}\" 0"), 2);
    cr_expect_str_eq(run(writer, "HEXPIRETIME r FIELDS 3 f0 f1 f50"), "[:9000000000 :-1 :9000000000]");
}

Test(scaling, client_kill_by_id_examines_only_the_named_clients)
{
    char line[100];
    for (int i = 0; i < WORKERS; i++)
        run(workers[i] = node_dial(&h), "PING");
    long id = strtol(run(workers[7], "CLIENT ID") + 1, NULL, 10);
    (void)snprintf(line, sizeof(line), "CLIENT KILL ID %ld 999999 %ld", id, id);
    expect_steps(writer, line, ":1", 1);
}

Test(scaling, sort_with_a_limit_does_not_order_the_rest)
{
    for (int i = 0; i < 1000; i++)
        run(writer, "RPUSH l %03d-a-long-prefix-%03d", i % 2, i * 7 % 1000);
    expect_steps(writer, "SORT l ALPHA LIMIT 1 2", "['000-a-long-prefix-002' '000-a-long-prefix-004']", 1200);
    expect_steps(writer, "SORT l ALPHA DESC LIMIT 0 1", "['001-a-long-prefix-999']", 1200);
}

Test(scaling, sort_skips_the_prefix_that_all_weights_share)
{
    cr_assert_str_eq(ask(writer, repeated("RPUSH l", "#", 0, 500)), ":500");
    cr_assert_str_eq(ask(writer, repeated("MSET w0 a-long-prefix-", "w# a-long-prefix-#", 2, 498)), "OK");
    uint64_t before = counters().steps;
    cr_expect_str_eq(run(writer, "SORT l BY w* ALPHA STORE out"), ":500");
    cr_expect_leq(counters().steps - before, 10);
    cr_expect_str_eq(run(writer, "LRANGE out 0 3"), "['1' '0' '10' '100']");
}

Test(scaling, a_range_of_a_compact_sorted_set_parses_few_scores)
{
    cr_assert_str_eq(ask(writer, repeated("ZADD z", "#.5 m#", 0, 128)), ":128");
    expect_steps(writer, "ZCOUNT z 200 300", ":0", 2);
    expect_steps(writer, "ZRANGE z +inf -inf BYSCORE REV LIMIT 0 1", "['m127']", 6);
    expect_steps(writer, "ZCOUNT z 100 (120.5", ":20", 35);
}

Test(scaling, only_the_first_write_visits_a_watcher)
{
    for (int i = 0; i < WORKERS; i++)
        run(workers[i] = node_dial(&h), "WATCH hot");
    run(writer, "INCR hot");
    run(reader, "WATCH hot");
    expect_steps(writer, "INCR hot", ":2", 2);
    run(workers[0], "UNWATCH");
    run(workers[0], "WATCH hot");
    struct peer *watchers[] = { reader, workers[1], workers[WORKERS - 1], workers[0] };
    for (int i = 0; i < 4; i++) {
        run(watchers[i], "MULTI");
        run(watchers[i], "PING");
        cr_expect_eq(strcmp(run(watchers[i], "EXEC"), "[PONG]") == 0, watchers[i] == workers[0], "watcher %d", i);
    }
}

Test(scaling, a_value_of_another_type_skips_the_blocked_clients)
{
    for (int i = 0; i < WORKERS; i++)
        block(workers[i] = node_dial(&h), "BRPOP jobs 0");
    expect_steps(writer, "ZADD jobs 1 a", ":1", 3);
}

Test(scaling, listing_channels_visits_only_their_kind)
{
    subscribe_to_many("room:#:*");
    run(reader, "SUBSCRIBE news");
    expect_steps(writer, "PUBSUB CHANNELS", "['news']", 1);
}

static long memory_usage(const char *options)
{
    return strtol(run(writer, "MEMORY USAGE %s", options) + 1, NULL, 10);
}

Test(scaling, memory_usage_counts_the_pending_entries_of_one_group_without_visiting_the_others)
{
    for (int i = 0; i < 2000; i++)
        run(writer, "XADD x * f v");
    for (int i = 0; i < 100; i++) {
        run(writer, "XGROUP CREATE x g%d 0", i);
        run(writer, "XGROUP CREATECONSUMER x g%d idle", i);
    }
    long idle = memory_usage("x");
    run(writer, "XREADGROUP GROUP g0 stuck STREAMS x >");
    uint64_t before = counters().steps;
    long busy = memory_usage("x");
    cr_expect_leq(counters().steps - before, 10);
    cr_expect_gt(busy - idle, 2000L * 64);
    run(writer, "EVAL \"redis.call('RESTORE', 'x', 0, redis.call('DUMP', 'x'), 'REPLACE')\" 0");
    cr_expect_leq(labs(memory_usage("x") - busy), busy / 20);
}

Test(scaling, deleting_acknowledged_entries_does_not_visit_every_group_each_time)
{
    enum { GROUPS = 200, ENTRIES = 20 };
    for (int i = 1; i <= 2 * ENTRIES; i++)
        run(writer, "XADD x %d f v", i);
    for (int g = 0; g < GROUPS; g++) {
        run(writer, "XGROUP CREATE x g%d %d", g, ENTRIES);
        run(writer, "XREADGROUP GROUP g%d c COUNT 1 STREAMS x >", g);
    }
    uint64_t before = counters().steps;
    for (int i = 1; i <= ENTRIES / 2; i++) {
        cr_expect_str_eq(run(writer, "XDELEX x ACKED IDS 1 %d", 2 * i), "[:1]");
        cr_expect_str_eq(run(writer, "XTRIM x MINID %d ACKED", 2 * i), ":1");
    }
    cr_expect_leq(counters().steps - before, 3L * GROUPS);
    before = counters().steps;
    for (int g = 0; g < GROUPS; g++)
        cr_expect_str_eq(run(writer, "XACKDEL x g%d ACKED IDS 1 %d", g, ENTRIES + 1), g < GROUPS - 1 ? "[:2]" : "[:1]");
    cr_expect_leq(counters().steps - before, 20L * GROUPS);
    run(writer, "XGROUP SETID x g7 0");
    cr_expect_str_eq(run(writer, "XDELEX x ACKED IDS 1 1"), "[:2]");
}

Test(scaling, one_old_pending_entry_does_not_make_later_deletions_visit_every_group)
{
    for (int i = 1; i <= 3; i++)
        run(writer, "XADD x %d f v", i);
    for (int g = 0; g < 200; g++)
        run(writer, "XGROUP CREATE x g%d $", g);
    run(writer, "XCLAIM x g0 stuck 0 1 FORCE");
    run(writer, "XDELEX x ACKED IDS 1 2");
    expect_steps(writer, "XDELEX x ACKED IDS 2 1 3", "[:2 :1]", 2);
}

Test(scaling, deleting_an_entry_before_or_after_all_pending_ones_visits_no_group)
{
    for (int i = 1; i <= 5; i++)
        run(writer, "XADD x %d f v", i);
    for (int g = 0; g < 200; g++) {
        run(writer, "XGROUP CREATE x g%d 2", g);
        run(writer, "XREADGROUP GROUP g%d c COUNT 1 STREAMS x >", g);
    }
    run(writer, "XDELEX x DELREF IDS 1 1"); /* The first search raises the lower bound. */
    uint64_t before = counters().steps;
    cr_expect_str_eq(run(writer, "XDELEX x DELREF IDS 2 2 5"), "[:1 :1]");
    cr_expect_eq(counters().steps, before);
    cr_expect_str_eq(run(writer, "XDELEX x DELREF IDS 2 4 3"), "[:1 :1]");
    cr_expect_str_eq(run(writer, "XACK x g199 3"), ":0");
}

Test(scaling, stream_commands_sort_only_the_groups_and_consumers_that_they_use)
{
    run(writer, "XADD x 1 f v");
    for (int i = 0; i < 200; i++) {
        run(writer, "XGROUP CREATE x g%d 0", i);
        run(writer, "XGROUP CREATECONSUMER x g0 idle%d", i);
    }
    run(writer, "XREADGROUP GROUP g0 busy STREAMS x >");
    expect_steps(writer, "XPENDING x g0", "[:1 '1-0' '1-0' [['busy' '1']]]", 1);
    expect_steps(writer, "XDELEX x DELREF IDS 1 1", "[:1]", 3);
}

Test(scaling, a_flush_ignores_the_watched_keys_of_other_databases)
{
    run(reader, "SELECT 1");
    cr_assert_str_eq(ask(reader, repeated("WATCH", "k#", 0, 500)), "OK");
    run(writer, "SET k1 v");
    uint64_t before = counters().steps;
    run(writer, "FLUSHDB");
    cr_expect_leq(counters().steps - before, 10);
}

Test(scaling, a_flush_or_a_swap_of_empty_databases_ignores_clients_in_blpop)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&line, "%s 0", repeated("BLPOP", "q#", 0, 500));
    block(reader, buf_cstr(&line));
    buf_done(&line);
    run(writer, "SET k v");
    uint64_t before = counters().steps;
    run(writer, "FLUSHDB");
    run(writer, "SWAPDB 0 1");
    cr_expect_leq(counters().steps - before, 10);
    run(writer, "SELECT 1");
    run(writer, "RPUSH q7 job");
    run(writer, "SWAPDB 0 1");
    cr_expect_str_eq(peer_hear(reader), "['q7' 'job']");
}

Test(scaling, hdel_of_many_fields_walks_a_listpack_once)
{
    run(writer, "CONFIG SET hash-max-listpack-entries 512");
    cr_assert_str_eq(ask(writer, repeated("HSET h", "f# v", 0, 400)), ":400");
    expect_steps(writer, repeated("HDEL h", "f#", 0, 300), ":300", 2 * 400);
}

Test(scaling, lrem_from_the_tail_stops_at_its_last_match)
{
    cr_assert_str_eq(ask(writer, repeated("RPUSH l", "# x", 0, 500)), ":1000");
    expect_steps(writer, "LREM l -2 x", ":2", 10);
}

/* With ASan, the allocator has no size classes, so packing always saves something. */
Test(scaling, a_list_chunk_that_cannot_shrink_is_not_walked_at_each_chunk_boundary, .disabled = WITH_ASAN)
{
    const char *element = "an-element-that-has-sixty-bytes-so-that-packing-gains-little";
    cr_assert_str_eq(ask(writer, repeated("RPUSH l", element, 0, 1000)), ":1000");
    uint64_t before = counters().steps;
    cr_assert_str_eq(ask(writer, repeated("RPUSH l", element, 0, 1000)), ":2000");
    cr_expect_leq(counters().steps - before, 10);
}

Test(scaling, dump_does_not_decompress_list_chunks)
{
    run(writer, "CONFIG SET list-compress-depth 1");
    cr_assert_str_eq(ask(writer, repeated("RPUSH l", "a-long-prefix-that-compresses-well:#", 0, 1000)), ":1000");
    uint64_t before = counters().steps;
    run(writer, "DUMP l");
    cr_expect_leq(counters().steps - before, 10);
}

static void read_memory(struct call *c, void *ret)
{
    (void)c;
    *(size_t *)ret = mem_used();
}

Test(scaling, an_acl_user_with_few_patterns_takes_little_memory)
{
    enum { USERS = 200 };
    size_t before, after;
    run(writer, "ACL SETUSER first on");
    node_probe(&h, read_memory, &before);
    for (int i = 0; i < USERS; i++)
        run(writer, "ACL SETUSER u%d on >pw +@read ~t%d:* &t%d:*", i, i, i);
    node_probe(&h, read_memory, &after);
    cr_expect_lt(after, before + (size_t)USERS * 800);
}
