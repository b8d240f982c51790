/* A calm cluster by Redis' rules (specs: cluster-bus, sections 2 and 6), with messages that take no time.
 *
 * There is no closed form: a PING that is due at half the node timeout is put off by each piece of gossip in which
 * another node says that it has heard of that node since, so the rate depends on itself. The table of who has heard of
 * whom when is small, and playing the rules on it is quick. */
#include "tests/sim/redis_rules.h"

#include <stdbool.h>

#include "common/memory/alloc.h"
#include "common/prng.h"

#define CRON_MS   100
#define FRAME     2256 /* header */
#define SHARD_EXT 48   /* 7.2 puts its shard id into every PING and PONG */
#define ENTRY     104

struct rules {
    int n, wanted;
    msec_t timeout, now;
    struct prng rng;
    msec_t *pong;          /* [a * n + b]: when b last answered, as a knows */
    int *picked, *asked;
    uint64_t bytes, frames;
};

/* `a` sends a frame with gossip to `b`. Times go over the wire in whole seconds, and only newer ones are taken. */
static void gossip(struct rules *r, int a, int b)
{
    int got = 0;
    for (int tries = r->wanted * 3; tries > 0 && got < r->wanted; tries--) {
        int about = (int)prng_below(&r->rng, (uint64_t)r->n);
        bool twice = about == a;
        for (int k = 0; k < got && !twice; k++)
            twice = r->picked[k] == about;
        if (twice)
            continue;
        r->picked[got++] = about;
        msec_t heard = r->pong[a * r->n + about] / 1000 * 1000, *known = &r->pong[b * r->n + about];
        if (about != b && heard > *known)
            *known = heard;
    }
    r->frames++;
    r->bytes += (uint64_t)(FRAME + SHARD_EXT + ENTRY * got);
}

/* The answers come when all PINGs of a cron have gone. */
static void answer(struct rules *r, int a, int b)
{
    gossip(r, b, a);
    r->pong[a * r->n + b] = r->now;
}

static int oldest_of_five(struct rules *r, int a)
{
    int oldest = -1;
    for (int k = 0; k < 5; k++) {
        int b = (int)prng_below(&r->rng, (uint64_t)r->n);
        if (b != a && (oldest < 0 || r->pong[a * r->n + b] < r->pong[a * r->n + oldest]))
            oldest = b;
    }
    return oldest;
}

static void cron(struct rules *r, int a)
{
    int asked = 0, chosen = (r->now / CRON_MS + a) % 10 == 0 ? oldest_of_five(r, a) : -1;
    for (int b = 0; b < r->n; b++)
        if (b != a && (b == chosen || r->now - r->pong[a * r->n + b] > r->timeout / 2)) {
            gossip(r, a, b);
            r->asked[asked++] = b;
        }
    for (int k = 0; k < asked; k++)
        answer(r, a, r->asked[k]);
}

static void play(struct rules *r, msec_t ms)
{
    for (msec_t end = r->now + ms; r->now < end; r->now++)
        for (int a = (int)(r->now % CRON_MS); a < r->n; a += CRON_MS) /* each cron at its own time */
            cron(r, a);
}

struct redis_gossip redis_gossip(int nodes, msec_t node_timeout)
{
    size_t n = (size_t)nodes;
    struct rules r = { .n = nodes, .wanted = nodes / 10 > 3 ? nodes / 10 : 3, .timeout = node_timeout, .now = 1000000 };
    r.wanted = r.wanted < nodes - 2 ? r.wanted : nodes - 2 > 0 ? nodes - 2 : 0;
    r.pong = mem_alloc(n * n * sizeof *r.pong);
    r.picked = mem_alloc(n * sizeof *r.picked);
    r.asked = mem_alloc(n * sizeof *r.asked);
    prng_init(&r.rng, 1);
    for (size_t i = 0; i < n * n; i++)
        r.pong[i] = r.now - (msec_t)prng_below(&r.rng, (uint64_t)node_timeout / 2 + 1);
    play(&r, 2 * node_timeout);
    r.bytes = r.frames = 0;
    msec_t window = nodes > 300 ? 5000 : 60000;
    play(&r, window);
    double all = (double)nodes * (double)window / 1000;
    mem_free(r.pong);
    mem_free(r.picked);
    mem_free(r.asked);
    return (struct redis_gossip){ .bytes = (double)r.bytes / all, .frames = (double)r.frames / all };
}
