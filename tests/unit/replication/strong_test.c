/* The protocol of strong mode, on whole shards (shard.h). tests/sim explores random schedules. */
#include "replication/inner.h"
#include "replication/strong_expiry.h"
#include "replication/strong_inner.h"
#include "tests/unit/replication/shard.h"

TestSuite(founding, .init = shard_init, .fini = shard_done);
TestSuite(commit, .init = shard_init, .fini = shard_done);
TestSuite(failover, .init = shard_init, .fini = shard_done);
TestSuite(copies, .init = shard_init, .fini = shard_done);
TestSuite(restart, .init = shard_init, .fini = shard_done);
TestSuite(witnesses, .init = shard_init, .fini = shard_done);
TestSuite(operator, .init = shard_init, .fini = shard_done);
TestSuite(deferral, .init = shard_init, .fini = shard_done);

/* ---- founding ---- */

Test(founding, a_master_does_not_found_a_shard_alone)
{
    start(a, NULL);
    run(10000);
    is_in(a, "founding");
    contains(repl_strong_refusal(a->r), "REPLICATION FORCE");
    start(b, a);
    run(0);
    cr_assert_eq(repl_strong_state(a->r), STRONG_FOUNDING); /* The network may have been down until now. */
    run(2100);
    is_in(a, "master");
    is_in(b, "member");
    cr_assert(answers(a) && answers(b));
}

Test(founding, a_master_without_its_directory_yields_to_a_member_even_if_a_new_replica_comes_first)
{
    found(2, 3);
    crash(a);
    buf_clear(&a->file);
    start(a, NULL);
    start(c, a);
    run(20000); /* longer than the ordinary guard lasts */
    is_in(a, "void");
    cr_assert(repl_strong_needs_successor(a->r));
    cr_assert(repl_wants_failover(b->r));
    cr_assert_eq(b->value, 1);
}

Test(founding, the_mode_is_turned_on_and_off_at_run_time)
{
    a->config.strong = b->config.strong = false;
    start(a, NULL);
    start(b, a);
    run(3000);
    cr_assert_eq(a->saves + b->saves, 0);
    a->config.strong = true;
    reconfigure(a);
    is_in(a, "founding");
    write_to(a);
    cr_assert(answers(a));
    b->config.strong = true;
    reconfigure(b);
    run(0);
    is_in(b, "member");
    cr_assert_not_null(repl_strong_disable_refusal(a->r));

    b->config.strong = false;
    reconfigure(b);
    run(0);
    cr_assert_null(repl_strong_disable_refusal(a->r));
    cr_assert_not(repl_strong_may_promote(b->r), "its master does not wait for it");
    a->config.strong = false;
    reconfigure(a);
    run(0);
    cr_assert(repl_strong_may_promote(b->r));
    cr_assert_eq(a->closes, 0);
    cr_assert_eq(a->file.n + b->file.n, 0);
}

static void set_strong(struct node *n, bool on)
{
    n->config.strong = on;
    reconfigure(n);
    run(0);
}

Test(founding, a_replica_that_waits_for_a_full_sync_learns_that_the_mode_is_off)
{
    found(2, 3);
    set_strong(b, false);
    a->config.diskless_sync = true;
    a->config.diskless_delay_ms = 1000;
    reconfigure(a);
    crash(b);
    start(b, a);
    run(100);
    cr_assert_not(repl_strong_may_promote(b->r));
    set_strong(a, false);
    write_to(a);
    run(2000);
    cr_assert_eq(b->value, 2);
    cr_assert(repl_strong_may_promote(b->r));
}

Test(founding, a_replica_that_missed_the_end_of_its_shard_founds_the_next_one)
{
    found(2, 3);
    crash(b);
    run(3 * TIMEOUT);
    cr_assert_eq(view(a).members, 1);
    set_strong(a, false);
    set_strong(a, true);
    start(b, a);
    run(3000);
    is_in(a, "master");
    is_in(b, "member");
}

Test(founding, a_master_with_a_full_disk_ends_its_shard_without_releasing_held_output)
{
    found(2, 3);
    crash(b);
    run(3 * TIMEOUT);
    a->disk_full = true;
    a->r->strong.term.announced = false; /* as after a replica has shown a higher membership number */
    int closes = a->closes;
    set_strong(a, false);
    cr_assert_gt(a->closes, closes);
    a->disk_full = false;
    set_strong(a, true);
    start(b, a);
    run(3000);
    is_in(a, "master");
    is_in(b, "member");
}

/* REPLICATION FORCE on another node continues the shard under the same ID. */
Test(founding, a_master_that_has_been_a_replica_no_longer_knows_that_its_shard_has_ended)
{
    found(2, 3);
    crash(b);
    run(3 * TIMEOUT);
    set_strong(a, false);
    point(a, c);
    command(a, "REPLICAOF NO ONE");
    set_strong(a, true);
    start(b, a);
    run(3000);
    is_in(a, "founding");
}

/* ---- commits and leases ---- */

Test(commit, nobody_shows_a_write_before_all_members_have_it)
{
    found(3, 0);
    c->paused = true;
    write_to(a);
    run(100);
    cr_assert_eq(b->value, 2);
    cr_assert_not(answers(a) || answers(b));
    c->paused = false;
    run(0);
    cr_assert(answers(a) && answers(b) && answers(c));
    cr_assert_eq(a->closes + b->closes + c->closes, 0);
}

Test(commit, in_a_series_of_writes_the_commit_travels_with_the_next_one_or_after_two_milliseconds)
{
    found(3, 0);
    for (int i = 0; i < 20; i++) {
        run(1);
        write_to(a);
        run(0);
    }
    cr_assert(answers(a) && !answers(b));
    int64_t committed = view(a).commit;
    write_to(a);
    run(0);
    cr_assert_eq(view(b).commit, committed);
    run(2);
    cr_assert(answers(b));
    write_to(a);
    run(0);
    cr_assert(answers(b), "a client that reads each write from a replica does not wait every time");
}

Test(commit, a_master_drops_a_joining_member_that_it_has_added_without_witnesses)
{
    found(2, 3);
    c->save_ms = 10;
    start(c, a);
    while (!c->saves) /* A replica whose first save fails does not offer to join. */
        run(1);
    c->save_ms = 0;
    a->no_witnesses = c->disk_full = true;
    run(TIMEOUT / 2);
    cr_assert_eq(view(a).joining, 1);
    crash(c);
    write_to(a);
    run(2 * TIMEOUT);
    cr_assert(answers(a) && answers(b));
}

