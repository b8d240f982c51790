/* Atomic slot migration, one machine at a time: the messages, their order, and what the simulator does not reach. */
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

Test(migration, a_grant_survives_a_restart_until_an_operator_decides)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    const char *conf = memory_of().p, *migrations = migration_file();
    cr_assert_null(strstr(conf, "migration"));
    end();
    begin_with_migrations(conf, migrations);
    struct cluster_config config = test_config();
    config.require_full_coverage = false;
    step((struct cluster_event){ .kind = CLUSTER_CONFIGURED, .config = &config });
    connect_to(B);
    connect_to(D);
    struct cluster_command take = { .kind = CLUSTER_SETSLOT_NODE, .slot = 6, .name = BYTES(A) };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = take });
    cr_assert(bytes_eq(acts.reply.text, BYTES("ERR Slot export in progress.")));
    pass(10000, "bd");
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_DOWN);
    cr_assert_eq(route(7, true), CLUSTER_ROUTE_SERVE);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = take });
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_SERVE);
}

Test(migration, the_target_serves_only_after_its_claim_is_saved)
{
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 9");
    cr_assert_str_eq(said(), "replicas: FINISH STATE SUCCESS NAME " JOB " EPOCH 9;");
    cr_assert_eq(route(16000, true), CLUSTER_ROUTE_MOVED);
    give(MIGRATION_SYNCED, "");
    cr_assert(find_action(CLUSTER_SAVE)->save.durable);
    struct frame claim;
    cr_assert_neq(place_of_send(link_to(B), WIRE_PONG, &claim), SIZE_MAX);
    cr_assert_eq(claim.config_epoch, 10);
    saved(false);
    cr_assert_eq(route(16000, false), CLUSTER_ROUTE_HOLD);
    tick_after(100);
    saved(true);
    cr_assert_str_eq(said(), "link: FINISH STATE SUCCESS NAME " JOB ";");
    cr_assert(cluster_serves(cluster_served(m), 16001));
    cr_assert_not(cluster_serves(migration_hidden(m), 16001));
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

/* Redis 7.0 keeps the source as the owner if the source took a new epoch before the claim arrived. */
Test(migration, an_update_that_names_the_source_makes_the_target_take_a_higher_epoch)
{
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    give(MIGRATION_SYNCED, "");
    saved(true);
    struct frame source = frame_of(C, WIRE_PONG), update = frame_of(B, WIRE_UPDATE);
    source.current_epoch = source.config_epoch = 7;
    source.slots = slots(2, 10922, 15999);
    receive(link_to(C), &source);
    update.update.name = C;
    update.update.epoch = 7;
    update.update.slots = slots(3, 10922, 16383);
    receive(link_to(B), &update);
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert_eq(me.config_epoch, 8);
    cr_assert_eq(cluster_owner(m, 16000), cluster_myself(m));
}

/* Its replica may have replaced it meanwhile, and may have returned the slots to the source. */
Test(migration, a_target_that_may_be_cut_off_takes_no_higher_epoch)
{
    struct cluster_node_view before, after;
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    give(MIGRATION_SYNCED, "");
    saved(true);
    cluster_view(m, cluster_myself(m), &before);
    for (int i = 0; i < 2; i++) {
        link_event(CLUSTER_LINK_DOWN, link_to(i ? C : B), CLUSTER_DOWN_RESET);
        link_event(CLUSTER_LINK_DOWN, link_to(i ? C : B), CLUSTER_DOWN_REFUSED);
    }
    struct frame update = frame_of(B, WIRE_UPDATE);
    update.update.name = C;
    update.update.epoch = 7;
    update.update.slots = slots(3, 10922, 16383);
    receive(accepted(), &update);
    cluster_view(m, cluster_myself(m), &after);
    cr_assert_eq(after.config_epoch, before.config_epoch);
}

Test(migration, a_restarted_source_imports_nothing_until_it_knows_the_outcome)
{
    end();
    begin_with_migrations(THREE_MASTERS, A " migration eo," NOBODY_KNOWN "," C ",,5-6 epoch 1\n");
    connect_to(B);
    connect_to(D);
    pass(10000, "bd");
    cr_assert_str_eq(give(MIGRATION_REQUEST, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 6000 6000"),
                     "ERR Target node does not know the outcome of an earlier export yet");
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

/* ---- a silent replica ---- */

/* Time passes, B and D answer as usual, and C answers that it has granted slots 16000 and above. */
static void pass_with_grant(msec_t ms)
{
    for (msec_t until = now + ms; now < until;) {
        pass(20, "bd");
        struct frame f = frame_of(C, WIRE_PONG);
        f.slots = slots(2, 10922, 15999);
        receive(link_to(C), &f);
    }
}

Test(migration, without_strong_mode_a_target_does_not_wait_for_a_silent_replica)
{
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    pass_with_grant(1500);
    cr_assert_eq(cluster_owner(m, 16000), cluster_myself(m));
}
