/* The format and the limits of transactions across shards. The simulator tests their protocol. */
#include "tests/unit/cluster/gateway/tx_fake.h"

#include <criterion/criterion.h>

static struct fake f;

static void set_up(void)
{
    fake_init(&f);
}

static void tear_down(void)
{
    fake_done(&f);
}

TestSuite(tx, .init = set_up, .fini = tear_down);

/* Without its slots and ranges. The kind is 0 if there is none. */
static struct tx_message last_sent(void)
{
    struct tx_message m;
    struct bytes sent = buf_bytes(&f.sent);
    (void)tx_message_read(&sent, &m);
    tx_message_done(&m);
    return m;
}

static enum tx_kind ask(struct tx_message m)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    tx_message_write(&m, &b);
    buf_clear(&f.sent);
    tx_received(f.machine, &fake_peer, buf_bytes(&b));
    buf_done(&b);
    fake_pass(&f, 0);
    return last_sent().kind;
}

static enum tx_kind lock(uint64_t term, uint16_t slot)
{
    return ask((struct tx_message){ TX_LOCK, { term, 1 }, .slot = REMOTE_SLOT, .slots = { &slot, 1 } });
}

static void release(uint64_t term)
{
    (void)ask((struct tx_message){ TX_RELEASE, { term, 1 }, .ended = { &(struct tx_range){ 1, 1 }, 1 } });
}

static void start(uint16_t slot, uint16_t other, unsigned flags)
{
    struct tx_request q = { BYTES("program"), .slots = (uint16_t[]){ slot, other }, 2, flags, .timeout_ms = 5000 };
    (void)tx_start(f.machine, &q);
    fake_pass(&f, 0);
}

static void start_tentative(uint16_t slot, uint16_t other)
{
    struct tx_request q = { .slots = (uint16_t[]){ slot, other }, 2, TX_SCRIPT, .tentative = true, .timeout_ms = 9000 };
    (void)tx_start(f.machine, &q);
    fake_pass(&f, 0);
}

/* Answers the last message. */
static void respond(enum tx_kind kind)
{
    (void)ask((struct tx_message){ kind, last_sent().id, .tag = last_sent().tag, .anchor = REMOTE_SLOT });
}

static void assert_stays_unlocked(uint16_t slot, msec_t ms)
{
    for (; ms > 0; ms -= 10) {
        cr_assert(!tx_is_locked(f.machine, slot));
        fake_pass(&f, 10);
    }
}

/* Returns the size of the snapshot. */
static size_t restart(void)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    tx_save(f.machine, &b);
    size_t size = b.n;
    tx_clear(f.machine);
    cr_assert(tx_replay(f.machine, buf_bytes(&b)));
    buf_done(&b);
    fake_pass(&f, 10);
    return size;
}

Test(tx, the_stored_format_does_not_change)
{
    const struct bytes stored = BYTES("\x01\x9b\x01\x07\x01\xc0\x3e\x05\xe8\x07\x01\x05\x00\x00"
                                      "\x03\x03\x07\x01\x00\x01\x01\x00\x00");
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    release(7);
    cr_assert(bytes_eq(buf_bytes(&f.stream), stored));
    for (size_t n = 1; n < stored.n; n++)
        cr_assert_eq(tx_records_are_valid(bytes_of(stored.p, n)), n == 14, "%zu bytes", n);
}

Test(tx, a_step_runs_once_and_only_with_its_locks_and_earlier_steps)
{
    struct tx_message step = { TX_STEP, { 7, 1 }, .anchor = 5, .locks = 1, .data = BYTES("a") };
    struct tx_message other = step, later = step, wider = step;
    other.data = BYTES("b");
    later.count = 2;
    wider.count = 1;
    wider.locks = 2;
    cr_assert_eq(ask(step), TX_LOST);
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    cr_assert_eq(ask(step), TX_REPLY);
    (void)restart();
    cr_assert_eq(ask(step), TX_REPLY);
    cr_assert(bytes_eq(last_sent().data, BYTES("a")));
    cr_assert_eq(ask(other), TX_LOST);
    cr_assert_eq(ask(later), TX_LOST);
    cr_assert_eq(ask(wider), TX_LOST);
    cr_assert_eq(f.steps, 1);
}

Test(tx, the_newest_1024_terms_are_remembered)
{
    for (uint64_t term = 2; term <= 1026; term++) {
        cr_assert_eq(lock(term, 5), TX_GRANTED);
        release(term);
    }
    (void)restart();
    cr_assert_eq(lock(2, 5), TX_GRANTED);
    cr_assert_eq(lock(3, 6), TX_LOST);
}

