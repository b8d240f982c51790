/* The text of the ownership map, and its rounds in a simulated network. */
#include <stdio.h>

#include "cluster/machine.h"
#include "cluster/migration/migration.h"
#include "common/text.h"
#include "tests/unit/cluster/world.h"

#define TIMEOUT 2000
#define SHARD_A "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
#define SHARD_B "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
#define NODE_1  "1111111111111111111111111111111111111111"
#define NODE_2  "2222222222222222222222222222222222222222"
#define FIRST   "7,1,0;" SHARD_A "," NODE_1 ",5,1,0,0,0-99,200-200;" SHARD_B "," NODE_2 ",6,2,10,40,100-199"

/* ---- the text ---- */

static void expect_change(const char *change, const char *expected)
{
    struct ownership_map *first = map_apply(NULL, BYTES(FIRST)), *next = map_apply(first, bytes_of_str(change));
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    if (next)
        map_write(next, &text);
    cr_assert_str_eq(buf_cstr(&text), expected, "%s", change);
    buf_done(&text);
    map_free(first);
    map_free(next);
}

Test(ownership, a_change_moves_and_releases_slots_and_removes_shards)
{
    expect_change(FIRST, FIRST);
    expect_change("7,2,1;" SHARD_B "," NODE_2 ",6,3,10,50,99-99;-,0-9",
                  "7,2,0;" SHARD_A "," NODE_1 ",5,1,0,0,10-98,200-200;" SHARD_B "," NODE_2 ",6,3,10,50,99-199");
    expect_change("7,2,1;" SHARD_A ",-", "7,2,0;" SHARD_B "," NODE_2 ",6,2,10,40,100-199");
    expect_change("7,2,1;" SHARD_A ",-;-,100-199", "7,2,0,ended;" SHARD_B "," NODE_2 ",6,2,10,40");
}

Test(ownership, a_malformed_or_misplaced_change_is_refused)
{
    static const char *const texts[] = {
        "",
        "0,1,0",
        "8,2,1",
        "7,3,2",
        "7,1,1",
        "7,2,1,other",
        "7,2,1;-,5-4",
        "7,2,1;-,0-16384",
        "7,2,1;-,5",
        "7,2,1;" SHARD_A "," NODE_1 ",5,1,0",
        "7,2,1;" SHARD_A ",1,5,1,0,0",
        "7,2,1;" SHARD_A "," NODE_2 ",5,1,0,0",
        "7,2,1;" SHARD_A "," NODE_1 ",5,18446744073709551615,0,0",
    };
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++)
        expect_change(texts[i], "");
}

/* ---- the rounds ---- */

static void settle(void)
{
    cr_assert(cworld_run_until(&w, cworld_has_map, 20000), "%s %s", cworld_disagreement(&w), w.broken);
}

static void found(int nodes, int masters)
{
    make_world(nodes, masters, 1, TIMEOUT);
    for (int i = 0; i < nodes; i++)
        cworld_set_support(&w, i, true);
    settle();
}

static const struct ownership *state_of(int i)
{
    return &w.nodes[i].m->ownership;
}

static struct cluster_reply change_slot(int i, enum cluster_command_kind kind, int slot)
{
    struct cluster_range r = { slot, slot };
    return cworld_command(&w, i, (struct cluster_command){ .kind = kind, .ranges = &r, .n_ranges = 1 });
}

static void fail_over(int i, enum cluster_failover how)
{
    cr_assert_not(cworld_command(&w, i, (struct cluster_command){ .kind = CLUSTER_FAILOVER, .failover = how }).error);
}

static void forget(int i, int other)
{
    char name[CLUSTER_NAME + 1];
    cworld_name(other, name);
    cr_assert_not(cworld_command(&w, i, (struct cluster_command){ CLUSTER_FORGET, bytes_of_str(name) }).error);
}

/* Gives node `i` an event for its first migration job, with the words of `line` as the arguments. */
static void migration_event(int i, enum migration_event_kind kind, const char *line)
{
    static const uint8_t no_keys[WIRE_SLOTS];
    struct migration_event e = { kind, 1, .ticket = UINT64_MAX, .slots_with_keys = no_keys };
    struct arena arena;
    struct bytes *argv;
    arena_init(&arena);
    cr_assert(text_split(bytes_of_str(line), &arena, &argv, &e.argc));
    e.argv = argv;
    cworld_step(&w, i, &(struct cluster_event){ .kind = CLUSTER_MIGRATION, .migration = &e });
    arena_done(&arena);
}

static void establish_import(int i, enum migration_event_kind kind)
{
    char line[200];
    snprintf(line, sizeof line, "ESTABLISH SOURCE %s NAME " NODE_1 " SLOTSRANGE 16383 16383",
             cluster_myid(w.nodes[2].m));
    migration_event(i, kind, line);
}

static void run_import_job(int target)
{
    char grant[64];
    establish_import(target, MIGRATION_REQUEST);
    static const char *const messages[] = { "CAPA ouro", "ACK", "SNAPSHOT-EOF", "PAUSED" };
    for (size_t i = 0; i < sizeof messages / sizeof *messages; i++) {
        migration_event(target, MIGRATION_MESSAGE, messages[i]);
        migration_event(target, MIGRATION_SYNCED, "");
    }
    snprintf(grant, sizeof grant, "FAILOVER-GRANTED TERM %llu", (unsigned long long)state_of(2)->term);
    migration_event(target, MIGRATION_MESSAGE, grant);
}

static void run_until_accepted(int i)
{
    for (usec_t end = w.now + 1000000; !state_of(i)->accepted.n; cworld_run(&w, w.now + 10))
        cr_assert_lt(w.now, end);
}

