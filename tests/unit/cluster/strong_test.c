/* Strong mode in the cluster: witness messages on the bus, the promotion of a candidate, and reads on replicas. */
#include "cluster/migration/migration.h"
#include "tests/unit/cluster/harness.h"

/* This node is A, and both A and D are replicas of B. C and E are the other masters. */
#define E NOBODY_KNOWN
#define AS_REPLICA                                                     \
    A " 127.0.0.1:7000@17000 myself,slave " B " 0 0 2 connected\n"     \
    B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"    \
    C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n"   \
    D " 127.0.0.1:7003@17003 slave " B " 0 0 2 connected\n"            \
    E " 127.0.0.1:7004@17004 master - 0 0 1 connected 0-5460\n"        \
    "vars currentEpoch 3 lastVoteEpoch 0\n"

enum { SLOT = 6000 };

/* Returns the node's inbound link, which is verified only if the node runs Ouro. */
static cluster_link_id join(const char *name, bool is_ouro)
{
    struct frame ping, f = frame_of(name, WIRE_PONG);
    cluster_link_id id = link_to(name);
    link_event(CLUSTER_LINK_UP, id, 0);
    cr_assert_neq(place_of_send(id, WIRE_PING, &ping), SIZE_MAX);
    uint64_t secret = ping.secret;
    f.flags |= CLUSTER_NODE_EXTENSIONS;
    receive(id, &f);
    f.type = WIRE_PING;
    f.echo = is_ouro ? secret : 0;
    id = accepted();
    receive(id, &f);
    return id;
}

static void hear(cluster_link_id id, const char *name, struct witness_line line, bool needs_successor)
{
    char ext[64];
    struct wire_ext x = { .type = WIRE_EXT_WITNESS, .witness = { line, needs_successor, true } };
    struct frame f = frame_of(name, WIRE_PONG);
    f.flags |= CLUSTER_NODE_EXTENSIONS;
    f.ext = bytes_of(ext, wire_ext_put(ext, &x));
    f.extensions = 1;
    f.mflags[0] |= WIRE_EXT_DATA;
    receive(id, &f);
}

/* The witness message that this step sent on the link. Its witness ID is 0 if there was none. */
static struct witness_line told(cluster_link_id id)
{
    struct frame f;
    struct wire_ext x;
    size_t at = 0;
    while (place_of_send(id, WIRE_PONG, &f) != SIZE_MAX && wire_ext_next(f.ext, &at, &x))
        if (x.type == WIRE_EXT_WITNESS)
            return x.witness.line;
    return (struct witness_line){ 0 };
}

Test(witnesses, only_a_verified_ouro_node_sees_the_extension_and_gets_answers)
{
    begin(THREE_MASTERS);
    cluster_link_id from_c = join(C, false);
    cluster_link_id from_b = join(B, true);
    cr_assert_eq(told(from_b).witness, 0u, "neither node is in strong mode");
    hear(link_to(C), C, (struct witness_line){ WITNESS_HERE, 33 }, false);
    cr_assert_eq(told(link_to(C)).witness, 0u);
    hear(from_b, B, (struct witness_line){ WITNESS_HERE, 22 }, false);
    uint64_t id = told(link_to(B)).witness;
    cr_assert_neq(id, 0u);

    hear(from_c, C, (struct witness_line){ WITNESS_ASK, id, 8, 7 }, false);
    hear(accepted(), B, (struct witness_line){ WITNESS_ASK, id, 8, 7 }, false);
    cr_assert_eq(told(link_to(B)).witness, 0u);
    hear(from_b, B, (struct witness_line){ WITNESS_ASK, id, 7, 8 }, false);
    struct witness_line answer = told(link_to(B));
    cr_assert(answer.kind == WITNESS_SAYS && answer.first == 7 && answer.second == 8);
    end();
}

Test(witnesses, nodes_of_other_shards_are_reported_and_asked_until_they_fail)
{
    begin(AS_REPLICA);
    repl.strong.on = repl.strong.replica = true;
    hear(join(D, true), D, (struct witness_line){ WITNESS_HERE, 44 }, false);
    cr_assert_null(find_action(CLUSTER_WITNESS_HEARD));
    cluster_link_id from_c = join(C, true);
    hear(from_c, C, (struct witness_line){ WITNESS_HERE, 33 }, false);
    cr_assert_eq(find_action(CLUSTER_WITNESS_HEARD)->witness.line.witness, 33u);

    step((struct cluster_event){ .kind = CLUSTER_WITNESS_ASK, .question = { WITNESS_ASK, 33, 7, 8 } });
    cr_assert_eq(told(link_to(C)).kind, WITNESS_ASK);
    cr_assert_not(sent(link_to(D), WIRE_PONG));
    hear(from_c, C, (struct witness_line){ WITNESS_SAYS, 33, 8, 7 }, false);
    cr_assert_eq(find_action(CLUSTER_WITNESS_ANSWER)->witness.line.first, 8u);

    link_event(CLUSTER_LINK_DOWN, link_to(C), CLUSTER_DOWN_RESET);
    struct frame fail = frame_of(D, WIRE_FAIL);
    fail.fail.name = C;
    receive(link_to(D), &fail);
    cr_assert(bytes_eq(find_action(CLUSTER_WITNESS_GONE)->witness.name, BYTES(C)));
    end();
}

