/* A write that takes several times strong-timeout to reach the members. */
#include "tests/unit/replication/shard.h"

TestSuite(transfer, .init = shard_init, .fini = shard_done);

enum { WRITE_BYTES = 1000 };

static void append_large_write(void)
{
    char text[WRITE_BYTES + 1];
    int n = snprintf(text, sizeof(text), "*2\r\n$4\r\nINCR\r\n$978\r\n%978s\r\n", "");
    cr_assert_eq(n, WRITE_BYTES);
    a->value++;
    repl_append(a->r, bytes_of_str(text));
    event(a, REPL_APPENDED, 0);
}

/* The write needs `b_ms` and `c_ms` to reach these replicas. */
static void begin_large_write(int members, msec_t b_ms, msec_t c_ms)
{
    a->config.node_timeout_ms = b->config.node_timeout_ms = c->config.node_timeout_ms = NODE_TIMEOUT;
    found(members, 3);
    b->byte_ms = b_ms / WRITE_BYTES;
    c->byte_ms = c_ms / WRITE_BYTES;
    append_large_write();
}

static void restore_links(void)
{
    b->byte_ms = c->byte_ms = 0;
    run(10);
}

Test(transfer, it_drops_no_member_and_disconnects_no_client)
{
    begin_large_write(3, 20000, 20000);
    run(19900);
    cr_assert(!answers(a), "the write is not committed before the members have all of it");
    restore_links();
    cr_assert(answers(a) && answers(b) && answers(c));
    cr_assert_eq(view(a).drops, 0);
    cr_assert_eq(a->closes + b->closes + c->closes, 0);
}

Test(transfer, the_only_replica_stays_a_member)
{
    begin_large_write(2, 5000, 0);
    run(4900);
    restore_links();
    cr_assert(answers(a) && answers(b));
    cr_assert_eq(view(a).drops, 0);
}

Test(transfer, members_that_reconnect_get_the_time_to_receive_it_again)
{
    begin_large_write(3, 8000, 8000);
    run(4000);
    unlink_replica(b);
    unlink_replica(c);
    run(7000);
    cr_assert(!answers(a));
    restore_links();
    cr_assert(answers(a));
    cr_assert_eq(view(a).drops, 0);
}

Test(transfer, reconnections_do_not_extend_the_thirty_timeouts)
{
    begin_large_write(2, 8000, 0);
    for (int i = 0; i < 8; i++) {
        cr_assert_eq(view(a).drops, 0);
        unlink_replica(b);
        run(4000);
    }
    cr_assert(answers(a));
}

Test(transfer, each_write_gets_its_own_thirty_timeouts)
{
    begin_large_write(3, 20000, 20000);
    append_large_write();
    run(39900);
    restore_links();
    cr_assert(answers(a) && answers(b));
    cr_assert_eq(view(a).drops, 0);
    cr_assert_eq(a->closes + b->closes + c->closes, 0);
}

Test(transfer, a_dropped_member_does_not_hold_its_clients_until_the_write_has_arrived)
{
    begin_large_write(3, 0, 200000);
    run((31 * TIMEOUT) + NODE_TIMEOUT + TIMEOUT);
    cr_assert_not_null(repl_strong_refusal(c->r));
    cr_assert_eq(c->closes, 1);
}

Test(transfer, a_member_is_dropped_one_timeout_after_another_one_has_the_write)
{
    begin_large_write(3, 0, 20000);
    run(TIMEOUT + 300);
    cr_assert(answers(a) && answers(b));
    cr_assert_eq(view(a).drops, 1);
}

Test(transfer, a_member_that_has_the_write_but_is_gone_does_not_end_the_wait_for_the_other_one)
{
    begin_large_write(3, 0, 8000);
    run(10);
    crash(b);
    run(7900);
    restore_links();
    run(2 * TIMEOUT);
    cr_assert(answers(a) && answers(c));
    cr_assert_eq(view(a).drops, 1);
}

Test(transfer, members_that_stop_receiving_are_dropped_after_one_timeout)
{
    begin_large_write(3, 20000, 20000);
    run(3000);
    b->cut = c->cut = true;
    run(TIMEOUT + 300);
    cr_assert(answers(a));
    cr_assert_eq(a->closes, 0);
}

Test(transfer, a_member_that_receives_but_cannot_execute_is_dropped_after_one_timeout)
{
    begin_large_write(2, 20000, 0);
    b->stream_waits = true;
    run(TIMEOUT + 300);
    cr_assert(answers(a));
}

Test(transfer, links_that_barely_work_stop_the_shard_for_at_most_thirty_timeouts)
{
    begin_large_write(3, 200000, 200000);
    run(29000);
    cr_assert_eq(view(a).drops, 0);
    run(3000);
    cr_assert(answers(a));
    cr_assert_eq(a->closes, 0);
}

Test(transfer, it_does_not_hide_the_stall_for_a_member_that_cannot_be_dropped)
{
    begin_large_write(3, 20000, 0);
    c->cut = a->no_witnesses = true;
    run(NODE_TIMEOUT + (3 * TIMEOUT));
    cr_assert_eq(a->closes, 1);
}
