/* Stories of small clusters in a virtual world: what a user would see, and how long it takes. */
#include "tests/unit/cluster/world.h"
#include "tests/sim/redis_rules.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>

#define TIMEOUT 2000

static void make(int nodes, int masters, uint64_t seed)
{
    make_world(nodes, masters, seed, TIMEOUT);
}

static bool slot_0_elsewhere(struct cworld *x)
{
    for (int i = 1; i < x->n; i++)
        if (x->nodes[i].m && !x->nodes[i].frozen && cworld_owner(x, i, 0) == i && cluster_ok(x->nodes[i].m))
            return true;
    return false;
}

Test(scenario, a_formed_cluster_is_ok_within_a_second)
{
    cworld_init(&w, 6, 1, TIMEOUT);
    cworld_form(&w, 3);
    w.verbose = getenv("WORLD_VERBOSE") != NULL;
    cr_assert(cworld_run_until(&w, cworld_converged, 1000), "%s", cworld_disagreement(&w));
    done();
}

Test(scenario, nodes_that_meet_become_a_cluster)
{
    cworld_init(&w, 6, 2, TIMEOUT);
    w.verbose = getenv("WORLD_VERBOSE") != NULL;
    for (int i = 0; i < 6; i++)
        cworld_start(&w, i);
    for (int i = 0; i < 3; i++) {
        struct cluster_range r = { i * 5461, i == 2 ? 16383 : (i + 1) * 5461 - 1 };
        struct cluster_command add = { .kind = CLUSTER_ADDSLOTS, .ranges = &r, .n_ranges = 1 };
        cr_assert_not(cworld_command(&w, i, add).error);
    }
    for (int i = 1; i < 6; i++)
        cworld_meet(&w, i - 1, i);
    cr_assert(cworld_run_until(&w, cworld_converged, 5000), "%s", cworld_disagreement(&w));
    for (int i = 0; i < 6; i++)
        cr_assert_eq(cluster_size(w.nodes[i].m), 6);
    done();
}

Test(scenario, a_killed_master_is_replaced_within_800_ms)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        make(6, 3, seed);
        cworld_run_for(&w, 1000 + (msec_t)seed * 37);
        usec_t begin = w.now;
        cworld_kill(&w, 0);
        cr_assert(cworld_run_until(&w, slot_0_elsewhere, 800), "seed %d", (int)seed);
        if (w.verbose)
            printf("seed %d: %d ms\n", (int)seed, (int)((w.now - begin) / 1000));
        done();
    }
}

static int by_size(const void *a, const void *b)
{
    msec_t x = *(const msec_t *)a, y = *(const msec_t *)b;
    return (x > y) - (x < y);
}

Test(scenario, a_silent_master_is_replaced_within_2600_ms_mostly_and_3100_ms_always)
{
    enum { N = 101 };
    msec_t took[N];
    for (uint64_t seed = 1; seed <= N; seed++) {
        make(6, 3, seed);
        cworld_run_for(&w, 3000 + (msec_t)seed * 37);
        if (seed % 2) { /* after some trouble all have just talked to all */
            cworld_freeze(&w, 1);
            cworld_run_for(&w, 700);
            cworld_thaw(&w, 1);
            cworld_run_for(&w, 200);
        }
        usec_t begin = w.now;
        cworld_freeze(&w, 0);
        cr_assert(cworld_run_until(&w, slot_0_elsewhere, 3100), "seed %d", (int)seed);
        took[seed - 1] = (w.now - begin) / 1000;
        done();
    }
    qsort(took, N, sizeof *took, by_size);
    cr_log_info("median %d ms, 9 of 10 %d ms, most %d ms", (int)took[N / 2], (int)took[N * 9 / 10], (int)took[N - 1]);
    cr_assert_leq(took[N / 2], 2600);
}

/* ---- nothing that was acknowledged is lost ---- */

static uint32_t acked[100000];
static size_t n_acked;

/* One write, tried at `i` first and then at all others, as a client does that follows redirects. */
static enum cworld_write client(int i)
{
    uint32_t number;
    enum cworld_write r = cworld_write(&w, i, 0, &number);
    for (int k = 0; k < w.n && r != CWORLD_OK; k++)
        if (cworld_write(&w, k, 0, &number) == CWORLD_OK)
            r = CWORLD_OK;
    if (r == CWORLD_OK)
        acked[n_acked++] = number;
    return r;
}

