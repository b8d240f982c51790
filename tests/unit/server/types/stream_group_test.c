/* Groups, consumers and pending entries against a plain table of who has what. */
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/memory/relocate.h"
#include "model.h"
#include "server/types/relocate.h"
#include "server/types/stream.h"

enum { GROUPS = 3, CONSUMERS = 5, IDS = 200, NOBODY = -1 };

struct model {
    struct stream *s;
    bool group[GROUPS], consumer[GROUPS][CONSUMERS];
    int owner[GROUPS][IDS]; /* consumer, or NOBODY */
    uint64_t deliveries[GROUPS][IDS];
};

static struct bytes name_of(char kind, int i, char text[static 8])
{
    return bytes_of(text, (size_t)snprintf(text, 8, "%c%d", kind, i));
}

static struct stream_group *group_of(const struct model *m, int g)
{
    char text[8];
    return stream_group_find(m->s, name_of('g', g, text));
}

static struct stream_consumer *consumer_of(const struct model *m, int g, int k)
{
    char text[8];
    return stream_consumer_find(group_of(m, g), name_of('c', k, text));
}

/* ---- changes ---- */

static void toggle_group(struct model *m, int g, struct prng *r)
{
    char text[8];
    if (!m->group[g]) {
        cr_assert(stream_group_add(m->s, name_of('g', g, text), STREAM_ID_MIN, 0));
        m->group[g] = true;
        return;
    }
    cr_assert_null(stream_group_add(m->s, name_of('g', g, text), STREAM_ID_MIN, 0));
    if (prng_below(r, 8))
        return;
    stream_free(stream_of(stream_cut_group(m->s, group_of(m, g))));
    m->group[g] = false;
    for (int i = 0; i < IDS; i++)
        m->owner[g][i] = NOBODY;
    memset(m->consumer[g], 0, sizeof m->consumer[g]);
}

static void toggle_consumer(struct model *m, int g, int k, struct prng *r)
{
    char text[8];
    if (!m->consumer[g][k]) {
        cr_assert(stream_consumer_add(group_of(m, g), name_of('c', k, text), 1));
        m->consumer[g][k] = true;
        return;
    }
    if (prng_below(r, 6))
        return;
    uint64_t had = 0;
    for (int i = 0; i < IDS; i++) {
        had += m->owner[g][i] == k;
        m->owner[g][i] = m->owner[g][i] == k ? NOBODY : m->owner[g][i];
    }
    cr_assert_eq(stream_consumer_remove(group_of(m, g), consumer_of(m, g, k)), had);
    m->consumer[g][k] = false;
}

static void pend(struct model *m, int g, int k, int id)
{
    struct stream_pending *p =
        stream_pend(group_of(m, g), consumer_of(m, g, k), (struct stream_id){ (uint64_t)id, 7 });
    m->deliveries[g][id] = m->owner[g][id] == NOBODY ? 1 : m->deliveries[g][id] + 1;
    p->deliveries = m->deliveries[g][id];
    m->owner[g][id] = k;
}

static void change(struct model *m, struct prng *r)
{
    int g = (int)prng_below(r, GROUPS), k = (int)prng_below(r, CONSUMERS),
        id = (int)prng_below(r, IDS);
    uint64_t what = prng_below(r, 100);
    if (!m->group[g] || what < 3) {
        toggle_group(m, g, r);
    } else if (!m->consumer[g][k] || what < 8) {
        toggle_consumer(m, g, k, r);
    } else if (what < 70) {
        pend(m, g, k, id);
    } else if (what < 99) {
        cr_assert_eq(stream_acknowledge(group_of(m, g), (struct stream_id){ (uint64_t)id, 7 }),
                     m->owner[g][id] != NOBODY);
        m->owner[g][id] = NOBODY;
    } else {
        struct value_ref copy = { stream_value_ops.copy(m->s, ENC_STREAM), ENC_STREAM };
        stream_free(m->s);
        m->s = stream_of(copy);
    }
}

/* ---- what must be true ---- */

