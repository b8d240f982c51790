/* What wakes clients that wait for keys, whatever command brings the value or takes it away. The
 * cases were recorded from servers of 7.2. */
#include "server/clients/blocked.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "tests/unit/server/node_harness.h"

static struct node_harness h;
static struct peer *a, *b, *c; /* a and b wait, c gives */

static void setup(void)
{
    node_start(&h, NULL);
    a = node_dial(&h);
    b = node_dial(&h);
    c = node_dial(&h);
}

static void teardown(void)
{
    peer_hang_up(a);
    peer_hang_up(b);
    peer_hang_up(c);
    node_stop(&h);
}

TestSuite(wakes, .init = setup, .fini = teardown, .timeout = 60);

static void count_blocked(struct call *call, void *ctx)
{
    *(uint64_t *)ctx = blocked_clients(node_blocked(call->node));
}

static uint64_t blocked(void)
{
    uint64_t n;
    node_probe(&h, count_blocked, &n);
    return n;
}

static void block(struct peer *p, const char *line)
{
    uint64_t before = blocked();
    peer_send(p, line);
    for (int i = 0; i < 2000 && blocked() == before; i++) {
        struct timespec t = { .tv_nsec = 1000000 };
        nanosleep(&t, NULL);
    }
    cr_assert_eq(blocked(), before + 1, "%s did not block", line);
}

/* Runs lines separated by '|'. */
static void say(const char *lines)
{
    char copy[512];
    snprintf(copy, sizeof(copy), "%s", lines);
    for (char *save, *line = strtok_r(copy, "|", &save); line; line = strtok_r(NULL, "|", &save)) {
        const char *reply = ask(c, line);
        cr_assert_neq(reply[0], '-', "%s: %s", line, reply);
    }
}

struct wake {
    const char *before, *waits, *line, *reply;
};

static void check(const struct wake *w)
{
    say("SELECT 0|FLUSHALL");
    say(w->before);
    block(a, w->waits);
    say(w->line);
    const char *got = strcmp(w->reply, SILENCE) == 0 ? peer_hear_soon(a) : peer_hear(a);
    cr_expect_str_eq(got, w->reply, "%s|%s\n  gave %s\n  want %s", w->waits, w->line, got,
                     w->reply);
    if (blocked() == 0)
        return;
    peer_hang_up(a); /* for the next case */
    a = node_dial(&h);
    for (int i = 0; i < 1000 && blocked(); i++)
        ask(c, "PING");
}

static void check_all(const struct wake *cases, size_t n)
{
    for (size_t i = 0; i < n; i++)
        check(&cases[i]);
}
#define CHECK_ALL(cases) check_all(cases, sizeof(cases) / sizeof((cases)[0]))

#define NOTHING "PING"
#define LIST_WAKES(line)                                                                           \
    {                                                                                              \
        "RPUSH other v w", "BLPOP k 0", line, "['k' 'v']"                                          \
    }

Test(wakes, a_list_however_it_comes_serves_who_waits_for_it)
{
    static const struct wake cases[] = {
        { NOTHING, "BLPOP k 0", "RPUSH k v", "['k' 'v']" },
        { NOTHING, "BLPOP k 0", "LPUSH k v", "['k' 'v']" },
        { NOTHING, "BLPOP k 0", "LPUSHX k v", SILENCE },
        LIST_WAKES("RENAME other k"),
        LIST_WAKES("RENAMENX other k"),
        LIST_WAKES("COPY other k"),
        LIST_WAKES("SORT other ALPHA STORE k"),
        LIST_WAKES("LMOVE other k LEFT LEFT"),
        { "RPUSH other w v", "BLPOP k 0", "RPOPLPUSH other k", "['k' 'v']" },
        { "RPUSH other v", "BLPOP k 0", "BLMOVE other k LEFT LEFT 0", "['k' 'v']" },
        { "SELECT 1|RPUSH k v", "BLPOP k 0", "MOVE k 0", "['k' 'v']" },
        { "SELECT 1|RPUSH k v", "BLPOP k 0", "SWAPDB 0 1", "['k' 'v']" },
        { "SELECT 1|RPUSH other v", "BLPOP k 0", "COPY other k DB 0", "['k' 'v']" },
        { "SET k 1", "BLPOP j 0", "RENAME k j|DEL j|RPUSH j v", "['j' 'v']" },
        { NOTHING, "BLPOP k 0", "MULTI|RPUSH k v|RENAME k other|EXEC", SILENCE },
        { NOTHING, "BLPOP k 0", "MULTI|RPUSH k v|RENAME k other|RENAME other k|EXEC", "['k' 'v']" },
        { NOTHING, "BLPOP k 0", "MULTI|RPUSH k v|DEL k|SET k x|EXEC", SILENCE },
        { NOTHING, "BLPOP k 0", "MULTI|SET k x|DEL k|RPUSH k v|EXEC", "['k' 'v']" },
        { NOTHING, "BLPOP k 0", "MULTI|RPUSH k v|PEXPIREAT k 1|EXEC", SILENCE },
        { NOTHING, "BLMPOP 0 2 j k RIGHT COUNT 2", "RPUSH k 1 2 3", "['k' ['3' '2']]" },
        { "SET j 1", "BLMOVE k j LEFT LEFT 0", "RPUSH k 1",
          "-WRONGTYPE Operation against a key holding the wrong kind of value" },
    };
    CHECK_ALL(cases);
}