Test(tx, a_stuck_transaction_does_not_make_the_ledger_grow)
{
    start(1, 2, 0);
    for (int i = 0; i < 2000; i++) {
        start(3, 4, 0);
        tx_finish(f.running);
    }
    fake_pass(&f, 0);
    cr_assert_lt(restart(), 150);
    cr_assert(tx_is_locked(f.machine, 1));
}

Test(tx, a_coordinator_admits_1024_transactions_and_the_others_wait_or_time_out)
{
    for (uint16_t slot = 0; slot < 1030; slot++)
        start(slot, slot, 0);
    cr_assert_eq(f.runs, 1024);
    tx_finish(f.running);
    fake_pass(&f, 5100);
    cr_assert_eq(f.runs, 1025);
    cr_assert_eq(f.failures[TX_TIMED_OUT], 5);
}

Test(tx, a_script_survives_any_number_of_recoveries_with_a_growing_delay)
{
    static const msec_t delays[] = { 0, 0, 0, 1000, 2000, 4000, 8000, 16000, 32000, 60000, 60000 };
    start(1, 1, TX_SCRIPT);
    start(2, 2, 0);
    for (size_t i = 0; i < sizeof(delays) / sizeof(*delays); i++) {
        f.runs = 0;
        (void)restart();
        if (delays[i]) {
            fake_pass(&f, delays[i] - 50);
            cr_assert_eq(f.runs, 1);
            fake_pass(&f, 100);
        }
        cr_assert_eq(f.runs, 2);
    }
    cr_assert_eq(f.failures[TX_STOPPED], 0);
    cr_assert(tx_is_locked(f.machine, 1) && tx_is_locked(f.machine, 2));
}

static void kill_each(void *killed, const struct tx_view *v)
{
    *(int *)killed += v->is_coordinator && tx_kill(f.machine, v->term, v->number);
}

Test(tx, only_a_started_script_can_be_killed_and_even_before_its_recovery)
{
    int killed = 0;
    start(1, 1, TX_SCRIPT);
    start(2, 2, 0);
    for (int i = 0; i < 5; i++)
        (void)restart();
    start(2, 2, TX_SCRIPT);
    tx_each(f.machine, kill_each, &killed);
    fake_pass(&f, 0);
    cr_assert_eq(killed, 1);
    cr_assert_eq(f.failures[TX_STOPPED], 1);
    (void)restart();
    cr_assert(!tx_is_locked(f.machine, 1) && tx_is_locked(f.machine, 2));
}

Test(tx, a_closed_gate_refuses_a_script_only_before_its_first_write)
{
    for (uint16_t slot = 1; slot <= 2; slot++) {
        bool writes = slot == 2;
        start_tentative(slot, slot);
        if (writes)
            tx_commit(f.running);
        tx_lock(f.running, &(uint16_t){ REMOTE_SLOT }, 1);
        fake_pass(&f, 0);
        cr_assert_eq((last_sent().flags & TX_READ_ONLY) != 0, writes);
        (void)ask((struct tx_message){ TX_RETRY, last_sent().id, .tag = last_sent().tag, .data = BYTES("-MISCONF") });
        cr_assert_eq(tx_is_locked(f.machine, slot), writes);
        cr_assert_eq(f.failures[TX_REFUSED], 1);
    }
}

Test(tx, a_script_is_stopped_after_64_mb_of_replies)
{
    static char megabyte[1 << 20];
    start(1, 1, TX_SCRIPT);
    while (f.running && f.steps < 100) {
        tx_step(f.running, 0, bytes_of(megabyte, sizeof(megabyte)), false);
        fake_pass(&f, 0);
        buf_clear(&f.stream);
    }
    cr_assert_eq(f.steps, 64);
    cr_assert_eq(tx_stats(f.machine)->stopped, 1);
    cr_assert_eq(tx_stats(f.machine)->entries, 0);
}

Test(tx, a_silent_participant_does_not_keep_the_other_slots_locked)
{
    start(1, REMOTE_SLOT, 0);
    cr_assert(tx_is_locked(f.machine, 1));
    fake_pass(&f, 1100);
    start(1, REMOTE_SLOT, 0);
    assert_stays_unlocked(1, 5100);
    cr_assert_eq(f.failures[TX_TIMED_OUT], 2);
    cr_assert_eq(tx_stats(f.machine)->entries + f.runs, 0);
}

Test(tx, a_rejected_link_fails_a_new_transaction_at_once_but_never_a_script_that_has_written)
{
    start(1, REMOTE_SLOT, 0);
    start(2, 2, TX_SCRIPT);
    tx_lock(f.running, &(uint16_t){ REMOTE_SLOT }, 1);
    for (int seconds = 0; seconds < 32; seconds++) {
        tx_link_lost(f.machine, &fake_peer, "ERR wrong password");
        fake_pass(&f, 1000);
        cr_assert_eq(f.failures[TX_REFUSED], 1);
    }
    cr_assert_eq(f.failures[TX_STOPPED], 0);
    cr_assert(tx_is_locked(f.machine, 2));
}

