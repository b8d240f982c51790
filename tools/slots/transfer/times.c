/* See times.h. */
#include "times.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "common/local_time.h"
#include "common/num.h"

#define DIGITS "0123456789"

/* The source's clock can be ahead, so a time of day that is about to come does not mean yesterday. */
enum { CLOCK_AHEAD_MAX_S = 300, HOUR_S = 3600, DAY_S = 86400, TEXT_MAX = 100, UNKNOWN = -10000 };
enum { FIRST_WEEKDAY = 4 }; /* January 1, 1970 was a Thursday. */

/* What the text says. Fields of `tm` that it lacks are UNKNOWN. */
struct written {
    struct tm tm;
    int days_ago; /* of "today" or "yesterday", or UNKNOWN */
    int weekday;  /* 0 for Sunday, or UNKNOWN */
    bool has_offset, has_fraction;
    long offset;
    char zone[8]; /* an abbreviation such as CET, or empty */
};

const char *time_text(int64_t seconds, char text[static TIME_TEXT_SIZE])
{
    struct tm t = { 0 };
    (void)gmtime_r(&(time_t){ seconds }, &t);
    (void)strftime(text, TIME_TEXT_SIZE, "%Y-%m-%dT%H:%M:%SZ", &t);
    return text;
}

static bool refuse(char ret_why[static TIME_ERROR_SIZE], const char *why)
{
    (void)snprintf(ret_why, TIME_ERROR_SIZE, "%s", why);
    return false;
}

/* ---- Reading the text ---- */

/* Removes what surrounds a pasted time, including the PID and role that begin a line of the server's log. Documents and
 * browsers use no-break spaces. */
static void clean(const char *text, char ret_text[static TEXT_MAX])
{
    static const char around[] = " \t\r\n[]\"'";
    size_t n = 0;
    int prefix = 0;
    (void)sscanf(text, " %*[0-9]:%*1[MSCX] %n", &prefix);
    for (text += prefix + (int)strspn(text + prefix, around); *text && n + 1 < TEXT_MAX; n++) {
        size_t space = strncmp(text, "\xc2\xa0", 2) == 0 ? 2 : strncmp(text, "\xe2\x80\xaf", 3) == 0 ? 3 : 0;
        ret_text[n] = (char)(space ? ' ' : toupper((unsigned char)*text));
        text += space ? space : 1;
    }
    while (n && strchr(around, ret_text[n - 1]))
        n--;
    ret_text[*text ? 0 : n] = '\0';
}

static const char *skip_fraction(const char *text)
{
    return (*text == '.' || *text == ',') && isdigit((unsigned char)text[1]) ? text + 1 + strspn(text + 1, DIGITS)
                                                                             : text;
}

static bool has_fraction(const char *text)
{
    return skip_fraction(text) > text + 1 + (*text ? strspn(text + 1, "0") : 0);
}

/* -10m, or 10 minutes ago */
static bool parse_ago(const char *text, int64_t *ret_seconds)
{
    static const char *const units[] = { "SECONDS", "SECS", "MINUTES", "MINS", "HOURS", "DAYS" };
    char number[12], unit[12], duration[16];
    int end = 0;
    if (text[0] == '-')
        (void)sscanf(text, "-%10[0-9] %10[A-Z]%n", number, unit, &end);
    else
        (void)sscanf(text, "%10[0-9] %10[A-Z] AGO%n", number, unit, &end);
    for (size_t i = 0; end && !text[end] && i < sizeof(units) / sizeof(*units); i++) {
        (void)snprintf(duration, sizeof(duration), "%s%c", number, tolower(units[i][0]));
        if (strncmp(units[i], unit, strlen(unit)) == 0)
            return local_time_parse_duration(bytes_of_str(duration), ret_seconds);
    }
    return false;
}

/* +2, +02, +0200 or +02:00. Returns the rest of the text. */
static const char *parse_offset(const char *text, struct written *w)
{
    size_t digits = *text == '+' || *text == '-' ? strspn(text + 1, DIGITS) : 0;
    if (digits != 1 && digits != 2 && digits != 4)
        return text;
    char *rest;
    long hours = strtol(text + 1, &rest, 10), minutes = 0;
    if (digits == 4) {
        minutes = hours % 100;
        hours /= 100;
    } else if (*rest == ':' && strspn(rest + 1, DIGITS) == 2) {
        minutes = strtol(rest + 1, &rest, 10);
    }
    if (hours > 14 || minutes > 59)
        return text;
    w->has_offset = true;
    w->offset = (*text == '-' ? -1 : 1) * (hours * HOUR_S + minutes * 60);
    return rest;
}