static void check_group(const struct model *m, int g)
{
    const struct stream_group *group = group_of(m, g);
    uint64_t of[CONSUMERS] = { 0 }, all = 0;
    struct id_at at = id_tree_first(&group->pending);
    for (int i = 0; i < IDS; i++) {
        if (m->owner[g][i] == NOBODY)
            continue;
        cr_assert(at.leaf);
        cr_assert_eq(id_at_id(at).ms, (uint64_t)i);
        const struct stream_pending *p = id_at_value(at);
        cr_assert_eq(p->consumer, consumer_of(m, g, m->owner[g][i]));
        cr_assert_eq(p->deliveries, m->deliveries[g][i]);
        cr_assert_eq(id_tree_find(&p->consumer->pending, id_at_id(at)), p);
        of[m->owner[g][i]]++;
        all++;
        id_at_next(&at);
    }
    cr_assert_null(at.leaf);
    cr_assert_eq(group->pending.count, all);
    for (int k = 0; k < CONSUMERS; k++) {
        const struct stream_consumer *c = consumer_of(m, g, k);
        cr_assert_eq(c != NULL, m->consumer[g][k]);
        cr_assert(!c || c->pending.count == of[k]);
    }
}

static void check(const struct model *m)
{
    for (int g = 0; g < GROUPS; g++) {
        cr_assert_eq(group_of(m, g) != NULL, m->group[g]);
        if (m->group[g])
            check_group(m, g);
    }
}

/* XSETID and ENTRIESREAD may say anything up to the largest number; beyond, Redis' counters go on
 * from the least. */
Test(stream_group, counters_go_around_the_largest_number)
{
    const struct types_limits limits = { .stream_node_max_entries = 100 };
    const struct bytes fields[] = { BYTES("a"), BYTES("b") };
    struct stream *s = stream_new();
    struct stream_group *g = stream_group_add(s, BYTES("g"), STREAM_ID_MIN, INT64_MAX);
    int64_t lag;
    s->entries_added = INT64_MAX;
    for (uint64_t i = 1; i <= 3; i++)
        cr_assert_eq(stream_append(s, (struct stream_id){ 1, i }, fields, 2, &limits), STREAM_ADDED);
    cr_assert_eq(s->entries_added, (uint64_t)INT64_MAX + 3);
    cr_assert_eq(stream_entries_read(s, (struct stream_id){ 1, 1 }), INT64_MIN);
    cr_assert_eq(stream_entries_read(s, (struct stream_id){ 1, 3 }), INT64_MIN + 2);
    g->last = (struct stream_id){ 1, 1 };
    stream_group_advance(s, g, (struct stream_id){ 1, 2 });
    cr_assert_eq(g->entries_read, INT64_MIN);
    cr_assert(stream_group_lag(s, g, &lag));
    cr_assert_eq(lag, 2);
    stream_free(s);
}

Test(stream_group, random_changes_leave_everything_with_who_has_it)
{
    size_t used = mem_used();
    for (unsigned seed = 1; seed <= 20; seed++) {
        struct prng r;
        struct model m = { .s = stream_new() };
        prng_init(&r, seed);
        memset(m.owner, 0xFF, sizeof m.owner); /* NOBODY */
        for (int i = 0; i < 2000; i++) {
            change(&m, &r);
            if (i % 10 == 0)
                check(&m);
        }
        check(&m);
        stream_free(m.s);
    }
    cr_assert_eq(mem_used(), used);
}

Test(stream_group, compaction_moves_a_consumer_with_many_pending_entries)
{
    struct value_ref value = { stream_new(), ENC_STREAM };
    struct stream_group *g = stream_group_add(value.object, BYTES("g"), STREAM_ID_MIN, 0);
    struct stream_consumer *c = stream_consumer_add(g, BYTES("c"), 1);
    for (uint64_t ms = 1; ms <= 1000; ms++)
        stream_pend(g, c, (struct stream_id){ ms, 0 });
    uintptr_t before = (uintptr_t)c;

    relocate_set_scope(RELOCATE_EVERYTHING);
    for (struct value_position at = { 0 }; !stream_relocate(&value, &at);)
        ;
    g = stream_group_find(value.object, BYTES("g"));
    c = stream_consumer_find(g, BYTES("c"));
    cr_expect_neq((uintptr_t)c, before);
    cr_expect_eq(c->pending.count, 1000);
    for (struct id_at at = id_tree_first(&g->pending); at.leaf; id_at_next(&at))
        cr_assert_eq(((struct stream_pending *)id_at_value(at))->consumer, c);
    stream_free(value.object);
}