Test(tx, transactions_that_wait_for_a_shard_do_not_count_toward_the_limit)
{
    for (uint16_t slot = 0; slot < 2000; slot++)
        start(slot, REMOTE_SLOT, 0);
    fake_pass(&f, 1100);
    start(5000, 5001, 0);
    cr_assert_eq(f.runs, 1);
    f.remote = TX_UNREACHABLE;
    fake_pass(&f, 500);
    start(5002, 5003, 0);
    cr_assert_eq(f.runs, 2);
}

Test(tx, a_transaction_of_all_slots_locks_none_until_every_shard_has_answered)
{
    start(1, 1, TX_ALL_SLOTS);
    assert_stays_unlocked(1, 3000);
    respond(TX_GRANTED);
    cr_assert_eq(f.runs, 0);
    respond(TX_GRANTED);
    cr_assert_eq(f.runs, 1);
}

Test(tx, only_a_script_without_effects_gives_its_locks_back)
{
    for (uint16_t slot = 1; slot <= 2; slot++) {
        start_tentative(slot, slot);
        if (slot == 1)
            tx_commit(f.running);
        tx_lock(f.running, &(uint16_t){ REMOTE_SLOT }, 1);
    }
    fake_pass(&f, 1100);
    assert_stays_unlocked(2, 10000);
    cr_assert_eq(f.failures[TX_TIMED_OUT], 1);
    cr_assert_eq(tx_stats(f.machine)->running, 1);
    cr_assert(tx_is_locked(f.machine, 1));
}

/* The successor may lack every later record, although the next run has written on other shards. */
Test(tx, a_successor_does_not_continue_a_script_that_could_still_start_again)
{
    start_tentative(1, 1);
    cr_assert_eq(tx_stats(f.machine)->running, 1);
    (void)restart();
    fake_pass(&f, 200);
    cr_assert_eq(f.runs, 1);
    cr_assert_eq(tx_stats(f.machine)->running + tx_stats(f.machine)->entries, 0);
}

Test(tx, a_recovered_script_starts_with_the_locks_that_it_had_at_first)
{
    start_tentative(1, 1);
    tx_lock(f.running, &(uint16_t){ 2 }, 1);
    fake_pass(&f, 0);
    tx_commit(f.running);
    tx_step(f.running, 0, BYTES("write"), false);
    fake_pass(&f, 0);
    (void)restart();
    cr_assert_eq(f.runs, 2);
    cr_assert(tx_shard_of(f.running, 1) == 0 && tx_shard_of(f.running, 2) < 0);
}

Test(tx, a_slow_step_does_not_restart_a_script_forever)
{
    start_tentative(1, REMOTE_SLOT);
    for (int run = 1; run <= 2; run++) {
        for (int answers = 0; answers < run; answers++)
            respond(TX_GRANTED);
        tx_step(f.running, 1, BYTES("read"), false);
        fake_pass(&f, 3000);
        cr_assert_eq(tx_is_locked(f.machine, 1), run == 2);
    }
}

Test(tx, a_script_that_needs_all_slots_takes_none_until_all_shards_answer_promptly)
{
    start(1, 1, TX_SCRIPT);
    f.remote = TX_UNREACHABLE;
    tx_lock(f.running, NULL, 0);
    assert_stays_unlocked(2, 500);
    f.remote = TX_REMOTE;
    assert_stays_unlocked(2, 2000);
    respond(TX_GRANTED);
    assert_stays_unlocked(2, 100);
    respond(TX_GRANTED);
    cr_assert(tx_is_locked(f.machine, 2));
}

Test(tx, a_probe_waits_for_a_stalled_holder_and_then_keeps_its_place_for_a_moment)
{
    struct tx_message probe = { TX_LOCK, { 0, 1 }, .tag = 1, .flags = TX_PROBE, .slots = { (uint16_t[]){ 5, 6 }, 2 } };
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    cr_assert_eq(ask(probe), TX_GRANTED);
    fake_pass(&f, 1100);
    cr_assert_eq(lock(8, 5), TX_RETRY);
    cr_assert_eq(ask(probe), 0);
    start(6, 6, 0);
    cr_assert_eq(f.runs, 1);
    tx_finish(f.running);
    release(7);
    cr_assert_eq(last_sent().kind, TX_GRANTED);
    start(5, 5, 0);
    cr_assert_eq(f.runs, 1);
    fake_pass(&f, 150);
    cr_assert_eq(f.runs, 2);
}

