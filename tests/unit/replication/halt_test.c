/* Replication halts after a command that a replica cannot execute or a snapshot that it cannot read. */
#include "tests/unit/replication/bench.h"

static struct repl_view view(struct bench *b)
{
    struct repl_view v;
    repl_view(b->r, b->env.now, &v);
    return v;
}

static struct bench bench_of(enum repl_on_unknown what)
{
    struct repl_config c = bench_config();
    c.on_unknown = what;
    struct bench b = bench_with(&c);
    linked(&b);
    return b;
}

static const char *refuses(struct bench *b, bool whole)
{
    struct repl_event e = { .kind = REPL_APPLY_REFUSED, .text = BYTES("unknown command 'HSETEX'"), .n = whole };
    return bench_step(b, &e);
}

static const char *configures(struct bench *b, enum repl_on_unknown what)
{
    struct repl_config c = bench_config();
    c.on_unknown = what;
    struct repl_event e = { .kind = REPL_CONFIGURED, .config = &c };
    return bench_step(b, &e);
}

/* The handshake of attempt n, up to the answer to REPLCONF capa; `answer`, if any, is the one to INFO. */
static const char *shakes(struct bench *b, int n, const char *answer)
{
    simple(b, REPL_PEER_UP, LINK(n));
    hears(b, LINK(n), "+PONG\r\n");
    const char *did = hears(b, LINK(n), "+OK\r\n+OK\r\n+OK\r\n");
    if (!answer)
        return did;
    does_have(did, "INFO");
    return hears(b, LINK(n), answer);
}

#define RUN_A     "$59\r\n# Server\r\nrun_id:" ID_A "\r\n\r\n"
#define RUN_B     "$59\r\n# Server\r\nrun_id:" ID_B "\r\n\r\n"

static void copies(struct bench *b, int n)
{
    hears(b, LINK(n), "+FULLRESYNC " ID_A " 200\r\n$3\r\nabc");
    simple(b, REPL_LOADED, 0);
    cr_assert_eq(view(b).link, REPL_LINK_CONNECTED);
}

Test(halt, the_first_command_that_fails_leads_to_a_copy_at_once_the_next_ones_wait_longer)
{
    struct bench b = bench_of(REPL_UNKNOWN_RESYNC);
    int64_t offset = repl_offset(b.r);
    does_have(refuses(&b, true), "CLOSE L1");
    said(&b, "unknown command 'HSETEX'");
    cr_assert_eq(repl_offset(b.r), offset, "the data are those before the command");
    cr_assert_str_eq(view(&b).halt_text, "unknown command 'HSETEX'");
    cr_assert(view(&b).unequal);
    does_have(at(&b, 0), "CONNECT L2");
    does_have(shakes(&b, 2, NULL), "PSYNC\\r\\n$1\\r\\n?");
    copies(&b, 2);
    cr_assert_null(view(&b).halt_text);
    cr_assert(!view(&b).unequal);
    cr_assert_eq(view(&b).forced_syncs, 1);

    static const int minutes[] = { 1, 2, 4, 8, 15, 15 };
    int link = 2;
    for (size_t i = 0; i < sizeof(minutes) / sizeof(*minutes); i++) {
        refuses(&b, true);
        cr_assert_eq(view(&b).halt_left_ms, minutes[i] * 60000, "%zu", i);
        does_have(at(&b, 1000), "CONNECT");
        does_have(shakes(&b, ++link, RUN_A), "CLOSE"); /* only looked at */
        for (msec_t left = minutes[i] * 60000 - 1000; left > 0; left -= 5000) {
            does_have(at(&b, left < 5000 ? left : 5000), "CONNECT");
            const char *did = shakes(&b, ++link, left > 5000 ? RUN_A : NULL);
            does_have(did, left > 5000 ? "CLOSE" : "PSYNC");
        }
        copies(&b, link);
    }
    at(&b, 2 * 60 * 60000); /* long without one: the next counts as the first */
    bench_done(&b);
}

