/* A group's pending entries ordered by age, checked against a linear search. */
#include <criterion/criterion.h>

#include "common/memory/alloc.h"
#include "common/prng.h"
#include "server/types/stream.h"

enum { ENTRIES = 300 };

struct model {
    struct stream *s;
    struct stream_group *g;
    struct stream_consumer *consumer;
    msec_t delivered[ENTRIES]; /* -1: not pending */
    bool there[ENTRIES];
};

static struct stream_id sid(uint64_t i)
{
    return (struct stream_id){ i + 1, 0 };
}

static void deliver(struct model *m, uint64_t i, msec_t when)
{
    struct stream_pending *p = stream_pend(m->g, m->consumer, sid(i));
    stream_delivered(m->g, sid(i), p, when);
    m->delivered[i] = when;
}

static msec_t oldest(const struct model *m)
{
    msec_t first = INT64_MAX;
    for (int i = 0; i < ENTRIES; i++)
        if (m->there[i] && m->delivered[i] >= 0 && m->delivered[i] < first)
            first = m->delivered[i];
    return first;
}

static void take(struct model *m, msec_t now)
{
    struct stream_id id;
    msec_t want = oldest(m);
    struct stream_pending *p = stream_take_oldest(m->s, m->g, &id);
    cr_assert_eq(p == NULL, want == INT64_MAX);
    if (!p)
        return;
    cr_assert(m->there[id.ms - 1]);
    cr_assert_eq(m->delivered[id.ms - 1], want);
    deliver(m, id.ms - 1, now);
}

static void begin(struct model *m)
{
    static const struct types_limits limits = { .stream_node_max_entries = 10 };
    const struct bytes fields[2] = { BYTES("a"), BYTES("1") };
    m->s = stream_new();
    for (uint64_t i = 0; i < ENTRIES; i++) {
        stream_append(m->s, sid(i), fields, 2, &limits);
        m->there[i] = true;
        m->delivered[i] = -1;
    }
    m->g = stream_group_add(m->s, BYTES("g"), STREAM_ID_MIN, 0);
    m->consumer = stream_consumer_add(m->g, BYTES("c"), 0);
}

Test(stream_ages, the_oldest_is_the_one_that_a_search_finds)
{
    size_t used = 0; /* after the first round: some scratch memory is kept */
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct model m;
        struct prng rng;
        prng_init(&rng, seed);
        begin(&m);
        msec_t now = 1000;
        for (int step = 0; step < 3000; step++) {
            uint64_t i = prng_below(&rng, ENTRIES);
            now += (msec_t)prng_below(&rng, 3);
            switch (prng_below(&rng, 8)) {
            case 0: /* XCLAIM with a time in the past */
                deliver(&m, i, now - (msec_t)prng_below(&rng, 100));
                break;
            case 1:
            case 2:
                stream_acknowledge(m.g, sid(i));
                m.delivered[i] = -1;
                break;
            case 3:
                if (step % 20 == 0)
                    m.there[i] = m.there[i] && !stream_delete(m.s, sid(i));
                break;
            case 4:
                if (step > 200) /* asked for the first time when there are some */
                    take(&m, now);
                break;
            default:
                deliver(&m, i, now);
            }
            if (step > 200)
                cr_assert_eq(stream_oldest_delivery(m.s, m.g), oldest(&m), "seed %d, step %d", (int)seed, step);
        }
        stream_free(m.s);
        used = used ? used : mem_used();
    }
    cr_expect_eq(mem_used(), used);
}

Test(stream_ages, places_do_not_pile_up)
{
    struct model m;
    begin(&m);
    deliver(&m, 0, 1); /* stays the oldest */
    stream_oldest_delivery(m.s, m.g);
    for (msec_t now = 2; now < 100000; now++) {
        deliver(&m, 1 + (uint64_t)now % 50, now);
        stream_acknowledge(m.g, sid(1 + (uint64_t)(now - 40) % 50));
    }
    cr_expect_eq(stream_oldest_delivery(m.s, m.g), 1);
    cr_expect_lt(stream_ages_memory(m.g->ages), 16384);
    stream_free(m.s);
}

Test(stream_ages, the_same_delivery_may_repeat_forever)
{
    struct model m;
    begin(&m);
    stream_oldest_delivery(m.s, m.g);
    for (int i = 0; i < 10000; i++) {
        stream_acknowledge(m.g, sid(0));
        deliver(&m, 0, 1000);
    }
    cr_expect_lt(stream_ages_memory(m.g->ages), 1024);
    take(&m, 2000);
    cr_expect_eq(stream_oldest_delivery(m.s, m.g), 2000);
    stream_free(m.s);
}

Test(stream_ages, a_reader_that_keeps_up_needs_constant_memory)
{
    struct model m;
    begin(&m);
    for (msec_t now = 1; now < 100000; now++) {
        cr_assert_eq(stream_oldest_delivery(m.s, m.g), INT64_MAX);
        deliver(&m, (uint64_t)now % ENTRIES, now);
        stream_acknowledge(m.g, sid((uint64_t)now % ENTRIES));
    }
    cr_expect_lt(stream_ages_memory(m.g->ages), 1024);
    stream_free(m.s);
}

Test(stream_ages, deliveries_of_one_millisecond_keep_their_order)
{
    struct model m;
    struct stream_id id;
    begin(&m);
    stream_oldest_delivery(m.s, m.g);
    for (uint64_t i = 0; i < ENTRIES; i++)
        deliver(&m, i * 7 % ENTRIES, 5);
    for (uint64_t i = 0; i < ENTRIES; i++) {
        cr_assert(stream_take_oldest(m.s, m.g, &id));
        cr_assert_eq(id.ms, sid(i * 7 % ENTRIES).ms);
    }
    cr_expect_lt(stream_ages_memory(m.g->ages), 1024, "the heap shrinks again");
    stream_free(m.s);
}

/* With an array sorted by insertion, this moves 45 billion records. */
Test(stream_ages, many_deliveries_with_ever_earlier_times_are_not_quadratic, .timeout = 60)
{
    enum { MANY = 300000 };
    struct model m;
    begin(&m);
    stream_oldest_delivery(m.s, m.g);
    for (uint64_t i = MANY; i-- > 0;)
        stream_delivered(m.g, sid(i), stream_pend(m.g, m.consumer, sid(i)), (msec_t)i + 1);
    cr_expect_eq(stream_oldest_delivery(m.s, m.g), 1);
    stream_free(m.s);
}