Test(commit, a_joining_member_that_fails_before_the_commit_does_not_become_full)
{
    found(2, 3);
    a->no_witnesses = b->paused = true;
    start(c, a);
    run(TIMEOUT / 2);
    is_in(c, "joining");
    crash(c);
    run(10);
    b->paused = false;
    write_to(a);
    run(2 * TIMEOUT);
    cr_assert(answers(a) && answers(b));
}

Test(commit, the_members_adopt_a_new_timeout)
{
    found(2, 0);
    a->config.strong_timeout_ms = TIMEOUT / 2;
    reconfigure(a);
    run(TIMEOUT);
    cr_assert_eq(view(b).timeout_ms, TIMEOUT / 2);
    cr_assert(answers(a) && answers(b));
}

Test(commit, a_master_drops_nobody_while_it_could_not_commit_the_drop)
{
    found(3, 3);
    struct witness_line answer, question = { WITNESS_ASK, witnesses[0].id, view(c).incarnation, view(a).incarnation };
    cr_assert(witness_answer(&witnesses[0], &question, &answer));
    witnesses_up = 2; /* the vote on c is split */
    crash(b);
    crash(c);
    run(4 * TIMEOUT);
    cr_assert_eq(view(a).drops, 0);
}

Test(commit, a_silent_member_is_dropped_only_after_its_lease_has_ended)
{
    found(2, 0);
    b->cut = true;
    write_to(a);
    msec_t since = now;
    while (!answers(a) && now - since < 2 * TIMEOUT)
        run(1);
    cr_assert_not(answers(b));
    cr_assert_geq(now - since, TIMEOUT);
    cr_assert_leq(now - since, TIMEOUT * 12 / 10 + 1);
    cr_assert_eq(a->closes, 0);

    uint64_t old = view(b).incarnation;
    b->cut = false;
    run(10);
    cr_assert(answers(b) && b->value == 2);
    cr_assert_neq(view(b).incarnation, old);
}

Test(commit, a_master_without_a_majority_of_witnesses_stops_and_recovers)
{
    found(2, 3);
    a->cut = a->no_witnesses = true;
    write_to(a);
    run(3 * TIMEOUT + 100);
    cr_assert_eq(a->closes, 1);
    contains(repl_strong_refusal(a->r), "witnesses");
    a->cut = a->no_witnesses = false;
    run(200);
    cr_assert(answers(a) && answers(b));
}

Test(commit, a_master_that_was_paused_gives_its_members_a_new_timeout)
{
    found(2, 0);
    b->paused = true;
    run(200);
    a->paused = true;
    run(5000);
    a->paused = false;
    run(TIMEOUT / 2);
    b->paused = false;
    run(10);
    cr_assert_eq(view(a).drops, 0);
    cr_assert(answers(a) && answers(b));
}

static void found_in_cluster(void)
{
    a->config.node_timeout_ms = b->config.node_timeout_ms = c->config.node_timeout_ms = NODE_TIMEOUT;
    found(3, 3);
}

static void pause_for(struct node *n, struct node *other, msec_t ms)
{
    n->paused = other->paused = true;
    run(ms);
    n->paused = other->paused = false;
}

Test(commit, in_a_cluster_a_write_that_is_shorter_than_the_node_timeout_disturbs_no_node)
{
    found_in_cluster();
    uint64_t membership = view(a).membership;
    pause_for(a, a, NODE_TIMEOUT - 200);
    write_to(a);
    cr_assert_eq(b->closes + c->closes, 0, "the readers wait for the master");
    pause_for(b, c, NODE_TIMEOUT - 200);
    run(10);
    cr_assert(answers(a) && answers(b) && answers(c));
    cr_assert_eq(a->closes, 0);
    cr_assert_eq(view(a).membership, membership);
}

Test(commit, in_a_cluster_a_member_that_fails_during_a_slow_write_is_still_dropped)
{
    found_in_cluster();
    pause_for(a, a, NODE_TIMEOUT - 200);
    write_to(a);
    c->cut = true;
    run(NODE_TIMEOUT + TIMEOUT);
    cr_assert(answers(a) && answers(b));
    cr_assert_eq(a->closes, 0);
}

Test(commit, in_a_cluster_an_isolated_master_holds_its_replies_for_the_node_timeout)
{
    found_in_cluster();
    a->cut = a->no_witnesses = true;
    write_to(a);
    run(NODE_TIMEOUT);
    cr_assert_eq(a->closes, 0);
    run(TIMEOUT + 100);
    cr_assert_eq(a->closes, 1);
}

Test(commit, an_acknowledgment_beyond_the_stream_does_not_count)
{
    char line[128];
    found(2, 0);
    b->paused = true;
    write_to(a);
    snprintf(line, sizeof(line), "%llx", (unsigned long long)view(b).incarnation);
    buf_printf(&b->up, "*5\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$7\r\n9999999\r\n$6\r\nMEMBER\r\n$%zu\r\n%s\r\n",
               strlen(line), line);
    run(10);
    cr_assert_not(answers(a));
}

Test(commit, a_replica_that_fails_a_command_gives_up_its_membership)
{
    found(2, 0);
    b->config.on_unknown = REPL_UNKNOWN_IGNORE;
    reconfigure(b);
    step(b, (struct repl_event){ .kind = REPL_APPLY_REFUSED, .text = BYTES("unknown command"), .n = REPL_WHOLE });
    run(3000);
    is_in(b, "outside");
    cr_assert_eq(view(a).members, 1);
}

Test(commit, a_full_disk_on_the_master_stops_only_changes_of_the_membership)
{
    found(2, 0);
    a->disk_full = true;
    start(c, a);
    run(5000);
    is_in(c, "outside");
    write_to(a);
    run(0);
    cr_assert(answers(a) && answers(b));
    crash(b);
    run(2000);
    contains(repl_strong_refusal(a->r), "disk full");
    a->disk_full = false;
    run(1000);
    cr_assert(answers(a) && answers(c));
}

Test(commit, a_replica_with_a_full_disk_does_not_acknowledge_a_membership)
{
    found(2, 0);
    b->disk_full = true;
    start(c, a);
    run(500);
    is_in(c, "joining");
    run(3000);
    is_in(b, "outside");
    contains(repl_strong_refusal(b->r), "disk full");
    cr_assert(answers(a) && answers(c));
    cr_assert_eq(view(a).drops, 1);
}

/* ---- slow members ---- */

/* Writes for this long. Each write reaches `slow` only after the delay. */
static void write_with_delay(struct node *slow, msec_t delay_ms, msec_t ms)
{
    for (msec_t end = now + ms; now < end; run(1)) {
        write_to(a);
        slow->cut = true;
        run(delay_ms);
        slow->cut = false;
        run(0);
    }
}

