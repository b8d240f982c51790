/* Hash field expiry: each operation matches a simple model, a list of fields, values and times. */
#include "common/memory/alloc.h"
#include "common/table/table.h"
#include "model.h"
#include "server/types/triples.h"

#define NOW ((msec_t)1700000000000)

static const struct types_limits small = { .hash_max_listpack_entries = 8, .hash_max_listpack_value = 64 };
static const struct types_limits roomy = { .hash_max_listpack_entries = 1000, .hash_max_listpack_value = 1 << 30 };
static const struct types_limits none = { .hash_max_listpack_entries = 0, .hash_max_listpack_value = 64 };

struct field {
    struct text name, value;
    msec_t at;
};

enum { FIELDS_MAX = 400 };
struct model {
    struct field fields[FIELDS_MAX];
    size_t n;
    struct value_ref hash;
    msec_t now;
    const struct types_limits *limits;
};

static struct field *model_find(struct model *m, struct bytes name)
{
    for (size_t i = 0; i < m->n; i++) {
        if (bytes_eq(text_bytes(m->fields[i].name), name))
            return &m->fields[i];
    }
    return NULL;
}

static void model_remove(struct model *m, struct field *f)
{
    free(f->name.p);
    free(f->value.p);
    *f = m->fields[--m->n];
}

static bool hidden(const struct model *m, const struct field *f)
{
    return f->at != HASH_NO_TIME && f->at < m->now;
}

static struct text some_name(struct model *m, struct prng *r)
{
    if (m->n && prng_below(r, 3))
        return text_new(text_bytes(m->fields[prng_below(r, m->n)].name));
    return text_random(r, 30);
}

static msec_t some_time(const struct model *m, struct prng *r)
{
    return prng_below(r, 4) ? m->now + (msec_t)prng_below(r, 200) : HASH_NO_TIME;
}

static void do_put(struct model *m, struct prng *r)
{
    struct text name = some_name(m, r), value = text_random(r, 1000);
    struct field *f = model_find(m, text_bytes(name));
    uint64_t how = prng_below(r, 3);
    msec_t at = how == 0 ? HASH_NO_TIME : how == 1 ? HASH_KEEP_TIME : some_time(m, r);
    if (!f && m->n == FIELDS_MAX) {
        free(name.p);
        free(value.p);
        return;
    }
    bool new = how == 0 ? hash_set(&m->hash, text_bytes(name), text_bytes(value), NULL, m->limits)
                        : hash_put(&m->hash, text_bytes(name), text_bytes(value), NULL, at, m->limits);
    cr_assert_eq(new, f == NULL);
    if (f) {
        free(f->value.p);
        free(name.p);
    } else {
        f = &m->fields[m->n++];
        *f = (struct field){ .name = name, .at = HASH_NO_TIME };
    }
    f->value = value;
    f->at = at == HASH_KEEP_TIME ? f->at : at;
}

static void do_set_time(struct model *m, struct prng *r)
{
    struct text name = some_name(m, r);
    struct field *f = model_find(m, text_bytes(name));
    msec_t at = some_time(m, r);
    cr_assert_eq(hash_set_time(&m->hash, text_bytes(name), at), f != NULL);
    if (f)
        f->at = at;
    free(name.p);
}

static void do_delete(struct model *m, struct prng *r)
{
    struct text name = some_name(m, r);
    struct field *f = model_find(m, text_bytes(name));
    cr_assert_eq(hash_delete(&m->hash, text_bytes(name)), f != NULL);
    if (f)
        model_remove(m, f);
    free(name.p);
}

static void on_gone(void *ctx, const struct bytes *names, unsigned n)
{
    struct model *m = ctx;
    for (unsigned i = 0; i < n; i++) {
        struct field *f = model_find(m, names[i]);
        cr_assert(f && hidden(m, f), "%.*s", (int)names[i].n, names[i].p);
        model_remove(m, f);
    }
}

/* Time goes on; what is due goes now, or stays hidden for a while. */
static void do_wait(struct model *m, struct prng *r)
{
    m->now += (msec_t)prng_below(r, 60);
    hash_hidden_before = m->now;
    if (prng_below(r, 2))
        return;
    while (hash_due(m->hash) < m->now)
        (void)hash_expire(&m->hash, m->now, 64, on_gone, m);
    for (size_t i = 0; i < m->n; i++)
        cr_assert_not(hidden(m, &m->fields[i]));
}

static void do_copy(struct model *m, struct prng *r)
{
    (void)r;
    unsigned char a[20] = { 0 }, b[20] = { 0 };
    struct value_ref copy = { hash_value_ops.copy(m->hash.object, m->hash.enc), m->hash.enc };
    hash_value_ops.digest(m->hash.object, m->hash.enc, a);
    hash_value_ops.digest(copy.object, copy.enc, b);
    cr_assert_arr_eq(a, b, 20);
    hash_free(m->hash);
    m->hash = copy;
}

