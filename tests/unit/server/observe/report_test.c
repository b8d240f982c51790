/* Reports on a synthetic history: the choice of series, the layout, and escaping of unusual text. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "server/observe/report.h"
#include "server/observe/escape.h"

static const uint32_t three = 1766113200; /* 2025-12-19T03:00:00 UTC */

struct night {
    struct history_image *image;
    struct events events;
};

static struct night new_night(void)
{
    setenv("TZ", "UTC", 1);
    tzset();
    struct night n = { .image = mem_zalloc(sizeof(*n.image)) };
    image_init(n.image, 0);
    n.events.ring = n.image->event;
    return n;
}

static void add_event(struct night *n, uint32_t at_s, enum event_kind kind, const char *text)
{
    struct event *e = &n->events.ring[n->events.next++ % EVENTS_KEPT];
    *e = (struct event){ .at_ms = at_s * 1000ull + 500, .kind = (uint16_t)kind, .times = 1 };
    snprintf(e->text, sizeof(e->text), "%s", text);
}

/* Steady load with a little noise. */
static void usual(float v[SERIES_N], uint32_t at_s)
{
    memset(v, 0, SERIES_N * sizeof(*v));
    v[SERIES_COMMANDS] = 41000 + (float)(at_s * 7 % 800);
    v[SERIES_TURN_MAX] = 0.001f + (float)(at_s % 5) * 1e-4f;
    v[SERIES_MEMORY_RSS] = 9.8f * (1 << 30);
    v[SERIES_MEMORY_LIMIT_SHARE] = 0.61f;
    v[SERIES_CLIENTS] = 200 + (float)(at_s % 3);
    v[SERIES_REPLICAS] = 1;
}

/* An hour of the usual load, then a snapshot whose copies fill the memory from 03:10:38 until the server is killed. */
static struct night snapshot_that_kills(void)
{
    struct night n = new_night();
    float v[SERIES_N];
    for (uint32_t s = three - 3600; s < three + 1200; s++) {
        uint32_t in = s - three;
        if (s == three + 847)
            n.image->head.run++;
        if (in == 847 || in == 848)
            continue;
        usual(v, s);
        if (s >= three + 638 && s < three + 847) {
            v[SERIES_SAVE_PROGRESS] = 0.5f;
            v[SERIES_COW_BYTES] = (float)(in - 638) * 3e7f;
            v[SERIES_MEMORY_LIMIT_SHARE] = 0.61f + (float)(in - 638) * 0.0018f;
            v[SERIES_MEMORY_RSS] += (float)(in - 638) * 3e7f;
            v[SERIES_TURN_MAX] = in == 722 ? 2.1f : 0.2f;
            v[SERIES_COMMANDS] = in == 640 ? 310 : 9000;
        }
        image_add(n.image, s, v);
    }
    add_event(&n, three - 100, EVENT_CONFIG, "not in the range");
    add_event(&n, three + 638, EVENT_SAVE, "BGSAVE begins (900 s, 1 change)");
    add_event(&n, three + 849, EVENT_START, "the previous process was killed");
    return n;
}

static const char *text_of(struct night *n, int64_t from_s, int64_t to_s)
{
    static struct buf b = BUF_INIT(BUF_UNLIMITED);
    struct report r;
    buf_clear(&b);
    report_make(&r, n->image, from_s, to_s);
    report_text(&b, &r, &(struct report_source){ n->image, &n->events, "10.0.0.3:6379, master" });
    return buf_cstr(&b);
}

Test(report, a_night_is_told)
{
    struct night n = snapshot_that_kills();
    cr_expect_str_eq(text_of(&n, three, three + 1199),
                     "10.0.0.3:6379, master, 2025-12-19 03:00:00 to 03:19:59, down for 2 s\n"
                     "                                      before -> worst         at\n"
                     "cow_bytes   ▁▁▁▁▁▁▁▁▁▁▁▁▁▄▆█ ▁▁▁▁▁▁▁  0 B -> 5.81 GB          03:14:06\n"
                     "turn_max    ▁▁▁▁▁▁▁▁▁▁▁▁▁▁█▁ ▁▁▁▁▁▁▁  1.4 ms -> 2.1 s         03:12:02\n"
                     "commands    ████████████▇▂▂▂ ███████  41,350 -> 310/s         03:10:40\n"
                     "memory_rss  ▆▆▆▆▆▆▆▆▆▆▆▆▆▇██ ▆▆▆▆▆▆▆  9.8 -> 15.6 GB          03:14:06\n"
                     "03:10:38  save            BGSAVE begins (900 s, 1 change)\n"
                     "03:14:09  start           the previous process was killed\n"
                     "likely: a snapshot exhausted the memory (DOCTOR limit-tight)\n"
                     "do: lower maxmemory\n");
    mem_free(n.image);
}