Test(halt, a_master_that_is_another_process_is_tried_at_once)
{
    struct bench b = bench_of(REPL_UNKNOWN_RESYNC);
    struct repl_event e = { .kind = REPL_LOAD_FAILED, .text = BYTES("Can't handle RDB format version 99"),
                            .n = REPL_DATA_KEPT | REPL_UNREADABLE };
    simple(&b, REPL_PEER_DOWN, LINK(1));
    at(&b, 0);
    shakes(&b, 2, NULL);
    hears(&b, LINK(2), "+FULLRESYNC " ID_B " 200\r\n$3\r\nabc");
    bench_step(&b, &e);
    cr_assert_eq(view(&b).halt_left_ms, 60000);
    cr_assert_str_eq(view(&b).halt_text, "Can't handle RDB format version 99");
    at(&b, 1000);
    does_have(shakes(&b, 3, RUN_A), "CLOSE");
    at(&b, 5000);
    does_have(shakes(&b, 4, RUN_A), "CLOSE");
    at(&b, 5000);
    does_have(shakes(&b, 5, "-NOPERM no\r\n"), "CLOSE");
    at(&b, 5000);
    does_have(shakes(&b, 6, RUN_B), "PSYNC");
    said(&b, "restarted or replaced");
    hears(&b, LINK(6), "+FULLRESYNC " ID_B " 200\r\n$3\r\nabc");
    bench_step(&b, &e);
    cr_assert_eq(view(&b).halt_left_ms, 120000);
    does_have(says(&b, 9, "REPLICAOF m 6379"), "CONNECT L7"); /* who names it wants it now */
    does_have(shakes(&b, 7, NULL), "PSYNC");
    bench_done(&b);
}

Test(halt, a_stopped_replica_goes_on_when_somebody_decides)
{
    static const struct {
        const char *decision;
        enum repl_on_unknown what;
        bool whole;
        const char *does;
    } cases[] = {
        { NULL, REPL_UNKNOWN_IGNORE, true, ID_A },  /* the command comes once more, and is left out */
        { NULL, REPL_UNKNOWN_IGNORE, false, "?" },  /* half of a transaction is there: no way back to an offset */
        { NULL, REPL_UNKNOWN_RESYNC, true, "?" },
        { "REPLICAOF m 6379", 0, true, "?" },
        { "REPLICAOF other 6379", 0, true, ID_A },  /* perhaps it is of another version, or knows better */
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct bench b = bench_of(REPL_UNKNOWN_STOP);
        refuses(&b, cases[i].whole);
        cr_assert_eq(view(&b).halt_left_ms, REPL_NEVER);
        does(at(&b, 24 * 3600000), "");
        cr_assert_gt(view(&b).down_ms, 0);
        if (cases[i].decision)
            says(&b, 9, cases[i].decision);
        else
            configures(&b, cases[i].what);
        at(&b, 0);
        char want[80];
        snprintf(want, sizeof(want), "PSYNC\\r\\n$%zu\\r\\n%s", strlen(cases[i].does), cases[i].does);
        does_have(shakes(&b, 2, NULL), want);
        bench_done(&b);
    }
}

/* A cluster names the master again when its address may have changed. */
Test(halt, a_master_that_is_named_without_a_decision_ends_no_pause)
{
    struct bench b = bench_of(REPL_UNKNOWN_STOP);
    struct repl_event e = { .kind = REPL_FOLLOW, .follow = { BYTES("m"), 6379 } };
    refuses(&b, true);
    does(bench_step(&b, &e), "");
    e.follow.ordered = true;
    does_have(bench_step(&b, &e), "CONNECT L2");
    bench_done(&b);
}

Test(halt, an_ignored_command_leaves_the_data_whole_up_to_there)
{
    struct bench b = bench_of(REPL_UNKNOWN_IGNORE);
    int64_t before = repl_data_offset(b.r);
    does(refuses(&b, true), "");
    hears(&b, LINK(1), "*1\r\n$4\r\nPING\r\n");
    struct repl_event e = { .kind = REPL_APPLIED, .offset = repl_offset(b.r) + 14 };
    bench_step(&b, &e);
    cr_assert_eq(repl_offset(b.r), before + 14);
    cr_assert_eq(repl_data_offset(b.r), before);
    cr_assert(view(&b).unequal);
    cr_assert_null(view(&b).halt_text);
    does_have(configures(&b, REPL_UNKNOWN_RESYNC), "CLOSE L1"); /* now they are to be equal */
    at(&b, 0);
    does_have(shakes(&b, 2, NULL), "?");
    copies(&b, 2);
    cr_assert_eq(repl_data_offset(b.r), repl_offset(b.r));
    bench_done(&b);
}