Test(ownership, founding_does_not_interrupt_the_masters)
{
    found(6, 3);
    cr_assert_eq(cluster_map_version(w.nodes[0].m), 1);
    for (int i = 0; i < 3; i++)
        cr_assert(ownership_in_term(w.nodes[i].m));
    done();
}

Test(ownership, the_commands_of_a_transaction_are_one_change)
{
    found(6, 3);
    (void)change_slot(0, CLUSTER_DELSLOTS, 16383);
    cr_assert(change_slot(0, CLUSTER_ADDSLOTS, 16383).pending);
    cr_assert(change_slot(0, CLUSTER_ADDSLOTS, 16383).error);
    cr_assert(change_slot(0, CLUSTER_DELSLOTS, 0).pending);
    cr_assert(cworld_command(&w, 0, (struct cluster_command){ .kind = CLUSTER_BUMPEPOCH }).pending);
    cworld_run_for(&w, TIMEOUT);
    cr_assert_eq(cluster_map_version(w.nodes[5].m), 2);
    cr_assert_eq(cworld_owner(&w, 5, 16383), 0);
    cr_assert_eq(cworld_owner(&w, 5, 0), CWORLD_NOWHERE);
    done();
}

Test(ownership, a_proposal_is_completed_after_its_proposer_and_its_voter_have_restarted)
{
    found(6, 3);
    cworld_side(&w, 2, 1);
    cr_assert_not(change_slot(0, CLUSTER_DELSLOTS, 16383).pending);
    cr_assert(change_slot(0, CLUSTER_ADDSLOTS, 16383).pending);
    run_until_accepted(1);
    for (int i = 0; i < 2; i++) {
        cworld_kill(&w, i);
        cworld_lose_power(&w, i);
    }
    cworld_start(&w, 1);
    cworld_heal(&w);
    cworld_run_for(&w, 4 * TIMEOUT);
    settle();
    cr_assert_eq(cworld_owner(&w, 2, 16383), 3);
    cr_assert_not_null(cluster_importing_from(w.nodes[2].m, 16383), "the former owner keeps its keys");
    done();
}

Test(ownership, a_master_stays_paused_for_a_failover_until_it_has_a_new_term)
{
    found(6, 3);
    uint64_t term = state_of(0)->term;
    uint32_t number;
    fail_over(3, CLUSTER_FAILOVER_DEFAULT);
    while (!state_of(0)->paused_term)
        cworld_run(&w, w.now + 10);
    cworld_freeze(&w, 3);
    for (usec_t end = w.now + 20000000; cworld_write(&w, 0, 0, &number) != CWORLD_OK; cworld_run_for(&w, 1))
        cr_assert_lt(w.now, end);
    cr_assert_neq(state_of(0)->term, term);
    cworld_thaw(&w, 3);
    cworld_run_for(&w, TIMEOUT);
    settle();
    cr_assert_eq(cworld_owner(&w, 1, 0), 0);
    done();
}

Test(ownership, takeovers_force_a_map_only_with_a_majority_of_its_voters)
{
    found(6, 3);
    for (int i = 0; i < 3; i++)
        cworld_side(&w, i, 1);
    fail_over(3, CLUSTER_FAILOVER_TAKEOVER);
    cworld_run_for(&w, 3 * TIMEOUT);
    cr_assert_eq(cluster_map_version(w.nodes[3].m), 1);
    fail_over(4, CLUSTER_FAILOVER_TAKEOVER);
    cworld_run_for(&w, TIMEOUT);
    cr_assert_gt(cluster_map_version(w.nodes[3].m), MAP_FORCED_STEP);
    cworld_heal(&w);
    settle();
    cr_assert_eq(cworld_owner(&w, 0, 0), 3);
    cr_assert_eq(cworld_owner(&w, 0, 6000), 4);
    done();
}

Test(ownership, a_master_returns_if_its_successor_dies_before_it_serves)
{
    found(10, 5);
    cworld_run_for(&w, 60000);
    fail_over(5, CLUSTER_FAILOVER_FORCE);
    for (int i = 1; i < 4; i++)
        run_until_accepted(i);
    cworld_kill(&w, 5);
    cworld_run_for(&w, 20000);
    cr_assert_gt(cluster_map_version(w.nodes[1].m), 1);
    cr_assert_eq(cworld_owner(&w, 1, 0), 0);
    done();
}

Test(ownership, rivals_with_slow_disks_do_not_interrupt_each_other_forever)
{
    make_world(6, 3, 1, 15000);
    for (int i = 0; i < 6; i++)
        cworld_set_support(&w, i, true);
    settle();
    w.save_us = 700000;
    for (int i = 0; i < 3; i++) {
        cworld_kill(&w, i);
        fail_over(3 + i, CLUSTER_FAILOVER_TAKEOVER);
    }
    cworld_run_for(&w, 60000);
    cr_assert_gt(cluster_map_version(w.nodes[3].m), MAP_FORCED_STEP);
    done();
}

Test(ownership, masters_that_restart_on_slow_disks_get_their_terms_in_one_commit)
{
    make_world(3, 3, 1, 15000);
    for (int i = 0; i < 3; i++)
        cworld_set_support(&w, i, true);
    settle();
    uint64_t version = cluster_map_version(w.nodes[0].m);
    for (int i = 0; i < 3; i++)
        cworld_kill(&w, i);
    w.save_us = 2400000;
    for (int i = 0; i < 3; i++) {
        cworld_start(&w, i);
        cworld_run_for(&w, 400);
    }
    cworld_run_for(&w, 40000);
    for (int i = 0; i < 3; i++)
        cr_assert(ownership_in_term(w.nodes[i].m));
    cr_assert_eq(cluster_map_version(w.nodes[0].m), version + 1);
    done();
}

