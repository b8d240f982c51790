/* The summary of a stream's groups, checked against the allocator and against a search of every group. */
#include <criterion/criterion.h>

#include "common/alloc.h"
#include "common/prng.h"
#include "common/relocate.h"
#include "common/work.h"
#include "server/types/stream_index.h"

enum { CONSUMERS = 4, WINDOW = 12, STEPS = 4000 };

struct model {
    struct stream *s;
    struct prng random;
    uint32_t groups;
    uint64_t calm; /* Changes to all groups are this many times less likely, so that the index has time to grow. */
    uint64_t now; /* IDs are drawn from a window that starts here, so that the lowest reference keeps moving. */
};

/* The two sequences share a key in the index. */
static struct stream_id some_id(struct model *m)
{
    uint64_t seq = prng_below(&m->random, 4) ? 0 : (UINT64_C(1) << 32) + 1;
    return (struct stream_id){ m->now + prng_below(&m->random, WINDOW), seq };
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

static void free_in_steps(struct stream *s)
{
    while (!stream_value_ops.free_some(s, ENC_STREAM, 7))
        ;
}

static void replace_with_copy(struct model *m)
{
    struct stream *copy = stream_value_ops.copy(m->s, ENC_STREAM);
    free_in_steps(m->s);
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

enum { DROPPED = 3, GROUPS_MAX = 200 };

struct expected_drops {
    struct stream_id ids[GROUPS_MAX][DROPPED];
    size_t n[GROUPS_MAX];
    int previous;
};

static void check_report(void *ctx, const struct stream_group *g, const struct stream_id *ids, size_t n)
{
    struct expected_drops *e = ctx;
    int i = (unsigned char)g->name->s[0];
    cr_assert_gt(i, e->previous, "groups are reported in the order of their names");
    cr_assert_eq(n, e->n[i]);
    cr_assert_arr_eq(ids, e->ids[i], n * sizeof(*ids));
    for (size_t k = 0; k < n; k++)
        cr_assert_null(id_tree_find(&g->pending, ids[k]));
    e->previous = i;
    e->n[i] = 0;
}

static void check_drop(struct model *m)
{
    struct expected_drops e = { .previous = -1 };
    struct stream_id ids[DROPPED];
    for (size_t k = 0; k < DROPPED; k++) {
        ids[k] = some_id(m);
        bool is_repeated = false;
        for (size_t earlier = 0; earlier < k; earlier++)
            is_repeated |= stream_id_cmp(ids[earlier], ids[k]) == 0;
        for (uint32_t i = 0; i < m->groups && !is_repeated; i++)
            if (group_number(m, i) && id_tree_find(&group_number(m, i)->pending, ids[k]))
                e.ids[i][e.n[i]++] = ids[k];
    }
    stream_drop_references(m->s, ids, DROPPED, check_report, &e);
    for (uint32_t i = 0; i < m->groups; i++)
        cr_assert_eq(e.n[i], 0, "group %u was not reported", i);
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
        free_in_steps(stream_of(stream_cut_group(m->s, g)));
    } else if (what < 89) {
        relocate(m);
    } else if (prng_below(&m->random, m->calm) != 0) {
        return;
    } else if (what < 90) {
        replace_with_copy(m);
    } else if (what < 95) {
        check_drop(m);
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

/* Checks that the index holds exactly the covered entries, and returns their number. */
static uint64_t check_index(const struct model *m)
{
    uint64_t covered = 0, indexed = 0;
    for (uint32_t i = 0; i < m->groups; i++) {
        const struct stream_group *g = group_number(m, i);
        if (!g)
            continue;
        if (g->index_number && id_tree_find(&m->s->index->groups, (struct stream_id){ 0, g->index_number }) != g)
            cr_assert_fail("the index has an old address of group %u", i);
        bool is_busy = false;
        for (struct id_at at = id_tree_first(&g->pending); at.leaf; id_at_next(&at)) {
            is_busy = !stream_index_covers(g, id_at_id(at));
            covered += !is_busy;
        }
        if (is_busy != (g->next_busy != NULL))
            cr_assert_fail("group %u is wrongly inside or outside the ring", i);
    }
    if (m->s->index)
        for (struct id_at at = id_tree_first(&m->s->index->references); at.leaf; id_at_next(&at))
            indexed += (uintptr_t)id_at_value(at);
    cr_assert_eq(indexed, covered);
    return indexed;
}

static void count_group(void *count, struct stream_group *g)
{
    ++*(size_t *)count;
}

static size_t groups_with(struct stream *s, struct stream_id id)
{
    size_t count = 0;
    stream_find_pending(s, id, count_group, &count);
    return count;
}

static void check_groups_with(struct model *m, struct stream_id id)
{
    size_t count = 0;
    for (uint32_t i = 0; i < m->groups; i++)
        count += group_number(m, i) && id_tree_find(&group_number(m, i)->pending, id);
    cr_assert_eq(groups_with(m->s, id), count);
}

Test(stream_summary, random_changes_keep_the_memory_and_the_references_exact)
{
    static const struct {
        uint32_t groups, calm;
    } cases[] = { { 1, 1 }, { 3, 1 }, { 20, 1 }, { GROUPS_MAX, 1 }, { 30, 20 }, { GROUPS_MAX, 20 } };
    for (unsigned seed = 0; seed < sizeof cases / sizeof *cases; seed++) {
        size_t before = mem_used();
        struct model m = { .s = stream_new(), .groups = cases[seed].groups, .calm = cases[seed].calm, .now = 1 };
        int indexed_steps = 0;
        prng_init(&m.random, seed);
        for (int step = 0; step < STEPS; step++) {
            change(&m);
            indexed_steps += check_index(&m) > 0;
            check_reference(&m, some_id(&m));
            check_groups_with(&m, some_id(&m));
            cr_assert_eq(stream_value_ops.memory(m.s, ENC_STREAM, 5), mem_used() - before, "seed %u, step %d", seed,
                         step);
        }
        cr_expect(m.groups > 3 || indexed_steps == 0, "seed %u: a stream with few groups needs no index", seed);
        cr_expect(m.calm == 1 || indexed_steps > STEPS / 2, "seed %u: only %d steps had an index", seed, indexed_steps);
        stream_free(m.s);
        cr_assert_eq(mem_used(), before);
    }
}

/* Entry 1 is pending in all groups, and group 0 has `more` entries from 3 on. All of them are indexed. */
static struct model indexed_model(uint64_t more)
{
    struct model m = { .s = stream_new(), .groups = 40 };
    for (uint32_t i = 0; i < m.groups; i++) {
        struct stream_group *g = stream_group_add(m.s, bytes_of(&i, sizeof i), STREAM_ID_MIN, 0);
        stream_pend(g, stream_consumer_add(g, BYTES("idle"), 0), (struct stream_id){ 1, 0 });
    }
    struct stream_group *g = group_number(&m, 0);
    struct stream_consumer *c = stream_consumer_add(g, BYTES("busy"), 0);
    for (uint64_t i = 0; i < more; i++)
        stream_pend(g, c, (struct stream_id){ 3 + i, 0 });
    while (m.s->busy)
        stream_index_extend(m.s->busy, SIZE_MAX);
    cr_assert_eq(check_index(&m), more + m.groups);
    return m;
}

Test(stream_summary, cutting_off_many_indexed_entries_takes_limited_work)
{
    static const uint64_t sizes[] = { 2L * CUT_MIN, STREAM_INDEX_REMOVALS_MAX - 1, STREAM_INDEX_REMOVALS_MAX,
                                      5L * STREAM_INDEX_REMOVALS_MAX };
    for (size_t i = 0; i < 2 * sizeof sizes / sizeof *sizes; i++) {
        size_t before = mem_used();
        bool is_whole_group = i % 2;
        struct model m = indexed_model(sizes[i / 2]);
        struct stream_group *g = group_number(&m, 0);
        uint64_t steps = work_steps;
        struct value_ref cut =
            is_whole_group ? stream_cut_group(m.s, g) : stream_cut_consumer(g, stream_consumer_find(g, BYTES("busy")));
        cr_expect_leq(work_steps - steps, STREAM_INDEX_REMOVALS_MAX);
        free_in_steps(stream_of(cut));
        check_index(&m);
        cr_expect_eq(groups_with(m.s, (struct stream_id){ 1, 0 }), m.groups - is_whole_group);
        cr_expect_eq(groups_with(m.s, (struct stream_id){ 3, 0 }), 0);
        cr_expect_eq(stream_value_ops.memory(m.s, ENC_STREAM, 5), mem_used() - before);
        stream_free(m.s);
    }
}

Test(stream_summary, the_index_can_disappear_between_two_steps_of_relocation)
{
    struct model m = indexed_model(2L * STREAM_INDEX_REMOVALS_MAX);
    struct value_ref value = { m.s, ENC_STREAM };
    struct value_position at = { 0 };
    relocate_set_scope(RELOCATE_EVERYTHING);
    cr_assert_not(stream_value_ops.relocate(&value, &at));
    m.s = stream_of(value);
    free_in_steps(stream_of(stream_cut_group(m.s, group_number(&m, 0))));
    cr_assert_null(m.s->index);
    while (!stream_value_ops.relocate(&value, &at))
        ;
    cr_expect_eq(groups_with(stream_of(value), (struct stream_id){ 1, 0 }), m.groups - 1);
    stream_free(stream_of(value));
}

Test(stream_summary, group_numbers_wrap_around)
{
    struct model m = indexed_model(1);
    m.s->index->last_number = UINT32_MAX - 1;
    for (uint32_t i = m.groups; i < m.groups + 3; i++) {
        struct stream_group *g = stream_group_add(m.s, bytes_of(&i, sizeof i), STREAM_ID_MIN, 0);
        stream_pend(g, stream_consumer_add(g, BYTES("c"), 0), (struct stream_id){ 1, 0 });
        stream_index_extend(g, 1);
    }
    cr_expect_eq(groups_with(m.s, (struct stream_id){ 1, 0 }), m.groups + 3);
    stream_free(m.s);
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
