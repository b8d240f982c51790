/* Checks that the newest point can be restored, and repairs the archive if it cannot (see recorder.h).
 *
 * A thread reads the base and the logs of each master as a restore would, but keeps none of their data. It renames
 * damaged files, so that every reader knows of them without reading them again. The loop then takes a new base, and
 * meanwhile reports the last second that is still restorable. */
#include <fcntl.h>
#include <unistd.h>

#include "common/durable.h"
#include "common/memory/alloc.h"
#include "recorder.h"

enum { BYTES_PER_S = 32 << 20, REST_PER_WORK = 10, REST_PER_CPU = 50, BACKOFF_MAX = 12 };

/* Follows the commands of a stream without storing them. */
struct framing {
    enum { AT_TYPE, IN_NUMBER, IN_NOTE, IN_ARGUMENT } state;
    uint64_t arguments, number; /* that the command still has; the number so far, or the bytes that are left */
    bool is_broken;
};

struct reader {
    struct audit *audit;
    struct catalog *c;
    bool is_paced;
    double bytes;
    struct framing framing;
    uint64_t from, to; /* the part of the current log that belongs to the stream */
};

/* ---- The thread ---- */

static void end_number(struct framing *f)
{
    f->state = f->arguments ? IN_ARGUMENT : AT_TYPE;
    f->arguments = f->arguments ? f->arguments - 1 : f->number;
    f->number += strlen("\r\n");
}

static void follow_commands(struct framing *f, struct bytes in)
{
    for (size_t at = 0, n = 1; at < in.n && !f->is_broken; at += n, n = 1) {
        char byte = in.p[at];
        if (f->state == IN_ARGUMENT) {
            n = f->number < in.n - at ? (size_t)f->number : in.n - at;
            f->state = (f->number -= n) ? IN_ARGUMENT : AT_TYPE;
        } else if (f->state == AT_TYPE) {
            f->state = byte == '#' ? IN_NOTE : IN_NUMBER;
            f->is_broken = f->arguments ? byte != '$' : byte != '*' && byte != '#';
            f->number = 0;
        } else if (f->state == IN_NOTE) {
            f->state = byte == '\n' ? AT_TYPE : IN_NOTE;
        } else if (byte == '\n') {
            end_number(f);
        } else if (byte != '\r') {
            f->is_broken = byte < '0' || byte > '9';
            f->number = 10 * f->number + (uint64_t)(byte - '0');
        }
    }
}

static bool on_read(void *context, const struct stored *file, uint64_t position, struct bytes data)
{
    struct reader *r = context;
    uint64_t from = position > r->from ? position : r->from, to = position + data.n < r->to ? position + data.n : r->to;
    if (file->kind == STORED_LOG && from < to)
        follow_commands(&r->framing, bytes_of(data.p + (from - position), (size_t)(to - from)));
    r->bytes += (double)data.n;
    if (r->is_paced)
        progress_sleep(r->audit->started_at + r->bytes / BYTES_PER_S - progress_now());
    return !progress_interrupted();
}

/* A log that was read for an earlier chain is not parsed again, so the place in the stream is unknown after it. */
static bool read_chain(struct reader *r, struct history *h, struct stored *base, int64_t at)
{
    bool is_parsed = true;
    r->framing = (struct framing){ AT_TYPE };
    if (!stored_verify(r->c, base))
        return false;
    for (int64_t offset = base->first, end = at; offset < at; offset = end, end = at) {
        struct stored *log = history_log(history_at(h, base->history, offset, &end), offset);
        end = log->end < end ? log->end : end;
        is_parsed &= !log->verified;
        r->from = (uint64_t)(offset - log->first);
        r->to = is_parsed ? (uint64_t)(end - log->first) : 0;
        if (!stored_verify(r->c, log))
            return false;
        if (r->framing.is_broken) {
            log->is_unreadable = true;
            stored_mark_damaged(log);
            return false;
        }
    }
    return true;
}

/* Returns the offset of the newest base from which intact files lead to `at`, or -1. */
static int64_t find_intact_base(struct reader *r, struct history *h, int64_t limit, int64_t at, bool *has_damage)
{
    for (struct stored *base; !r->c->error[0] && (base = history_base(h, limit, at));) {
        if (read_chain(r, h, base, at))
            return base->first;
        *has_damage = true;
        r->is_paced = false; /* The repair is waiting. */
    }
    return -1;
}