Test(ownership, a_late_master_decides_between_two_restarted_ones_that_ask_in_the_same_epoch)
{
    make_world(3, 3, 1, 15000);
    for (int i = 0; i < 3; i++)
        cworld_set_support(&w, i, true);
    settle();
    for (int i = 0; i < 3; i++)
        cworld_kill(&w, i);
    w.save_us = 2400000;
    w.delay_min = w.delay_max = 100000;
    cworld_start(&w, 0);
    cworld_start(&w, 1);
    cworld_run_for(&w, 1500);
    uint64_t epoch = state_of(0)->round.epoch;
    cr_assert(epoch && state_of(1)->round.epoch == epoch);
    w.delay_min = w.delay_max = 100;
    cworld_start(&w, 2);
    cworld_run_for(&w, 40000);
    for (int i = 0; i < 3; i++)
        cr_assert(ownership_in_term(w.nodes[i].m));
    cr_assert_eq(w.nodes[0].m->current_epoch, epoch);
    done();
}

Test(ownership, the_last_master_recovers_by_forgetting_the_others)
{
    found(3, 3);
    cworld_kill(&w, 1);
    cworld_kill(&w, 2);
    cworld_run_for(&w, 2 * TIMEOUT);
    forget(0, 1);
    forget(0, 2);
    cworld_run_for(&w, 500);
    struct cluster_range rest = { 5461, 16383 };
    cr_assert(
        cworld_command(&w, 0, (struct cluster_command){ CLUSTER_ADDSLOTS, .ranges = &rest, .n_ranges = 1 }).pending);
    settle();
    cr_assert_eq(state_of(0)->map->n, 1);
    done();
}

static struct cluster_reply set_last_slot(int i, enum cluster_command_kind kind, int peer)
{
    char name[CLUSTER_NAME + 1] = "";
    cworld_name(peer, name);
    struct cluster_command cmd = { .kind = kind, .slot = 16383, .name = bytes_of(name, CLUSTER_NAME) };
    return cworld_command(&w, i, cmd);
}

static void import_last_slot(int i, int source)
{
    cr_assert_not(set_last_slot(i, CLUSTER_SETSLOT_IMPORTING, source).error);
    cr_assert(set_last_slot(i, CLUSTER_SETSLOT_NODE, i).pending);
}

/* `redis-cli --cluster fix` sends SETSLOT IMPORTING next, which would delete the keys of a slot that is merely kept. */
Test(ownership, delslots_reopens_a_slot_even_if_it_arrives_before_the_new_map)
{
    found(6, 3);
    cworld_freeze(&w, 2);
    (void)change_slot(0, CLUSTER_DELSLOTS, 16383);
    (void)change_slot(0, CLUSTER_ADDSLOTS, 16383);
    cworld_run_for(&w, 150);
    cworld_thaw(&w, 2);
    cr_assert(change_slot(2, CLUSTER_DELSLOTS, 16383).pending);
    cworld_run_for(&w, 500);
    cr_assert_not_null(cluster_importing_from(w.nodes[2].m, 16383));
    cr_assert_not(bit_get(w.nodes[2].m->departures.kept, 16383));
    done();
}

Test(ownership, an_import_on_an_isolated_master_does_not_undo_its_failover)
{
    found(6, 3);
    cworld_side(&w, 0, 1);
    cworld_run_for(&w, TIMEOUT);
    import_last_slot(0, 2);
    cworld_run_for(&w, 4 * TIMEOUT);
    cr_assert_eq(cworld_owner(&w, 1, 0), 3);
    cworld_heal(&w);
    settle();
    cr_assert_eq(cworld_owner(&w, 1, 0), 3);
    done();
}

Test(ownership, an_import_is_not_forced_at_any_moment_of_an_isolation)
{
    for (int ms = 400; ms < TIMEOUT; ms += 100) {
        found(6, 3);
        cworld_side(&w, 0, 1);
        cworld_run_for(&w, ms);
        import_last_slot(0, 2);
        cworld_run_for(&w, TIMEOUT);
        cr_assert_eq(cluster_map_version(w.nodes[0].m), 1, "after %d ms", ms);
        done();
    }
}

Test(ownership, an_import_is_not_forced_because_of_an_old_report_about_the_replica)
{
    found(6, 3);
    cworld_side(&w, 0, 1);
    cworld_run_for(&w, 100);
    struct cluster *c = w.nodes[0].m;
    struct cluster_node *replica = node_find(c, cluster_myid(w.nodes[3].m));
    (void)node_report_add(replica, node_find(c, cluster_myid(w.nodes[1].m)), c->now);
    cworld_run_for(&w, 2 * TIMEOUT);
    cr_assert(node_is(replica, CLUSTER_NODE_FAIL));
    import_last_slot(0, 2);
    cworld_run_for(&w, TIMEOUT);
    cr_assert_eq(cluster_map_version(c), 1);
    done();
}

Test(ownership, an_import_is_forced_if_the_replica_failed_before_the_majority)
{
    found(6, 3);
    cworld_kill(&w, 3);
    cworld_run_for(&w, 3 * TIMEOUT);
    for (int i = 0; i < 6; i++)
        if (i % 3)
            cworld_kill(&w, i);
    cworld_run_for(&w, TIMEOUT);
    import_last_slot(0, 2);
    cworld_run_for(&w, TIMEOUT);
    cr_assert_eq(cworld_owner(&w, 0, 16383), 0);
    done();
}