Test(commit, a_slow_member_leaves_and_joins_again_later)
{
    found_in_cluster();
    write_with_delay(c, 80, 3000);
    is_in(c, "outside");
    write_to(a);
    c->cut = true;
    run(0);
    cr_assert(answers(a) && answers(b));
    cr_assert_eq(a->closes + b->closes, 0);
    c->cut = false;
    run(25000);
    is_in(c, "outside");
    cr_assert_eq(c->value, a->value);
    run(5000);
    cr_assert(answers(c));
}

Test(commit, a_member_that_leaves_first_answers_the_reads_that_it_has_accepted)
{
    found_in_cluster();
    while (!repl_strong_refusal(c->r))
        write_with_delay(c, 80, 1);
    struct strong_fence fence = repl_strong_fence(c->r);
    cr_assert(fence.serving && fence.commit >= repl_last_change(c->r) && fence.lease_until > now);
    cr_assert_eq(c->closes, 0);
    run(TIMEOUT / 2);
    is_in(c, "outside");
}

Test(commit, a_member_that_leaves_answers_those_reads_even_if_its_link_queues_several_timeouts_of_writes)
{
    found_in_cluster();
    while (!repl_strong_refusal(c->r))
        write_with_delay(c, 80, 1);
    msec_t read_at = now;
    int64_t read_offset = repl_last_change(c->r);
    c->byte_ms = 5;
    struct strong_fence fence = { 0 };
    for (; repl_strong_state(c->r) == STRONG_MEMBER; run(1)) {
        cr_assert_lt(now - read_at, 60000, "it never leaves");
        fence = repl_strong_fence(c->r);
        cr_assert(fence.serving);
        while (a->value < c->value + 15)
            write_to(a);
    }
    cr_assert(fence.commit >= read_offset && fence.lease_until > read_at);
    cr_assert_gt(now - read_at, NODE_TIMEOUT + TIMEOUT);
}

Test(commit, a_member_that_is_leaving_stays_if_its_master_fails)
{
    found_in_cluster();
    while (!repl_strong_refusal(c->r))
        write_with_delay(c, 80, 1);
    crash(a);
    run((msec_t)5 * TIMEOUT);
    is_in(c, "member");
}

Test(commit, a_member_that_has_left_joins_at_once_when_the_other_one_fails)
{
    a->config.min_replicas = 1;
    found_in_cluster();
    write_with_delay(c, 80, 3000);
    is_in(c, "outside");
    crash(b);
    run((msec_t)2 * TIMEOUT);
    write_to(a);
    run(0);
    cr_assert(answers(a) && answers(c));
}

Test(commit, short_or_rare_delays_make_no_member_leave)
{
    found_in_cluster();
    write_with_delay(c, 1, 5000);
    for (int i = 0; i < 500; i++) {
        write_with_delay(c, 8, 1);
        run(8);
    }
    for (int i = 0; i < 10; i++) {
        write_with_delay(c, 800, 1);
        run(2000);
    }
    cr_assert_eq(view(a).drops, 0);
}

Test(commit, a_member_whose_link_is_saturated_leaves_although_each_wait_is_short)
{
    found_in_cluster();
    write_with_delay(c, 4, 5000);
    is_in(c, "outside");
}

/* One client writes for ten seconds. */
static void write_in_turn(void)
{
    for (msec_t end = now + 10000; now < end; run(1))
        if (answers(a))
            write_to(a);
}

Test(commit, short_waits_count_only_if_they_double_the_time_of_a_write)
{
    found_in_cluster();
    b->round_trip_ms = 6;
    c->round_trip_ms = 11;
    write_in_turn();
    cr_assert_eq(view(a).drops, 0);
}

Test(commit, a_distant_member_stays)
{
    a->config.node_timeout_ms = NODE_TIMEOUT;
    c->round_trip_ms = 4;
    witnesses_up = 3;
    start(a, NULL), start(b, a), start(c, a);
    run(4000);
    write_in_turn();
    cr_assert_eq(view(a).members, 3);
    cr_assert_eq(view(a).drops, 0);
}

Test(commit, a_slow_member_stays_if_it_is_the_only_replica)
{
    a->config.node_timeout_ms = NODE_TIMEOUT;
    found(2, 0);
    write_with_delay(b, 80, 5000);
    cr_assert_eq(view(a).drops, 0);
}

Test(commit, a_slow_member_stays_if_min_replicas_to_write_needs_it)
{
    a->config.min_replicas = 2;
    found_in_cluster();
    write_with_delay(c, 80, 5000);
    cr_assert_eq(view(a).drops, 0);
}

Test(commit, a_slow_member_stays_outside_a_cluster)
{
    found(3, 0);
    write_with_delay(c, 80, 5000);
    cr_assert_eq(view(a).drops, 0);
}

/* ---- slow disks ---- */

static void expect_lasting_join(msec_t master_save_ms, msec_t replica_save_ms)
{
    found(2, 3);
    a->save_ms = master_save_ms;
    c->save_ms = replica_save_ms;
    start(c, a);
    run((msec_t)40 * TIMEOUT);
    cr_assert_eq(view(a).drops, 0);
    cr_assert(answers(a) && answers(b) && answers(c));
}

Test(commit, a_replica_joins_although_its_saves_outlast_the_timeout)
{
    expect_lasting_join(0, 2400);
}

Test(commit, a_replica_joins_although_its_master_saves_slowly_too)
{
    expect_lasting_join(1400, 1400);
    cr_assert_eq(a->closes, 0, "the waiting clients stay connected");
}

static void offer_slow_disk(msec_t shared_save_ms)
{
    a->config.node_timeout_ms = b->config.node_timeout_ms = c->config.node_timeout_ms = NODE_TIMEOUT;
    found(2, 3);
    a->shared_save_ms = shared_save_ms;
    c->save_ms = 2400;
    start(c, a);
}

Test(commit, in_a_cluster_a_third_member_whose_disk_alone_is_slow_joins_only_when_that_has_recovered)
{
    offer_slow_disk(0);
    for (int i = 0; i < 200; i++) {
        write_to(a);
        run(0);
        cr_assert(answers(a));
        run(TIMEOUT / 2);
    }
    cr_assert_leq(c->saves, 8);
    c->save_ms = 0;
    run((msec_t)25 * TIMEOUT);
    cr_assert(answers(c));
}

Test(commit, a_replica_with_a_slow_disk_joins_when_the_other_one_fails)
{
    offer_slow_disk(0);
    run((msec_t)10 * TIMEOUT);
    crash(b);
    run((msec_t)20 * TIMEOUT);
    cr_assert(answers(a) && answers(c));
}

