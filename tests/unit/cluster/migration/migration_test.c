/* Atomic slot migration, one machine at a time: the messages, their order, and what the simulator does not reach. */
#include "cluster/migration/migration_job.h"
#include "tests/unit/cluster/migration/migration_harness.h"

static void setup(void)
{
    serving(THREE_MASTERS);
}

TestSuite(migration, .init = setup, .fini = end);

Test(migration, bad_arguments_start_nothing)
{
    static const char *const cases[][2] = {
        { "NODE " C, "ERR syntax error" },
        { "SLOTSRANGE 1", "ERR No end slot for final slot range" },
        { "SLOTSRANGE 1 16384 NODE " C, "ERR Invalid or out of range slot" },
        { "SLOTSRANGE 1 0 NODE " C, "ERR Start slot number 1 is greater than end slot number 0." },
        { "SLOTSRANGE 5460 5461 NODE " C, "ERR Requested slots span multiple shards" },
        { "SLOTSRANGE 0 5 3 6 NODE " C, "ERR Slot range 3-6 overlaps with previous range 0-5." },
        { "SLOTSRANGE NODE " C, "ERR No slot ranges specified" },
        { "SLOTSRANGE 6000 6000 NODE " C, "ERR Slots are not served by this node." },
        { "SLOTSRANGE 0 5 NODE " C " SLOTSRANGE 5 5 NODE " B, "ERR Slot ranges in migrations overlap" },
        { "SLOTSRANGE 0 5 NODE " C " SLOTSRANGE 6 6 NODE x", "ERR Invalid node name: x" },
        { "SLOTSRANGE 0 5 NODE " NOBODY_KNOWN, "ERR Unknown node name: " NOBODY_KNOWN },
        { "SLOTSRANGE 0 5 NODE " A, "ERR Target node can not be this node." },
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        cr_assert_str_eq(give(MIGRATION_START, cases[i][0]), cases[i][1]);
    cr_assert_str_eq(give(MIGRATION_REQUEST, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 16000 16000"),
                     "ERR Target node does not agree about current slot ownership");
    cr_assert_str_eq(give(MIGRATION_REQUEST, "ESTABLISH SOURCE " C " SLOTSRANGE 16000 16000"), "ERR syntax error");
    cr_assert_str_eq(give(MIGRATION_CANCEL, ""), "ERR No migrations ongoing");
    cr_assert_eq(migration_count(m), 0);
}

Test(migration, only_the_moving_slots_are_held)
{
    export_until_paused(true);
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_HOLD);
    cr_assert_eq(route(5, false), CLUSTER_ROUTE_SERVE);
    cr_assert(cluster_serves(cluster_served(m), 7));
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    cr_assert_str_eq(said(), "link: FAILOVER-GRANTED EPOCH 1;");
    cr_assert_eq(route(5, false), CLUSTER_ROUTE_HOLD);
    char finish[128];
    snprintf(finish, sizeof finish, "FINISH STATE SUCCESS NAME %s", job().name);
    give(MIGRATION_MESSAGE, finish);
    cr_assert(cluster_serves(find_action(CLUSTER_DROP_SLOT_KEYS)->drop.slots, 6));
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
    cr_assert_eq(cluster_owner(m, 5), node_of(C));
}

Test(migration, a_pause_ends_if_the_target_stops_before_the_grant)
{
    export_until_paused(true);
    pass(3100, "bcd");
    cr_assert_str_eq(job().message, "Unpaused before failover completed");
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_SERVE);
}

Test(migration, a_valkey_target_gets_plain_messages_and_time_to_claim)
{
    export_until_paused(false);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    cr_assert_str_eq(said(), "link: FAILOVER-GRANTED;");
    give(MIGRATION_FAILED, "");
    pass(1900, "bcd");
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_HOLD);
    pass(600, "bcd");
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_SERVE);
}

Test(migration, a_grant_to_a_silent_target_holds_until_an_operator_decides)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    give(MIGRATION_FAILED, "");
    setslot(CLUSTER_SETSLOT_NODE, 6, A);
    cr_assert(bytes_eq(acts.reply.text, BYTES("ERR Slot export in progress.")));
    pass(10000, "bd");
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_DOWN);
    cr_assert_eq(route(7, true), CLUSTER_ROUTE_SERVE);
    setslot(CLUSTER_SETSLOT_NODE, 6, A);
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_SERVE);
    cr_assert_not(cluster_serves(deleted_slots, 5));
}