static size_t lost(void)
{
    int owner = cworld_owner(&w, 1, 0);
    size_t n = 0;
    for (size_t i = 0; i < n_acked; i++)
        n += !cworld_has(&w, owner, acked[i]);
    return n;
}

static void settle(void)
{
    bool well = cworld_run_until(&w, cworld_converged, 30000);
    cr_assert_null(w.broken, "%s", w.broken);
    cr_assert(well, "%s", cworld_disagreement(&w));
    cworld_run_for(&w, 200);
}

/* Writes every 5 ms for so long. */
static void load(msec_t t, int at)
{
    for (; t > 0; t -= 5) {
        cworld_run_for(&w, 5);
        (void)client(at);
    }
}

Test(scenario, a_master_that_was_frozen_executes_nothing_from_old_knowledge)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        n_acked = 0;
        make(6, 3, seed);
        load(500, 0);
        cworld_run_for(&w, 100); /* the replica has it all */
        cworld_freeze(&w, 0);
        load(4000, 1);
        cr_assert(slot_0_elsewhere(&w));
        cworld_thaw(&w, 0);
        uint32_t number;
        for (int k = 0; k < 100; k++) { /* a client that waited for it gets nothing, at no moment */
            cr_assert_neq(cworld_write(&w, 0, 0, &number), CWORLD_OK, "seed %d, step %d", (int)seed, k);
            cworld_run_for(&w, k < 50 ? 1 : 20);
        }
        settle();
        cr_assert_eq(lost(), 0, "seed %d", (int)seed);
        cr_assert(cluster_is_replica(w.nodes[0].m));
        done();
    }
}

static uint64_t epoch_of(int i)
{
    struct cluster_node_view v;
    cluster_view(w.nodes[i].m, cluster_myself(w.nodes[i].m), &v);
    return v.config_epoch;
}

Test(scenario, a_woken_master_does_not_go_on_because_its_successor_is_cut_off)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        make(6, 3, seed);
        cworld_run_for(&w, 1000);
        cworld_freeze(&w, 0);
        cr_assert(cworld_run_until(&w, slot_0_elsewhere, 4000));
        cworld_run_for(&w, 500 + (msec_t)seed * 10);
        cr_assert_eq(cworld_owner(&w, 1, 0), 3);
        uint64_t newer = epoch_of(3);
        cworld_side(&w, 3, 1);
        cworld_run_for(&w, (msec_t)seed * 20); /* nobody has noticed */
        cworld_thaw(&w, 0);
        for (int k = 0; k < 1500; k++) {
            uint32_t number;
            enum cworld_write r = cworld_write(&w, 0, 0, &number);
            cr_assert(r != CWORLD_OK || epoch_of(0) > newer, "seed %d: after %d ms", (int)seed, 2 * k);
            cworld_run_for(&w, 2);
        }
        cworld_heal(&w);
        settle();
        done();
    }
}

Test(scenario, a_short_freeze_costs_no_master_and_no_error)
{
    make(6, 3, 5);
    load(500, 0);
    cworld_freeze(&w, 0);
    cworld_run_for(&w, 1200);
    cworld_thaw(&w, 0);
    uint32_t number;
    enum cworld_write r;
    int waited = 0;
    while ((r = cworld_write(&w, 0, 0, &number)) == CWORLD_PAUSED && waited++ < 20)
        cworld_run_for(&w, 1);
    cr_assert_eq(r, CWORLD_OK);
    cr_assert_gt(waited, 0, "it asked first");
    settle();
    cr_assert_not(cluster_is_replica(w.nodes[0].m));
    done();
}

/* The epoch that the answers show is not that in which it held its lease: somebody may have been elected meanwhile,
 * even if nobody says so. */