Test(commit, a_replica_with_a_slow_disk_joins_if_the_disk_of_its_master_is_slow_too)
{
    offer_slow_disk(2400);
    run((msec_t)20 * TIMEOUT);
    cr_assert(answers(c));
}

Test(commit, with_slow_disks_everywhere_a_member_may_be_silent_for_four_saves_but_not_forever)
{
    found_in_cluster();
    a->shared_save_ms = 2500;
    pause_for(c, c, 10000);
    run(TIMEOUT);
    cr_assert_eq(view(a).drops, 0);
    pause_for(c, c, 11500);
    cr_assert_eq(view(a).drops, 1);
}

static void expect_question_before_save(msec_t shared_save_ms, msec_t handover_ms)
{
    found(2, 3);
    crash(a);
    b->shared_save_ms = shared_save_ms;
    b->handover_ms = handover_ms;
    b->no_witnesses = true;
    int saves = b->saves;
    command(b, "REPLICAOF NO ONE");
    run(TIMEOUT);
    cr_assert_eq(b->saves, saves);
    run((msec_t)10 * TIMEOUT);
    contains(buf_cstr(&b->file), "contested");
}

Test(failover, with_slow_disks_the_question_to_the_witnesses_waits_for_no_save)
{
    expect_question_before_save(2500, 0);
}

Test(failover, the_question_waits_for_no_save_if_only_the_election_has_shown_that_the_disk_is_slow)
{
    expect_question_before_save(0, 2400);
}

Test(commit, one_hang_of_a_disk_delays_a_drop_by_at_most_eight_timeouts)
{
    found(2, 3);
    a->save_ms = (msec_t)30 * TIMEOUT;
    event(a, REPL_STRONG_DURABLE, FILES_ID);
    run(a->save_ms + TIMEOUT);
    a->save_ms = 0;
    crash(b);
    run((msec_t)10 * TIMEOUT);
    cr_assert(answers(a));
}

Test(failover, a_candidate_with_a_slow_disk_waits_for_the_saves_of_the_witnesses)
{
    found(2, 3);
    crash(a);
    b->save_ms = 2400;
    b->no_witnesses = true;
    command(b, "REPLICAOF NO ONE");
    run(2 * b->save_ms);
    b->no_witnesses = false;
    run(4 * b->save_ms);
    is_in(b, "master");
    cr_assert(answers(b));
}

/* ---- failover ---- */

Test(failover, a_member_replaces_a_paused_master_which_then_acknowledges_nothing)
{
    found(2, 3);
    a->paused = true;
    cr_assert_str_eq(command(b, "REPLICAOF NO ONE"), "+OK\r\n");
    is_in(b, "master");
    run(TIMEOUT);
    cr_assert_not(answers(b), "the old master may still have a lease");
    run(TIMEOUT / 10 + 1);
    cr_assert(answers(b));
    a->paused = false;
    write_to(a);
    run(2 * TIMEOUT);
    is_in(a, "deposed");
    cr_assert_eq(a->closes, 1);
    point(a, b);
    run(100);
    cr_assert(answers(a) && a->value == 1);
}

Test(failover, a_dropped_replica_loses_at_the_witnesses)
{
    found(2, 3);
    b->cut = true;
    run(2 * TIMEOUT);
    write_to(a);
    crash(a);
    command(b, "REPLICAOF NO ONE");
    is_in(b, "member");
    cr_assert_not(repl_strong_may_promote(b->r));
    start(a, NULL);
    b->cut = false;
    run(3000);
    contains(command(b, "REPLICAOF NO ONE"), "REPLICATION FORCE");
}

Test(failover, a_candidate_without_answers_follows_again_and_renews_its_incarnation)
{
    found(2, 3);
    uint64_t old = view(b).incarnation;
    witnesses_up = 1;
    command(b, "REPLICAOF NO ONE");
    is_in(b, "candidate");
    run(5 * TIMEOUT);
    cr_assert(answers(a) && answers(b));
    cr_assert_neq(view(b).incarnation, old, "one witness has voted on the old one");
}

Test(failover, a_member_does_not_follow_a_master_that_was_dropped)
{
    found(3, 3);
    c->cut = true;
    run(2 * TIMEOUT);
    write_to(a);
    run(0);
    step(c, (struct repl_event){ .kind = REPL_FOLLOW, .follow.handover = true });
    c->cut = false;
    point(b, c);
    run(20000);
    is_in(c, "void"); /* b has told it of the drop */
    cr_assert_eq(b->value, 2);
    cr_assert(repl_wants_failover(b->r));
}

Test(failover, a_member_that_lost_to_a_deposed_master_may_replace_it)
{
    found(3, 3);
    struct witness_line answer;
    for (int i = 0; i < WITNESSES; i++) { /* c beats b just before it fails */
        struct witness_line question = { WITNESS_ASK, witnesses[i].id, view(c).incarnation, view(b).incarnation };
        cr_assert(witness_answer(&witnesses[i], &question, &answer));
    }
    crash(c);
    command(b, "REPLICAOF NO ONE");
    point(a, b);
    run(2 * TIMEOUT);
    is_in(b, "deposed");
    command(a, "REPLICAOF NO ONE");
    point(b, a);
    run(2 * TIMEOUT);
    cr_assert(answers(a) && answers(b));
}

Test(failover, a_replica_joins_a_node_that_is_promoted_during_the_handshake)
{
    found(2, 3);
    start(c, b);
    while (!strstr(buf_cstr(&c->up), "PSYNC"))
        cr_assert(progress(c));
    command(b, "REPLICAOF NO ONE");
    point(a, b);
    run(TIMEOUT);
    cr_assert(answers(c));
}

Test(failover, a_member_learns_of_a_retirement_from_a_node_that_follows_it)
{
    found(2, 0);
    crash(a);
    start(a, b);
    run(10);
    cr_assert_str_eq(command(b, "REPLICAOF NO ONE"), "+OK\r\n");
    cr_assert(answers(b));
}

static void vote_for(const struct node *winner, const struct node *loser)
{
    struct witness_line answer;
    struct witness_line question = { WITNESS_ASK, witnesses[0].id, view(winner).incarnation, view(loser).incarnation };
    cr_assert(witness_answer(&witnesses[0], &question, &answer));
}

Test(failover, a_master_with_a_split_vote_makes_way_for_another_member)
{
    found(3, 3);
    vote_for(c, a);
    witnesses_up = 2;
    crash(c);
    run(4 * TIMEOUT);
    cr_assert(repl_strong_needs_successor(a->r));
    command(b, "REPLICAOF NO ONE");
    point(a, b);
    run(2 * TIMEOUT);
    cr_assert(answers(a) && answers(b));
}