Test(wakes, a_list_comes_out_of_a_payload_too)
{
    /* DUMP of a list with the element v */
    block(a, "BLPOP k 0");
    say("RESTORE k 0 "
        "\"\\x12\\x01\\x02\\x0a\\x0a\\x00\\x00\\x00\\x01\\x00\\x81\\x76\\x02\\xff\\x0b\\x00\\x67\\x"
        "11\\xf5\\x17\\x97\\xcb\\x8b\\xba\"");
    cr_expect_str_eq(peer_hear(a), "['k' 'v']");
}

Test(wakes, a_sorted_set_however_it_comes_serves_who_waits_for_it)
{
#define ZSET_WAKES(line)                                                                           \
    {                                                                                              \
        "ZADD other 1 a 2 b", "BZPOPMIN k 0", line, "['k' 'a' '1']"                                \
    }
    static const struct wake cases[] = {
        { NOTHING, "BZPOPMIN k 0", "ZADD k 1 a", "['k' 'a' '1']" },
        { NOTHING, "BZPOPMAX k 0", "ZADD k 1 a 2 b", "['k' 'b' '2']" },
        { NOTHING, "BZPOPMIN k 0", "ZINCRBY k 1 a", "['k' 'a' '1']" },
        { NOTHING, "BZPOPMIN k 0", "ZADD k XX 1 a", SILENCE },
        { NOTHING, "BZMPOP 0 2 j k MAX COUNT 2", "ZADD k 1 a 2 b 3 c",
          "['k' [['c' '3'] ['b' '2']]]" },
        ZSET_WAKES("RENAME other k"),
        ZSET_WAKES("COPY other k"),
        ZSET_WAKES("ZUNIONSTORE k 1 other"),
        ZSET_WAKES("ZINTERSTORE k 1 other"),
        ZSET_WAKES("ZDIFFSTORE k 1 other"),
        ZSET_WAKES("ZRANGESTORE k other 0 -1"),
        { "SADD other a", "BZPOPMIN k 0", "ZUNIONSTORE k 1 other", "['k' 'a' '1']" },
        { NOTHING, "BZPOPMIN k 0", "GEOADD k 0 0 a", "['k' 'a' '3377699720527872']" },
        { "GEOADD other 0 0 a", "BZPOPMIN k 0", "GEOSEARCHSTORE k other FROMMEMBER a BYRADIUS 1 m",
          "['k' 'a' '3377699720527872']" },
        { "GEOADD other 0 0 a", "BZPOPMIN k 0", "GEORADIUS other 0 0 1 m STORE k",
          "['k' 'a' '3377699720527872']" },
        { NOTHING, "BZPOPMIN k 0", "RPUSH k a|DEL k|ZADD k 5 a", "['k' 'a' '5']" },
    };
    CHECK_ALL(cases);
}

