/* The simulator of clusters: random runs of small ones, and figures by size.
 *
 *   ouro-cluster-sim --runs N [--seed S]     N runs from seeds S, S + 1, ...: faults, then peace, in which all agree
 *   ouro-cluster-sim --seed S --trace        one of them, with what everybody said
 *   ouro-cluster-sim --runs N --masters M    only runs in which a third of M masters fail; by default, every 20th seed
 *   ouro-cluster-sim --figures SIZE...       gossip, time to detect and to elect, of a cluster of that many nodes
 *   ouro-cluster-sim --quick --figures 1000  without the part that waits for a silent node
 *                    --no-map                without the ownership map; --map is the default
 *                    --seats                 one, two or four shards with cluster-voter
 *                    --outages               with --figures: only the mean times to recover, over --runs seeds
 *                    --settle MS             how long to wait before gossip is counted
 */
#include "tests/sim/clock.h"
#include "tests/sim/cluster_world.h"
#include "tests/sim/mass_failure.h"
#include "tests/sim/redis_rules.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "common/assert.h"
#include "common/stat.h"

/* A thousand nodes touch gigabytes at random, so huge pages save many page faults and TLB misses. */
__attribute__((visibility("default"))) const char *malloc_conf = "thp:always";

/* ---- random runs ---- */

static bool verbose, quick, with_map = true, outages, seats;
static msec_t settle_ms = -1;

static unsigned pick(struct cworld *w, unsigned n)
{
    return (unsigned)prng_below(&w->rng, n);
}

static void say(struct cworld *w, const char *what, int i)
{
    if (verbose)
        printf("%9.3f --- %s n%d\n", (double)w->now / 1e6, what, i);
}

static void kill_or_start(struct cworld *w, int i)
{
    if (w->nodes[i].m) {
        say(w, "kill", i);
        cworld_kill(w, i);
        if (pick(w, 5) == 0)
            cworld_lose_data(w, i);
        if (pick(w, 3) == 0) {
            say(w, "unsynced saves are lost at", i);
            cworld_lose_power(w, i);
        }
    } else {
        say(w, "start", i);
        cworld_boot(w, i, sim_clock_uptime(prng_u64(&w->rng)));
    }
}

static void ask_failover(struct cworld *w, int i)
{
    struct cworld_node *p = &w->nodes[i];
    if (!p->m || p->frozen || !cluster_is_replica(p->m))
        return;
    say(w, "CLUSTER FAILOVER at", i);
    struct cluster_command cmd = { .kind = CLUSTER_FAILOVER };
    cmd.failover = pick(w, 3) ? CLUSTER_FAILOVER_DEFAULT : CLUSTER_FAILOVER_FORCE;
    (void)cworld_command(w, i, cmd);
}

static void ask_replicate(struct cworld *w, int i)
{
    struct cworld_node *p = &w->nodes[i];
    int master = (int)pick(w, (unsigned)w->n);
    if (!p->m || p->frozen || !cluster_is_replica(p->m))
        return;
    say(w, "CLUSTER REPLICATE another at", i);
    char name[CLUSTER_NAME + 1];
    cworld_name(master, name);
    struct cluster_command cmd = { .kind = CLUSTER_REPLICATE, .name = bytes_of(name, CLUSTER_NAME) };
    (void)cworld_command(w, i, cmd); /* refused, when that one is no master */
}

static void freeze_or_thaw(struct cworld *w, int i)
{
    if (!w->nodes[i].m)
        return;
    say(w, w->nodes[i].frozen ? "thaw" : "freeze", i);
    if (w->nodes[i].frozen)
        cworld_thaw(w, i);
    else
        cworld_freeze(w, i);
}

static void fault(struct cworld *w)
{
    int i = (int)pick(w, (unsigned)w->n);
    switch (pick(w, 8 + with_map)) {
    case 0:
    case 1:
        kill_or_start(w, i);
        break;
    case 2:
    case 3:
        freeze_or_thaw(w, i);
        break;
    case 4:
        say(w, "cut or join", i);
        cworld_side(w, i, w->nodes[i].side ? 0 : 1 + pick(w, 2));
        break;
    case 5:
        ask_failover(w, i);
        break;
    case 6:
        w->nodes[i].disk_fails = !w->nodes[i].disk_fails;
        break;
    case 7:
        ask_replicate(w, i);
        break;
    case 8:
        say(w, "change the support for the map of", i);
        if (!w->nodes[i].frozen)
            cworld_set_support(w, i, !w->nodes[i].supports_map);
        break;
    }
}

/* They stay slow, which may delay the recovery but must not prevent it. */
static void slow_down_disks(struct cworld *w)
{
    /* Without a map, nodes do not report their save times, so a save that outlasts the node timeout is a failure. */
    usec_t save_us = 1000 * (usec_t)(100 + pick(w, with_map ? 2900 : (unsigned)(w->node_timeout * 3 / 4) - 100));
    bool all = pick(w, 2);
    for (int i = 0; i < w->n; i++)
        if (all || !pick(w, 3)) {
            say(w, "slow disk at", i);
            w->nodes[i].save_us = save_us;
        }
}

