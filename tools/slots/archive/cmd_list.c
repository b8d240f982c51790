/* ouro-slots archive --list: what an archive can restore. */
#include <inttypes.h>

#include "catalog.h"
#include "common/text.h"
#include "tools/slots/commands.h"
#include "tools/slots/progress.h"

enum { DAY_S = 86400 };

struct listing {
    struct catalog *c;
    struct timeline timeline;
    struct buf files; /* of struct stored pointers */
    uint64_t bytes, log_bytes, bytes_per_day;
    size_t damaged; /* without those that the archiver has replaced */
    const struct loss *losses;
    size_t losses_n;
};

#define EACH_FILE(l, s)                                                                                                \
    for (struct stored **s##_at = (void *)(l)->files.p, *(s);                                                          \
         s##_at < (struct stored **)(void *)((l)->files.p + (l)->files.n) && ((s) = *s##_at); s##_at++)

static void add_files(struct listing *l, const struct stored_list *list)
{
    for (struct stored *s = list->v; s < list->v + list->n; s++) {
        (void)buf_append(&l->files, bytes_of((const void *)&s, sizeof(s)));
        l->bytes += s->size;
        l->log_bytes += s->kind == STORED_BASE ? 0 : s->size;
    }
}

static bool examine(struct listing *l, bool verify)
{
    struct catalog *c = l->c;
    c->bypasses_cache = verify;
    add_files(l, &c->points);
    for (size_t i = 0; i < c->n; i++) {
        add_files(l, &c->histories[i]->bases);
        add_files(l, &c->histories[i]->logs);
    }
    double done = 0;
    EACH_FILE(l, s) {
        if (progress_interrupted())
            return catalog_fail(c, "interrupted");
        if (!verify || s->kind == STORED_POINTS) /* Reading the points checks their files. */
            continue;
        (void)stored_verify(c, s);
        done += (double)s->size;
        progress_bar(done, (double)l->bytes, "checking");
    }
    if (c->error[0] || !timeline_read(c, &l->timeline))
        return false;
    EACH_FILE(l, s)
        l->damaged += s->damaged && !s->is_set_aside;
    l->losses_n = losses_find(c, &l->losses);
    l->bytes_per_day = l->timeline.seconds ? (uint64_t)((double)l->log_bytes * DAY_S / (double)l->timeline.seconds) : 0;
    return true;
}

static void print_line(const char *format, ...) PRINTF_LIKE(1);
static void print_line(const char *format, ...)
{
    char text[PATH_MAX];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    (void)puts(printable(text));
}

static void print_text(const struct listing *l)
{
    const struct timeline *t = &l->timeline;
    char from[TIME_TEXT_SIZE], to[TIME_TEXT_SIZE], path[PATH_MAX], size[TEXT_MEMORY_MAX], rate[TEXT_MEMORY_MAX];
    for (const struct period *p = t->periods; p < t->periods + t->n; p++) {
        if (p->cause)
            print_line("gap         %s to %s  slots %.200s: %s", time_text(p->from, from), time_text(p->to, to),
                       p->slots, p->cause);
        else
            print_line("restorable  %s to %s", time_text(p->from, from), time_text(p->to, to));
    }
    for (const struct flush_event *f = t->flushes; f < t->flushes + t->flushes_n; f++)
        print_line("flush       %s on %s, slots %.200s%s%s%s", time_text(f->second, from), f->address, f->slots,
                   f->is_restart ? ": it restarted without its data" : "", f->before ? ", which it had at " : "",
                   f->before ? time_text(f->before, to) : "");
    for (const struct loss *loss = l->losses; loss < l->losses + l->losses_n; loss++)
        if (loss->is_missing)
            print_line("missing     %s", loss->path);
    EACH_FILE(l, s)
        if (s->damaged)
            print_line("damaged     %s", stored_path(l->c, s, path));
    text_format_memory(size, l->bytes);
    text_format_memory(rate, l->bytes_per_day);
    print_line("size        %s; the log grows by %s per day", size, rate);
}

static void add_periods(struct json *j, const struct timeline *t, const char *name, bool gaps)
{
    json_array(j, name);
    for (const struct period *p = t->periods; p < t->periods + t->n; p++) {
        if (gaps != (p->cause != NULL))
            continue;
        json_object(j, NULL);
        json_int(j, "from", p->from);
        json_int(j, "to", p->to);
        if (gaps) {
            json_str(j, "slots", p->slots);
            json_str(j, "cause", p->cause);
        }
        json_end_object(j);
    }
    json_end_array(j);
}

static void print_json(const struct listing *l, const char *problem)
{
    const struct timeline *t = &l->timeline;
    char path[PATH_MAX];
    struct json j = JSON_INIT;
    progress_result(&j, problem ? "failed" : "done");
    json_str(&j, "message", problem ? problem : "");
    add_periods(&j, t, "ranges", false);
    add_periods(&j, t, "gaps", true);
    json_array(&j, "flushes");
    for (const struct flush_event *f = t->flushes; f < t->flushes + t->flushes_n; f++) {
        json_object(&j, NULL);
        json_int(&j, "time", f->second);
        json_str(&j, "node", f->address);
        json_str(&j, "slots", f->slots);
        json_str(&j, "kind", f->is_restart ? "restart" : "flush");
        if (f->before)
            json_int(&j, "before", f->before);
        json_end_object(&j);
    }
    json_end_array(&j);
    json_array(&j, "damaged");
    EACH_FILE(l, s)
        if (s->damaged)
            json_str(&j, NULL, stored_path(l->c, s, path));
    json_end_array(&j);
    json_array(&j, "missing");
    for (const struct loss *loss = l->losses; loss < l->losses + l->losses_n; loss++)
        if (loss->is_missing)
            json_str(&j, NULL, loss->path);
    json_end_array(&j);
    json_uint(&j, "bytes", l->bytes);
    json_uint(&j, "bytes_per_day", l->bytes_per_day);
    json_end_object(&j);
    json_print(&j, stdout);
}

/* Gaps that the archiver has recorded are facts about the past, so they do not make --verify fail. */
static const char *find_problem(const struct listing *l)
{
    if (l->damaged)
        return "the archive has damaged files";
    if (l->timeline.lacks_files || l->losses_n)
        return "files of the archive are missing or damaged";
    return l->timeline.seconds ? NULL : "the archive has no restorable time";
}

int cmd_archive_list(const struct options *o)
{
    progress_start(o, false);
    struct listing l = { catalog_open(o->what), .files = BUF_INIT(BUF_UNLIMITED) };
    int code = 0;
    if (l.c->error[0] || !examine(&l, o->transfer.verify)) {
        code = progress_finish(l.c->error, "The archive cannot be read.");
    } else {
        const char *problem = o->transfer.verify ? find_problem(&l) : NULL;
        progress_clear();
        if (o->json)
            print_json(&l, problem);
        else
            print_text(&l);
        (void)fflush(stdout);
        code = problem ? complain("%s", problem) : 0;
    }
    buf_done(&l.files);
    catalog_free(l.c);
    return code;
}