/* ---- omitted commands (omit.c) ---- */

#define MINUTE 60000

static const char *load_fails(struct bench *b, uint64_t how)
{
    struct repl_event e = { .kind = REPL_LOAD_FAILED, .text = BYTES("a vector set"), .n = how };
    return bench_step(b, &e);
}

/* Link n brings a copy at `offset`; true: the loader reads it through before the old data go. */
static bool copy_comes(struct bench *b, int n, int offset)
{
    char text[100];
    snprintf(text, sizeof(text), "+FULLRESYNC " ID_A " %d\r\n$3\r\nabc", offset);
    hears(b, LINK(n), text);
    const struct repl_action *begin = NULL;
    for (size_t i = 0; i < b->actions.n; i++)
        begin = b->actions.v[i].kind == REPL_LOAD_BEGIN ? &b->actions.v[i] : begin;
    cr_assert_not_null(begin);
    return begin->trial;
}

/* What a file would say. */
static bool file_says_omits(struct bench *b)
{
    char text[REPL_PAST_TEXT] = "";
    repl_past(b->r, text);
    return strstr(text, "omits:");
}

/* The copy for a command that failed behind offset 100 can't be loaded: on link 3 in the stream again. */
static struct bench bench_omits(void)
{
    struct bench b = bench_of(REPL_UNKNOWN_RESYNC);
    refuses(&b, true);
    at(&b, 0);
    does_have(shakes(&b, 2, NULL), "?");
    cr_assert(copy_comes(&b, 2, 200), "our place in the stream is worth a trial, though there are no keys");
    load_fails(&b, REPL_DATA_KEPT | REPL_UNREADABLE | REPL_UNSUPPORTED);
    said(&b, "a vector set");
    does_have(at(&b, 0), "CONNECT L3");
    does_have(shakes(&b, 3, RUN_A), "PSYNC\\r\\n$40\\r\\n" ID_A "\\r\\n$3\\r\\n101");
    hears(&b, LINK(3), "+CONTINUE\r\n");
    return b;
}

/* `n` bytes of the stream come on the link and are executed. */
static void stream_comes(struct bench *b, int link, size_t n)
{
    char *p = malloc(n);
    memset(p, 'x', n);
    hears_bytes(b, LINK(link), bytes_of(p, n));
    free(p);
    applied(b, repl_offset(b->r) + (int64_t)n);
}

/* In each half of them so many bytes come. */
static void minutes_pass(struct bench *b, int link, int minutes, size_t bytes)
{
    for (int i = 0; i < 2 * minutes; i++) {
        cr_assert_eq(view(b).link, REPL_LINK_CONNECTED);
        stream_comes(b, link, bytes);
        at(b, MINUTE / 2);
    }
}

Test(omit, the_stream_goes_on_and_the_first_copy_that_can_be_loaded_ends_it)
{
    struct bench b = bench_omits();
    for (int i = 0; i < 3; i++) {
        does(refuses(&b, true), "");
        stream_comes(&b, 3, 10);
    }
    struct repl_view v = view(&b);
    cr_assert_eq(v.link, REPL_LINK_CONNECTED);
    cr_assert_str_eq(v.omit_text, "a vector set");
    cr_assert_null(v.halt_text);
    cr_assert(v.unequal);
    cr_assert_eq(repl_offset(b.r), 130);
    cr_assert_eq(repl_data_offset(b.r), 100, "in elections it counts for what is whole");
    cr_assert_eq(v.omit_left_ms, 15 * MINUTE);

    int link = 3;
    static const int minutes[] = { 15, 30, 60, 60 };
    for (size_t i = 0; i < sizeof(minutes) / sizeof(*minutes); i++) {
        cr_assert_eq(view(&b).omit_left_ms, minutes[i] * MINUTE, "%zu", i);
        minutes_pass(&b, link, minutes[i], 1);
        does_have(at(&b, 0), "CLOSE");
        at(&b, 0);
        does_have(shakes(&b, ++link, RUN_A), "?");
        cr_assert(copy_comes(&b, link, 5000));
        if (i == 3)
            break;
        load_fails(&b, REPL_DATA_KEPT | REPL_UNREADABLE | REPL_UNSUPPORTED);
        at(&b, 0);
        does_have(shakes(&b, ++link, RUN_A), ID_A);
        hears(&b, LINK(link), "+CONTINUE\r\n");
    }
    simple(&b, REPL_LOADED, 0);
    cr_assert_null(view(&b).omit_text);
    cr_assert(!view(&b).unequal);
    cr_assert_eq(repl_data_offset(b.r), 5000);
    does_have(refuses(&b, true), "CLOSE");
    bench_done(&b);
}