static void support_everywhere(struct cworld *w)
{
    for (int i = 0; i < w->n && with_map; i++)
        cworld_set_support(w, i, true);
}

static bool is_settled(struct cworld *w)
{
    return with_map && w->n > 1 ? cworld_has_map(w) : cworld_converged(w);
}

static void peace(struct cworld *w)
{
    for (int i = 0; i < w->n; i++)
        w->nodes[i].disk_fails = false;
    cworld_heal(w);
    for (int i = 0; i < w->n; i++)
        if (!w->nodes[i].m)
            cworld_start(w, i);
    support_everywhere(w);
    say(w, "peace", 0);
}

static void meet_all(struct cworld *w, int masters)
{
    for (int i = 0; i < w->n; i++)
        cworld_start(w, i);
    for (int i = 0; i < masters; i++) {
        struct cluster_range r = { CLUSTER_SLOTS * i / masters, CLUSTER_SLOTS * (i + 1) / masters - 1 };
        (void)cworld_command(w, i, (struct cluster_command){ .kind = CLUSTER_ADDSLOTS, .ranges = &r, .n_ranges = 1 });
    }
    for (int i = 1; i < w->n; i++)
        cworld_meet(w, i, (int)pick(w, (unsigned)i));
}

static void describe(const struct cworld *w, int i)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    cluster_info(w->nodes[i].m, &(struct stat_out){ .to = STAT_TO_INFO, .text = &b });
    cluster_write_nodes(w->nodes[i].m, false, &b);
    printf("n%d:\n%s", i, buf_cstr(&b));
    buf_done(&b);
}

static bool run(uint64_t seed)
{
    struct cworld w;
    struct prng r;
    prng_init(&r, seed);
    int masters = 1 + (int)prng_below(&r, 5), n = masters * (1 + (int)prng_below(&r, 3));
    if (seats) {
        masters = masters % 2 ? 1 : masters;
        n = masters + 2 + (int)prng_below(&r, 2 * (uint64_t)masters);
    }
    cworld_init(&w, n, seed, 500 + 250 * (msec_t)prng_below(&r, 5));
    w.verbose = verbose;
    w.writes = true;
    for (int i = 0; i < n && seats; i++)
        w.nodes[i].voter = prng_below(&r, 10) ? CLUSTER_VOTER_YES : CLUSTER_VOTER_NO;
    support_everywhere(&w);
    if (prng_below(&r, 8) == 0)
        meet_all(&w, masters);
    else
        cworld_form(&w, masters);
    const char *what = NULL;
    if (!cworld_run_until(&w, seed % 4 ? is_settled : cworld_converged, 10000))
        what = "it did not come up";
    cworld_write_back(&w); /* ADDSLOTS and gossip do not fsync */
    if (seed % 8 == 1)
        slow_down_disks(&w);
    for (unsigned k = 4 + pick(&w, 12); k > 0 && !what && !w.broken; k--) {
        fault(&w);
        cworld_run_for(&w, 20 + pick(&w, pick(&w, 3) ? 300 : 2500));
    }
    if (!what) {
        peace(&w);
        if (!cworld_run_until(&w, is_settled, 60000) && !w.broken)
            what = "it did not converge";
        for (int i = 0; i < n && what && verbose; i++)
            describe(&w, i);
    }
    if (w.broken)
        what = w.broken;
    if (what)
        printf("seed %" PRIu64 ": %d nodes, %d masters: %s (%s)\n", seed, n, masters, what, cworld_disagreement(&w));
    cworld_done(&w);
    return !what;
}

/* ---- figures ---- */

static int victim;

static bool is_marked(struct cworld *w, int by, unsigned flag)
{
    char name[CLUSTER_NAME + 1];
    cworld_name(victim, name);
    const struct cluster_node *n = cluster_find(w->nodes[by].m, bytes_of(name, CLUSTER_NAME));
    struct cluster_node_view v;
    if (!n)
        return false;
    cluster_view(w->nodes[by].m, n, &v);
    return v.flags & flag || !v.slots;
}

static bool known_to_all(struct cworld *w)
{
    for (int i = 0; i < w->n; i++)
        if (i != victim && w->nodes[i].m && !is_marked(w, i, CLUSTER_NODE_FAIL))
            return false;
    return true;
}

static bool replaced(struct cworld *w)
{
    struct cworld_node *p = &w->nodes[victim + w->n / 2]; /* its replica */
    struct cluster_node_view v;
    cluster_view(p->m, cluster_myself(p->m), &v);
    return v.slots > 0 && cluster_ok(p->m);
}

static uint64_t bytes_sent(const struct cworld *w, uint64_t *ret_frames)
{
    uint64_t bytes = 0;
    *ret_frames = 0;
    for (int i = 0; i < w->n; i++) {
        bytes += w->nodes[i].bytes_sent;
        *ret_frames += w->nodes[i].frames_sent;
    }
    return bytes;
}

