/* Failovers without an ownership map: replaced masters, outdated claims, and masters without slots. */
#include "cluster/machine.h"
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

static bool stands_while_master_says(uint64_t lineage, msec_t ms)
{
    struct frame pong = claim_of(D, 1, 0, 5460);
    pong.lineage = lineage;
    pong.state = 1;
    for (msec_t until = now + ms; now < until;) {
        hear(pong);
        pass(100, "bc");
        if (m->election.state != ELECTION_IDLE)
            return true;
    }
    return false;
}

Test(succession, a_stale_replica_lets_its_master_resume_after_a_long_load)
{
    enum { LOADING = 4, LOADED = 6 };
    start_without_replica(FAILED_MASTER);
    m->config.node_timeout_ms = 4000;
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
    cr_assert_not(stands_while_master_says(LOADING, 4200));
    cr_assert_not(stands_while_master_says(LOADED, 2500));
    cr_assert(stands_while_master_says(LOADED, 1000), "a master that does not resume is replaced");
}

static void start_with_failed_master(void)
{
    begin(FAILED_MASTER);
    connect_to(B);
    link_event(CLUSTER_LINK_UP, link_to(C), 0);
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

Test(succession, a_voter_that_has_missed_the_move_of_a_master_votes_for_its_replica)
{
    cr_assert(votes_for_a_replica_in(NOBODY_KNOWN, 3));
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
    pass(200, "bc");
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

static uint64_t own_epoch(void)
{
    struct cluster_node_view v;
    cluster_view(m, node_of(A), &v);
    return v.config_epoch;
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

Test(succession, a_master_that_was_just_marked_as_failed_postpones_an_epoch_collision)
{
    start_without_replica(WITH_REPLICA(" 0-5460"));
    pass(2500, "bc");
    struct frame failed = frame_of(B, WIRE_FAIL);
    failed.fail.name = A;
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    hear(failed);
    hear(claim_of(C, 4, 10922, 16383));
    cr_assert_eq(own_epoch(), 4);
    pass_hearing(2500, "b", claim_of(C, 4, 10922, 16383));
    cr_assert_eq(own_epoch(), 5);
}

Test(succession, a_former_master_does_not_keep_the_epoch_under_which_it_was_listed_as_a_replica)
{
    serving(THREE_MASTERS);
    hear(claim_of(D, 0, 1, 0));
    struct cluster_node_view v;
    cluster_view(m, node_of(D), &v);
    cr_assert_eq(v.config_epoch, 0);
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

Test(succession, a_valkey_target_gets_the_grant_only_after_it_has_heard_the_new_epoch_of_the_source)
{
    serving(THREE_MASTERS);
    export_until_paused(false);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command.kind = CLUSTER_BUMPEPOCH });
    saved(true);
    give(MIGRATION_MESSAGE, "REQUEST-FAILOVER");
    cr_assert_eq(job().state, MIGRATION_STATE_PAUSED);
    pass(100, "bcd");
    cr_assert_eq(job().state, MIGRATION_STATE_GRANTED);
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