Test(wakes, a_stream_serves_readers_of_what_is_new)
{
    static const struct wake cases[] = {
        { NOTHING, "XREAD BLOCK 0 STREAMS k $", "XADD k 5-1 a b", "[['k' [['5-1' ['a' 'b']]]]]" },
        { "XADD k 5-1 a b", "XREAD BLOCK 0 STREAMS k $", "XADD k 5-2 c d",
          "[['k' [['5-2' ['c' 'd']]]]]" },
        { "XADD k 5-1 a b", "XREAD BLOCK 0 STREAMS k 7-1", "XADD k 6-1 c d", SILENCE },
        { "XADD other 5-1 a b", "XREAD BLOCK 0 STREAMS k 0", "RENAME other k",
          "[['k' [['5-1' ['a' 'b']]]]]" },
        { "XADD other 5-1 a b", "XREAD BLOCK 0 STREAMS k 0", "COPY other k",
          "[['k' [['5-1' ['a' 'b']]]]]" },
        { NOTHING, "XREAD BLOCK 0 STREAMS k $", "XADD k MAXLEN 0 5-1 a b", SILENCE },
        { NOTHING, "XREAD BLOCK 0 STREAMS k $", "SET k x|DEL k|XADD k 5-1 a b",
          "[['k' [['5-1' ['a' 'b']]]]]" },
        { "XADD k 5-1 a b", "XREAD BLOCK 0 STREAMS k $", "DEL k|XADD k 4-1 a b", SILENCE },
        { "XADD k 5-1 a b", "XREAD BLOCK 0 STREAMS k $", "XADD k NOMKSTREAM 6-1 a b",
          "[['k' [['6-1' ['a' 'b']]]]]" },
    };
    CHECK_ALL(cases);
}

Test(wakes, a_reader_of_several_keys_looks_at_all_of_them_again)
{
    static const struct wake cases[] = {
        { NOTHING, "XREAD BLOCK 0 STREAMS j k $ $", "HSET j f v", SILENCE },
        { NOTHING, "XREAD BLOCK 0 STREAMS j k $ $", "HSET j f v|XGROUP CREATE k g $ MKSTREAM",
          "-WRONGTYPE Operation against a key holding the wrong kind of value" },
        { NOTHING, "BLPOP j k 0", "HSET j f v|RPUSH k v",
          "-WRONGTYPE Operation against a key holding the wrong kind of value" },
        { NOTHING, "BLPOP j k 0", "MULTI|RPUSH k 1|RPUSH j 2|EXEC", "['j' '2']" },
    };
    CHECK_ALL(cases);
}

#define GROUP     "XGROUP CREATE k g $ MKSTREAM"
#define READS     "XREADGROUP GROUP g alice BLOCK 0 STREAMS k >"
#define NOGROUP   "-NOGROUP No such key 'k' or consumer group 'g' in XREADGROUP with GROUP option"
#define WRONGTYPE "-WRONGTYPE Operation against a key holding the wrong kind of value"

Test(wakes, a_consumer_hears_that_its_key_or_group_is_gone)
{
    static const struct wake cases[] = {
        { GROUP, READS, "XADD k 5-1 a b", "[['k' [['5-1' ['a' 'b']]]]]" },
        { GROUP, READS, "DEL k", NOGROUP },
        { GROUP, READS, "UNLINK k", NOGROUP },
        { GROUP, READS, "FLUSHALL", NOGROUP },
        { GROUP, READS, "FLUSHDB", NOGROUP },
        { GROUP, READS, "RENAME k other", NOGROUP },
        { GROUP, READS, "MOVE k 5", NOGROUP },
        { GROUP, READS, "SWAPDB 0 5", NOGROUP },
        { GROUP, READS, "PEXPIREAT k 1", NOGROUP },
        { GROUP, READS, "XGROUP DESTROY k g", NOGROUP },
        { GROUP, READS, "SET k x", WRONGTYPE },
        { GROUP "|RPUSH other a", READS, "RENAME other k", WRONGTYPE },
        { GROUP "|RPUSH other a", READS, "COPY other k REPLACE", WRONGTYPE },
        { GROUP "|RPUSH other a", READS, "SORT other ALPHA STORE k", WRONGTYPE },
        { GROUP "|SADD other a", READS, "SUNIONSTORE k other", WRONGTYPE },
        { GROUP, READS, "MULTI|DEL k|XADD k 5-1 a b|EXEC", NOGROUP },
        { GROUP, READS, "MULTI|DEL k|XADD k 5-1 a b|XGROUP CREATE k g 0|EXEC",
          "[['k' [['5-1' ['a' 'b']]]]]" },
        { GROUP, READS, "MULTI|XGROUP DESTROY k g|XGROUP CREATE k g 0|EXEC", SILENCE },
        { "XADD k 1-1 a b|XGROUP CREATE k g $", READS, "MULTI|DEL k|SET k x|EXEC", WRONGTYPE },
        { "XADD k 1-1 a b|XADD other 9-9 a b|XGROUP CREATE k g $", READS, "RENAME other k",
          NOGROUP },
    };
    CHECK_ALL(cases);
}

