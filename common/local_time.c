/* See local_time.h. */
#include "common/local_time.h"

#include <time.h>

#include "common/num.h"
#include "common/thread.h"

const char local_time_forms[] = "1766110200 (Unix time), -90s, -10m, -3h, -2d, 03:10, 03:10:40 or 2026-12-19T03:10";

enum { LATEST_S = 1000 * 1000 * 1000 }; /* 100 times this is in the year 5138 */
static const int64_t seconds_max = 100 * (int64_t)LATEST_S;

static int64_t seconds_of(char unit)
{
    switch (unit) {
    case 's':
        return 1;
    case 'm':
        return 60;
    case 'h':
        return 3600;
    case 'd':
        return 86400;
    default:
        return 0;
    }
}

bool local_time_parse_duration(struct bytes text, int64_t *ret_s)
{
    int64_t unit = text.n > 1 ? seconds_of(text.p[text.n - 1]) : 0;
    uint64_t n;
    if (!unit || !num_parse_u64(bytes_of(text.p, text.n - 1), &n) || n > (uint64_t)LATEST_S)
        return false;
    *ret_s = (int64_t)n * unit;
    return true;
}

static bool parse_ago(struct bytes text, int64_t now_s, int64_t *ret_s)
{
    int64_t ago;
    if (!text.n || text.p[0] != '-' || !local_time_parse_duration(bytes_of(text.p + 1, text.n - 1), &ago))
        return false;
    *ret_s = now_s - ago;
    return true;
}

/* Parses two digits. Returns -1 unless they form a number below `limit`. */
static int two_digits(const char *p, int limit)
{
    bool digits = p[0] >= '0' && p[0] <= '9' && p[1] >= '0' && p[1] <= '9';
    int n = digits ? (p[0] - '0') * 10 + p[1] - '0' : -1;
    return n < limit ? n : -1;
}

/* 03:10 or 03:10:40 */
static bool parse_clock(struct bytes t, struct tm *tm)
{
    if ((t.n != 5 && t.n != 8) || t.p[2] != ':' || (t.n == 8 && t.p[5] != ':'))
        return false;
    tm->tm_hour = two_digits(t.p, 24);
    tm->tm_min = two_digits(t.p + 3, 60);
    tm->tm_sec = t.n == 8 ? two_digits(t.p + 6, 60) : 0;
    return tm->tm_hour >= 0 && tm->tm_min >= 0 && tm->tm_sec >= 0;
}

static int days_of(int year, int month)
{
    static const char days[] = { 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31 };
    bool leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    return days[month - 1] + (month == 2 && leap);
}

/* 2026-12-19, optionally followed by T or a space and a time of day */
static bool parse_date(struct bytes t, struct tm *tm)
{
    enum { DATE = 10 };
    if (t.n < DATE || t.p[4] != '-' || t.p[7] != '-')
        return false;
    int century = two_digits(t.p, 100), year = two_digits(t.p + 2, 100);
    int month = two_digits(t.p + 5, 13), day = two_digits(t.p + 8, 32);
    if (century < 0 || year < 0 || month < 1 || day < 1 || day > days_of(century * 100 + year, month))
        return false;
    *tm = (struct tm){ .tm_year = century * 100 + year - 1900, .tm_mon = month - 1, .tm_mday = day, .tm_isdst = -1 };
    bool clock = t.n > DATE + 1 && (t.p[DATE] == 'T' || t.p[DATE] == ' ');
    return t.n == DATE || (clock && parse_clock(bytes_of(t.p + DATE + 1, t.n - DATE - 1), tm));
}

/* Returns the time of day `clock`, `days` days from now_s. It uses mktime because not every day has 24 hours. */
static int64_t at_clock(int64_t now_s, const struct tm *clock, int days)
{
    time_t now = (time_t)now_s;
    struct tm tm;
    if (!localtime_r(&now, &tm))
        return now_s;
    tm.tm_mday += days;
    tm.tm_hour = clock->tm_hour;
    tm.tm_min = clock->tm_min;
    tm.tm_sec = clock->tm_sec;
    tm.tm_isdst = -1;
    return mktime(&tm);
}

static int64_t last_clock(int64_t now_s, int64_t after_s, const struct tm *clock)
{
    int64_t at = at_clock(now_s, clock, 0);
    if (at > now_s)
        at = at_clock(now_s, clock, -1);
    if (at > after_s)
        return at;
    at = at_clock(after_s, clock, 0);
    return at > after_s ? at : at_clock(after_s, clock, 1);
}

bool local_time_parse(struct bytes text, int64_t now_s, int64_t after_s, int64_t *ret_s)
{
    uint64_t n;
    struct tm tm;
    if (bytes_is(text, "now")) {
        *ret_s = now_s;
    } else if (num_parse_u64(text, &n) && n < (uint64_t)seconds_max * 1000) {
        *ret_s = (int64_t)(n < (uint64_t)seconds_max ? n : n / 1000);
    } else if (parse_clock(text, &tm)) {
        *ret_s = last_clock(now_s, after_s, &tm);
    } else if (parse_date(text, &tm)) {
        *ret_s = mktime(&tm);
    } else {
        return parse_ago(text, now_s, ret_s);
    }
    return true;
}

/* Reports are formatted in a thread, so a fork must not happen while libc holds its time zone lock. */
static void format(char dst[static LOCAL_TIME_MAX], int64_t at_s, const char *form)
{
    time_t at = (time_t)at_s;
    struct tm tm;
    thread_hold_forks();
    if (!localtime_r(&at, &tm) || !strftime(dst, LOCAL_TIME_MAX, form, &tm))
        dst[0] = '\0';
    thread_allow_forks();
}

void local_time_date(char dst[static LOCAL_TIME_MAX], int64_t at_s)
{
    format(dst, at_s, "%Y-%m-%d");
}

void local_time_of_day(char dst[static LOCAL_TIME_MAX], int64_t at_s)
{
    format(dst, at_s, "%H:%M:%S");
}
