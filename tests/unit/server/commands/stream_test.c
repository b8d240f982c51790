/* Streams: replies in RESP2, events, and the effects that others must hear. */
#include <criterion/criterion.h>
#include <stdio.h>

#include "harness.h"

extern const struct command stream_commands[], stream_add_commands[], stream_read_commands[],
    stream_group_commands[];
extern const struct command stream_claim_commands[], stream_info_commands[], string_commands[];

static const struct command *const families[] = {
    stream_commands,       stream_add_commands,  stream_read_commands, stream_group_commands,
    stream_claim_commands, stream_info_commands, string_commands,      NULL,
};
static struct harness h;

/* What server/clients/blocked.c would do. */
static bool may_block;
static char waits_for[64];

bool call_may_block(const struct call *c)
{
    (void)c;
    return may_block;
}

void block_on_keys(struct call *c, const struct bytes *keys, int n, enum value_type type,
                   msec_t deadline, unsigned flags)
{
    (void)keys, (void)flags;
    cr_assert_eq(type, TYPE_STREAM);
    struct bytes id = c->argv[c->argc - 1];
    snprintf(waits_for, sizeof(waits_for), "%d keys, %.*s, %lld ms", n, (int)id.n, id.p,
             deadline ? (long long)(deadline - HARNESS_NOW) : 0);
    resp_simple_str(c->w, "WAITS");
}

static msec_t again_in; /* ms */

void block_show_request(struct call *c)
{
}

void block_in_group(struct call *c, struct bytes group)
{
    (void)c, (void)group;
}

void block_until(struct call *c, msec_t time)
{
    again_in = time - c->now;
}

static void setup(void)
{
    harness_init(&h, families);
    h.limits.stream_node_max_entries = 3;
    h.limits.stream_node_max_bytes = 4096;
    may_block = false;
}

static void teardown(void)
{
    harness_done(&h);
}

TestSuite(stream, .init = setup, .fini = teardown, .timeout = 30);

#define TIME "1700000000000"
#define CLAIM(id, consumer, count, last)                                                           \
    "XCLAIM s g " consumer " 0 " id " TIME " TIME " RETRYCOUNT " count " FORCE JUSTID "            \
                                                                       "LASTID " last

