/* Listpacks: the bytes are Redis', every change does what a plain list does, and damage is found.
 */
#include "server/types/listpack.h"

#include "common/memory/alloc.h"
#include "model.h"

static size_t memory(void)
{
    return mem_used();
}

static void expect_bytes(const uint8_t *lp, const char *hex)
{
    char text[512];
    for (size_t i = 0; i < lp_bytes(lp); i++)
        snprintf(text + 2 * i, 3, "%02x", lp[i]);
    cr_expect_str_eq(text, hex);
}

/* ---- layout ---- */

Test(listpack, an_empty_one_is_seven_bytes)
{
    uint8_t *lp = lp_new();
    expect_bytes(lp, "070000000000ff");
    cr_assert(lp_is_empty(lp));
    cr_assert_null(lp_first(lp));
    cr_assert_null(lp_last(lp));
    cr_assert_null(lp_seek(lp, 0));
    cr_assert_null(lp_seek(lp, -1));
    lp_free(lp);
    lp_free(NULL);
}

Test(listpack, elements_have_their_smallest_form)
{
    static const struct {
        const char *text, *entry;
    } cases[] = {
        { "0", "0001" },
        { "127", "7f01" },
        { "128", "c08002" },
        { "-1", "dfff02" },
        { "4095", "cfff02" },
        { "-4096", "d00002" },
        { "4096", "f1001003" },
        { "-4097", "f1ffef03" },
        { "32767", "f1ff7f03" },
        { "-32768", "f1008003" },
        { "32768", "f200800004" },
        { "8388607", "f2ffff7f04" },
        { "-8388608", "f200008004" },
        { "8388608", "f30000800005" },
        { "2147483647", "f3ffffff7f05" },
        { "-2147483648", "f30000008005" },
        { "2147483648", "f4000000800000000009" },
        { "-9223372036854775808", "f4000000000000008009" },
        { "9223372036854775807", "f4ffffffffffffff7f09" },
        { "9223372036854775808", "933932323333373230333638353437373538303814" },
        { "", "8001" },
        { "-0", "822d3003" },
        { "007", "8330303704" },
        { "ab", "82616203" },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        uint8_t *lp = lp_new();
        char hex[128];
        struct bytes text = bytes_of_str(cases[i].text);
        lp_append(&lp, text);
        size_t n = lp_bytes(lp);
        snprintf(hex, sizeof(hex), "%02zx0000000100%sff", n, cases[i].entry);
        expect_bytes(lp, hex);
        cr_assert_eq(lp_entry_bytes(text), n - LP_EMPTY);
        cr_assert(lp_equals(lp_first(lp), text), "%s", cases[i].text);
        lp_free(lp);
    }
}

/* Sizes of head and data where the back length grows, 16383 (3 bytes, not 2) among them. */
Test(listpack, back_lengths_grow_where_redis_grows_them)
{
    static const size_t cases[][2] = { { 127, 1 },   { 128, 2 },     { 16382, 2 },  { 16383, 3 },
                                       { 16384, 3 }, { 2097150, 3 }, { 2097151, 4 } };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        size_t size = cases[i][0], head = size <= 4097 ? 2 : 5, n = size - head;
        struct text t = { malloc(n + 1), n };
        memset(t.p, 'x', n);
        uint8_t *lp = lp_new();
        lp_append(&lp, text_bytes(t));
        lp_append(&lp, BYTES("end"));
        cr_expect_eq(lp_size(lp_first(lp)), size);
        cr_expect_eq(lp_skip(lp_first(lp)) - lp_first(lp), (ptrdiff_t)(size + cases[i][1]));
        cr_expect_eq(lp_prev(lp, lp_last(lp)), lp_first(lp));
        struct lp_facts facts;
        cr_expect(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
        cr_expect(facts.canonical);
        cr_expect_eq(facts.text_max, n);
        lp_free(lp);
        free(t.p);
    }
}

