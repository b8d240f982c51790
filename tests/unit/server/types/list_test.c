/* Lists against a plain array of texts, in both encodings, at limits small enough that chunks split
 * and merge all the time. */
#include "server/types/list.h"

#include "model.h"
#include "server/types/list_inner.h"

static struct types_limits limits_of(int size)
{
    return (struct types_limits){ .list_max_listpack_size = size };
}

/* ---- the whole compared ---- */

static void check_chunks(struct value_ref list)
{
    if (list.enc == ENC_LISTPACK)
        return;
    const struct list *l = list.object;
    uint64_t count = 0;
    for (uint32_t i = 0; i < l->chunks; i++) {
        const struct chunk *c = list_at(l, i);
        cr_assert_gt(c->n, 0);
        cr_assert_eq(c->n, chunk_is_plain(c) ? 1 : lp_count(chunk_view(c)));
        count += c->n;
    }
    cr_assert_eq(count, l->count);
}

/* What a listpack from outside must be is true for every chunk, whatever its form. */
static void check_listpacks(struct value_ref list)
{
    for (uint32_t i = 0; i < list_chunks(list); i++) {
        bool plain;
        struct bytes b = list_chunk(list, i, &plain);
        struct lp_facts facts;
        cr_assert(plain || lp_validate(b, &facts));
        cr_assert(plain || facts.canonical);
    }
}

static void compare(struct value_ref list, const struct texts *m)
{
    check_listpacks(list);
    struct list_walk w;
    struct element e;
    check_chunks(list);
    cr_assert_eq(list_count(list), m->n);
    list_walk_begin(&w, list, 0, false);
    for (size_t i = 0; i < m->n; i++) {
        cr_assert(list_walk_next(&w, &e));
        cr_assert(element_is(&e, text_bytes(m->v[i])));
    }
    cr_assert_not(list_walk_next(&w, &e));
    if (m->n == 0)
        return;
    list_walk_begin(&w, list, m->n - 1, true);
    for (size_t i = m->n; i-- > 0;) {
        cr_assert(list_walk_next(&w, &e));
        cr_assert(element_is(&e, text_bytes(m->v[i])));
    }
    cr_assert_not(list_walk_next(&w, &e));
}

static void compare_some(struct value_ref list, const struct texts *m, struct prng *r)
{
    struct element e;
    cr_assert_not(list_get(list, (int64_t)m->n, &e));
    cr_assert_not(list_get(list, -(int64_t)m->n - 1, &e));
    if (m->n == 0)
        return;
    size_t i = prng_below(r, m->n);
    cr_assert(list_get(list, (int64_t)i, &e));
    cr_assert(element_is(&e, text_bytes(m->v[i])));
    cr_assert(list_get(list, (int64_t)i - (int64_t)m->n, &e));
    cr_assert(element_is(&e, text_bytes(m->v[i])));
}

/* ---- changes ---- */

static struct text text_of_any_size(struct prng *r)
{
    struct text t = text_random(r, 4);
    if (prng_below(r, 12) || t.n == 0)
        return t;
    size_t n = 3000 + prng_below(r, 8000);
    t.p = realloc(t.p, n + 1);
    cr_assert(t.p);
    memset(t.p, 'a' + (int)prng_below(r, 3), n);
    t.p[n] = '\0';
    t.n = n;
    return t;
}

static void push(struct value_ref *list, struct texts *m, struct prng *r,
                 const struct types_limits *limits)
{
    struct text t = text_of_any_size(r);
    struct bytes s = text_bytes(t);
    enum list_end end = prng_below(r, 2) ? LIST_TAIL : LIST_HEAD;
    list_expect(list, &s, 1, limits);
    list_push(list, end, s, NULL, limits);
    texts_insert(m, end == LIST_HEAD ? 0 : m->n, t);
}

/* Several at once, as one verb does it. */
static void extend(struct value_ref *list, struct texts *m, struct prng *r,
                   const struct types_limits *limits)
{
    struct bytes s[4];
    size_t n = 1 + prng_below(r, sizeof(s) / sizeof(*s));
    enum list_end end = prng_below(r, 2) ? LIST_TAIL : LIST_HEAD;
    for (size_t i = 0; i < n; i++) {
        struct text t = text_of_any_size(r);
        s[i] = text_bytes(t);
        texts_insert(m, end == LIST_HEAD ? 0 : m->n, t);
    }
    list_extend(list, end, s, NULL, n, limits);
}