static void tie_c_with_master_b(void)
{
    found(3, 2);
    crash(a); /* It has the tie-breaker. */
    b->no_witnesses = true;
    step(b, (struct repl_event){ .kind = REPL_FOLLOW, .follow.handover = true });
    point(c, b);
    run(TIMEOUT / 2);
    vote_for(b, c);
}

Test(failover, a_tie_does_not_depose_the_current_master)
{
    tie_c_with_master_b();
    command(c, "REPLICAOF NO ONE");
    is_in(c, "candidate");
}

Test(failover, a_tie_with_a_former_master_does_not_prevent_a_promotion)
{
    tie_c_with_master_b();
    point(b, a);
    point(c, a);
    command(c, "REPLICAOF NO ONE");
    is_in(c, "master");
    point(b, c);
    run(3 * TIMEOUT);
    cr_assert(answers(b) && answers(c));
}

Test(failover, a_split_vote_that_the_master_can_win_promotes_nobody)
{
    found(2, 2);
    vote_for(a, b);
    point(b, c);
    command(b, "REPLICAOF NO ONE");
    is_in(b, "candidate");
}

Test(failover, a_master_that_stays_stalled_makes_way_for_a_member_that_may_know_more)
{
    found(3, 3);
    a->no_witnesses = true;
    crash(c);
    run(5 * TIMEOUT);
    cr_assert_not(repl_strong_needs_successor(a->r));
    run(10 * TIMEOUT);
    cr_assert(repl_strong_needs_successor(a->r));
    a->no_witnesses = false;
    run(TIMEOUT);
    cr_assert(answers(a) && answers(b));
}

Test(failover, a_replica_that_waits_for_a_full_sync_reports_a_retirement_that_it_saved_after_the_handshake)
{
    found(2, 3);
    a->config.diskless_sync = true;
    a->config.diskless_delay_ms = 50 * TIMEOUT;
    reconfigure(a);
    command(b, "REPLICAOF NO ONE");
    run(0);
    crash(b);
    run(4 * TIMEOUT);
    is_in(a, "deposed");
    b->disk_full = true;
    start(b, a);
    run(100);
    is_in(a, "deposed");
    b->disk_full = false;
    run(5 * TIMEOUT);
    cr_assert(answers(a));
}

Test(failover, a_retirement_reaches_a_member_through_a_node_that_cannot_serve)
{
    found(3, 0);
    crash(a);
    crash(c);
    start(c, NULL);
    start(a, c);
    point(b, c);
    run(TIMEOUT);
    cr_assert_str_eq(command(b, "REPLICAOF NO ONE"), "+OK\r\n");
    cr_assert(answers(b));
}

Test(failover, a_members_own_old_retirement_does_not_hide_the_one_that_is_relayed_to_it)
{
    found(3, 0);
    crash(b);
    start(b, a);
    run(TIMEOUT);
    cr_assert(answers(b));
    crash(a);
    crash(c);
    start(c, NULL);
    start(a, c);
    point(b, c);
    run(3 * TIMEOUT);
    cr_assert_str_eq(command(b, "REPLICAOF NO ONE"), "+OK\r\n");
    cr_assert(answers(b));
}

Test(failover, a_master_that_can_never_win_a_vote_makes_way_for_a_member_that_can)
{
    found(3, 0);
    crash(c);
    step(b, (struct repl_event){ .kind = REPL_FOLLOW, .follow.handover = true });
    point(a, b);
    run(4 * TIMEOUT);
    cr_assert(repl_strong_needs_successor(b->r));
    command(a, "REPLICAOF NO ONE");
    point(b, a);
    run(3 * TIMEOUT);
    cr_assert(answers(a) && answers(b));
}

Test(failover, a_handover_needs_no_witness_and_closes_no_connection)
{
    found(2, 0);
    uint64_t old = view(a).incarnation;
    contains(command(b, "REPLICAOF NO ONE"), "REPLICATION FORCE");
    cr_assert_str_eq(command(a, "FAILOVER"), "+OK\r\n");
    run(0);
    is_in(b, "master");
    cr_assert(answers(a) && answers(b));
    cr_assert_eq(view(a).incarnation, old);
    cr_assert_eq(a->closes + b->closes, 0);
}

Test(failover, after_a_handover_the_new_master_can_drop_a_replica_that_was_not_moved)
{
    found(3, 0);
    cr_assert_str_eq(command(a, "FAILOVER TO host 7001"), "+OK\r\n");
    run(2 * TIMEOUT);
    cr_assert(answers(a) && answers(b));
    contains(repl_strong_refusal(c->r), "replica of a replica");
    point(c, b);
    run(10);
    cr_assert(answers(c));
}

Test(failover, a_replica_with_strong_no_is_not_a_target)
{
    found(2, 0);
    c->config.strong = false;
    start(c, a);
    run(10);
    contains(command(a, "FAILOVER TO host 7002"), "full member");
    cr_assert_not(repl_strong_may_promote(c->r));
}

/* ---- min-replicas-to-write ---- */

static void found_with_two_copies(void)
{
    a->config.min_replicas = b->config.min_replicas = c->config.min_replicas = 1;
    found(2, 3);
}

Test(copies, the_survivor_serves_reads_and_refuses_writes)
{
    found_with_two_copies();
    crash(a);
    command(b, "REPLICAOF NO ONE");
    run(10);
    cr_assert(answers(b));
    cr_assert_not(repl_writes_allowed(b->r, now));
    start(c, b);
    run(2 * TIMEOUT);
    write_to(b);
    run(0);
    cr_assert(answers(b) && answers(c));
}

Test(copies, a_replica_that_was_cut_off_takes_over_when_the_master_loses_its_data)
{
    found_with_two_copies();
    b->cut = true;
    run(5 * TIMEOUT);
    cr_assert(answers(a));
    cr_assert_not(repl_writes_allowed(a->r, now));
    crash(a);
    start(a, NULL);
    b->cut = false;
    run(TIMEOUT);
    command(b, "REPLICAOF NO ONE");
    cr_assert(answers(b) && b->value == 1);
}

Test(copies, a_member_that_was_dropped_long_ago_provides_the_second_copy_after_a_failover)
{
    found_with_two_copies();
    start(c, a);
    run(10);
    c->cut = true;
    run(2 * TIMEOUT);
    crash(b);
    start(b, a); /* c does not know this incarnation */
    run(TIMEOUT);
    crash(a);
    command(b, "REPLICAOF NO ONE");
    c->cut = false;
    point(c, b);
    run(3 * TIMEOUT);
    cr_assert(repl_writes_allowed(b->r, now) && answers(c));
}