Test(listpack, more_than_65534_elements_are_counted_by_walking)
{
    uint8_t *lp = lp_new();
    uint16_t count;
    for (int first = 0; first < 65000; first += 1000) { /* in pieces, because ASan copies the block for each append */
        uint8_t *piece = lp_new();
        for (int i = first; i < first + 1000; i++)
            lp_append_i64(&piece, i);
        lp_append_entries(&lp, lp_begin(piece), (size_t)(lp_end(piece) - lp_begin(piece)), 1000);
        lp_free(piece);
    }
    for (int i = 65000; i < 65536; i++)
        lp_append_i64(&lp, i);
    memcpy(&count, lp + 4, sizeof(count));
    cr_assert_eq(count, UINT16_MAX);
    cr_assert_eq(lp_count(lp), 65536);
    int64_t v;
    cr_assert(lp_get_i64(lp_seek(lp, 65535), &v) && v == 65535);
    cr_assert(lp_get_i64(lp_seek(lp, -65536), &v) && v == 0);
    cr_assert_null(lp_seek(lp, 65536));
    cr_assert_null(lp_seek(lp, -65537));
    lp_delete(&lp, lp_begin(lp), 65000);
    cr_assert_eq(lp_count(lp), 536);
    lp_free(lp);
}

/* ---- against a model ---- */

struct pair {
    uint8_t *lp;
    struct texts model;
};

static void check(const struct pair *s)
{
    struct lp_facts facts;
    const uint8_t *p = lp_begin(s->lp);
    cr_assert(lp_validate(bytes_of(s->lp, lp_bytes(s->lp)), &facts));
    cr_assert(facts.canonical);
    cr_assert_eq(facts.count, s->model.n);
    cr_assert_eq(lp_count(s->lp), s->model.n);
    for (size_t i = 0; i < s->model.n; i++, p = lp_skip(p)) {
        struct element e;
        lp_get(p, &e);
        cr_assert(element_is(&e, text_bytes(s->model.v[i])), "element %zu", i);
    }
    cr_assert(lp_is_end(p));
    cr_assert_eq(p, lp_end(s->lp));
    for (size_t i = s->model.n; i-- > 0;) {
        p = lp_prev(s->lp, p);
        cr_assert(lp_equals(p, text_bytes(s->model.v[i])), "element %zu from behind", i);
    }
    cr_assert_null(lp_prev(s->lp, p));
}

static uint8_t *at_of(const struct pair *s, size_t i)
{
    return i < s->model.n ? lp_seek(s->lp, (int64_t)i) : lp_end(s->lp);
}

static void do_insert(struct pair *s, struct prng *r)
{
    size_t i = prng_below(r, s->model.n + 1);
    struct text t = text_random(r, 50);
    struct element e;
    lp_get(lp_insert(&s->lp, at_of(s, i), text_bytes(t)), &e);
    cr_assert(element_is(&e, text_bytes(t)));
    texts_insert(&s->model, i, t);
}

static void do_insert_pair(struct pair *s, struct prng *r)
{
    size_t i = prng_below(r, s->model.n + 1);
    struct text a = text_random(r, 50), b = text_random(r, 50);
    uint8_t *p = lp_insert_pair(&s->lp, at_of(s, i), text_bytes(a), text_bytes(b));
    cr_assert(lp_equals(p, text_bytes(a)) && lp_equals(lp_skip(p), text_bytes(b)));
    texts_insert(&s->model, i, b);
    texts_insert(&s->model, i, a);
}

static void do_move_pair(struct pair *s, struct prng *r)
{
    if (s->model.n < 2)
        return;
    size_t from = prng_below(r, s->model.n - 1), to = prng_below(r, s->model.n + 1);
    if (to == from + 1)
        return;
    struct text a = text_random(r, 50), b = text_random(r, 50);
    uint8_t *p = lp_move_pair(&s->lp, at_of(s, from), at_of(s, to), text_bytes(a), text_bytes(b));
    texts_delete(&s->model, from);
    texts_delete(&s->model, from);
    to = to > from ? to - 2 : to;
    texts_insert(&s->model, to, b);
    texts_insert(&s->model, to, a);
    cr_assert_eq(p, at_of(s, to));
}

