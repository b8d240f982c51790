/* The slots of a shard in strong mode: its committed record decides what it owns, and epochs do not. */
#include "tests/unit/cluster/migration/migration_harness.h"

#define IN_SHARD ",,shard-id=" A
#define OTHER_SHARDS                                                                 \
    B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"                  \
    C " 127.0.0.1:7002@17002,,shard-id=" C " master - 0 0 3 connected 10922-16383\n" \
    "vars currentEpoch 3 lastVoteEpoch 0\n"
#define AS_MASTER                                                                  \
    A " 127.0.0.1:7000@17000" IN_SHARD " myself,master - 0 0 1 connected 0-5460\n" \
    D " 127.0.0.1:7003@17003" IN_SHARD " slave " A " 0 0 1 connected\n" OTHER_SHARDS
#define AS_REPLICA                                                             \
    A " 127.0.0.1:7000@17000" IN_SHARD " myself,slave " D " 0 0 1 connected\n" \
    D " 127.0.0.1:7003@17003" IN_SHARD " master - 0 0 1 connected 0-5460\n" OTHER_SHARDS
#define SLOTS "shard," A ";slots,"

enum { UNSETTLED = 0, SETTLED = WIRE_SETTLED };

static uint8_t dropped[WIRE_SLOTS];
static char proposed[512], recorded[512];

TestSuite(record, .fini = end);

static void note_actions(void)
{
    for (size_t i = 0; i < acts.n; i++) {
        const struct cluster_action *a = &acts.v[i];
        for (size_t k = 0; a->kind == CLUSTER_DROP_SLOT_KEYS && k < WIRE_SLOTS; k++)
            dropped[k] |= a->drop.slots[k];
        if (a->kind == CLUSTER_RECORD_SLOTS)
            snprintf(proposed, sizeof proposed, "%.*s", (int)a->record.n, a->record.p);
    }
}

static void has_record(const char *text)
{
    snprintf(recorded, sizeof recorded, "%s", text);
    repl.record = bytes_of_str(recorded);
    repl.record_version++;
    tick_after(1);
    note_actions();
}

static void commit(void)
{
    note_actions();
    repl.strong.committed = repl.strong.has_committed = repl.leased = true;
    has_record(proposed[0] ? proposed : SLOTS "0-5460");
}

static void answer(struct frame f, char standing)
{
    char ext[16], flags[8] = { standing };
    f.ext = bytes_of(ext, wire_ext_put(ext, &(struct wire_ext){ WIRE_EXT_STANDING, bytes_of(flags, sizeof flags) }));
    f.extensions = 1;
    f.mflags[0] |= WIRE_EXT_DATA;
    if (link_to(f.sender))
        receive(link_to(f.sender), &f);
    note_actions();
}

/* All nodes answer for two seconds. C claims these slots instead of its own. */
static void c_claims(int first, int last, uint64_t epoch, char standing)
{
    for (msec_t until = now + 2000; now < until;) {
        tick_after(20);
        note_actions();
        answer(frame_of(B, WIRE_PONG), SETTLED);
        struct frame f = frame_of(C, WIRE_PONG);
        f.slots = slots(2, first, last);
        f.current_epoch = f.config_epoch = epoch;
        answer(f, standing);
        f = frame_of(D, WIRE_PONG);
        f.master = A;
        f.config_epoch = 1;
        answer(f, UNSETTLED);
    }
}

static void begin_as(const char *conf)
{
    begin(conf);
    repl.strong.on = true;
    repl.strong.replica = repl.follows = cluster_is_replica(m);
    repl.incarnation = 7;
    has_record(SLOTS "0-5460");
    connect_to(B);
    connect_to(C);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
}

static void begin_as_master(void)
{
    begin_as(AS_MASTER);
    commit();
    c_claims(10922, 16383, 3, SETTLED);
}

static void promote(void)
{
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER } });
    repl.strong.replica = repl.follows = false;
    tick_after(1);
    note_actions();
}

static void promote_with(const char *record)
{
    begin_as(AS_REPLICA);
    has_record(record);
    snprintf(proposed, sizeof proposed, "%s", record);
    promote();
}

static bool owns(unsigned slot)
{
    return cluster_owner(m, slot) == cluster_myself(m);
}

