/* Streams against a plain array of entries, and what groups know. */
#include "server/types/stream.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "model.h"

static const struct types_limits nodes_of_5 = { .stream_node_max_entries = 5 };
static const struct types_limits nodes_of_100_bytes = { .stream_node_max_bytes = 100 };
static const struct types_limits defaults = { .stream_node_max_entries = 100,
                                              .stream_node_max_bytes = 4096 };

static struct stream_id sid(uint64_t ms, uint64_t seq)
{
    return (struct stream_id){ ms, seq };
}

static void append(struct stream *s, struct stream_id id, const struct types_limits *limits)
{
    char text[24];
    struct bytes fields[4] = { BYTES("n"), bytes_of(text, num_format_u64(text, id.ms)),
                               BYTES("kind"), BYTES("a") };
    if (id.ms % 7 == 3)
        fields[2] = BYTES("other"); /* not the fields of the node's first */
    cr_assert_eq(stream_append(s, id, fields, id.ms % 5 == 2 ? 2 : 4, limits), STREAM_ADDED);
}

/* ---- a model ---- */

enum { ENTRIES = 600 };

struct model {
    struct stream *s;
    bool there[ENTRIES];
    uint64_t n, next; /* entries; the next ID */
};

static void check_entry(struct stream_walk *w, uint64_t i)
{
    struct element field, value;
    int64_t v;
    cr_assert_eq(w->id.ms, i);
    cr_assert_eq(w->fields, i % 5 == 2 ? 1 : 2);
    stream_walk_field(w, &field, &value);
    cr_assert(bytes_eq(field.s, BYTES("n")));
    cr_assert(element_i64(&value, &v));
    cr_assert_eq((uint64_t)v, i);
    if (w->fields == 2) {
        stream_walk_field(w, &field, &value);
        cr_assert(bytes_eq(field.s, i % 7 == 3 ? BYTES("other") : BYTES("kind")));
        cr_assert(bytes_eq(value.s, BYTES("a")));
    }
}

static void check_range(const struct model *m, uint64_t from, uint64_t to)
{
    struct stream_walk w;
    stream_walk_begin(&w, m->s, sid(from, 0), sid(to, UINT64_MAX), false);
    for (uint64_t i = from; i <= to && i < ENTRIES; i++) {
        if (!m->there[i])
            continue;
        cr_assert(stream_walk_next(&w), "entry %llu", (unsigned long long)i);
        check_entry(&w, i);
    }
    cr_assert_not(stream_walk_next(&w));
    cr_assert_not(stream_walk_next(&w)); /* and it stays at the end */
    stream_walk_begin(&w, m->s, sid(from, 0), sid(to, UINT64_MAX), true);
    for (uint64_t i = to < ENTRIES ? to + 1 : ENTRIES; i-- > from;) {
        if (!m->there[i])
            continue;
        cr_assert(stream_walk_next(&w));
        check_entry(&w, i);
    }
    cr_assert_not(stream_walk_next(&w));
}

static void check(const struct model *m, struct prng *r)
{
    uint64_t first = 0, last = 0;
    struct stream_id id;
    size_t bytes = 0;
    for (uint64_t i = ENTRIES; i-- > 0;) {
        if (!m->there[i])
            continue;
        first = i;
        last = last ? last : i;
    }
    cr_assert_eq(m->s->length, m->n);
    cr_assert_eq(m->s->first.ms, first);
    cr_assert_eq(stream_last_valid(m->s, &id), m->n > 0);
    if (m->n)
        cr_assert_eq(id.ms, last);
    for (struct id_at at = id_tree_first(&m->s->nodes); at.leaf; id_at_next(&at)) {
        bytes += stream_node_memory(id_at_value(at));
        struct lp_facts facts;
        const uint8_t *lp = stream_node_lp(id_at_value(at));
        cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
        cr_assert(facts.canonical);
        cr_assert_eq(stream_node_lp_bytes(id_at_value(at)) - lp_bytes(lp), 0);
    }
    cr_assert_eq(bytes, m->s->node_bytes);
    check_range(m, 0, UINT64_MAX);
    for (int i = 0; i < 10; i++) {
        uint64_t from = prng_below(r, ENTRIES), to = prng_below(r, ENTRIES);
        if (from <= to)
            check_range(m, from, to);
    }
}

