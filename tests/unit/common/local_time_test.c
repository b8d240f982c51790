/* Parsing the times that HISTORY accepts. */
#include <criterion/criterion.h>
#include <dlfcn.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "common/thread.h"
#include "common/local_time.h"

enum { DAY = 86400 };
static const int64_t midnight = 1766102400; /* 2025-12-19T00:00:00 UTC */

static void set_zone(const char *zone)
{
    setenv("TZ", zone, 1);
    tzset();
}

static int64_t parsed(const char *text, int64_t now_s, int64_t after_s)
{
    int64_t at = -1;
    cr_assert(local_time_parse(bytes_of_str(text), now_s, after_s, &at), "%s", text);
    return at;
}

Test(when, each_form_is_understood)
{
    set_zone("UTC");
    const struct {
        const char *text;
        int64_t at_s;
    } cases[] = {
        { "now", midnight + 5000 },
        { "0", 0 },
        { "1766110200", 1766110200 },
        { "1766110200123", 1766110200 },
        { "-90s", midnight + 4910 },
        { "-10m", midnight + 4400 },
        { "-3h", midnight + 5000 - 10800 },
        { "-2d", midnight + 5000 - 2 * DAY },
        { "01:10", midnight + 4200 },
        { "01:10:40", midnight + 4240 },
        { "03:10", midnight + 11400 - DAY },
        { "2025-12-19", midnight },
        { "2025-12-18T03:10", midnight + 11400 - DAY },
        { "2025-12-18 03:10:40", midnight + 11440 - DAY },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        cr_expect_eq(parsed(cases[i].text, midnight + 5000, INT64_MIN), cases[i].at_s, "%s", cases[i].text);
}

Test(when, what_is_no_time_is_refused)
{
    const char *const texts[] = {
        "",
        "x",
        "-",
        "-10",
        "-m",
        "-0x1m",
        "10m",
        "-10w",
        "24:00",
        "3:10",
        "03:60",
        "03:1",
        "03:10:",
        "03:10:60",
        "03:10:4",
        "+03:10",
        "-1",
        "1e9",
        "03-10",
        " 3:10",
        "2025-13-01",
        "2025-00-01",
        "2025-12-32",
        "2025-02-29",
        "2025-04-31",
        "2025-12-19T",
        "2025-1",
        "-10 m",
        "--10m",
        "0x10",
        "2025-12-19T25:00",
        "2025-12-19X03:10",
        "999999999999999",
        "-99999999999d",
    };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        int64_t at;
        cr_expect_not(local_time_parse(bytes_of_str(texts[i]), midnight, INT64_MIN, &at), "%s", texts[i]);
    }
}

Test(when, an_end_lies_behind_its_beginning)
{
    set_zone("UTC");
    int64_t now = midnight + 11700; /* 03:15 */
    cr_expect_eq(parsed("03:20", now, INT64_MIN), midnight + 12000 - DAY);
    cr_expect_eq(parsed("03:20", now, parsed("03:10", now, INT64_MIN)), midnight + 12000);
    int64_t before_midnight = parsed("23:50", now, INT64_MIN);
    cr_expect_eq(before_midnight, midnight - 600);
    cr_expect_eq(parsed("00:10", now, before_midnight), midnight + 600);
    cr_expect_eq(parsed("00:10", now, midnight - 5 * DAY), midnight + 600);
}

Test(when, times_of_day_are_local)
{
    set_zone("CET-1CEST,M3.5.0,M10.5.0/3");
    int64_t now = 1774771200; /* 2026-03-29T08:00:00 UTC: the night had no 02:30 */
    cr_expect_eq(parsed("09:00", now, INT64_MIN), now - 3600);
    cr_expect_eq(parsed("01:00", now, INT64_MIN), now - 8 * 3600);
    cr_expect_eq(parsed("23:00", now, INT64_MIN), now - 10 * 3600);
    char text[LOCAL_TIME_MAX];
    local_time_of_day(text, now);
    cr_expect_str_eq(text, "10:00:00");
    local_time_date(text, now);
    cr_expect_str_eq(text, "2026-03-29");
}

static atomic_bool slow, in_libc;

struct tm *localtime_r(const time_t *at, struct tm *ret_tm) /* libc's, which has a lock */
{
    struct tm *(*libc)(const time_t *, struct tm *) = dlsym(RTLD_NEXT, "localtime_r");
    atomic_store(&in_libc, true);
    if (atomic_load(&slow))
        usleep(20 * 1000);
    struct tm *tm = libc(at, ret_tm);
    atomic_store(&in_libc, false);
    return tm;
}

static void write_time(void *arg)
{
    char text[LOCAL_TIME_MAX];
    (void)arg;
    local_time_of_day(text, midnight);
}

Test(when, a_fork_waits_for_a_thread_that_writes_times)
{
    atomic_store(&slow, true);
    cr_assert(thread_start("report", write_time, NULL));
    while (!atomic_load(&in_libc))
        usleep(100);
    pid_t child = fork();
    if (child == 0)
        _exit(atomic_load(&in_libc));
    int status;
    cr_assert_eq(waitpid(child, &status, 0), child);
    cr_expect_eq(status, 0, "the lock of libc is taken in the child, for ever");
}