Test(tx, a_script_that_computes_for_long_is_not_stalled)
{
    start(5, 5, TX_SCRIPT);
    fake_pass(&f, 3000);
    cr_assert_eq(lock(8, 5), 0);
    tx_lock(f.running, &(uint16_t){ REMOTE_SLOT }, 1);
    fake_pass(&f, 1500);
    cr_assert_eq(lock(9, 5), TX_RETRY);
}

Test(tx, a_script_does_not_wait_with_locks_for_a_shard_that_is_known_to_be_slow)
{
    start(1, REMOTE_SLOT, 0);
    fake_pass(&f, 500);
    start_tentative(2, 2);
    tx_lock(f.running, &(uint16_t){ REMOTE_SLOT }, 1);
    fake_pass(&f, 0);
    cr_assert(!tx_is_locked(f.machine, 2));
    fake_pass(&f, 10);
    respond(TX_GRANTED);
    tx_lock(f.running, &(uint16_t){ REMOTE_SLOT }, 1);
    fake_pass(&f, 0);
    cr_assert(tx_is_locked(f.machine, 2));
}

/* A participant looks at every slot whenever it considers a waiter with that flag. */
Test(tx, a_restarted_script_does_not_queue_as_a_transaction_of_all_slots)
{
    start_tentative(1, 1);
    tx_lock(f.running, NULL, 0);
    fake_pass(&f, 1100);
    cr_assert_eq(last_sent().flags, TX_SCRIPT | TX_PROBE);
}

static const struct tx_rank open_rank = { TX_LEVEL_OPEN, 1, 1 };

/* Transaction 7 has slot 5, and the open script 8 asks for it. */
static enum tx_kind ask_for_held_slot(unsigned flags)
{
    return ask((struct tx_message){
        TX_LOCK, { 8, 1 }, .slot = REMOTE_SLOT, .flags = flags, .rank = open_rank, .slots = { &(uint16_t){ 5 }, 1 } });
}

static void keep_id_of_coordinator(void *id, const struct tx_view *v)
{
    if (v->is_coordinator)
        *(struct tx_id *)id = (struct tx_id){ v->term, v->number };
}

static enum tx_kind offer(void)
{
    return ask((struct tx_message){ TX_OFFER, { 7, 1 }, .rank = open_rank });
}

Test(tx, a_loan_survives_a_restart_and_keeps_the_slot_locked_until_both_have_ended)
{
    cr_assert_eq(lock(8, 4), TX_GRANTED); /* so that a snapshot lists the borrower first */
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    cr_assert_eq(ask_for_held_slot(TX_LOANS), TX_YIELD);
    cr_assert_eq(last_sent().flags, TX_LOANS);
    cr_assert_eq(offer(), TX_GRANTED);
    cr_assert_eq(tx_stats(f.machine)->loans, 1);
    (void)restart();
    cr_assert_eq(tx_stats(f.machine)->locked_slots, 2);
    release(7);
    cr_assert(tx_is_locked(f.machine, 5));
    release(8);
    cr_assert_eq(tx_stats(f.machine)->locked_slots, 0);
}

Test(tx, a_holder_that_was_open_is_asked_to_yield_because_a_recovery_may_have_lowered_its_rank)
{
    struct tx_message held = {
        TX_LOCK, { 7, 1 }, .slot = REMOTE_SLOT, .rank = open_rank, .slots = { &(uint16_t){ 5 }, 1 }
    };
    cr_assert_eq(ask(held), TX_GRANTED);
    cr_assert_eq(ask_for_held_slot(TX_LOANS), TX_YIELD);
}

Test(tx, a_further_lock_is_granted_as_soon_as_a_woken_client_has_had_its_turn)
{
    f.has_turn = true;
    cr_assert_eq(ask_for_held_slot(0), 0);
    f.has_turn = false;
    tx_turn_ended(f.machine);
    fake_pass(&f, 0);
    cr_assert_eq(last_sent().kind, TX_GRANTED);
}

Test(tx, a_further_lock_does_not_wait_for_a_woken_client_that_needs_a_slot_of_the_script)
{
    f.has_turn = true;
    start(1, POP_DESTINATION, TX_SCRIPT | TX_OPEN);
    tx_lock(f.running, &(uint16_t){ 5 }, 1);
    fake_pass(&f, 0);
    cr_assert(tx_is_locked(f.machine, 5));
}

Test(tx, repeating_a_further_lock_does_not_prolong_its_wait_for_woken_clients)
{
    f.has_turn = true;
    for (int i = 0; i < 2; i++) {
        cr_assert_eq(ask_for_held_slot(0), 0);
        fake_pass(&f, 150);
    }
    cr_assert(tx_is_locked(f.machine, 5));
}