static void pop(struct value_ref *list, struct texts *m, struct prng *r,
                const struct types_limits *limits)
{
    struct element e;
    enum list_end end = prng_below(r, 2) ? LIST_TAIL : LIST_HEAD;
    if (m->n == 0)
        return;
    size_t at = end == LIST_HEAD ? 0 : m->n - 1;
    list_get_end(*list, end, &e);
    cr_assert(element_is(&e, text_bytes(m->v[at])));
    list_drop(list, end);
    texts_delete(m, at);
    if (m->n)
        list_relax(list, limits);
}

static void insert(struct value_ref *list, struct texts *m, struct prng *r,
                   const struct types_limits *limits)
{
    struct text t = text_of_any_size(r),
                pivot = m->n ? text_new(text_bytes(m->v[prng_below(r, m->n)])) : text_random(r, 4);
    struct bytes s = text_bytes(t);
    bool after = prng_below(r, 2);
    ptrdiff_t at = texts_find(m, text_bytes(pivot), 0, 1);
    list_expect(list, &s, 1, limits);
    cr_assert_eq(list_insert(list, text_bytes(pivot), after, s, NULL, limits), at >= 0);
    free(pivot.p);
    if (at >= 0)
        texts_insert(m, (size_t)at + after, t);
    else
        free(t.p);
}

static void set(struct value_ref *list, struct texts *m, struct prng *r,
                const struct types_limits *limits)
{
    struct text t = text_of_any_size(r);
    struct bytes s = text_bytes(t);
    int64_t at = (int64_t)prng_below(r, 2 * m->n + 2) - (int64_t)m->n - 1;
    list_expect(list, &s, 1, limits);
    bool there = at >= -(int64_t)m->n && at < (int64_t)m->n;
    cr_assert_eq(list_set(list, at, s, NULL, limits), there);
    if (!there) {
        free(t.p);
        return;
    }
    struct text *old = &m->v[at < 0 ? at + (int64_t)m->n : at];
    free(old->p);
    *old = t;
    list_relax(list, limits);
}

static void delete_some(struct value_ref *list, struct texts *m, struct prng *r,
                        const struct types_limits *limits)
{
    if (prng_below(r, 2) && m->n) {
        struct text t = text_new(text_bytes(m->v[prng_below(r, m->n)]));
        uint64_t max = prng_below(r, 4), n = 0;
        enum list_end end = prng_below(r, 2) ? LIST_TAIL : LIST_HEAD;
        for (size_t i = 0; i < m->n && (max == 0 || n < max);) {
            size_t at = end == LIST_HEAD ? i : m->n - 1 - i;
            if (bytes_eq(text_bytes(m->v[at]), text_bytes(t))) {
                texts_delete(m, at);
                n++;
            } else {
                i++;
            }
        }
        cr_assert_eq(list_remove(list, text_bytes(t), end, max), n);
        free(t.p);
    } else {
        uint64_t from = prng_below(r, m->n + 1), n = prng_below(r, 8);
        if (n > m->n - from)
            n = m->n - from;
        list_delete(list, from, n);
        while (n--)
            texts_delete(m, from);
    }
    if (m->n)
        list_relax(list, limits);
}

static void change(struct value_ref *list, struct texts *m, struct prng *r,
                   const struct types_limits *limits, unsigned grow)
{
    uint64_t pick = prng_below(r, 100);
    if (pick < grow / 2)
        extend(list, m, r, limits);
    else if (pick < grow)
        push(list, m, r, limits);
    else if (pick < grow + 15)
        insert(list, m, r, limits);
    else if (pick < grow + 25)
        set(list, m, r, limits);
    else if (pick < grow + 40)
        pop(list, m, r, limits);
    else
        delete_some(list, m, r, limits);
}