Test(wakes, a_consumer_waits_on_while_its_group_is_only_changed)
{
    static const struct wake cases[] = {
        { "XADD k 1-1 a b|XGROUP CREATE k g $", READS, "XGROUP SETID k g 0", SILENCE },
        { "XADD k 1-1 a b|XGROUP CREATE k g $", READS, "XDEL k 1-1", SILENCE },
        { "XADD k 1-1 a b|XGROUP CREATE k g $", READS, "XTRIM k MAXLEN 0", SILENCE },
        { GROUP, READS, "XGROUP CREATECONSUMER k g bob", SILENCE },
        { GROUP, READS, "XGROUP DELCONSUMER k g alice", SILENCE },
        { GROUP, READS, "XGROUP CREATE k g2 0", SILENCE },
        { GROUP, READS, "EXPIRE k 100", SILENCE },
        { GROUP, READS, "XSETID k 100-1", SILENCE },
    };
    CHECK_ALL(cases);
}

/* ---- order ---- */

Test(wakes, each_consumer_of_a_group_gets_an_entry_of_its_own_in_the_order_of_their_coming)
{
    say(GROUP);
    block(a, "XREADGROUP GROUP g alice COUNT 1 BLOCK 0 STREAMS k >");
    block(b, "XREADGROUP GROUP g bob COUNT 1 BLOCK 0 STREAMS k >");
    say("XGROUP SETID k g $|MULTI|XADD k 1-1 n 1|XADD k 1-2 n 2|EXEC");
    cr_expect_str_eq(peer_hear(a), "[['k' [['1-1' ['n' '1']]]]]");
    cr_expect_str_eq(peer_hear(b), "[['k' [['1-2' ['n' '2']]]]]");
}

Test(wakes, who_waits_for_another_type_keeps_nobody_from_being_served)
{
    block(a, "BZPOPMIN k 0");
    block(b, "BLPOP k 0");
    say("RPUSH k v");
    cr_expect_str_eq(peer_hear(b), "['k' 'v']");
    cr_expect_str_eq(peer_hear_soon(a), SILENCE);
    say("ZADD k 1 m");
    cr_expect_str_eq(peer_hear(a), "['k' 'm' '1']");
}

Test(wakes, a_chain_of_moves_is_followed_to_its_end_in_one_turn)
{
    struct peer *d = node_dial(&h);
    block(a, "BLMOVE k1 k2 left Right 0"); /* replicas get the words as they came */
    block(b, "BRPOPLPUSH k2 k3 0");
    block(d, "BLMPOP 0 1 k3 LEFT COUNT 5");
    peer_send_raw(c, BYTES("MULTI\r\nRPUSH k1 v\r\nEXEC\r\nEXISTS k1 k2 k3\r\n"));
    cr_expect_str_eq(peer_hear(c), "OK");
    cr_expect_str_eq(peer_hear(c), "QUEUED");
    cr_expect_str_eq(peer_hear(c), "[:1]");
    cr_expect_str_eq(peer_hear(c), ":0");
    cr_expect_str_eq(peer_hear(a), "'v'");
    cr_expect_str_eq(peer_hear(b), "'v'");
    cr_expect_str_eq(peer_hear(d), "['k3' ['v']]");
    peer_hang_up(d);
    cr_expect_str_eq(node_stream(&h),
                     "SELECT 0; RPUSH k1 v; LMOVE k1 k2 left Right; RPOPLPUSH k2 k3; LPOP k3 1");
}