Test(tx, a_further_lock_waits_only_briefly_for_a_woken_client_that_may_need_the_locks_of_the_script)
{
    f.has_turn = true;
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    cr_assert_eq(ask_for_held_slot(0), 0);
    fake_pass(&f, 40);
    cr_assert_eq(last_sent().kind, TX_YIELD);
    release(7);
    cr_assert_eq(last_sent().kind, TX_GRANTED);
}

Test(tx, a_held_slot_is_lent_even_if_a_migration_is_waiting_for_it)
{
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    f.moves_keys = true;
    cr_assert_eq(lock(9, 5), TX_RETRY);
    cr_assert_eq(ask_for_held_slot(TX_LOANS), TX_YIELD);
    cr_assert_eq(offer(), TX_GRANTED);
}

static void send_yields(struct tx_message yield, msec_t ms)
{
    for (msec_t until = f.now + ms; f.now < until; fake_pass(&f, 100))
        (void)ask(yield);
}

Test(tx, an_open_script_that_cannot_lend_outlasts_the_lock_request_of_its_predecessor)
{
    start(1, 1, TX_SCRIPT | TX_OPEN);
    struct tx_message yield = { TX_YIELD, .rank = open_rank };
    tx_each(f.machine, keep_id_of_coordinator, &yield.id);
    tx_lock(f.running, &(uint16_t){ REMOTE_SLOT }, 1);
    for (int i = 0; i < 3; i++) {
        fake_pass(&f, 2000);
        send_yields(yield, 4000);
    }
    cr_assert_eq(f.failures[TX_STOPPED], 0);
    send_yields(yield, 10000); /* A failover has lost the lock of slot 0, so the other script is still running. */
    cr_assert_eq(f.failures[TX_STOPPED], 1);
}

Test(tx, nothing_is_lent_to_a_script_that_can_start_again_or_has_version_1)
{
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    cr_assert_eq(ask_for_held_slot(TX_LOANS | TX_TENTATIVE), TX_YIELD);
    cr_assert_eq(offer(), TX_RETRY);
    cr_assert_eq(last_sent().flags, TX_TENTATIVE);
    (void)ask_for_held_slot(0);
    (void)offer();
    cr_assert_eq(tx_stats(f.machine)->loans, 0);
}

Test(tx, a_late_script_locks_slot_0_first_offers_its_slots_and_keeps_slot_0_until_its_end)
{
    cr_assert_eq(lock(8, 0), TX_GRANTED);
    start(1, 1, TX_SCRIPT | TX_LOANS);
    struct tx_message yield = { TX_YIELD, .flags = TX_LOANS, .rank = open_rank };
    tx_each(f.machine, keep_id_of_coordinator, &yield.id);
    tx_lock(f.running, &(uint16_t){ 2 }, 1);
    assert_stays_unlocked(2, 2000);
    cr_assert_eq(ask(yield), TX_OFFER);
    release(8);
    cr_assert(tx_is_locked(f.machine, 2));
    cr_assert_eq(ask(yield), 0);
    tx_step(f.running, 0, BYTES("a"), true);
    fake_pass(&f, 0);
    cr_assert(tx_is_locked(f.machine, 0));
    cr_assert_eq(f.failures[TX_STOPPED], 0);
}

Test(tx, a_lock_outlasts_a_silent_coordinator_but_not_a_successor_without_a_ledger)
{
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    fake_pass(&f, 600 * 1000);
    cr_assert_eq(last_sent().kind, TX_ASK);
    cr_assert(tx_is_locked(f.machine, 5));
    f.remote = TX_FOREIGN;
    fake_pass(&f, 6000);
    cr_assert(!tx_is_locked(f.machine, 5));
}

Test(tx, an_answer_about_an_unknown_transaction_needs_a_commit)
{
    cr_assert_eq(ask((struct tx_message){ TX_ASK, { 7, 1 }, .slot = REMOTE_SLOT }), 0);
    cr_assert_eq(ask((struct tx_message){ TX_ASK, { 7, 1 }, .slot = 5 }), TX_RELEASE);
    cr_assert_gt(f.stream.n, 0);
}

Test(tx, a_former_coordinator_does_not_continue_its_programs)
{
    struct buf shard = BUF_INIT(BUF_UNLIMITED), begin = BUF_INIT(BUF_UNLIMITED);
    tx_message_write(&(struct tx_message){ TX_RECORD_SHARD, .anchor = REMOTE_SLOT, .last = 1 }, &shard);
    tx_message_write(&(struct tx_message){ TX_RECORD_BEGIN, { 7, 1 }, .slot = REMOTE_SLOT, .data = buf_bytes(&shard) },
                     &begin);
    cr_assert(tx_replay(f.machine, buf_bytes(&begin)));
    fake_pass(&f, 10);
    tx_lock(f.running, &(uint16_t){ 5 }, 1);
    fake_pass(&f, 0);
    cr_assert_eq(f.failures[TX_BROKEN], 1);
    cr_assert_eq(tx_stats(f.machine)->running + tx_stats(f.machine)->entries, 0);
    buf_done(&shard);
    buf_done(&begin);
}

