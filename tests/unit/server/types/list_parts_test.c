/* The parts of lists: listpacks with room around them, and packed ones, against plain listpacks. */
#include "model.h"
#include "server/types/list_deque.h"
#include "server/types/list_packed.h"

/* ---- listpacks with room ---- */

static void check_deque(const uint8_t *block, const struct texts *m, size_t limit)
{
    const uint8_t *lp = deque_lp(block), *p = lp_begin(lp);
    struct lp_facts facts;
    cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
    cr_assert_eq(facts.count, m->n);
    for (size_t i = 0; i < m->n; i++, p = lp_skip(p)) {
        struct element e;
        lp_get(p, &e);
        cr_assert(element_is(&e, text_bytes(m->v[i])));
    }
    size_t bytes = lp_bytes(lp), spare = deque_memory(block) - bytes;
    cr_assert(deque_is(block) ? bytes >= DEQUE_MIN / 2 : bytes < DEQUE_MIN || bytes + 64 > limit,
              "%zu", bytes);
    cr_assert_leq(spare, bytes / 2 + 32, "%zu with %zu to spare", bytes, spare);
}

/* Grows, then shrinks, at ends that are drawn with the odds of `heads` in 4. */
static void grow_and_shrink(unsigned heads, size_t limit, struct prng *r)
{
    struct texts m = { 0 };
    uint8_t *block = lp_new();
    for (int i = 0; i < 3000; i++) {
        enum list_end end = prng_below(r, 4) < heads ? LIST_HEAD : LIST_TAIL;
        struct text t = text_random(r, 4);
        if (prng_below(r, 100) < (i < 1500 ? 30 : 60) || t.n > 200 ||
            lp_bytes(deque_lp(block)) + t.n + LP_OVERHEAD_MAX > limit) {
            uint32_t n = m.n ? 1 + (uint32_t)prng_below(r, m.n < 5 ? m.n : 5) : 0;
            deque_pop(&block, end, n);
            for (; n > 0; n--)
                texts_delete(&m, end == LIST_HEAD ? 0 : m.n - 1);
            free(t.p);
        } else {
            deque_push(&block, end, text_bytes(t), limit);
            texts_insert(&m, end == LIST_HEAD ? 0 : m.n, t);
        }
        check_deque(block, &m, limit);
    }
    block = deque_to_lp(block);
    check_deque(block, &m, 0);
    lp_free(block);
    texts_done(&m);
}

Test(list_deque, takes_several_elements_as_it_takes_them_one_by_one)
{
    enum { MOST = 150 };
    struct prng r;
    prng_init(&r, 5);
    for (int round = 0; round < 3000; round++) {
        size_t limit = (size_t)64 << prng_below(&r, 11);
        struct texts m = { 0 };
        uint8_t *block = lp_new();
        for (int k = 0; k < 3; k++) {
            struct bytes some[MOST];
            enum list_end end = prng_below(&r, 2) ? LIST_HEAD : LIST_TAIL;
            size_t n = prng_below(&r, prng_below(&r, 2) ? MOST : 8);
            for (size_t i = 0; i < n; i++) {
                struct text t = text_random(&r, 4);
                some[i] = text_bytes(t);
                texts_insert(&m, end == LIST_HEAD ? 0 : m.n, t);
            }
            deque_extend(&block, end, some, n, limit);
            check_deque(block, &m, limit);
            cr_assert_eq(lp_count(deque_lp(block)), m.n);
        }
        deque_free(block);
        texts_done(&m);
    }
}

/* n elements "x". The listpack is doubled, because under ASan each append copies all of it. */
static uint8_t *listpack_of_x(uint32_t n)
{
    if (n == 0)
        return lp_new();
    uint8_t *half = listpack_of_x(n / 2), *lp = lp_copy(half);
    lp_append_entries(&lp, lp_begin(half), lp_bytes(half) - LP_EMPTY, n / 2);
    lp_free(half);
    if (n % 2)
        lp_append(&lp, BYTES("x"));
    return lp;
}

/* A listpack from outside need not say how many elements it has, and one of very many cannot. */
Test(list_deque, counts_the_elements_of_a_listpack_that_does_not_say)
{
    static const uint32_t sizes[] = { 3, 60, 300, 9000, 70000 };
    for (size_t i = 0; i < 2 * sizeof(sizes) / sizeof(*sizes); i++) {
        uint32_t n = sizes[i / 2], left = n > 9000 ? 9000 : n - 1;
        enum list_end end = i % 2 ? LIST_HEAD : LIST_TAIL;
        uint8_t *block = listpack_of_x(n);
        memset(block + 4, 0xFF, 2);
        deque_push(&block, end, BYTES("y"), DEQUE_MAX);
        cr_assert_eq(lp_count(deque_lp(block)), n + 1);
        deque_pop(&block, end, n + 1 - left);
        cr_assert_eq(lp_count(deque_lp(block)), left);
        deque_push(&block, end, BYTES("y"), DEQUE_MAX);
        struct lp_facts facts;
        const uint8_t *lp = deque_lp(block);
        cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
        cr_assert_eq(facts.count, left + 1);
        deque_free(block);
    }
}