static void do_number(struct pair *s, struct prng *r)
{
    int64_t v = (int64_t)prng_u64(r) >> prng_below(r, 64);
    char buf[32];
    int n = snprintf(buf, sizeof(buf), "%lld", (long long)v);
    size_t i = prng_below(r, s->model.n + 1);
    if (i < s->model.n && prng_below(r, 2)) {
        lp_replace_i64(&s->lp, at_of(s, i), v);
        texts_delete(&s->model, i);
    } else {
        lp_insert_i64(&s->lp, at_of(s, i), v);
    }
    texts_insert(&s->model, i, text_new(bytes_of(buf, (size_t)n)));
}

static void do_replace(struct pair *s, struct prng *r)
{
    if (s->model.n == 0)
        return;
    size_t i = prng_below(r, s->model.n);
    struct text t = text_random(r, 50);
    uint8_t *p = lp_replace(&s->lp, at_of(s, i), text_bytes(t));
    cr_assert_eq(p, at_of(s, i));
    texts_delete(&s->model, i);
    texts_insert(&s->model, i, t);
}

static void do_delete(struct pair *s, struct prng *r)
{
    size_t i = prng_below(r, s->model.n + 1);
    uint32_t n = prng_below(r, 3) ? 1 : (uint32_t)prng_below(r, 6);
    uint8_t *p = lp_delete(&s->lp, at_of(s, i), n);
    for (; n > 0 && i < s->model.n; n--)
        texts_delete(&s->model, i);
    cr_assert_eq(p, at_of(s, i));
}

static void do_find(struct pair *s, struct prng *r)
{
    struct text t = text_random(r, 50);
    unsigned skip = (unsigned)prng_below(r, 4);
    size_t from = prng_below(r, s->model.n + 1);
    ptrdiff_t i = texts_find(&s->model, text_bytes(t), from, skip + 1);
    const uint8_t *p = lp_find(at_of(s, from), text_bytes(t), skip);
    if (i < 0)
        cr_assert_null(p);
    else
        cr_assert_eq(p, at_of(s, (size_t)i));
    free(t.p);
}

static void do_split(struct pair *s, struct prng *r)
{
    size_t i = prng_below(r, s->model.n + 1);
    uint8_t *tail = lp_split(&s->lp, at_of(s, i));
    cr_assert_eq(lp_count(s->lp), i);
    cr_assert_eq(lp_count(tail), s->model.n - i);
    lp_append_entries(&s->lp, lp_begin(tail), lp_bytes(tail) - LP_EMPTY, lp_count(tail));
    lp_free(tail);
    uint8_t *copy = lp_copy(s->lp);
    lp_free(s->lp);
    s->lp = copy;
}

static void drop_first(struct pair *s, uint32_t n)
{
    lp_delete(&s->lp, lp_begin(s->lp), n);
    for (; n > 0; n--)
        texts_delete(&s->model, 0);
}

Test(listpack, random_changes_do_what_a_plain_list_does)
{
    static void (*const steps[])(struct pair *, struct prng *) = {
        do_insert,  do_insert, do_insert_pair, do_move_pair, do_number,
        do_replace, do_delete, do_find,        do_find,      do_split,
    };
    size_t used = memory();
    for (unsigned seed = 1; seed <= 30; seed++) {
        struct prng r;
        struct pair s = { .lp = lp_new() };
        prng_init(&r, seed);
        for (int i = 0; i < 400; i++) {
            steps[prng_below(&r, sizeof(steps) / sizeof(*steps))](&s, &r);
            if (s.model.n > 120)
                drop_first(&s, 60);
            check(&s);
        }
        lp_free(s.lp);
        texts_done(&s.model);
    }
    cr_assert_eq(memory(), used);
}