static void trim_model(struct model *m, uint64_t keep)
{
    for (uint64_t i = 0; i < ENTRIES && m->n > keep; i++) {
        m->n -= m->there[i];
        m->there[i] = false;
    }
}

static void run_model(const struct types_limits *limits, uint64_t seed)
{
    struct prng r;
    struct model m = { .s = stream_new(), .next = 1 };
    prng_init(&r, seed);
    while (m.next < ENTRIES) {
        uint64_t what = prng_below(&r, 100), i = prng_below(&r, ENTRIES);
        if (what < 60) {
            append(m.s, sid(m.next, 0), limits);
            m.there[m.next++] = true;
            m.n++;
        } else if (what < 98) {
            cr_assert_eq(stream_delete(m.s, sid(i, 0)), m.there[i]);
            m.n -= m.there[i];
            m.there[i] = false;
        } else {
            uint64_t keep = prng_below(&r, m.n + 2), before = m.n;
            struct stream_trim t = { .by = STREAM_TRIM_MAXLEN, .maxlen = keep };
            trim_model(&m, keep);
            cr_assert_eq(stream_trim(m.s, &t), before - m.n);
        }
        if (what > 90)
            check(&m, &r);
    }
    check(&m, &r);
    stream_free(m.s);
}

Test(stream, random_changes_leave_what_an_array_has)
{
    run_model(&nodes_of_5, 1);
    run_model(&nodes_of_5, 2);
    run_model(&nodes_of_100_bytes, 3);
    run_model(&defaults, 4);
}

/* ---- nodes and trimming ---- */

static struct stream *stream_with(const struct types_limits *limits, uint64_t n)
{
    struct stream *s = stream_new();
    for (uint64_t i = 1; i <= n; i++)
        append(s, sid(i, 0), limits);
    return s;
}

static const uint8_t *first_lp(const struct stream *s)
{
    return stream_node_lp(id_at_value(id_tree_first(&s->nodes)));
}

static void append_random(struct stream *s, uint64_t ms, struct prng *r,
                          const struct types_limits *limits)
{
    struct text t[6];
    struct bytes fields[6];
    int n = 2 + 2 * (int)prng_below(r, 3);
    for (int i = 0; i < n; i++)
        fields[i] = text_bytes(t[i] = text_random(r, 3));
    cr_assert_eq(stream_append(s, sid(ms, prng_below(r, 1000)), fields, n, limits), STREAM_ADDED);
    while (n > 0)
        free(t[--n].p);
}

Test(stream, a_sealed_node_is_the_same_listpack_still)
{
    unsigned sealed = 0;
    struct types_limits limits = { .stream_node_max_entries = 20 };
    for (unsigned seed = 0; seed < 50; seed++) {
        struct prng r;
        struct stream *s = stream_new();
        prng_init(&r, seed);
        for (uint64_t i = 1; i <= 20; i++)
            append_random(s, sid(i, 0).ms, &r, &limits);
        uint8_t *open = lp_copy(first_lp(s));
        append_random(s, 21, &r, &limits);
        const uint8_t *node = id_at_value(id_tree_first(&s->nodes));
        sealed += stream_node_lp(node) != node;
        cr_assert_eq(lp_bytes(first_lp(s)), lp_bytes(open));
        cr_assert_arr_eq(first_lp(s), open, lp_bytes(open));
        uint8_t *again = stream_node_open(stream_node_copy(node));
        cr_assert_arr_eq(again, open, lp_bytes(open));
        lp_free(again);
        lp_free(open);
        stream_free(s);
    }
    cr_expect_gt(sealed, 5, "%u", sealed);
}

Test(stream, sealed_nodes_take_less)
{
    struct stream *s = stream_new();
    char text[24];
    for (unsigned i = 1; i <= 20000; i++) {
        struct bytes fields[2] = { bytes_of(text,
                                            (size_t)snprintf(text, sizeof(text), "field:%06u", i)),
                                   BYTES("abcdefgh") };
        stream_append(s, sid(i / 3 + 1, i), fields, 2, &defaults);
    }
    size_t listpacks = 0;
    for (struct id_at at = id_tree_first(&s->nodes); at.leaf; id_at_next(&at))
        listpacks += stream_node_lp_bytes(id_at_value(at));
    cr_expect_leq((double)s->node_bytes, 0.92 * (double)listpacks, "%zu of %zu", s->node_bytes,
                  listpacks);
    stream_free(s);
}

