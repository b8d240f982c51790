/* ouro-server --history on synthetic files. */
#include <criterion/criterion.h>
#include <criterion/redirect.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "server/observe/image.h"
#include "server/observe/print.h"

static const uint32_t three = 1766113200; /* 2025-12-19T03:00:00 UTC */
static char folder[] = "/tmp/ouro-print-XXXXXX", file[64];

static void write_history(const char *path)
{
    struct history_image *image = mem_zalloc(sizeof(*image));
    image_init(image, 0);
    for (uint32_t s = three - 3600; s < three + 100; s++) {
        float v[SERIES_N] = { [SERIES_ERRORS] = s == three + 50 ? 700 : 0 };
        (void)image_add(image, s, v);
    }
    image->event[image->head.next_event++] =
        (struct event){ .at_ms = (three + 49) * 1000ull, .kind = EVENT_CONFIG, .times = 1, .text = "hz: '10' -> '1'" };
    image->head.check = image_head_check(image->head_bytes);
    FILE *f = fopen(path, "w");
    cr_assert(f && fwrite(image, sizeof(*image), 1, f) == 1 && fclose(f) == 0);
    mem_free(image);
}

static void setup(void)
{
    setenv("TZ", "UTC", 1);
    tzset();
    cr_assert(mkdtemp(folder));
    snprintf(file, sizeof(file), "%s/history-1.ouro", folder);
    write_history(file);
    cr_redirect_stdout();
    cr_redirect_stderr();
}

static void teardown(void)
{
    char other[80];
    snprintf(other, sizeof(other), "%s/history-2.ouro", folder);
    (void)unlink(other);
    (void)unlink(file);
    (void)rmdir(folder);
}

TestSuite(print, .init = setup, .fini = teardown);

static int print(const char *a, const char *b, const char *c, const char *d)
{
    const char *const argv[] = { a, b, c, d };
    int n = 0;
    while (n < 4 && argv[n])
        n++;
    return history_print(n, argv);
}

Test(print, the_report_of_the_file_in_a_folder)
{
    cr_expect_eq(print(folder, "03:00", "03:01", NULL), 0);
    static const char expected[] = "history-1.ouro, 2025-12-19 03:00:00 to 03:01:00\n"
                                   "                                  before -> worst         at\n"
                                   "errors  ▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁█▁▁▁      0 -> 700/s              03:00:50\n"
                                   "03:00:49  config          hz: '10' -> '1'\n";
    (void)fflush(stdout);
    cr_assert_stdout_eq_str(expected);
}

Test(print, times_count_from_the_end_of_the_history)
{
    cr_expect_eq(print(file, "-60s", "--json", NULL), 0);
    char expected[256];
    snprintf(expected, sizeof(expected), "{\"server\":\"history-1.ouro\",\"from\":%u,\"to\":%u,", three + 39,
             three + 99);
    (void)fflush(stdout);
    FILE *out = cr_get_redirected_stdout();
    char text[256] = "";
    cr_assert(fgets(text, (int)strlen(expected) + 1, out));
    cr_assert_str_eq(text, expected);
}

Test(print, what_is_wrong_is_told)
{
    cr_expect_eq(print(NULL, NULL, NULL, NULL), 1);
    cr_expect_eq(print(file, "1", "2", "3"), 1);
    cr_expect_eq(print(file, "yesterday", NULL, NULL), 1);
    cr_expect_eq(print(file, "-1m", "-2m", NULL), 1);
    cr_expect_eq(print("/nowhere", NULL, NULL, NULL), 1);
    cr_expect_eq(print("/dev/null", NULL, NULL, NULL), 1);
    char other[80];
    snprintf(other, sizeof(other), "%s/history-2.ouro", folder);
    write_history(other);
    cr_expect_eq(print(folder, NULL, NULL, NULL), 1);
    cr_expect_eq(print(other, NULL, NULL, NULL), 0);
}