/* The failed node is its replica or its former master. Either can return and be elected. */
Test(ownership, an_import_is_not_forced_early_in_an_isolation_beside_a_failed_node)
{
    for (int target = 0; target <= 3; target += 3) {
        found(6, 3);
        cworld_kill(&w, 3 - target);
        cworld_run_for(&w, 3 * TIMEOUT);
        const struct cluster *c = w.nodes[target].m;
        uint64_t version = cluster_map_version(c);
        cworld_side(&w, target, 1);
        while (voter_is_reachable(c, map_owner(c->ownership.map, 16383), VOTERS_ANSWERING))
            cworld_run_for(&w, 10);
        import_last_slot(target, 2);
        cworld_run_for(&w, 2 * TIMEOUT);
        cr_expect_eq(cluster_map_version(c), version, "target %d", target);
        done();
    }
}

Test(ownership, an_isolated_target_does_not_trust_the_failures_in_its_file)
{
    found(6, 3);
    cworld_kill(&w, 3);
    cworld_run_for(&w, 3 * TIMEOUT);
    cworld_side(&w, 0, 1);
    cworld_kill(&w, 0);
    cworld_start(&w, 0);
    cworld_run_for(&w, 2 * TIMEOUT);
    import_last_slot(0, 2);
    cworld_run_for(&w, 2 * TIMEOUT);
    cr_assert_eq(cluster_map_version(w.nodes[0].m), 1);
    done();
}

Test(ownership, the_only_survivor_imports_from_masters_that_have_exited)
{
    for (int restarts = 0; restarts < 2; restarts++) {
        found(6, 3);
        for (int i = !restarts; i < 6; i++)
            cworld_kill(&w, i);
        if (restarts)
            cworld_start(&w, 0);
        cworld_run_for(&w, 2 * TIMEOUT);
        import_last_slot(0, 2);
        cworld_run_for(&w, TIMEOUT);
        cr_expect_eq(cworld_owner(&w, 0, 16383), 0, "restarts: %d", restarts);
        done();
    }
}

Test(ownership, an_import_from_a_lost_majority_is_forced)
{
    found(6, 3);
    for (int i = 0; i < 6; i++)
        if (i % 3)
            cworld_kill(&w, i);
    cworld_run_for(&w, TIMEOUT);
    import_last_slot(0, 2);
    cworld_run_for(&w, TIMEOUT);
    cr_assert_eq(cworld_owner(&w, 3, 16383), 0);
    done();
}

Test(ownership, a_master_that_loads_without_the_map_does_not_stop_the_other_one)
{
    found(2, 2);
    cworld_kill(&w, 1);
    cworld_run_for(&w, 3 * TIMEOUT);
    char *text = buf_cstr(&w.nodes[1].disk), *map = strstr(text, "vars ownership");
    w.nodes[1].disk.n = (size_t)(map - text);
    w.nodes[1].loads_slowly = true;
    cworld_start(&w, 1);
    cworld_run_for(&w, 5 * TIMEOUT);
    cr_assert(has_lease(w.nodes[0].m));
    done();
}

Test(ownership, a_load_does_not_restart_the_wait_for_a_replica_that_has_been_silent)
{
    found(6, 3);
    for (int i = 0; i < 6; i++)
        cworld_kill(&w, i);
    w.nodes[0].loads_slowly = true;
    cworld_start(&w, 0);
    cworld_run_for(&w, 3 * TIMEOUT);
    cworld_step(&w, 0, &(struct cluster_event){ .kind = CLUSTER_LOADED });
    cr_assert_not(cluster_awaits_data(w.nodes[0].m));
    done();
}

Test(ownership, a_replica_stays_in_the_map_beside_one_that_is_outside_until_it_is_told_to_take_over)
{
    found(6, 3);
    for (int i = 0; i < 3; i++)
        cworld_kill(&w, i);
    struct cluster *c = w.nodes[3].m;
    c->ownership.unsettled = true;
    w.nodes[5].m->ownership.map->id++; /* It has another map. */
    cworld_set_support(&w, 5, false);
    cworld_run_for(&w, 3 * TIMEOUT);
    cr_assert(c->ownership.live && w.nodes[4].m->ownership.live);
    fail_over(3, CLUSTER_FAILOVER_TAKEOVER);
    cr_assert_not(c->ownership.live);
    cworld_run_for(&w, TIMEOUT);
    cr_assert_eq(cworld_owner(&w, 3, 0), 3);
    done();
}

static bool has_ended(struct cworld *x)
{
    return !cluster_map_version(x->nodes[0].m);
}

Test(ownership, a_node_that_has_missed_the_end_joins_the_next_map)
{
    found(6, 3);
    cworld_kill(&w, 5);
    cworld_set_support(&w, 4, false);
    cr_assert(cworld_run_until(&w, has_ended, 1000));
    cworld_set_support(&w, 4, true);
    cworld_run_for(&w, 3 * TIMEOUT);
    settle();
    cworld_start(&w, 5);
    cr_assert_neq(state_of(5)->map->id, state_of(0)->map->id);
    cworld_run_for(&w, 3 * TIMEOUT);
    settle();
    cr_assert_eq(state_of(5)->map->id, state_of(0)->map->id);
    done();
}

Test(ownership, a_node_returns_to_the_map_after_a_reset)
{
    found(6, 3);
    uint64_t id = state_of(0)->map->id;
    cr_assert_not(cworld_command(&w, 5, (struct cluster_command){ .kind = CLUSTER_RESET }).error);
    cr_assert_eq(cluster_map_version(w.nodes[5].m), 0);
    cworld_meet(&w, 5, 0);
    cworld_run_for(&w, 3 * TIMEOUT);
    settle();
    cr_assert_eq(state_of(5)->map->id, id);
    done();
}