Test(migration, the_claim_of_the_target_counts_even_if_the_source_has_a_higher_epoch_by_now)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    give(MIGRATION_FAILED, "");
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    pass(1200, "bd");
    hear(claim_of(C, 3, 5, 6));
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
    cr_assert(cluster_serves(deleted_slots, 5));
}

/* The others have committed the move and ended the map without this node, which ignored their claims until it left. */
/* C has replaced D, which has not heard of that and still claims these slots. */
static void hear_former_master_of_target(int first, int last)
{
    struct cluster_node *former = node_find(m, D);
    node_set_master(m, former, NULL);
    node_set_shard(m, former, node_of(C)->shard);
    hear(claim_of(D, 2, first, last));
}

Test(migration, the_answer_of_a_former_master_of_the_target_does_not_withdraw_a_grant)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    struct frame fail = frame_of(B, WIRE_FAIL);
    fail.fail.name = C;
    for (int i = 0; i < 300; i++) {
        pass(20, "b");
        hear(fail);
        hear_former_master_of_target(10922, 16383);
    }
    cr_assert(flags_of(C) & CLUSTER_NODE_FAIL);
    cr_assert_eq(job().state, MIGRATION_STATE_GRANTED, "the target may have claimed the slots and accepted writes");
}

Test(migration, the_outdated_claim_of_a_former_master_of_the_target_does_not_end_a_grant)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    m->me->config_epoch = m->current_epoch = 4; /* This node has imported the slots from that shard. */
    for (int i = 0; i < 100; i++) {
        pass(20, "b");
        hear_former_master_of_target(5, 6);
    }
    cr_assert_eq(job().state, MIGRATION_STATE_GRANTED);
    cr_assert_not(cluster_serves(deleted_slots, 5));
}

/* The target once owned slot 5, and a power failure has restored its nodes.conf of that time. */
Test(migration, the_outdated_claim_of_a_restarted_target_does_not_end_a_grant)
{
    m->me->config_epoch = m->current_epoch = 4;
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    give(MIGRATION_FAILED, "");
    for (int i = 0; i < 150; i++) {
        pass(20, "bd");
        hear(claim_of(C, 3, 5, 5));
    }
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_SERVE);
    cr_assert_eq(route(6, true), CLUSTER_ROUTE_SERVE);
    cr_assert_eq(deleted_slots[0], 0);
}

Test(migration, a_new_claim_of_the_target_counts_even_if_some_slots_have_moved_on)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    give(MIGRATION_FAILED, "");
    pass(1200, "bd");
    hear(claim_of(C, 4, 5, 5));
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
}

Test(migration, a_claim_of_all_slots_counts_even_if_a_valkey_target_has_missed_the_epoch_of_the_source)
{
    m->me->config_epoch = m->current_epoch = 5;
    export_until_paused(false);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    pass(1200, "bd");
    hear(claim_of(C, 4, 5, 6));
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
}

Test(migration, a_grant_holds_while_another_master_could_commit_it_in_a_map)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    node_find(m, B)->ownership.support = WIRE_MAP_LIVE;
    pass(3000, "bcd");
    cr_assert_eq(job().state, MIGRATION_STATE_GRANTED);
    node_find(m, B)->ownership.support = 0;
    pass(100, "bcd");
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
}

Test(migration, answers_from_before_the_source_left_its_map_do_not_withdraw_a_grant)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    job_of_slot(m, 5)->term = 7;
    m->ownership.map = map_apply(NULL, BYTES("9,1,0;" A "," A ",7,1,0,0,0-5460"));
    pass(3000, "bcd");
    node_find(m, B)->proved_at = node_find(m, C)->proved_at = now;
    handoff_leave(m);
    tick_after(1);
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_HOLD);
    hear(claim_of(C, 4, 5, 6));
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
}

Test(migration, the_target_serves_only_after_its_claim_is_saved)
{
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 9");
    cr_assert(find_action(CLUSTER_SAVE)->save.durable);
    struct frame claim;
    cr_assert_neq(place_of_send(link_to(B), WIRE_PONG, &claim), SIZE_MAX);
    cr_assert_eq(claim.config_epoch, 10);
    saved(false);
    cr_assert_eq(route(16000, false), CLUSTER_ROUTE_HOLD);
    tick_after(100);
    saved(true);
    cr_assert_str_eq(said(), "replicas: FINISH STATE SUCCESS NAME " JOB " EPOCH 10;"
                             "link: FINISH STATE SUCCESS NAME " JOB ";");
    cr_assert(cluster_serves(cluster_served(m), 16001));
    cr_assert_not(cluster_serves(migration_hidden(m), 16001));
}