Test(list, does_what_an_array_does)
{
    static const int sizes[] = { 1, 2, 3, 4, 10, 128, 0, -1, -2, -5, -9 };
    for (unsigned seed = 0; seed < 33; seed++) {
        struct types_limits limits = limits_of(sizes[seed % (sizeof(sizes) / sizeof(*sizes))]);
        limits.list_compress_depth = (int)seed / 11; /* 0, 1, 2 */
        struct prng r;
        struct texts m = { 0 };
        struct value_ref list = list_new();
        prng_init(&r, seed);
        for (int i = 0; i < 600; i++) {
            change(&list, &m, &r, &limits, i < 400 ? 45 : 20);
            compare_some(list, &m, &r);
            if (i % 8 == 0)
                compare(list, &m);
        }
        compare(list, &m);
        struct value_ref copy = { list_value_ops.copy(list.object, list.enc), list.enc };
        compare(copy, &m);
        unsigned char a[20] = { 0 }, b[20] = { 0 };
        list_value_ops.digest(list.object, list.enc, a);
        list_value_ops.digest(copy.object, copy.enc, b);
        cr_assert_arr_eq(a, b, sizeof(a));
        cr_assert_gt(list_value_ops.memory(list.object, list.enc, 0), 0);
        list_free(list);
        compare(copy, &m);
        while (!list_value_ops.free_some(copy.object, copy.enc, 3))
            ;
        texts_done(&m);
    }
}

static void push_n(struct value_ref *list, unsigned n, size_t bytes,
                   const struct types_limits *limits)
{
    char text[10000];
    memset(text, 'x', sizeof(text));
    for (unsigned i = 0; i < n; i++) {
        struct bytes s = bytes_of(text, bytes);
        list_expect(list, &s, 1, limits);
        list_push(list, LIST_TAIL, s, NULL, limits);
    }
}

/* ---- long lists: chunks that are compressed and opened again ---- */

enum content { EIGHT_BYTES, NUMBERS, FEW_LENGTHS, ANYTHING, REPEATED, CONTENTS_N };

static struct text text_like(enum content kind, struct prng *r)
{
    char buf[64];
    size_t n = 8;
    switch (kind) {
    case EIGHT_BYTES:
        n = (size_t)snprintf(buf, sizeof(buf), "v%07llu",
                             (unsigned long long)prng_below(r, 10000000));
        break;
    case NUMBERS:
        n = (size_t)snprintf(buf, sizeof(buf), "%lld",
                             (long long)prng_below(r, UINT64_MAX) >> prng_below(r, 64));
        break;
    case FEW_LENGTHS:
        n = (size_t)snprintf(buf, sizeof(buf), "user:%llu",
                             (unsigned long long)prng_below(r, 2000));
        break;
    case REPEATED:
        n = (size_t)snprintf(buf, sizeof(buf), "state=%s", prng_below(r, 2) ? "open" : "closed");
        break;
    default:
        return text_random(r, 4);
    }
    return text_new(bytes_of(buf, n));
}

static void push_like(struct value_ref *list, struct texts *m, enum content kind, struct prng *r,
                      const struct types_limits *limits)
{
    struct text t = text_like(kind, r);
    struct bytes s = text_bytes(t);
    enum list_end end = prng_below(r, 3) ? LIST_TAIL : LIST_HEAD;
    list_expect(list, &s, 1, limits);
    list_push(list, end, s, NULL, limits);
    texts_insert(m, end == LIST_HEAD ? 0 : m->n, t);
}

static void pop_some(struct value_ref *list, struct texts *m, struct prng *r,
                     const struct types_limits *limits)
{
    uint64_t n = prng_below(r, 60);
    n = n > m->n ? m->n : n;
    uint64_t from = prng_below(r, 2) ? 0 : m->n - n;
    list_delete(list, from, n);
    for (uint64_t i = n; i-- > 0;)
        texts_delete(m, from + i);
    if (m->n)
        list_relax(list, limits);
}

static unsigned count_form(struct value_ref list, enum chunk_form form)
{
    const struct list *l = list.object;
    unsigned n = 0;
    for (uint32_t i = 0; list.enc == ENC_QUICKLIST && i < l->chunks; i++)
        n += list_at(l, i)->form == form;
    return n;
}

static struct texts texts_copy(const struct texts *m)
{
    struct texts copy = { 0 };
    for (size_t i = 0; i < m->n; i++)
        texts_insert(&copy, i, text_new(text_bytes(m->v[i])));
    return copy;
}