Test(list_deque, is_the_listpack_of_what_was_pushed_and_not_popped, .timeout = 60)
{
    static const size_t limits[] = { 600, 4096, 8192, 65536 };
    for (unsigned heads = 0; heads <= 4; heads++) {
        for (size_t i = 0; i < sizeof(limits) / sizeof(*limits); i++) {
            struct prng r;
            prng_init(&r, heads);
            grow_and_shrink(heads, limits[i], &r);
        }
    }
}

/* ---- packed ones ---- */

static uint8_t *listpack_like(unsigned shapes, struct prng *r)
{
    uint8_t *lp = lp_new();
    for (unsigned n = 1 + (unsigned)prng_below(r, 600); n > 0; n--) {
        unsigned shape = (unsigned)prng_below(r, shapes);
        char text[64] = "a string of some length, which is cut; it has sixty-three bytes";
        if (shape % 2 == 0)
            lp_append(&lp, bytes_of(text, shape));
        else
            lp_append_i64(&lp, (int64_t)prng_below(r, UINT64_MAX) >> (63 - shape));
    }
    return lp;
}

static void same_element(const struct element *a, const uint8_t *entry)
{
    struct element b;
    lp_get(entry, &b);
    cr_assert_eq(!a->s.p, !b.s.p);
    cr_assert(a->s.p ? bytes_eq(a->s, b.s) : a->i == b.i);
}

static void check_packed(const struct packed *k, const uint8_t *lp)
{
    struct packed_at at = packed_seek(k, 0);
    struct element e;
    uint32_t n = lp_count(lp), i = 0;
    for (const uint8_t *p = lp_begin(lp); !lp_is_end(p); p = lp_skip(p), i++) {
        packed_get(k, at, &e);
        same_element(&e, p);
        packed_get(k, packed_seek(k, i), &e);
        same_element(&e, p);
        packed_next(k, &at);
    }
    for (const uint8_t *p = lp_last(lp); p; p = lp_prev(lp, p)) {
        packed_prev(k, &at);
        packed_get(k, at, &e);
        same_element(&e, p);
    }
    cr_assert_eq(at.i, 0);
    uint8_t *again = malloc(packed_lp_bytes(k));
    packed_write_lp(k, again);
    cr_assert_eq(packed_lp_bytes(k), lp_bytes(lp));
    cr_assert_arr_eq(again, lp, lp_bytes(lp));
    cr_assert_eq(packed_seek(k, n).i, n);
    free(again);
}

static void set_one(struct packed *k, uint8_t **lp, struct prng *r)
{
    uint32_t i = (uint32_t)prng_below(r, lp_count(*lp));
    uint8_t *other = listpack_like(64, r);
    struct element e;
    char scratch[ELEMENT_SCRATCH];
    lp_get(lp_begin(other), &e);
    bool set = packed_set(k, packed_seek(k, i), element_text(&e, scratch));
    if (set)
        lp_replace(lp, lp_seek(*lp, i), element_text(&e, scratch));
    lp_free(other);
}

Test(list_packed, holds_what_the_listpack_held)
{
    unsigned packed = 0;
    for (unsigned seed = 0; seed < 300; seed++) {
        struct prng r;
        prng_init(&r, seed);
        uint8_t *lp = listpack_like(1 + seed % 64, &r);
        struct packed *k = packed_new(lp);
        packed += k != NULL;
        if (k) {
            check_packed(k, lp);
            cr_assert_lt(packed_memory(k), lp_memory(lp));
            struct packed *copy = packed_copy(k);
            packed_free(k);
            for (int i = 0; i < 50; i++)
                set_one(copy, &lp, &r);
            check_packed(copy, lp);
            packed_free(copy);
        }
        lp_free(lp);
    }
    cr_expect_gt(packed, 100, "%u", packed);
}

Test(list_packed, restores_integers_at_the_limits_of_each_width_and_strings_of_each_length)
{
    static const char letters[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_";
    uint8_t *lp = lp_new();
    for (unsigned bit = 0; bit < 64; bit++) {
        int64_t below = (int64_t)(((uint64_t)1 << bit) - 1), above = bit < 63 ? below + 1 : 0;
        const int64_t values[] = { below, ~below, above, ~above };
        for (size_t i = 0; i < 4; i++) {
            char text[NUM_I64_MAX];
            lp_append(&lp, bytes_of(text, num_format_i64(text, values[i])));
        }
        lp_append(&lp, bytes_of(letters, bit));
    }
    for (int i = 0; i < 2000; i++) /* These make the packed form smaller than the listpack. */
        lp_append(&lp, BYTES("x"));
    struct packed *k = packed_new(lp);
    cr_assert_not_null(k);
    check_packed(k, lp);
    packed_free(k);
    lp_free(lp);
}

Test(list_packed, refuses_long_elements_and_what_would_not_gain)
{
    char text[64] = { 0 };
    uint8_t *lp = lp_new();
    for (int i = 0; i < 100; i++)
        lp_append(&lp, bytes_of(text, 64));
    cr_expect_null(packed_new(lp));
    lp_free(lp);
    lp = lp_new();
    cr_expect_null(packed_new(lp));
    lp_free(lp);
}