Test(stream, the_last_node_goes_on_when_those_behind_it_are_gone)
{
    struct stream *s = stream_with(&nodes_of_5, 6);
    cr_assert_eq(s->nodes.count, 2);
    cr_assert(stream_delete(s, sid(6, 0)));
    cr_assert_eq(s->nodes.count, 1);
    append(s, sid(7, 0), &defaults); /* more may go into a node by now */
    cr_assert_eq(s->nodes.count, 1);
    cr_assert_eq(id_at_value(id_tree_first(&s->nodes)), first_lp(s));
    cr_assert_eq(s->node_bytes, lp_memory(first_lp(s)));
    stream_free(s);
}

Test(stream, a_node_is_full_by_entries_deleted_ones_too)
{
    struct stream *s = stream_with(&nodes_of_5, 5);
    cr_expect_eq(s->nodes.count, 1);
    stream_delete(s, sid(2, 0));
    append(s, sid(6, 0), &nodes_of_5);
    cr_expect_eq(s->nodes.count, 2);
    stream_free(s);
}

Test(stream, approximate_trimming_removes_whole_nodes_up_to_the_limit)
{
    static const struct {
        uint64_t maxlen, limit, left;
    } cases[] = {
        { 12, 0, 15 }, { 10, 0, 10 }, { 1, 0, 5 },  { 0, 0, 0 },
        { 0, 9, 15 },  { 0, 10, 10 }, { 0, 4, 20 }, { 99, 0, 20 },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct stream *s = stream_with(&nodes_of_5, 20);
        struct stream_trim t = { .by = STREAM_TRIM_MAXLEN,
                                 .approximate = true,
                                 .maxlen = cases[i].maxlen,
                                 .limit = cases[i].limit };
        cr_expect_eq(stream_trim(s, &t), 20 - cases[i].left, "case %zu", i);
        cr_expect_eq(s->length, cases[i].left, "case %zu", i);
        cr_expect_eq(s->first.ms, cases[i].left ? 21 - cases[i].left : 0);
        stream_free(s);
    }
}

Test(stream, trimming_by_id)
{
    struct stream *s = stream_with(&nodes_of_5, 20);
    struct stream_trim t = { .by = STREAM_TRIM_MINID, .approximate = true, .minid = sid(8, 0) };
    cr_expect_eq(stream_trim(s, &t), 5);
    t.approximate = false;
    cr_expect_eq(stream_trim(s, &t), 2);
    cr_expect_eq(s->first.ms, 8);
    t.minid = sid(100, 0);
    cr_expect_eq(stream_trim(s, &t), 13);
    cr_expect_eq(s->nodes.count, 0);
    cr_expect_eq(s->node_bytes, 0);
    cr_expect_eq(s->entries_added, 20);
    stream_free(s);
}

Test(stream, a_node_whose_last_entry_is_deleted_stays_as_long_as_that_would)
{
    struct stream *s = stream_with(&nodes_of_5, 3);
    struct stream_trim t = { .by = STREAM_TRIM_MINID, .approximate = true, .minid = sid(3, 0) };
    stream_delete(s, sid(2, 0));
    stream_delete(s, sid(3, 0));
    cr_expect_eq(stream_trim(s, &t), 0);
    cr_expect_eq(s->length, 1);
    t.minid = sid(3, 1);
    cr_expect_eq(stream_trim(s, &t), 1);
    cr_expect_eq(s->length, 0);
    stream_free(s);
}

/* ---- removing deleted entries ---- */

static size_t text_size(uint64_t ms, size_t most)
{
    return ms * 7919 % most;
}

/* Every third entry has other fields than its neighbors. */
static void append_text(struct stream *s, uint64_t ms, size_t most, const struct types_limits *limits)
{
    char text[2000];
    memset(text, 'a' + (int)(ms % 26), sizeof text);
    struct bytes fields[4] = { BYTES("text"), bytes_of(text, text_size(ms, most)), BYTES("more"), BYTES("7") };
    cr_assert_eq(stream_append(s, sid(ms, 0), fields, ms % 3 ? 2 : 4, limits), STREAM_ADDED);
}