/* Nodes 1 and 3 commit version 3, and node 6 still has version 1, in which node 3 is no voter. */
Test(ownership, a_voter_that_was_reset_does_not_return_through_an_older_version)
{
    found(7, 3);
    cworld_kill(&w, 6);
    fail_over(3, CLUSTER_FAILOVER_DEFAULT);
    cworld_run_for(&w, 1500);
    cr_assert_eq(cluster_map_version(w.nodes[3].m), 2);
    for (int i = 0; i < 6; i++)
        if (i != 1 && i != 3)
            cworld_kill(&w, i);
    cr_assert(change_slot(1, CLUSTER_DELSLOTS, 6000).pending);
    for (usec_t end = w.now + 1000000; cluster_map_version(w.nodes[1].m) == 2; cworld_run(&w, w.now + 10))
        cr_assert_lt(w.now, end);
    cworld_kill(&w, 1);
    cr_assert_not(cworld_command(&w, 3, (struct cluster_command){ CLUSTER_RESET, .dataset_empty = true }).error);
    cworld_kill(&w, 3);
    cworld_start(&w, 3);
    cworld_start(&w, 6);
    cworld_meet(&w, 3, 6);
    cworld_run_for(&w, 500);
    cr_assert_eq(cluster_map_version(w.nodes[3].m), 0);
    cworld_start(&w, 2);
    cworld_run_for(&w, 4 * TIMEOUT);
    done();
}

Test(ownership, the_pause_for_an_earlier_failover_does_not_change_a_forced_one)
{
    found(6, 3);
    cworld_freeze(&w, 1);
    cworld_freeze(&w, 2);
    fail_over(3, CLUSTER_FAILOVER_DEFAULT);
    fail_over(3, CLUSTER_FAILOVER_FORCE);
    cworld_run_for(&w, 300);
    cr_assert(state_of(0)->paused_term);
    cr_assert_not(manual_relies_on_pause(w.nodes[3].m));
    done();
}

Test(ownership, a_promoted_node_recovers_no_transactions_before_it_has_its_slots)
{
    found(6, 3);
    fail_over(3, CLUSTER_FAILOVER_TAKEOVER);
    cr_assert(cluster_ok(w.nodes[3].m));
    cr_assert_not(cluster_may_coordinate(w.nodes[3].m));
    cworld_run_for(&w, 100);
    cr_assert(cluster_may_coordinate(w.nodes[3].m));
    done();
}

/* Node 8 misses the failover of its shard, and a move of all its slots whose target fails before the outcome. */
Test(ownership, a_stale_replica_does_not_take_back_slots_that_have_moved)
{
    struct cluster_range all = { 0, 4095 };
    found(9, 4);
    cworld_side(&w, 8, 1);
    cworld_kill(&w, 0);
    cworld_run_for(&w, 2 * TIMEOUT);
    cr_assert_eq(cworld_owner(&w, 1, 0), 4);
    (void)cworld_command(&w, 1, (struct cluster_command){ CLUSTER_DELSLOTS, .ranges = &all, .n_ranges = 1 });
    (void)cworld_command(&w, 1, (struct cluster_command){ CLUSTER_ADDSLOTS, .ranges = &all, .n_ranges = 1 });
    run_until_accepted(2);
    cworld_side(&w, 1, 2);
    cworld_side(&w, 8, 0);
    cworld_run_for(&w, 4 * TIMEOUT);
    cworld_heal(&w);
    settle();
    cr_assert_eq(cworld_owner(&w, 8, 0), 5);
    done();
}

/* CLUSTER REPLICATE would discard the only copy of the slot if the voters then committed the move. */
Test(ownership, an_importing_master_stays_in_its_shard_while_its_move_is_undecided)
{
    found(6, 3);
    cr_assert_not(cworld_command(&w, 5, (struct cluster_command){ .kind = CLUSTER_RESET }).error);
    cworld_meet(&w, 5, 0);
    cworld_run_for(&w, 3 * TIMEOUT);
    settle();
    run_import_job(5);
    run_until_accepted(0);
    struct cluster_command leave = { CLUSTER_REPLICATE, bytes_of_str(cluster_myid(w.nodes[0].m)),
                                     .dataset_empty = true };
    cr_assert(cworld_command(&w, 5, leave).error);
    cworld_run_for(&w, 500);
    cr_assert_eq(cworld_owner(&w, 0, 16383), 5);
    done();
}

/* ---- founding and ending ---- */

/* Stops when node 0 has founded a second map. */
static void found_again(void)
{
    found(6, 3);
    cworld_set_support(&w, 4, false);
    cr_assert(cworld_run_until(&w, has_ended, 1000));
    cworld_run_for(&w, 100);
    cworld_set_support(&w, 4, true);
    for (usec_t end = w.now + 5000000; has_ended(&w); cworld_run(&w, w.now + 10))
        cr_assert_lt(w.now, end);
}

Test(ownership, a_first_map_does_not_undo_a_new_epoch)
{
    found_again();
    (void)cworld_command(&w, 1, (struct cluster_command){ .kind = CLUSTER_BUMPEPOCH });
    uint64_t epoch = w.nodes[1].m->me->config_epoch;
    settle();
    cr_assert_eq(w.nodes[1].m->me->config_epoch, epoch);
    done();
}