/* Text of `n` bytes that begins as all do and ends with the number. */
static struct bytes numbered(char *text, size_t n, unsigned number)
{
    char digits[8];
    size_t d = (size_t)snprintf(digits, sizeof(digits), "%u", number);
    d = d < n ? d : n;
    memset(text, 'x', n);
    memcpy(text + n - d, digits, d);
    return bytes_of(text, n);
}

Test(listpack, elements_of_one_length_are_told_apart_by_any_of_their_bytes)
{
    for (size_t n = 1; n <= 70; n++) {
        char text[80];
        uint8_t *lp = lp_new();
        for (unsigned i = 0; i < 9; i++)
            lp_append_pair(&lp, numbered(text, n, i), BYTES("a value"));
        for (unsigned i = 0; i < 9; i++) {
            struct bytes s = numbered(text, n, i);
            cr_assert_eq(lp_find(lp_begin(lp), s, 1), lp_seek(lp, 2 * (int64_t)i), "%zu bytes", n);
            for (size_t at = 0; at < n; at++) {
                text[at] ^= 1;
                struct bytes other = bytes_of(text, n);
                const uint8_t *p = lp_find(lp_begin(lp), other, 1);
                cr_assert(!p || lp_equals(p, other), "byte %zu of %zu", at, n);
                cr_assert(!p || (at == n - 1 && n > 0), "byte %zu of %zu", at, n);
                text[at] ^= 1;
            }
        }
        cr_assert_null(lp_find(lp_begin(lp), BYTES("a value"), 1));
        lp_free(lp);
    }
}

Test(listpack, finding_goes_over_elements_of_all_sizes)
{
    static const char *const texts[] = {
        "1",
        "-1",
        "300",
        "-5000",
        "100000",
        "9999999",
        "3000000000",
        "9223372036854775807",
        "",
        "short",
        "a string of more than sixty-three bytes, so that its head has two bytes, not one"
    };
    const size_t n = sizeof(texts) / sizeof(*texts);
    uint8_t *lp = lp_new();
    char *large = malloc(5000);
    memset(large, 'y', 5000);
    for (int round = 0; round < 3; round++) {
        for (size_t i = 0; i < n; i++)
            lp_append(&lp, bytes_of_str(texts[i]));
        lp_append(&lp, bytes_of(large, 5000));
    }
    for (size_t i = 0; i < n; i++)
        cr_expect_eq(lp_find(lp_begin(lp), bytes_of_str(texts[i]), 0), lp_seek(lp, (int64_t)i),
                     "%s", texts[i]);
    cr_expect_eq(lp_find(lp_begin(lp), bytes_of(large, 5000), 0), lp_seek(lp, (int64_t)n));
    cr_expect_null(lp_find(lp_begin(lp), bytes_of(large, 4999), 0));
    cr_expect_null(lp_find(lp_begin(lp), BYTES("short0"), 0));
    free(large);
    lp_free(lp);
}

Test(listpack, a_block_takes_no_more_than_its_size_class)
{
    uint8_t *lp = lp_new();
    size_t used = memory() - lp_memory(lp);
    for (int i = 0; i < 300; i++) {
        lp_append(&lp, BYTES("a member"));
        cr_assert_eq(memory() - used, lp_memory(lp));
    }
    cr_assert_geq(lp_memory(lp), lp_bytes(lp));
    while (!lp_is_empty(lp)) {
        lp_delete(&lp, lp_last(lp), 1);
        cr_assert_eq(memory() - used, lp_memory(lp));
    }
    cr_assert_eq(lp_memory(lp), 8);
    lp_free(lp);
}

Test(listpack, limits_of_size_are_known_before_anything_is_added)
{
    uint8_t *lp = lp_new();
    cr_assert(lp_fits(lp, 1000));
    cr_assert_not(lp_fits(lp, LP_MAX));
    cr_assert_not(lp_fits(lp, LP_MAX - LP_EMPTY));
    cr_assert_not(lp_fits(lp, SIZE_MAX));
    cr_assert(lp_fits(lp, LP_MAX - LP_EMPTY - 1));
    lp_free(lp);
}

