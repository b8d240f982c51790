/* Failovers that coincide with slot migrations: replaced masters, outdated claims, and masters without slots. */
#include "tests/unit/cluster/migration/migration_harness.h"

#define SHARD_A  "3333333333333333333333333333333333333333"
#define IN(name) ",,shard-id=" name

/* We are A, and D is our replica. */
#define WITH_REPLICA(my_slots)                                                                                         \
    A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,master - 0 0 1 connected" my_slots "\n" B                           \
                                          " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n" C              \
                                          " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n" D             \
                                          " 127.0.0.1:7003@17003" IN(                                                  \
                                              SHARD_A) " slave " A                                                     \
                                                       " 0 0 1 connected\nvars currentEpoch 3 lastVoteEpoch 0\n"

/* We are A, the replica of D, which has no slots. */
#define EMPTY_SHARD                                                                                                    \
    A " 127.0.0.1:7000@17000 myself,slave " D " 0 0 0 connected\n" B                                                   \
      " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n" C                                                  \
      " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n" D                                                 \
      " 127.0.0.1:7003@17003 master,fail - 0 0 1 connected\nvars currentEpoch 3 lastVoteEpoch 0\n"

TestSuite(succession, .fini = end);

static void add_job_slots(struct frame *f, const uint8_t *bitmap, size_t size)
{
    static char space[3 * WIRE_SLOTS + 16];
    struct wire_ext x = { .type = WIRE_EXT_MIGRATIONS, .text = bytes_of(bitmap, size) };
    f->ext = bytes_of(space, wire_ext_put(space, &x));
    f->extensions = 1;
    f->mflags[0] |= WIRE_EXT_DATA;
}

/* The PONG of a master with this epoch and these slots. */
static struct frame claim_of(const char *name, uint64_t epoch, int first, int last)
{
    struct frame f = frame_of(name, WIRE_PONG);
    f.master = NULL;
    f.flags = CLUSTER_NODE_MASTER | CLUSTER_NODE_MYSELF;
    f.current_epoch = f.config_epoch = epoch;
    f.slots = slots(3, first, last);
    return f;
}

static void hear(struct frame f)
{
    receive(link_to(f.sender), &f);
}

static void c_withholds_from(int first, uint64_t epoch)
{
    struct frame f = claim_of(C, epoch, 10922, first - 1);
    uint8_t bitmaps[3][WIRE_SLOTS];
    for (int i = 0; i < 3; i++)
        memcpy(bitmaps[i], slots(2, first, 16383), WIRE_SLOTS);
    add_job_slots(&f, (const uint8_t *)bitmaps, sizeof bitmaps);
    hear(f);
}

static void start_without_replica(const char *conf)
{
    begin(conf);
    struct cluster_config config = test_config();
    config.migration_log_max = 10;
    config.require_full_coverage = false;
    config.replica_validity_factor = 0;
    step((struct cluster_event){ .kind = CLUSTER_CONFIGURED, .config = &config });
    connect_to(B);
    connect_to(C);
}

static void grant_and_lose_link(void)
{
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    give(MIGRATION_FAILED, "");
}

Test(succession, a_withheld_slot_goes_only_to_a_claim_that_is_newer_than_the_job)
{
    serving(THREE_MASTERS);
    c_withholds_from(16000, 9);
    hear(claim_of(B, 2, 16000, 16383));
    cr_assert_eq(cluster_owner(m, 16000), node_of(C));
    struct frame update;
    cr_assert_neq(place_of_send(link_to(B), WIRE_UPDATE, &update), SIZE_MAX);
    cr_assert(cluster_serves(update.update.slots, 16000));
    hear(claim_of(B, 4, 16000, 16383));
    cr_assert_eq(cluster_owner(m, 16000), node_of(B));
}

Test(succession, a_restart_does_not_extend_the_new_epoch_of_a_source_to_its_granted_slots)
{
    serving(THREE_MASTERS);
    c_withholds_from(16000, 9);
    const char *conf = memory_of().p, *migrations = migration_file();
    end();
    begin_with_migrations(conf, migrations);
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    hear(claim_of(B, 4, 16000, 16383));
    cr_assert_eq(cluster_owner(m, 16000), node_of(B));
    cr_assert_eq(cluster_owner(m, 15999), node_of(C));
}

Test(succession, a_former_source_can_replace_the_target)
{
    serving(THREE_MASTERS);
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    give(MIGRATION_SYNCED, "");
    saved(true);
    struct frame replica = claim_of(C, 4, 0, 5460);
    replica.master = A;
    hear(replica);
    hear(claim_of(C, 5, 0, 16001));
    cr_assert_eq(cluster_owner(m, 16000), node_of(C));
    cr_assert(cluster_is_replica(m));
}

Test(succession, a_source_yields_to_a_third_master_whose_claim_is_newer_than_the_job)
{
    serving(THREE_MASTERS);
    grant_and_lose_link();
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    tick_after(20);
    hear(claim_of(B, 2, 5, 6));
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
}

Test(succession, a_source_waits_for_the_master_of_a_target_that_has_become_a_replica)
{
    serving(THREE_MASTERS);
    grant_and_lose_link();
    struct frame failed = frame_of(B, WIRE_FAIL), follows = frame_of(C, WIRE_PONG);
    failed.fail.name = D;
    link_event(CLUSTER_LINK_DOWN, link_to(D), 0);
    follows.master = D;
    for (int i = 0; i < 200; i++) {
        pass(20, "b");
        hear(follows);
        hear(failed);
    }
    cr_assert(flags_of(D) & CLUSTER_NODE_FAIL);
    cr_assert_eq(job().state, MIGRATION_STATE_RESOLVING);
}

Test(succession, a_replaced_master_is_no_target)
{
    serving(THREE_MASTERS);
    hear(claim_of(D, 4, 5461, 10921));
    cr_assert_str_eq(give(MIGRATION_START, "SLOTSRANGE 5 6 NODE " B),
                     "ERR Target node has been replaced by another master of its shard");
}

Test(succession, a_replaced_master_is_told_that_it_must_not_take_its_granted_slots_back)
{
    serving(THREE_MASTERS);
    hear(claim_of(D, 4, 5461, 10921));
    struct frame ping = claim_of(B, 2, 1, 0), pong;
    ping.type = WIRE_PING;
    ping.secret = 7;
    add_job_slots(&ping, slots(1, 5461, 10921), WIRE_SLOTS);
    cluster_link_id link = accepted();
    receive(link, &ping);
    cr_assert_neq(place_of_send(link, WIRE_PONG, &pong), SIZE_MAX);
    size_t at = 0;
    struct wire_ext x = { 0 };
    while (x.type != WIRE_EXT_MIGRATIONS)
        cr_assert(wire_ext_next(pong.ext, &at, &x));
    cr_assert(cluster_serves((const uint8_t *)x.text.p, 5461));
}

Test(succession, a_master_without_slots_follows_a_successor_that_it_cannot_reach)
{
    start_without_replica(WITH_REPLICA(""));
    struct frame update = frame_of(B, WIRE_UPDATE);
    update.update.name = D;
    update.update.epoch = 4;
    update.update.slots = slots(3, 1, 0);
    hear(update);
    pass(200, "bc");
    cr_assert(cluster_is_replica(m));
}

static bool asks_for_votes_within(msec_t ms, const struct frame *ping)
{
    cluster_link_id link = accepted();
    for (msec_t until = now + ms; now < until;) {
        tick_after(20);
        if (sent(0, WIRE_AUTH_REQUEST))
            return true;
        hear(frame_of(B, WIRE_PONG));
        hear(frame_of(C, WIRE_PONG));
        receive(link, ping);
    }
    return false;
}

Test(succession, a_failed_master_without_slots_is_replaced_only_for_a_migration)
{
    start_without_replica(EMPTY_SHARD);
    struct frame ping = frame_of(B, WIRE_PING);
    ping.secret = 7;
    cr_assert_not(asks_for_votes_within(6000, &ping));
    add_job_slots(&ping, slots(0, 5461, 5461), WIRE_SLOTS);
    cr_assert(asks_for_votes_within(6000, &ping));
}

static void restart_with_keys_of_a_demoted_master(void)
{
    serving(THREE_MASTERS);
    struct frame demoted = frame_of(B, WIRE_PONG);
    demoted.master = D;
    hear(demoted);
    const char *conf = memory_of().p, *migrations = migration_file(), *error;
    struct cluster_config config = test_config();
    cluster_free(m);
    m = cluster_new(&config, 1);
    cr_assert(cluster_load(m, bytes_of_str(conf), now, now, &error));
    cr_assert(migration_file_load(m, bytes_of_str(migrations), &error));
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 6000, 6000) });
}

Test(succession, outdated_keys_do_not_make_a_restarted_master_claim_the_slots_of_a_demoted_one)
{
    restart_with_keys_of_a_demoted_master();
    cr_assert_null(cluster_owner(m, 6000));
}

Test(succession, outdated_keys_of_a_slot_without_an_owner_are_deleted_once_it_has_one)
{
    restart_with_keys_of_a_demoted_master();
    connect_to(C);
    pass(5000, "c");
    cr_assert_not(cluster_holds_back(m));
    cr_assert_null(cluster_owner(m, 6000));
    hear(claim_of(C, 4, 5461, 16383));
    cr_assert_eq(cluster_owner(m, 6000), node_of(C));
    cr_assert_not_null(find_action(CLUSTER_DROP_SLOT_KEYS));
    cr_assert(cluster_serves(find_action(CLUSTER_DROP_SLOT_KEYS)->drop.slots, 6000));
}

Test(succession, a_promoted_replica_does_not_claim_slots_that_its_master_has_given_away)
{
    serving(A " 127.0.0.1:7000@17000 myself,slave " B " 0 0 2 connected\n" B
              " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n" C
              " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n" D " 127.0.0.1:7003@17003 slave " B
              " 0 0 2 connected\nvars currentEpoch 3 lastVoteEpoch 0\n");
    hear(claim_of(B, 9, 6000, 10921));
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert_eq(cluster_owner(m, 6000), cluster_myself(m));
    cr_assert_null(cluster_owner(m, 5999));
}

Test(succession, a_target_outbids_an_epoch_of_the_source_that_it_learns_from_a_third_node)
{
    serving(THREE_MASTERS);
    import_until_requested(false);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED");
    give(MIGRATION_SYNCED, "");
    saved(true);
    struct frame update = frame_of(B, WIRE_UPDATE);
    update.update.name = C;
    update.update.epoch = 7;
    update.update.slots = slots(3, 10922, 16383);
    hear(update);
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert_eq(me.config_epoch, 8);
}

Test(succession, a_grant_that_was_taken_back_does_not_block_a_later_claim)
{
    serving(THREE_MASTERS);
    c_withholds_from(16000, 9);
    hear(claim_of(C, 9, 10922, 16383));
    hear(claim_of(C, 9, 10922, 15999));
    hear(claim_of(B, 2, 16000, 16383));
    cr_assert_eq(cluster_owner(m, 16000), node_of(B));
}

Test(succession, slots_that_their_former_owner_is_importing_again_do_not_count_as_granted)
{
    serving(THREE_MASTERS);
    struct frame former = claim_of(C, 9, 10922, 15999);
    hear(former);
    add_job_slots(&former, slots(2, 16000, 16383), WIRE_SLOTS);
    hear(former);
    hear(claim_of(B, 8, 16000, 16383));
    cr_assert_eq(cluster_owner(m, 16000), node_of(B));
}

Test(succession, a_takeover_with_an_outdated_epoch_does_not_rename_the_shard)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    while (!link_to(D))
        pass(20, "bc");
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    char space[64];
    struct frame takeover = claim_of(D, 2, 0, 5460);
    struct wire_ext shard = { .type = WIRE_EXT_SHARD, .text = BYTES(NOBODY_KNOWN) };
    takeover.ext = bytes_of(space, wire_ext_put(space, &shard));
    takeover.extensions = 1;
    takeover.mflags[0] |= WIRE_EXT_DATA;
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(takeover);
    cr_assert_not_null(strstr(memory_of().p, SHARD_A));
}