Test(copies, a_dropped_master_with_a_high_number_follows_a_master_that_waits_for_a_second_copy)
{
    found_with_two_copies();
    a->paused = true;
    command(b, "REPLICAOF NO ONE");
    start(c, b);
    run(3 * TIMEOUT);
    write_to(b);
    run(0);
    a->paused = false;
    a->cut = true;
    for (int i = 0; i < 10; i++) { /* each futile promotion raises its number */
        point(a, c);
        command(a, "REPLICAOF NO ONE");
    }
    cr_assert_gt(view(a).membership, view(c).membership);
    crash(b);
    witnesses_up = 0;
    step(c, (struct repl_event){ .kind = REPL_FOLLOW, .follow.handover = true });
    run(2 * TIMEOUT);
    witnesses_up = 3;
    c->no_witnesses = true;
    a->cut = false;
    point(a, c);
    run(TIMEOUT);
    cr_assert(repl_link_up(a->r));
    c->no_witnesses = false;
    run(TIMEOUT);
    cr_assert(repl_writes_allowed(c->r, now) && answers(a) && a->value == 2);
}

Test(copies, a_write_with_one_copy_is_neither_acknowledged_nor_shown)
{
    found_with_two_copies();
    b->cut = true;
    write_to(a);
    run(5 * TIMEOUT);
    cr_assert_eq(a->closes, 1);
    contains(repl_strong_refusal(a->r), "min-replicas-to-write");
    cr_assert_not(repl_writes_allowed(a->r, now));
    a->config.min_replicas = 0;
    reconfigure(a);
    cr_assert(answers(a));
}

Test(copies, a_replica_that_lost_the_vote_can_replace_the_master_after_it_has_returned)
{
    found_with_two_copies();
    b->cut = true;
    run(2 * TIMEOUT);
    b->cut = false;
    run(TIMEOUT);
    crash(a);
    command(b, "REPLICAOF NO ONE");
    is_in(b, "master");
}

/* ---- restarts ---- */

static struct repl_event shut_down(struct node *n)
{
    static char replid[REPL_ID_LEN + 1];
    event(n, REPL_STRONG_STOPPING, 0);
    event(n, REPL_STRONG_STOPPED, FILES_ID);
    run(0);
    memcpy(replid, repl_replid(n->r), sizeof(replid));
    struct repl_event files = {
        .started = { .replid = bytes_of_str(replid), .offset = repl_offset(n->r), .files_id = FILES_ID }
    };
    crash(n);
    return files;
}

Test(restart, an_empty_master_lets_a_member_take_over_without_witnesses)
{
    found(2, 0);
    crash(a);
    run(0);
    cr_assert_not(repl_strong_may_promote(b->r));
    start(a, NULL);
    run(TIMEOUT);
    is_in(a, "void");
    cr_assert(repl_wants_failover(b->r));
    command(b, "REPLICAOF NO ONE");
    cr_assert(answers(b));
    point(a, b);
    run(10);
    cr_assert(answers(a) && a->value == 1);
}

Test(restart, a_clean_shutdown_vouches_for_one_start)
{
    found(2, 0);
    struct repl_event files = shut_down(a);
    start_with(a, NULL, files);
    run(TIMEOUT);
    cr_assert(answers(a) && answers(b));
    cr_assert_eq(view(a).drops, 0);
    write_to(a);
    crash(a);
    start_with(a, NULL, files);
    is_in(a, "void");
}

Test(restart, other_data_files_than_those_of_the_shutdown_do_not_count)
{
    found(2, 0);
    struct repl_event files = shut_down(a), wrong[] = { files, files, files, files };
    struct buf saved = BUF_INIT(BUF_UNLIMITED);
    buf_append(&saved, buf_bytes(&a->file));
    wrong[0].started.files_id++;
    wrong[1].started.offset = 1;
    wrong[2].started.replid = bytes_of_str("0123456789012345678901234567890123456789");
    wrong[3].started.strong_file.copied = true;
    for (size_t i = 0; i < sizeof(wrong) / sizeof(*wrong); i++) {
        start_with(a, NULL, wrong[i]);
        cr_assert_eq(repl_strong_state(a->r), STRONG_VOID, "case %zu", i);
        crash(a);
        buf_clear(&a->file);
        buf_append(&a->file, buf_bytes(&saved));
    }
    buf_done(&saved);
}

Test(restart, a_durable_file_survives_a_crash_until_it_stops_being_durable)
{
    struct repl_event files = { .started = { .unknown = true, .files_id = FILES_ID } };
    found(2, 0);
    event(a, REPL_STRONG_DURABLE, FILES_ID);
    crash(a);
    crash(b);
    start_with(a, NULL, files);
    start(b, a);
    run(10);
    cr_assert(answers(a) && answers(b) && b->value == 1);

    event(a, REPL_STRONG_DURABLE, FILES_ID);
    event(a, REPL_STRONG_DURABLE, 0);
    crash(a);
    start_with(a, NULL, files);
    is_in(a, "void");
}

Test(restart, a_replica_that_shuts_down_leaves_at_once_unless_it_is_needed)
{
    found(3, 0);
    b->config.min_replicas = c->config.min_replicas = 1;
    reconfigure(b);
    reconfigure(c);
    shut_down(c);
    cr_assert_eq(view(a).members, 2);
    uint64_t old = view(b).incarnation;
    start_with(b, a, shut_down(b));
    run(10);
    cr_assert(answers(b));
    cr_assert_eq(view(b).incarnation, old);
}

Test(restart, a_replica_that_crashed_before_saving_its_drop_gets_no_lease)
{
    char replid[REPL_ID_LEN + 1];
    found(3, 0);
    event(b, REPL_STRONG_DURABLE, FILES_ID);
    uint64_t old = view(b).incarnation;
    b->disk_full = true;
    crash(c);
    start(c, a); /* a new membership, which b does not acknowledge */
    run(3 * TIMEOUT);
    memcpy(replid, repl_replid(b->r), sizeof(replid));
    struct repl_event files = {
        .started = { .replid = bytes_of_str(replid), .offset = repl_offset(b->r), .files_id = FILES_ID }
    };
    crash(b);
    b->disk_full = false;
    start_with(b, a, files);
    run(TIMEOUT);
    cr_assert_neq(view(b).incarnation, old);
    cr_assert_eq(view(a).members, 3);
}

