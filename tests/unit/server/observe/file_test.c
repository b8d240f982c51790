/* Reading history files that are valid, from other versions, or damaged. */
#include "server/observe/file.h"

#include <criterion/criterion.h>
#include <errno.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/prng.h"

enum { START_S = 1000020, DAY_S = 86400, HOUR_S = 3600 };

static struct history_image *image, *back;

static void setup(void)
{
    image = mem_zalloc(sizeof(*image));
    back = mem_zalloc(sizeof(*back));
    image_init(image, (msec_t)START_S * 1000);
    image->head.run = 7;
}

static void teardown(void)
{
    mem_free(image);
    mem_free(back);
}

TestSuite(file, .init = setup, .fini = teardown);

static void add(uint32_t at_s, float commands)
{
    float v[SERIES_N] = { [SERIES_COMMANDS] = commands, [SERIES_KEYS] = (float)at_s };
    (void)image_add(image, at_s, v);
}

static void add_event(uint64_t at_ms, enum event_kind kind, const char *text)
{
    struct event *e = &image->event[image->head.next_event++ % EVENTS_KEPT];
    *e = (struct event){ .at_ms = at_ms, .kind = (uint16_t)kind, .run = image->head.run, .times = 1 };
    strncpy(e->text, text, sizeof(e->text) - 1);
}

static struct bytes whole(void)
{
    image->head.check = image_head_check(image->head_bytes);
    return bytes_of((const char *)image, sizeof(*image));
}

static struct bytes behind_head(const struct history_image *of)
{
    return bytes_of((const char *)of + HISTORY_HEAD_BYTES, sizeof(*of) - HISTORY_HEAD_BYTES);
}

static void expect_the_same(void)
{
    cr_assert_eq(back->head.next_second, image->head.next_second);
    cr_assert_eq(back->head.next_minute, image->head.next_minute);
    cr_assert_eq(back->head.run, 7);
    cr_assert(bytes_eq(behind_head(back), behind_head(image)));
}

Test(file, has_a_day_of_minutes_and_an_hour_of_seconds)
{
    for (uint32_t s = 0; s < DAY_S + HOUR_S; s++)
        add(START_S + s, (float)(s % 60));
    for (int i = 0; i < EVENTS_KEPT + 10; i++)
        add_event((uint64_t)START_S * 1000 + (uint64_t)i, EVENT_SAVE, "BGSAVE begins");
    cr_assert_eq(history_file_parse(whole(), back), HISTORY_FILE_FINE);
    expect_the_same();
    const struct history_minute *m = image_minute(back, back->head.next_minute - HISTORY_MINUTES);
    cr_assert(m);
    cr_assert_float_eq(m->max[SERIES_COMMANDS], 59, 1e-3f);
    cr_assert_eq(m->at_s / 60, (START_S + DAY_S + HOUR_S - 1) / 60 - HISTORY_MINUTES);
}

Test(file, the_clock_may_have_been_set_back_and_forward)
{
    static const uint32_t begins[] = { START_S, START_S - 5000, START_S + 90000 };
    for (size_t i = 0; i < 3; i++)
        for (uint32_t s = 0; s < 100; s++)
            add(begins[i] + s, 1);
    cr_assert_eq(history_file_parse(whole(), back), HISTORY_FILE_FINE);
    expect_the_same();
    cr_assert_eq(image_second(back, 100)->at_s, START_S - 5000);
}

Test(file, a_kill_between_the_rows_and_the_head_loses_none)
{
    for (uint32_t s = 0; s < 5000; s++)
        add(START_S + s, 1);
    add_event((uint64_t)START_S * 1000, EVENT_SAVE, "one");
    add_event((uint64_t)START_S * 1000 + 1, EVENT_SAVE, "two");
    image->head.next_second -= 3;
    image->head.next_event -= 1;
    (void)history_file_parse(whole(), back);
    cr_assert_eq(back->head.next_second, 5000);
    cr_assert_eq(back->head.next_event, 2);
}

