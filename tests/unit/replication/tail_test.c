/* A master that has resumed service wins against a replica that has only a tail more. */
#include "tests/unit/replication/bench.h"

#define FILES           ID_A ":100 history:5000:5000:100:1:o0 tail:100:100:0"
#define RESTARTED(tail) ID_A ":100 " ID_B ":170 history:5000:5000:170:1:r9000:o0 tail:170:100:" tail "0"

static struct bench restarted(bool from_aof, struct bytes master)
{
    struct repl_config c = bench_config();
    unsigned char seed[REPL_SEED_BYTES] = { 1 };
    struct bench b = { .r = repl_new(&c, seed), .env = { .now = 1000, .wall = 10000, .keys = 12 } };
    b.text = b.traces = BUF_INIT(BUF_UNLIMITED);
    bench_step(&b, &(struct repl_event){
                       .kind = REPL_STARTED,
                       .follow = { .host = master, .port = 6379 },
                       .started = { .replid = BYTES(ID_A), .offset = 100, .past = BYTES(FILES), .from_aof = from_aof },
                   });
    return b;
}

static struct lineage_segment first_segment(const struct bench *b)
{
    char text[REPL_PAST_TEXT];
    struct lineage history;
    lineage_parse(repl_past(b->r, text), &history);
    return history.v[0];
}

static void pass(struct bench *b, msec_t ms)
{
    for (; ms > 0; ms -= 100)
        at(b, 100);
}

Test(tail, only_the_time_in_which_a_master_is_open_counts)
{
    struct bench b = restarted(true, BYTES(""));
    b.env.closed = true;
    pass(&b, 5000);
    b.env.closed = false;
    for (int i = 0; i < 10; i++) {
        simple(&b, REPL_HOLD, 0);
        pass(&b, 500);
    }
    at(&b, 60000); /* It was suspended. */
    pass(&b, 1900);
    cr_assert_eq(first_segment(&b).tail, LINEAGE_TAIL_PENDING);
    cr_assert_leq(repl_deadline(b.r), b.env.now + 200);
    pass(&b, 100);
    cr_assert_eq(first_segment(&b).tail, LINEAGE_TAIL_GIVEN_UP);
    bench_done(&b);
}

Test(tail, a_master_below_the_floor_or_from_a_snapshot_never_overtakes)
{
    for (int from_aof = 0; from_aof < 2; from_aof++) {
        struct bench b = restarted(from_aof, BYTES(""));
        b.env.below_floor = from_aof;
        pass(&b, 5000);
        cr_assert_eq(first_segment(&b).tail, LINEAGE_TAIL_GUARDED);
        cr_assert_eq(first_segment(&b).below_floor, b.env.below_floor);
        bench_done(&b);
    }
}

Test(tail, a_restarted_replica_that_is_promoted_overtakes_too_and_at_once_if_that_was_forced)
{
    for (int forced = 0; forced < 2; forced++) {
        struct bench b = restarted(true, BYTES("m"));
        pass(&b, 5000);
        bench_step(&b, &(struct repl_event){ .kind = REPL_FOLLOW, .follow.ordered = forced });
        cr_assert_eq(first_segment(&b).how, forced ? LINEAGE_PROMOTED : LINEAGE_RESTARTED);
        cr_assert_eq(first_segment(&b).tail, forced ? LINEAGE_TAIL_GUARDED : LINEAGE_TAIL_PENDING);
        pass(&b, 2000);
        cr_assert(forced || first_segment(&b).tail == LINEAGE_TAIL_GIVEN_UP);
        bench_done(&b);
    }
}

/* A replica that has applied one command every 100 ms after offset 100, and has then lost its link for a minute. */
static struct bench replica_after(msec_t writes_ms, msec_t messages_ms)
{
    struct bench b = bench_new();
    linked(&b);
    b.env.keys = 12;
    for (msec_t ms = 0; ms < writes_ms + messages_ms; ms += 100) {
        hears(&b, LINK(1), "command");
        bench_step(&b, &(struct repl_event){
                           .kind = REPL_APPLIED, .offset = repl_offset(b.r) + 7, .unwritten = ms < writes_ms ? 0 : 7 });
        at(&b, 100);
    }
    simple(&b, REPL_PEER_DOWN, LINK(1));
    at(&b, 60000);
    return b;
}