Test(tx, a_handoff_keeps_new_transactions_away_only_while_it_asks)
{
    const uint8_t slots[2048] = { 0xff };
    cr_assert_eq(lock(7, 5), TX_GRANTED);
    cr_assert(!tx_vacate(f.machine, slots));
    cr_assert_eq(lock(8, 6), TX_RETRY);
    cr_assert_eq(lock(9, 8), TX_GRANTED);
    fake_pass(&f, 150);
    cr_assert_eq(lock(8, 6), TX_GRANTED);
}

Test(tx, a_transaction_of_all_slots_waits_until_the_source_of_a_handoff_has_let_go)
{
    struct tx_message all = {
        TX_LOCK, { 1, 1 }, .slot = REMOTE_SLOT, .flags = TX_ALL_SLOTS, .slots = { &(uint16_t){ 5 }, 1 }
    };
    f.handing_off = 1;
    cr_assert_eq(ask(all), TX_RETRY);
    cr_assert_eq(lock(2, 6), TX_GRANTED);
    f.handing_off = 0;
    cr_assert_eq(ask(all), TX_GRANTED);
}

/* Asks for a key in slot 5, or for the whole slot without a name. A request that has to wait is withdrawn. */
static bool gets_key(uint64_t term, const char *name)
{
    uint64_t key = name ? tx_key(5, bytes_of_str(name)) : 0;
    struct tx_message m = { TX_LOCK, { term, 1 }, .slot = REMOTE_SLOT, .slots = { &(uint16_t){ 5 }, 1 } };
    m.keys = (struct tx_ranges){ &(struct tx_range){ key, key }, name != NULL };
    bool granted = ask(m) == TX_GRANTED;
    if (!granted)
        release(term);
    return granted;
}

Test(tx, different_keys_share_a_slot_until_its_last_holder_ends)
{
    cr_assert(gets_key(1, "a") && gets_key(2, "b"));
    cr_assert(!gets_key(3, "a") && !gets_key(4, NULL));
    release(1);
    cr_assert(tx_is_locked(f.machine, 5) && gets_key(5, "a"));
    release(2);
    release(5);
    cr_assert(gets_key(6, NULL) && !gets_key(7, "a"));
}

Test(tx, a_slot_is_not_shared_with_a_waiting_request_or_a_recovered_holder)
{
    cr_assert(gets_key(1, "a"));
    f.has_waiting_request = true;
    cr_assert(!gets_key(3, "b"));
    f.has_waiting_request = false;
    cr_assert(gets_key(4, "b"));
    tx_clear(f.machine);
    cr_assert(tx_replay(f.machine, buf_bytes(&f.stream)));
    cr_assert_eq(tx_stats(f.machine)->entries, 2);
    cr_assert(!gets_key(5, "c"));
}

/* ---- syncs ---- */

/* Returns the last message that has waited for the sync. */
static enum tx_kind sync_disk(void)
{
    buf_clear(&f.sent);
    f.synced = (int64_t)f.stream.n;
    fake_pass(&f, 0);
    return last_sent().kind;
}

static enum tx_kind lock_unsynced(uint64_t term, uint16_t slot)
{
    return ask((struct tx_message){ TX_LOCK, { term, 1 }, .slot = REMOTE_SLOT, .flags = TX_UNSYNCED,
                                    .slots = { &slot, 1 } });
}

/* Returns the message that follows, which is none if it waits. */
static enum tx_kind run_step(unsigned shard)
{
    buf_clear(&f.sent);
    tx_commit(f.running);
    tx_step(f.running, shard, BYTES("step"), false);
    fake_pass(&f, 0);
    return last_sent().kind;
}

static enum tx_kind finish(void)
{
    buf_clear(&f.sent);
    tx_finish(f.running);
    fake_pass(&f, 0);
    return last_sent().kind;
}

Test(tx, a_participant_confirms_only_what_is_on_its_disk)
{
    f.syncs = true;
    struct tx_message step = { TX_STEP, { 7, 1 }, .anchor = 5, .locks = 1 };
    cr_assert_eq(ask(step), 0);
    cr_assert_eq(sync_disk(), TX_LOST);
    cr_assert_eq(lock(7, 5), 0);
    cr_assert(tx_awaits_sync(f.machine));
    cr_assert_eq(sync_disk(), TX_GRANTED);
    cr_assert_eq(ask(step), 0);
    cr_assert_eq(sync_disk(), TX_REPLY);
    cr_assert(!tx_awaits_sync(f.machine));
    cr_assert_eq(lock_unsynced(8, 6), TX_GRANTED);
}

