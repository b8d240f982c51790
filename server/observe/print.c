/* See print.h. */
#include "server/observe/print.h"

#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "server/io.h"
#include "server/observe/file.h"
#include "server/observe/report.h"
#include "server/observe/samples.h"
#include "common/local_time.h"

enum { HOUR_S = 3600 };

struct request {
    const char *path, *from, *to;
    bool json;
};

static bool complain(const char *what, const char *why)
{
    (void)fprintf(stderr, "%s: %s\n", what, why);
    return false;
}

static bool parse(int argc, const char *const *argv, struct request *ret)
{
    const char **place[] = { &ret->path, &ret->from, &ret->to };
    size_t n = 0;
    for (int i = 0; i < argc; i++) {
        if (!strcmp(argv[i], "--json"))
            ret->json = true;
        else if (n < sizeof(place) / sizeof(*place))
            *place[n++] = argv[i];
        else
            n = SIZE_MAX;
    }
    if (n >= 1 && n != SIZE_MAX)
        return true;
    (void)fprintf(stderr, "Usage: ouro-server --history DIR|FILE [FROM [TO]] [--json]\nExample times: %s\n",
                  local_time_forms);
    return false;
}

/* Resolves a directory to its history file; any other path is used as is. Returns false if there are several. */
static bool find_file(const char *path, struct buf *ret_file)
{
    struct buf pattern = BUF_INIT(BUF_UNLIMITED);
    for (const char *p = path; *p; p++) {
        if (strchr("*?[\\", *p))
            buf_append_char(&pattern, '\\');
        buf_append_char(&pattern, *p);
    }
    buf_append_str(&pattern, "/history-*.ouro");
    struct io_paths found;
    io_glob(buf_cstr(&pattern), &found);
    buf_append_str(ret_file, found.n == 1 ? found.v[0] : path);
    bool one = found.n <= 1;
    for (size_t i = 0; i < found.n && !one; i++)
        (void)complain(found.v[i], "the directory contains several history files; specify one");
    io_paths_done(&found);
    buf_done(&pattern);
    return one;
}

/* Relative times count from the end of the history, so -10m means its last ten minutes. */
static int64_t end_of(const struct history_image *image, const struct events *events)
{
    int64_t newest = samples_newest(image);
    const struct event *e = events->next ? events_at(events, events->next - 1) : NULL;
    return e && (int64_t)(e->at_ms / 1000) > newest ? (int64_t)(e->at_ms / 1000) : newest;
}

static bool parse_range(const struct request *q, int64_t end_s, int64_t *ret_from, int64_t *ret_to)
{
    int64_t from = end_s - HOUR_S, to = end_s;
    if (q->from && !local_time_parse(bytes_of_str(q->from), end_s, INT64_MIN, &from))
        return complain(q->from, "invalid time") || complain("Example times:", local_time_forms);
    if (q->to && !local_time_parse(bytes_of_str(q->to), end_s, from, &to))
        return complain(q->to, "invalid time") || complain("Example times:", local_time_forms);
    if (from >= to)
        return complain(q->from, "this time is at or after the end of the history");
    *ret_from = from;
    *ret_to = to;
    return true;
}

static bool print(const struct request *q, const char *path, struct history_image *image)
{
    const char *why;
    if (history_file_read(path, image, &why) < 0)
        return complain(path, why);
    struct events events = { .ring = image->event, .next = image->head.next_event };
    int64_t from = 0, to = 0;
    if (!parse_range(q, end_of(image, &events), &from, &to))
        return false;
    struct report r;
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    report_make(&r, image, from, to);
    const char *name = strrchr(path, '/');
    (q->json ? report_json : report_text)(&b, &r, &(struct report_source){ image, &events, name ? name + 1 : path });
    bool printed = fwrite(b.p, 1, b.n, stdout) == b.n && fflush(stdout) == 0;
    buf_done(&b);
    return printed;
}

int history_print(int argc, const char *const *argv)
{
    struct request q = { NULL };
    struct buf file = BUF_INIT(BUF_UNLIMITED);
    if (!parse(argc, argv, &q))
        return 1;
    bool ok = find_file(q.path, &file);
    if (ok) {
        struct history_image *image = mem_zalloc(sizeof(*image));
        ok = print(&q, buf_cstr(&file), image);
        mem_free(image);
    }
    buf_done(&file);
    return ok ? 0 : 1;
}
