/* The summary of a stream's groups, checked against the allocator and against a search of every group. */
#include <criterion/criterion.h>

#include "common/memory/alloc.h"
#include "common/prng.h"
#include "common/memory/relocate.h"
#include "server/types/stream.h"

enum { CONSUMERS = 4, WINDOW = 12, STEPS = 4000 };

struct model {
    struct stream *s;
    struct prng random;
    uint32_t groups;
    uint64_t now; /* IDs are drawn from a window that starts here, so that the lowest reference keeps moving. */
};

static struct stream_id some_id(struct model *m)
{
    return (struct stream_id){ m->now + prng_below(&m->random, WINDOW), 0 };
}

static struct stream_group *group_number(const struct model *m, uint32_t i)
{
    return stream_group_find(m->s, bytes_of(&i, sizeof i));
}

static struct stream_consumer *some_consumer(struct model *m, struct stream_group *g)
{
    uint64_t i = prng_below(&m->random, CONSUMERS);
    stream_consumer_add(g, bytes_of(&i, sizeof i), 0);
    return stream_consumer_find(g, bytes_of(&i, sizeof i));
}

static void replace_with_copy(struct model *m)
{
    struct stream *copy = stream_value_ops.copy(m->s, ENC_STREAM);
    stream_free(m->s);
    m->s = copy;
}

static void relocate(struct model *m)
{
    struct value_ref value = { m->s, ENC_STREAM };
    struct value_position at = { 0 };
    relocate_set_scope(RELOCATE_EVERYTHING);
    while (!stream_value_ops.relocate(&value, &at))
        ;
    m->s = stream_of(value);
}

static void let_all_catch_up(struct model *m)
{
    m->now += WINDOW / 2;
    for (uint32_t i = 0; i < m->groups; i++) {
        struct stream_group *g = group_number(m, i);
        if (!g)
            continue;
        g->last = (struct stream_id){ m->now + WINDOW, 0 };
        while (g->pending.count && id_at_id(id_tree_first(&g->pending)).ms < m->now + WINDOW / 2)
            stream_acknowledge(g, id_at_id(id_tree_first(&g->pending)));
    }
}

static void change(struct model *m)
{
    uint32_t i = (uint32_t)prng_below(&m->random, m->groups);
    uint64_t what = prng_below(&m->random, 100);
    struct stream_group *g = group_number(m, i);
    struct stream_id id = some_id(m);
    if (!g) {
        stream_group_add(m->s, bytes_of(&i, sizeof i), id, 0);
    } else if (what < 40) {
        stream_delivered(g, id, stream_pend(g, some_consumer(m, g), id), (msec_t)what);
    } else if (what < 70) {
        stream_acknowledge(g, id);
    } else if (what < 75) {
        g->last = id;
        stream_group_changed(g);
    } else if (what < 80) {
        stream_oldest_delivery(m->s, g);
    } else if (what < 85) {
        stream_consumer_remove(g, some_consumer(m, g));
    } else if (what < 88) {
        stream_free(stream_of(stream_cut_group(m->s, g)));
    } else if (what < 89) {
        replace_with_copy(m);
    } else if (what < 90) {
        relocate(m);
    } else {
        let_all_catch_up(m);
    }
}

static void check_reference(struct model *m, struct stream_id id)
{
    bool is_unread = false, is_pending = false;
    for (uint32_t i = 0; i < m->groups; i++) {
        const struct stream_group *g = group_number(m, i);
        is_unread |= g && stream_id_cmp(g->last, id) < 0;
        is_pending |= g && id_tree_find(&g->pending, id);
    }
    enum stream_reference found = stream_reference_to(m->s, id);
    cr_assert_eq(found, is_unread ? STREAM_UNREAD : is_pending ? STREAM_PENDING : STREAM_UNREFERENCED);
}

static void check_busy_groups(const struct model *m)
{
    size_t listed, busy = 0;
    mem_free(stream_busy_groups_sorted(m->s, NULL, NULL, &listed));
    for (uint32_t i = 0; i < m->groups; i++) {
        const struct stream_group *g = group_number(m, i);
        busy += g && g->pending.count;
    }
    cr_assert_eq(listed, busy);
}

Test(stream_summary, random_changes_keep_the_memory_and_the_references_exact)
{
    static const uint32_t group_counts[] = { 1, 3, 20, 200 };
    for (unsigned seed = 0; seed < 4; seed++) {
        size_t before = mem_used();
        struct model m = { .s = stream_new(), .groups = group_counts[seed], .now = 1 };
        prng_init(&m.random, seed);
        for (int step = 0; step < STEPS; step++) {
            change(&m);
            check_reference(&m, some_id(&m));
            check_busy_groups(&m);
            cr_assert_eq(stream_value_ops.memory(m.s, ENC_STREAM, 5), mem_used() - before, "seed %u, step %d", seed,
                         step);
        }
        stream_free(m.s);
    }
}

Test(stream_summary, cutting_off_a_busy_consumer_updates_the_memory)
{
    size_t before = mem_used();
    struct stream *s = stream_new();
    struct stream_group *g = stream_group_add(s, BYTES("g"), STREAM_ID_MIN, 0);
    struct stream_consumer *busy = stream_consumer_add(g, BYTES("busy"), 0);
    for (uint64_t i = 1; i <= 2 * CUT_MIN; i++)
        stream_pend(g, busy, (struct stream_id){ i, 0 });
    stream_pend(g, stream_consumer_add(g, BYTES("other"), 0), (struct stream_id){ 1, 0 });
    struct stream *cut = stream_of(stream_cut_consumer(g, busy));
    cr_assert_not_null(cut);
    stream_free(cut);
    cr_expect_eq(stream_value_ops.memory(s, ENC_STREAM, 5), mem_used() - before);
    stream_free(s);
}

Test(stream_summary, the_estimate_for_many_consumers_is_close)
{
    size_t before = mem_used();
    struct stream *s = stream_new();
    struct stream_group *g = stream_group_add(s, BYTES("g"), STREAM_ID_MIN, 0);
    for (uint64_t i = 0; i < 50000; i++) {
        stream_consumer_add(g, bytes_of(&i, sizeof i), 0);
        double ratio = (double)stream_value_ops.memory(s, ENC_STREAM, 5) / (double)(mem_used() - before);
        cr_assert(ratio > 0.9 && ratio < 1.1, "%lu consumers: %.2f", i + 1, ratio);
    }
    stream_free(s);
}
