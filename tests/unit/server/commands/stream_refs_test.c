/* XDELEX, XACKDEL, XADD and XTRIM with KEEPREF, DELREF and ACKED. Replies and notifications match Redis 8.6, and the
 * propagated commands are valid in Redis 7.0. */
#include <criterion/criterion.h>

#include "harness.h"

extern const struct command stream_commands[], stream_add_commands[], stream_refs_commands[], stream_group_commands[],
    stream_claim_commands[], stream_info_commands[], string_commands[];

static const struct command *const families[] = {
    stream_commands,       stream_add_commands,  stream_refs_commands, stream_group_commands,
    stream_claim_commands, stream_info_commands, string_commands,      NULL,
};
static struct harness h;

/* Entries 1-0 to 6-0, three in a node. Group g has been given four and has acknowledged 1-0; h has been given two. */
static void setup(void)
{
    static const char *const lines[] = {
        "XADD s 1-0 a 1",         "XADD s 2-0 a 1",         "XADD s 3-0 a 1",
        "XADD s 4-0 a 1",         "XADD s 5-0 a 1",         "XADD s 6-0 a 1",
        "XGROUP CREATE s g 4-0",  "XGROUP CREATE s h 2-0",  "XCLAIM s g c 0 2-0 3-0 4-0 FORCE",
        "XCLAIM s h c 0 1-0 2-0 FORCE",
    };
    harness_init(&h, families);
    h.limits.stream_node_max_entries = 3;
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++)
        harness_run(&h, lines[i]);
}

static void teardown(void)
{
    harness_done(&h);
}

TestSuite(stream_refs, .init = setup, .fini = teardown, .timeout = 30);

Test(stream_refs, xdelex)
{
    static const struct step steps[] = {
        { "XDELEX s ACKED IDS 3 1-0 3-0 5-0", "[:2 :2 :2]", "", "" }, /* pending, not given to h, to nobody */
        { "XDELEX s IDS 3 2-0 9-9 2-0", "[:1 :-1 :-1]", "xdel s", "XDEL s 2-0" },
        { "XPENDING s g", "[:3 '2-0' '4-0' [['c' '3']]]", "", "" },
        { "XDELEX s DELREF IDS 2 2-0 3-0", "[:-1 :1]", "xdel s",
          "MULTI; XDEL s 3-0; XACK s g 2-0 3-0; XACK s h 2-0; EXEC" },
        { "XPENDING s g", "[:1 '4-0' '4-0' [['c' '1']]]", "", "" },
        { "XACK s h 1-0", ":1", "", NULL },
        { "XDELEX s ACKED IDS 1 1-0", "[:1]", "xdel s", "XDEL s 1-0" },
        { "XDELEX none IDS 2 1 x", "[:-1 :-1]", "", "" },
        { "XDELEX s IDS 1 x", "-ERR Invalid stream ID specified as stream command argument", "", "" },
        { "XDELEX s IDS 0 1", "-ERR Number of IDs must be a positive integer", "", "" },
        { "XDELEX s IDS 2147483648 1", "-ERR The `numids` parameter must match the number of arguments", "", "" },
        { "XDELEX s IDS 1 1 2", "-ERR syntax error", "", "" },
        { "XDELEX s ACKED DELREF IDS 1 1", "-ERR syntax error", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream_refs, xackdel)
{
    static const struct step steps[] = {
        { "XACKDEL s g ACKED IDS 3 1-0 2-0 4-0", "[:-1 :2 :2]", "", "XACK s g 2-0 4-0" },
        { "XACKDEL s h ACKED IDS 1 2-0", "[:1]", "xdel s", "MULTI; XACK s h 2-0; XDEL s 2-0; EXEC" },
        { "XDEL s 3-0", ":1", NULL, NULL },
        { "XACKDEL s g IDS 1 3-0", "[:1]", "", "XACK s g 3-0" }, /* pending, but gone already */
        { "XCLAIM s g c 0 1-0 FORCE JUSTID", "['1-0']", NULL, NULL },
        { "XACKDEL s g DELREF IDS 2 1-0 1-0", "[:1 :-1]", "xdel s",
          "MULTI; XACK s g 1-0; XDEL s 1-0; XACK s h 1-0; EXEC" },
        { "XACKDEL s none IDS 1 x", "[:-1]", "", "" },
        { "XACKDEL s g IDS 1 x", "-ERR Invalid stream ID specified as stream command argument", "", "" },
        { "SET str x", "OK", NULL, NULL },
        { "XACKDEL str g IDS 1 x", "-WRONGTYPE Operation against a key holding the wrong kind of value", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream_refs, trimming_of_what_is_acknowledged_leaves_the_rest)
{
    static const struct step steps[] = {
        { "XTRIM s MAXLEN 0 ACKED", ":0", "", "" },
        { "XACK s h 1-0 2-0", ":2", NULL, NULL },
        { "XTRIM s ACKED MAXLEN ~ 0", ":1", "xtrim s", "XTRIM s MAXLEN 5" },
        { "XGROUP SETID s h 5-0", "OK", NULL, NULL },
        { "XACK s g 3-0", ":1", NULL, NULL },
        { "XADD s MAXLEN 6 ACKED 7-0 a 1", "'7-0'", "xadd s", "XADD s 7-0 a 1" },
        { "XADD s ACKED MAXLEN 6 8-* a 1", "'8-0'", "xadd s, xtrim s", "MULTI; XADD s 8-0 a 1; XDEL s 3-0; EXEC" },
        { "XTRIM s MINID 3 ACKED", ":0", "", "" },
        { "XGROUP DESTROY s g", ":1", NULL, NULL },
        { "XTRIM s MINID 5 ACKED", ":2", "xtrim s", "XTRIM s MAXLEN 4" },
        { "XINFO GROUPS s",
          "[['name' 'h' 'consumers' :1 'pending' :0 'last-delivered-id' '5-0' 'entries-read' nil 'lag' :3]]", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}

Test(stream_refs, trimming_with_what_refers_to_it)
{
    static const struct step steps[] = {
        { "XTRIM s MAXLEN ~ 5 KEEPREF", ":0", "", "" },
        { "XTRIM s MAXLEN ~ 5 DELREF", ":1", "xtrim s", "MULTI; XTRIM s MAXLEN = 5; XACK s h 1-0; EXEC" },
        { "XTRIM s MAXLEN ~ 0 LIMIT 3 DELREF", ":2", "xtrim s",
          "MULTI; XTRIM s MAXLEN = 3; XACK s g 2-0 3-0; XACK s h 2-0; EXEC" },
        { "XADD s DELREF MAXLEN 3 7-0 a 1", "'7-0'", "xadd s, xtrim s",
          "MULTI; XADD s MAXLEN 3 7-0 a 1; XACK s g 4-0; EXEC" },
        { "XADD s KEEPREF MAXLEN 3 8-0 a 1", "'8-0'", "xadd s, xtrim s", "XADD s MAXLEN 3 8-0 a 1" },
        { "XADD s KEEPREF DELREF 9-0 a 1", "-ERR Invalid stream ID specified as stream command argument", "", "" },
        { "XTRIM s DELREF MAXLEN 1 DELREF", "-ERR syntax error", "", "" },
    };
    HARNESS_STEPS(&h, steps);
}