Test(succession, a_takeover_right_after_a_restart_takes_a_new_epoch)
{
    begin(A " 127.0.0.1:7000@17000 myself,slave " C " 0 0 3 connected\n"
          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 0-16383\nvars currentEpoch 3 lastVoteEpoch 0\n");
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert_not(cluster_is_replica(m));
    cr_assert_eq(me.config_epoch, 4);
}

Test(succession, the_replica_of_a_replaced_master_is_told_about_the_successor_and_gets_no_vote)
{
    serving(THREE_MASTERS);
    struct frame demoted = frame_of(B, WIRE_PONG), request = frame_of(D, WIRE_AUTH_REQUEST), update;
    demoted.master = C;
    hear(demoted);
    request.current_epoch = 4;
    request.slots = slots(3, 1, 0);
    request.mflags[0] |= WIRE_FORCEACK;
    hear(request);
    request.type = WIRE_PONG;
    hear(request);
    cr_assert_not(sent(0, WIRE_AUTH_ACK));
    cr_assert_neq(place_of_send(link_to(D), WIRE_UPDATE, &update), SIZE_MAX);
    cr_assert_eq(memcmp(update.update.name, C, CLUSTER_NAME), 0);
}

Test(succession, a_replaced_source_asks_its_successor_about_the_granted_slots)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame successor = claim_of(D, 4, 7, 5460), ping;
    cr_assert_neq(place_of_send(link_to(D), WIRE_PING, &ping), SIZE_MAX);
    struct frame replica = successor;
    replica.master = A;
    replica.config_epoch = 1;
    hear(replica);
    replica.type = WIRE_PING; /* this shows that D runs Ouro */
    replica.secret = 7;
    replica.echo = ping.secret;
    receive(accepted(), &replica);
    pass(200, "bc");
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    successor.slots = slots(3, 7, 5460);
    for (int i = 0; i < 3; i++) /* one answer for each PING that is under way */
        hear(successor);
    give(MIGRATION_FAILED, "");
    tick_after(20);
    cr_assert_neq(place_of_send(link_to(D), WIRE_PING, &ping), SIZE_MAX);
    size_t at = 0;
    struct wire_ext x = { 0 };
    while (x.type != WIRE_EXT_MIGRATIONS)
        cr_assert(wire_ext_next(ping.ext, &at, &x));
    cr_assert(cluster_serves((const uint8_t *)x.text.p, 5));
}

Test(succession, the_quorum_does_not_shrink_during_an_election)
{
    start_without_replica(A " 127.0.0.1:7000@17000 myself,slave " B " 0 0 2 connected\n"
                          B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"
                          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
                          D " 127.0.0.1:7003@17003 slave " C " 0 0 3 connected\nvars currentEpoch 3 lastVoteEpoch 0\n");
    struct cluster_command force = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_FORCE };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = force });
    cr_assert(sent(0, WIRE_AUTH_REQUEST));
    struct frame vote = frame_of(B, WIRE_AUTH_ACK), demoted = frame_of(C, WIRE_PONG);
    vote.current_epoch = 4;
    hear(vote);
    demoted.master = D;
    hear(demoted);
    cr_assert(cluster_is_replica(m));
}

/* We are A, the replica of D, which has failed. */
#define FAILED_MASTER                                                                                                  \
    A " 127.0.0.1:7000@17000 myself,slave " D " 0 0 1 connected\n" B                                                   \
      " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n" C                                                  \
      " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-15999\n" D                                                 \
      " 127.0.0.1:7003@17003 master,fail - 0 0 1 connected 0-5460 16000-16383\nvars currentEpoch 3 lastVoteEpoch 0\n"

static void start_with_failed_master(void)
{
    begin(FAILED_MASTER);
    connect_to(B);
    link_event(CLUSTER_LINK_UP, link_to(C), 0);
}

Test(succession, a_replica_learns_that_its_failed_master_had_lost_slots_that_are_now_withheld)
{
    start_with_failed_master();
    c_withholds_from(16000, 3);
    cr_assert_eq(cluster_owner(m, 16000), node_of(D));
    struct frame update = frame_of(B, WIRE_UPDATE);
    update.update.name = C;
    update.update.epoch = 3;
    update.update.slots = slots(2, 10922, 16383);
    hear(update);
    cr_assert_eq(cluster_owner(m, 16000), node_of(C));
    cr_assert_eq(cluster_owner(m, 0), node_of(D));
}

Test(succession, a_replica_that_is_promoted_during_a_load_deletes_a_partial_import_after_the_load)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 6000 6000");
    repl.follows = repl.loading = true;
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert_not(cluster_is_replica(m));
    cr_assert_null(find_action(CLUSTER_DROP_SLOT_KEYS));
    repl.follows = repl.loading = false;
    step((struct cluster_event){ .kind = CLUSTER_REPL });
    cr_assert_not_null(find_action(CLUSTER_DROP_SLOT_KEYS));
    cr_assert(cluster_serves(find_action(CLUSTER_DROP_SLOT_KEYS)->drop.slots, 6000));
}

/* We are A. The flags of B and the line of D vary. */
#define WITH_NODES(b_flags, d_line)                                                                                    \
    A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,master - 0 0 1 connected 0-5460\n" B                                \
      " 127.0.0.1:7001@17001 " b_flags " - 0 0 2 connected 5461-10921\n" C                                             \
      " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n" D " 127.0.0.1:7003@17003" d_line                  \
      " connected\nvars currentEpoch 3 lastVoteEpoch 0\n"

/* Time passes, while these nodes answer as usual and another one answers with this frame. */
static void pass_hearing(msec_t ms, const char *answering, struct frame f)
{
    uint8_t claimed[WIRE_SLOTS];
    f.slots = memcpy(claimed, f.slots, WIRE_SLOTS);
    for (msec_t until = now + ms; now < until;) {
        pass(20, answering);
        hear(f);
    }
}

/* The slot stays open for importing, so nothing else would delete the copy, and redis-cli's fix could restore it. */
Test(succession, a_replica_that_is_cut_off_from_the_stream_deletes_a_failed_import_of_redis_cli_when_promoted)
{
    struct frame ping, pong = claim_of(D, 1, 0, 5460);
    start_with_failed_master();
    step((struct cluster_event){
        .kind = CLUSTER_COMMAND,
        .command = { .kind = CLUSTER_SETSLOT_IMPORTING, .slot = 6000, .name = BYTES(B), .from_master = true } });
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 6000 6000 CAPA classic");
    tick_after(20);
    link_event(CLUSTER_LINK_UP, link_to(D), 0); /* The master has restarted without the job. */
    cr_assert_neq(place_of_send(link_to(D), WIRE_PING, &ping), SIZE_MAX);
    struct frame proof = pong;
    proof.type = WIRE_PING;
    proof.echo = ping.secret;
    receive(accepted(), &proof);
    hear(pong);
    cr_assert_not_null(cluster_importing_from(m, 6000));
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert_not_null(find_action(CLUSTER_DROP_SLOT_KEYS));
    cr_assert(cluster_serves(find_action(CLUSTER_DROP_SLOT_KEYS)->drop.slots, 6000));
}

Test(succession, a_live_master_wins_a_tie_against_a_failed_master_of_its_shard)
{
    begin(WITH_NODES("master,fail", " slave " B " 0 0 2"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 2, 5461, 10921));
    cr_assert_eq(cluster_owner(m, 5461), node_of(D));
}

Test(succession, a_master_that_restarts_with_files_gives_its_predecessor_time_to_become_its_replica)
{
    begin(WITH_NODES("master", IN(SHARD_A) " master - 0 0 0"));
    repl.lineage = 6;
    connect_to(B);
    connect_to(C);
    pass(500, "bc");
    cr_assert(cluster_holds_back(m));
    pass(2000, "bc");
    cr_assert_not(cluster_holds_back(m));
}

Test(succession, a_master_that_started_while_cut_off_does_not_serve_at_once_if_there_has_been_an_election)
{
    begin(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    pass(5000, "");
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    struct frame pong = frame_of(B, WIRE_PONG);
    pong.current_epoch = 5;
    pass_hearing(500, "", pong);
    cr_assert(cluster_holds_back(m));
    pass_hearing(2500, "", pong);
    cr_assert_not(cluster_holds_back(m));
}

Test(succession, a_replaced_source_resumes_without_overtaking_the_epoch_of_its_successor)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    grant_and_lose_link();
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    pass_hearing(1000, "bc", claim_of(D, 4, 7, 5460));
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert_eq(me.config_epoch, 1);
}

static void add_barrier(struct frame *f, const uint64_t *words, size_t size)
{
    static char space[64];
    f->ext = bytes_of(space, wire_ext_put(space, &(struct wire_ext){ WIRE_EXT_BARRIER, bytes_of(words, size) }));
    f->extensions = 1;
    f->mflags[0] |= WIRE_EXT_DATA;
}

enum { HISTORY = 0x102, LATER_HISTORY = 0x202, OTHER_HISTORY = 0x302 };

/* C has announced a barrier at offset 256 of HISTORY and failed. D is its replica. If `earlier` is not 0, D has left
 * that history at the offset. */