static void begin_as_member(void)
{
    begin(AS_REPLICA);
    repl.strong.on = repl.strong.replica = true;
    join(B, true);
    join(C, true);
}

static void fail_over(enum cluster_failover how)
{
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = { CLUSTER_FAILOVER, .failover = how } });
}

static bool owns_slot(void)
{
    return cluster_owner(m, SLOT) == cluster_myself(m);
}

Test(promotion, the_slots_are_taken_only_after_replication_has_become_the_master)
{
    begin_as_member();
    fail_over(CLUSTER_FAILOVER_TAKEOVER);
    cr_assert_not(find_action(CLUSTER_PROMOTE)->promote.handover);
    repl.strong.candidate = true;
    tick_after(100);
    cr_assert(!owns_slot() && !find_action(CLUSTER_FOLLOW));
    repl.strong.candidate = repl.strong.replica = false;
    tick_after(1);
    cr_assert(owns_slot() && sent(link_to(C), WIRE_PONG));
    end();
}

Test(promotion, a_candidate_without_answers_follows_its_master_again)
{
    begin_as_member();
    fail_over(CLUSTER_FAILOVER_TAKEOVER);
    repl.strong.candidate = true;
    for (int i = 0; i < 30 && !find_action(CLUSTER_FOLLOW); i++)
        tick_after(100);
    cr_assert(find_action(CLUSTER_FOLLOW) && !owns_slot());
    end();
}

Test(promotion, a_replica_that_is_not_a_full_member_says_so_and_refuses_every_failover)
{
    begin_as_member();
    repl.strong.barred = true;
    tick_after(1);
    struct frame f;
    cr_assert_neq(place_of_send(link_to(C), WIRE_PONG, &f), SIZE_MAX);
    cr_assert(f.flags & CLUSTER_NODE_NOFAILOVER);
    for (enum cluster_failover how = CLUSTER_FAILOVER_DEFAULT; how <= CLUSTER_FAILOVER_TAKEOVER; how++) {
        fail_over(how);
        cr_assert(acts.reply.error && !find_action(CLUSTER_PROMOTE));
    }
    repl.strong.barred = false;
    tick_after(1);
    cr_assert_not(flags_of(A) & CLUSTER_NODE_NOFAILOVER);
    end();
}

Test(promotion, a_master_that_needs_a_successor_is_replaced_however_old_the_data_of_the_member_is)
{
    begin_as_member();
    hear(link_to(B), B, (struct witness_line){ WITNESS_HERE, 22 }, true);
    tick_after(100);
    struct frame request;
    cr_assert_neq(place_of_send(link_to(C), WIRE_AUTH_REQUEST, &request), SIZE_MAX);
    cr_assert(request.mflags[0] & WIRE_FORCEACK);
    for (int i = 0; i < 2; i++) {
        struct frame vote = frame_of(i ? B : C, WIRE_AUTH_ACK);
        vote.current_epoch = 4;
        receive(link_to(i ? B : C), &vote);
    }
    cr_assert(find_action(CLUSTER_PROMOTE) && !owns_slot());
    repl.strong.replica = false;
    tick_after(1);
    struct cluster_node_view me;
    cluster_view(m, cluster_myself(m), &me);
    cr_assert(owns_slot() && me.config_epoch == 4);
    end();
}

static enum cluster_route read_slot(void)
{
    struct cluster_redirect to;
    return cluster_route(m, &(struct cluster_query){ .slot = SLOT, .readonly = true }, &to);
}

static void master_says(const char *map_line)
{
    repl.map_line = bytes_of_str(map_line);
    tick_after(1);
}

static void setslot_from_master(enum cluster_command_kind kind)
{
    now += 20;
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { kind, .name = BYTES(C), .slot = SLOT, .from_master = true } });
}

Test(reads, a_member_without_a_map_redirects)
{
    begin_as_member();
    repl.link_up = true;
    repl.incarnation = 7;
    master_says("9,5");
    cr_assert_eq(read_slot(), CLUSTER_ROUTE_MOVED);
    end();
}