static uint64_t own_epoch(void)
{
    struct cluster_node_view v;
    cluster_view(m, cluster_myself(m), &v);
    return v.config_epoch;
}

Test(record, the_owner_outbids_the_claim_of_a_master_that_has_not_committed_it)
{
    begin_as_master();
    c_claims(0, 99, 9, UNSETTLED);
    cr_assert(owns(5));
    cr_assert_gt(own_epoch(), 9);
    cr_assert_not(cluster_serves(dropped, 5));
}

Test(record, if_two_shards_have_committed_a_slot_the_loser_keeps_its_keys)
{
    begin_as_master();
    c_claims(0, 99, 9, SETTLED);
    cr_assert_eq(cluster_owner(m, 5), node_of(C));
    commit();
    c_claims(0, 99, 9, SETTLED);
    cr_assert_not(cluster_serves(dropped, 5));
}

Test(record, a_master_follows_a_sibling_that_takes_any_slot_and_keeps_all_keys)
{
    begin_as_master();
    struct frame f = frame_of(D, WIRE_PONG);
    f.master = NULL;
    f.flags = CLUSTER_NODE_MASTER | CLUSTER_NODE_MYSELF;
    f.slots = slots(3, 0, 99);
    f.current_epoch = f.config_epoch = 9;
    answer(f, UNSETTLED);
    cr_assert(cluster_is_replica(m));
    cr_assert_not(cluster_serves(dropped, 5));
    cr_assert_str_empty(proposed);
}

Test(record, a_target_claims_slots_only_after_its_shard_has_committed_them)
{
    begin_as_master();
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    note_actions();
    cr_assert_not_null(strstr(proposed, SLOTS "0-5460,16000-16001;receipt," JOB ","), "%s", proposed);
    give(MIGRATION_SYNCED, "");
    c_claims(10922, 15999, 3, SETTLED);
    cr_assert_not(owns(16000));
    commit();
    cr_assert(owns(16000));
}

Test(record, a_source_hands_over_only_writes_that_its_shard_has_committed)
{
    begin_as_master();
    give(MIGRATION_START, "SLOTSRANGE 5 6 NODE " C " ALLOWWEAKER");
    give(MIGRATION_CONNECTED, "");
    give(MIGRATION_REPLY, "+OK");
    give(MIGRATION_MESSAGE, "CAPA ouro");
    give(MIGRATION_COPIED, "");
    give(MIGRATION_MESSAGE, "REQUEST-PAUSE");
    commit();
    give(MIGRATION_SYNCED, "");
    saved(true);
    give(MIGRATION_DRAINED, "ended-ids");
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_HOLD);
    cr_assert_str_empty(said());
    give(MIGRATION_SYNCED, "");
    cr_assert_str_eq(said(), "link: CAPA ouro-tx ended-ids;link: PAUSED;");
}

Test(record, a_replaced_target_drops_its_decision_once_the_source_has_resumed)
{
    begin_as_master();
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    c_claims(10922, 15999, 3, SETTLED);
    tick_after(1100); /* The silence causes a PING. */
    c_claims(10922, 15999, 3, SETTLED);
    cr_assert(migration_running(m));
    c_claims(10922, 16383, 4, SETTLED);
    commit(); /* by REPLICATION FORCE */
    cr_assert_not(migration_running(m) || owns(16000));
}

/* C wins slots 0-99 from this node, and then stops claiming them. */
static void lose_conflict(void)
{
    begin_as_master();
    c_claims(0, 99, 9, SETTLED);
    commit();
    c_claims(10922, 16383, 9, SETTLED);
}

static void b_claims_lost_slots(char standing)
{
    struct frame f = frame_of(B, WIRE_PONG);
    f.slots = slots(1, 0, 99);
    f.current_epoch = f.config_epoch = 12;
    answer(f, standing);
}

Test(record, the_loser_of_a_conflict_follows_the_slot_to_its_next_owner)
{
    lose_conflict();
    b_claims_lost_slots(SETTLED);
    cr_assert_eq(cluster_owner(m, 5), node_of(B));
    cr_assert_eq(cluster_importing_from(m, 5), node_of(B));
}