Test(ownership, a_first_map_does_not_return_a_slot_that_was_given_away)
{
    found_again();
    cr_assert_not(set_last_slot(2, CLUSTER_SETSLOT_NODE, 1).error);
    cworld_run_for(&w, 100);
    cr_assert_neq(cworld_owner(&w, 2, 16383), 2);
    done();
}

/* Node 1 completes an import just before the first map arrives, which still gives the slot to node 2. */
static void import_outside_first_map(void)
{
    found_again();
    cworld_freeze(&w, 1);
    cworld_run_for(&w, 20);
    cworld_thaw(&w, 1);
    cr_assert_not(set_last_slot(1, CLUSTER_SETSLOT_IMPORTING, 2).error);
    cr_assert_not(set_last_slot(2, CLUSTER_SETSLOT_MIGRATING, 1).error);
    cr_assert_not(set_last_slot(1, CLUSTER_SETSLOT_NODE, 1).error);
    cworld_run_for(&w, 100);
    cr_assert(state_of(2)->live && !state_of(1)->live);
}

Test(ownership, a_slot_that_has_left_the_map_is_not_migrated_to_a_second_target)
{
    import_outside_first_map();
    cr_assert_not(set_last_slot(2, CLUSTER_SETSLOT_NODE, 1).error);
    cr_assert(set_last_slot(2, CLUSTER_SETSLOT_MIGRATING, 0).error);
    cr_assert_not(set_last_slot(2, CLUSTER_SETSLOT_MIGRATING, 1).error);
    cworld_run_for(&w, 2 * TIMEOUT);
    settle();
    cr_assert_eq(cworld_owner(&w, 2, 16383), 1);
    done();
}

Test(ownership, a_migration_gets_another_target_if_the_first_is_inside_the_map_or_has_failed)
{
    found(6, 3);
    cr_assert_not(set_last_slot(2, CLUSTER_SETSLOT_MIGRATING, 1).error);
    cr_assert_not(set_last_slot(2, CLUSTER_SETSLOT_MIGRATING, 0).error);
    done();
    import_outside_first_map();
    cworld_kill(&w, 1);
    cworld_kill(&w, 4);
    cworld_run_for(&w, 2 * TIMEOUT);
    cr_assert_not(set_last_slot(2, CLUSTER_SETSLOT_MIGRATING, 0).error);
    done();
}

Test(ownership, a_first_map_does_not_undo_an_import)
{
    import_outside_first_map();
    (void)change_slot(2, CLUSTER_DELSLOTS, 0);
    cr_assert(change_slot(2, CLUSTER_ADDSLOTS, 0).pending);
    cworld_run_for(&w, 2 * TIMEOUT);
    settle();
    cr_assert_eq(cworld_owner(&w, 0, 16383), 1);
    done();
}

Test(ownership, a_replaced_master_gets_no_lease_from_the_voters_of_another_map)
{
    uint32_t number;
    found_again();
    cworld_side(&w, 0, 1); /* No other node has heard of its map. */
    cworld_run_for(&w, 6 * TIMEOUT);
    cr_assert_eq(cworld_owner(&w, 1, 0), 3);
    cworld_heal(&w);
    for (int ms = 0; ms < 4 * TIMEOUT; ms++, cworld_run_for(&w, 1))
        cr_assert_neq(cworld_write(&w, 0, 0, &number), CWORLD_OK);
    settle();
    done();
}

/* The others refuse the new map because of the election. */
Test(ownership, a_founder_stops_writing_if_it_is_replaced_outside_its_map)
{
    uint32_t number;
    found_again();
    cworld_freeze(&w, 0); /* This is too short to end its lease. */
    fail_over(3, CLUSTER_FAILOVER_FORCE);
    cworld_run_for(&w, 50);
    cworld_thaw(&w, 0);
    cworld_run_for(&w, 50);
    cr_assert_eq(cworld_write(&w, 3, 0, &number), CWORLD_OK);
    for (int ms = 0; ms < 2 * TIMEOUT; ms++, cworld_run_for(&w, 1))
        cr_assert_neq(cworld_write(&w, 0, 0, &number), CWORLD_OK);
    settle();
    done();
}

/* Node 2 saves the end of one map. The others replace it and found the next map while it is down. */
Test(ownership, a_replaced_master_without_a_map_gets_no_lease_from_nodes_that_have_one)
{
    uint32_t number;
    found(6, 3);
    cworld_set_support(&w, 4, false);
    cworld_run_for(&w, TIMEOUT);
    cworld_kill(&w, 2);
    cworld_run_for(&w, 2 * TIMEOUT);
    cworld_set_support(&w, 4, true);
    settle();
    cr_assert_eq(cworld_owner(&w, 1, 16383), 5);
    cworld_start(&w, 2);
    for (usec_t end = w.now + 100000; w.now < end; cworld_run(&w, w.now + 10))
        cr_assert_neq(cworld_write(&w, 2, 16383, &number), CWORLD_OK);
    settle();
    done();
}

Test(ownership, a_node_leaves_an_old_map_although_one_of_its_voters_is_dead)
{
    found(6, 3);
    cworld_kill(&w, 0);
    cworld_run_for(&w, 2 * TIMEOUT);
    cworld_set_support(&w, 4, false);
    cworld_run_for(&w, TIMEOUT);
    cworld_set_support(&w, 4, true);
    settle();
    cworld_kill(&w, 1);
    cworld_run_for(&w, TIMEOUT);
    cworld_start(&w, 0);
    settle();
    cr_assert_eq(cworld_owner(&w, 0, 0), 3);
    done();
}