static bool votes_for_a_replica_at(uint64_t offset, uint64_t earlier)
{
    const uint64_t barrier[] = { htobe64(256), htobe64(HISTORY) };
    const uint64_t progress[] = { 0, htobe64(LATER_HISTORY), htobe64(offset), htobe64(earlier) };
    start_without_replica(WITH_NODES("master", " slave " C " 0 0 3"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    pass(200, "bc");
    struct frame f = frame_of(C, WIRE_PONG);
    add_barrier(&f, barrier, sizeof barrier);
    hear(f);
    cr_assert_not_null(strstr(migration_file(), " barrier " C " offset 256\n"));
    pass(2 * test_config().node_timeout_ms, "b");
    f = frame_of(B, WIRE_FAIL);
    f.fail.name = C;
    hear(f);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    f = frame_of(D, WIRE_AUTH_REQUEST);
    f.master = C;
    f.current_epoch = 8;
    f.config_epoch = 3;
    f.slots = slots(3, 10922, 16383);
    f.offset = offset;
    f.lineage = earlier ? LATER_HISTORY : 0;
    hear(f);
    f.type = WIRE_PONG;
    if (earlier)
        add_barrier(&f, progress, sizeof progress);
    hear(f);
    return sent(0, WIRE_AUTH_ACK);
}

Test(succession, a_replica_below_the_barrier_of_its_master_gets_no_vote)
{
    cr_assert_not(votes_for_a_replica_at(255, 0));
}

Test(succession, a_replica_that_has_reached_the_barrier_gets_a_vote)
{
    cr_assert(votes_for_a_replica_at(256, 0));
}

Test(succession, a_replica_in_a_later_history_gets_a_vote_only_if_it_had_reached_the_barrier)
{
    cr_assert_not(votes_for_a_replica_at(255, HISTORY));
    end();
    cr_assert_not(votes_for_a_replica_at(256, OTHER_HISTORY));
    end();
    cr_assert(votes_for_a_replica_at(256, HISTORY));
}

static bool source_votes_for_a_replica_of_the_target(uint64_t claim_epoch, bool has_receipt)
{
    start_without_replica(WITH_NODES("master", " slave " C " 0 0 3"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    pass(200, "bc");
    grant_and_lose_link();
    hear(claim_of(B, 6, 5461, 10921));
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    struct frame request = frame_of(D, WIRE_AUTH_REQUEST);
    request.master = C;
    request.current_epoch = 8;
    request.config_epoch = claim_epoch;
    request.slots = slots(3, 5, 6);
    request.mflags[0] |= WIRE_FORCEACK;
    hear(request);
    request.type = WIRE_PONG;
    char space[2 * CLUSTER_NAME];
    struct wire_ext receipt = { .type = WIRE_EXT_RECEIPTS, .text = bytes_of_str(has_receipt ? job().name : JOB) };
    request.ext = bytes_of(space, wire_ext_put(space, &receipt));
    request.extensions = 1;
    request.mflags[0] |= WIRE_EXT_DATA;
    hear(request);
    return sent(0, WIRE_AUTH_ACK);
}

Test(succession, a_source_with_a_new_epoch_votes_for_a_replica_that_claims_its_granted_slots)
{
    cr_assert(source_votes_for_a_replica_of_the_target(4, false));
    end();
    cr_assert_not(source_votes_for_a_replica_of_the_target(1, false));
    end();
    cr_assert(source_votes_for_a_replica_of_the_target(1, true));
}

Test(succession, a_source_yields_to_a_target_that_has_granted_the_slots_in_turn)
{
    serving(THREE_MASTERS);
    grant_and_lose_link();
    struct frame pong = claim_of(C, 4, 10922, 16383);
    uint8_t bitmaps[3][WIRE_SLOTS];
    for (int i = 0; i < 3; i++)
        memcpy(bitmaps[i], slots(2, 5, 6), WIRE_SLOTS);
    add_job_slots(&pong, (const uint8_t *)bitmaps, sizeof bitmaps);
    pass_hearing(5000, "bd", pong);
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
    cr_assert_eq(cluster_owner(m, 5), node_of(C));
}

Test(succession, a_replica_that_replays_old_jobs_does_not_report_their_slots_as_those_of_its_master)
{
    start_with_failed_master();
    connect_to(B);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 9, 0, 5460));
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 6000 6000");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " B " NAME " SHARD_A " SLOTSRANGE 6000 6000");
    hear(frame_of(B, WIRE_PONG));
    struct frame update;
    cr_assert_neq(place_of_send(link_to(B), WIRE_UPDATE, &update), SIZE_MAX);
    cr_assert_not(cluster_serves(update.update.slots, 6000));
}

Test(succession, a_replica_that_joins_a_shard_has_its_data_even_if_the_link_ends_during_the_load)
{
    start_with_failed_master();
    struct cluster_command replicate = { .kind = CLUSTER_REPLICATE, .name = BYTES(B), .dataset_empty = true };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = replicate });
    repl.offset = 100;
    struct frame ping = frame_of(C, WIRE_PING), pong;
    cluster_link_id link = accepted();
    for (int synced = 0; synced <= 1; synced++) {
        repl.synced = synced;
        receive(link, &ping);
        cr_assert_neq(place_of_send(link, WIRE_PONG, &pong), SIZE_MAX);
        cr_assert_eq(pong.offset, synced ? 100 : 0);
    }
}

/* Connects to this node, which answers with `pong` and then shows that it runs Ouro. */
static void connect_to_ouro(struct frame pong)
{
    struct frame ping;
    link_event(CLUSTER_LINK_UP, link_to(pong.sender), 0);
    cr_assert_neq(place_of_send(link_to(pong.sender), WIRE_PING, &ping), SIZE_MAX);
    hear(pong);
    pong.type = WIRE_PING;
    pong.secret = 7;
    pong.echo = ping.secret;
    receive(accepted(), &pong);
}

static bool asks_about_slot(const char *name, int slot)
{
    struct frame ping;
    struct wire_ext x;
    size_t at = 0;
    return place_of_send(link_to(name), WIRE_PING, &ping) != SIZE_MAX &&
           wire_ext_find(ping.ext, WIRE_EXT_MIGRATIONS, &at, &x) && cluster_serves((const uint8_t *)x.text.p, slot);
}

/* The slots have moved on to a node that is down, so only the new master of the target can object. */
Test(succession, a_source_asks_the_master_of_the_shard_that_its_target_has_joined)
{
    begin(THREE_MASTERS);
    connect_to_ouro(frame_of(B, WIRE_PONG));
    connect_to(C);
    connect_to(D);
    pass(200, "bcd");
    grant_and_lose_link();
    link_event(CLUSTER_LINK_DOWN, link_to(B), 0);
    while (!link_to(B))
        tick_after(20);
    connect_to(B); /* It has not proved itself on the new link. */
    bool asked = false;
    for (int i = 0; i < 50; i++) {
        struct frame follows = frame_of(C, WIRE_PONG), objects = frame_of(B, WIRE_PONG);
        follows.master = B;
        add_job_slots(&objects, slots(0, 5, 6), WIRE_SLOTS);
        tick_after(20);
        asked |= asks_about_slot(B, 5);
        hear(follows);
        hear(objects);
        hear(frame_of(D, WIRE_PONG));
    }
    cr_assert_eq(migration_running(m), 1);
    cr_assert(asked);
}

Test(succession, a_replica_with_an_outdated_slot_table_keeps_the_export_of_a_master_that_is_marked_as_failed)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " B " NAME " JOB " SLOTSRANGE 6000 6000");
    tick_after(20);
    cr_assert_eq(migration_running(m), 1);
}

Test(succession, a_replica_of_a_demoted_master_ends_an_export_once_another_shard_claims_the_slots)
{
    begin(A " 127.0.0.1:7000@17000 myself,slave " C " 0 0 3 connected\n"
          B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"
          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
          D " 127.0.0.1:7003@17003 slave " C " 0 0 3 connected\nvars currentEpoch 3 lastVoteEpoch 0\n");
    connect_to(B);
    connect_to(C);
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " B " NAME " JOB " SLOTSRANGE 10922 10922");
    struct frame demoted = frame_of(C, WIRE_PONG);
    demoted.master = D;
    hear(demoted);
    pass(1500, "b");
    cr_assert_eq(migration_running(m), 1);
    pass_hearing(1500, "", claim_of(B, 5, 5461, 10922));
    cr_assert_eq(migration_running(m), 0);
}

/* The predecessor is about to follow this node, and each would be the replica of the other. */
Test(succession, a_promoted_replica_with_an_import_does_not_follow_its_predecessor)
{
    start_with_failed_master();
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 6000 6000");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    hear(claim_of(D, 3, 6000, 6000));
    cr_assert_eq(cluster_owner(m, 6000), node_of(D));
    struct frame all_others = claim_of(C, 9, 0, 16383);
    slots_space[3][6000 / 8] = 0;
    hear(all_others);
    cr_assert_eq(cluster_owner(m, 0), node_of(C));
    cr_assert_not(cluster_is_replica(m));
}

static void add_shard(struct frame *f, const char *shard)
{
    static char space[64];
    struct wire_ext x = { .type = WIRE_EXT_SHARD, .text = bytes_of_str(shard) };
    f->ext = bytes_of(space, wire_ext_put(space, &x));
    f->extensions = 1;
    f->mflags[0] |= WIRE_EXT_DATA;
}

static bool votes_for_a_replica_in(const char *shard, uint64_t epoch)
{
    begin(THREE_MASTERS);
    connect_to(B);
    connect_to(C);
    connect_to_ouro(frame_of(D, WIRE_PONG));
    struct frame master = frame_of(B, WIRE_PONG), request = frame_of(D, WIRE_AUTH_REQUEST);
    add_shard(&master, SHARD_A);
    hear(master);
    request.current_epoch = 4;
    request.mflags[0] |= WIRE_FORCEACK;
    hear(request);
    request.type = WIRE_PONG;
    request.config_epoch = epoch;
    add_shard(&request, shard);
    hear(request);
    return sent(0, WIRE_AUTH_ACK);
}

Test(succession, a_replica_gets_no_vote_if_its_master_has_moved_to_another_shard_without_it)
{
    cr_assert(votes_for_a_replica_in(SHARD_A, 2));
    end();
    cr_assert_not(votes_for_a_replica_in(NOBODY_KNOWN, 2));
}

Test(succession, a_voter_that_has_missed_the_move_of_a_master_votes_for_its_replica)
{
    cr_assert(votes_for_a_replica_in(NOBODY_KNOWN, 3));
}

Test(succession, votes_do_not_cover_slots_that_the_replication_stream_adds_during_the_election)
{
    start_with_failed_master();
    connect_to(C);
    struct cluster_command force = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_FORCE };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = force });
    cr_assert(sent(0, WIRE_AUTH_REQUEST));
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 6000 6000");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " B " NAME " SHARD_A " SLOTSRANGE 6000 6000");
    for (uint64_t epoch = 4; epoch <= 6; epoch += 2) {
        cr_assert(cluster_is_replica(m));
        for (int i = 0; i < 2; i++) {
            struct frame vote = frame_of(i ? B : C, WIRE_AUTH_ACK);
            vote.current_epoch = epoch;
            hear(vote);
        }
    }
    cr_assert_not(cluster_is_replica(m));
}

Test(succession, a_master_without_slots_tells_a_candidate_about_slots_of_its_failed_master)
{
    begin(A " 127.0.0.1:7000@17000 myself,master - 0 0 1 connected\n"
          B " 127.0.0.1:7001@17001 master,fail - 0 0 2 connected 0-10921\n"
          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
          D " 127.0.0.1:7003@17003 slave " B " 0 0 2 connected\nvars currentEpoch 3 lastVoteEpoch 0\n");
    connect_to_ouro(frame_of(D, WIRE_PONG));
    struct frame request = frame_of(D, WIRE_AUTH_REQUEST), update;
    request.current_epoch = 4;
    hear(request);
    cr_assert_neq(place_of_send(link_to(D), WIRE_UPDATE, &update), SIZE_MAX);
    cr_assert(cluster_serves(update.update.slots, 0));
    cr_assert_not(sent(0, WIRE_AUTH_ACK));
}

/* The master would delete the keys of a slot that has long since returned to it. */
Test(succession, a_replica_that_replays_an_old_export_does_not_report_the_target_as_the_owner)
{
    start_with_failed_master();
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " B " NAME " JOB " SLOTSRANGE 5 5");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " SHARD_A " SLOTSRANGE 5 5");
    hear(claim_of(D, 1, 0, 5460));
    struct frame update;
    cr_assert_neq(place_of_send(link_to(D), WIRE_UPDATE, &update), SIZE_MAX);
    cr_assert_not(cluster_serves(update.update.slots, 5));
}

Test(succession, a_replica_whose_link_ends_together_with_its_first_sync_stands_for_election)
{
    start_with_failed_master();
    bool asks = false;
    for (int synced = 0; synced <= 1; synced++) {
        repl.synced = synced;
        for (int i = 0; i < 150; i++) {
            tick_after(20);
            asks |= sent(0, WIRE_AUTH_REQUEST);
            hear(frame_of(B, WIRE_PONG));
        }
        cr_assert_eq(asks, synced);
    }
}

/* We are A, and C has replaced D, which does not know that. */
#define C_HAS_REPLACED_D                                                                                               \
    A " 127.0.0.1:7000@17000 myself,master - 0 0 4 connected 0-5460\n"                                                 \
    B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"                                                    \
    C " 127.0.0.1:7002@17002" IN(SHARD_A) " master - 0 0 3 connected 10922-16383\n"                                    \
    D " 127.0.0.1:7003@17003" IN(SHARD_A) " master,fail - 0 0 1 connected\nvars currentEpoch 4 lastVoteEpoch 0\n"

Test(succession, a_replaced_master_does_not_get_the_slots_that_its_successor_withholds)
{
    begin(C_HAS_REPLACED_D);
    link_event(CLUSTER_LINK_UP, link_to(C), 0);
    c_withholds_from(16000, 3);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 1, 10922, 16383));
    cr_assert_eq(cluster_owner(m, 16000), node_of(C));
}

Test(succession, a_master_that_withholds_slots_takes_them_from_an_owner_that_has_given_them_up)
{
    serving(THREE_MASTERS);
    hear(claim_of(B, 2, 1, 0));
    c_withholds_from(5461, 9);
    cr_assert_eq(cluster_owner(m, 5461), node_of(C)); /* otherwise B would still count as a voter */
}