static void check_texts(const struct stream *s, const bool *there, size_t most, bool reverse)
{
    struct stream_walk w;
    uint64_t n = 0;
    for (stream_walk_begin(&w, s, STREAM_ID_MIN, STREAM_ID_MAX, reverse); stream_walk_next(&w); n++) {
        struct element field, value;
        stream_walk_field(&w, &field, &value);
        cr_assert(there[w.id.ms] && stream_has(s, w.id));
        cr_assert_eq(w.fields, w.id.ms % 3 ? 1 : 2);
        cr_assert_eq(value.s.n, text_size(w.id.ms, most));
        cr_assert(value.s.n == 0 || value.s.p[value.s.n - 1] == (char)('a' + (w.id.ms % 26)));
    }
    cr_assert_eq(n, s->length);
}

static void check_nodes(const struct stream *s)
{
    size_t bytes = 0;
    for (struct id_at at = id_tree_first(&s->nodes); at.leaf; id_at_next(&at)) {
        struct lp_facts facts;
        const uint8_t *lp = stream_node_lp(id_at_value(at));
        cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
        cr_assert_eq(lp_count(lp), lp_count_walk(lp));
        bytes += stream_node_memory(id_at_value(at));
    }
    cr_assert_eq(bytes, s->node_bytes);
}

Test(stream, deleted_entries_give_up_their_memory)
{
    static const struct types_limits one_node = { 0 };
    static const struct {
        size_t most;
        const struct types_limits *limits;
    } cases[] = { { 40, &defaults }, { 300, &defaults }, { 2000, &defaults }, { 300, &one_node } };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct prng r;
        struct stream *s = stream_new();
        bool there[ENTRIES] = { false };
        prng_init(&r, i);
        for (uint64_t ms = 1; ms < ENTRIES; ms++) {
            append_text(s, ms, cases[i].most, cases[i].limits);
            there[ms] = true;
        }
        size_t full = s->node_bytes;
        while (s->length > ENTRIES / 5) {
            uint64_t ms = prng_below(&r, ENTRIES);
            cr_assert_eq(stream_delete(s, sid(ms, 0)), there[ms]);
            there[ms] = false;
            check_nodes(s);
            check_texts(s, there, cases[i].most, ms % 2);
        }
        cr_expect_lt(s->node_bytes, full / 3, "case %zu: %zu of %zu", i, s->node_bytes, full);
        stream_free(s);
    }
}

Test(stream, removed_entries_still_count_toward_the_limits_of_a_node)
{
    for (size_t most = 20; most < 500; most *= 4) { /* The first size reaches the limit on entries. */
        struct stream *whole = stream_new(), *thinned = stream_new();
        for (uint64_t ms = 1; ms < ENTRIES; ms++) {
            append_text(whole, ms, most, &defaults);
            append_text(thinned, ms, most, &defaults);
            struct stream_id master = id_at_id(id_tree_last(&whole->nodes));
            cr_assert_eq(id_at_id(id_tree_last(&thinned->nodes)).ms, master.ms);
            if (ms != master.ms)
                stream_delete(thinned, sid(ms, 0));
        }
        cr_expect_lt(thinned->node_bytes, whole->node_bytes / 4);
        stream_free(whole);
        stream_free(thinned);
    }
}

/* A large entry has closed the first node. When that entry is deleted, the node has room for two small ones. */
Test(stream, a_purged_node_that_becomes_the_last_again_has_the_room_that_it_had)
{
    static const struct types_limits limits = { .stream_node_max_bytes = 4096, .stream_node_max_entries = 5 };
    static const char text[4000];
    struct stream *s = stream_new();
    for (uint64_t ms = 1; ms <= 7; ms++) {
        struct bytes fields[2] = { BYTES("f"), bytes_of(text, ms == 4 ? sizeof text : 500) };
        cr_assert_eq(stream_append(s, sid(ms, 0), fields, 2, &limits), STREAM_ADDED);
        if (ms == 4) {
            size_t before = lp_bytes(first_lp(s));
            cr_assert(stream_delete(s, sid(2, 0)) && stream_delete(s, sid(4, 0)));
            cr_assert_lt(lp_bytes(first_lp(s)), before - 500);
        }
        cr_expect_eq(s->nodes.count, ms < 7 ? 1 : 2, "after entry %d", (int)ms);
    }
    stream_free(s);
}