/* Replaces compact triples with what saving and loading them builds. */
static void do_reload(struct model *m, struct prng *r)
{
    if (m->hash.enc != ENC_LISTPACK_TIMES || !hash_any_field_timed(m->hash))
        return;
    struct lp_facts facts;
    struct value_ref loaded;
    uint8_t *lp = triples_to_listpack(m->hash.object);
    cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts) && facts.canonical);
    cr_assert_leq(lp_bytes(m->hash.object), lp_bytes(lp), "the index costs no memory");
    cr_assert(hash_load_triples(lp, &facts, m->limits, &loaded));
    for (uint32_t i = 1; i < m->n; i++) {
        uint64_t before = (uint64_t)triple_time(triples_at(loaded.object, i - 1));
        cr_assert_leq(before, (uint64_t)triple_time(triples_at(loaded.object, i)), "saved in order of expiry");
    }
    lp_free(lp);
    hash_free(m->hash);
    m->hash = loaded;
}

struct seen {
    struct model *m;
    uint64_t n;
};

static void see(void *ctx, const struct element *field, const struct element *value)
{
    struct seen *s = ctx;
    char scratch[ELEMENT_SCRATCH];
    struct field *f = model_find(s->m, element_text(field, scratch));
    cr_assert(f && !hidden(s->m, f));
    cr_assert(element_is(value, text_bytes(f->value)));
    s->n++;
}

static void check_fields(struct model *m)
{
    msec_t due = TABLE_NOT_DUE;
    for (size_t i = 0; i < m->n; i++) {
        struct field *f = &m->fields[i];
        struct element value;
        msec_t at;
        cr_assert_eq(hash_get(m->hash, text_bytes(f->name), &value), !hidden(m, f));
        cr_assert_eq(hash_is_hidden(m->hash, text_bytes(f->name)), hidden(m, f));
        cr_assert_eq(hash_get_time(&m->hash, text_bytes(f->name), &at), !hidden(m, f));
        if (hidden(m, f))
            continue;
        cr_assert_eq(at, f->at);
        cr_assert(element_is(&value, text_bytes(f->value)));
    }
    for (size_t i = 0; i < m->n; i++)
        due = m->fields[i].at != HASH_NO_TIME && m->fields[i].at < due ? m->fields[i].at : due;
    cr_assert_leq(hash_due(m->hash), due);
}

static void check_walks(struct model *m, struct prng *r)
{
    struct hash_walk w;
    struct element field, value;
    struct seen walked = { m, 0 }, scanned = { m, 0 }, picked = { m, 0 };
    hash_walk_begin(&w, m->hash);
    while (hash_walk_next(&w, &field, &value))
        see(&walked, &field, &value);
    uint64_t visible = hash_visible(m->hash), cursor = 0, all = 0;
    cr_assert_eq(walked.n, visible);
    do
        cursor = hash_scan(m->hash, cursor, see, &scanned);
    while (cursor);
    cr_assert_geq(scanned.n, visible);
    hash_pick(m->hash, visible / 2, r, see, &picked);
    cr_assert_eq(picked.n, visible / 2);
    if (m->n) {
        cr_assert_eq(hash_random(m->hash, r, &field, &value), visible > 0);
        if (visible)
            see(&walked, &field, &value);
    }
    hash_walk_begin(&w, m->hash);
    for (msec_t at; hash_walk_next_time(&w, &field, &value, &at); all++) {
        char scratch[ELEMENT_SCRATCH];
        cr_assert_eq(at, model_find(m, element_text(&field, scratch))->at);
    }
    cr_assert_eq(all, m->n);
    cr_assert_eq(hash_count(m->hash), m->n);
}

static void run(const struct types_limits *limits, unsigned seed, int rounds)
{
    static void (*const steps[])(struct model *, struct prng *) = {
        do_put, do_put, do_put, do_put, do_set_time, do_set_time, do_delete, do_wait, do_copy, do_reload,
    };
    struct prng r;
    struct model m = { .hash = hash_new(), .limits = limits, .now = NOW };
    prng_init(&r, seed);
    hash_hidden_before = NOW;
    for (int i = 0; i < rounds; i++) {
        steps[prng_below(&r, sizeof(steps) / sizeof(*steps))](&m, &r);
        check_fields(&m);
        check_walks(&m, &r);
    }
    hash_free(m.hash);
    while (m.n)
        model_remove(&m, m.fields);
}

Test(hash_times, random_changes_do_what_a_plain_list_does)
{
    size_t used = mem_used();
    for (unsigned seed = 1; seed <= 25; seed++) {
        run(&small, seed, 150);
        run(&none, seed, 300);
        run(&roomy, seed, 200);
    }
    cr_assert_eq(mem_used(), used);
}

Test(hash_times, a_hash_without_them_keeps_its_encoding)
{
    struct value_ref h = hash_new();
    hash_put(&h, BYTES("f"), BYTES("v"), NULL, HASH_NO_TIME, &small);
    cr_assert(hash_set_time(&h, BYTES("f"), HASH_NO_TIME));
    cr_assert_eq(h.enc, ENC_LISTPACK);
    cr_assert_not(hash_set_time(&h, BYTES("g"), NOW));
    cr_assert_eq(h.enc, ENC_LISTPACK);
    cr_assert(hash_set_time(&h, BYTES("f"), NOW));
    cr_assert_eq(h.enc, ENC_LISTPACK_TIMES);
    hash_free(h);
}