Test(scenario, a_master_that_was_cut_off_compares_epochs_with_that_of_its_lease)
{
    enum { UPDATE = 7 };
    for (uint64_t seed = 1; seed <= 10; seed++) {
        make(6, 3, seed);
        cworld_run_for(&w, 1000);
        cworld_side(&w, 0, 1);
        cr_assert(cworld_run_until(&w, slot_0_elsewhere, 5000));
        cworld_run_for(&w, 1000);
        cluster_debug_drop(w.nodes[0].m, UPDATE);
        for (int i = 3; i < 6; i++)
            cworld_side(&w, i, 2); /* the masters are there again, not who took its place */
        cworld_side(&w, 0, 0);
        for (int k = 0; k < 1000; k++) {
            uint32_t number;
            cworld_run_for(&w, 1);
            cr_assert_neq(cworld_write(&w, 0, 0, &number), CWORLD_OK, "seed %d, %d ms after", (int)seed, k);
        }
        cluster_debug_drop(w.nodes[0].m, -1);
        cworld_heal(&w);
        settle();
        cr_assert(cluster_is_replica(w.nodes[0].m));
        done();
    }
}

Test(scenario, a_master_cut_off_stops_taking_writes_within_a_third_of_the_timeout)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        make(6, 3, seed);
        cworld_run_for(&w, 1000 + (msec_t)seed * 37);
        cworld_side(&w, 0, 1);
        msec_t wrote_at = 0;
        for (msec_t t = 0; t < 6000; t += 5) {
            uint32_t number;
            cworld_run_for(&w, 5);
            if (cworld_write(&w, 0, 0, &number) == CWORLD_OK)
                wrote_at = t;
        }
        cr_assert_leq(wrote_at, TIMEOUT / 3, "seed %d: %d ms", (int)seed, (int)wrote_at);
        for (int i = 3; i < 6; i++) /* first it sees the masters only, not who took its place */
            cworld_side(&w, i, seed % 2 ? 2 : 0);
        cworld_side(&w, 0, 0);
        for (int k = 0; k < 3000 && !cluster_is_replica(w.nodes[0].m); k++) { /* it does not begin again, either */
            uint32_t number;
            cworld_run_for(&w, 1);
            cr_assert_neq(cworld_write(&w, 0, 0, &number), CWORLD_OK, "seed %d, %d ms after", (int)seed, k);
        }
        cworld_heal(&w);
        settle();
        cr_assert(cluster_is_replica(w.nodes[0].m));
        done();
    }
}

Test(scenario, a_master_that_comes_back_empty_does_not_empty_its_replica)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        n_acked = 0;
        make(6, 3, seed);
        load(500, 0);
        cworld_run_for(&w, 100);
        cworld_kill(&w, 0);
        cworld_lose_data(&w, 0);
        cworld_run_for(&w, (msec_t)seed * 3);
        cworld_start(&w, 0);
        load(3000, 0);
        settle();
        cr_assert_eq(lost(), 0, "seed %d", (int)seed);
        cr_assert_eq(cworld_owner(&w, 1, 0), 3, "its replica took over");
        done();
    }
}

Test(scenario, a_master_that_comes_back_with_its_data_goes_on)
{
    n_acked = 0;
    make(6, 3, 3);
    load(500, 0);
    cworld_run_for(&w, 100);
    cworld_kill(&w, 0);
    cworld_run_for(&w, 20);
    cworld_start(&w, 0);
    load(1000, 0);
    settle();
    cr_assert_eq(lost(), 0);
    cr_assert_eq(cworld_owner(&w, 1, 0), 0);
    done();
}

Test(scenario, a_killed_master_loses_nothing_that_reached_its_replica)
{
    n_acked = 0;
    make(6, 3, 4);
    load(500, 0);
    cworld_run_for(&w, 100);
    cworld_kill(&w, 0);
    load(2000, 1);
    cworld_start(&w, 0);
    settle();
    cr_assert_eq(lost(), 0);
    cr_assert_gt(n_acked, 200, "and writes went on");
    done();
}

/* ---- CLUSTER FAILOVER ---- */

static struct cluster_reply failover(int i, enum cluster_failover how)
{
    return cworld_command(&w, i, (struct cluster_command){ .kind = CLUSTER_FAILOVER, .failover = how });
}

