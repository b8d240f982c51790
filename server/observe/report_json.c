/* A report as JSON. See report.h. */
#include "server/observe/report.h"

#include <math.h>

#include "server/observe/plain.h"

static void append_number(struct buf *b, float v)
{
    if (isfinite(v))
        buf_printf(b, "%.7g", (double)v);
    else
        buf_append_str(b, "null");
}

static void append_line(struct buf *b, const struct report_line *l)
{
    buf_printf(b, "{\"name\":\"%s\",\"unit\":\"%s\",\"before\":", series_info[l->series].name,
               series_info[l->series].unit);
    append_number(b, l->before);
    buf_append_str(b, ",\"worst\":");
    append_number(b, l->worst);
    buf_printf(b, ",\"at\":%lld,\"points\":[", (long long)l->worst_s);
    for (int i = 0; i < l->bars; i++) {
        buf_append_str(b, i ? "," : "");
        append_number(b, l->bar[i]);
    }
    buf_append_str(b, "]}");
}

void report_json(struct buf *b, const struct report *r, const struct report_source *s)
{
    buf_append_str(b, "{\"server\":");
    plain_json(b, s->who);
    buf_printf(b, ",\"from\":%lld,\"to\":%lld,\"away\":%lld,\"before_to\":", (long long)r->from_s, (long long)r->to_s,
               (long long)r->away_s);
    buf_printf(b, r->before_to_s ? "%lld" : "null", (long long)r->before_to_s);
    buf_append_str(b, ",\"series\":[");
    for (int i = 0; i < r->lines; i++) {
        buf_append_str(b, i ? "," : "");
        append_line(b, &r->line[i]);
    }
    buf_append_str(b, "],\"events\":[");
    struct report_events walk = report_events(r, s->events);
    const char *before = "";
    for (const struct event *e; (e = report_events_next(&walk)); before = ",") {
        buf_printf(b, "%s{\"ms\":%llu,\"kind\":\"%s\",\"times\":%u,\"text\":", before, (unsigned long long)e->at_ms,
                   event_info[e->kind].name, e->times);
        plain_json(b, e->text);
        buf_append_char(b, '}');
    }
    buf_append_str(b, "],\"likely\":");
    struct buf likely = BUF_INIT(BUF_UNLIMITED);
    report_likely(&likely, r, s);
    plain_json(b, buf_cstr(&likely));
    buf_done(&likely);
    buf_append_str(b, "}\n");
}