Test(ownership, a_winner_that_is_loading_when_the_map_ends_gets_its_slots)
{
    found(6, 3);
    fail_over(3, CLUSTER_FAILOVER_FORCE);
    run_until_accepted(1);
    cworld_kill(&w, 3);
    cworld_start(&w, 3);
    w.nodes[3].m->loaded = false;
    cworld_set_support(&w, 4, false);
    cworld_run_for(&w, 4 * TIMEOUT);
    cworld_step(&w, 3, &(struct cluster_event){ .kind = CLUSTER_LOADED });
    cr_assert(cworld_run_until(&w, cworld_converged, 4 * TIMEOUT), "%s", cworld_disagreement(&w));
    cr_assert_eq(cworld_owner(&w, 1, 0), 3);
    done();
}

Test(ownership, a_winner_that_was_down_hears_of_its_election_from_nodes_that_have_left_the_map)
{
    found(6, 3);
    fail_over(3, CLUSTER_FAILOVER_FORCE);
    run_until_accepted(1);
    cworld_kill(&w, 3);
    for (usec_t end = w.now + 5000000; cluster_map_version(w.nodes[0].m) < 2; cworld_run(&w, w.now + 10))
        cr_assert_lt(w.now, end);
    cworld_kill(&w, 2); /* The remaining voter can commit neither a successor nor the end. */
    cworld_set_support(&w, 4, false);
    cr_assert_not(cworld_command(&w, 4, (struct cluster_command){ .kind = CLUSTER_RESET }).error);
    cworld_meet(&w, 4, 1);
    cworld_run_for(&w, 2 * TIMEOUT);
    cr_assert(!state_of(1)->live && !state_of(1)->map->ended);
    cworld_start(&w, 3);
    cworld_run_for(&w, 2 * TIMEOUT);
    cr_assert_not(cluster_is_replica(w.nodes[3].m));
    cr_assert_eq(cworld_owner(&w, 1, 0), 3);
    done();
}

static void end_map(void)
{
    found(6, 3);
    cworld_set_support(&w, 4, false);
    cworld_run_for(&w, TIMEOUT);
}

Test(ownership, a_promoted_member_that_is_told_to_follow_a_rival_follows_the_map)
{
    found(9, 3);
    for (int i = 0; i < 3; i++)
        cworld_kill(&w, i);
    fail_over(6, CLUSTER_FAILOVER_TAKEOVER);
    cworld_run(&w, w.now + 100000);
    w.nodes[3].repl.strong = (struct cluster_strong){ .on = true, .replica = true };
    cworld_step(&w, 3, &(struct cluster_event){ .kind = CLUSTER_REPL });
    w.nodes[3].repl.strong.replica = false;
    struct cluster_command follow = { CLUSTER_REPLICATE, bytes_of_str(cluster_myid(w.nodes[6].m)),
                                      .dataset_empty = true };
    cr_assert_not(cworld_command(&w, 3, follow).error);
    cr_assert_not(state_of(3)->strong.promoted);
    cr_assert_str_eq(w.nodes[3].m->me->master->name, ownership_line(w.nodes[3].m)->master);
}

Test(ownership, a_deposed_member_does_not_stand_against_a_sibling_that_can_serve)
{
    found(9, 3);
    for (int i = 0; i < 3; i++)
        cworld_kill(&w, i);
    fail_over(6, CLUSTER_FAILOVER_TAKEOVER);
    cworld_run_for(&w, 100);
    struct cluster *m = w.nodes[3].m;
    w.nodes[3].repl.strong = (struct cluster_strong){ .on = true, .replica = true };
    m->election.was_deposed = m->me->master->needs_successor = true;
    for (int serves = 1; serves >= 0; serves--) {
        node_find(m, cluster_myid(w.nodes[6].m))->serves_strongly = serves;
        cworld_step(&w, 3, &(struct cluster_event){ .kind = CLUSTER_REPL });
        cr_assert_eq(m->election.state, serves ? ELECTION_IDLE : ELECTION_WAITING);
    }
}

Test(ownership, a_named_node_that_strong_mode_cannot_promote_asks_for_a_successor_after_the_end)
{
    end_map();
    w.nodes[0].repl.strong = (struct cluster_strong){ .on = true, .replica = true };
    cworld_step(&w, 0, &(struct cluster_event){ .kind = CLUSTER_REPL });
    cr_assert(w.nodes[0].m->repl.strong.needs_successor);
    done();
}