struct last_point {
    int64_t time_ms;
    struct buf shards;
};

static void note_restorable(void *context, const struct point *p)
{
    struct last_point *last = context;
    if (p->flaw)
        return;
    last->time_ms = p->time_ms;
    buf_clear(&last->shards);
    (void)buf_append(&last->shards, bytes_of(p->shards, p->n * sizeof(*p->shards)));
}

/* Returns the time of the last point whose files are all intact, or 0. */
static int64_t find_newest(struct reader *r)
{
    struct last_point last = { .shards = BUF_INIT(BUF_UNLIMITED) };
    bool has_damage = true;
    for (size_t file = r->c->points.n; file > 0 && has_damage && !r->c->error[0]; file -= !last.time_ms) {
        last.time_ms = 0;
        (void)points_read(r->c, file - 1, note_restorable, &last);
        const struct shard *shards = (const void *)last.shards.p;
        has_damage = !last.time_ms;
        for (size_t i = 0; last.time_ms && i < last.shards.n / sizeof(*shards); i++)
            if (shards[i].needed)
                (void)find_intact_base(r, shards[i].history, shards[i].limit, shards[i].at, &has_damage);
    }
    buf_done(&last.shards);
    return last.time_ms / 1000;
}

static void set_aside(struct catalog *c, const struct stored_list *list)
{
    for (const struct stored *s = list->v; s < list->v + list->n; s++) {
        char from[PATH_MAX], to[PATH_MAX];
        struct stored renamed = *s;
        renamed.is_set_aside = true;
        int fd = s->damaged && !s->is_set_aside && !s->is_unreadable && s->fd < 0 ? stored_open(c, s) : -1;
        if (fd < 0)
            continue;
        (void)durable_rename(AT_FDCWD, fd, stored_path(c, s, from), stored_path(c, &renamed, to));
        (void)close(fd);
    }
}

static void examine(struct reader *r)
{
    struct audit *a = r->audit;
    struct catalog *c = r->c;
    bool has_damage = false, lacks_base = false;
    for (struct audit_item *item = a->items; item < a->items + a->n; item++) {
        int64_t base = find_intact_base(r, catalog_history(c, item->id), item->end, item->end, &item->has_damage);
        item->has_damage |= base < item->base;
        item->base = base;
        has_damage |= item->has_damage;
        lacks_base |= base < 0;
    }
    if (!has_damage || !points_read_from(c, 0, NULL, NULL))
        return;
    r->is_paced = false;
    a->newest = lacks_base ? find_newest(r) : 0;
    if (!timeline_read(c, &a->timeline))
        return;
    for (size_t i = 0; i < c->n; i++) {
        set_aside(c, &c->histories[i]->bases);
        set_aside(c, &c->histories[i]->logs);
    }
}

/* Retention must not wait for a slow check, and it keeps the files of the newest point anyway. */
static void *run(void *context)
{
    struct recorder *recorder = context;
    struct audit *a = &recorder->audit;
    usec_t before = clock_thread_cpu_us();
    struct catalog *c = a->catalog = catalog_open(recorder->path);
    struct reader r = { a, c, .is_paced = !a->is_urgent };
    c->on_read = on_read;
    c->context = &r;
    c->bypasses_cache = true;
    bool has_points = false;
    for (size_t file = c->points.n; file-- > 0 && !has_points && points_read(c, file, NULL, NULL);) {
        has_points = c->points.v[file].has_points;
        a->has_damaged_points |= c->points.v[file].damaged;
    }
    archive_lock_release(&c->lock);
    if (!c->error[0] && !a->has_damaged_points)
        examine(&r);
    c->on_read = NULL;
    a->cpu_s = (double)(clock_thread_cpu_us() - before) / 1e6;
    a->finished_at = progress_now();
    atomic_store(&a->is_done, true);
    return NULL;
}

/* ---- The loop's side ---- */

static void withdraw_reports(struct recorder *r, int64_t newest)
{
    for (struct stream *s = r->streams; s; s = s->next) {
        for (int stage = 0; stage < STAGES; stage++)
            if (s->covered[stage].second > newest || (s->source && stage == STAGE_RECORDED))
                s->covered[stage] = (struct coverage){ newest, 0 };
    }
    r->has_withdrawn = r->has_gap = true;
    r->news = 0;
    r->oldest = 0;
}

