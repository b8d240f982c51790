/* The *_cut functions must leave the same collection as removing the elements one by one, and must lose no memory. */
#include <criterion/criterion.h>

#include "common/memory/alloc.h"
#include "common/sha.h"
#include "server/types/list.h"
#include "server/types/stream.h"
#include "server/types/zset.h"

enum { ELEMENTS = 1500, EFFORT = 32 };

static const struct types_limits limits = { .list_max_listpack_size = 3, .stream_node_max_entries = 3 };
static const struct zset_span spans[] = {
    { 0, ELEMENTS }, { 0, ELEMENTS - 1 }, { 1, ELEMENTS }, { 100, ELEMENTS - 100 }, { 700, 710 },
};
#define SPANS (sizeof spans / sizeof *spans)

static struct value_ref copy_of(enum value_type type, struct value_ref v)
{
    return (struct value_ref){ value_ops(type)->copy(v.object, v.enc), v.enc };
}

static void free_in_steps(enum value_type type, struct value_ref take)
{
    if (!take.object)
        return;
    cr_expect_gt(value_ops(type)->memory(take.object, take.enc, 5), 0);
    while (!value_ops(type)->free_some(take.object, take.enc, EFFORT))
        ;
}

static void expect_equal_and_free(enum value_type type, struct value_ref a, struct value_ref b)
{
    const struct value_ops *ops = value_ops(type);
    unsigned char of_a[SHA1_BYTES] = { 0 }, of_b[SHA1_BYTES] = { 0 };
    ops->digest(a.object, a.enc, of_a);
    ops->digest(b.object, b.enc, of_b);
    cr_expect_arr_eq(of_a, of_b, SHA1_BYTES);
    cr_expect_eq(a.enc, b.enc);
    cr_expect_eq(ops->elements(a.object, a.enc), ops->elements(b.object, b.enc));
    ops->free(a.object, a.enc);
    ops->free(b.object, b.enc);
}

Test(cut, a_sorted_set_keeps_the_members_outside_the_span)
{
    size_t before = mem_used();
    for (size_t k = 0; k < SPANS; k++) {
        struct value_ref a = zset_new();
        double score;
        for (int i = 0; i < ELEMENTS; i++)
            zset_add(&a, i % 7, bytes_of(&i, sizeof i), 0, &limits, &score);
        struct value_ref b = copy_of(TYPE_ZSET, a), cut = zset_cut_span(&a, spans[k]);
        cr_expect_eq(cut.object != NULL, k < SPANS - 1);
        free_in_steps(TYPE_ZSET, cut);
        zset_remove_span(&b, spans[k]);
        for (int i = 0; i < ELEMENTS; i++)
            cr_assert_eq(zset_score(a, bytes_of(&i, sizeof i), &score), zset_score(b, bytes_of(&i, sizeof i), &score));
        expect_equal_and_free(TYPE_ZSET, a, b);
    }
    cr_expect_eq(mem_used(), before);
}

Test(cut, a_list_keeps_the_elements_outside_the_range)
{
    size_t before = mem_used();
    for (size_t k = 0; k < SPANS; k++) {
        struct value_ref a = list_new();
        for (int i = 0; i < ELEMENTS; i++)
            list_extend(&a, LIST_TAIL, &(struct bytes){ (const char *)&i, sizeof i }, NULL, 1, &limits);
        uint64_t n = spans[k].to - spans[k].from;
        struct value_ref b = copy_of(TYPE_LIST, a), cut = list_cut(&a, spans[k].from, n);
        cr_expect_eq(cut.object != NULL, k < SPANS - 1);
        free_in_steps(TYPE_LIST, cut);
        list_delete(&b, spans[k].from, n);
        expect_equal_and_free(TYPE_LIST, a, b);
    }
    cr_expect_eq(mem_used(), before);
}

static void expect_same_trim(const struct stream_trim *t, bool cuts)
{
    const struct bytes fields[] = { BYTES("f"), BYTES("v") };
    struct value_ref a = { stream_new(), ENC_STREAM };
    for (uint64_t i = 1; i <= ELEMENTS; i++)
        stream_append(stream_of(a), (struct stream_id){ i, 0 }, fields, 2, &limits);
    for (uint64_t i = 1; i <= ELEMENTS; i += 10)
        stream_delete(stream_of(a), (struct stream_id){ i, 0 });
    struct value_ref b = copy_of(TYPE_STREAM, a), cut = stream_cut_front(stream_of(a), t);
    cr_expect_eq(cut.object != NULL, cuts);
    free_in_steps(TYPE_STREAM, cut);
    stream_trim(stream_of(a), t);
    stream_trim(stream_of(b), t);
    cr_expect_eq(stream_id_cmp(stream_of(a)->first, stream_of(b)->first), 0);
    cr_expect_eq(stream_of(a)->nodes.count, stream_of(b)->nodes.count);
    cr_expect_eq(stream_of(a)->node_bytes, stream_of(b)->node_bytes);
    expect_equal_and_free(TYPE_STREAM, a, b);
}

Test(cut, a_stream_is_trimmed_at_the_same_entry)
{
    static const uint64_t kept[] = { 0, 1, 2, 3, 4, 9, 10, 500, 1200 };
    expect_same_trim(&(struct stream_trim){ 0 }, false); /* Sealing the first node allocates a buffer that stays. */
    size_t before = mem_used();
    for (size_t k = 0; k < sizeof kept / sizeof *kept; k++) {
        struct stream_trim t = { .maxlen = kept[k], .minid = { ELEMENTS + 1 - kept[k], 0 } };
        for (t.by = STREAM_TRIM_MAXLEN; t.by <= STREAM_TRIM_MINID; t.by++) {
            for (int form = 0; form < 3; form++) {
                t.approximate = form > 0;
                t.limit = form == 2 ? 1000 : 0;
                expect_same_trim(&t, kept[k] < ELEMENTS / 2 && !t.limit);
            }
        }
    }
    cr_expect_eq(mem_used(), before);
}

Test(cut, a_group_keeps_the_pending_entries_of_other_consumers)
{
    enum { OTHERS = 3, EVERY = 20 };
    size_t before = mem_used();
    struct stream *s = stream_new();
    struct stream_group *g = stream_group_add(s, BYTES("g"), STREAM_ID_MIN, 0);
    struct stream_consumer *busy = stream_consumer_add(g, BYTES("busy"), 1), *others[OTHERS];
    for (int i = 0; i < OTHERS; i++)
        others[i] = stream_consumer_add(g, bytes_of(&i, sizeof i), 1);
    for (uint64_t i = 0; i < ELEMENTS; i++)
        stream_pend(g, i % EVERY ? busy : others[i % OTHERS], (struct stream_id){ i, 0 });
    struct value_ref cut = stream_cut_consumer(g, busy);
    cr_assert_not_null(cut.object);
    cr_expect_null(stream_consumer_find(g, BYTES("busy")));
    cr_expect_eq(g->pending.count, ELEMENTS / EVERY);
    cr_expect(stream_acknowledge(g, (struct stream_id){ 0, 0 }), "the cut must not use this entry afterward");
    free_in_steps(TYPE_STREAM, cut);
    for (uint64_t i = EVERY; i < ELEMENTS; i += EVERY) {
        const struct stream_pending *p = id_tree_find(&g->pending, (struct stream_id){ i, 0 });
        cr_assert_eq(p->consumer, others[i % OTHERS]);
    }
    free_in_steps(TYPE_STREAM, stream_cut_group(s, g));
    cr_expect_null(stream_group_find(s, BYTES("g")));
    stream_free(s);
    cr_expect_eq(mem_used(), before);
}
