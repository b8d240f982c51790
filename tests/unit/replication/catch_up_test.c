/* When a replica counts as caught up (replication/catch_up.c). */
#include "tests/unit/replication/bench.h"

#define TEN_BYTES "0123456789"

struct fixture {
    struct bench b;
    char probe[64]; /* the last one that the replica has sent */
};

static void note_probe(struct fixture *f)
{
    const char *sent = strstr(buf_cstr(&f->b.text), "PROBE");
    cr_assert_not_null(sent, "it did: %s", buf_cstr(&f->b.text));
    cr_assert_eq(sscanf(sent, "PROBE\\r\\n$%*[0-9]\\r\\n%63[0-9a-f:]", f->probe), 1);
}

/* The master answers the handshake with `introduction`. */
static void shake_hands(struct fixture *f, const char *introduction)
{
    struct repl_config c = bench_config();
    c.probe_ms = c.rare_probe_ms = 250;
    f->b = bench_with(&c);
    says(&f->b, 9, "REPLICAOF m 6379");
    simple(&f->b, REPL_PEER_UP, LINK(1));
    hears(&f->b, LINK(1), "+PONG\r\n+OK\r\n+OK\r\n");
    hears(&f->b, LINK(1), introduction);
}

static void load_snapshot(struct fixture *f)
{
    hears(&f->b, LINK(1), "+FULLRESYNC " ID_A " 100\r\n$3\r\nrdb");
    simple(&f->b, REPL_LOADED, 0);
}

/* Completes a full sync at offset 100. */
static void sync_with(struct fixture *f, const char *introduction)
{
    shake_hands(f, introduction);
    load_snapshot(f);
}

static void sync_with_master_at(struct fixture *f, int offset)
{
    char line[200];
    (void)snprintf(line, sizeof(line), "+OK ouro 1 master 1000 lineage 9000 " ID_A ":%d history:5000:5000:%d:1:o0\r\n",
                   offset, offset);
    sync_with(f, line);
    note_probe(f);
}

static void answer(struct fixture *f, int offset, int age)
{
    char line[128];
    (void)snprintf(line, sizeof(line), "\xff%s:%d:%d\n", f->probe, offset, age);
    hears(&f->b, LINK(1), line);
}

/* The link delivers ten bytes every 200 ms, so it is never idle. */
static void trickle_to(struct fixture *f, int offset)
{
    while (repl_offset(f->b.r) < offset) {
        f->b.env.now += 200;
        hears(&f->b, LINK(1), TEN_BYTES);
        applied(&f->b, repl_offset(f->b.r) + 10);
        if (strstr(buf_cstr(&f->b.text), "PROBE"))
            note_probe(f);
    }
}

/* The replica keeps running while nothing arrives. */
static void idle_for(struct fixture *f, msec_t ms)
{
    for (; ms > 0; ms -= 100)
        at(&f->b, 100);
}

static bool is_caught_up(const struct fixture *f)
{
    return repl_is_caught_up(f->b.r, f->b.env.now);
}

Test(catch_up, a_replica_without_a_gap_is_caught_up_as_soon_as_it_connects)
{
    struct fixture f;
    sync_with_master_at(&f, 100);
    cr_assert(is_caught_up(&f));
    bench_done(&f.b);
}

Test(catch_up, a_replica_that_lacks_only_pings_has_caught_up)
{
    struct fixture f;
    shake_hands(&f, "+OK ouro 1 master 1000 lineage 9000 " ID_A ":114 history:5000:5000:100:1:o0\r\n");
    for (int i = 0; i < 5; i++) {
        f.b.env.now += 1000;
        hears(&f.b, LINK(1), "\n");
    }
    load_snapshot(&f);
    cr_assert(is_caught_up(&f));
    simple(&f.b, REPL_PEER_DOWN, LINK(1));
    cr_assert_eq(repl_progress(f.b.r).state, REPL_CAUGHT_UP);
    bench_done(&f.b);
}

Test(catch_up, closing_the_gap_slowly_is_not_enough_while_later_writes_may_be_missing)
{
    struct fixture f;
    sync_with_master_at(&f, 200);
    trickle_to(&f, 190);
    cr_assert_not(is_caught_up(&f));
    cr_assert_eq(repl_progress(f.b.r).lag_ms, -1);
    trickle_to(&f, 200);
    cr_assert_eq(repl_progress(f.b.r).state, REPL_CATCHING_UP);
    cr_assert_eq(repl_progress(f.b.r).lag_ms, 2000);
    answer(&f, 200, 0);
    cr_assert(is_caught_up(&f));
    bench_done(&f.b);
}