/* The new base must not depend on the current log, which may be the damaged file. If new bases keep failing the check,
 * they are taken ever more rarely. */
static void repair(struct recorder *r, struct stream *s, int64_t intact_base)
{
    (void)stream_seal(r, s);
    base_cancel(r, s);
    s->start = s->end;
    s->base.offset = intact_base;
    s->base.is_due = true;
    s->base_link.retry_at = progress_now() + (1 << s->repairs) - 1;
    s->repairs += s->repairs < BACKOFF_MAX;
}

static void name_damage(struct recorder *r, const struct catalog *c, const struct stored_list *list)
{
    char path[PATH_MAX];
    for (const struct stored *s = list->v; s < list->v + list->n; s++)
        if (s->damaged && !s->is_set_aside)
            recorder_warn(r, "%s is damaged", stored_path(c, s, path));
}

static void take_results(struct recorder *r)
{
    struct audit *a = &r->audit;
    const struct catalog *c = a->catalog;
    bool has_damage = false, lacks_base = false;
    for (const struct audit_item *item = a->items; item < a->items + a->n; item++) {
        struct stream *s = item->stream;
        if (s->base.time > a->started_at || s->base.offset < 0) /* It no longer depends on those files. */
            continue;
        s->base.is_checked = !c->error[0] && !a->has_damaged_points;
        s->repairs = item->has_damage || s->base.is_due ? s->repairs : 0;
        if (!item->has_damage || !s->base.is_checked)
            continue;
        repair(r, s, item->base);
        has_damage = true;
        lacks_base |= item->base < 0;
    }
    if (a->has_damaged_points) {
        name_damage(r, c, &c->points);
        r->seal_at = 0; /* The next file is whole again. */
    }
    if (!has_damage)
        return;
    for (size_t i = 0; i < c->n; i++) {
        name_damage(r, c, &c->histories[i]->bases);
        name_damage(r, c, &c->histories[i]->logs);
    }
    progress_warn("files of %s are missing or damaged; a new base is needed", r->path);
    if (lacks_base)
        withdraw_reports(r, a->newest);
    upkeep_take_timeline(r, &a->timeline);
    r->upkeep.must_survey = true;
}

void audit_collect(struct recorder *r)
{
    struct audit *a = &r->audit;
    if (!a->is_running || !atomic_load(&a->is_done))
        return;
    (void)pthread_join(a->thread, NULL);
    a->is_running = false;
    if (a->catalog->error[0] && !progress_interrupted())
        recorder_warn(r, "no backup is reported, because the files cannot be checked: %s", a->catalog->error);
    take_results(r);
    double rest = REST_PER_WORK * (a->finished_at - a->started_at), for_cpu = REST_PER_CPU * a->cpu_s;
    a->due_at = a->finished_at + (rest > for_cpu ? rest : for_cpu);
    catalog_free(a->catalog);
    mem_free(a->items);
    *a = (struct audit){ .due_at = a->due_at };
}

bool audit_has_passed(const struct recorder *r)
{
    for (const struct source *s = r->sources; s; s = s->next)
        if (s->stream && s->stream->base.offset >= 0 && !s->stream->base.is_checked)
            return false;
    return true;
}

/* The reports wait for files that have never been checked, so those are read at full speed. */
void audit_start_due(struct recorder *r)
{
    struct audit *a = &r->audit;
    if (a->is_running || (progress_now() < a->due_at && audit_has_passed(r)))
        return;
    for (const struct source *source = r->sources; source; source = source->next) {
        struct stream *s = source->stream;
        if (!s || s->base.offset < 0 || s->base.offset > s->end)
            continue;
        a->items = mem_realloc(a->items, (a->n + 1) * sizeof(*a->items));
        a->items[a->n] = (struct audit_item){ s, .base = s->base.offset, .end = s->end };
        memcpy(a->items[a->n++].id, s->id, sizeof(s->id));
    }
    a->is_urgent = !audit_has_passed(r);
    a->started_at = progress_now();
    a->is_running = a->n && pthread_create(&a->thread, NULL, run, r) == 0;
    if (!a->is_running)
        a->n = 0;
}