/* ---- from outside ---- */

static struct bytes unhex(const char *hex, uint8_t *to)
{
    size_t n = strlen(hex) / 2;
    for (size_t i = 0; i < n; i++) {
        unsigned v;
        cr_assert_eq(sscanf(hex + 2 * i, "%2x", &v), 1);
        to[i] = (uint8_t)v;
    }
    return bytes_of(to, n);
}

Test(listpack, damaged_bytes_are_refused)
{
    static const char *const cases[] = {
        "",
        "0700000000",       /* no room for the header */
        "070000000000fe",   /* no end */
        "080000000000ff",   /* total too large */
        "060000000000ff",   /* too small */
        "080000000000ffff", /* goes on behind the end */
        "070000000100ff",   /* one element too few */
        "090000000000"
        "0101ff", /* one too many */
        "090000000100"
        "0102ff", /* wrong back length */
        "0a0000000100"
        "828003ff", /* string cut by the end */
        "080000000100"
        "c0ff", /* integer cut by the end */
        "0c0000000100"
        "f0ffffffffff", /* length 2^32 - 1 */
        "0d0000000100"
        "f0ff000000"
        "00ff", /* length beyond the block */
        "090000000100"
        "f501ff", /* no such head */
        "090000000100"
        "fe01ff",
        "0a0000000200"
        "ff0001ff", /* an end in the middle */
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        uint8_t buf[64];
        struct lp_facts facts = { .count = 77 };
        struct bytes b = unhex(cases[i], buf);
        uint8_t *exact = malloc(b.n ? b.n : 1); /* a sanitizer sees each byte read too far */
        memcpy(exact, buf, b.n);
        cr_expect_not(lp_validate(bytes_of(exact, b.n), &facts), "case %zu", i);
        cr_expect_eq(facts.count, 77, "untouched on failure");
        free(exact);
    }
}

Test(listpack, elements_in_larger_forms_are_brought_to_the_smallest)
{
    /* 5 as an int16, "12" as a string, "ab" with a 12-bit length, 1 as a 13-bit integer */
    uint8_t buf[64];
    struct lp_facts facts;
    struct bytes b = unhex("19000000ffff"
                           "f1050003"
                           "82313203"
                           "e002616204"
                           "c00102"
                           "0101"
                           "ff",
                           buf);
    buf[0] = (uint8_t)b.n;
    cr_assert(lp_validate(b, &facts));
    cr_assert_not(facts.canonical);
    cr_assert_eq(facts.count, 5);
    uint8_t *lp = lp_from_bytes(b, &facts);
    static const char *const texts[] = { "5", "12", "ab", "1", "1" };
    for (int i = 0; i < 5; i++)
        cr_expect(lp_equals(lp_seek(lp, i), bytes_of_str(texts[i])), "%s", texts[i]);
    cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
    cr_assert(facts.canonical);
    lp_free(lp);
}

/* Checks a listpack whose only entry is v in the form with `bytes` bytes after the head; 1 is the 13-bit form. */
static void check_integer_form(int64_t v, unsigned bytes)
{
    uint8_t smallest[LP_OVERHEAD_MAX];
    uint32_t total = LP_EMPTY + bytes + 2;
    uint8_t *lp = calloc(total, 1), *p = lp_begin(lp);
    memcpy(lp, &total, sizeof total);
    lp[4] = 1;
    p[0] = (uint8_t)(bytes == 1 ? 0xC0 | (v >> 8 & 31) : bytes == 8 ? 0xF4 : 0xF1 + bytes - 2);
    memcpy(p + 1, &v, bytes);
    p[bytes + 1] = (uint8_t)(bytes + 1);
    p[bytes + 2] = LP_END;
    struct lp_facts facts;
    int64_t read;
    cr_assert(lp_validate(bytes_of(lp, total), &facts));
    cr_assert(lp_get_i64(p, &read) && read == v);
    cr_assert_eq(facts.canonical, lp_encode_i64(smallest, v) == bytes + 2, "%lld in %u bytes", (long long)v, bytes);
    cr_assert_eq(facts.text_max, num_len_i64(v));
    p[bytes + 1]++;
    cr_assert_not(lp_validate(bytes_of(lp, total), &facts), "wrong back length");
    free(lp);
}

