/* See mass_failure.h. The seed chooses the number of replicas, the kind of failure, the latency and the save time. */
#include "tests/sim/mass_failure.h"

#include <inttypes.h>
#include <stdio.h>

#include "tests/sim/cluster_world.h"

enum { SPREAD_MS = 3000 }; /* from the first promotion to the last one */

struct outage {
    int masters, failed; /* the first `failed` masters fail */
    int promoted;
    usec_t first_at, last_at;
};

static bool is_replaced(const struct cworld *w, int master, int masters)
{
    for (int i = master + masters; i < w->n; i += masters)
        if (!cluster_is_replica(w->nodes[i].m))
            return true;
    return false;
}

static bool all_replaced(struct cworld *w)
{
    struct outage *o = w->ctx;
    int promoted = 0;
    for (int i = 0; i < o->failed; i++)
        promoted += is_replaced(w, i, o->masters);
    if (promoted > o->promoted) {
        o->first_at = o->promoted ? o->first_at : w->now;
        o->last_at = w->now;
        o->promoted = promoted;
    }
    return promoted == o->failed;
}

bool mass_failure_run(uint64_t seed, int masters, bool with_map, bool verbose)
{
    static const msec_t TIMEOUTS_MS[] = { 2000, 5000, 15000 };
    static const usec_t LATENCIES_US[] = { 500, 1000, 5000 }, SAVES_US[] = { 0, 2000, 10000, 30000 };
    struct prng rng;
    prng_init(&rng, seed);
    masters = masters ? masters : 6 << (prng_below(&rng, 4) == 0);
    struct outage o = { .masters = masters, .failed = masters / 3 };
    int replicas = 1 + (int)prng_below(&rng, 3);
    bool freeze = prng_below(&rng, 2);

    struct cworld w;
    cworld_init(&w, masters * (1 + replicas), seed, TIMEOUTS_MS[prng_below(&rng, 3)]);
    w.ctx = &o;
    w.big = w.n > 100;
    w.delay_max = LATENCIES_US[prng_below(&rng, 3)];
    for (int i = 0; i < w.n; i++)
        cworld_set_support(&w, i, with_map);
    cworld_form(&w, masters);
    bool ok = cworld_run_until(&w, with_map ? cworld_has_map : cworld_converged, 10000);
    cworld_run_for(&w, 1000 + (msec_t)prng_below(&rng, (uint64_t)w.node_timeout / 2));
    w.save_us = SAVES_US[prng_below(&rng, 4)];
    w.verbose = verbose;
    for (int i = 0; i < o.failed; i++)
        (freeze ? cworld_freeze : cworld_kill)(&w, i);
    ok = ok && cworld_run_until(&w, all_replaced, 8 * w.node_timeout);
    msec_t spread_ms = (o.last_at - o.first_at) / 1000;
    ok = ok && spread_ms <= SPREAD_MS;
    if (!ok || verbose)
        printf("seed %" PRIu64 ": %s: %d of %d masters %s (%d replicas, timeout %" PRId64 " ms, latency %" PRId64
               " us, saves %" PRId64 " us), and %d were replaced within %" PRId64 " ms\n",
               seed, w.broken ? w.broken : ok ? "ok" : "slow-failover", o.failed, masters, freeze ? "froze" : "crashed",
               replicas, w.node_timeout, w.delay_max, w.save_us, o.promoted, spread_ms);
    cworld_done(&w);
    return ok;
}