Test(scenario, a_manual_failover_loses_nothing_and_stops_writes_for_a_moment)
{
    for (uint64_t seed = 1; seed <= 10; seed++) {
        n_acked = 0;
        make(6, 3, seed);
        load(500, 0);
        cr_assert_not(failover(3, CLUSTER_FAILOVER_DEFAULT).error);
        msec_t without = 0;
        for (int k = 0; k < 500; k++) {
            cworld_run_for(&w, 1);
            without += client(k < 20 ? 0 : 3) != CWORLD_OK;
        }
        cr_assert_leq(without, 50, "seed %d: %d ms", (int)seed, (int)without);
        settle();
        cr_assert_eq(cworld_owner(&w, 1, 0), 3);
        cr_assert(cluster_is_replica(w.nodes[0].m));
        cr_assert_eq(lost(), 0);
        done();
    }
}

Test(scenario, force_and_takeover_need_no_master)
{
    for (int how = CLUSTER_FAILOVER_FORCE; how <= CLUSTER_FAILOVER_TAKEOVER; how++) {
        make(6, 3, 9);
        cworld_freeze(&w, 0);
        cworld_run_for(&w, 50);
        cr_assert_not(failover(3, (enum cluster_failover)how).error);
        cr_assert(cworld_run_until(&w, slot_0_elsewhere, how == CLUSTER_FAILOVER_FORCE ? 400 : 20));
        cworld_heal(&w);
        settle();
        cr_assert_eq(cworld_owner(&w, 1, 0), 3);
        done();
    }
}

/* ---- the rest ---- */

Test(scenario, of_two_replicas_the_one_with_more_data_takes_over)
{
    for (uint64_t seed = 1; seed <= 10; seed++) {
        n_acked = 0;
        make(9, 3, seed);
        load(300, 0);
        cworld_run_for(&w, 100);
        cworld_freeze(&w, 3);
        load(300, 0);
        cworld_run_for(&w, 100); /* 6 has this, 3 does not */
        cworld_thaw(&w, 3);
        cworld_kill(&w, 0); /* in the same instant */
        cr_assert(cworld_run_until(&w, slot_0_elsewhere, 2000));
        settle();
        cr_assert_eq(cworld_owner(&w, 1, 0), 6, "seed %d", (int)seed);
        done();
    }
}

/* How many living replicas follow node `i`, as they say themselves. */
static int followers(int i)
{
    char name[CLUSTER_NAME + 1];
    cworld_name(i, name);
    int n = 0;
    for (int k = 0; k < w.n; k++) {
        struct cluster_node_view v;
        if (!w.nodes[k].m)
            continue;
        cluster_view(w.nodes[k].m, cluster_myself(w.nodes[k].m), &v);
        if (!v.master)
            continue;
        cluster_view(w.nodes[k].m, v.master, &v);
        n += strcmp(v.name, name) == 0;
    }
    return n;
}

Test(scenario, an_orphaned_master_gets_a_replica_from_one_that_has_two)
{
    make(7, 3, 1); /* n3, n6 replicate n0; n4 n1; n5 n2 */
    cworld_kill(&w, 4);
    cworld_run_for(&w, 12000);
    cr_assert_eq(followers(1), 1);
    done();
}

Test(scenario, a_replica_that_took_over_and_has_none_itself_gets_one)
{
    make(7, 3, 1);
    unsigned slot = 0;
    while (cworld_owner(&w, 0, slot) != 1)
        slot++;
    cworld_run_for(&w, 1000);
    cworld_kill(&w, 1);
    cworld_run_for(&w, 3000);
    cr_assert_eq(cworld_owner(&w, 0, slot), 4);
    cworld_run_for(&w, 9000);
    cr_assert_eq(followers(4), 1);
    cr_assert_eq(followers(0), 1);
    done();
}

Test(scenario, a_replica_takes_no_place_of_a_master_whose_data_it_never_had)
{
    make(7, 3, 1);
    cworld_run_for(&w, 1000);
    cworld_kill(&w, 4); /* the replica of n1 */
    cworld_run_for(&w, 1000);
    unsigned slot = 0;
    while (cworld_owner(&w, 0, slot) != 1)
        slot++;
    char name[CLUSTER_NAME + 1];
    cworld_name(1, name);
    struct cluster_command replicate = { .kind = CLUSTER_REPLICATE, .name = bytes_of(name, CLUSTER_NAME) };
    cr_assert_not(cworld_command(&w, 6, replicate).error); /* it has the data of n0 */
    cworld_kill(&w, 1);
    cworld_run_for(&w, 20000);
    cr_assert_neq(cworld_owner(&w, 0, slot), 6);
    done();
}