/* What can follow the time of day: a zone, and the year as `date` prints it. Go adds a name after the offset. */
static bool parse_end(const char *text, struct written *w)
{
    text = parse_offset(text + strspn(text, " "), w);
    int end = 0;
    if (sscanf(text, " %5[A-Z]%n", w->zone, &end) == 1)
        text += end;
    if (!w->has_offset && (!strcmp(w->zone, "Z") || !strcmp(w->zone, "UTC") || !strcmp(w->zone, "GMT"))) {
        w->has_offset = true;
        text = parse_offset(text, w);
    }
    if (*text && w->tm.tm_year == UNKNOWN && w->tm.tm_mon != UNKNOWN)
        text = strptime(text, " %Y", &w->tm);
    return text && !*text && strcmp(w->zone, "AM") != 0 && strcmp(w->zone, "PM") != 0;
}

static bool parse_clock(const char *text, struct written *w)
{
    static const char *const forms[] = {
        "%I:%M:%S %p", "%I:%M %p", "%I %p", "%H:%M:%S", "%H:%M", "%H-%M-%SZ", "%H%M%S"
    };
    for (size_t i = 0; i < sizeof(forms) / sizeof(*forms); i++) {
        struct written tried = *w;
        const char *rest = strptime(text, forms[i], &tried.tm);
        bool is_compact = strcmp(forms[i], "%H%M%S") == 0, has_seconds = strstr(forms[i], "%S");
        tried.has_offset = strchr(forms[i], 'Z'); /* as in the name of an undo directory */
        if (rest && (!is_compact || strspn(text, DIGITS) == 6) &&
            parse_end(has_seconds ? skip_fraction(rest) : rest, &tried)) {
            *w = tried;
            w->has_fraction = has_fraction(rest);
            return true;
        }
    }
    return false;
}

/* strptime takes any number for a year, so 03/04/05 would be a date. */
static bool parse_written(const char *text, struct written *ret)
{
    static const char *const dates[] = { "%Y-%m-%d", "%Y/%m/%d",  "%Y%m%dT",  "%d %b %Y", "%d/%b/%Y",
                                         "%d-%b-%Y", "%b %d, %Y", "%b %d %Y", "%b %d",    "%d %b",
                                         "TODAY",    "YESTERDAY", "" };
    struct tm named = { .tm_wday = UNKNOWN };
    const char *after_weekday = strptime(text, "%a", &named);
    text = after_weekday ? after_weekday + strspn(after_weekday, ", ") : text;
    for (size_t i = 0; i < sizeof(dates) / sizeof(*dates); i++) {
        *ret = (struct written){ .tm = { .tm_year = UNKNOWN, .tm_mon = UNKNOWN }, .weekday = named.tm_wday };
        ret->days_ago = dates[i][0] == 'T' ? 0 : dates[i][0] == 'Y' ? 1 : UNKNOWN;
        const char *rest = dates[i][0] == '%' ? strptime(text, dates[i], &ret->tm)
                           : strncmp(text, dates[i], strlen(dates[i])) == 0 ? text + strlen(dates[i])
                                                                            : NULL;
        if (!rest || (after_weekday && dates[i][0] != '%'))
            continue;
        bool is_separated = !dates[i][0] || rest[-1] == 'T' || strspn(rest, "T :,_");
        rest += strspn(rest, "T :,_");
        rest += strncmp(rest, "AT ", 3) == 0 ? 3 : 0;
        if ((*rest ? is_separated && parse_clock(rest, ret) : ret->tm.tm_year != UNKNOWN) &&
            (ret->tm.tm_year == UNKNOWN || ret->tm.tm_year >= 70))
            return true;
    }
    return false;
}

/* ---- Finding the instant ---- */

static long offset_at(const struct written *w, int64_t instant, bool *ret_has_name)
{
    struct tm local = { 0 };
    (void)localtime_r(&(time_t){ instant }, &local);
    *ret_has_name = w->has_offset || !w->zone[0] || (local.tm_zone && strcasecmp(local.tm_zone, w->zone) == 0);
    return w->has_offset ? w->offset : local.tm_gmtoff;
}