Test(record, the_loser_of_a_conflict_follows_a_slot_that_moved_while_it_was_loading)
{
    lose_conflict();
    repl.strong.on = false;
    repl.strong.starting = true;
    b_claims_lost_slots(SETTLED);
    repl.strong.on = true;
    repl.strong.starting = false;
    b_claims_lost_slots(SETTLED);
    cr_assert_eq(cluster_owner(m, 5), node_of(B));
}

Test(record, the_loser_of_a_conflict_follows_the_slot_once_its_next_owner_is_settled)
{
    lose_conflict();
    b_claims_lost_slots(UNSETTLED);
    cr_assert_eq(cluster_owner(m, 5), node_of(C));
    b_claims_lost_slots(SETTLED);
    cr_assert_eq(cluster_owner(m, 5), node_of(B));
}

Test(record, the_loser_of_a_conflict_follows_the_slot_after_the_winner_has_become_a_replica)
{
    begin_as_master();
    c_claims(0, 99, 9, SETTLED);
    struct frame f = frame_of(C, WIRE_PONG);
    f.master = D;
    answer(f, UNSETTLED);
    cr_assert_null(cluster_owner(m, 5));
    b_claims_lost_slots(SETTLED);
    cr_assert_eq(cluster_owner(m, 5), node_of(B));
}

Test(record, a_target_gives_up_if_a_valkey_source_would_resume_before_the_commit)
{
    begin_as_master();
    import_until_requested(false);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED");
    c_claims(10922, 16383, 3, UNSETTLED);
    cr_assert_not(migration_running(m) || owns(16000));
    cr_assert_str_eq(proposed, SLOTS "0-5460");
}

Test(record, a_successor_takes_the_slots_of_the_record_and_deletes_nothing_before_it_has_committed)
{
    promote_with(SLOTS "100-5460,16000-16001");
    cr_assert(owns(100) && owns(16000));
    cr_assert_not(owns(5));
    c_claims(0, 99, 3, SETTLED);
    cr_assert_not(cluster_serves(dropped, 5));
    commit();
    cr_assert(cluster_serves(dropped, 5));
    cr_assert_not(cluster_serves(dropped, 16000));
}

/* The old master may have claimed the slot, and other shards would keep it assigned to that dead node. */
Test(record, a_successor_completes_a_setslot_node_whose_record_has_not_arrived)
{
    struct cluster_command setslot = { CLUSTER_SETSLOT_IMPORTING, .slot = 16000, .name = BYTES(C),
                                       .from_master = true };
    begin_as(AS_REPLICA);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = setslot });
    has_record(SLOTS "0-5460;importing," C ",16000-16000");
    setslot.kind = CLUSTER_SETSLOT_NODE;
    setslot.name = BYTES(D);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = setslot });
    promote();
    cr_assert(owns(16000));
    cr_assert_null(cluster_importing_from(m, 16000));
}

Test(record, a_member_that_knows_no_owner_of_any_slot_counts_the_vote_of_its_master)
{
    begin(A " 127.0.0.1:7000@17000" IN_SHARD " myself,slave " D " 0 0 1 connected\n"
          D " 127.0.0.1:7003@17003" IN_SHARD " master - 0 0 1 connected\nvars currentEpoch 3 lastVoteEpoch 0\n");
    repl.strong.on = repl.strong.replica = repl.follows = true;
    repl.incarnation = 7;
    has_record(SLOTS "0-16383");
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_FORCE } });
    struct frame request;
    cr_assert_neq(place_of_send(link_to(D), WIRE_AUTH_REQUEST, &request), SIZE_MAX);
    struct frame vote = frame_of(D, WIRE_AUTH_ACK);
    vote.master = NULL;
    vote.current_epoch = request.current_epoch;
    receive(link_to(D), &vote);
    cr_assert_not_null(find_action(CLUSTER_PROMOTE));
}

Test(record, a_member_that_knows_no_owner_of_any_slot_counts_the_vote_of_another_shard)
{
    begin(A " 127.0.0.1:7000@17000" IN_SHARD " myself,slave " D " 0 0 1 connected\n"
          D " 127.0.0.1:7003@17003" IN_SHARD " master - 0 0 1 connected\n"
          B " 127.0.0.1:7001@17001 master - 0 0 2 connected\nvars currentEpoch 3 lastVoteEpoch 0\n");
    repl.strong.on = repl.strong.replica = repl.follows = true;
    repl.incarnation = 7;
    has_record("shard," A ";slots");
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_FORCE } });
    struct frame vote = frame_of(B, WIRE_AUTH_ACK);
    vote.current_epoch = 4;
    receive(link_to(B), &vote);
    cr_assert_not_null(find_action(CLUSTER_PROMOTE));
}

