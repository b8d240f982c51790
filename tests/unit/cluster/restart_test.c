/* Restarting a whole cluster: how long it is unavailable afterwards, and what is lost. */
#include "tests/unit/cluster/world.h"

#define TIMEOUT 15000 /* the default, with which waiting for it hurts */

static void make(int nodes, int masters, uint64_t seed)
{
    make_world(nodes, masters, seed, TIMEOUT);
    cworld_run_for(&w, 1000);
}

static bool all_ok(struct cworld *x)
{
    for (int i = 0; i < x->n; i++)
        if (!x->nodes[i].m || !cluster_ok(x->nodes[i].m))
            return false;
    return true;
}

static void start_all(void)
{
    for (int i = 0; i < w.n; i++)
        if (!w.nodes[i].m)
            cworld_start(&w, i);
}

/* Runs for 40 s. Returns when the last node was not fit to serve. */
static msec_t down_for(void)
{
    msec_t last = 0;
    for (msec_t t = 0; t < 40000; t += 10) {
        cworld_run_for(&w, 10);
        if (!all_ok(&w))
            last = t + 10;
    }
    return last;
}

/* Who stops first is FAIL in the nodes.conf of the others. */
Test(restart, nodes_that_were_stopped_one_by_one_serve_soon_after_all_are_back)
{
    static const struct {
        int nodes, masters;
        const char *order;
    } cases[] = { { 3, 3, "012" }, { 5, 5, "41032" }, { 6, 3, "345012" }, { 6, 3, "304152" }, { 9, 3, "345678012" } };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        for (uint64_t seed = 1; seed <= 10; seed++) {
            make(cases[i].nodes, cases[i].masters, seed);
            for (const char *p = cases[i].order; *p; p++) {
                cworld_kill(&w, *p - '0');
                cworld_run_for(&w, 3000);
            }
            start_all();
            msec_t t = down_for();
            cr_assert_leq(t, 2500, "%s, seed %d: %d ms", cases[i].order, (int)seed, (int)t);
            done();
        }
}

/* Each of two masters holds the other one for FAIL, and takes no command because of it. */
Test(restart, masters_that_missed_each_other_serve_soon)
{
    for (int n = 3; n <= 6; n += 3)
        for (uint64_t seed = 1; seed <= 10; seed++) {
            make(n, 3, seed);
            for (int i = n - 1; i >= 3; i--)
                cworld_kill(&w, i);
            cworld_run_for(&w, 3000);
            cworld_kill(&w, 0);
            cworld_run_for(&w, 3000);
            cworld_kill(&w, 1);
            cworld_start(&w, 0);
            cworld_run_for(&w, 2 * TIMEOUT);
            for (int i = n - 1; i >= 3; i--)
                cworld_start(&w, i);
            cworld_run_for(&w, 200);
            start_all();
            msec_t t = down_for();
            cr_assert_leq(t, 2500, "%d nodes, seed %d: %d ms", n, (int)seed, (int)t);
            done();
        }
}