static bool syncs_with(struct bench *b, int link, const char *lineage)
{
    char line[400];
    simple(b, REPL_PEER_UP, LINK(link));
    hears(b, LINK(link), "+PONG\r\n");
    (void)snprintf(line, sizeof(line), "+OK\r\n+OK\r\n+OK ouro 1 master 1000 lineage 10000 %s\r\n", lineage);
    return strstr(hears(b, LINK(link), line), "PSYNC") != NULL;
}

Test(tail, a_tail_is_the_last_five_seconds_of_writes)
{
    static const struct {
        msec_t writes_ms, messages_ms;
        const char *master;
        bool syncs;
    } cases[] = {
        { 4500, 0, RESTARTED("2"), true },  { 6000, 0, RESTARTED("2"), false },  { 1000, 30000, RESTARTED("2"), true },
        { 1000, 0, RESTARTED("0"), false }, { 0, 30000, RESTARTED("0"), true },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct bench b = replica_after(cases[i].writes_ms, cases[i].messages_ms);
        cr_assert_eq(syncs_with(&b, 2, cases[i].master), cases[i].syncs, "case %zu", i);
        bench_done(&b);
    }
}

Test(tail, the_writes_of_a_replica_that_was_promoted_while_catching_up_are_a_tail)
{
    struct bench b = restarted(true, BYTES("m"));
    cr_assert(syncs_with(&b, 1, ID_A ":9000 history:5000:5000:9000:1:o0 tail:9000:8000:0"));
    hears(&b, LINK(1), "+CONTINUE " ID_A "\r\n");
    cr_assert(repl_link_up(b.r));
    bench_step(&b, &(struct repl_event){ .kind = REPL_FOLLOW, .follow.ordered = true });
    appends(&b, 50);
    cr_assert_eq(repl_offset(b.r), 150);
    cr_assert_eq(repl_tail_from(b.r), 100);
    bench_done(&b);
}

Test(tail, a_replica_asks_for_a_failover_until_the_master_has_resumed_service)
{
    struct bench b = replica_after(1000, 0);
    cr_assert_not(syncs_with(&b, 2, RESTARTED("1")));
    cr_assert(repl_wants_failover(b.r));
    does_have(at(&b, 250), "CONNECT L3");
    cr_assert(syncs_with(&b, 3, RESTARTED("2")));
    said(&b, "without the last 70 bytes");
    cr_assert_not(repl_wants_failover(b.r));
    bench_done(&b);
}

Test(tail, a_replica_that_cannot_ask_again_does_not_take_over_for_a_tail)
{
    struct bench b = replica_after(1000, 0);
    cr_assert_not(syncs_with(&b, 2, RESTARTED("1")));
    pass(&b, 2000);
    cr_assert_not(repl_wants_failover(b.r));
    bench_done(&b);
}

static void apply_write(struct bench *b)
{
    hears(b, LINK(1), "command");
    bench_step(b, &(struct repl_event){ .kind = REPL_APPLIED, .offset = repl_offset(b->r) + 7 });
}

Test(tail, a_replica_counts_its_master_as_open_only_while_writes_arrive)
{
    struct bench b = restarted(true, BYTES("m"));
    cr_assert(syncs_with(&b, 1, RESTARTED("1")));
    hears(&b, LINK(1), "+CONTINUE " ID_B "\r\n");
    apply_write(&b);
    pass(&b, 5000); /* Sentinel may be holding the master. */
    cr_assert_eq(first_segment(&b).tail, LINEAGE_TAIL_PENDING);
    for (int i = 0; i < 20; i++) {
        apply_write(&b);
        pass(&b, 100);
    }
    cr_assert_eq(first_segment(&b).tail, LINEAGE_TAIL_GIVEN_UP);
    bench_done(&b);
}

Test(tail, pings_before_a_torn_mark_do_not_move_the_start_of_the_next_tail)
{
    struct repl_config c = bench_config();
    unsigned char seed[REPL_SEED_BYTES] = { 1 };
    c.append_fsync_known = true;
    struct bench b = { .r = repl_new(&c, seed), .env = { .now = 1000, .wall = 10000, .keys = 12 } };
    b.text = b.traces = BUF_INIT(BUF_UNLIMITED);
    struct bytes files = BYTES(ID_A ":114 history:5000:5000:100:1:o0 tail:100:50:0");
    bench_step(&b, &(struct repl_event){ .kind = REPL_STARTED, .started = { .past = files, .from_aof = true } });
    pass(&b, 6000);
    (void)repl_pass(b.r, 1);
    pass(&b, 100);
    cr_assert_eq(repl_tail_from(b.r), 100);
    bench_done(&b);
}