Test(report, the_server_is_not_away_while_its_clock_is_set)
{
    struct night n = new_night();
    float v[SERIES_N];
    for (uint32_t s = 0; s < 60; s++) {
        usual(v, three + s);
        image_add(n.image, three + s + (s < 30 ? 0 : 600), v);
    }
    const char *text = text_of(&n, three, three + 659);
    cr_expect(strstr(text, ", down for 600 s\n"), "%s", text);
    add_event(&n, three + 630, EVENT_CLOCK, "set forward by 600 s");
    text = text_of(&n, three, three + 659);
    cr_expect(strstr(text, ", no samples for 600 s\n"), "%s", text);
    mem_free(n.image);
}

Test(report, a_usual_hour_has_nothing_to_tell)
{
    struct night n = snapshot_that_kills();
    cr_expect_str_eq(text_of(&n, three, three + 600), "10.0.0.3:6379, master, 2025-12-19 03:00:00 to 03:10:00\n"
                                                      "No series left its usual range.\n");
    cr_expect_str_eq(text_of(&n, 1000000, 1000600), "10.0.0.3:6379, master, 1970-01-12 13:46:40 to 13:56:40\n"
                                                    "There are no samples for this period.\n");
    mem_free(n.image);
}

Test(report, a_lag_that_grows_throughout_the_range_comes_first)
{
    struct night n = new_night();
    float v[SERIES_N];
    for (uint32_t s = 0; s < 240; s++) {
        usual(v, three + s);
        v[SERIES_REPLICA_LAG_MAX] = (float)s;
        v[SERIES_TURN_MAX] = s == 100 ? 0.1f : 0.001f;
        image_add(n.image, three + s, v);
    }
    struct report r;
    report_make(&r, n.image, three, three + 239);
    cr_assert_eq(r.lines, 2);
    cr_expect_eq(r.line[0].series, SERIES_REPLICA_LAG_MAX);
    mem_free(n.image);
}

Test(report, a_new_server_that_fills_has_not_fallen)
{
    struct night n = new_night();
    float v[SERIES_N];
    for (uint32_t s = 0; s < 600; s++) {
        usual(v, three + s);
        v[SERIES_KEYS] = s < 100 ? (float)s * 300 : 30000;
        v[SERIES_COMMANDS] = s < 5 ? 0 : s == 400 ? 100 : 41000;
        v[SERIES_CLIENTS] = s < 5 ? 0 : s == 300 ? 1500 : 200;
        image_add(n.image, three + s, v);
    }
    const char *text = text_of(&n, three - 1, three + 599);
    cr_expect(!strstr(text, "keys "), "%s", text);
    cr_expect(strstr(text, "-> 100/s") && strstr(text, "200 -> 1,500"), "%s", text);
    mem_free(n.image);
}

Test(report, without_a_time_before_it_says_so)
{
    struct night n = new_night();
    float v[SERIES_N];
    for (uint32_t s = 0; s < 600; s++) {
        usual(v, three + s);
        v[SERIES_TURN_MAX] = s >= 300 && s < 310 ? 2 : 0.001f;
        image_add(n.image, three + s, v);
    }
    const char *itself = "\nThere are too few earlier samples, so the baseline is the median of this period.\n";
    const char *text = text_of(&n, three - 3000, three + 599);
    cr_expect(strstr(text, itself) && strstr(text, " median -> worst ") && strstr(text, "1 ms -> 2 s"), "%s", text);
    text = text_of(&n, three + 5, three + 200); /* a server's first seconds are not its usual ones */
    cr_expect(strstr(text, itself) && strstr(text, "\nNo series changed significantly.\n"), "%s", text);
    text = text_of(&n, three + 299, three + 309); /* all of it is the incident, but there is a time before */
    cr_expect(!strstr(text, itself) && strstr(text, " before -> worst ") && strstr(text, "1 ms -> 2 s"), "%s", text);
    mem_free(n.image);
}

Test(report, the_first_second_of_a_server_is_no_fall)
{
    struct night n = new_night();
    float v[SERIES_N];
    for (uint32_t s = 0; s < 60; s++) {
        usual(v, three + s);
        v[SERIES_COMMANDS] = s == 0 ? 0 : s == 40 ? 160 : 200;
        image_add(n.image, three + s, v);
    }
    const char *text = text_of(&n, three - 1, three + 59);
    cr_expect(!strstr(text, "commands "), "%s", text);
    mem_free(n.image);
}