Test(catch_up, a_replica_that_falls_behind_again_is_only_lagging)
{
    struct fixture f;
    sync_with_master_at(&f, 100);
    answer(&f, 1000, 0);
    trickle_to(&f, 200);
    cr_assert_not(is_caught_up(&f));
    cr_assert_eq(repl_progress(f.b.r).state, REPL_LAGGING);
    bench_done(&f.b);
}

Test(catch_up, the_silence_of_a_master_does_not_change_the_last_judgment)
{
    struct fixture f;
    sync_with_master_at(&f, 100);
    f.b.env.now += 5000;
    cr_assert_not(is_caught_up(&f));
    cr_assert_eq(repl_progress(f.b.r).state, REPL_CAUGHT_UP);
    simple(&f.b, REPL_PEER_DOWN, LINK(1));
    cr_assert_eq(repl_progress(f.b.r).state, REPL_CAUGHT_UP);
    bench_done(&f.b);
}

Test(catch_up, an_answer_that_a_slow_command_has_delayed_still_counts)
{
    struct fixture f;
    sync_with_master_at(&f, 100);
    idle_for(&f, 5000);
    answer(&f, 100, 0);
    cr_assert(is_caught_up(&f));
    bench_done(&f.b);
}

Test(catch_up, an_answer_that_has_waited_for_a_frozen_replica_is_old)
{
    for (int ticks_first = 0; ticks_first < 2; ticks_first++) {
        struct fixture f;
        sync_with_master_at(&f, 100);
        f.b.env.now += 5000;
        if (ticks_first)
            at(&f.b, 0);
        answer(&f, 100, 0);
        cr_assert_not(is_caught_up(&f), "ticks first: %d", ticks_first);
        cr_assert_eq(repl_progress(f.b.r).state, REPL_LAGGING);
        at(&f.b, 250);
        note_probe(&f);
        answer(&f, 100, 0);
        cr_assert(is_caught_up(&f));
        bench_done(&f.b);
    }
}

Test(catch_up, the_snapshot_for_the_first_replica_is_as_recent_as_the_handshake)
{
    struct fixture f;
    sync_with(&f, "+OK ouro 1 master 1000 lineage 9000 " ID_B ":0 history:5000:5000:9223372036854775807:1:o0\r\n");
    cr_assert(is_caught_up(&f));
    simple(&f.b, REPL_PEER_DOWN, LINK(1));
    cr_assert_eq(repl_progress(f.b.r).lag_ms, 0);
    bench_done(&f.b);
}

Test(catch_up, the_wait_for_a_snapshot_is_no_lag_unless_the_replica_was_frozen)
{
    for (int is_frozen = 0; is_frozen < 2; is_frozen++) {
        struct fixture f;
        shake_hands(&f, "+OK ouro 1 master 1000 lineage 9000 " ID_A ":50 history:5000:5000:50:1:o0\r\n");
        for (int i = 0; i < 5; i++) {
            f.b.env.now += 1000;
            if (!is_frozen)
                hears(&f.b, LINK(1), "\n");
        }
        load_snapshot(&f);
        cr_assert_eq(repl_progress(f.b.r).lag_ms, is_frozen ? 5000 : 0);
        bench_done(&f.b);
    }
}

Test(catch_up, a_pause_of_the_link_does_not_excuse_the_backlog_before_it)
{
    struct fixture f;
    sync_with_master_at(&f, 200);
    char old_probe[sizeof(f.probe)];
    memcpy(old_probe, f.probe, sizeof(old_probe));
    trickle_to(&f, 400); /* The answer waits behind these bytes for six seconds. */
    idle_for(&f, 600);
    memcpy(f.probe, old_probe, sizeof(old_probe));
    answer(&f, 400, 0);
    cr_assert_not(is_caught_up(&f));
    cr_assert_eq(repl_progress(f.b.r).state, REPL_CATCHING_UP);
    cr_assert_eq(repl_progress(f.b.r).lag_ms, 6000);
    bench_done(&f.b);
}

Test(catch_up, a_chained_replica_is_judged_by_its_own_master)
{
    struct fixture f;
    sync_with_master_at(&f, 200);
    trickle_to(&f, 200);
    answer(&f, 200, -1);
    cr_assert(is_caught_up(&f));
    cr_assert_eq(repl_staleness(f.b.r, f.b.env.now), -1);
    bench_done(&f.b);
}

Test(catch_up, only_the_link_counts_if_the_master_reports_no_offsets)
{
    struct fixture f;
    sync_with(&f, "+OK\r\n");
    f.b.env.now += 5000;
    cr_assert(is_caught_up(&f));
    simple(&f.b, REPL_PEER_DOWN, LINK(1));
    cr_assert_not(is_caught_up(&f));
    bench_done(&f.b);
}
