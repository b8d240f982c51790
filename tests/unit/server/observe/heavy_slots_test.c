/* The slot ranking, run in the event loop of a node that owns all slots. */
#include "server/observe/heavy_slots.h"

#include <math.h>

#include "tests/unit/server/cluster_node.h"

TestSuite(heavy_slots, .init = start_in_cluster, .fini = stop_in_cluster, .timeout = 60);

#define BAR 5061 /* the slot of bar */

struct seen {
    unsigned steps;
    struct slot_ranking by[SLOT_MEASURES];
    double share, busy_share;
    int heaviest, busiest; /* by keys, by time */
    uint8_t map[KEY_SLOTS];
};

/* A whole round, as /metrics takes one. */
static void look(struct call *c, void *ctx)
{
    struct seen *s = ctx;
    struct heavy_slots *slots = node_heavy_slots(c->node);
    heavy_slots_begin(slots);
    for (s->steps = 1; heavy_slots_step(slots); s->steps++)
        ;
    for (int m = 0; m < SLOT_MEASURES; m++)
        s->by[m] = *heavy_slots_ranking(slots, m);
    s->share = heavy_slots_share(slots, SLOT_KEYS, &s->heaviest);
    s->busy_share = heavy_slots_share(slots, SLOT_CPU_NS, &s->busiest);
    heavy_slots_map(slots, SLOT_KEYS, s->map);
}

static void put_keys(const char *tag, int n)
{
    char line[64];
    for (int i = 0; i < n; i++) {
        snprintf(line, sizeof(line), "SET {%s}%d x", tag, i);
        cr_assert_str_eq(ask(p, line), "OK");
    }
}

Test(heavy_slots, without_load_there_is_none)
{
    static struct seen s;
    node_probe(&h, look, &s);
    cr_expect_geq(s.steps, 16u);
    cr_expect(s.heaviest == -1 && s.share == 0 && s.by[SLOT_MEMORY].n == 0 && s.by[SLOT_KEYS].used == 0);
    for (unsigned slot = 0; slot < KEY_SLOTS; slot++)
        cr_assert_eq(s.map[slot], 0);
}

Test(heavy_slots, the_heaviest_comes_first_by_every_measure)
{
    static struct seen s;
    put_keys("foo", 30);
    put_keys("bar", 10);
    for (int i = 0; i < 50; i++)
        ask(p, "GET bar");
    node_probe(&h, look, &s);
    cr_expect(s.heaviest == atoi(FOO) && fabs(s.share - 0.75) < 1e-9);
    cr_expect(s.by[SLOT_KEYS].n == 2 && s.by[SLOT_KEYS].sum == 40 && s.by[SLOT_KEYS].top[1].slot == BAR);
    cr_expect(s.by[SLOT_WRITES].top[0].slot == (unsigned)atoi(FOO) && s.by[SLOT_WRITES].sum == 40);
    cr_expect(s.by[SLOT_READS].top[0].slot == BAR && s.by[SLOT_READS].top[0].value == 50);
    cr_expect(s.by[SLOT_MEMORY].top[0].slot == (unsigned)atoi(FOO) && s.by[SLOT_CPU_NS].used == 2);
    cr_expect(s.map[atoi(FOO)] == 255 && s.map[0] == 0);
    cr_expect_float_eq(pow(31, s.map[BAR] / 255.0) - 1, 10, 1.5);
}

Test(heavy_slots, only_ten_are_ranked_and_all_are_counted)
{
    static struct seen s;
    char tag[16];
    for (int i = 1; i <= 15; i++) {
        snprintf(tag, sizeof(tag), "t%d", i);
        put_keys(tag, i);
    }
    node_probe(&h, look, &s);
    const struct slot_ranking *r = &s.by[SLOT_KEYS];
    cr_expect(r->n == HEAVY_SLOTS && r->sum == 120 && r->used == 15);
    for (unsigned i = 0; i < HEAVY_SLOTS; i++)
        cr_expect_eq(r->top[i].value, 15 - i);
}

Test(heavy_slots, a_slot_that_has_left_counts_no_more)
{
    static struct seen s;
    put_keys("foo", 30);
    put_keys("bar", 10);
    node_probe(&h, look, &s);
    cr_assert_str_eq(ask(p, "CLUSTER DELSLOTS " FOO), "OK");
    node_probe(&h, look, &s);
    cr_expect(s.heaviest == BAR && s.share == 1 && s.map[atoi(FOO)] == 0 && s.map[BAR] == 255);
}

static void end_span(struct call *c, void *ctx)
{
    (void)ctx;
    heavy_slots_next_span(node_heavy_slots(c->node));
}

Test(heavy_slots, the_share_of_time_is_that_of_the_last_spans)
{
    static struct seen s;
    put_keys("foo", 300);
    node_probe(&h, look, &s);
    cr_expect_eq(s.busiest, atoi(FOO));
    for (int i = 0; i < 2; i++) {
        node_probe(&h, end_span, NULL);
        put_keys("bar", 5);
        node_probe(&h, look, &s);
    }
    cr_expect(s.busiest == BAR && s.busy_share == 1, "%d has %f", s.busiest, s.busy_share);
    cr_expect_eq(s.by[SLOT_CPU_NS].n, 2, "the ranking covers all spans, and its order depends on the host's load");
    cr_assert_str_eq(ask(p, "CONFIG RESETSTAT"), "OK");
    node_probe(&h, look, &s);
    cr_expect(s.busiest == -1, "%d has %f", s.busiest, s.busy_share);
}