Test(succession, an_export_does_not_wait_for_an_older_export_in_the_shard_that_its_target_has_left)
{
    start_without_replica(C_HAS_REPLACED_D);
    pass(200, "bc");
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    grant_and_lose_link();
    uint8_t bitmaps[3][WIRE_SLOTS] = { { 0x60 }, { 0x60 } }; /* slots 5 and 6 are busy and withheld */
    for (msec_t until = now + 30000; now < until && migration_running(m);) {
        pass(20, "b");
        struct frame old_master = claim_of(D, 1, 1, 0), target = frame_of(C, WIRE_PONG);
        add_job_slots(&old_master, (const uint8_t *)bitmaps, sizeof bitmaps);
        target.master = B;
        hear(target);
        hear(old_master);
    }
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    cr_assert_eq(cluster_owner(m, 5), node_of(A));
}

static void replica_from_earlier_shard_takes_over(bool has_pinged)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    struct frame f = claim_of(D, 1, 0, 10);
    char space[64];
    f.ext = bytes_of(space, wire_ext_put(space, &(struct wire_ext){ .type = WIRE_EXT_SHARD, .text = BYTES(JOB) }));
    f.extensions = 1;
    f.mflags[0] |= WIRE_EXT_DATA;
    f.secret = 7;
    if (has_pinged)
        receive(accepted(), &f);
    else
        f.protection = CLUSTER_PERSISTENCE_NONE;
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(f);
    cr_assert_str_eq(cluster_myshardid(m), SHARD_A);
    cr_assert_eq(cluster_owner(m, 0), node_of(A));
}

Test(succession, a_takeover_by_a_replica_from_an_earlier_shard_does_not_change_the_shard_of_its_master)
{
    replica_from_earlier_shard_takes_over(true);
    end();
    replica_from_earlier_shard_takes_over(false);
}

Test(succession, an_empty_master_is_not_released_by_the_first_frame_of_its_promoted_replica)
{
    begin(WITH_REPLICA(" 0-5460"));
    repl.lineage = CLUSTER_NO_LINEAGE;
    struct frame f = frame_of(D, WIRE_PONG);
    f.master = A;
    f.lineage = cluster_lineage(JOB);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(f);
    connect_to(B);
    connect_to(C);
    f = claim_of(D, 4, 0, 5460);
    receive(accepted(), &f);
    pass(300, "bc");
    cr_assert(cluster_holds_back(m));
}

Test(succession, a_master_that_stalls_after_an_unheard_new_epoch_waits_for_its_replica)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    struct frame replica = frame_of(D, WIRE_PONG);
    replica.master = A;
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(replica);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    pass(200, "bc");
    cr_assert(cluster_may_answer(m));
    tick_after(5000);
    pass(200, "bc");
    cr_assert_not(cluster_may_answer(m)); /* D may have been elected in the same epoch */
    struct frame update = frame_of(B, WIRE_UPDATE);
    update.update.name = D;
    update.update.epoch = 4;
    update.update.slots = slots(0, 0, 5460);
    hear(update);
    hear(claim_of(D, 4, 0, 5460));
    cr_assert(cluster_is_replica(m));
}

/* The Ouro node D, whose shard ID is JOB, claims all of our slots. */
static void lose_all_to_d(const char *conf)
{
    begin(conf);
    struct cluster_config config = test_config();
    config.allow_replica_migration = false;
    step((struct cluster_event){ .kind = CLUSTER_CONFIGURED, .config = &config });
    struct frame f = claim_of(D, 9, 0, 10);
    char space[64];
    f.ext = bytes_of(space, wire_ext_put(space, &(struct wire_ext){ .type = WIRE_EXT_SHARD, .text = BYTES(JOB) }));
    f.extensions = 1;
    f.mflags[0] |= WIRE_EXT_DATA;
    f.secret = 7;
    receive(accepted(), &f);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(f);
}

Test(succession, a_master_of_another_shard_that_has_only_our_slots_is_not_our_successor)
{
    lose_all_to_d(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,master - 0 0 1 connected 0-10\n"
                  D " 127.0.0.1:7003@17003 master - 0 0 2 connected\n");
    cr_assert_not(cluster_is_replica(m));
}

Test(succession, a_master_whose_file_has_no_shard_id_stays_in_the_shard_of_its_successor)
{
    lose_all_to_d(A " 127.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-10\n"
                  D " 127.0.0.1:7003@17003 slave " A " 0 0 1 connected\n");
    cr_assert_not(find_action(CLUSTER_FOLLOW)->follow.other_shard);
}

Test(succession, a_change_of_shard_during_the_first_load_is_repeated_afterward)
{
    begin(EMPTY_SHARD);
    struct cluster_command order = { .kind = CLUSTER_REPLICATE, .name = BYTES(B) };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = order });
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded = { slots(0, 5461, 5461) } });
    const struct cluster_action *follow = find_action(CLUSTER_FOLLOW);
    cr_assert(follow && follow->follow.ordered);
}

/* ---- nodes that return with an outdated slot table ---- */

Test(succession, a_source_never_yields_to_an_earlier_owner)
{
    serving(THREE_MASTERS);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    grant_and_lose_link();
    pass_hearing(3 * test_config().node_timeout_ms + 5000, "c", claim_of(B, 2, 5, 5));
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    cr_assert_eq(cluster_owner(m, 5), cluster_myself(m));
    cr_assert_eq(cluster_owner(m, 6), cluster_myself(m));
}

Test(succession, an_earlier_owner_gives_up_slots_that_their_owner_withholds)
{
    serving(THREE_MASTERS);
    c_withholds_from(16000, 9);
    struct frame f = frame_of(C, WIRE_UPDATE);
    f.update.name = C;
    f.update.slots = slots(3, 5, 6);
    f.update.epoch = 1;
    hear(f);
    cr_assert_eq(cluster_owner(m, 5), cluster_myself(m));
    f.update.epoch = 3;
    hear(f);
    cr_assert_eq(cluster_owner(m, 5), node_of(C));
}

/* D asks about a slot that our table gives to B, whose epoch is 2. */
static bool tells_predecessor_of_another_owner(uint64_t epoch)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    struct frame ping = claim_of(D, epoch, 1, 0), pong;
    ping.type = WIRE_PING;
    ping.secret = 7;
    add_job_slots(&ping, slots(1, 5461, 5461), WIRE_SLOTS);
    cluster_link_id link = accepted();
    receive(link, &ping);
    cr_assert_neq(place_of_send(link, WIRE_PONG, &pong), SIZE_MAX);
    size_t at = 0;
    struct wire_ext x;
    cr_assert(wire_ext_find(pong.ext, WIRE_EXT_MIGRATIONS, &at, &x));
    return cluster_serves((const uint8_t *)x.text.p, 5461);
}

Test(succession, a_successor_reports_only_owners_that_are_newer_than_its_predecessor)
{
    cr_assert(tells_predecessor_of_another_owner(1));
    end();
    cr_assert_not(tells_predecessor_of_another_owner(3));
}

Test(succession, a_promoted_replica_keeps_the_slots_that_it_knows_only_from_an_export)
{
    start_without_replica(EMPTY_SHARD);
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " C " NAME " JOB " SLOTSRANGE 5 6 CAPA ouro");
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER } });
    pass(3000, "bc");
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    cr_assert_eq(cluster_owner(m, 5), cluster_myself(m));
}

/* D asks to replace its failed master C, which has no slots. */
static bool votes_for_d(const char *my_slots, const char *shard_of_b, const char *migrations)
{
    char conf[1024];
    snprintf(conf, sizeof conf,
             A " 127.0.0.1:7000@17000 myself,master - 0 0 1 connected%s\n" B
               " 127.0.0.1:7001@17001%s master - 0 0 4 connected 5461-16383\n" C
               " 127.0.0.1:7002@17002" IN(SHARD_A) " master,fail - 0 0 3 connected\n" D " 127.0.0.1:7003@17003" IN(
                   SHARD_A) " slave " C " 0 0 3 connected\n"
                            "vars currentEpoch 4 lastVoteEpoch 0\n",
             my_slots, shard_of_b);
    begin_with_migrations(conf, migrations);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame f = frame_of(D, WIRE_AUTH_REQUEST);
    f.master = C;
    f.current_epoch = 8;
    f.config_epoch = 3;
    f.slots = slots(3, 1, 0);
    hear(f);
    f.type = WIRE_PONG;
    hear(f);
    return sent(0, WIRE_AUTH_ACK);
}

Test(succession, a_master_that_has_been_replaced_gets_no_second_successor)
{
    cr_assert(votes_for_d(" 0-5460", "", ""));
    end();
    cr_assert_not(votes_for_d(" 0-5460", IN(SHARD_A), ""));
}

Test(succession, a_master_without_slots_votes_while_it_completes_an_import)
{
    cr_assert_not(votes_for_d("", "", ""));
    end();
    cr_assert(votes_for_d("", "", A " migration iod," JOB "," C ",,5-6 epoch 1\n"));
}

Test(succession, an_update_does_not_extend_the_new_epoch_of_our_master_to_slots_that_it_omits)
{
    start_without_replica(EMPTY_SHARD);
    struct frame f = frame_of(B, WIRE_UPDATE);
    f.update.name = D;
    for (int slot = 5; slot <= 6; slot++) {
        f.update.epoch = (uint64_t)slot;
        f.update.slots = slots(3, slot, slot);
        hear(f);
    }
    hear(claim_of(B, 4, 5, 5));
    cr_assert_eq(cluster_owner(m, 5), node_of(B));
}

Test(succession, a_replaced_master_keeps_the_keys_of_a_successor_that_has_failed)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 4, 7, 5460));
    cr_assert_eq(cluster_owner(m, 7), node_of(D));
    for (msec_t until = now + 4 * test_config().node_timeout_ms + 4000; now < until;) {
        tick_after(100);
        cr_assert_null(find_action(CLUSTER_DROP_SLOT_KEYS));
    }
}

Test(succession, the_offset_of_a_restarted_master_does_not_prove_that_its_replica_has_an_import)
{
    start_without_replica(EMPTY_SHARD);
    repl = (struct cluster_repl){ .link_up = true, .heard = now, .offset = 500, .id = 10 };
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame f = claim_of(D, 4, 5461, 5461);
    f.offset = 100;
    f.lineage = 18;
    hear(f);
    cr_assert_not_null(strstr(migration_file(), " incomplete "));
    f.lineage = 0;
    hear(f);
    cr_assert_null(strstr(migration_file(), " incomplete "));
}

Test(succession, a_replica_with_an_outdated_table_follows_the_successor_of_its_failed_master)
{
    begin(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,slave " D " 0 0 5 connected\n"
          B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"
          C " 127.0.0.1:7002@17002" IN(SHARD_A) " master - 0 0 6 connected 10922-16383\n"
          D " 127.0.0.1:7003@17003" IN(SHARD_A) " master,fail - 0 0 5 connected 5460\n"
          "vars currentEpoch 6 lastVoteEpoch 0\n");
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    hear(claim_of(B, 2, 5460, 10921));
    cr_assert_not_null(find_action(CLUSTER_FOLLOW));
    cr_assert_str_eq(find_action(CLUSTER_FOLLOW)->follow.name, C);
}

Test(succession, a_master_that_has_just_started_names_the_history_of_its_paused_offset)
{
    begin(WITH_REPLICA(" 0-5460"));
    repl.id = 10;
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame f = frame_of(D, WIRE_MFSTART), paused;
    f.master = A;
    hear(f);
    cr_assert_neq(place_of_send(link_to(D), WIRE_PING, &paused), SIZE_MAX);
    cr_assert_eq(paused.lineage, 10);
}