Test(restart, a_replica_that_starts_as_a_master_does_not_compete_with_its_master)
{
    found(2, 3);
    event(b, REPL_STRONG_DURABLE, FILES_ID);
    crash(b);
    a->paused = true;
    start_with(b, NULL, (struct repl_event){ .started = { .unknown = true, .files_id = FILES_ID } });
    run(5 * TIMEOUT);
    is_in(b, "deposed");
    a->paused = false;
    point(a, b);
    run(10);
    cr_assert(answers(a) && answers(b));
}

/* ---- reboots ---- */

static void found_resuming(int size)
{
    a->config.strong_resume_ms = b->config.strong_resume_ms = c->config.strong_resume_ms = 30000;
    found(size, 3);
    for (int i = 0; i < size; i++)
        step(&nodes[i], (struct repl_event){ .kind = REPL_STRONG_DURABLE, .n = FILES_ID, .file_id = FILES_ID });
}

/* What the append-only file of a node would hold if it were synced now. */
struct disk {
    char replid[REPL_ID_LEN + 1];
    int64_t offset;
    int value;
};

static struct disk synced(const struct node *n)
{
    struct disk d = { .offset = repl_offset(n->r), .value = n->value };
    memcpy(d.replid, repl_replid(n->r), sizeof(d.replid));
    return d;
}

static struct disk write_and_sync(void)
{
    write_to(a);
    run(0);
    return synced(a);
}

static void boot(struct node *n, const struct node *master, const struct disk *d, uint64_t file_id)
{
    n->value = d->value;
    start_with(n, master, (struct repl_event){ .started = { .replid = bytes_of_str(d->replid), .offset = d->offset,
                                                            .files_id = FILES_ID + 1, .file_id = file_id } });
    step(n, (struct repl_event){ .kind = REPL_STRONG_DURABLE, .n = FILES_ID + 1, .file_id = file_id });
}

Test(restart, after_a_reboot_of_all_members_the_master_resumes_if_none_has_more)
{
    found_resuming(3);
    struct disk less = write_and_sync(), more = write_and_sync();
    crash(a), crash(b), crash(c);
    boot(a, NULL, &more, FILES_ID);
    boot(b, a, &less, FILES_ID);
    run(60000);
    contains(repl_strong_refusal(a->r), "reboot");
    cr_assert_eq(view(a).resumed.at, 0, "it does not ask the witnesses about the missing member");
    boot(c, a, &more, FILES_ID);
    run(3000);
    cr_assert(answers(a) && answers(b) && answers(c));
    cr_assert_eq(b->value, 3);
    cr_assert_gt(view(a).resumed.at, 0);
}

Test(restart, after_a_reboot_of_all_members_the_master_yields_to_a_better_disk)
{
    found_resuming(2);
    struct disk less = write_and_sync(), more = write_and_sync();
    crash(a), crash(b);
    boot(a, NULL, &less, FILES_ID);
    boot(b, a, &more, FILES_ID);
    run(1000);
    is_in(a, "void");
    cr_assert(repl_wants_failover(b->r));
    command(b, "REPLICAOF NO ONE");
    run(10);
    cr_assert(answers(b) && b->value == 3);
}

Test(restart, a_rebooted_master_yields_to_an_intact_member_and_nothing_is_reported)
{
    found_resuming(2);
    struct disk all = write_and_sync();
    crash(a);
    boot(a, NULL, &all, FILES_ID);
    run(1000);
    is_in(a, "void");
    command(b, "REPLICAOF NO ONE");
    run(10);
    cr_assert(answers(b));
    cr_assert_eq(view(b).resumed.at, 0);
}

Test(restart, a_doubt_survives_a_clean_restart)
{
    found_resuming(2);
    struct disk all = write_and_sync();
    crash(a), crash(b);
    boot(a, NULL, &all, FILES_ID);
    struct repl_event files = shut_down(a);
    files.started.file_id = FILES_ID;
    start_with(a, NULL, files);
    cr_assert(view(a).in_doubt);
}

Test(restart, a_reboot_retires_a_member_with_a_copied_file_or_without_strong_resume_after)
{
    found_resuming(2);
    struct disk all = write_and_sync();
    crash(a), crash(b);
    boot(a, NULL, &all, FILES_ID + 2);
    is_in(a, "void");
    b->config.strong_resume_ms = 0;
    boot(b, a, &all, FILES_ID);
    is_in(b, "outside");
}

Test(restart, a_master_syncs_its_data_before_it_saves_a_drop)
{
    found_resuming(3);
    cr_assert_eq(a->data_syncs, 0);
    crash(c);
    run((msec_t)2 * TIMEOUT);
    cr_assert_eq(view(a).drops, 1);
    cr_assert_eq(a->data_syncs, 1);
}

Test(restart, a_new_era_retires_the_only_member_and_force_overtakes_it)
{
    found_resuming(2);
    crash(b);
    run((msec_t)2 * TIMEOUT);
    event(a, REPL_STRONG_ERA, 2);
    is_in(a, "void");
    event(a, REPL_STRONG_FORCE, 0);
    event(a, REPL_STRONG_ERA, 2);
    cr_assert(answers(a));
}

Test(restart, a_damaged_file_is_kept_so_that_no_start_founds_a_new_shard)
{
    found(2, 0);
    for (int i = 0; i < 2; i++) {
        crash(a);
        a->file.n -= 20;
        start(a, NULL);
        run(3000);
        is_in(a, "void");
        contains(repl_strong_refusal(a->r), "strong.conf");
    }
}

Test(restart, a_start_with_strong_no_deletes_the_file_and_members_keep_their_data)
{
    found(2, 3);
    crash(a);
    a->config.strong = false;
    start(a, NULL);
    run(20000);
    cr_assert_eq(a->file.n, 0);
    cr_assert_eq(b->value, 1);
    contains(repl_strong_refusal(b->r), "outside its shard");
}

/* ---- witnesses ---- */

static bool is_listed(uint64_t id)
{
    return membership_witness_index(&b->r->strong.membership, id) >= 0;
}

Test(witnesses, the_master_votes_only_to_make_their_number_odd)
{
    static const struct {
        int listed;
        bool own;
    } expected[] = { { 1, true }, { 1, false }, { 3, true }, { 3, false } };
    found(2, 0);
    for (witnesses_up = 0; witnesses_up <= WITNESSES; witnesses_up++) {
        run(500);
        cr_assert_eq(view(a).witnesses, expected[witnesses_up].listed, "%d are up", witnesses_up);
        cr_assert_eq(is_listed(view(a).incarnation), expected[witnesses_up].own, "%d are up", witnesses_up);
        cr_assert_eq(view(a).can_fail_over, witnesses_up > 0);
    }
}