Test(ownership, a_lagging_replica_does_not_claim_an_import_that_has_returned_to_its_source)
{
    end_map();
    establish_import(3, MIGRATION_FROM_MASTER);
    migration_event(3, MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " NODE_1 " EPOCH 2");
    cr_assert_eq(migration_running(w.nodes[3].m), 1);
    fail_over(3, CLUSTER_FAILOVER_TAKEOVER);
    cr_assert_eq(cworld_owner(&w, 3, 16383), 2);
    done();
}

/* The cluster bus can overtake the replication stream, which then opens slots that have already moved. */
static void expect_promotion_to_close_finished_moves(void)
{
    struct cluster *replica = w.nodes[3].m;
    struct cluster_node *peer = slot_owner(replica, 16383);
    move_set(&replica->migrating, 16383, peer);
    move_set(&replica->importing, 0, peer);
    move_set(&replica->migrating, 1, peer);
    move_set(&replica->importing, 16382, peer);
    fail_over(3, CLUSTER_FAILOVER_FORCE);
    cworld_run_for(&w, 1000);
    cr_assert_eq(cworld_owner(&w, 1, 0), 3);
    cr_assert_null(move_get(&replica->migrating, 16383));
    cr_assert_null(move_get(&replica->importing, 0));
    cr_assert(move_get(&replica->migrating, 1) && move_get(&replica->importing, 16382), "these moves are unfinished");
    done();
}

Test(ownership, a_new_master_closes_the_slots_that_have_already_moved)
{
    found(6, 3);
    expect_promotion_to_close_finished_moves();
}

Test(ownership, a_new_master_without_a_map_closes_the_slots_that_have_already_moved)
{
    end_map();
    expect_promotion_to_close_finished_moves();
}

/* ---- reports of slow saves ---- */

static void report_save(int i, msec_t took_ms)
{
    cworld_step(&w, i, &(struct cluster_event){ .kind = CLUSTER_SAVED, .saved = { true, took_ms } });
    cworld_run_for(&w, TIMEOUT);
}

Test(ownership, one_hang_of_a_disk_does_not_delay_a_later_failover)
{
    found(6, 3);
    report_save(0, 300000);
    cworld_freeze(&w, 0);
    cworld_run_for(&w, (msec_t)2 * TIMEOUT);
    cr_assert_eq(cworld_owner(&w, 1, 0), 3);
    done();
}

Test(ownership, a_master_does_not_wait_for_the_saves_of_a_failed_heir)
{
    found(6, 3);
    report_save(4, 3000);
    report_save(4, 3000);
    cr_assert_eq(save_times_own(w.nodes[4].m), 3000, "a disk that stays slow counts in full");
    fail_over(3, CLUSTER_FAILOVER_DEFAULT);
    cworld_freeze(&w, 3);
    cworld_run_for(&w, 100);
    cr_assert(cluster_hands_over(w.nodes[0].m));
    cworld_run_for(&w, MANUAL_FAILOVER_MS + TIMEOUT);
    cr_assert_eq(cworld_write(&w, 0, 0, &(uint32_t){ 0 }), CWORLD_OK);
    done();
}

/* ---- the saves of a move ---- */

static bool is_synced(int i)
{
    return bytes_eq(buf_bytes(&w.nodes[i].disk), buf_bytes(&w.nodes[i].durable));
}

static bool is_saving(int i)
{
    return w.nodes[i].busy_until > w.now;
}

static bool source_knows_move(struct cworld *world)
{
    char target[CLUSTER_NAME + 1];
    cworld_name(1, target);
    const struct cluster_node *owner = slot_owner(world->nodes[2].m, 16383);
    return owner && strcmp(owner->name, target) == 0;
}

static bool has_no_keys(const void *dataset, unsigned slot)
{
    (void)dataset;
    (void)slot;
    return false;
}

static void move_on_slow_disks(void)
{
    found(6, 3);
    cworld_run_for(&w, TIMEOUT);
    w.nodes[2].repl.has_keys = has_no_keys;
    run_import_job(1);
    w.save_us = 400000;
    cr_assert(cworld_run_until(&w, source_knows_move, 5000));
}

Test(ownership, both_ends_of_a_move_serve_the_held_clients_before_they_sync_the_map)
{
    move_on_slow_disks();
    cworld_run_for(&w, 10);
    cr_assert_not(is_saving(2));
    struct cluster_command finish = { CLUSTER_SETSLOT_NODE, bytes_of_str(cluster_myid(w.nodes[1].m)), .slot = 16383 };
    cr_assert_not(cworld_command(&w, 1, finish).error);
    cr_assert_not(is_saving(1));
    cworld_run_for(&w, 5000);
    for (int i = 1; i <= 2; i++)
        cr_assert(strstr(buf_cstr(&w.nodes[i].durable), buf_cstr(&w.nodes[i].m->ownership.text)));
    done();
}

Test(ownership, a_move_survives_a_power_failure_before_any_node_has_synced_the_map)
{
    move_on_slow_disks();
    cr_assert_not(is_synced(2));
    w.save_us = 0;
    for (int i = 0; i < w.n; i++) {
        cworld_kill(&w, i);
        cworld_lose_power(&w, i);
    }
    cworld_start(&w, 0);
    cworld_start(&w, 2);
    for (int ms = 0; ms < 2 * TIMEOUT; ms++, cworld_run_for(&w, 1))
        cr_assert_neq(cworld_write(&w, 2, 16383, &(uint32_t){ 0 }), CWORLD_OK);
    cr_assert(source_knows_move(&w));
    done();
}

Test(ownership, a_replica_syncs_an_importing_slot_only_once)
{
    found(6, 3);
    w.save_us = 1000;
    struct cluster_command open = { CLUSTER_SETSLOT_IMPORTING, bytes_of_str(cluster_myid(w.nodes[2].m)), .slot = 16383,
                                    .from_master = true };
    for (int i = 0; i < 2; i++, cworld_run_for(&w, 10)) {
        cr_assert_not(cworld_command(&w, 4, open).error);
        cr_assert_eq(is_saving(4), i == 0);
    }
    done();
}

Test(ownership, a_voter_with_a_long_file_does_not_save_each_map_at_once)
{
    found(3, 3);
    for (int slot = 1000; slot < 2000; slot += 2)
        cr_assert_not(change_slot(0, CLUSTER_DELSLOTS, slot).error);
    cworld_run_for(&w, 1000);
    cr_assert_not(change_slot(0, CLUSTER_ADDSLOTS, 1000).error);
    cworld_run_for(&w, 50);
    const char *map = buf_cstr(&w.nodes[1].m->ownership.text);
    cr_assert(slot_owner(w.nodes[1].m, 1000));
    cr_assert_null(strstr(buf_cstr(&w.nodes[1].disk), map));
    cworld_run_for(&w, 1000);
    cr_assert(strstr(buf_cstr(&w.nodes[1].disk), map));
    done();
}