Test(stream, a_purged_node_keeps_its_last_id_and_stays_full)
{
    struct stream *s = stream_new();
    for (uint64_t ms = 1; ms <= 6; ms++)
        append_text(s, ms, 2000, &nodes_of_5);
    for (uint64_t ms = 2; ms <= 6; ms++)
        stream_delete(s, sid(ms, 0));
    cr_expect_lt(lp_bytes(first_lp(s)), text_size(1, 2000) + 100);
    struct stream_trim t = { .by = STREAM_TRIM_MINID, .approximate = true, .minid = sid(5, 0) };
    cr_expect_eq(stream_trim(s, &t), 0);
    append_text(s, 7, 2000, &nodes_of_5);
    cr_expect_eq(s->nodes.count, 2);
    stream_free(s);
}

Test(stream, a_copy_is_equal_and_apart)
{
    unsigned char a[20] = { 0 }, b[20] = { 0 };
    struct stream *s = stream_with(&nodes_of_5, 23);
    struct stream_group *g = stream_group_add(s, BYTES("g"), sid(5, 0), 5);
    struct stream_consumer *c = stream_consumer_add(g, BYTES("alice"), 1);
    stream_pend(g, c, sid(4, 0))->deliveries = 3;
    struct stream *copy = stream_value_ops.copy(s, ENC_STREAM);
    stream_value_ops.digest(s, ENC_STREAM, a);
    stream_value_ops.digest(copy, ENC_STREAM, b);
    cr_expect_eq(memcmp(a, b, sizeof a), 0);
    cr_expect_eq(stream_value_ops.memory(s, ENC_STREAM, 0),
                 stream_value_ops.memory(copy, ENC_STREAM, 0));
    stream_delete(s, sid(7, 0));
    stream_acknowledge(g, sid(4, 0));
    memset(a, 0, sizeof a);
    stream_value_ops.digest(s, ENC_STREAM, a);
    cr_expect_neq(memcmp(a, b, sizeof a), 0);
    g = stream_group_find(copy, BYTES("g"));
    struct stream_pending *p = id_tree_find(&g->pending, sid(4, 0));
    cr_assert_not_null(p);
    cr_expect_eq(p->deliveries, 3);
    cr_expect_eq(p->consumer, stream_consumer_find(g, BYTES("alice")));
    stream_free(s);
    stream_free(copy);
}

Test(stream, it_is_freed_in_parts_and_leaves_nothing)
{
    stream_free(stream_with(&nodes_of_5, 2000)); /* what sealing nodes keeps is there then */
    size_t before = mem_used();
    struct stream *s = stream_with(&nodes_of_5, 2000);
    struct stream_group *g = stream_group_add(s, BYTES("g"), sid(0, 0), 0);
    for (uint64_t i = 1; i <= 500; i++)
        stream_pend(g, i % 2 ? stream_consumer_find(g, BYTES("a")) ?: stream_consumer_add(g, BYTES("a"), 0)
                             : stream_consumer_find(g, BYTES("b")) ?: stream_consumer_add(g, BYTES("b"), 0), sid(i, 0));
    for (int i = 0; i < 300; i++) {
        char name[16];
        stream_group_add(s, bytes_of(name, (size_t)snprintf(name, sizeof(name), "g%d", i)),
                         sid(0, 0), 0);
    }
    unsigned steps = 1, with_groups = 0;
    for (; !stream_value_ops.free_some(s, ENC_STREAM, 64); steps++)
        with_groups += s->nodes.count == 0;
    cr_expect_gt(steps, 30);
    cr_expect_gt(with_groups, 10, "groups go in parts too");
    cr_expect_eq(mem_used(), before);
}

Test(stream, consumers_count_as_blocks_and_are_freed_in_parts)
{
    enum { GROUPS = 100, CONSUMERS = 20000 };
    size_t before = mem_used();
    struct stream *s = stream_new();
    struct stream_group *g = NULL;
    char name[16];
    for (int i = 0; i < GROUPS; i++)
        g = stream_group_add(s, bytes_of(name, (size_t)snprintf(name, sizeof(name), "g%d", i)), sid(0, 0), 0);
    for (int i = 0; i < CONSUMERS; i++)
        stream_consumer_add(g, bytes_of(name, (size_t)snprintf(name, sizeof(name), "c%d", i)), 0);
    cr_expect_geq(stream_value_ops.blocks(s), CONSUMERS);
    size_t size = mem_used() - before;
    for (bool is_freed = false; !is_freed;) {
        size_t used = mem_used();
        is_freed = stream_value_ops.free_some(s, ENC_STREAM, 64);
        cr_assert_lt(used - mem_used(), size / 10);
    }
    cr_expect_eq(mem_used(), before);
}