/* Returns the reading of a clock in the text's zone, as if that were UTC, or 0 for a day that does not exist. */
static int64_t clock_reading(const struct written *w, int64_t now)
{
    bool ignored;
    int64_t reading_now = now + offset_at(w, now, &ignored), latest = reading_now + CLOCK_AHEAD_MAX_S;
    struct tm t = w->tm, today = { 0 };
    if (t.tm_mon == UNKNOWN) {
        int64_t clock = (int64_t)t.tm_hour * HOUR_S + (int64_t)t.tm_min * 60 + t.tm_sec;
        if (w->days_ago != UNKNOWN)
            return (reading_now / DAY_S - w->days_ago) * DAY_S + clock;
        return (latest - clock) / DAY_S * DAY_S + clock;
    }
    (void)gmtime_r(&(time_t){ latest }, &today);
    if (t.tm_year == UNKNOWN)
        t.tm_year = today.tm_year - (t.tm_mon * 32 + t.tm_mday > today.tm_mon * 32 + today.tm_mday);
    int64_t reading = timegm(&t);
    return t.tm_mday == w->tm.tm_mday ? reading : 0;
}

/* When the offset of a zone changes, its clocks skip some readings or show them twice. */
static bool resolve(const struct written *w, int64_t now, int64_t *ret_seconds, char ret_why[static TIME_ERROR_SIZE])
{
    int64_t reading = clock_reading(w, now), found[2];
    int n = 0;
    if (reading <= 0)
        return refuse(ret_why, "that day does not exist");
    if (w->weekday != UNKNOWN && w->weekday != (reading / DAY_S + FIRST_WEEKDAY) % 7)
        return refuse(ret_why, "the day of the week does not match the date");
    for (int side = -1; side <= 1; side += 2) {
        bool has_name;
        int64_t instant = reading - offset_at(w, reading + (int64_t)side * DAY_S, &has_name);
        if (instant + offset_at(w, instant, &has_name) == reading && has_name && (!n || found[0] != instant))
            found[n++] = instant;
    }
    char first[TIME_TEXT_SIZE], second[TIME_TEXT_SIZE];
    if (n == 2)
        (void)snprintf(ret_why, TIME_ERROR_SIZE,
                       "it is ambiguous, because the local clock shows it twice; use %s or %s",
                       time_text(found[0], first), time_text(found[1], second));
    else if (!n && w->zone[0])
        (void)refuse(ret_why, "the name of that zone is ambiguous, and it is not this host's at that time; use Z or "
                              "an offset such as +01:00");
    else if (!n)
        (void)refuse(ret_why, "the local clock has skipped that time; add Z or an offset such as +01:00");
    else
        *ret_seconds = found[0];
    return n == 1;
}

bool time_parse(const char *text, int64_t now, struct parsed_time *ret_time, char ret_why[static TIME_ERROR_SIZE])
{
    char t[TEXT_MAX];
    struct written w;
    int64_t number = 0;
    int end = 0;
    clean(text, t);
    tzset();
    const char *digits = t + (t[0] == '@'), *after = digits + strspn(digits, DIGITS);
    bool is_ago = strcmp(t, "NOW") == 0 || parse_ago(t, &number);
    if (is_ago || (!*skip_fraction(after) && num_parse_i64(bytes_of(digits, (size_t)(after - digits)), &number))) {
        *ret_time = (struct parsed_time){ is_ago ? now - number : number, has_fraction(after) };
        return ret_time->seconds > 0 || refuse(ret_why, "it is before 1970");
    }
    if (parse_written(t, &w)) {
        ret_time->has_fraction = w.has_fraction;
        return resolve(&w, now, &ret_time->seconds, ret_why);
    }
    (void)sscanf(t, "%*2[0-9]%*1[./-]%*2[0-9]%*1[./-]%n", &end);
    return refuse(ret_why, end ? "the order of the day and the month is ambiguous; write a date like 2026-03-14 09:26"
                               : "expected a time such as -10m, 9:26, 2026-03-14 09:26:30, 2026-03-14T09:26:30Z or a "
                                 "Unix time");
}