Test(reads, a_replica_redirects_while_the_slot_may_be_served_by_another_shard)
{
    static const char *const forbidding[] = { "", "8,5", "9,6", "9,5,6000-6001", "9,5,x" };
    begin(A " 127.0.0.1:7000@17000,,shard-id=" B " myself,slave " B " 0 0 2 connected\n"
          B " 127.0.0.1:7001@17001,,shard-id=" B " master - 0 0 2 connected 0-16383\n"
          C " 127.0.0.1:7002@17002 master - 0 0 0 connected\n"
          "vars ownershipMap 9,5,0;" B "," B ",1,2,0,0,0-16383\n");
    repl.link_up = repl.strong.on = repl.strong.replica = true;
    repl.incarnation = 7;
    for (size_t i = 0; i < sizeof forbidding / sizeof forbidding[0]; i++) {
        master_says(forbidding[i]);
        cr_assert_eq(read_slot(), CLUSTER_ROUTE_MOVED, "%s", forbidding[i]);
    }
    master_says("9,5,6001-6001");
    cr_assert_eq(read_slot(), CLUSTER_ROUTE_SERVE);
    setslot_from_master(CLUSTER_SETSLOT_MIGRATING);
    cr_assert_eq(read_slot(), CLUSTER_ROUTE_MOVED);
    setslot_from_master(CLUSTER_SETSLOT_STABLE);
    cr_assert_eq(read_slot(), CLUSTER_ROUTE_SERVE);
    repl.strong.refuses = true;
    tick_after(1);
    cr_assert_eq(read_slot(), CLUSTER_ROUTE_MOVED);
    end();
}

Test(promotion, a_replica_leaves_its_shard_when_it_follows_its_master_into_another_one)
{
    begin_as_member();
    struct frame f = frame_of(B, WIRE_PONG);
    f.master = C;
    f.flags = CLUSTER_NODE_REPLICA | CLUSTER_NODE_MYSELF;
    receive(link_to(B), &f);
    for (int i = 0; i < 5 && !find_action(CLUSTER_FOLLOW); i++)
        tick_after(100);
    cr_assert(find_action(CLUSTER_FOLLOW));
    cr_assert(find_action(CLUSTER_FOLLOW)->follow.other_shard);
    end();
}

static void master_tells_shard(const char *shard)
{
    char ext[64];
    struct wire_ext x = { .type = WIRE_EXT_SHARD, .text = bytes_of_str(shard) };
    struct frame f = frame_of(B, WIRE_PONG);
    f.flags |= CLUSTER_NODE_EXTENSIONS;
    f.ext = bytes_of(ext, wire_ext_put(ext, &x));
    f.extensions = 1;
    f.mflags[0] |= WIRE_EXT_DATA;
    receive(link_to(B), &f);
    tick_after(1);
}

Test(promotion, a_member_is_barred_when_its_master_turns_up_as_the_master_of_another_shard)
{
    begin_as_member();
    repl.link_up = true;
    master_tells_shard(B);
    cr_assert_not(flags_of(A) & CLUSTER_NODE_NOFAILOVER);
    master_tells_shard(C);
    repl.link_up = false;
    fail_over(CLUSTER_FAILOVER_TAKEOVER);
    cr_assert(acts.reply.error && !find_action(CLUSTER_PROMOTE));
    repl.link_up = true;
    tick_after(1);
    cr_assert_not(flags_of(A) & CLUSTER_NODE_NOFAILOVER);
    end();
}

Test(promotion, a_member_whose_master_has_changed_shards_is_still_barred_after_a_restart)
{
    begin_as_member();
    repl.link_up = true;
    repl.strong_shard.id = 9;
    master_tells_shard(B);
    master_tells_shard(C);
    const char *conf = memory_of().p;
    end();
    begin(conf);
    repl.strong.on = repl.strong.replica = true;
    repl.strong_shard.id = 9;
    fail_over(CLUSTER_FAILOVER_TAKEOVER);
    cr_assert(acts.reply.error && !find_action(CLUSTER_PROMOTE));
    repl.link_up = true;
    tick_after(1);
    cr_assert_not_null(find_action(CLUSTER_SAVE));
    cr_assert_null(strstr(memory_of().p, "masterMoved"));
    end();
}

/* Replication starts with this incarnation. Also frees the machine. */
static bool leaves_shard_after_start(uint64_t incarnation)
{
    repl.strong.on = repl.strong.replica = true;
    repl.incarnation = incarnation;
    tick_after(1);
    bool leaves = find_action(CLUSTER_FOLLOW) && find_action(CLUSTER_FOLLOW)->follow.other_shard;
    end();
    return leaves;
}