Test(listpack, integers_at_the_limits_of_each_form_are_read_and_checked)
{
    static const unsigned forms[][2] = { { 1, 13 }, { 2, 16 }, { 3, 24 }, { 4, 32 }, { 8, 64 } }; /* bytes, bits */
    for (size_t f = 0; f < sizeof(forms) / sizeof(*forms); f++) {
        for (unsigned bit = 0; bit < forms[f][1]; bit++) {
            int64_t below = (int64_t)(((uint64_t)1 << bit) - 1);
            check_integer_form(below, forms[f][0]);
            check_integer_form(~below, forms[f][0]);
            if (bit + 1 < forms[f][1]) {
                check_integer_form(below + 1, forms[f][0]);
                check_integer_form(~below - 1, forms[f][0]);
            }
        }
    }
}

Test(listpack, facts_are_those_of_the_elements)
{
    struct lp_facts facts;
    uint8_t *lp = lp_new();
    cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
    cr_assert(facts.integers && facts.canonical && facts.count == 0 && facts.text_max == 0);
    lp_append(&lp, BYTES("-1234567"));
    cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
    cr_assert(facts.integers && facts.text_max == 8);
    lp_append(&lp, BYTES("x"));
    cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
    cr_assert(!facts.integers && facts.text_max == 8 && facts.count == 2);
    lp_free(lp);
}

Test(listpack, duplicates_are_found_among_every_nth)
{
    uint8_t *lp = lp_new();
    static const char *const texts[] = { "f1", "v", "f2", "v", "f3", "f1" };
    cr_assert_not(lp_has_duplicates(lp, 1));
    for (int i = 0; i < 6; i++)
        lp_append(&lp, bytes_of_str(texts[i]));
    cr_assert(lp_has_duplicates(lp, 1));
    cr_assert_not(lp_has_duplicates(lp, 2));
    lp_append_pair(&lp, BYTES("f2"), BYTES("x"));
    cr_assert(lp_has_duplicates(lp, 2));
    lp_free(lp);
}

Test(listpack, a_string_is_canonical_unless_it_is_the_text_of_an_integer)
{
    struct prng r;
    prng_init(&r, 5);
    for (int round = 0; round < 30000; round++) {
        size_t n = prng_below(&r, 22), ones = prng_below(&r, 6), bytes = LP_EMPTY + n + 2 + 2 * ones;
        uint8_t *lp = calloc(1, bytes), *text = lp + LP_HEADER + 1;
        memset(text, 1, n + 1 + 2 * ones);
        for (size_t i = 0; i < n; i++)
            text[i] = prng_below(&r, 8) ? (uint8_t)('0' + prng_below(&r, 10)) : (uint8_t)"--./:\xcf"[prng_below(&r, 7)];
        lp[0] = (uint8_t)bytes;
        lp[4] = (uint8_t)(1 + ones);
        text[-1] = (uint8_t)(0x80 | n);
        text[n] = (uint8_t)(n + 1);
        lp[bytes - 1] = LP_END;
        struct lp_facts facts;
        cr_assert(lp_validate(bytes_of(lp, bytes), &facts));
        cr_assert_eq(facts.canonical, !num_parse_i64(bytes_of(text, n), &(int64_t){ 0 }), "%.*s", (int)n, text);
        free(lp);
    }
}

