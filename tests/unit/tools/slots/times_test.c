/* The times of --until. */
#include "tools/slots/transfer/times.h"

#include <criterion/criterion.h>
#include <stdlib.h>
#include <string.h>

#define BERLIN   "CET-1CEST,M3.5.0,M10.5.0/3"
#define NEW_YORK "EST5EDT,M3.2.0,M11.1.0"

enum { NOW = 1773482400 }; /* 2026-03-14T10:00:00Z, a Saturday */

/* Returns the time in UTC, or the error. */
static const char *parse(const char *zone, const char *text)
{
    static char result[TIME_ERROR_SIZE];
    struct parsed_time time;
    cr_assert_eq(setenv("TZ", zone, 1), 0);
    return time_parse(text, NOW, &time, result) ? time_text(time.seconds, result) : result;
}

Test(slots_times, are_read_as_logs_and_people_write_them)
{
    static const char *const texts[] = {
        "2026-03-14T08:26:00Z", "2026-03-14T08:26:00.000Z", "2026-03-14t08:26:00,999999z", "2026-03-14 08:26:00 UTC",
        "2026-03-14 09:26", "2026-03-14T09:26:00+01:00", "2026-03-14 03:26:00 -0500", "2026-03-14 13:56+05:30",
        "2026-03-14 10:26 UTC+2", "2026-03-14 09:26:00.5 +0100 CET", "2026-03-14 09:26 CET", "2026/03/14 09:26:00",
        "20260314T082600Z", "2026-03-14T08-26-00Z", "9:26", "09:26:00", "08:26:00Z", "8:26 utc", "9:26 AM", "9:26am",
        "9:26\342\200\257AM", "today 9:26", "14 Mar 2026 09:26:00.123", "4711:M 14 Mar 2026 09:26:00.123",
        "Sat, 14 Mar 2026 08:26:00 GMT", "Sat Mar 14 08:26:00 UTC 2026", "Sat Mar 14 09:26:00 2026",
        "Sat 2026-03-14 09:26:00 CET", "Mar 14 09:26:00", "March 14, 2026 at 9:26 AM", "[14/Mar/2026:08:26:00 +0000]",
        " 2026-03-14T08:26:00Z\r\n", "1773476760", "1773476760.107412", "@1773476760", "-94m", "94 minutes ago",
    };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        cr_expect_str_eq(parse(BERLIN, texts[i]), "2026-03-14T08:26:00Z", "%s: %s", texts[i], parse(BERLIN, texts[i]));
}

Test(slots_times, a_missing_date_means_the_latest_occurrence)
{
    static const char *const cases[][2] = {
        { "10:04", "2026-03-14T10:04:00Z" },          { "10:06", "2026-03-13T10:06:00Z" },
        { "9:26 pm", "2026-03-13T21:26:00Z" },        { "yesterday 9:26", "2026-03-13T09:26:00Z" },
        { "Dec 31 23:00", "2025-12-31T23:00:00Z" },   { "2026-03-01", "2026-03-01T00:00:00Z" },
        { "00:30+14:00", "2026-03-13T10:30:00Z" },    { "now", "2026-03-14T10:00:00Z" },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        cr_expect_str_eq(parse("UTC0", cases[i][0]), cases[i][1], "%s: %s", cases[i][0], parse("UTC0", cases[i][0]));
}

Test(slots_times, an_ambiguous_or_impossible_time_is_an_error)
{
    static const char *const cases[][3] = {
        { BERLIN, "2025-10-26 02:30", "use 2025-10-26T00:30:00Z or 2025-10-26T01:30:00Z" },
        { NEW_YORK, "2025-11-02T01:30:00", "use 2025-11-02T05:30:00Z or 2025-11-02T06:30:00Z" },
        { BERLIN, "2025-10-26 02:30 CEST", "2025-10-26T00:30:00Z" },
        { NEW_YORK, "2026-03-08 02:30", "skipped" },
        { BERLIN, "2026-03-14 09:26 CST", "ambiguous" },
        { BERLIN, "03/04/2026 09:26", "ambiguous" },
        { BERLIN, "03-04-05 09:26", "ambiguous" },
        { BERLIN, "2026-02-30 09:26", "does not exist" },
        { BERLIN, "Fri 14 Mar 2026 09:26", "day of the week" },
        { BERLIN, "25:00", "such as" },
        { BERLIN, "13:00 pm", "such as" },
        { BERLIN, "10m", "such as" },
        { BERLIN, "-3 months", "such as" },
        { BERLIN, "9:26 and more", "such as" },
        { BERLIN, "", "such as" },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        const char *result = parse(cases[i][0], cases[i][1]);
        cr_expect(strstr(result, cases[i][2]), "%s: %s", cases[i][1], result);
    }
}