Test(hash_times, a_time_beyond_the_limit_is_the_limit)
{
    struct value_ref h = hash_new();
    msec_t at;
    for (int large = 0; large < 2; large++) {
        hash_put(&h, BYTES("f"), BYTES("v"), NULL, INT64_MAX, large ? &none : &small);
        cr_assert(hash_get_time(&h, BYTES("f"), &at));
        cr_assert_eq(at, HASH_TIME_MAX);
    }
    hash_free(h);
}

Test(hash_times, memory_is_exact)
{
    size_t used = mem_used();
    struct value_ref h = hash_new();
    for (int i = 0; i < 3000; i++) {
        char name[16];
        struct bytes field = bytes_of(name, (size_t)snprintf(name, sizeof name, "field%d", i));
        hash_put(&h, field, BYTES("value"), NULL, NOW + i, &small);
        if (i % 100 == 0)
            cr_assert_eq(hash_value_ops.memory(h.object, h.enc, 0), mem_used() - used, "%d", i);
    }
    hash_free(h);
}

static struct bytes numbered(char text[static 16], int i)
{
    return bytes_of(text, (size_t)snprintf(text, 16, i % 2 ? "%d" : "field%d", i));
}

static void ignore_gone(void *ctx, const struct bytes *names, unsigned n)
{
}

/* There are more fields than tags, and each value is the name of another field. */
Test(hash_times, fields_with_equal_tags_stay_distinct_while_others_expire)
{
    enum { N = 1000 };
    char name[16], text[16];
    struct value_ref h = hash_new();
    hash_hidden_before = 0;
    for (int i = 0; i < N; i++)
        hash_put(&h, numbered(name, i), numbered(text, i + 1), NULL, i % 3 ? NOW + i % 3 : HASH_NO_TIME, &roomy);
    cr_assert_eq(hash_expire(&h, NOW + 2, 10, ignore_gone, NULL), 10);
    cr_assert_eq(hash_count(h), N - 10);
    while (hash_expire(&h, NOW + 2, HASH_EXPIRE_MAX, ignore_gone, NULL))
        ;
    cr_assert_eq(h.enc, ENC_LISTPACK_TIMES);
    for (int i = 0; i < N + 100; i++) {
        struct element value;
        bool exists = i < N && i % 3 != 1;
        cr_assert_eq(hash_get(h, numbered(name, i), &value), exists, "%d", i);
        cr_assert(!exists || element_is(&value, numbered(text, i + 1)), "%d", i);
    }
    hash_free(h);
}

Test(hash_times, a_hash_too_large_for_the_offsets_becomes_a_table)
{
    enum { HALF = 1 << (TRIPLE_OFFSET_BITS - 1) };
    char *half = calloc(HALF, 1);
    for (int timed_first = 0; timed_first < 2; timed_first++) {
        struct value_ref h = hash_new();
        struct element value;
        hash_put(&h, BYTES("a"), bytes_of(half, HALF), NULL, timed_first ? NOW : HASH_NO_TIME, &roomy);
        cr_assert_eq(h.enc, timed_first ? ENC_LISTPACK_TIMES : ENC_LISTPACK);
        hash_set(&h, BYTES("b"), bytes_of(half, HALF), NULL, &roomy);
        cr_assert(hash_set_time(&h, BYTES("b"), HASH_TIME_MAX));
        cr_assert_eq(h.enc, ENC_HASHTABLE_TIMES);
        cr_assert_eq(hash_count(h), 2);
        cr_assert(hash_get(h, BYTES("b"), &value) && value.s.n == HALF);
        hash_free(h);
    }
    free(half);
}

Test(hash_times, only_valid_triples_are_loaded_whole)
{
    static const struct {
        const char *texts[7];
        bool ok;
    } cases[] = {
        { { "a", "1", "5", "b", "a", "0" }, true },
        { { "a", "1", "5", "a", "2", "5" }, false }, /* repeated field */
        { { "7", "1", "5", "7", "2", "5" }, false },
        { { "a", "1", "5", "b" }, false },
        { { "a", "1", "soon" }, false },
        { { "a", "1", "-1" }, false },
        { { "a", "1", "140737488355327" }, true },
        { { "a", "1", "140737488355328" }, false }, /* after HASH_TIME_MAX */
        { { "a", "1", "0" }, false },               /* no expiry at all */
    };
    size_t used = mem_used();
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct lp_facts facts;
        struct value_ref h = { NULL, ENC_LISTPACK };
        uint8_t *lp = lp_new();
        for (const char *const *text = cases[i].texts; *text; text++)
            lp_append(&lp, bytes_of_str(*text));
        cr_assert(lp_validate(bytes_of(lp, lp_bytes(lp)), &facts));
        cr_expect_eq(hash_load_triples(lp, &facts, &small, &h), cases[i].ok, "case %zu", i);
        hash_free(h);
        lp_free(lp);
    }
    cr_assert_eq(mem_used(), used);
}