/* As Redis does: a deleted entry of the same node keeps those before it. */
Test(stream, approximate_trimming_by_id_looks_at_deleted_entries_too)
{
    struct stream *s = stream_with(&nodes_of_5, 2);
    struct stream_trim t = { .by = STREAM_TRIM_MINID, .approximate = true, .minid = sid(2, 0) };
    cr_assert(stream_delete(s, sid(2, 0)));
    cr_expect_eq(stream_trim(s, &t), 0);
    t.minid = sid(3, 0);
    cr_expect_eq(stream_trim(s, &t), 1);
    stream_free(s);
}

/* ---- groups ---- */

Test(stream, a_pending_entry_belongs_to_one_consumer)
{
    struct stream *s = stream_with(&defaults, 10);
    struct stream_group *g = stream_group_add(s, BYTES("g"), sid(0, 0), 0);
    struct stream_consumer *a = stream_consumer_add(g, BYTES("a"), 0),
                           *b = stream_consumer_add(g, BYTES("b"), 0);
    cr_expect_null(stream_consumer_add(g, BYTES("a"), 0));
    cr_expect_null(stream_group_add(s, BYTES("g"), sid(0, 0), 0));
    struct stream_pending *p = stream_pend(g, a, sid(1, 0));
    cr_expect_eq(stream_pend(g, b, sid(1, 0)), p);
    cr_expect_eq(a->pending.count, 0);
    cr_expect_eq(b->pending.count, 1);
    stream_pend(g, b, sid(2, 0));
    stream_pend(g, a, sid(3, 0));
    cr_expect_eq(stream_consumer_remove(g, b), 2);
    cr_expect_eq(g->pending.count, 1);
    cr_expect(stream_acknowledge(g, sid(3, 0)));
    cr_expect_not(stream_acknowledge(g, sid(3, 0)));
    cr_expect_eq(a->pending.count, 0);
    stream_free(s);
}

Test(stream, groups_and_consumers_come_in_the_order_of_their_names)
{
    struct stream *s = stream_new();
    static const char *const names[] = { "b", "", "aa", "a", "c\xff", "c" };
    static const char *const sorted[] = { "", "a", "aa", "b", "c", "c\xff" };
    size_t n;
    for (int i = 0; i < 6; i++)
        stream_group_add(s, bytes_of_str(names[i]), sid(0, 0), 0);
    struct stream_group **groups = stream_groups_sorted(s, &n);
    cr_assert_eq(n, 6);
    for (int i = 0; i < 6; i++)
        cr_expect(bytes_eq(stream_name_bytes(groups[i]->name), bytes_of_str(sorted[i])));
    mem_free(groups);
    stream_free(s);
}

Test(stream, lag_is_known_unless_holes_make_it_a_guess)
{
    struct stream *s = stream_with(&defaults, 10);
    struct stream_group *g = stream_group_add(s, BYTES("g"), sid(0, 0), STREAM_READ_UNKNOWN);
    int64_t lag;
    cr_assert(stream_group_lag(s, g, &lag)); /* at the start: all of them */
    cr_expect_eq(lag, 10);
    stream_group_advance(s, g, sid(1, 0));
    cr_expect_eq(g->entries_read, 1);
    stream_group_advance(s, g, sid(2, 0));
    cr_expect_eq(g->entries_read, 2);
    cr_assert(stream_group_lag(s, g, &lag));
    cr_expect_eq(lag, 8);
    stream_delete(s, sid(5, 0)); /* ahead of the group */
    cr_expect_not(stream_group_lag(s, g, &lag));
    stream_group_advance(s, g, sid(10, 0)); /* at the end it is clear again */
    cr_assert(stream_group_lag(s, g, &lag));
    cr_expect_eq(lag, 0);
    stream_free(s);
}