Test(record, a_member_takes_over_if_it_and_its_master_are_replicas_and_no_slot_has_an_owner)
{
    begin(A " 127.0.0.1:7000@17000" IN_SHARD " myself,slave " D " 0 0 1 connected\n"
          D " 127.0.0.1:7003@17003" IN_SHARD " slave " A " 0 0 1 connected\nvars currentEpoch 3 lastVoteEpoch 0\n");
    repl.strong.on = repl.strong.replica = repl.follows = true;
    repl.incarnation = 7;
    has_record(SLOTS "0-16383");
    for (int i = 0; i < 600 && !find_action(CLUSTER_PROMOTE); i++)
        tick_after(100);
    cr_assert_not_null(find_action(CLUSTER_PROMOTE));
}

/* With the ID of the other shard and a newer epoch, it would count as the successor of that shard's master. */
Test(record, a_member_without_slots_keeps_its_shard_if_its_master_leaves_during_the_promotion)
{
    begin_as(AS_REPLICA);
    has_record("shard," A ";slots");
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER } });
    repl.strong.candidate = true;
    struct frame f = frame_of(D, WIRE_PONG);
    f.master = C;
    answer(f, UNSETTLED);
    repl.strong.replica = repl.follows = repl.strong.candidate = false;
    tick_after(1);
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert_not(cluster_is_replica(m));
    cr_assert_str_eq(me.shard, A);
}

Test(record, a_forced_member_keeps_its_shard_if_its_master_has_left)
{
    begin_as(AS_REPLICA);
    struct frame f = frame_of(D, WIRE_PONG);
    f.master = C;
    answer(f, UNSETTLED);
    repl.strong.replica = repl.follows = false;
    repl.incarnation++;
    has_record("");
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert_not(cluster_is_replica(m));
    cr_assert_str_eq(me.shard, A);
}

/* Its replica takes over at once, so two dropped members would otherwise never hear of the shard's real master. */
Test(record, a_master_that_stops_serving_asks_the_other_masters_of_its_shard)
{
    begin_as(A " 127.0.0.1:7000@17000" IN_SHARD " myself,master - 0 0 1 connected\n"
             D " 127.0.0.1:7003@17003" IN_SHARD " master - 0 0 0 connected\n" OTHER_SHARDS);
    struct frame f = frame_of(D, WIRE_PONG), ping;
    f.master = NULL;
    f.slots = slots(0, 1, 0);
    f.config_epoch = 0;
    has_record("shard," A ";slots");
    answer(f, SETTLED);
    repl.strong.refuses = true;
    tick_after(1);
    cr_assert_neq(place_of_send(link_to(D), WIRE_PING, &ping), SIZE_MAX);
    answer(f, SETTLED);
    cr_assert(cluster_is_replica(m));
}

Test(record, a_founding_master_without_slots_follows_a_settled_master_of_its_shard)
{
    begin(A " 127.0.0.1:7000@17000" IN_SHARD " myself,master - 0 0 1 connected\n"
          D " 127.0.0.1:7003@17003" IN_SHARD " master - 0 0 0 connected\n" OTHER_SHARDS);
    repl.strong.on = true;
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame f = frame_of(D, WIRE_PONG);
    f.master = NULL;
    f.slots = slots(0, 1, 0);
    f.config_epoch = 0;
    answer(f, UNSETTLED);
    cr_assert_not(cluster_is_replica(m));
    answer(f, SETTLED);
    cr_assert(cluster_is_replica(m));
}

#define EXPORTING SLOTS "0-5460;job,eo," JOB "," C "," C ",5-6"

Test(record, a_successor_resumes_an_export_only_on_the_word_of_a_settled_target)
{
    promote_with(EXPORTING);
    commit();
    c_claims(10922, 16383, 3, UNSETTLED);
    cr_assert_eq(route(5, false), CLUSTER_ROUTE_HOLD);
    c_claims(10922, 16383, 3, SETTLED);
    cr_assert_eq(route(5, false), CLUSTER_ROUTE_SERVE);
    cr_assert_str_eq(proposed, SLOTS "0-5460");
}