static bool holds_dead(struct cworld *x, int i, int dead)
{
    char name[CLUSTER_NAME + 1];
    cworld_name(dead, name);
    struct cluster_node_view v;
    cluster_view(x->nodes[i].m, cluster_find(x->nodes[i].m, bytes_of(name, CLUSTER_NAME)), &v);
    return v.flags & CLUSTER_NODE_FAIL;
}

static bool n1_holds_both_dead(struct cworld *x)
{
    return holds_dead(x, 1, 0) && holds_dead(x, 1, 3);
}

static bool n0_holds_its_replica_dead(struct cworld *x)
{
    return holds_dead(x, 0, 3);
}

Test(scenario, who_was_away_learns_of_a_death_that_was_decided_meanwhile)
{
    make(4, 3, 1);
    cworld_run_for(&w, 1000);
    cworld_kill(&w, 3);
    cworld_kill(&w, 0);
    cr_assert(cworld_run_until(&w, n1_holds_both_dead, 10000));
    cworld_run_for(&w, 5 * TIMEOUT); /* reports of that time are too old to count */
    cworld_start(&w, 0);
    cr_assert(cworld_run_until(&w, n0_holds_its_replica_dead, 2 * TIMEOUT));
    done();
}

static struct cluster_reply setslot(int i, enum cluster_command_kind kind, int slot, int node)
{
    static char name[CLUSTER_NAME + 1];
    cworld_name(node, name);
    struct cluster_command cmd = { .kind = kind, .slot = slot, .name = bytes_of(name, CLUSTER_NAME) };
    return cworld_command(&w, i, cmd);
}

static bool slot_0_at_1(struct cworld *x)
{
    for (int i = 0; i < x->n; i++)
        if (cworld_owner(x, i, 0) != 1)
            return false;
    return true;
}

Test(scenario, a_slot_moves_and_all_know_it_at_once)
{
    make(6, 3, 1);
    cr_assert_not(setslot(1, CLUSTER_SETSLOT_IMPORTING, 0, 0).error);
    cr_assert_not(setslot(0, CLUSTER_SETSLOT_MIGRATING, 0, 1).error);
    cr_assert_not(setslot(1, CLUSTER_SETSLOT_NODE, 0, 1).error);
    cr_assert_not(setslot(0, CLUSTER_SETSLOT_NODE, 0, 1).error);
    cr_assert(cworld_run_until(&w, slot_0_at_1, 100));
    settle();
    done();
}

Test(scenario, a_forgotten_node_is_forgotten_by_all_within_a_second)
{
    make(6, 3, 1);
    cworld_run_for(&w, 1000);
    char name[CLUSTER_NAME + 1];
    cworld_name(5, name);
    cworld_kill(&w, 5);
    struct cluster_command forget = { .kind = CLUSTER_FORGET, .name = bytes_of(name, CLUSTER_NAME) };
    cr_assert_not(cworld_command(&w, 0, forget).error);
    cworld_run_for(&w, 1000);
    for (int i = 0; i < 5; i++)
        cr_assert_eq(cluster_size(w.nodes[i].m), 5, "n%d", i);
    done();
}

Test(scenario, a_disk_that_fails_makes_a_node_fall_silent)
{
    make(6, 3, 1);
    w.nodes[0].disk_fails = true;
    (void)cworld_command(&w, 0, (struct cluster_command){ .kind = CLUSTER_SAVECONFIG });
    cworld_run_for(&w, 5000);
    cr_assert(slot_0_elsewhere(&w), "it was replaced");
    w.nodes[0].disk_fails = false;
    settle();
    done();
}

