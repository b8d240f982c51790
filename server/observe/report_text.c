/* Formats a report as text for a terminal (see report.h). */
#include "server/observe/report.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "server/observe/escape.h"
#include "common/local_time.h"

enum { COLUMNS = 100, OF_A_KIND = 6, VALUE_MAX = 24 };

/* ---- numbers ---- */

struct scale {
    double from;
    double divisor;
    const char *unit;
};

static const struct scale *scale_of(const char *unit, double v)
{
    static const struct scale counts[] = { { 1e9, 1e9, " G" }, { 1e6, 1e6, " M" }, { 0, 1, "" } };
    static const struct scale rates[] = { { 1e9, 1e9, " G/s" }, { 1e6, 1e6, " M/s" }, { 0, 1, "/s" } };
    static const struct scale bytes[] = { { 1ull << 40, 1ull << 40, " TB" },
                                          { 1 << 30, 1 << 30, " GB" },
                                          { 1 << 20, 1 << 20, " MB" },
                                          { 1 << 10, 1 << 10, " kB" },
                                          { 0, 1, " B" } };
    static const struct scale flows[] = {
        { 1 << 30, 1 << 30, " GB/s" }, { 1 << 20, 1 << 20, " MB/s" }, { 1 << 10, 1 << 10, " kB/s" }, { 0, 1, " B/s" }
    };
    static const struct scale times[] = {
        { 7200, 3600, " h" }, { 120, 60, " min" }, { 1, 1, " s" }, { 1e-3, 1e-3, " ms" }, { 0, 1e-6, " us" }
    };
    static const struct scale shares[] = { { 0, 0.01, "%" } };
    const struct scale *s = !strcmp(unit, "bytes")     ? bytes
                            : !strcmp(unit, "bytes/s") ? flows
                            : !strcmp(unit, "seconds") ? times
                            : !strcmp(unit, "ratio")   ? shares
                            : !strcmp(unit, "1/s")     ? rates
                                                       : counts;
    while (v < s->from)
        s++;
    return s;
}

/* Formats with three significant digits, or as an integer: 9.8, 41.2, 310, 41,204. */
static void format_number(char dst[static VALUE_MAX], double v)
{
    if (v < 999.5)
        snprintf(dst, VALUE_MAX, "%.3g", v);
    else
        snprintf(dst, VALUE_MAX, "%d,%03d", (int)(v + 0.5) / 1000, (int)(v + 0.5) % 1000);
}

/* "41,204 -> 310/s", "9.8 -> 15.9 GB" */
static void format_change(char dst[static 2 * VALUE_MAX + 16], const struct report_line *l)
{
    const char *unit = series_info[l->series].unit;
    const struct scale *was = scale_of(unit, l->before), *is = scale_of(unit, l->worst);
    char before[VALUE_MAX], worst[VALUE_MAX];
    format_number(before, l->before / was->divisor);
    format_number(worst, l->worst / is->divisor);
    snprintf(dst, 2 * VALUE_MAX + 16, "%s%s -> %s%s", before, was == is ? "" : was->unit, worst, is->unit);
}

/* ---- text ---- */

static void append_bars(struct buf *b, const struct report_line *l)
{
    static const char *const blocks[] = { "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█" };
    float most = l->before;
    for (int i = 0; i < l->bars; i++)
        most = l->bar[i] > most ? l->bar[i] : most;
    for (int i = 0; i < REPORT_BARS; i++) {
        int height = i < l->bars && l->bar[i] > 0 ? (int)(l->bar[i] / most * 7.99f) : 0;
        buf_append_str(b, i >= l->bars || isnan(l->bar[i]) ? " " : blocks[height]);
    }
}

/* Times include the date if the range spans several days. */
struct clock_form {
    bool dated;
};

static void append_time(struct buf *b, struct clock_form form, int64_t at_s)
{
    char text[LOCAL_TIME_MAX];
    if (form.dated) {
        local_time_date(text, at_s);
        buf_printf(b, "%s ", text + strlen("2026-"));
    }
    local_time_of_day(text, at_s);
    buf_append_str(b, text);
}

/* If the clock jumped forward, a gap does not mean downtime. */
static bool clock_went_ahead(const struct report *r, const struct events *events)
{
    struct report_events walk = report_events(r, events);
    const struct event *e;
    while ((e = report_events_next(&walk)))
        if (e->kind == EVENT_CLOCK && strstr(e->text, "forward"))
            return true;
    return false;
}