/* The target has committed the import without its former member B, which was then promoted with `strong no`. */
Test(record, a_source_does_not_resume_on_the_word_of_a_master_outside_strong_mode)
{
    begin_as(A " 127.0.0.1:7000@17000" IN_SHARD " myself,master - 0 0 1 connected 0-5460\n"
             B " 127.0.0.1:7001@17001,,shard-id=" C " slave " C " 0 0 3 connected\n"
             C " 127.0.0.1:7002@17002,,shard-id=" C " master - 0 0 3 connected 10922-16383\n"
             D " 127.0.0.1:7003@17003 master - 0 0 2 connected 5461-10921\nvars currentEpoch 3 lastVoteEpoch 0\n");
    answer(frame_of(C, WIRE_PONG), SETTLED);
    repl.incarnation++;
    has_record(EXPORTING);
    snprintf(proposed, sizeof proposed, "%s", EXPORTING);
    struct frame failed = frame_of(D, WIRE_FAIL);
    failed.fail.name = C;
    for (int i = 0; i < 300; i++) {
        tick_after(20);
        commit();
        struct frame f = frame_of(B, WIRE_PONG);
        f.slots = slots(2, 10922, 16383);
        f.current_epoch = f.config_epoch = 4;
        receive(link_to(B), &f);
        f = frame_of(D, WIRE_PONG);
        f.master = NULL;
        f.slots = slots(2, 5461, 10921);
        answer(f, SETTLED);
        receive(link_to(D), &failed);
    }
    cr_assert(flags_of(C) & CLUSTER_NODE_FAIL);
    cr_assert_eq(job().state, MIGRATION_STATE_RESOLVING);
}

Test(record, a_target_that_has_joined_and_taken_over_the_shard_of_its_source_ends_the_export)
{
    promote_with(SLOTS "0-5460;job,eo," JOB "," A "," A ",5-6");
    commit();
    c_claims(10922, 16383, 3, SETTLED);
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_SERVE);
}

Test(record, a_successor_keeps_the_receipts_of_the_record_until_the_source_is_settled)
{
    promote_with(SLOTS "0-5460;receipt," JOB "," C ",16000");
    c_claims(10922, 16383, 3, UNSETTLED);
    cr_assert_not_null(strstr(migration_file(), " receipt " JOB "," C ",16000\n"));
    c_claims(10922, 16383, 3, SETTLED);
    cr_assert_not(migration_informs_replicas(m));
}

Test(record, a_master_that_has_long_stopped_yields_slots_to_a_settled_master_and_keeps_their_keys)
{
    begin_as_master();
    repl.leased = false;
    c_claims(0, 99, 9, SETTLED);
    cr_assert(owns(5));
    for (int i = 0; i < 10; i++)
        c_claims(0, 99, 9, SETTLED);
    cr_assert_not(owns(5) || cluster_serves(dropped, 5));
}

Test(record, a_successor_completes_an_export_only_on_the_word_of_a_settled_target)
{
    promote_with(EXPORTING);
    commit();
    c_claims(5, 6, 9, UNSETTLED);
    cr_assert(owns(5));
    c_claims(5, 6, 9, SETTLED);
    cr_assert(cluster_serves(dropped, 5));
    cr_assert_str_eq(proposed, SLOTS "0-4,7-5460");
}

/* A conflict can open thousands of slots at once, and every membership carries the record. */
Test(record, adjacent_open_slots_of_one_peer_form_a_range)
{
    promote_with(SLOTS "0-5460;importing," B ",10921-10921;importing," C ",10922-10922,10923-16000,16002-16002");
    cr_assert_str_eq(proposed, SLOTS "0-5460;importing," B ",10921-10921;importing," C ",10922-16000,16002-16002");
}