/* ---- what ends it otherwise ---- */

static double ms_since(const struct timespec *t)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)(now.tv_sec - t->tv_sec) * 1000 + (double)(now.tv_nsec - t->tv_nsec) / 1e6;
}

Test(wakes, time_outs_are_kept_to_the_millisecond)
{
    static const struct {
        const char *line, *reply;
        int ms;
    } cases[] = {
        { "BLPOP k 0.015", "nil", 15 },
        { "BLMOVE k l LEFT LEFT 0.021", "nil", 21 },
        { "BLMPOP 0.033 1 k LEFT", "nil", 33 },
        { "BZPOPMIN k 0.007", "nil", 7 },
        { "XREAD BLOCK 12 STREAMS k $", "nil", 12 },
        { "BZMPOP 0.041 1 k MIN", "nil", 41 },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        double best = 1e9;
        /* A busy machine may be late, but never early. */
        for (int round = 0; round < 8 || (round < 100 && best > cases[i].ms + 5.0); round++) {
            struct timespec t;
            clock_gettime(CLOCK_MONOTONIC, &t);
            cr_expect_str_eq(ask(a, cases[i].line), cases[i].reply);
            double ms = ms_since(&t);
            best = ms < best ? ms : best;
        }
        cr_expect_geq(best, cases[i].ms - 1.0, "%s after %.2f ms", cases[i].line, best);
        cr_expect_leq(best, cases[i].ms + 5.0, "%s after %.2f ms at best", cases[i].line, best);
    }
}

Test(wakes, a_pause_of_writes_leaves_those_who_wait_and_their_time_outs_alone)
{
    block(a, "BLPOP k 1");
    block(b, "BLPOP k 0");
    cr_expect_str_eq(ask(c, "CLIENT PAUSE 60000 WRITE"), "OK");
    cr_expect_str_eq(peer_hear(a), "nil");
    peer_send(a, "RPUSH k v");
    cr_expect_str_eq(peer_hear_soon(a), SILENCE);
    cr_expect_str_eq(peer_hear_soon(b), SILENCE);
    cr_expect_str_eq(ask(c, "CLIENT UNPAUSE"), "OK");
    cr_expect_str_eq(peer_hear(a), ":1");
    cr_expect_str_eq(peer_hear(b), "['k' 'v']");
}

static const char *unblock(struct peer *who, const char *how)
{
    static char line[64];
    static char id[32];
    if (who)
        snprintf(id, sizeof(id), "%s", ask(who, "CLIENT ID") + 1);
    snprintf(line, sizeof(line), "CLIENT UNBLOCK %s %s", id, how);
    return who ? NULL : ask(c, line);
}

Test(wakes, client_unblock_answers_as_a_time_out_of_the_command_would)
{
    static const struct {
        const char *line, *reply;
    } cases[] = {
        { "BLPOP k 0", "nil" },
        { "BRPOP k 0", "nil" },
        { "BLMOVE k l LEFT LEFT 0", "nil" },
        { "BRPOPLPUSH k l 0", "nil" },
        { "BLMPOP 0 1 k LEFT", "nil" },
        { "BZPOPMIN k 0", "nil" },
        { "BZMPOP 0 1 k MIN", "nil" },
        { "XREAD BLOCK 0 STREAMS k $", "nil" },
    };
    unblock(a, "");
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        block(a, cases[i].line);
        cr_expect_str_eq(unblock(NULL, "TIMEOUT"), ":1");
        cr_expect_str_eq(peer_hear(a), cases[i].reply, "%s", cases[i].line);
        block(a, cases[i].line);
        cr_expect_str_eq(unblock(NULL, "error"), ":1");
        cr_expect_str_eq(peer_hear(a), "-UNBLOCKED client unblocked via CLIENT UNBLOCK");
        cr_expect_str_eq(unblock(NULL, "TIMEOUT"), ":0");
        cr_expect_str_eq(unblock(NULL, "BAD"),
                         "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
    }
    say("RPUSH k v|ZADD z 1 m");
    cr_expect_str_eq(ask(c, "LLEN k"), ":1", "who was sent away takes nothing");
}
