/* Handovers that restore a safe placement, compared with an exhaustive search. */
#include "cluster/placement.h"

#include <criterion/criterion.h>
#include <string.h>

#include "common/prng.h"

enum { SHARDS_MAX = 7, NODES_MAX = 2 * SHARDS_MAX, HOSTS_MAX = 6 };

static const char *const names[HOSTS_MAX] = { "a", "b", "c", "d", "e", "f" };

/* Each pair of letters has the hosts of a master and its replica. Hosts a and b are in zone a, c and d in zone b. */
static int build(struct placement_node *nodes, const char *hosts, bool zones)
{
    int n = (int)strlen(hosts);
    for (int i = 0; i < n; i++)
        nodes[i] = (struct placement_node){ .host = names[hosts[i] - 'a'],
                                            .zone = zones ? names[(hosts[i] - 'a') / 2] : "",
                                            .master = i % 2 ? i - 1 : PLACEMENT_MASTER };
    return n;
}

static int repair(struct placement_node *nodes, int n)
{
    int steps = 0;
    for (int next; (next = placement_next_handover(nodes, n)) >= 0; steps++) {
        cr_assert(steps < n && nodes[next].master >= 0 && !nodes[next].pinned);
        placement_promote(nodes, n, next);
    }
    return steps;
}

/* Bit i of `swapped` says that shard i is led by its second node. */
static bool keeps_majority(const char *hosts, int shards, unsigned swapped, int hosts_per_place)
{
    int masters[HOSTS_MAX] = { 0 };
    for (int i = 0; i < shards; i++)
        if (2 * ++masters[(hosts[2 * i + (swapped >> i & 1)] - 'a') / hosts_per_place] >= shards)
            return false;
    return true;
}

Test(placement, risks_and_their_repairs)
{
    static const struct {
        const char *hosts;
        bool zones;
        enum placement_danger danger;
        int steps;
    } cases[] = {
        { "abbcca", false, PLACEMENT_SAFE, 0 },           { "babcca", false, PLACEMENT_LOSES_MAJORITY, 1 },
        { "ababbc", false, PLACEMENT_LOSES_MAJORITY, 2 }, { "ababab", false, PLACEMENT_LOSES_MAJORITY, 0 },
        { "aabccb", false, PLACEMENT_LOSES_SHARD, 0 },    { "acbedf", true, PLACEMENT_LOSES_MAJORITY, 1 },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct placement_node nodes[NODES_MAX];
        int n = build(nodes, cases[i].hosts, cases[i].zones);
        cr_expect_eq(placement_risk(nodes, n, cases[i].zones).danger, cases[i].danger, "%s", cases[i].hosts);
        cr_expect_eq(repair(nodes, n), cases[i].steps, "%s", cases[i].hosts);
    }
}

Test(placement, a_safe_placement_is_reached_whenever_one_exists)
{
    struct prng random;
    prng_init(&random, 1);
    for (int run = 0; run < 5000; run++) {
        int shards = 3 + run % (SHARDS_MAX - 2), zones = run % 2;
        char hosts[NODES_MAX + 1] = "";
        for (int i = 0; i < 2 * shards; i++)
            hosts[i] = (char)('a' + prng_below(&random, zones ? HOSTS_MAX : 3));
        struct placement_node nodes[NODES_MAX];
        int n = build(nodes, hosts, zones);
        nodes[1].pinned = run % 3 == 0;
        int steps = repair(nodes, n);
        cr_assert(steps == 0 || !keeps_majority(hosts, shards, 0, 1 + zones), "%s", hosts);
        unsigned result = 0;
        for (int i = 0; i < shards; i++)
            result |= (unsigned)(nodes[2 * i + 1].master == PLACEMENT_MASTER) << i;
        for (int size = 1; size <= 1 + zones; size++) {
            bool possible = false;
            for (unsigned swapped = 0; swapped < 1U << shards; swapped += 1 + nodes[1].pinned)
                possible |= keeps_majority(hosts, shards, swapped, size);
            cr_assert_eq(keeps_majority(hosts, shards, result, size), possible, "%s", hosts);
        }
    }
}
