/* How requests change the sampled metrics, with samples two seconds apart on a test clock. */
#include "server/observe/sampler.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>

#include "server/base/events.h"
#include "server/io.h"
#include "tests/unit/server/node_harness.h"

static struct node_harness h;
static struct peer *p;
static struct sampler *sampler;
static usec_t now = 5000000;
static float row[SERIES_N];

static void take(struct call *c, void *ctx)
{
    (void)ctx;
    if (!sampler)
        sampler = sampler_new(c->node);
    cr_assert_eq(sampler_take(sampler, now, row), now > 5000000);
    now += 2000000;
}

static void setup(void)
{
    node_start(&h, NULL);
    p = node_dial(&h);
    cr_assert_str_eq(ask(p, "DEBUG PAUSE-CRON 1"), "OK"); /* the node's own sampler takes the maxima, too */
    node_probe(&h, take, NULL);
}

static void stop(struct call *c, void *ctx)
{
    (void)c;
    (void)ctx;
    sampler_free(sampler);
}

static void teardown(void)
{
    node_probe(&h, stop, NULL);
    peer_hang_up(p);
    node_stop(&h);
}

TestSuite(sampler, .init = setup, .fini = teardown, .timeout = 60);

Test(sampler, counters_are_rates)
{
    static const struct asked cases[] = {
        { "SET a 1", "OK" },
        { "SET b 1 EX 100", "OK" },
        { "GET a", "'1'" },
        { "GET none", "nil" },
        { "LPUSH a 1", "-WRONGTYPE Operation against a key holding the wrong kind of value" },
        { "GET", "-ERR wrong number of arguments for 'get' command" },
    };
    static const struct {
        enum series series;
        float value;
    } expected[] = {
        { SERIES_COMMANDS, 3 }, /* with the probe before */
        { SERIES_READS, 1 },
        { SERIES_WRITES, 1 },
        { SERIES_ERRORS, 1 },
        { SERIES_REJECTED, 0.5f },
        { SERIES_HITS, 0.5f },
        { SERIES_MISSES, 0.5f },
        { SERIES_KEYS, 2 },
        { SERIES_KEYS_EXPIRING, 1 },
        { SERIES_CLIENTS, 2 },
        { SERIES_CLIENTS_NEW, 0 },
        { SERIES_MASTER_LINK, 0 },
        { SERIES_SPARE, 0 },
    };
    ASK_ALL(p, cases);
    node_probe(&h, take, NULL);
    for (size_t i = 0; i < sizeof(expected) / sizeof(*expected); i++)
        cr_expect_float_eq(row[expected[i].series], expected[i].value, 1e-4f, "%s is %g",
                           series_info[expected[i].series].name, (double)row[expected[i].series]);
    cr_expect_gt(row[SERIES_MEMORY_USED], 0);
    cr_expect_gt(row[SERIES_MEMORY_RSS], 0);
}

Test(sampler, the_longest_command_counts_once)
{
    cr_assert_str_eq(ask(p, "DEBUG SLEEP 0.03"), "OK");
    cr_assert_str_eq(ask(p, "GET a"), "nil");
    node_probe(&h, take, NULL);
    cr_expect_geq(row[SERIES_COMMAND_MAX], 0.03f);
    cr_expect_geq(row[SERIES_TURN_MAX], 0.03f);
    cr_assert_str_eq(ask(p, "GET a"), "nil");
    node_probe(&h, take, NULL);
    cr_expect_lt(row[SERIES_COMMAND_MAX], 0.03f);
    cr_expect_gt(row[SERIES_COMMAND_MAX], 0);
}

Test(sampler, a_reset_of_the_statistics_is_no_negative_rate)
{
    for (int i = 0; i < 10; i++)
        cr_assert_str_eq(ask(p, "GET a"), "nil");
    node_probe(&h, take, NULL);
    cr_assert_str_eq(ask(p, "CONFIG RESETSTAT"), "OK");
    node_probe(&h, take, NULL);
    for (int i = 0; i < SERIES_N; i++)
        cr_expect_geq(row[i], 0, "%s", series_info[i].name);
    cr_expect_lt(row[SERIES_MISSES], 1);
}

/* Events of made-up rows, two seconds apart: "text; text". */
static void note(struct call *c, void *ctx)
{
    static struct event ring[EVENTS_KEPT];
    struct events events = { .ring = ring };
    char *text = ctx;
    float v[SERIES_N] = { [SERIES_EVICTED] = 50, [SERIES_TURN_MAX] = 0.7f };
    (void)c;
    for (int i = 0; i < 20; i++) {
        sampler_note(sampler, &events, v);
        if (i == 2)
            memset(v, 0, sizeof(v));
    }
    for (uint64_t i = 0; i < events.next; i++)
        text += sprintf(text, "%s%s: %s x%u", i ? "; " : "", event_info[ring[i].kind].name, ring[i].text,
                        ring[i].times);
}

Test(sampler, what_lasts_has_a_beginning_and_an_end)
{
    char text[1024];
    cr_assert_str_eq(ask(p, "DEBUG SLEEP 0.5"), "OK");
    node_probe(&h, take, NULL);
    node_probe(&h, note, text);
    cr_assert_str_eq(text, "eviction: eviction started x1; "
                           "long_turn: event loop blocked for more than 0.5 s: command debug x3; "
                           "eviction: eviction ended: 300 keys evicted x1");
}