/* Node 0 gives a slot to node 1, and takes one from it. Without a map, the higher epoch would win both. */
Test(scenario, moves_that_cross_end_both)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        make(6, 3, seed);
        for (int i = 0; i < w.n; i++)
            cworld_set_support(&w, i, true);
        cr_assert(cworld_run_until(&w, cworld_has_map, 5000));
        int there = 0, back = 16383 / 2;
        cr_assert_eq(cworld_owner(&w, 0, (unsigned)back), 1);
        cr_assert_not(setslot(1, CLUSTER_SETSLOT_IMPORTING, there, 0).error);
        cr_assert_not(setslot(0, CLUSTER_SETSLOT_IMPORTING, back, 1).error);
        cr_assert_not(setslot(0, CLUSTER_SETSLOT_MIGRATING, there, 1).error);
        cr_assert_not(setslot(1, CLUSTER_SETSLOT_MIGRATING, back, 0).error);
        cworld_run_for(&w, (msec_t)seed * 7);
        cr_assert_not(setslot(1, CLUSTER_SETSLOT_NODE, there, 1).error);
        cr_assert_not(setslot(0, CLUSTER_SETSLOT_NODE, back, 0).error);
        cworld_run_for(&w, 1000);
        settle();
        for (int i = 0; i < w.n; i++) {
            cr_assert_eq(cworld_owner(&w, i, (unsigned)there), 1, "seed %d, n%d", (int)seed, i);
            cr_assert_eq(cworld_owner(&w, i, (unsigned)back), 0, "seed %d, n%d", (int)seed, i);
        }
        done();
    }
}

Test(scenario, one_seed_gives_one_story)
{
    uint64_t sum[2] = { 0 };
    for (int k = 0; k < 2; k++) {
        make(6, 3, 77);
        cworld_kill(&w, 0);
        cworld_run_for(&w, 3000);
        for (int i = 1; i < 6; i++)
            sum[k] = sum[k] * 31 + w.nodes[i].bytes_sent + w.nodes[i].steps;
        done();
    }
    cr_assert_eq(sum[0], sum[1]);
}

/* ---- what it costs ---- */

static uint64_t bytes_sent(void)
{
    uint64_t n = 0;
    for (int i = 0; i < w.n; i++)
        n += w.nodes[i].bytes_sent;
    return n;
}

Test(scenario, a_calm_cluster_sends_no_more_bytes_than_the_rules_of_Redis_give)
{
    static const int sizes[] = { 3, 6, 12, 20, 32, 33, 60 };
    for (size_t k = 0; k < sizeof sizes / sizeof *sizes; k++)
        for (msec_t timeout = 2000; timeout <= 15000; timeout += 13000) {
            int n = sizes[k];
            cworld_init(&w, n, 3, timeout);
            cworld_form(&w, (n + 1) / 2);
            cr_assert(cworld_run_until(&w, cworld_converged, 5000), "%s", cworld_disagreement(&w));
            cworld_run_for(&w, 2 * timeout);
            uint64_t before = bytes_sent();
            cworld_run_for(&w, 2 * timeout);
            double sent = (double)(bytes_sent() - before) / n / (2 * (double)timeout / 1000);
            double rules = redis_gossip(n, timeout).bytes;
            cr_assert_leq(sent, rules, "%d nodes, timeout %d: %.0f bytes/s, by the rules %.0f", n, (int)timeout, sent,
                          rules);
            cr_assert_gt(sent, rules / 4, "%d nodes, timeout %d: it speaks at all", n, (int)timeout);
            done();
        }
}

Test(large, an_isolated_one_of_three_masters_stops_writes_within_the_node_timeout)
{
    uint32_t number;
    make_world(33, 3, 1, 5000);
    cworld_run_for(&w, 5000);
    cr_assert_eq(cworld_write(&w, 0, 0, &number), CWORLD_OK);
    cworld_side(&w, 0, 1);
    cworld_run_for(&w, 4900);
    cr_assert_neq(cworld_write(&w, 0, 0, &number), CWORLD_OK);
    done();
}

Test(large, replicas_do_not_delay_the_detection_of_frozen_masters)
{
    enum { MASTERS = 18, FROZEN = 6 };
    make_world(2 * MASTERS, MASTERS, 1, 15000);
    cworld_run_for(&w, 10000);
    for (int i = 0; i < FROZEN; i++)
        cworld_freeze(&w, i);
    cworld_run_for(&w, 15000 + 5000);
    for (int i = 0; i < FROZEN; i++)
        cr_assert_not(cluster_is_replica(w.nodes[MASTERS + i].m), "shard %d", i);
    done();
}
