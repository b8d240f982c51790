/* Strong mode while two members of a shard are masters in the cluster. Only one of them can serve, and the cluster does
 * not know which one, so neither may delete keys because of the other's claim. */
#include "tests/unit/cluster/migration_harness.h"

#define IN_SHARD ",,shard-id=" A
#define OTHER_SHARDS                                                 \
    B " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n"  \
    C " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n" \
    "vars currentEpoch 3 lastVoteEpoch 0\n"
#define AS_MASTER                                                                   \
    A " 127.0.0.1:7000@17000" IN_SHARD " myself,master - 0 0 1 connected 0-5460\n"  \
    D " 127.0.0.1:7003@17003" IN_SHARD " slave " A " 0 0 1 connected\n" OTHER_SHARDS
#define AS_REPLICA                                                                  \
    A " 127.0.0.1:7000@17000" IN_SHARD " myself,slave " D " 0 0 1 connected\n"      \
    D " 127.0.0.1:7003@17003" IN_SHARD " master - 0 0 1 connected\n" OTHER_SHARDS
#define SHARING_SLOTS                                                                 \
    A " 127.0.0.1:7000@17000" IN_SHARD " myself,master - 0 0 1 connected 100-5460\n"  \
    D " 127.0.0.1:7003@17003" IN_SHARD " master - 0 0 0 connected 0-99\n" OTHER_SHARDS

static uint8_t dropped[WIRE_SLOTS];

TestSuite(siblings, .fini = end);

static void note_drops(void)
{
    for (size_t i = 0; i < acts.n; i++)
        for (size_t k = 0; acts.v[i].kind == CLUSTER_DROP_SLOT_KEYS && k < WIRE_SLOTS; k++)
            dropped[k] |= acts.v[i].drop.slots[k];
}

static void answer(struct frame f)
{
    if (!link_to(f.sender))
        return;
    receive(link_to(f.sender), &f);
    note_drops();
}

/* B and C answer every PING, but C has granted slots 16000 and above. D answers as a master with these slots. */
static void sibling_claims(int first, int last, uint64_t epoch, msec_t ms)
{
    for (msec_t until = now + ms; now < until;) {
        tick_after(20);
        note_drops();
        answer(frame_of(B, WIRE_PONG));
        struct frame f = frame_of(C, WIRE_PONG);
        f.slots = slots(2, 10922, 15999);
        answer(f);
        f = frame_of(D, WIRE_PONG);
        f.master = NULL;
        f.flags = CLUSTER_NODE_MASTER | CLUSTER_NODE_MYSELF;
        f.slots = slots(3, first, last);
        f.current_epoch = f.config_epoch = epoch;
        answer(f);
    }
}

static void links_up(bool strong)
{
    repl.strong.on = strong;
    tick_after(1);
    connect_to(B);
    connect_to(C);
    link_event(CLUSTER_LINK_UP, link_to(D), 0);
}

static bool deletes_keys_that_a_sibling_claims(bool strong)
{
    begin(AS_MASTER);
    links_up(strong);
    sibling_claims(0, 99, 9, 6000);
    cr_assert_eq(cluster_owner(m, 5), node_of(D));
    cr_assert_not(cluster_is_replica(m));
    return cluster_serves(dropped, 5);
}

Test(siblings, a_master_keeps_the_keys_of_slots_that_a_sibling_claims)
{
    cr_assert_not(deletes_keys_that_a_sibling_claims(true));
}

Test(siblings, without_strong_mode_it_deletes_them)
{
    cr_assert(deletes_keys_that_a_sibling_claims(false));
}

Test(siblings, a_restarted_master_deletes_only_the_keys_of_other_shards)
{
    begin(SHARING_SLOTS);
    links_up(true);
    step((struct cluster_event){ .kind = CLUSTER_LOADED, .loaded.slots_with_keys = slots(0, 0, 6000) });
    note_drops();
    sibling_claims(0, 99, 0, 3000);
    cr_assert(cluster_serves(dropped, 6000));
    cr_assert_not(cluster_serves(dropped, 5));
}

Test(siblings, a_target_that_is_replaced_while_it_saves_its_claim_keeps_the_keys)
{
    begin(AS_MASTER);
    links_up(true);
    sibling_claims(1, 0, 0, 200);
    import_until_requested(true);
    give(MIGRATION_MESSAGE, "FAILOVER-GRANTED EPOCH 3");
    give(MIGRATION_SYNCED, "");
    cr_assert_eq(cluster_owner(m, 16000), cluster_myself(m));
    sibling_claims(0, 16001, 9, 20);
    cr_assert(cluster_is_replica(m));
    cr_assert_not(cluster_serves(dropped, 16000));
}

/* This node replaces D, which has decided an import and then claims its slots with a higher epoch. */
static void inherit_claimed_import(bool strong)
{
    begin(AS_REPLICA);
    repl.strong.replica = strong;
    links_up(strong);
    give(MIGRATION_FROM_MASTER, "ESTABLISH NAME " JOB " SLOTSRANGE 16000 16001 SOURCE " C);
    give(MIGRATION_FROM_MASTER, "FINISH STATE SUCCESS NAME " JOB);
    step((struct cluster_event){ .kind = CLUSTER_COMMAND,
                                 .command = { CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER } });
    repl.strong.replica = false;
    sibling_claims(16000, 16001, 9, 6000);
}

Test(siblings, a_successor_claims_an_import_of_the_replaced_master_once_it_has_committed)
{
    inherit_claimed_import(true);
    cr_assert_eq(cluster_owner(m, 16000), node_of(D), "this node may be the one that was dropped");
    give(MIGRATION_SYNCED, "");
    sibling_claims(16000, 16001, 9, 6000);
    cr_assert_eq(cluster_owner(m, 16000), cluster_myself(m));
    cr_assert_not(cluster_serves(dropped, 16000));
}

Test(siblings, a_successor_that_is_deposed_follows_the_sibling_with_its_copy)
{
    inherit_claimed_import(true);
    repl.strong.needs_successor = true;
    sibling_claims(16000, 16001, 9, 200);
    cr_assert(cluster_is_replica(m));
    cr_assert_not(cluster_serves(dropped, 16000));
}

Test(siblings, without_strong_mode_the_successor_gives_up_the_import)
{
    inherit_claimed_import(false);
    cr_assert(cluster_serves(dropped, 16000));
}