static struct clock_form append_head(struct buf *b, const struct report *r, const struct report_source *s)
{
    char from_date[LOCAL_TIME_MAX], to_date[LOCAL_TIME_MAX], from[LOCAL_TIME_MAX], to[LOCAL_TIME_MAX];
    local_time_date(from_date, r->from_s);
    local_time_date(to_date, r->to_s);
    local_time_of_day(from, r->from_s);
    local_time_of_day(to, r->to_s);
    struct clock_form form = { .dated = strcmp(from_date, to_date) != 0 };
    escape_append(b, s->who, COLUMNS - 60);
    buf_printf(b, ", %s %s to %s%s%s", from_date, from, form.dated ? to_date : "", form.dated ? " " : "", to);
    if (r->away_s)
        buf_printf(b, r->away_s < 7200 ? ", %s %lld s" : ", %s %lld h",
                   clock_went_ahead(r, s->events) ? "no samples for" : "down for",
                   (long long)(r->away_s < 7200 ? r->away_s : r->away_s / 3600));
    buf_append_char(b, '\n');
    return form;
}

/* Describes the baseline, unless it is the hour just before the range. */
static void append_basis(struct buf *b, const struct report *r)
{
    enum { SHORT_S = 60 };
    char date[LOCAL_TIME_MAX], time[LOCAL_TIME_MAX];
    if (!r->known_s || r->before_to_s + SHORT_S >= r->from_s)
        return;
    if (!r->before_to_s) {
        buf_append_str(b, "There are too few earlier samples, so the baseline is the median of this period.\n");
        return;
    }
    local_time_date(date, r->before_to_s);
    local_time_of_day(time, r->before_to_s);
    buf_printf(b, "The baseline is the last recorded hour, which ended at %s %s.\n", date, time);
}

static void append_series(struct buf *b, const struct report *r, struct clock_form form)
{
    int name_width = 0;
    for (int i = 0; i < r->lines; i++) {
        int n = (int)strlen(series_info[r->line[i].series].name);
        name_width = n > name_width ? n : name_width;
    }
    if (r->lines)
        buf_printf(b, "%*s  %-22s  %s\n", name_width + 2 + REPORT_BARS, "",
                   r->before_to_s ? "before -> worst" : "median -> worst", "at");
    for (int i = 0; i < r->lines; i++) {
        const struct report_line *l = &r->line[i];
        char change[2 * VALUE_MAX + 16];
        format_change(change, l);
        buf_printf(b, "%-*s  ", name_width, series_info[l->series].name);
        append_bars(b, l);
        buf_printf(b, "  %-22s  ", change);
        append_time(b, form, l->worst_s);
        buf_append_char(b, '\n');
    }
    if (!r->lines)
        buf_append_str(b, !r->known_s      ? "There are no samples for this period.\n"
                          : r->before_to_s ? "No series left its usual range.\n"
                                           : "No series changed significantly.\n");
}

static void append_event(struct buf *b, const struct event *e, struct clock_form form)
{
    char times[VALUE_MAX] = "";
    if (e->times > 1)
        snprintf(times, sizeof(times), " (%u times)", e->times);
    size_t taken = (form.dated ? strlen("12-19 ") : 0) + strlen("03:10:40  ") + strlen("stopped_writes  ");
    append_time(b, form, (int64_t)(e->at_ms / 1000));
    buf_printf(b, "  %-14s  ", event_info[e->kind].name);
    escape_append(b, e->text, COLUMNS - taken - strlen(times));
    buf_printf(b, "%s\n", times);
}

/* Shows only the first few events of each kind, so that a frequent one does not hide the rest. */
static void append_events(struct buf *b, const struct report *r, const struct events *events, struct clock_form form)
{
    int seen[EVENT_KINDS] = { 0 }, left_out = 0;
    struct report_events walk = report_events(r, events);
    for (const struct event *e; (e = report_events_next(&walk));) {
        if (++seen[e->kind] <= OF_A_KIND)
            append_event(b, e, form);
        else
            left_out++;
    }
    if (left_out)
        buf_printf(b, "%d more events of the same kinds are not shown\n", left_out);
}

void report_text(struct buf *b, const struct report *r, const struct report_source *s)
{
    struct clock_form form = append_head(b, r, s);
    append_basis(b, r);
    append_series(b, r, form);
    append_events(b, r, s->events, form);
    report_likely(b, r, s);
}