Test(omit, another_process_as_master_is_copied_at_once)
{
    struct bench b = bench_omits();
    simple(&b, REPL_PEER_DOWN, LINK(3));
    at(&b, 0);
    does_have(shakes(&b, 4, RUN_A), ID_A);
    simple(&b, REPL_PEER_DOWN, LINK(4));
    at(&b, 2000);
    does_have(shakes(&b, 5, RUN_B), "?");
    copy_comes(&b, 5, 300);
    simple(&b, REPL_PEER_DOWN, LINK(5)); /* the data are there and are being loaded */
    load_fails(&b, REPL_DATA_KEPT | REPL_UNREADABLE | REPL_UNSUPPORTED);
    at(&b, 0);
    does_have(shakes(&b, 6, RUN_B), ID_A);
    hears(&b, LINK(6), "+CONTINUE\r\n");
    does_have(says(&b, 9, "REPLICAOF m 6379"), "CONNECT L7"); /* so is the one that is named again */
    does_have(shakes(&b, 7, RUN_B), "?");
    hears(&b, LINK(7), "+FULLRESYNC " ID_A " 300\r\n$3\r\na");
    does(says(&b, 9, "REPLICAOF m 6379"), "SEND 9 \"+OK Already connected to specified master\\r\\n\"");
    simple(&b, REPL_PEER_DOWN, LINK(7)); /* in the middle of the copy: first the stream */
    at(&b, 2000);
    does_have(shakes(&b, 8, RUN_B), ID_A);
    bench_done(&b);
}

Test(omit, no_copy_puts_the_place_in_the_backlog_at_risk)
{
    struct bench b = bench_of(REPL_UNKNOWN_RESYNC);
    refuses(&b, true);
    at(&b, 0);
    shakes(&b, 2, NULL);
    copy_comes(&b, 2, 200);
    b.env.now += 10000; /* a copy takes 10 s, */
    load_fails(&b, REPL_DATA_KEPT | REPL_UNREADABLE | REPL_UNSUPPORTED);
    at(&b, 0);
    shakes(&b, 3, RUN_A);
    hears(&b, LINK(3), "+CONTINUE\r\n");
    minutes_pass(&b, 3, 15, 2 * 1024 * 1024); /* in which the master writes 2 MB / 3 */
    at(&b, 0);
    cr_assert_eq(view(&b).link, REPL_LINK_CONNECTED);
    cr_assert_eq(view(&b).omit_left_ms, 30 * MINUTE);
    minutes_pass(&b, 3, 1, 2 * 1024 * 1024);
    does_have(says(&b, 9, "REPLICAOF other 6379"), "CONNECT L4"); /* nor does a failover */
    does_have(shakes(&b, 4, RUN_B), "PSYNC\\r\\n$40");
    bench_done(&b);
}

Test(omit, a_place_that_is_lost_leads_to_a_halt_with_the_old_data)
{
    struct bench b = bench_omits();
    b.env.keys = 1;
    simple(&b, REPL_PEER_DOWN, LINK(3));
    at(&b, 0);
    does_have(shakes(&b, 4, RUN_A), ID_A);
    cr_assert(copy_comes(&b, 4, 9000));
    load_fails(&b, REPL_DATA_KEPT | REPL_UNREADABLE | REPL_UNSUPPORTED);
    cr_assert_str_eq(view(&b).halt_text, "a vector set");
    cr_assert_null(view(&b).omit_text);
    cr_assert_eq(view(&b).halt_left_ms, MINUTE);
    cr_assert_eq(repl_offset(b.r), 100);
    bench_done(&b);
}