Test(record, dropped_members_that_keep_replacing_each_other_still_yield_their_slots)
{
    begin_as_master();
    repl.leased = repl.strong.committed = false;
    c_claims(10922, 16383, 3, SETTLED);
    struct frame f = frame_of(D, WIRE_PONG);
    f.master = NULL;
    f.flags = CLUSTER_NODE_MASTER | CLUSTER_NODE_MYSELF;
    f.slots = slots(3, 0, 5460);
    f.current_epoch = f.config_epoch = 4;
    answer(f, UNSETTLED);
    cr_assert(cluster_is_replica(m));
    repl.strong.replica = repl.follows = true;
    pass(1000, "bc");
    promote();
    cr_assert(owns(5));
    pass(1100, "b"); /* The silence causes a PING. */
    c_claims(0, 99, 9, SETTLED);
    cr_assert_not(owns(5) || cluster_serves(dropped, 5));
}

static void force(void)
{
    proposed[0] = '\0';
    repl.incarnation++;
    repl.strong_shard = (struct cluster_strong_shard){ 1, UINT64_C(1) << 32 };
    repl.strong.committed = repl.strong.has_committed = repl.leased = true;
    has_record("");
    cr_assert_eq(route(5, false), CLUSTER_ROUTE_DOWN);
}

static void hear_successor(char standing)
{
    struct frame f = frame_of(D, WIRE_PONG);
    f.master = NULL;
    f.slots = slots(2, 0, 5460);
    f.current_epoch = f.config_epoch = 9;
    answer(f, standing);
}

Test(record, force_is_refused_only_while_a_connected_successor_serves)
{
    begin_as_master();
    repl.leased = false;
    hear_successor(UNSETTLED);
    cr_assert_null(cluster_force_refusal(m));
    hear_successor(SETTLED);
    cr_assert_not_null(cluster_force_refusal(m));
    link_event(CLUSTER_LINK_DOWN, link_to(D), 0);
    cr_assert_null(cluster_force_refusal(m));
}

Test(record, force_is_accepted_once_a_silent_successor_has_timed_out)
{
    begin_as_master();
    hear_successor(SETTLED);
    for (msec_t until = now + 2 * test_config().node_timeout_ms; now < until;)
        tick_after(100);
    cr_assert_null(cluster_force_refusal(m));
}

/* A dropped member is promoted with the highest epoch, and is sent REPLICATION FORCE right away. */
static void promote_and_force(void)
{
    promote_with(SLOTS "0-5460");
    force();
}

Test(record, a_forced_master_does_not_insist_on_a_slot_that_has_returned_to_its_source)
{
    begin_as_master();
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    note_actions();
    give(MIGRATION_SYNCED, "");
    commit();
    cr_assert(owns(16000));
    force();
    c_claims(10922, 16383, 9, SETTLED);
    cr_assert_not(owns(16000));
}

/* The source would outbid each of its claims, so both would raise their epochs with every round trip. */
Test(record, a_deposed_master_does_not_outbid_the_source_of_a_slot)
{
    begin_as_master();
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    note_actions();
    give(MIGRATION_SYNCED, "");
    commit();
    repl.leased = false;
    repl.strong.needs_successor = true;
    tick_after(1);
    struct frame update = frame_of(B, WIRE_UPDATE);
    update.update.name = C;
    update.update.epoch = 9;
    update.update.slots = slots(2, 10922, 16383);
    receive(link_to(B), &update);
    cr_assert_lt(own_epoch(), 9);
}

Test(record, a_forced_master_yields_slots_to_a_settled_master_with_a_lower_epoch)
{
    promote_and_force();
    c_claims(0, 99, 3, UNSETTLED);
    cr_assert_eq(route(5, false), CLUSTER_ROUTE_DOWN);
    cr_assert_str_empty(proposed);
    c_claims(0, 99, 3, SETTLED);
    cr_assert_gt(own_epoch(), 3);
    cr_assert_str_eq(proposed, SLOTS "100-5460;importing," C ",0-99");
    cr_assert_eq(route(100, true), CLUSTER_ROUTE_SERVE);
    cr_assert_not(cluster_serves(dropped, 5));
}

Test(record, a_forced_master_does_not_wait_forever_for_a_shard_that_has_stopped_too)
{
    promote_and_force();
    for (int i = 0; i < 10; i++)
        c_claims(0, 99, 3, UNSETTLED);
    cr_assert_eq(route(5, true), CLUSTER_ROUTE_SERVE);
}

Test(record, a_forced_master_in_a_minority_keeps_waiting)
{
    promote_and_force();
    for (int i = 0; i < 1000; i++) {
        tick_after(20);
        note_actions();
    }
    cr_assert_str_empty(proposed);
}