/* As a later version may have them: another order, a new name, and one that is gone. */
Test(file, columns_are_found_by_their_names)
{
    for (uint32_t s = 0; s < 130; s++)
        add(START_S + s, (float)s);
    struct history_column *c = image->head.column, commands = c[SERIES_COMMANDS];
    c[SERIES_COMMANDS] = c[SERIES_KEYS];
    c[SERIES_KEYS] = commands;
    strcpy(c[SERIES_HITS].name, "unheard_of");
    cr_assert_eq(history_file_parse(whole(), back), HISTORY_FILE_OTHER);
    cr_assert_float_eq(image_second(back, 5)->v[SERIES_KEYS], 5, 1e-3f);
    cr_assert_float_eq(image_second(back, 5)->v[SERIES_COMMANDS], START_S + 5, 1);
    cr_assert_float_eq(image_minute(back, 0)->max[SERIES_COMMANDS], (float)image_minute(image, 0)->at_s, 1);
    cr_assert_str_eq(back->head.column[SERIES_HITS].name, "hits");
}

Test(file, bad_ones_are_told_apart)
{
    add(START_S, 1);
    struct bytes good = whole();
    struct {
        const char *what;
        size_t at, n;
        enum history_file_kind kind;
    } cases[] = {
        { "an empty file", 0, 0, HISTORY_FILE_FOREIGN },
        { "half a head", 0, 2000, HISTORY_FILE_DAMAGED },
        { "no rows", 0, HISTORY_HEAD_BYTES, HISTORY_FILE_OTHER },
        { "half of the rows", 0, good.n / 2, HISTORY_FILE_OTHER },
        { "another name in front", 3, good.n, HISTORY_FILE_FOREIGN },
        { "a later version", offsetof(struct history_head, version), good.n, HISTORY_FILE_LATER },
        { "a wrong count", offsetof(struct history_head, next_second), good.n, HISTORY_FILE_DAMAGED },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        ((char *)image)[cases[i].at] ^= cases[i].at ? 4 : 0;
        enum history_file_kind kind = history_file_parse(bytes_of(good.p, cases[i].n), back);
        cr_expect_eq(kind, cases[i].kind, "%s: %d", cases[i].what, kind);
        ((char *)image)[cases[i].at] ^= cases[i].at ? 4 : 0;
    }
}

Test(file, damage_is_left_out_and_texts_are_harmless)
{
    struct prng rng;
    prng_init(&rng, 1); /* always the same: of 65536 damaged rows one passes */
    for (uint32_t s = 0; s < 4000; s++)
        add(START_S + s, 1);
    for (int i = 0; i < 100; i++)
        add_event((uint64_t)START_S * 1000, (enum event_kind)(i % 40), "\033[2Jtext");
    struct bytes file = whole();
    for (int i = 0; i < 20000; i++)
        ((char *)image)[HISTORY_HEAD_BYTES + prng_u64(&rng) % (file.n - HISTORY_HEAD_BYTES)] ^= (char)(i | 1);
    (void)history_file_parse(file, back);
    for (uint64_t n = 0; n < back->head.next_second; n++)
        if (image_second(back, n))
            cr_assert_float_eq(image_second(back, n)->v[SERIES_COMMANDS], 1, 1e-6f);
    for (uint64_t n = 0; n < back->head.next_event; n++) {
        const struct event *e = &back->event[n % EVENTS_KEPT];
        cr_assert_lt(e->kind, EVENT_KINDS);
        cr_assert_lt(strlen(e->text), sizeof(e->text));
        for (const char *p = e->text; *p; p++)
            cr_assert((unsigned char)*p >= 0x20 && *p != 0x7f);
    }
}

Test(file, what_is_wrong_is_said)
{
    const char *why = NULL;
    cr_assert_eq(history_file_read("/no/such/file", back, &why), -ENOENT);
    cr_assert_str_eq(why, "No such file or directory");
    cr_assert_eq(history_file_read(SOURCE_ROOT "/redis.conf.sample", back, &why), -EINVAL);
    cr_assert_str_eq(why, "not an Ouro history file");
}