Test(report, after_hours_without_the_server_it_compares_with_the_run_before)
{
    struct night n = snapshot_that_kills();
    float v[SERIES_N];
    n.image->head.run++;
    for (uint32_t s = three + 4 * 3600; s < three + 4 * 3600 + 60; s++) {
        usual(v, s);
        v[SERIES_CLIENTS] = 5000;
        image_add(n.image, s, v);
    }
    const char *text = text_of(&n, three + 4 * 3600 - 10, three + 4 * 3600 + 59);
    cr_expect(
        strstr(text, ", down for 9 s\nThe baseline is the last recorded hour, which ended at 2025-12-19 03:19:59.\n"),
        "%s", text);
    cr_expect(strstr(text, " before -> worst ") && strstr(text, "201 -> 5,000"), "%s", text);
    mem_free(n.image);
}

Test(report, years_without_the_server_take_no_time)
{
    struct night n = snapshot_that_kills();
    float v[SERIES_N] = { 0 };
    n.image->head.run++;
    image_add(n.image, UINT32_MAX - 1, v);
    cr_expect(strstr(text_of(&n, three, UINT32_MAX), " h\n"));
    mem_free(n.image);
}

Test(report, programs_get_it_as_json)
{
    struct night n = snapshot_that_kills();
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    struct report r;
    add_event(&n, three + 900, EVENT_FLUSH, "by \"a\\b\" \x1b\xff");
    report_make(&r, n.image, three + 600, three + 1000);
    r.lines = 1;
    report_json(&b, &r, &(struct report_source){ n.image, &n.events, "here" });
    const char *text = buf_cstr(&b), *points = strstr(text, "\"points\":["), *events = strstr(text, "],\"events\"");
    cr_assert(points && events, "%s", text);
    cr_expect(strstr(text, "{\"server\":\"here\",\"from\":1766113800,\"to\":1766114200,\"away\":2,"
                           "\"before_to\":1766113800,\"series\":[{\"name\":"));
    cr_expect(strstr(points, ",null,"), "the points without the server");
    cr_expect(strstr(events, "{\"ms\":1766114100500,\"kind\":\"flush\",\"times\":1,"
                             "\"text\":\"by \\\"a\\\\b\\\" \\\\x1b\\\\xff\"}],\"likely\":\"likely: "));
    buf_done(&b);
    mem_free(n.image);
}

/* ---- texts that clients chose ---- */

static const char *plain(const char *text, size_t columns)
{
    static struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_clear(&b);
    size_t used = escape_append(&b, text, columns);
    cr_expect_leq(used, columns);
    return buf_cstr(&b);
}

Test(report, texts_stay_in_their_place)
{
    const struct {
        const char *text, *shown;
    } cases[] = {
        { "", "" },
        { "plain text", "plain text" },
        { "exactly twenty chars", "exactly twenty chars" },
        { "one more than twenty!", "one more than twe..." },
        { "a\tb\x1b[2Jc", "a\\x09b\\x1b[2Jc" },
        { "caf\xc3\xa9 \xe6\x97\xa5\xe6\x9c\xac", "caf\xc3\xa9 \xe6\x97\xa5\xe6\x9c\xac" },
        { "\xe2\x80\xae"
          "drow",
          "\\xe2\\x80\\xaedrow" },
        { "\xff\xc3", "\\xff\\xc3" },
        { "\xc0\xaf", "\\xc0\\xaf" },
        { "\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5"
          "\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5",
          "\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5\xe6\x97\xa5..." },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        cr_expect_str_eq(plain(cases[i].text, 20), cases[i].shown);
}

/* Columns of a line of ASCII and blocks. */
static size_t columns(const char *line)
{
    size_t n = 0;
    for (; *line && *line != '\n'; line++)
        n += (*line & 0xc0) != 0x80;
    return n;
}

Test(report, no_event_is_wider_than_a_terminal)
{
    srand(20251219);
    struct night n = snapshot_that_kills();
    for (int i = 0; i < 300; i++) {
        char text[112] = "";
        for (int k = 0; k < rand() % 112; k++)
            text[k] = (char)(1 + rand() % 255);
        add_event(&n, three + 850 + (uint32_t)i, (enum event_kind)(rand() % (EVENT_KINDS + 1)), text);
        n.events.ring[(n.events.next - 1) % EVENTS_KEPT].times = (uint32_t)rand();
    }
    const char *text = text_of(&n, three - 86400, three + 1199);
    for (const char *line = text; *line; line = strchr(line, '\n') + 1) {
        cr_assert_leq(columns(line), 100, "%s", line);
        for (const char *p = line; *p != '\n'; p++)
            cr_assert((unsigned char)*p >= ' ' && *p != 0x7f, "%s", line);
    }
    cr_expect(strstr(text, " more events of the same kinds are not shown\n"));
    mem_free(n.image);
}