Test(tx, a_coordinator_syncs_its_begin_and_its_end)
{
    f.syncs = true;
    start(1, REMOTE_SLOT, 0);
    respond(TX_GRANTED);
    cr_assert_eq(run_step(1), 0);
    cr_assert_eq(sync_disk(), TX_STEP);
    respond(TX_REPLY);
    cr_assert_eq(finish(), 0);
    cr_assert_eq(sync_disk(), TX_RELEASE);
}

Test(tx, a_pipeline_waits_for_no_sync_and_reports_only_the_ends_of_pipelines)
{
    f.syncs = true;
    start(2, REMOTE_SLOT + 1, 0);
    struct tx_id other = last_sent().id;
    start(1, REMOTE_SLOT, TX_UNSYNCED);
    cr_assert(last_sent().flags & TX_UNSYNCED);
    respond(TX_GRANTED);
    cr_assert_eq(run_step(1), TX_STEP);
    cr_assert(last_sent().flags & TX_UNSYNCED);
    respond(TX_LOST);
    cr_assert_eq(last_sent().kind, TX_RELEASE);
    cr_assert_neq(last_sent().id.term, other.term);
    cr_assert_eq(f.failures[TX_BROKEN], 1);
    cr_assert_eq(tx_stats(f.machine)->broken + tx_stats(f.machine)->sync_waits, 0);
}

Test(tx, nothing_waits_from_500_ms_until_the_overdue_sync_has_finished)
{
    f.syncs = true;
    cr_assert_eq(lock(7, 5), 0);
    fake_pass(&f, TX_SYNC_WAIT_MS - 1);
    cr_assert_neq(last_sent().kind, TX_GRANTED);
    cr_assert_eq(tx_stats(f.machine)->overdue_syncs, 0);
    fake_pass(&f, 1);
    cr_assert_eq(last_sent().kind, TX_GRANTED);
    cr_assert_eq(lock(8, 6), TX_GRANTED);
    cr_assert(tx_stats(f.machine)->is_sync_overdue && tx_awaits_sync(f.machine));
    (void)sync_disk();
    cr_assert(!tx_stats(f.machine)->is_sync_overdue);
    cr_assert_eq(lock(9, 7), 0);
    cr_assert_eq(tx_stats(f.machine)->overdue_syncs, 1);
}

Test(tx, a_role_change_discards_the_messages_that_wait)
{
    f.syncs = true;
    cr_assert_eq(lock(7, 5), 0);
    tx_run(f.machine, TX_FOLLOWING, f.now);
    cr_assert(!tx_awaits_sync(f.machine));
    cr_assert_neq(sync_disk(), TX_GRANTED);
}

Test(tx, a_restarted_participant_syncs_before_it_repeats_an_answer)
{
    f.syncs = true;
    cr_assert_eq(lock(7, 5), 0);
    f.synced = (int64_t)f.stream.n; /* A new process cannot tell. */
    (void)restart();
    cr_assert_eq(lock(7, 5), 0);
    cr_assert_eq(sync_disk(), TX_GRANTED);
}

Test(tx, an_unsynced_release_ends_only_a_provisional_lock)
{
    f.syncs = true;
    const struct tx_message unsynced = { TX_RELEASE, { 7, 1 }, .flags = TX_UNSYNCED };
    cr_assert_eq(lock_unsynced(7, 0), TX_GRANTED);
    (void)ask(unsynced);
    cr_assert(!tx_is_locked(f.machine, 0));
    cr_assert_eq(lock_unsynced(7, 0), TX_GRANTED); /* The script may run again. */
    cr_assert_eq(lock(7, 0), 0);
    (void)ask(unsynced);
    cr_assert(tx_is_locked(f.machine, 0));
}

Test(tx, a_script_that_has_not_written_ends_without_a_sync_and_reports_no_ended_id)
{
    f.syncs = true;
    start_tentative(1, REMOTE_SLOT);
    respond(TX_GRANTED);
    cr_assert_eq(finish(), TX_RELEASE);
    struct tx_message m;
    struct bytes sent = buf_bytes(&f.sent);
    cr_assert(tx_message_read(&sent, &m));
    cr_assert_eq(m.ended.n, 0);
    tx_message_done(&m);
}

Test(tx, only_with_syncs_are_the_other_keys_of_a_locked_slot_free)
{
    uint64_t key = tx_key(5, BYTES("mine"));
    (void)ask((struct tx_message){ TX_LOCK, { 7, 1 }, .slots = { &(uint16_t){ 5 }, 1 },
                                   .keys = { &(struct tx_range){ key, key }, 1 } });
    cr_assert(tx_key_is_locked(f.machine, 5, BYTES("other")));
    f.syncs = true;
    cr_assert(!tx_key_is_locked(f.machine, 5, BYTES("other")));
    cr_assert(tx_key_is_locked(f.machine, 5, BYTES("mine")));
    (void)restart();
    cr_assert(tx_key_is_locked(f.machine, 5, BYTES("other")));
}