Test(promotion, a_replica_that_changes_its_shard_during_the_start_leaves_the_restored_membership)
{
    begin(AS_REPLICA);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = { CLUSTER_REPLICATE, .name = BYTES(C) } });
    cr_assert(leaves_shard_after_start(7));
}

Test(promotion, a_restart_does_not_revive_the_membership_in_the_previous_shard)
{
    begin_as_member();
    repl.incarnation = 7;
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = { CLUSTER_REPLICATE, .name = BYTES(C) } });
    const char *conf = memory_of().p;
    end();
    begin(conf);
    cr_assert(leaves_shard_after_start(7));
    begin(conf);
    cr_assert_not(leaves_shard_after_start(8), "it has joined the new shard since");
}

static void migration_from_master(size_t argc, const struct bytes *argv)
{
    struct migration_event e = { MIGRATION_FROM_MASTER, 0, argv, argc };
    step((struct cluster_event){ .kind = CLUSTER_MIGRATION, .migration = &e });
}

Test(promotion, a_decided_import_survives_the_new_replication_id_of_the_promotion)
{
    struct bytes job = BYTES("1234567890123456789012345678901234567890");
    begin_as_member();
    repl.id = 5;
    migration_from_master(8, (struct bytes[]){ BYTES("ESTABLISH"), BYTES("SOURCE"), BYTES(C), BYTES("NAME"), job,
                                               BYTES("SLOTSRANGE"), BYTES("16000"), BYTES("16000") });
    migration_from_master(5, (struct bytes[]){ BYTES("FINISH"), BYTES("STATE"), BYTES("SUCCESS"), BYTES("NAME"), job });
    fail_over(CLUSTER_FAILOVER_TAKEOVER);
    repl.strong.replica = false;
    repl.id = 6;
    tick_after(1);
    cr_assert(owns_slot());
    cr_assert_eq(cluster_owner(m, 16000), cluster_myself(m));
    end();
}

static void expect_visit_to_sibling(bool is_joining)
{
    begin(AS_REPLICA);
    repl = (struct cluster_repl){ .link_up = true, .incarnation = is_joining ? 7 : 0 };
    repl.strong = (struct cluster_strong){ .on = true, .replica = true, .joining = is_joining, .barred = true };
    join(B, true);
    join(D, true);
    char followed[3] = "";
    for (int i = 0, n = 0; i < 600 && n < 2; i++) {
        hear(link_to(B), B, (struct witness_line){ WITNESS_HERE, 22 }, true);
        hear(link_to(D), D, (struct witness_line){ WITNESS_HERE, 44 }, false);
        tick_after(20);
        if (find_action(CLUSTER_FOLLOW))
            followed[n++] = find_action(CLUSTER_FOLLOW)->follow.name[0];
    }
    cr_assert_str_eq(followed, "db");
    end();
}

Test(promotion, a_retired_replica_of_a_deposed_master_reports_to_a_sibling_and_returns)
{
    expect_visit_to_sibling(false);
}

/* The sibling may have missed the membership that dropped this node's previous incarnation. */
Test(promotion, a_joining_member_reports_its_earlier_retirement_to_a_sibling)
{
    expect_visit_to_sibling(true);
}

/* B replaces this node, which was deposed, and is then deposed too. Returns how long this node waits before it asks for
 * votes. It has a higher offset than D. */
static msec_t election_delay_after_deposal(bool had_lease_since)
{
    begin_as_member();
    repl.offset = 100;
    fail_over(CLUSTER_FAILOVER_TAKEOVER);
    repl.strong.replica = false;
    tick_after(1);
    repl.strong.needs_successor = true;
    tick_after(1);
    struct frame claim = frame_of(B, WIRE_PONG);
    claim.current_epoch = claim.config_epoch = 9;
    receive(link_to(B), &claim);
    cr_assert(cluster_is_replica(m));
    repl.strong = (struct cluster_strong){ .on = true, .replica = true };
    repl.leased = had_lease_since;
    tick_after(1);
    repl.leased = false;
    join(D, true);
    hear(link_to(B), B, (struct witness_line){ WITNESS_HERE, 22 }, true);
    msec_t since = now;
    while (!sent(link_to(C), WIRE_AUTH_REQUEST)) {
        cr_assert_lt(now - since, 1500);
        tick_after(10);
    }
    end();
    return now - since;
}

Test(promotion, a_deposed_master_lets_members_with_lower_offsets_go_first_until_it_has_a_lease)
{
    cr_assert_leq(election_delay_after_deposal(true), 100);
    cr_assert_gt(election_delay_after_deposal(false), 600, "D asks within 400 ms");
}