/* Returns the answer of that replica. */
static struct frame vote_for_own_replica(void)
{
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame f = frame_of(D, WIRE_AUTH_REQUEST);
    f.master = A;
    f.current_epoch = 8;
    f.slots = slots(3, 0, 5460);
    f.mflags[0] |= WIRE_FORCEACK;
    hear(f);
    f.type = WIRE_PONG;
    hear(f);
    cr_assert(sent(0, WIRE_AUTH_ACK));
    return f;
}

Test(succession, a_source_that_has_voted_for_its_own_replica_grants_no_slots)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    export_until_paused(true);
    (void)vote_for_own_replica();
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
}

Test(succession, a_successor_without_slots_follows_the_sibling_that_has_them)
{
    start_without_replica(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,master - 0 0 6 connected\n"
                          B " 127.0.0.1:7001@17001" IN(SHARD_A) " master - 0 0 2 connected 5461-10921\n"
                          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
                          "vars currentEpoch 6 lastVoteEpoch 0\n");
    pass(2 * test_config().node_timeout_ms, "bc");
    cr_assert_not(cluster_is_replica(m));
    pass(3000, "bc");
    cr_assert(cluster_is_replica(m));
}

static bool wins_with_votes_after(msec_t stall)
{
    start_without_replica(EMPTY_SHARD);
    repl.master_lost = true;
    pass(300, "bc");
    for (int i = 0; i < 2; i++) {
        struct frame vote = frame_of(i ? C : B, WIRE_AUTH_ACK);
        vote.current_epoch = 100;
        now += i * stall;
        hear(vote);
    }
    return !cluster_is_replica(m);
}

Test(succession, a_vote_that_is_read_after_the_election_has_expired_does_not_count)
{
    cr_assert(wins_with_votes_after(10));
    end();
    cr_assert_not(wins_with_votes_after(3 * test_config().node_timeout_ms));
}

static bool reclaims_dropped_import(bool decided, bool source_resumes)
{
    start_without_replica(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,slave " D " 0 0 1 connected\n"
                          B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"
                          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
                          D " 127.0.0.1:7003@17003" IN(SHARD_A) " master - 0 0 1 connected 0-5460\n"
                          "vars currentEpoch 3 lastVoteEpoch 0\n");
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " C " NAME " JOB " SLOTSRANGE 16383 16383");
    if (decided)
        give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    hear(claim_of(C, 3, 10922, 16382));
    tick_after(1);
    connect_to_ouro(claim_of(D, 1, 0, 5460));
    hear(claim_of(D, 1, 0, 5460));
    cr_assert_eq(migration_running(m), 0);
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    struct frame demoted = frame_of(D, WIRE_PONG);
    demoted.master = A;
    hear(demoted);
    pass_hearing(4 * test_config().node_timeout_ms + 3000, "b", claim_of(C, 3, 10922, 16382 + source_resumes));
    return cluster_owner(m, 16383) == node_of(A);
}

Test(succession, a_promoted_replica_reclaims_a_decided_import_that_its_master_had_dropped)
{
    cr_assert(reclaims_dropped_import(true, false));
    end();
    cr_assert_not(reclaims_dropped_import(true, true));
    end();
    cr_assert_not(reclaims_dropped_import(false, false));
}

Test(succession, an_outdated_table_does_not_complete_the_import_of_a_slot_that_is_returning)
{
    start_with_failed_master();
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 1, 1, 5460));
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 0 0");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert_eq(job().state, MIGRATION_STATE_RESOLVING);
    cr_assert_neq(cluster_owner(m, 0), node_of(A));
}

/* An UPDATE from a node with an old table can make the master the owner again, although the slot has left since. */
Test(succession, a_claim_from_before_the_decision_does_not_complete_an_import)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 0 0");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB " EPOCH 5");
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert_eq(job().state, MIGRATION_STATE_RESOLVING);
    cr_assert_neq(cluster_owner(m, 0), node_of(A));
}

Test(succession, a_replaced_target_neither_claims_the_slots_nor_reports_an_outcome)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame replica = claim_of(D, 1, 0, 5460);
    replica.master = A;
    pass_hearing(200, "bc", replica);
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    uint8_t bitmaps[3][WIRE_SLOTS] = { 0 };
    bitmaps[0][16000 / 8] = bitmaps[1][16000 / 8] = 3; /* busy and withheld */
    for (int i = 0; i < 200 && migration_running(m); i++) {
        pass_hearing(20, "b", claim_of(D, 5, 1, 5460));
        struct frame source = claim_of(C, 3, 10922, 15999);
        add_job_slots(&source, (const uint8_t *)bitmaps, sizeof bitmaps);
        hear(source);
    }
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    cr_assert_not_null(action_of(MIGRATION_ENDED));
    cr_assert_null(strstr(said(), "link:"));
    cr_assert_neq(cluster_owner(m, 16000), node_of(A));
}

Test(succession, a_master_that_returns_with_the_epoch_of_its_successor_is_no_target)
{
    serving(THREE_MASTERS);
    hear(claim_of(D, 4, 5461, 10921));
    hear(claim_of(B, 4, 1, 0));
    cr_assert_str_eq(give(MIGRATION_START, "SLOTSRANGE 5 6 NODE " B),
                     "ERR Target node has been replaced by another master of its shard");
    cr_assert_str_eq(give(MIGRATION_START, "SLOTSRANGE 5 6 NODE " D), "OK");
}

static uint64_t own_epoch(void)
{
    struct cluster_node_view v;
    cluster_view(m, node_of(A), &v);
    return v.config_epoch;
}

Test(succession, an_epoch_collision_does_not_put_a_master_ahead_of_its_successor)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    cr_assert_not(cluster_holds_back(m));
    while (!link_to(D))
        pass(20, "bc");
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 1, 100, 5460)); /* It withholds the other slots. */
    cr_assert_eq(cluster_owner(m, 100), node_of(D));
    cr_assert_eq(own_epoch(), 1);
    hear(claim_of(D, 1, 0, 5460));
    cr_assert(cluster_is_replica(m));
}

Test(succession, a_master_that_has_stalled_resolves_an_epoch_collision_after_a_majority_has_answered)
{
    start_without_replica(WITH_NODES("master", " master - 0 0 0"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    pass_hearing(200, "bc", claim_of(D, 0, 1, 0));
    tick_after(600);
    hear(claim_of(D, 1, 1, 0));
    cr_assert_eq(own_epoch(), 1);
    pass_hearing(200, "bc", claim_of(D, 1, 1, 0));
    cr_assert_eq(own_epoch(), 4);
}

Test(succession, a_conflict_about_several_slots_logs_one_warning)
{
    serving(THREE_MASTERS);
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    give(MIGRATION_SYNCED, "");
    saved(true);
    hear(claim_of(B, 9, 16000, 16001));
    int warnings = 0;
    for (size_t i = 0; i < acts.n; i++) {
        if (acts.v[i].kind != CLUSTER_TRACE || acts.v[i].trace.level != CLUSTER_TRACE_WARNING)
            continue;
        cr_assert_not_null(strstr(acts.v[i].trace.text, "2 slots starting at 16000"));
        warnings++;
    }
    cr_assert_eq(warnings, 1);
}

Test(succession, a_target_does_not_claim_slots_that_a_successor_of_the_source_serves)
{
    start_without_replica(WITH_NODES("master", " slave " C " 0 0 3"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    pass(200, "bc");
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    hear(claim_of(D, 4, 10922, 16383));
    give(MIGRATION_SYNCED, "");
    cr_assert_eq(cluster_owner(m, 16000), node_of(D));
    pass_hearing(500, "b", claim_of(D, 4, 10922, 16383));
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
}

Test(succession, a_predecessor_of_the_source_does_not_end_an_import_after_the_source_has_left_its_shard)
{
    start_without_replica(WITH_NODES("master", " slave " C " 0 0 3"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    pass(200, "bc");
    hear(claim_of(D, 4, 10922, 16383));
    hear(claim_of(C, 5, 10922, 16383));
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 5");
    struct frame moved = frame_of(C, WIRE_PONG);
    moved.master = B;
    for (int i = 0; i < 200 && migration_running(m); i++) {
        pass_hearing(20, "b", moved);
        hear(claim_of(D, 4, 16000, 16001));
        saved(true);
    }
    cr_assert_eq(job().state, MIGRATION_STATE_SUCCESS);
    cr_assert_eq(cluster_owner(m, 16000), node_of(A));
}

Test(succession, a_replica_believes_a_busy_source_that_has_given_slots_to_its_failed_master)
{
    start_with_failed_master();
    struct frame busy = claim_of(B, 9, 5462, 10921);
    add_job_slots(&busy, slots(2, 7000, 7000), WIRE_SLOTS);
    hear(busy);
    struct cluster_node_view master;
    cluster_view(m, node_of(D), &master);
    for (int from_source = 0; from_source < 2; from_source++) {
        struct frame update = frame_of(from_source ? B : C, WIRE_UPDATE);
        update.update.name = D;
        update.update.epoch = master.config_epoch;
        update.update.slots = slots(3, 5461, 5461);
        hear(update);
        cr_assert_eq(cluster_owner(m, 5461), node_of(from_source ? D : B));
    }
}

Test(succession, a_successor_completes_the_rest_of_an_import_whose_other_slots_have_moved_on)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 10919 10921");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    uint8_t dropped = 0;
    for (int i = 0; i < 500 && migration_running(m); i++) {
        pass_hearing(20, "", claim_of(B, 2, 5461, 10918));
        hear(claim_of(C, 9, 10920, 10920));
        if (find_action(CLUSTER_DROP_SLOT_KEYS))
            dropped |= find_action(CLUSTER_DROP_SLOT_KEYS)->drop.slots[10920 / 8];
        saved(true);
    }
    cr_assert_eq(dropped, 1 << 10920 % 8);
    for (int slot = 10919; slot <= 10921; slot++) {
        cr_assert_eq(cluster_owner(m, slot), node_of(slot == 10920 ? C : A));
        cr_assert_not(cluster_serves(migration_hidden(m), slot));
    }
}

Test(succession, a_candidate_skips_the_epoch_that_its_master_may_have_taken_to_end_an_export)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " B " NAME " JOB " SLOTSRANGE 5 6");
    struct cluster_command force = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_FORCE };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = force });
    struct frame request;
    cr_assert_neq(place_of_send(0, WIRE_AUTH_REQUEST, &request), SIZE_MAX);
    cr_assert_eq(request.current_epoch, 5);
}

Test(succession, a_successor_without_slots_keeps_the_keys_of_slots_that_its_predecessor_resumes)
{
    start_without_replica(EMPTY_SHARD);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 5, 5) });
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    hear(claim_of(D, 1, 5, 6));
    cr_assert_null(find_action(CLUSTER_DROP_SLOT_KEYS));
    hear(claim_of(B, 9, 5, 5));
    cr_assert_not_null(find_action(CLUSTER_DROP_SLOT_KEYS));
}

Test(succession, a_promoted_source_gives_a_third_master_only_the_slots_that_it_claims)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " B " NAME " JOB " SLOTSRANGE 5 6 CAPA ouro");
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    pass_hearing(1000, "b", claim_of(C, 3, 5, 5));
    cr_assert_eq(migration_running(m), 0);
    cr_assert_eq(cluster_owner(m, 5), node_of(C));
    cr_assert_eq(cluster_owner(m, 6), node_of(A));
}

Test(succession, a_failed_master_does_not_keep_slots_that_a_replayed_export_gave_it)
{
    begin(A " 127.0.0.1:7000@17000 myself,slave " B " 0 0 2 connected\n"
          B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"
          C " 127.0.0.1:7002@17002 master,fail - 0 0 3 connected 10922-16383\nvars currentEpoch 3 lastVoteEpoch 0\n");
    connect_to(B);
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " C " NAME " JOB " SLOTSRANGE 6000 6000");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " C " NAME " SHARD_A " SLOTSRANGE 6000 6000");
    cr_assert_eq(cluster_owner(m, 6000), node_of(C));
    pass(300, "b");
    cr_assert_eq(cluster_owner(m, 6000), node_of(B));
}