static void live_long(enum content kind, int depth, struct prng *r)
{
    struct types_limits limits = limits_of(-1);
    struct texts m = { 0 };
    struct value_ref list = list_new();
    limits.list_compress_depth = depth;
    for (int i = 0; i < 8000; i++)
        push_like(&list, &m, kind, r, &limits);
    compare(list, &m);
    cr_expect(depth == 0 || kind == NUMBERS || count_form(list, CHUNK_LZF) > 0, "%d", kind);
    struct value_ref twin = { list_value_ops.copy(list.object, list.enc), list.enc };
    struct texts of_twin = texts_copy(&m);
    for (int i = 0; i < 1500; i++) {
        uint64_t pick = prng_below(r, 100);
        if (pick < 30)
            push_like(&list, &m, kind, r, &limits);
        else if (pick < 50)
            pop_some(&list, &m, r, &limits);
        else
            change(&list, &m, r, &limits, 0);
        compare_some(list, &m, r);
        if (i % 100 == 0)
            compare(list, &m);
    }
    compare(twin, &of_twin); /* what became of one is nothing to the other */
    for (int i = 0; i < 300; i++)
        change(&twin, &of_twin, r, &limits, 0);
    compare(twin, &of_twin);
    compare(list, &m);
    list_free(list);
    compare(twin, &of_twin);
    list_free(twin);
    texts_done(&m);
    texts_done(&of_twin);
}

Test(list, of_thousands_does_what_an_array_does, .timeout = 120)
{
    for (int depth = 0; depth < 3; depth++) {
        for (enum content kind = 0; kind < CONTENTS_N; kind++) {
            struct prng r;
            prng_init(&r, 100 * (unsigned)depth + kind);
            live_long(kind, depth, &r);
        }
    }
}

static struct value_ref filled(const char *format, unsigned n, const struct types_limits *limits)
{
    struct value_ref list = list_new();
    for (unsigned i = 0; i < n; i++) {
        char text[64];
        struct bytes s = bytes_of(text, (size_t)snprintf(text, sizeof(text), format, i));
        list_expect(&list, &s, 1, limits);
        list_push(&list, LIST_TAIL, s, NULL, limits);
    }
    return list;
}

Test(list, is_saved_as_it_was_set_last)
{
    struct types_limits limits = limits_of(-2);
    limits.list_compress_depth = 2;
    struct value_ref list = filled("v%07u", 4000, &limits);
    cr_assert_eq(count_form(list, CHUNK_LZF), 1);
    for (int round = 0; round < 2; round++) {
        struct bytes s = round ? BYTES("x0000000") : BYTES("w0000000");
        bool plain;
        cr_assert(list_set(&list, 2000, s, NULL, &limits));
        struct bytes chunk = list_chunk(list, 2, &plain);
        cr_assert_not_null(memmem(chunk.p, chunk.n, s.p, s.n), "%.*s", (int)s.n, s.p);
    }
    list_free(list);
}

Test(list, is_independent_of_its_copies)
{
    struct types_limits limits = limits_of(-2);
    struct value_ref list = filled("v%07u", 100000, &limits);
    struct value_ref copy = { list_value_ops.copy(list.object, list.enc), list.enc };
    cr_assert(list_set(&copy, 50000, BYTES("w0000000"), NULL, &limits));
    struct element e;
    cr_assert(list_get(list, 50000, &e));
    cr_assert(element_is(&e, BYTES("v0050000")));
    list_free(copy);
    list_free(list);
}

Test(list, of_equal_elements_has_its_memory_estimated_well)
{
    for (int depth = 0; depth < 3; depth++) {
        for (unsigned n = 100; n < 100000; n *= 3) {
            struct types_limits limits = limits_of(-2);
            limits.list_compress_depth = depth;
            struct value_ref list = filled("v%07u", n, &limits);
            double all = (double)list_value_ops.memory(list.object, list.enc, 0);
            double some = (double)list_value_ops.memory(list.object, list.enc, 5);
            cr_expect(some > all * 0.9 && some < all * 1.1, "%u: %f, in truth %f", n, some, all);
            list_free(list);
        }
    }
}

