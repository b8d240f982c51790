/* The planner: weights, drains, memory limits and contiguous ranges. tools/slots/plan_test.c checks the packing. */
#include "cluster/balance/planner.h"

#include <criterion/criterion.h>
#include <math.h>
#include <string.h>

#include "common/prng.h"

enum { NODES_MAX = 64 };

static struct planner_slot slots[CLUSTER_SLOTS];
static struct planner_node nodes[NODES_MAX];
static struct planner_input in = { .slots = slots, .nodes = nodes, .tolerance = 0.02 };
static struct planner_plan plan;
static double load[NODES_MAX], received[NODES_MAX];
static int owned[NODES_MAX];

/* The first `owners` of `n` nodes have equal ranges, and every slot has the same load and memory. */
static void uniform(int n, int owners, double each)
{
    in.nodes_n = n;
    for (int i = 0; i < n; i++)
        nodes[i] = (struct planner_node){ .weight = 1 };
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        slots[s] = (struct planner_slot){ each, each, (int16_t)(s * owners / CLUSTER_SLOTS) };
}

/* Makes a plan and checks the guarantees of planner.h. */
static void make(void)
{
    planner_done(&plan);
    planner_make(&in, &plan);
    memset(load, 0, sizeof(load));
    memset(received, 0, sizeof(received));
    memset(owned, 0, sizeof(owned));
    int moved = 0, in_ranges = 0;
    bool drains = false, legal = true;
    for (int s = 0; s < CLUSTER_SLOTS; s++) {
        int to = plan.owner[s];
        load[to] += slots[s].load;
        owned[to]++;
        if (to == slots[s].owner)
            continue;
        moved++;
        received[to] += slots[s].memory;
        legal &= !slots[s].pinned && !nodes[to].frozen && !nodes[slots[s].owner].frozen && nodes[to].weight > 0;
    }
    for (int i = 0; i < plan.ranges_n; i++)
        in_ranges += plan.ranges[i].last - plan.ranges[i].first + 1;
    cr_assert(legal);
    cr_assert(moved == plan.slots_moved && moved == in_ranges);
    for (int i = 0; i < in.nodes_n; i++) {
        cr_assert_leq(received[i], planner_room(&nodes[i]) * (1 + 1e-9), "node %d is overfilled", i);
        drains |= nodes[i].weight == 0;
    }
    cr_assert(drains || plan.after <= plan.before * (1 + 1e-9));
}

static void apply(void)
{
    for (int s = 0; s < CLUSTER_SLOTS; s++)
        slots[s].owner = plan.owner[s];
}

static void done(void)
{
    planner_done(&plan);
}

TestSuite(planner, .fini = done);

Test(planner, a_new_master_gets_one_range_from_each_other)
{
    uniform(4, 3, 100);
    make();
    cr_expect_eq(plan.ranges_n, 3);
    cr_expect(abs(owned[3] - 4096) <= 3 && plan.slots_moved == owned[3], "%d", owned[3]);
}

Test(planner, a_new_master_is_filled_although_the_others_are_within_the_tolerance)
{
    uniform(61, 60, 100);
    make();
    cr_expect_gt(owned[60], 250);
}

Test(planner, a_new_master_of_an_empty_cluster_gets_its_share_of_slots)
{
    uniform(4, 3, 0);
    make();
    cr_expect(abs(owned[3] - 4096) <= 3 && plan.ranges_n == 3, "%d in %d ranges", owned[3], plan.ranges_n);
}

Test(planner, weights_set_the_shares)
{
    uniform(3, 3, 100);
    nodes[2].weight = 2;
    make();
    cr_expect(abs(owned[2] - 8192) < 170 && plan.after <= 1.02, "%d", owned[2]);
}

Test(planner, a_drained_master_keeps_nothing_and_nothing_else_moves)
{
    for (int each = 0; each <= 100; each += 100) {
        uniform(4, 4, each);
        nodes[1].weight = 0;
        make();
        cr_expect(owned[1] == 0 && plan.stranded == 0 && plan.slots_moved == 4096);
        cr_expect(plan.ranges_n <= 6 && abs(owned[3] - 5461) < 110, "%d ranges, %d", plan.ranges_n, owned[3]);
    }
}

Test(planner, a_small_master_gets_what_fits_and_is_named)
{
    uniform(4, 3, 5000);
    nodes[3].maxmemory = 10e6;
    nodes[3].used_memory = 1e6;
    make();
    cr_expect(received[3] > 7.9e6 && received[3] <= 8e6, "%f", received[3]);
    cr_expect(plan.limit == PLANNER_NO_MEMORY && plan.limit_node == 3);
    cr_expect_lt(fmax(load[0], fmax(load[1], load[2])) / fmin(load[0], fmin(load[1], load[2])), 1.05);
}

Test(planner, a_drain_that_does_not_fit_is_reported)
{
    uniform(3, 3, 1000);
    nodes[0].weight = 0;
    nodes[1].maxmemory = nodes[2].maxmemory = 2e6;
    make();
    cr_expect(plan.stranded > 0 && plan.stranded == owned[0] && plan.limit == PLANNER_NO_MEMORY);
    nodes[2].maxmemory = 0;
    make();
    cr_expect_eq(plan.stranded, 0);
}

Test(planner, an_oversized_slot_stays_and_is_named)
{
    uniform(3, 3, 1);
    slots[77].load = 30000;
    make();
    cr_expect(plan.limit == PLANNER_LARGE_SLOT && plan.limit_slot == 77 && plan.owner[77] == 0);
    cr_expect_leq(plan.after, plan.bound * 1.02);
}

Test(planner, random_inputs_keep_the_guarantees_and_reach_a_fixed_point)
{
    for (uint64_t seed = 1; seed <= 40; seed++) {
        struct prng rng;
        prng_init(&rng, seed);
        int n = 2 + (int)prng_below(&rng, 7), tenants = 5 << prng_below(&rng, 10);
        uniform(n, n - (int)prng_below(&rng, 2), (double)prng_below(&rng, 2));
        for (int t = 1; t <= tenants; t++) {
            struct planner_slot *s = &slots[prng_below(&rng, CLUSTER_SLOTS)];
            s->load += 1e6 / t;
            s->memory += 1e6 / (double)(1 + prng_below(&rng, (uint64_t)tenants));
            s->pinned = prng_below(&rng, 20) == 0;
        }
        bool limited = seed % 2;
        for (int i = 0; i < n; i++) {
            nodes[i].weight = i == 1 && seed % 5 == 0 ? 0 : 1 + (double)prng_below(&rng, 2);
            nodes[i].maxmemory = limited ? (double)prng_below(&rng, 3) * 3e5 : 0;
            nodes[i].frozen = i == 2 && seed % 3 == 0;
        }
        make();
        int rounds = 0;
        for (; !limited && plan.slots_moved > 0 && rounds < 4; rounds++) {
            apply();
            make();
        }
        cr_expect_leq(rounds, 2, "seed %d still has moves", (int)seed);
    }
}