Test(succession, a_promoted_replica_revokes_a_decision_that_its_master_has_forgotten)
{
    begin(EMPTY_SHARD); /* The log keeps no ended jobs. */
    connect_to_ouro(claim_of(D, 1, 1, 0));
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 6000 6000");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    for (int i = 0; i < 10 && migration_running(m); i++) {
        tick_after(1100);
        hear(claim_of(D, 1, 1, 0));
    }
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
    tick_after(200);
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert_not_null(strstr(said(), "replicas: FINISH STATE FAILED NAME " JOB));
}

Test(succession, a_replica_of_a_failed_master_without_slots_follows_a_successor_that_it_already_knows)
{
    begin(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,slave " D " 0 0 1 connected\n"
          B " 127.0.0.1:7001@17001" IN(SHARD_A) " master - 0 0 2 connected\n"
          D " 127.0.0.1:7003@17003" IN(SHARD_A) " master,fail - 0 0 1 connected\n");
    tick_after(200);
    cr_assert_not_null(strstr(memory_of().p, "myself,slave " B));
}

Test(succession, an_old_export_gives_its_target_only_the_slots_that_the_target_claims_or_withholds)
{
    for (int withholds = 0; withholds < 2; withholds++) {
        if (withholds)
            end();
        start_without_replica(EMPTY_SHARD);
        give(MIGRATION_FROM_MASTER, "EXPORT TARGET " C " NAME " JOB " SLOTSRANGE 5 6 CAPA ouro");
        struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
        step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
        link_event(CLUSTER_LINK_DOWN, link_to(C), 0);
        pass(300, "b");
        connect_to_ouro(claim_of(C, 3, 10922, 16383));
        const uint8_t bitmaps[3][WIRE_SLOTS] = { { 1 << 5 }, { 1 << 5 } }; /* busy and withheld */
        struct frame answer = claim_of(C, 3, 5, withholds ? 4 : 5);
        if (withholds)
            add_job_slots(&answer, (const uint8_t *)bitmaps, sizeof bitmaps);
        pass_hearing(10000, "b", answer);
        cr_assert_eq(migration_running(m), 0);
        cr_assert_eq(cluster_owner(m, 5), node_of(C));
        cr_assert_eq(cluster_owner(m, 6), node_of(A));
    }
}

Test(succession, a_replaced_master_learns_from_a_third_node_that_a_withheld_slot_has_moved)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    c_withholds_from(16000, 9);
    for (int replaced = 0; replaced < 2; replaced++) {
        if (replaced)
            hear(claim_of(D, 4, 1, 5460));
        struct frame update = frame_of(B, WIRE_UPDATE);
        update.update.name = C;
        update.update.epoch = 9;
        update.update.slots = slots(2, 0, 0);
        hear(update);
        cr_assert_eq(cluster_owner(m, 0), node_of(replaced ? C : A));
    }
    cr_assert(cluster_is_replica(m));
}

Test(succession, a_master_tells_a_new_replica_which_slots_without_an_owner_have_their_keys_here)
{
    restart_with_keys_of_a_demoted_master();
    tick_after(200);
    cr_assert(migration_informs_replicas(m));
    give(MIGRATION_REPLICA_ONLINE, "");
    cr_assert_str_eq(said(), "replicas: UNOWNED 6000 6000;");
}

Test(succession, a_promoted_replica_reclaims_the_slots_whose_keys_its_master_has_reported)
{
    start_without_replica(FAILED_MASTER);
    struct frame demoted = frame_of(B, WIRE_PONG);
    demoted.master = C;
    hear(demoted);
    give(MIGRATION_FROM_MASTER, "UNOWNED 10921 10922");
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    pass_hearing(4 * test_config().node_timeout_ms + 3000, "", claim_of(C, 3, 10922, 15999));
    cr_assert_null(cluster_owner(m, 10920));
    cr_assert_eq(cluster_owner(m, 10921), node_of(A));
    cr_assert_eq(cluster_owner(m, 10922), node_of(C));
}

static bool accepts_bumpepoch(void)
{
    uint64_t before = own_epoch();
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    cr_assert_eq(acts.reply.error, own_epoch() == before);
    return !acts.reply.error;
}

Test(succession, a_master_refuses_bumpepoch_until_the_replica_that_it_voted_for_has_lost)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame replica = claim_of(D, 1, 0, 5460);
    replica.master = A;
    replica.current_epoch = 4;
    struct frame request = replica;
    request.type = WIRE_AUTH_REQUEST;
    request.mflags[0] |= WIRE_FORCEACK;
    hear(request);
    hear(replica);
    cr_assert_not(accepts_bumpepoch());
    pass_hearing(4 * test_config().node_timeout_ms, "bc", replica);
    cr_assert(accepts_bumpepoch());
}

Test(succession, a_master_refuses_bumpepoch_until_its_successor_is_forgotten)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 4, 1, 5460));
    cr_assert_not(accepts_bumpepoch());
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = { .kind = CLUSTER_FORGET, .name = BYTES(D) } });
    cr_assert(accepts_bumpepoch());
}

Test(succession, a_master_claims_no_unassigned_slot_while_the_successor_of_its_owner_is_silent)
{
    restart_with_keys_of_a_demoted_master(); /* B follows D, which this node still knows as a replica. */
    connect_to(C);
    pass(10 * test_config().node_timeout_ms, "c");
    cr_assert_not(cluster_holds_back(m));
    cr_assert_null(cluster_owner(m, 6000));
}

Test(succession, a_successor_with_other_slots_keeps_the_keys_of_slots_that_its_predecessor_resumes)
{
    start_with_failed_master();
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(B, 2, 5, 5));
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 5, 5) });
    hear(claim_of(D, 3, 5, 6));
    hear(claim_of(D, 3, 6, 6));
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert_eq(cluster_owner(m, 6), node_of(A));
    hear(claim_of(D, 3, 5, 5));
    cr_assert_eq(cluster_owner(m, 5), node_of(D));
    cr_assert_null(find_action(CLUSTER_DROP_SLOT_KEYS));
}

#define WITH_REPLACED_TARGET(role)                                                                                     \
    A " 127.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-5460\n"                                                 \
    B " 127.0.0.1:7001@17001" IN(SHARD_A) " master - 0 0 4 connected 5461-10921\n"                                     \
    C " 127.0.0.1:7002@17002" IN(SHARD_A) " " role " 0 0 3 connected\n"                                                \
    D " 127.0.0.1:7003@17003" IN(SHARD_A) " slave " C " 0 0 3 connected\n"                                             \
    "vars currentEpoch 5 lastVoteEpoch 0\n"

Test(succession, a_source_does_not_wait_for_a_replaced_target_that_an_outdated_replica_follows)
{
    for (int round = 0; round < 4; round++) {
        uint64_t epoch = round % 2 ? 5 : 3; /* With epoch 5, the target may have been promoted again. */
        if (round)
            end();
        begin_with_migrations(round < 2 ? WITH_REPLACED_TARGET("master,fail -") : WITH_REPLACED_TARGET("slave,fail " B),
                              A " migration eo," JOB "," C "," SHARD_A ",5-6 epoch 1\n");
        connect_to(B);
        link_event(CLUSTER_LINK_UP, link_to(D), 0);
        cr_assert_eq(migration_running(m), 1);
        struct frame replica = claim_of(D, epoch, 1, 0);
        replica.master = C;
        for (int i = 0; i < 200; i++) {
            pass_hearing(20, "", replica);
            hear(claim_of(B, 4, 5461, 10921));
        }
        cr_assert_eq(migration_running(m), epoch == 5);
    }
}

Test(succession, a_source_waits_for_its_own_former_replica_if_the_target_follows_that_node)
{
    begin_with_migrations(WITH_REPLICA(" 0-5460"), A " migration eo," JOB "," C "," C ",5-6 epoch 1\n");
    connect_to(B);
    connect_to(C);
    struct frame first = frame_of(C, WIRE_PONG), second = frame_of(B, WIRE_PONG);
    first.master = B;
    second.master = D;
    for (int i = 0; i < 1000; i++) {
        pass_hearing(20, "", second);
        hear(first);
    }
    cr_assert_not(cluster_holds_back(m));
    cr_assert_eq(migration_running(m), 1);
}

Test(succession, an_old_import_does_not_take_a_slot_from_a_later_owner_that_has_failed)
{
    start_without_replica(FAILED_MASTER);
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 10922 10922");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    pass(2 * test_config().node_timeout_ms, "b");
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    for (int i = 0; i < 200; i++) {
        pass(20, "b");
        saved(true);
    }
    cr_assert_eq(job().state, MIGRATION_STATE_RESOLVING);
    cr_assert_eq(cluster_owner(m, 10922), node_of(C));
}

Test(succession, a_master_that_loses_its_last_slot_stays_for_the_keys_of_a_slot_without_an_owner)
{
    restart_with_keys_of_a_demoted_master();
    connect_to(C);
    hear(claim_of(C, 9, 0, 5460));
    cr_assert_eq(cluster_owner(m, 0), node_of(C));
    cr_assert_not(cluster_is_replica(m));
}

Test(succession, a_promoted_replica_keeps_loaded_keys_of_a_granted_slot_until_another_shard_claims_it)
{
    start_with_failed_master();
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 15999, 15999) });
    c_withholds_from(15999, 3);
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert_null(find_action(CLUSTER_DROP_SLOT_KEYS));
    hear(claim_of(C, 3, 10922, 15999));
    cr_assert_not_null(find_action(CLUSTER_DROP_SLOT_KEYS));
}

static void take_over_by_force(void)
{
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
}

Test(succession, an_isolated_master_with_a_replica_refuses_bumpepoch_until_it_is_assigned_a_slot)
{
    start_without_replica(WITH_REPLICA(" 1-5460"));
    pass(2500, "bc");
    pass(5000, "");
    cr_assert_not(accepts_bumpepoch());
    struct cluster_command add = { .kind = CLUSTER_ADDSLOTS, .ranges = &(struct cluster_range){ 0, 0 }, .n_ranges = 1 };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = add });
    cr_assert(accepts_bumpepoch());
}

Test(succession, a_master_that_was_just_marked_as_failed_postpones_an_epoch_collision)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    struct frame failed = frame_of(B, WIRE_FAIL);
    failed.fail.name = A;
    cr_assert(accepts_bumpepoch());
    hear(failed);
    hear(claim_of(C, 4, 10922, 16383));
    cr_assert_eq(own_epoch(), 4);
    pass_hearing(2500, "b", claim_of(C, 4, 10922, 16383));
    cr_assert_eq(own_epoch(), 5);
}

Test(succession, a_replaced_master_completes_an_import_without_a_new_epoch)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    struct frame replica = claim_of(D, 1, 0, 5460);
    replica.master = A;
    pass_hearing(200, "bc", replica);
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    for (int i = 0; i < 100; i++) {
        pass_hearing(20, "b", claim_of(D, 4, 1, 5460));
        hear(claim_of(C, 3, 10922, 15999));
    }
    cr_assert_eq(cluster_owner(m, 16000), node_of(A));
    cr_assert_eq(own_epoch(), 1);
}

Test(succession, a_former_master_does_not_keep_the_epoch_under_which_it_was_listed_as_a_replica)
{
    serving(THREE_MASTERS);
    hear(claim_of(D, 0, 1, 0));
    struct cluster_node_view v;
    cluster_view(m, node_of(D), &v);
    cr_assert_eq(v.config_epoch, 0);
}

Test(succession, a_replaced_master_that_exports_its_last_slots_follows_its_successor)
{
    start_without_replica(WITH_REPLICA(" 5-7"));
    pass(2500, "bc");
    while (!link_to(D))
        pass(20, "bc");
    export_until_paused(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 4, 7, 7));
    give(MIGRATION_MESSAGE, "FINISH");
    pass_hearing(200, "b", claim_of(C, 1, 5, 6));
    cr_assert_not_null(strstr(memory_of().p, "myself,slave " D));
}