/* Inserts next to random pivots, always after the newest element, and always before it. */
Test(list, stays_at_least_half_full_under_insertions)
{
    enum { ELEMENTS = 3000, PER_CHUNK = 32 };
    const struct types_limits limits = limits_of(PER_CHUNK);
    for (int pattern = 0; pattern < 3; pattern++) {
        struct prng r;
        char pivot[16], name[16];
        prng_init(&r, 5);
        struct value_ref list = filled("e%05u", 2 * PER_CHUNK, &limits), pushed = filled("e%05u", ELEMENTS, &limits);
        for (unsigned n = 2 * PER_CHUNK; n < ELEMENTS; n++) {
            unsigned at = pattern == 0 ? (unsigned)prng_below(&r, n) : n == 2 * PER_CHUNK ? 7 : n - 1;
            bool after = pattern == 0 ? prng_below(&r, 2) : pattern == 1;
            snprintf(pivot, sizeof pivot, "e%05u", at);
            snprintf(name, sizeof name, "e%05u", n);
            cr_assert(list_insert(&list, bytes_of_str(pivot), after, bytes_of_str(name), NULL, &limits));
        }
        check_chunks(list);
        cr_expect_leq(((struct list *)list.object)->chunks, 2 * ELEMENTS / PER_CHUNK, "pattern %d", pattern);
        cr_expect_leq(list_value_ops.memory(list.object, list.enc, 0),
                      list_value_ops.memory(pushed.object, pushed.enc, 0) * 3 / 2, "pattern %d", pattern);
        list_free(list);
        list_free(pushed);
    }
}

Test(list, is_compressed_beyond_its_depth)
{
    for (int depth = 1; depth <= 3; depth++) {
        struct types_limits limits = limits_of(-2);
        limits.list_compress_depth = depth;
        struct value_ref list = filled("a line of a log that repeats itself: %u", 3000, &limits);
        const struct list *l = list.object;
        for (uint32_t i = 0; i < l->chunks; i++) {
            uint32_t inside = i < l->chunks - 1 - i ? i : l->chunks - 1 - i;
            cr_expect_eq(list_at(l, i)->form == CHUNK_LZF, inside >= (uint32_t)depth,
                         "%d: %u of %u", depth, i, l->chunks);
        }
        uint64_t memory = list_value_ops.memory(list.object, list.enc, 0);
        cr_expect_lt(memory, list_facts(list).bytes / 2 + (uint64_t)depth * 16384 + 4096);
        while (list_count(list) > 500) { /* chunks near the ends are opened in time */
            list_delete(&list, 0, 1);
            cr_expect_eq(list_at(l, 0)->form, CHUNK_BLOCK);
            cr_expect(l->chunks <= (uint32_t)depth ||
                      list_at(l, (uint32_t)depth - 1)->form != CHUNK_LZF);
        }
        list_free(list);
    }
}

Test(list, compresses_large_elements_too)
{
    struct types_limits limits = limits_of(-2);
    struct value_ref list = list_new();
    struct element e;
    limits.list_compress_depth = 1;
    push_n(&list, 20, 9999, &limits);
    cr_expect_eq(count_form(list, CHUNK_LZF_PLAIN), 18);
    cr_expect_lt(list_value_ops.memory(list.object, list.enc, 0), 18 * 500 + 2 * 20000);
    cr_assert(list_get(list, 7, &e));
    cr_expect_eq(e.s.n, 9999);
    cr_expect_null(e.blob);
    list_delete(&list, 0, 7);
    cr_assert(list_get(list, 0, &e));
    cr_expect_eq(e.s.n, 9999);
    cr_expect_not_null(e.blob);
    list_free(list);
}

Test(list, keeps_the_limits_it_got_chunks_with)
{
    struct types_limits limits = limits_of(4);
    struct value_ref list = filled("%u", 20, &limits);
    limits = limits_of(8);
    limits.list_compress_depth = 1;
    push_n(&list, 20, 3, &limits);
    struct list_facts facts = list_facts(list);
    cr_expect_eq(facts.fill, 4);
    cr_expect_eq(facts.depth, 0);
    cr_expect_eq(facts.chunks, 10);
    list_free(list);
}

/* ---- encodings ---- */

/* Figures of Valkey 8.1. */
Test(list, changes_its_encoding_where_redis_does)
{
    static const struct {
        int size;
        unsigned n;
        size_t bytes;
        enum value_encoding enc;
    } cases[] = {
        { -2, 1, 8185, ENC_LISTPACK },   { -2, 1, 8186, ENC_QUICKLIST },
        { -2, 9, 1000, ENC_QUICKLIST },  { 4, 4, 1, ENC_LISTPACK },
        { 4, 5, 1, ENC_QUICKLIST },      { 128, 1, 9000, ENC_QUICKLIST },
        { 128, 2, 4000, ENC_LISTPACK },  { 0, 1, 1, ENC_LISTPACK },
        { 0, 2, 1, ENC_QUICKLIST },      { -6, 60, 1000, ENC_LISTPACK },
        { -6, 66, 1000, ENC_QUICKLIST },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct types_limits limits = limits_of(cases[i].size);
        struct value_ref list = list_new();
        push_n(&list, cases[i].n, cases[i].bytes, &limits);
        cr_expect_eq(list.enc, cases[i].enc, "%zu", i);
        list_free(list);
    }
}

