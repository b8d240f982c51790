#include <criterion/criterion.h>

#include "common/option.h"

struct order {
    int64_t size;
    double weight;
    struct bytes name, target;
    struct option_texts tags;
    struct option_span size_words, rest_words;
};

enum { SIZE = 1, ROUGH = 2, UP = 4, ONCE = 8, ADMIN = 16, RAW = 32 };

static bool reject_long_name(struct option_reader *r)
{
    return r->argv[r->values_at].n < 5 || option_fail(r, "long");
}

#define SIZE_VALUE { OPTION_INTEGER(struct order, size, "no size", OPTION_AT_LEAST(1, "small")) }

static const struct option_row rows[] = {
    { "SIZE ~", SIZE | ROUGH, SIZE_VALUE, OPTION_SPAN(struct order, size_words) },
    { "SIZE", SIZE, SIZE_VALUE, .rejected = { SIZE, "twice" } },
    { "WEIGHT", 0, { OPTION_NUMBER(struct order, weight, "no weight") } },
    { "NAME", 0, { OPTION_TEXT(struct order, name) }, .check = reject_long_name },
    { "TAG", 0, { OPTION_TEXTS(struct order, tags) } },
    { "UP", UP },
    { "DOWN", 0, .clears = UP },
    { "ONCE", ONCE, .unless = ONCE },
    { "RAW", RAW, .needs = ADMIN },
    { "INTO", 0, { OPTION_KEY(struct order, target) }, .writes = true },
    { "REST", 0, { OPTION_REST }, OPTION_SPAN(struct order, rest_words) },
    { NULL },
};
static const struct option_syntax strict = { rows, "unknown" }, leading = { rows };

static struct bytes words[16], tags[16];
static struct order order;

/* Splits the text at commas. */
static struct option_reader reader_of(const char *text, uint32_t facts)
{
    int n = 0;
    for (const char *end; *text; text = *end ? end + 1 : end) {
        end = strchrnul(text, ',');
        words[n++] = bytes_of(text, (size_t)(end - text));
    }
    order = (struct order){ .tags.items = tags };
    return (struct option_reader){ .argv = words, .argc = n, .seen = facts, .target = &order };
}

Test(option, values_reach_their_fields)
{
    struct option_reader r = reader_of("tag,a,Size,~,7,WEIGHT,1.5,name,up,tag,b,into,k,rest,up,x", 0);
    cr_assert(option_read(&r, &strict));
    cr_expect(r.seen == (SIZE | ROUGH) && r.at == r.argc);
    cr_expect(order.size == 7 && order.weight == 1.5);
    cr_expect(bytes_eq(order.name, BYTES("up")) && bytes_eq(order.target, BYTES("k")));
    cr_expect(order.tags.n == 2 && bytes_eq(tags[1], BYTES("b")));
    cr_expect(order.size_words.at == 2 && order.size_words.n == 3);
    cr_expect(order.rest_words.at == 13 && order.rest_words.n == 3);
}

Test(option, the_first_error_is_reported)
{
    static const char *const cases[][2] = {
        { "size,x,bad", "no size" },  { "bad,size,x", "unknown" }, { "size,0", "small" },
        { "size,~", "no size" },      { "size,1,size,x", "twice" }, { "size", "unknown" },
        { "size ~,1", "unknown" },    { "siz,1", "unknown" },      { "sizes,1", "unknown" },
        { "size,^,1", "no size" },    { ",up", "unknown" },        { "weight,x", "no weight" },
        { "name,longer", "long" },    { "once,once", "unknown" },  { "raw", "unknown" },
        { "rest", "unknown" },
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct option_reader r = reader_of(cases[i][0], 0);
        cr_assert_not(option_read(&r, &strict), "%s", cases[i][0]);
        cr_expect_str_eq(r.error, cases[i][1], "%s: %s", cases[i][0], r.error);
    }
}

Test(option, facts_enable_rows_and_later_options_override_earlier_ones)
{
    struct option_reader r = reader_of("up,raw,down", ADMIN);
    cr_assert(option_read(&r, &strict));
    cr_expect_eq(r.seen, ADMIN | RAW);
}

Test(option, leading_options_end_at_the_first_other_word)
{
    struct option_reader r = reader_of("up,other,once", 0);
    cr_expect(option_read(&r, &leading) && r.at == 1 && r.seen == UP);
    r = reader_of("up,other,once", 0);
    cr_expect(!option_read(&r, &strict) && r.error_word == 1);
    r = reader_of("5,up", 0);
    cr_expect(option_read(&r, &leading) && r.at == 0);
}

Test(option, conflicts_are_checked_in_order)
{
    static const struct option_conflict conflicts[] = { { UP | ONCE, 0, "both" }, { UP, SIZE | RAW, "alone" }, { 0 } };
    struct option_reader r = { .seen = UP | ONCE };
    cr_expect(!option_check(&r, conflicts) && strcmp(r.error, "both") == 0);
    r.seen = UP;
    cr_expect(!option_check(&r, conflicts) && strcmp(r.error, "alone") == 0);
    r.seen = UP | RAW;
    cr_expect(option_check(&r, conflicts));
}

Test(option, a_scan_finds_the_last_key_even_in_an_invalid_request)
{
    static const struct {
        const char *text;
        int key_at;
        bool writes;
    } cases[] = {
        { "size,x,name,longer", 0, false }, { "name,into,up", 0, false }, { "into,a,bad,into,into", 4, true },
        { "into", 0, true },                { "up,bad", 0, true },
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct option_reader r = reader_of(cases[i].text, 0);
        struct option_access access = option_scan(&strict, r.argv, r.argc, 0);
        cr_expect(access.key_at == cases[i].key_at && access.writes == cases[i].writes, "%s", cases[i].text);
    }
}