Test(witnesses, one_that_restarts_is_replaced_at_once)
{
    found(2, 3);
    uint64_t old = witnesses[0].id;
    witness_done(&witnesses[0]);
    witness_init(&witnesses[0], 99);
    run(500);
    cr_assert(is_listed(witnesses[0].id) && !is_listed(old));
    cr_assert_eq(view(a).witnesses, 3);
}

/* The majorities of two consecutive lists overlap only if the lists differ in one witness. */
Test(witnesses, one_membership_removes_a_witness_or_adds_one)
{
    found(2, 3);
    uint64_t old = witnesses[0].id;
    witness_done(&witnesses[0]);
    witness_init(&witnesses[0], 99);
    struct membership next = a->r->strong.membership;
    run(500);
    cr_assert(witnesses_review(a->r, &next));
    cr_assert(membership_witness_index(&next, old) < 0 && next.witnesses_n == 2);
    cr_assert(witnesses_review(a->r, &next));
    cr_assert(membership_witness_index(&next, witnesses[0].id) >= 0 && next.witnesses_n == 3);
}

Test(witnesses, none_is_replaced_while_a_member_is_silent)
{
    found(2, 3);
    uint64_t old = witnesses[0].id;
    b->paused = true;
    run(TIMEOUT / 2);
    witness_done(&witnesses[0]);
    witness_init(&witnesses[0], 99);
    hear_witnesses(a);
    run(TIMEOUT / 2 - 100);
    cr_assert_geq(membership_witness_index(&a->r->strong.membership, old), 0);
    b->paused = false;
    run(1500);
    cr_assert(is_listed(witnesses[0].id) && !is_listed(old));
}

Test(witnesses, silent_ones_stay_listed_for_a_minute)
{
    found(2, 3);
    witnesses_up = 0;
    run(50000);
    cr_assert_eq(view(a).witnesses, 3);
    cr_assert_eq(view(a).witnesses_heard, 0);
    run(12000);
    cr_assert_eq(view(a).witnesses, 1);
    cr_assert(is_listed(view(a).incarnation));
}

/* ---- operators ---- */

Test(operator, force_restarts_a_shard_without_members)
{
    found(2, 0);
    cr_assert_not_null(repl_strong_force_refusal(b->r, now), "it has a lease");
    crash(a);
    crash(b);
    start(a, NULL);
    start(b, a);
    run(5000);
    cr_assert_not(answers(a) || repl_strong_may_promote(b->r));
    event(a, REPL_STRONG_FORCE, 0);
    run(2000);
    cr_assert(answers(a) && answers(b));
    cr_assert_gt(view(b).membership, 1ull << 32);
}

/* The old master follows its successor, but cannot join. */
static void replace_master(void)
{
    found(2, 3);
    crash(a);
    (void)command(b, "REPLICAOF NO ONE");
    run(3 * TIMEOUT);
    start(a, b);
    a->disk_full = true;
    run(10000);
    cr_assert(answers(b) && repl_link_up(a->r));
    event(a, REPL_STRONG_FORCE, 0);
    is_in(a, "outside");
    contains(repl_strong_force_refusal(a->r, now), "live master");
}

Test(operator, force_is_refused_until_the_successor_has_ended)
{
    replace_master();
    crash(b);
    run(1);
    cr_assert_null(repl_strong_force_refusal(a->r, now));
}

Test(operator, force_is_refused_until_the_successor_is_silent)
{
    replace_master();
    b->paused = true;
    run(3100);
    cr_assert_null(repl_strong_force_refusal(a->r, now));
}

Test(operator, after_force_the_old_master_follows_but_is_not_followed)
{
    found(3, 0);
    b->cut = c->cut = true;
    run(2 * TIMEOUT);
    event(b, REPL_STRONG_FORCE, 0);
    b->cut = c->cut = false;
    point(c, b);
    run(10);
    cr_assert(answers(c));
    point(c, a);
    run(3000);
    is_in(a, "void");
    cr_assert_not(repl_link_up(c->r));
    point(a, b);
    run(10);
    is_in(a, "member");
}

Test(operator, a_member_follows_another_shard_only_if_the_cluster_moves_it)
{
    found(2, 0);
    start(c, NULL);
    event(c, REPL_STRONG_FORCE, 0);
    point(b, c);
    run(20000);
    cr_assert_eq(b->value, 1);
    cr_assert_not(repl_strong_may_promote(b->r) || repl_wants_failover(b->r));
    step(b, (struct repl_event){ .kind = REPL_FOLLOW,
                                 .follow = { BYTES("host"), c->config.listening_port, true, .other_shard = true } });
    run(10000);
    cr_assert(answers(b));
    cr_assert_eq(view(b).shard, view(c).shard);
}

Test(operator, a_member_that_has_met_another_shard_is_barred_until_it_meets_its_own)
{
    found(2, 3);
    start(c, NULL);
    event(c, REPL_STRONG_FORCE, 0);
    point(b, c);
    run(10);
    crash(a);
    point(b, a); /* as after a failover in that shard, before the new master answers */
    run(TIMEOUT);
    cr_assert_not(repl_strong_may_promote(b->r));
    start(a, NULL);
    run(2 * TIMEOUT);
    cr_assert(repl_strong_may_promote(b->r));
}

Test(operator, a_reset_replica_becomes_a_new_master)
{
    found(2, 0);
    event(b, REPL_STRONG_RESET, 0);
    event(b, REPL_FOLLOW, 0);
    is_in(b, "founding");
    cr_assert_eq(b->file.n, 0);
}

/* ---- deferred expiration ---- */

Test(deferral, a_waiting_read_withdraws_the_permission_until_the_master_has_caught_up)
{
    found(3, 3);
    cr_assert_not(repl_note_waiting_read(b->r), "nothing is deferred yet");
    repl_set_expiration_deferred(a->r, true);
    event(a, REPL_TICK, 0);
    run(0);
    cr_assert(repl_is_expiration_deferred(b->r) && repl_is_expiration_deferred(c->r));
    run(3 * TIMEOUT);
    cr_assert(repl_may_defer_expiration(a->r));

    cr_assert(repl_note_waiting_read(b->r));
    event(b, REPL_TICK, 0);
    run(0);
    cr_assert_not(repl_may_defer_expiration(a->r));
    run(3 * TIMEOUT);
    cr_assert(repl_is_expiration_deferred(b->r));
    cr_assert_not(repl_may_defer_expiration(a->r));

    repl_set_expiration_deferred(a->r, false);
    run(TIMEOUT);
    cr_assert_not(repl_is_expiration_deferred(b->r));
    cr_assert(repl_may_defer_expiration(a->r));
}