static enum tx_kind step_in_slot_0(uint64_t count, unsigned idle)
{
    return ask((struct tx_message){ TX_STEP, { 7, 1 }, .count = count, .flags = TX_UNSYNCED, .idle = idle });
}

static void lock_idle_slot_0(void)
{
    f.syncs = true;
    cr_assert_eq(ask((struct tx_message){ TX_LOCK, { 7, 1 }, .slot = REMOTE_SLOT, .flags = TX_UNSYNCED,
                                          .idle = TX_IDLE_SLOT_0, .slots = { (uint16_t[]){ 0, 5 }, 2 } }),
                 TX_GRANTED);
}

Test(tx, an_idle_slot_excludes_only_transactions_until_a_step_uses_it)
{
    lock_idle_slot_0();
    cr_assert(!tx_key_is_locked(f.machine, 0, BYTES("key")) && tx_key_is_locked(f.machine, 5, BYTES("key")));
    uint64_t key = tx_key(0, BYTES("key"));
    (void)ask((struct tx_message){ TX_LOCK, { 9, 1 }, .slots = { &(uint16_t){ 0 }, 1 },
                                   .keys = { &(struct tx_range){ key, key }, 1 } });
    cr_assert_eq(tx_stats(f.machine)->entries, 1);
    release(9);
    cr_assert_eq(step_in_slot_0(0, TX_IDLE_SLOT_0), TX_REPLY);
    cr_assert(!tx_key_is_locked(f.machine, 0, BYTES("key")));
    cr_assert_eq(step_in_slot_0(1, 0), TX_REPLY);
    cr_assert(tx_key_is_locked(f.machine, 0, BYTES("key")));
    lock_idle_slot_0(); /* a delayed copy */
    cr_assert(tx_key_is_locked(f.machine, 0, BYTES("key")));
}

Test(tx, a_recovered_holder_has_no_idle_slot)
{
    lock_idle_slot_0();
    (void)restart();
    cr_assert(tx_key_is_locked(f.machine, 0, BYTES("key")));
}

Test(tx, the_first_use_of_an_idle_slot_waits_briefly_for_a_woken_client)
{
    lock_idle_slot_0();
    f.has_turn = true;
    cr_assert_eq(step_in_slot_0(0, TX_IDLE_SLOT_0), TX_REPLY);
    cr_assert_eq(step_in_slot_0(1, 0), TX_RETRY);
    cr_assert(!tx_key_is_locked(f.machine, 0, BYTES("key")));
    fake_pass(&f, 250);
    cr_assert_eq(step_in_slot_0(1, 0), TX_REPLY);
}

Test(tx, a_ledger_remembers_an_overdue_sync_until_all_that_was_sent_early_is_synced)
{
    f.syncs = true;
    cr_assert_eq(lock(7, 5), 0);
    fake_pass(&f, TX_SYNC_WAIT_MS);
    int64_t overdue = (int64_t)f.stream.n;
    cr_assert_eq(lock(9, 6), TX_GRANTED);
    f.synced = overdue;
    fake_pass(&f, 0);
    cr_assert(!tx_stats(f.machine)->is_sync_overdue && tx_awaits_sync(f.machine));
    cr_assert_eq(last_sent().kind, TX_GRANTED);
    cr_assert_eq(sync_disk(), TX_RECORD_ENDED);
    cr_assert(!tx_awaits_sync(f.machine));

    /* The machine now plays the receiver. */
    struct buf finished = f.sent, exported = BUF_INIT(BUF_UNLIMITED);
    struct tx_range all = { 0, 2 * (uint64_t)f.now };
    const struct tx_message notice = { TX_RECORD_ENDED, last_sent().id, .ended = { &all, 1, 1 } };
    f.sent = BUF_INIT(BUF_UNLIMITED);
    msec_t at = f.now;
    (void)ask(notice);
    size_t recorded = f.stream.n;
    (void)ask(notice);
    cr_assert_eq(f.stream.n, recorded);
    tx_export_ended(f.machine, &exported);
    cr_assert_eq(exported.n, 0);
    (void)restart();
    cr_assert_eq(tx_unfinished_sync(f.machine), at);
    tx_received(f.machine, &fake_peer, buf_bytes(&finished));
    fake_pass(&f, 0);
    cr_assert_eq(tx_unfinished_sync(f.machine), 0);
    buf_done(&finished);
    buf_done(&exported);
}