Test(omit, after_a_copy_without_some_keys_commands_are_omitted_at_once)
{
    struct bench b = bench_of(REPL_UNKNOWN_RESYNC);
    struct repl_event loaded = { .kind = REPL_LOADED, .n = 1 };
    refuses(&b, true);
    for (int link = 2; link < 4; link++) {
        at(&b, 0);
        does_have(shakes(&b, link, link > 2 ? RUN_A : NULL), "?");
        copy_comes(&b, link, 200 * link);
        bench_step(&b, &loaded);
        cr_assert(!view(&b).unequal);
        cr_assert_null(view(&b).omit_text);
        does(refuses(&b, true), "");
        cr_assert(view(&b).unequal);
        int minutes = link == 2 ? 15 : 30;
        cr_assert_eq(view(&b).omit_left_ms, minutes * MINUTE);
        minutes_pass(&b, link, minutes, 1);
        does_have(at(&b, 0), "CLOSE");
    }
    bench_done(&b);
}

Test(omit, no_copy_is_tried_for_a_command_of_a_type_that_is_not_there)
{
    struct bench b = bench_of(REPL_UNKNOWN_RESYNC);
    struct repl_event e = { .kind = REPL_APPLY_REFUSED, .text = BYTES("unknown command 'VADD'"),
                            .n = REPL_WHOLE | REPL_FOREIGN_TYPE };
    does(bench_step(&b, &e), "");
    cr_assert(view(&b).unequal);
    cr_assert(strstr(view(&b).omit_text, "unknown command 'VADD'"));
    cr_assert_eq(view(&b).omit_left_ms, 15 * MINUTE);
    minutes_pass(&b, 1, 15, 1);
    does_have(at(&b, 0), "CLOSE");
    configures(&b, REPL_UNKNOWN_STOP);
    bench_done(&b);
    b = bench_of(REPL_UNKNOWN_STOP);
    does_have(bench_step(&b, &e), "CLOSE");
    bench_done(&b);
}

Test(omit, a_damaged_copy_is_no_reason)
{
    struct bench b = bench_of(REPL_UNKNOWN_RESYNC);
    refuses(&b, true);
    at(&b, 0);
    shakes(&b, 2, NULL);
    copy_comes(&b, 2, 200);
    load_fails(&b, REPL_DATA_KEPT);
    at(&b, 2000);
    does_have(shakes(&b, 3, NULL), "?");
    bench_done(&b);
}

Test(omit, a_promotion_and_another_decision_end_it)
{
    struct bench b = bench_omits();
    does(configures(&b, REPL_UNKNOWN_IGNORE), "");
    cr_assert_null(view(&b).omit_text);
    does_have(configures(&b, REPL_UNKNOWN_RESYNC), "CLOSE L3");
    bench_done(&b);
    b = bench_omits();
    says(&b, 9, "REPLICAOF NO ONE");
    cr_assert(!file_says_omits(&b));
    does_have(says(&b, 9, "REPLICAOF other 6379"), "CONNECT L4");
    does_have(shakes(&b, 4, NULL), "PSYNC\\r\\n$40");
    bench_done(&b);
}

/* After a restart the stream goes on; a server with other abilities tries a copy first. */
Test(omit, the_files_say_it)
{
    for (int abilities = 0; abilities < 2; abilities++) {
        struct bench b = bench_omits();
        char past[REPL_PAST_TEXT];
        cr_assert(!file_says_omits(&b), "nothing was omitted yet");
        refuses(&b, true);
        stream_comes(&b, 3, 10);
        struct repl_event e = { .kind = REPL_STARTED };
        e.started.past = repl_past(b.r, past);
        e.started.replid = BYTES(ID_A);
        e.started.offset = repl_offset(b.r);
        e.follow.host = BYTES("m");
        e.follow.port = 6379;
        struct repl_config c = bench_config();
        c.abilities = abilities;
        unsigned char seed[REPL_SEED_BYTES] = { 2 };
        struct bench after = { .r = repl_new(&c, seed), .env = b.env };
        after.text = after.traces = BUF_INIT(BUF_UNLIMITED);
        does_have(bench_step(&after, &e), "CONNECT L1");
        cr_assert(view(&after).unequal);
        cr_assert_eq(repl_data_offset(after.r), 100);
        does_have(shakes(&after, 1, RUN_A), abilities ? "?" : ID_A);
        bench_done(&after);
        bench_done(&b);
    }
}