Test(succession, a_slot_that_was_exported_to_an_unknown_master_does_not_count_as_never_assigned)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " NOBODY_KNOWN " NAME " JOB " SLOTSRANGE 5 6");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    take_over_by_force();
    cr_assert_not_null(strstr(migration_file(), "unclaimed 5-6 owner -"));
}

Test(succession, a_failed_master_with_a_successor_loses_the_slots_that_it_withheld)
{
    begin_with_migrations(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,slave " D " 0 0 1 connected\n"
                          B " 127.0.0.1:7001@17001" IN(SHARD_A) " master - 0 0 2 connected 5461-10921\n"
                          D " 127.0.0.1:7003@17003" IN(SHARD_A) " master,fail - 0 0 1 connected 5\n",
                          A " unclaimed 5-5 owner " D "\n");
    connect_to(B);
    pass(2000, "b");
    cr_assert_eq(cluster_owner(m, 5), node_of(D));
    pass(8000, "b");
    cr_assert_null(cluster_owner(m, 5));
    cr_assert_not_null(strstr(memory_of().p, "myself,slave " B));
}

/* This replica has a failed master, and the slots of B have no owner. */
static void start_with_unowned_slots(void)
{
    start_without_replica(FAILED_MASTER);
    struct frame demoted = frame_of(B, WIRE_PONG);
    demoted.master = C;
    hear(demoted);
}

Test(succession, keys_from_the_data_files_justify_a_claim_only_after_all_other_nodes_had_their_turn)
{
    start_with_unowned_slots();
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 6000, 6000) });
    take_over_by_force();
    pass_hearing(15000, "", claim_of(C, 3, 10922, 15999));
    cr_assert_null(cluster_owner(m, 6000));
    pass_hearing(10000, "", claim_of(C, 3, 10922, 15999));
    cr_assert_eq(cluster_owner(m, 6000), node_of(A));
}

Test(succession, an_outdated_import_does_not_delete_the_keys_of_a_slot_without_an_owner)
{
    start_with_unowned_slots();
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 6000 6000");
    give(MIGRATION_FROM_MASTER, "UNOWNED 6000 6000");
    take_over_by_force();
    pass_hearing(11000, "", claim_of(C, 3, 10922, 15999));
    cr_assert_eq(cluster_owner(m, 6000), node_of(A));
}

Test(succession, a_restarted_source_yields_to_a_target_that_has_granted_the_slots_on_under_a_lower_epoch)
{
    begin_with_migrations(A " 127.0.0.1:7000@17000 myself,master - 0 0 4 connected 0-5460\n"
                          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n",
                          A " migration eo," JOB "," C "," C ",5-5 epoch 1\n");
    link_event(CLUSTER_LINK_UP, link_to(C), 0);
    const uint8_t bitmaps[3][WIRE_SLOTS] = { { 1 << 5 }, { 1 << 5 }, { 1 << 5 } };
    struct frame answer = frame_of(C, WIRE_PONG);
    add_job_slots(&answer, (const uint8_t *)bitmaps, sizeof bitmaps);
    pass_hearing(5000, "", answer);
    cr_assert_eq(cluster_owner(m, 5), node_of(C));
}

Test(succession, a_restart_does_not_forget_that_a_slot_without_an_owner_belongs_to_this_shard)
{
    start_with_unowned_slots();
    give(MIGRATION_FROM_MASTER, "UNOWNED 6000 6001");
    take_over_by_force();
    const char *conf = memory_of().p, *migrations = migration_file();
    end();
    begin_with_migrations(conf, migrations);
    connect_to(C);
    pass(12000, "c");
    cr_assert_eq(cluster_owner(m, 6001), node_of(A));
    cr_assert_null(cluster_owner(m, 6002));
}

static void start_as_replaced_master(void)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    pass_hearing(5000, "bc", claim_of(D, 4, 1, 5460));
}

Test(succession, a_replaced_master_keeps_loaded_keys_of_its_successor)
{
    start_as_replaced_master();
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 5, 5) });
    cr_assert_null(find_action(CLUSTER_DROP_SLOT_KEYS));
}

Test(succession, a_replaced_master_names_its_successor_when_it_is_asked_for_an_outcome)
{
    start_as_replaced_master();
    struct frame question = frame_of(C, WIRE_PING), update;
    question.secret = 7;
    add_job_slots(&question, slots(0, 16000, 16000), WIRE_SLOTS);
    receive(accepted(), &question);
    cr_assert_neq(place_of_send(link_to(C), WIRE_UPDATE, &update), SIZE_MAX);
    cr_assert_arr_eq(update.update.name, D, CLUSTER_NAME);
}

Test(succession, a_failed_export_returns_slots_whose_claim_the_target_has_withdrawn)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " B " NAME " JOB " SLOTSRANGE 5 6");
    hear(claim_of(B, 4, 5, 5));
    hear(claim_of(B, 4, 1, 0));
    give(MIGRATION_FROM_MASTER, "FINISH STATE FAILED NAME " JOB);
    cr_assert_eq(cluster_owner(m, 5), node_of(D));
}

Test(succession, a_replaced_master_that_restarts_without_slots_follows_its_successor)
{
    begin(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,master - 0 0 1 connected\n"
          B " 127.0.0.1:7001@17001" IN(SHARD_A) " master - 0 0 2 connected 5461-10921\n");
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 6000, 6000) });
    connect_to(B);
    pass(7000, "b");
    cr_assert(cluster_is_replica(m));
}

Test(succession, an_old_import_does_not_take_a_slot_that_a_later_owner_grants_to_this_shard)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 10922 10922");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB " EPOCH 3");
    hear(claim_of(C, 5, 10922, 15999));
    take_over_by_force();
    uint8_t bitmaps[3][WIRE_SLOTS] = { 0 };
    for (int i = 0; i < 2; i++)
        memcpy(bitmaps[i], slots(2, 10922, 10922), WIRE_SLOTS);
    struct frame answer = claim_of(C, 5, 10923, 15999);
    add_job_slots(&answer, (const uint8_t *)bitmaps, sizeof bitmaps);
    pass_hearing(6000, "b", answer);
    cr_assert_eq(migration_running(m), 0);
    cr_assert_eq(cluster_owner(m, 10922), node_of(C));
}

Test(succession, a_candidate_pauses_for_a_better_sibling_when_the_votes_stay_split)
{
    start_without_replica(FAILED_MASTER);
    struct frame sibling = frame_of(B, WIRE_PONG);
    sibling.master = D;
    sibling.offset = 100;
    struct frame request = sibling;
    request.type = WIRE_AUTH_REQUEST;
    bool asked_in_second[16] = { false };
    for (int ms = 0; ms < 16000; ms += 20) {
        tick_after(20);
        asked_in_second[ms / 1000] |= sent(0, WIRE_AUTH_REQUEST);
        hear(sibling);
        hear(request);
    }
    cr_assert(asked_in_second[7]);
    cr_assert_not(asked_in_second[10]);
    cr_assert(asked_in_second[15]);
}

Test(succession, a_promoted_target_does_not_claim_over_a_master_that_answers_during_the_commit)
{
    start_with_failed_master();
    give(MIGRATION_FROM_MASTER, "ESTABLISH SOURCE " B " NAME " JOB " SLOTSRANGE 10921 10921");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    take_over_by_force();
    for (int i = 0; i < 20; i++)
        pass_hearing(20, "c", claim_of(B, 2, 5461, 10920));
    hear(claim_of(C, 9, 10921, 16383));
    give(MIGRATION_SYNCED, "");
    pass_hearing(300, "", claim_of(B, 2, 5461, 10920));
    cr_assert_eq(cluster_owner(m, 10921), node_of(C));
}

Test(succession, a_replica_that_ends_a_cycle_gives_up_its_manual_failover)
{
    begin(A " 127.0.0.1:7000@17000 myself,slave " B " 0 0 2 connected\n"
          B " 127.0.0.1:7001@17001 master - 0 0 2 connected\n");
    connect_to(B);
    struct frame follows = frame_of(B, WIRE_PONG);
    follows.master = A;
    pass_hearing(3500, "", follows);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_FAILOVER });
    pass_hearing(4000, "", follows);
    cr_assert_not(cluster_is_replica(m));
    cr_assert_gt(cluster_deadline(m), now);
}

Test(succession, an_earlier_owner_does_not_take_the_slots_of_a_failed_master_that_has_a_successor)
{
    start_with_failed_master();
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 7, 0, 5460));
    struct frame sibling = frame_of(B, WIRE_PONG), failed = frame_of(C, WIRE_FAIL);
    sibling.master = D;
    hear(sibling);
    hear(claim_of(B, 8, 0, 0));
    link_event(CLUSTER_LINK_DOWN, link_to(D), 0);
    failed.fail.name = D;
    hear(failed);
    hear(claim_of(C, 3, 5, 5));
    cr_assert_eq(cluster_owner(m, 5), node_of(D));
}

Test(succession, a_restarted_successor_completes_an_import_that_its_predecessor_has_claimed)
{
    begin_with_migrations(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,master - 0 0 5 connected 0-5460\n"
                          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
                          D " 127.0.0.1:7003@17003" IN(SHARD_A) " master - 0 0 1 connected\n",
                          A " migration iod," JOB "," C "," C ",16383-16383 epoch 1\n");
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 16383, 16383) });
    link_event(CLUSTER_LINK_UP, link_to(C), 0);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    uint8_t bitmaps[3][WIRE_SLOTS] = { 0 };
    for (int i = 0; i < 2; i++)
        memcpy(bitmaps[i], slots(2, 16383, 16383), WIRE_SLOTS);
    for (int i = 0; i < 200; i++) {
        pass_hearing(20, "", claim_of(D, 4, 16383, 16383));
        struct frame answer = claim_of(C, 3, 10922, 16382);
        add_job_slots(&answer, (const uint8_t *)bitmaps, sizeof bitmaps);
        hear(answer);
    }
    cr_assert_eq(cluster_owner(m, 16383), node_of(A));
}

Test(succession, a_master_resolves_an_epoch_collision_with_a_replaced_master_whatever_their_ids_are)
{
    begin(D " 127.0.0.1:7003@17003 myself,master - 0 0 2 connected\n"
          B " 127.0.0.1:7001@17001" IN(SHARD_A) " master - 0 0 2 connected 5461-10921\n"
          C " 127.0.0.1:7002@17002" IN(SHARD_A) " master - 0 0 3 connected\n");
    connect_to(B);
    cr_assert_not_null(strstr(memory_of().p, "currentEpoch 4"));
}

#define SHARD_B "4444444444444444444444444444444444444444"

/* B and D are masters of one shard, and both have epoch 4. */
#define TIED_MASTERS                                                                                                   \
    A " 127.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-5460\n"                                                 \
    B " 127.0.0.1:7001@17001" IN(SHARD_B) " master,fail - 0 0 4 connected 5461-9999\n"                                 \
    C " 127.0.0.1:7002@17002 master - 0 0 4 connected 10922-16383\n"                                                   \
    D " 127.0.0.1:7003@17003" IN(SHARD_B) " master - 0 0 4 connected 10000-10921\n"                                    \
    "vars currentEpoch 4 lastVoteEpoch 0\n"

Test(succession, a_live_master_with_slots_wins_a_tie_only_against_a_failed_master_of_its_shard)
{
    begin(TIED_MASTERS);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 4, 5461, 11000));
    cr_assert_eq(cluster_owner(m, 5461), node_of(D));
    cr_assert_eq(cluster_owner(m, 11000), node_of(C));
}

