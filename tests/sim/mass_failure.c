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

static bool form(struct cworld *w, int masters, bool with_map)
{
    for (int i = 0; i < w->n; i++)
        cworld_set_support(w, i, with_map);
    cworld_form(w, masters);
    return cworld_run_until(w, with_map ? cworld_has_map : cworld_converged, 10000);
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
    bool ok = form(&w, masters, with_map);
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

/* ---- measurements ---- */

static bool all_serve(struct cworld *w)
{
    for (int i = 0; i < w->n; i++)
        if (w->nodes[i].m && !cluster_ok(w->nodes[i].m))
            return false;
    return all_replaced(w);
}

/* Kills `count` more masters, or restarts all nodes if that is 0. Returns the time until all serve, or -1. */
static msec_t time_outage(struct cworld *w, int count)
{
    enum { LIMIT_MS = 60000, REST_MS = 1000 };
    struct outage *o = w->ctx;
    cworld_run_for(w, REST_MS + (msec_t)prng_below(&w->rng, REST_MS));
    for (int i = 0; i < (count ? count : w->n); i++)
        cworld_kill(w, o->failed + i);
    for (int i = 0; i < w->n && !count; i++)
        cworld_start(w, i);
    o->failed += count;
    for (msec_t ms = 0; ms < LIMIT_MS && !w->broken; ms++, cworld_run_for(w, 1))
        if (all_serve(w))
            return ms;
    return -1;
}

bool outages_measure(int nodes, int64_t timeout_ms, bool with_map, uint64_t seed, uint64_t runs)
{
    enum { KINDS = 3, SAVE_US = 2000 };
    static const char *const names[KINDS] = { "all nodes restart", "one master crashes", "a third of them crash" };
    const int counts[KINDS] = { 0, 1, nodes / 6 };
    msec_t sum[KINDS] = { 0 }, longest[KINDS] = { 0 };
    bool ok = nodes >= 6 && runs;
    for (uint64_t run = 0; run < runs && ok; run++) {
        struct outage o = { .masters = nodes / 2 };
        struct cworld w;
        cworld_init(&w, nodes, seed + run, timeout_ms);
        w.ctx = &o;
        w.big = true;
        ok = form(&w, o.masters, with_map);
        w.save_us = SAVE_US;
        for (int k = 0; k < KINDS && ok; k++) {
            msec_t ms = time_outage(&w, counts[k]);
            sum[k] += ms;
            longest[k] = ms > longest[k] ? ms : longest[k];
            ok = ms >= 0;
        }
        cworld_done(&w);
    }
    for (int k = 0; k < KINDS && ok; k++)
        printf("%5d nodes, %s: all serve after %" PRId64 " ms on average, and %" PRId64 " ms at most\n", nodes,
               names[k], sum[k] / (msec_t)runs, longest[k]);
    if (!ok)
        printf("%5d nodes did not recover\n", nodes);
    return ok;
}