/* Random elements, each repeated up to `run_max` times. */
static uint8_t *listpack_of_runs(struct prng *r, unsigned run_max)
{
    uint8_t *lp = lp_new();
    for (int i = 0; i < 12; i++) {
        struct text t = text_random(r, 4);
        for (uint64_t k = t.n > 200 ? 1 : 1 + prng_below(r, run_max); k > 0; k--)
            lp_append(&lp, text_bytes(t));
        free(t.p);
    }
    return lp;
}

Test(listpack, seeking_and_searching_backward_agree_with_a_plain_walk)
{
    struct prng r;
    prng_init(&r, 1);
    for (unsigned round = 0; round < 200; round++) {
        uint8_t *lp = listpack_of_runs(&r, 1 + round % 25);
        struct text t = text_random(&r, 4);
        int64_t n = lp_count(lp), i = 0;
        const uint8_t *last = NULL;
        if (round % 4 == 0)
            memset(lp + 4, 0xFF, 2); /* The count is unknown. */
        for (const uint8_t *p = lp_begin(lp); !lp_is_end(p); p = lp_skip(p), i++) {
            cr_assert(lp_seek(lp, i) == p && lp_seek(lp, i - n) == p);
            last = lp_equals(p, text_bytes(t)) ? p : last;
            cr_assert(lp_find_before(lp, lp_skip(p), text_bytes(t)) == last);
        }
        cr_assert(!lp_seek(lp, n) && !lp_seek(lp, -n - 1) && !lp_find_before(lp, lp_begin(lp), text_bytes(t)));
        free(t.p);
        lp_free(lp);
    }
}

Test(listpack, every_entry_of_a_run_is_validated)
{
    struct prng r;
    prng_init(&r, 2);
    for (int round = 0; round < 200; round++) {
        uint8_t *lp = listpack_of_runs(&r, 10);
        struct bytes all = bytes_of(lp, lp_bytes(lp));
        struct lp_facts facts;
        size_t text_max = 0;
        for (uint8_t *p = lp_begin(lp), *next; !lp_is_end(p); p = next) {
            struct element e;
            lp_get(p, &e);
            size_t n = e.s.p ? e.s.n : num_len_i64(e.i);
            text_max = n > text_max ? n : text_max;
            next = lp_skip(p);
            next[-1] ^= 1;
            cr_assert_not(lp_validate(all, &facts));
            next[-1] ^= 1;
        }
        cr_assert(lp_validate(all, &facts));
        cr_assert(facts.canonical && facts.count == lp_count(lp) && facts.text_max == text_max);
        lp_free(lp);
    }
}

Test(listpack, duplicates_of_every_size_are_found)
{
    static const char letters[] = "abcdefghijklmnopqrstuvwxyz";
    for (size_t twice = 0; twice < sizeof letters; twice++) {
        uint8_t *lp = lp_new();
        for (size_t n = 0; n < sizeof letters; n++)
            lp_append(&lp, bytes_of(letters, n));
        cr_assert_not(lp_has_duplicates(lp, 1));
        lp_append(&lp, bytes_of(letters, twice));
        cr_assert(lp_has_duplicates(lp, 1));
        lp_free(lp);
    }
}

Test(listpack, one_entry_anywhere_in_a_run_of_small_integers_counts)
{
    enum { N = 40 };
    static const int64_t values[] = { 9, 10, 99, 100, 127, 128, -1 };
    for (size_t k = 0; k < N * sizeof(values) / sizeof(*values); k++) {
        uint8_t *lp = lp_new();
        for (size_t i = 0; i < N; i++)
            lp_append_i64(&lp, i == k % N ? values[k / N] : 1);
        struct lp_facts facts;
        cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
        cr_assert(facts.integers && facts.count == N && facts.text_max == num_len_i64(values[k / N]));
        lp_skip(lp_seek(lp, (int64_t)(k % N)))[-1] ^= 2;
        cr_assert_not(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
        lp_free(lp);
    }
}