/* The master is in strong mode, and its replication stream has the line that the members need. */
static void tick_in_strong_mode(bool committed, bool leased)
{
    static char line[256];
    repl.strong.on = repl.strong.has_committed = true;
    repl.strong.committed = committed;
    repl.leased = leased;
    repl.incarnation = 7;
    tick_after(1);
    const struct cluster_action *a = find_action(CLUSTER_TELL_MEMBERS);
    if (!a)
        return;
    snprintf(line, sizeof line, "%.*s", (int)a->map_line.n, a->map_line.p);
    repl.map_line = bytes_of_str(line);
    tick_after(1);
}

Test(migration, a_strong_source_hands_over_only_with_a_committed_membership_and_a_lease)
{
    cr_assert_str_eq(give(MIGRATION_START, "SLOTSRANGE 5 6 NODE " C " ALLOWWEAKER"), "OK");
    give(MIGRATION_CONNECTED, "");
    give(MIGRATION_REPLY, "+OK");
    give(MIGRATION_MESSAGE, "CAPA ouro");
    give(MIGRATION_COPIED, "");
    give(MIGRATION_MESSAGE, "REQUEST-PAUSE");
    tick_in_strong_mode(false, true);
    give(MIGRATION_SYNCED, "");
    cr_assert_null(action_of(MIGRATION_DRAIN), "the membership is not committed");
    tick_in_strong_mode(true, false);
    cr_assert_null(action_of(MIGRATION_DRAIN), "the master has no lease");
    tick_in_strong_mode(true, true);
    cr_assert_not_null(action_of(MIGRATION_DRAIN));
}

Test(migration, a_replica_that_comes_online_learns_of_a_running_job)
{
    import_until_requested(true);
    give(MIGRATION_REPLICA_ONLINE, "");
    cr_assert_not_null(strstr(said(), "replicas: ESTABLISH"), "%s", said());
}

Test(migration, outdated_keys_in_the_slots_of_a_job_are_deleted_when_it_ends)
{
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 9");
    memset(deleted_slots, 0, sizeof deleted_slots);
    hear(claim_of(C, 11, 16001, 16383));
    cr_assert_eq(cluster_owner(m, 16001), node_of(C));
    saved(true);
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
    cr_assert(cluster_serves(deleted_slots, 16001));
    cr_assert_not(cluster_serves(deleted_slots, 16000));
}

Test(migration, a_late_grant_of_a_valkey_source_is_not_claimed)
{
    import_until_requested(false);
    pass(1600, "bcd");
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED");
    cr_assert(cluster_serves(find_action(CLUSTER_DROP_SLOT_KEYS)->drop.slots, 16000));
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    cr_assert_eq(cluster_owner(m, 16000), node_of(C));
}

Test(migration, a_message_out_of_order_fails_the_job)
{
    give(MIGRATION_REQUEST, "ESTABLISH SOURCE " C " NAME " JOB " SLOTSRANGE 16000 16000");
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED");
    cr_assert_not_null(action_of(MIGRATION_CLOSE));
    cr_assert_str_eq(job().message, "Unexpected state machine transition");
    cr_assert_eq(cluster_owner(m, 16000), node_of(C));
}

Test(migration, a_promoted_node_takes_no_job_while_it_is_loading)
{
    repl.follows = true;
    cr_assert_not_null(strstr(give(MIGRATION_START, "SLOTSRANGE 5 6 NODE " C), "still loading"));
    cr_assert_not_null(
        strstr(give(MIGRATION_REQUEST, "ESTABLISH SOURCE " C " NAME " JOB " SLOTSRANGE 16000 16000"), "still loading"));
    cr_assert_eq(migration_count(m), 0);
}

Test(migration, a_malformed_record_keeps_the_node_from_starting)
{
    static const char *const values[] = { "e", "e," JOB "," C ",,5-4", "x," JOB "," C ",,5-5",
                                          "e," JOB "," C ",,1-2,2-3", "e," JOB "," C ",,1-16384" };
    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++) {
        char conf[1024];
        const char *error;
        struct cluster_config config = test_config();
        struct cluster *other = cluster_new(&config, 1);
        snprintf(conf, sizeof conf, THREE_MASTERS "vars migration %s\n", values[i]);
        cr_assert_not(cluster_load(other, bytes_of_str(conf), now, now, &error), "%s", values[i]);
        cluster_free(other);
    }
}