Test(succession, a_master_that_has_replaced_its_own_successor_does_not_lose_a_tie)
{
    begin(A " 127.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-5460\n"
          B " 127.0.0.1:7001@17001" IN(SHARD_B) " master - 0 0 2 connected 5461-10921\n"
          C " 127.0.0.1:7002@17002" IN(SHARD_B) " slave " B " 0 0 2 connected\n"
          D " 127.0.0.1:7003@17003" IN(SHARD_B) " slave " B " 0 0 2 connected\nvars currentEpoch 3 lastVoteEpoch 0\n");
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    link_event(CLUSTER_LINK_UP, link_to(C), 0);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 4, 5461, 10921));
    struct frame follows = claim_of(D, 5, 5461, 10921);
    follows.master = B;
    follows.flags = CLUSTER_NODE_REPLICA | CLUSTER_NODE_MYSELF;
    hear(follows);
    hear(claim_of(B, 5, 5461, 10921));
    hear(claim_of(C, 5, 5461, 10921));
    cr_assert_eq(cluster_owner(m, 5461), node_of(B));
}

Test(succession, a_source_tells_a_candidate_with_an_outdated_claim_about_its_granted_slots)
{
    cr_assert_not(source_votes_for_a_replica_of_the_target(1, false));
    struct frame update;
    cr_assert_neq(place_of_send(link_to(D), WIRE_UPDATE, &update), SIZE_MAX);
    cr_assert(cluster_serves(update.update.slots, 5));
}

Test(succession, slots_that_an_update_omitted_are_released_when_the_master_itself_omits_them)
{
    start_without_replica(EMPTY_SHARD);
    struct frame f = frame_of(B, WIRE_UPDATE);
    f.update.name = D;
    for (int slot = 5; slot <= 6; slot++) {
        f.update.epoch = (uint64_t)slot;
        f.update.slots = slots(3, slot, slot);
        hear(f);
    }
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    hear(claim_of(D, 6, 6, 6));
    hear(claim_of(B, 4, 5, 5));
    cr_assert_eq(cluster_owner(m, 5), node_of(B));
}

/* Its new epoch would be higher than that of the election. */
Test(succession, a_source_that_has_voted_for_its_own_replica_resumes_only_after_that_election)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    grant_and_lose_link();
    struct frame f = vote_for_own_replica();
    pass_hearing(1500, "bc", f);
    cr_assert_eq(job().state, MIGRATION_STATE_RESOLVING);
    pass_hearing(2 * test_config().node_timeout_ms + 2000, "bc", f);
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
}

/* The first answer on a link does not show yet that the sender is an Ouro node. */
Test(succession, a_restarted_source_gives_the_shard_of_its_target_only_the_slots_that_it_claims)
{
    begin_with_migrations(A " 127.0.0.1:7000@17000 myself,master - 0 0 4 connected 0-5460\n"
                          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
                          "vars currentEpoch 4 lastVoteEpoch 0\n",
                          A " migration eo," JOB "," C "," C ",5-6 epoch 4\n");
    tick_after(20);
    link_event(CLUSTER_LINK_UP, link_to(C), 0);
    hear(claim_of(C, 3, 5, 5));
    cr_assert_eq(cluster_owner(m, 5), node_of(C));
    cr_assert_eq(cluster_owner(m, 6), node_of(A));
}

Test(succession, an_inherited_export_does_not_name_a_slot_that_has_returned_to_a_sibling)
{
    begin(A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,slave " D " 0 0 1 connected\n"
          B " 127.0.0.1:7001@17001" IN(SHARD_A) " master - 0 0 2 connected\n"
          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
          D " 127.0.0.1:7003@17003" IN(SHARD_A) " master - 0 0 1 connected 0-5460\n"
          "vars currentEpoch 3 lastVoteEpoch 0\n");
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    link_event(CLUSTER_LINK_UP, link_to(C), 0);
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " C " NAME " JOB " SLOTSRANGE 5 6 CAPA ouro");
    hear(claim_of(C, 4, 6, 6));
    hear(claim_of(B, 5, 6, 6));
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER } });
    cr_assert_neq(migration_of_slot(m, 5), 0);
    cr_assert_eq(migration_of_slot(m, 6), 0);
    cr_assert_eq(cluster_owner(m, 6), node_of(B));
}

Test(succession, a_replaced_master_that_has_not_founded_a_strong_shard_keeps_its_slots_as_a_new_shard)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    pass_hearing(100, "bc", claim_of(D, 4, 1, 5460));
    repl.strong.on = true;
    pass_hearing(10000, "bc", claim_of(D, 4, 1, 5460));
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert_eq(me.slots, 1);
    cr_assert_str_neq(me.shard, SHARD_A);
}

/* We are A, the replica of D, which has become the replica of B. */
#define CHAIN(role_of_b)                                                                                               \
    A " 127.0.0.1:7000@17000" IN(SHARD_A) " myself,slave " D " 0 0 1 connected\n"                                      \
    D " 127.0.0.1:7003@17003" IN(SHARD_A) " slave " B " 0 0 1 connected\n"                                             \
    B " 127.0.0.1:7001@17001" IN(SHARD_A) " " role_of_b " 0 0 1 connected\n"

static const struct cluster_action *action_to_follow_b(void)
{
    for (size_t i = 0; i < acts.n; i++)
        if (acts.v[i].kind == CLUSTER_FOLLOW && acts.v[i].follow.port == 7001)
            return &acts.v[i];
    return NULL;
}

static void check_that_the_guard_stays_on(const char *conf)
{
    begin(conf);
    if (!action_to_follow_b()) {
        link_event(CLUSTER_LINK_UP, link_to(B), 0);
        hear(claim_of(B, 4, 0, 16383));
    }
    for (int i = 0; i < 20 && !action_to_follow_b(); i++)
        tick_after(20);
    cr_assert_not_null(action_to_follow_b());
    cr_assert_not(action_to_follow_b()->follow.ordered);
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert_str_eq(me.shard, SHARD_A);
}

Test(succession, a_replica_that_restarts_in_a_chain_stays_in_its_shard)
{
    check_that_the_guard_stays_on(CHAIN("master -"));
}

Test(succession, a_replica_that_restarts_behind_a_cycle_stays_in_its_shard)
{
    check_that_the_guard_stays_on(CHAIN("slave " D));
}

/* Returns the extension of this type in the answer to a PING of an Ouro node. */
static struct bytes extension_in_answer_to(struct frame ping, uint16_t type)
{
    struct frame pong;
    struct wire_ext x;
    size_t at = 0;
    cluster_link_id link = accepted();
    ping.type = WIRE_PING;
    ping.secret = 7;
    ping.flags |= CLUSTER_NODE_EXTENSIONS;
    receive(link, &ping);
    cr_assert_neq(place_of_send(link, WIRE_PONG, &pong), SIZE_MAX);
    cr_assert(wire_ext_find(pong.ext, type, &at, &x));
    return x.text;
}

static bool reports_import_to(struct frame ping)
{
    return cluster_serves((const uint8_t *)extension_in_answer_to(ping, WIRE_EXT_MIGRATIONS).p, 16000);
}

Test(succession, another_master_of_the_shard_hears_of_an_import_only_once_it_is_decided)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    import_until_requested(true);
    struct frame sibling = claim_of(D, 0, 16000, 16001), replica = sibling;
    replica.master = A;
    cr_assert(reports_import_to(frame_of(C, WIRE_PING)));
    cr_assert(reports_import_to(replica));
    cr_assert_not(reports_import_to(sibling));
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    cr_assert(reports_import_to(sibling));
}

Test(succession, the_successor_of_a_master_that_lost_data_asks_every_master_before_it_resumes_an_export)
{
    start_without_replica(A " 127.0.0.1:7000@17000 myself,slave " D " 0 0 1 connected\n"
                          B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"
                          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
                          D " 127.0.0.1:7003@17003 master,fail - 0 0 1 connected 0-5460\n"
                          NOBODY_KNOWN " 127.0.0.1:7004@17004 master,fail - 0 0 0 connected\n");
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " C " NAME " JOB " SLOTSRANGE 5 6 CAPA ouro");
    repl.master_lost = true;
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER } });
    repl.master_lost = false;
    pass(500, "bc");
    cr_assert_eq(job().state, MIGRATION_STATE_RESOLVING);
    link_event(CLUSTER_LINK_UP, link_to(NOBODY_KNOWN), 0);
    pass_hearing(500, "bc", claim_of(NOBODY_KNOWN, 2, 5, 6));
    cr_assert_eq(cluster_owner(m, 5), node_of(NOBODY_KNOWN));
}

Test(succession, a_valkey_target_gets_the_grant_only_after_it_has_heard_the_new_epoch_of_the_source)
{
    serving(THREE_MASTERS);
    export_until_paused(false);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    saved(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    pass(100, "bcd");
    cr_assert_eq(job().state, MIGRATION_STATE_PAUSED);
    struct frame answer = frame_of(C, WIRE_PONG);
    answer.current_epoch = 4;
    hear(answer);
    cr_assert_str_eq(said(), "link: FAILOVER-GRANTED;");
}

Test(succession, a_target_outbids_a_claim_with_its_own_epoch_from_the_shard_of_the_source)
{
    serving(THREE_MASTERS);
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    give(MIGRATION_SYNCED, "");
    saved(true);
    struct frame tie = claim_of(C, 4, 10922, 16383), pong;
    tie.current_epoch = 5;
    hear(tie);
    cr_assert_neq(place_of_send(link_to(C), WIRE_PONG, &pong), SIZE_MAX);
    cr_assert_eq(pong.config_epoch, 6);
    cr_assert(cluster_serves(pong.slots, 16000));
}

Test(succession, an_old_export_does_not_hide_that_a_replica_lacks_a_slot_that_has_returned)
{
    start_without_replica(FAILED_MASTER);
    give(MIGRATION_FROM_MASTER, "EXPORT TARGET " C " NAME " JOB " SLOTSRANGE 5 6 CAPA ouro");
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB " EPOCH 4");
    struct frame f = frame_of(B, WIRE_UPDATE), ping = frame_of(B, WIRE_PING);
    f.update.name = D;
    f.update.slots = slots(3, 0, 5);
    f.update.epoch = 4;
    hear(f);
    cr_assert_neq(migration_of_slot(m, 5), 0);
    f.update.epoch = 5;
    hear(f);
    cr_assert_not(asks_for_votes_within(6000, &ping));
    cr_assert_neq(migration_of_slot(m, 6), 0);
}

Test(succession, a_candidate_against_a_master_that_lost_data_pauses_for_a_better_sibling)
{
    start_without_replica(A " 127.0.0.1:7000@17000 myself,slave " B " 0 0 2 connected\n"
                          B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"
                          C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"
                          D " 127.0.0.1:7003@17003 slave " B " 0 0 2 connected\n");
    connect_to(D);
    repl.master_lost = true;
    struct frame sibling = frame_of(D, WIRE_PONG);
    sibling.offset = 100;
    pass_hearing(4 * test_config().node_timeout_ms + 100, "bc", sibling);
    sibling.type = WIRE_AUTH_REQUEST;
    hear(sibling);
    cr_assert_not(asks_for_votes_within(5000, &sibling));
    cr_assert(asks_for_votes_within(3000, &sibling));
}

Test(succession, a_candidate_reports_how_far_it_followed_the_previous_history_of_its_master)
{
    start_without_replica(FAILED_MASTER);
    repl = (struct cluster_repl){ .link_up = true, .id = HISTORY, .offset = 300 };
    tick_after(1);
    repl = (struct cluster_repl){ .link_up = true, .id = LATER_HISTORY, .offset = 400 };
    struct frame ping = frame_of(B, WIRE_PING);
    cr_assert(asks_for_votes_within(6000, &ping));
    const uint64_t expected[] = { 0, htobe64(LATER_HISTORY), htobe64(300), htobe64(HISTORY) };
    cr_assert(bytes_eq(extension_in_answer_to(ping, WIRE_EXT_BARRIER), bytes_of(expected, sizeof expected)));
}