Test(stream, an_entry_goes_out_with_the_id_that_it_got)
{
    static const struct step steps[] = {
        { "XADD s 1-1 a b", "'1-1'", "new s, xadd s", "XADD s 1-1 a b" },
        { "XADD s 1-* a b", "'1-2'", "xadd s", "XADD s 1-2 a b" },
        { "XADD s * a b", "'" TIME "-0'", "xadd s", "XADD s " TIME "-0 a b" },
        { "XADD s * a b", "'" TIME "-1'", "xadd s", "XADD s " TIME "-1 a b" },
        { "XADD s NOMKSTREAM * a b", "'" TIME "-2'", "xadd s", "XADD s NOMKSTREAM " TIME "-2 a b" },
        { "XADD none NOMKSTREAM * a b", "nil", "", "" },
        { "XADD s 1-5 a b",
          "-ERR The ID specified in XADD is equal or smaller than the target stream top item", "",
          "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream, approximate_trimming_goes_out_exact_and_without_a_limit)
{
    static const struct step steps[] = {
        { "XADD s 1-1 a b", "'1-1'", NULL, NULL },
        { "XADD s 1-2 a b", "'1-2'", NULL, NULL },
        { "XADD s 1-3 a b", "'1-3'", NULL, NULL },
        { "XADD s MAXLEN ~ 2 1-4 a b", "'1-4'", "xadd s", "XADD s MAXLEN = 4 1-4 a b" },
        { "XADD s MAXLEN ~ 1 LIMIT 10 1-5 a b", "'1-5'", "xadd s, xtrim s",
          "XADD s MAXLEN = 2 1-5 a b" },
        { "XADD s MINID ~ 1-5 1-6 a b", "'1-6'", "xadd s", "XADD s MINID = 1-4 1-6 a b" },
        { "XTRIM s MAXLEN ~ 0 LIMIT 2", ":0", "", "" },
        { "XTRIM s MAXLEN ~ 0 LIMIT 3", ":3", "xtrim s", "XTRIM s MAXLEN = 0" },
        { "XADD s 1-7 a b", "'1-7'", NULL, NULL },
        { "XTRIM s MINID 9", ":1", "xtrim s", "XTRIM s MINID 9" },
        { "XADD s 2-1 a b", "'2-1'", NULL, NULL },
        { "XADD s 2-2 a b", "'2-2'", NULL, NULL },
        { "XADD s 2-3 a b", "'2-3'", NULL, NULL },
        { "XTRIM s MINID ~ 9 LIMIT 2", ":0", "", "" },
        { "XTRIM s MINID ~ 9 LIMIT 5", ":3", "xtrim s",
          "XTRIM s MINID = 18446744073709551615-18446744073709551615" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream, what_a_consumer_reads_goes_out_as_claims)
{
    static const struct step steps[] = {
        { "XADD s 1-1 a 1", "'1-1'", NULL, NULL },
        { "XADD s 1-2 a 2", "'1-2'", NULL, NULL },
        { "XADD s 1-3 a 3", "'1-3'", NULL, NULL },
        { "XGROUP CREATE s g 0", "OK", "xgroup-create s", "XGROUP CREATE s g 0" },
        { "XREADGROUP GROUP g alice COUNT 2 STREAMS s >",
          "[['s' [['1-1' ['a' '1']] ['1-2' ['a' '2']]]]]", "xgroup-createconsumer s",
          "MULTI; " CLAIM("1-1", "alice", "1", "1-1") "; " CLAIM("1-2", "alice", "1",
                                                                 "1-2") "; EXEC" },
        { "XREADGROUP GROUP g alice STREAMS s 0", "[['s' [['1-1' ['a' '1']] ['1-2' ['a' '2']]]]]",
          "", "" },
        { "XREADGROUP GROUP g bob NOACK STREAMS s >", "[['s' [['1-3' ['a' '3']]]]]",
          "xgroup-createconsumer s",
          "MULTI; XGROUP CREATECONSUMER s g bob; XGROUP SETID s g 1-3 ENTRIESREAD 3; EXEC" },
        { "XREADGROUP GROUP g carol STREAMS s >", "nil", "xgroup-createconsumer s", "" },
        { "XACK s g 1-1 1-1", ":1", "", "XACK s g 1-1 1-1" },
        { "XACK s g 1-1", ":0", "", "" },
        { "XPENDING s g", "[:1 '1-2' '1-2' [['alice' '1']]]", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream, a_replica_counts_what_its_masters_groups_read)
{
    static const struct step steps[] = {
        { "XADD s 1-1 a 1", "'1-1'", NULL, NULL },
        { "XADD s 1-2 a 2", "'1-2'", NULL, NULL },
        { "XADD s 1-3 a 3", "'1-3'", NULL, NULL },
        { "XGROUP CREATE s g 0", "OK", NULL, NULL },
        { CLAIM("1-1", "alice", "1", "1-1"), "['1-1']", NULL, NULL },
        { CLAIM("1-2", "alice", "1", "1-2"), "['1-2']", NULL, NULL },
        { "XINFO GROUPS s",
          "[['name' 'g' 'consumers' :1 'pending' :2 'last-delivered-id' '1-2' 'entries-read' :2 "
          "'lag' :1]]",
          NULL, NULL },
    };
    h.flags = CALL_FROM_MASTER;
    HARNESS_STEPS(&h, steps);
}

Test(stream, claims_go_out_as_what_they_came_to)
{
    static const struct step steps[] = {
        { "XADD s 1-1 a 1", "'1-1'", NULL, NULL },
        { "XADD s 1-2 a 2", "'1-2'", NULL, NULL },
        { "XGROUP CREATE s g 0", "OK", NULL, NULL },
        { "XREADGROUP GROUP g a STREAMS s >", "[['s' [['1-1' ['a' '1']] ['1-2' ['a' '2']]]]]", NULL,
          NULL },
        { "XCLAIM s g b 0 1-1", "[['1-1' ['a' '1']]]", "xgroup-createconsumer s",
          CLAIM("1-1", "b", "2", "1-2") },
        { "XCLAIM s g b 100 1-2", "[]", "", "" },
        { "XCLAIM s g b 0 1-1 JUSTID", "['1-1']", "", CLAIM("1-1", "b", "2", "1-2") },
        { "XCLAIM s g b 0 9-9 LASTID 5-5", "[]", "", "XGROUP SETID s g 5-5 ENTRIESREAD 2" },
        { "XDEL s 1-1", ":1", "xdel s", "XDEL s 1-1" },
        { "XAUTOCLAIM s g a 0 -", "['0-0' [['1-2' ['a' '2']]] ['1-1']]", "",
          "MULTI; " CLAIM("1-1", "b", "2", "5-5") "; " CLAIM("1-2", "a", "2", "5-5") "; EXEC" },
        { "XPENDING s g - + 10", "[['1-2' 'a' :0 :2]]", "", "" },
        { "XGROUP DELCONSUMER s g a", ":1", "xgroup-delconsumer s", "XGROUP DELCONSUMER s g a" },
        { "XGROUP DESTROY s g", ":1", "xgroup-destroy s", "XGROUP DESTROY s g" },
        { "XGROUP DESTROY s g", ":0", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream, a_forced_claim_counts_upon_one_delivery)
{
    static const struct step steps[] = {
        { "XADD s 1-1 a 1", "'1-1'", NULL, NULL },
        { "XADD s 1-2 a 2", "'1-2'", NULL, NULL },
        { "XADD s 1-3 a 3", "'1-3'", NULL, NULL },
        { "XGROUP CREATE s g 0", "OK", NULL, NULL },
        { "XCLAIM s g a 0 1-1 FORCE", "[['1-1' ['a' '1']]]", NULL, NULL },
        { "XCLAIM s g a 0 1-2 FORCE JUSTID", "['1-2']", NULL, NULL },
        { "XCLAIM s g a 0 1-3 FORCE RETRYCOUNT 0", "[['1-3' ['a' '3']]]", NULL, NULL },
        { "XPENDING s g - + 10", "[['1-1' 'a' :0 :2] ['1-2' 'a' :0 :1] ['1-3' 'a' :0 :0]]", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream, waiting_from_now_on_means_the_id_of_now)
{
    may_block = true;
    harness_run(&h, "XADD s 7-3 a b");
    cr_expect_str_eq(harness_run(&h, "XREAD BLOCK 50 STREAMS s $"), "WAITS");
    cr_expect_str_eq(waits_for, "1 keys, 7-3, 50 ms");
    cr_expect_str_eq(harness_run(&h, "XREAD BLOCK 0 STREAMS none s $ $"), "WAITS");
    cr_expect_str_eq(waits_for, "2 keys, 7-3, 0 ms");
    cr_expect_str_eq(harness_run(&h, "XREAD BLOCK 0 STREAMS s 7-2"), "[['s' [['7-3' ['a' 'b']]]]]");
    harness_run(&h, "XGROUP CREATE s g $");
    cr_expect_str_eq(harness_run(&h, "XREADGROUP GROUP g c BLOCK 5 STREAMS s >"), "WAITS");
    cr_expect_str_eq(harness_run(&h, "XREADGROUP GROUP g c BLOCK 5 STREAMS s 0"), "[['s' []]]");
    cr_expect_str_eq(harness_run(&h, "XREAD BLOCK 9223372036854775807 STREAMS s $"),
                     "-ERR timeout is out of range");
}

Test(stream, a_key_that_is_missing_is_a_miss_whatever_else_is_wrong)
{
#define NO_GROUP "-NOGROUP No such key 'none' or consumer group 'g'"
    static const struct step steps[] = {
        { "XACK none g 1-1", ":0", "keymiss none", "" },
        { "XACK none g foo", ":0", "keymiss none", "" },
        { "XCLAIM none g c foo 1-1", NO_GROUP, "keymiss none", "" },
        { "XAUTOCLAIM none g c 0 0", NO_GROUP, "keymiss none", "" },
        { "XAUTOCLAIM none g c foo 0", "-ERR Invalid min-idle-time argument for XAUTOCLAIM",
          "keymiss none", "" },
        { "SET str x", "OK", NULL, NULL },
        { "XAUTOCLAIM str g c 0 0",
          "-WRONGTYPE Operation against a key holding the wrong kind of value", "", "" },
    };
#undef NO_GROUP
    HARNESS_STEPS(&h, steps);
}

Test(stream, nothing_changes_before_an_error)
{
    static const struct step steps[] = {
        { "XADD s MAXLEN -1 1-1 a b", "-ERR The MAXLEN argument must be >= 0.", "", "" },
        { "XADD s 1-1 a", "-ERR wrong number of arguments for 'xadd' command", "", "" },
        { "XADD s 0-0 a b", "-ERR The ID specified in XADD must be greater than 0-0", "", "" },
        { "XADD s 18446744073709551615-18446744073709551615 a b",
          "'18446744073709551615-18446744073709551615'", NULL, NULL },
        { "XADD s * a b",
          "-ERR The stream has exhausted the last possible ID, unable to add more items", "", "" },
        { "XDEL s 1-1 x", "-ERR Invalid stream ID specified as stream command argument", "", "" },
        { "XGROUP CREATE none g 0",
          "-ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want "
          "to use the MKSTREAM option to create an empty stream automatically.",
          "", "" },
        { "XREADGROUP GROUP g c STREAMS s >",
          "-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option", "",
          "" },
        { "SET str x", "OK", NULL, NULL },
        { "XADD str * a b", "-WRONGTYPE Operation against a key holding the wrong kind of value",
          "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

/* As Redis 8.6 answers. */
Test(stream, a_reader_claims_what_is_pending_for_long)
{
    static const struct step given[] = {
        { "XADD s 1-1 a 1", "'1-1'", NULL, NULL },
        { "XADD s 1-2 a 2", "'1-2'", NULL, NULL },
        { "XADD s 1-3 a 3", "'1-3'", NULL, NULL },
        { "XGROUP CREATE s g 0", "OK", NULL, NULL },
        { "XREADGROUP GROUP g a COUNT 2 STREAMS s >", "[['s' [['1-1' ['a' '1']] ['1-2' ['a' '2']]]]]", NULL, NULL },
        { "XCLAIM s g a 0 1-2 IDLE 500", "[['1-2' ['a' '2']]]", NULL, NULL },
    };
    HARNESS_STEPS(&h, given);
    h.now += 100;
    static const struct step steps[] = {
        { "XREADGROUP GROUP g b COUNT 1 CLAIM 100 STREAMS s >", "[['s' [['1-2' ['a' '2'] :600 :2]]]]",
          "xgroup-createconsumer s",
          "XCLAIM s g b 0 1-2 TIME 1700000000100 RETRYCOUNT 3 FORCE JUSTID LASTID 1-2" },
        { "XREADGROUP GROUP g b CLAIM 101 COUNT 0 STREAMS s 0", "[['s' [['1-2' ['a' '2']]]]]", "", "" },
        { "XREADGROUP GROUP g b CLAIM 100 STREAMS s >",
          "[['s' [['1-1' ['a' '1'] :100 :1] ['1-3' ['a' '3'] :0 :0]]]]", "",
          "MULTI; XCLAIM s g b 0 1-1 TIME 1700000000100 RETRYCOUNT 2 FORCE JUSTID LASTID 1-2; "
          "XCLAIM s g b 0 1-3 TIME 1700000000100 RETRYCOUNT 1 FORCE JUSTID LASTID 1-3; EXEC" },
        { "XREADGROUP GROUP g b CLAIM 100 STREAMS s >", "nil", "", "" },
        { "XDEL s 1-1", ":1", NULL, NULL },
        { "XREADGROUP GROUP g b CLAIM 0 STREAMS s >",
          "[['s' [['1-2' ['a' '2'] :0 :4] ['1-3' ['a' '3'] :0 :1]]]]", "", NULL },
        { "XREADGROUP GROUP g b CLAIM x STREAMS s >", "-ERR min-idle-time is not an integer or out of range", "", "" },
        { "XREADGROUP GROUP g b CLAIM -1 STREAMS s >", "-ERR min-idle-time must be a positive integer", "", "" },
        { "XREAD CLAIM 1 STREAMS s 0",
          "-ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.", "", "" },
    };
    HARNESS_STEPS(&h, steps);
    may_block = true;
    again_in = 0;
    h.now += 30;
    cr_expect_str_eq(harness_run(&h, "XREADGROUP GROUP g b BLOCK 0 CLAIM 50 STREAMS s >"), "WAITS");
    cr_expect_eq(again_in, 20);
}

Test(stream, the_last_entry_alone)
{
    static const struct step steps[] = {
        { "XREAD STREAMS s +", "nil", NULL, "" },
        { "XADD s 1-1 a 1", "'1-1'", NULL, NULL },
        { "XADD s 1-2 a 2", "'1-2'", NULL, NULL },
        { "XADD s 2-0 a 3", "'2-0'", NULL, NULL },
        { "XREAD COUNT 9 STREAMS s s + 1-1", "[['s' [['2-0' ['a' '3']]]] ['s' [['1-2' ['a' '2']] ['2-0' ['a' '3']]]]]",
          "", "" },
        { "XDEL s 2-0", ":1", NULL, NULL },
        { "XREAD STREAMS s +", "[['s' [['1-2' ['a' '2']]]]]", "", "" },
        { "XTRIM s MAXLEN 0", ":2", NULL, NULL },
        { "XREAD STREAMS s +", "nil", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream, a_master_tells_of_producers)
{
    static const struct step steps[] = {
        { "XADD s IDMP p i 1-1 a 1", "'1-1'", "new s, xadd s", "XADD s 1-1 a 1" },
        { "XADD s IDMP p i * a 1", "nil", "", "" }, /* it got the same again, and has not added it */
        { "XADD s MAXLEN 1 IDMPAUTO p 1-2 a 1", "'1-2'", "xadd s, xtrim s", "XADD s MAXLEN 1 1-2 a 1" },
        { "XADD s IDMPAUTO p NOMKSTREAM * a 1", "nil", "", "" },
        { "XLEN s", ":1", "", "" },
    };
    h.flags = CALL_FROM_MASTER;
    HARNESS_STEPS(&h, steps);
    h.flags = 0;
    cr_expect_str_eq(harness_run(&h, "XADD s IDMP p i * a 1"),
                     "-ERR Invalid stream ID specified as stream command argument");
}