static int figures(int n, msec_t timeout)
{
    struct cworld w;
    clock_t begin = clock();
    cworld_init(&w, n, 1, timeout);
    w.big = n > 100;
    support_everywhere(&w);
    cworld_form(&w, n / 2);
    usec_t at = w.now;
    if (!cworld_run_until(&w, is_settled, 60000)) {
        printf("%d nodes did not converge: %s\n", n, cworld_disagreement(&w));
        return 1;
    }
    double up = (double)(w.now - at) / 1e6;
    cworld_run_for(&w, settle_ms >= 0 ? settle_ms : 2 * timeout); /* the burst of the start is over */
    uint64_t frames, frames_before, before = bytes_sent(&w, &frames_before);
    msec_t window = timeout > 10000 ? timeout : 10000; /* the PINGs of a large cluster come in waves */
    cworld_run_for(&w, window);
    double per_second = (double)(bytes_sent(&w, &frames) - before) / n / ((double)window / 1000);
    double frames_per_second = (double)(frames - frames_before) / n / ((double)window / 1000);

    struct redis_gossip rules = redis_gossip(n, timeout);
    printf("%5d nodes, timeout %5d ms: up in %.1f s; sent per node and second: %.0f bytes, %.1f frames; "
           "Redis' rules give %.0f bytes, %.1f frames: %.2f times as many bytes\n",
           n, (int)timeout, up, per_second, frames_per_second, rules.bytes, rules.frames, per_second / rules.bytes);
    fflush(stdout);
    if (n < 4) {
        cworld_done(&w); /* no two masters with a replica each */
        return 0;
    }

    double told[2] = { 0 }, back[2] = { 0 };
    for (int k = 0; k < 2 - quick; k++) {
        if (k)
            cworld_run_for(&w, 2 * timeout); /* the burst of the first one is over */
        victim = k;
        at = w.now;
        if (k == 0)
            cworld_kill(&w, victim);
        else
            cworld_freeze(&w, victim);
        bool ok = cworld_run_until(&w, replaced, 6 * timeout + 10000);
        back[k] = ok ? (double)(w.now - at) / 1e6 : -1;
        ok = cworld_run_until(&w, known_to_all, 6 * timeout);
        told[k] = ok ? (double)(w.now - at) / 1e6 : -1;
    }
    printf("      killed: known to all %.2f s, replaced %.2f s; silent: %.2f s, %.2f s   (%.1f s of CPU)\n",
           told[0], back[0], told[1], back[1], (double)(clock() - begin) / CLOCKS_PER_SEC);
    fflush(stdout);
    cworld_done(&w);
    bool failed = told[0] < 0 || told[1] < 0 || back[0] < 0 || back[1] < 0;
    if (failed)
        printf("%d nodes: -1 means that it did not happen in time\n", n);
    return failed;
}

int main(int argc, char **argv)
{
    uint64_t seed = 1, runs = 1, failed = 0;
    int sizes = 0, masters = 0;
    msec_t timeout = 15000;
    for (int i = 1; i < argc; i++) {
        if (!strcmp(argv[i], "--seed") && i + 1 < argc)
            seed = strtoull(argv[++i], NULL, 10);
        else if (!strcmp(argv[i], "--runs") && i + 1 < argc)
            runs = strtoull(argv[++i], NULL, 10);
        else if (!strcmp(argv[i], "--timeout") && i + 1 < argc)
            timeout = strtoll(argv[++i], NULL, 10);
        else if (!strcmp(argv[i], "--masters") && i + 1 < argc)
            masters = atoi(argv[++i]);
        else if (!strcmp(argv[i], "--trace"))
            verbose = true;
        else if (!strcmp(argv[i], "--settle") && i + 1 < argc)
            settle_ms = strtoll(argv[++i], NULL, 10);
        else if (!strcmp(argv[i], "--map"))
            with_map = true;
        else if (!strcmp(argv[i], "--no-map"))
            with_map = false;
        else if (!strcmp(argv[i], "--seats"))
            seats = true;
        else if (!strcmp(argv[i], "--outages"))
            outages = true;
        else if (!strcmp(argv[i], "--quick"))
            quick = true;
        else if (!strcmp(argv[i], "--figures")) {
            sizes = i + 1;
            break;
        } else {
            fprintf(stderr, "usage: %s [--runs N] [--seed S] [--masters M] [--no-map | --seats] [--trace] |\n"
                            "       [--no-map] [--outages] [--quick] [--timeout MS] [--settle MS] --figures N...\n",
                    argv[0]);
            return 2;
        }
    }
    if (sizes) {
        for (int i = sizes; i < argc; i++)
            failed += outages ? !outages_measure(atoi(argv[i]), timeout, with_map, seed, runs)
                              : (uint64_t)figures(atoi(argv[i]), timeout);
        return failed != 0;
    }
    for (uint64_t k = 0; k < runs; k++)
        failed += masters || ((seed + k) % 20 == 0 && !seats) ? !mass_failure_run(seed + k, masters, with_map, verbose)
                                                              : !run(seed + k);
    printf("%" PRIu64 " runs from seed %" PRIu64 ", %" PRIu64 " failed\n", runs, seed, failed);
    return failed != 0;
}