Test(list, of_unknown_size_is_cut_where_a_first_chunk_would_be)
{
    static const struct { /* elements of 6 bytes, 8 in the listpack, are guessed to take 14 */
        int size;
        unsigned n;
        enum value_encoding enc;
    } cases[] = {
        { -2, 1022, ENC_LISTPACK }, { -2, 1023, ENC_QUICKLIST }, { 5, 5, ENC_LISTPACK },
        { 5, 6, ENC_QUICKLIST },    { -1, 510, ENC_LISTPACK },   { -1, 511, ENC_QUICKLIST },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        const struct types_limits limits = limits_of(cases[i].size);
        struct value_ref list = list_new();
        for (unsigned k = 0; k < cases[i].n; k++) {
            list_expect_next(&list, 6, &limits);
            list_push(&list, LIST_TAIL, BYTES("abcdef"), NULL, &limits);
        }
        cr_expect_eq(list.enc, cases[i].enc, "%u of limit %d", cases[i].n, cases[i].size);
        list_free(list);
    }
}

Test(list, goes_back_to_a_listpack_at_half_the_limit)
{
    struct types_limits limits = limits_of(4);
    struct value_ref list = list_new();
    push_n(&list, 5, 1, &limits);
    for (unsigned left = 4; left > 0; left--) {
        list_delete(&list, left, 1);
        list_relax(&list, &limits);
        cr_expect_eq(list.enc, left > 2 ? ENC_QUICKLIST : ENC_LISTPACK, "%u left", left);
    }
    list_free(list);

    limits = limits_of(-2);
    list = list_new();
    push_n(&list, 9, 1000, &limits);
    for (unsigned left = 8; left > 0; left--) {
        list_delete(&list, left, 1);
        list_relax(&list, &limits);
        cr_expect_eq(list.enc, left > 4 ? ENC_QUICKLIST : ENC_LISTPACK, "%u left", left);
    }
    list_free(list);
}

Test(list, shares_the_blob_of_a_large_element)
{
    struct types_limits limits = limits_of(-2);
    struct blob *b = blob_new(20000, 20000);
    memset(b->data, 'x', b->n);
    struct value_ref list = list_new();
    struct bytes s = blob_bytes(b);
    struct element e;
    list_expect(&list, &s, 1, &limits);
    list_push(&list, LIST_HEAD, s, b, &limits);
    cr_assert_eq(b->refs, 2);
    cr_assert(list_get(list, 0, &e));
    cr_assert_eq(e.blob, b);
    bool plain;
    cr_assert_eq(list_chunk(list, 0, &plain).p, b->data);
    cr_assert(plain);
    list_delete(&list, 0, 1);
    cr_assert_eq(b->refs, 1);
    list_free(list);
    blob_unref(b);
}

Test(list, is_loaded_chunk_by_chunk)
{
    struct types_limits limits = limits_of(4);
    struct value_ref list = list_new();
    uint8_t *lp = lp_new();
    cr_assert_not(list_load_listpack(&list, bytes_of(lp, lp_bytes(lp)), &limits));
    for (int i = 0; i < 3; i++)
        lp_append_i64(&lp, i);
    cr_assert_not(list_load_listpack(&list, bytes_of(lp, lp_bytes(lp) - 1), &limits));
    cr_assert(list_load_listpack(&list, bytes_of(lp, lp_bytes(lp)), &limits));
    cr_assert_eq(list.enc, ENC_LISTPACK);
    cr_assert(list_load_listpack(&list, bytes_of(lp, lp_bytes(lp)), &limits));
    cr_assert_eq(list.enc, ENC_QUICKLIST);
    cr_assert_eq(list_chunks(list), 2);
    cr_assert_eq(list_count(list), 6);
    check_chunks(list);
    lp_free(lp);
    list_free(list);
}
