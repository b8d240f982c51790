/* Names the files that the points need but lack (see catalog.h).
 *
 * The offsets show where a file is lacking, and the `sealed` lines of the points have its whole name. */
#include <inttypes.h>

#include "catalog.h"
#include "common/memory/alloc.h"

/* The previous point of a history, so that the next one needs only a look at the bytes after it. */
struct progress {
    int64_t base, offset;
    size_t first_loss; /* since that base */
};

struct finder {
    struct catalog *c;
    struct stored_list named;
    struct keyset paths; /* An item's index is that of its loss. */
    struct buf losses;
    struct progress *progress; /* by the index of a history */
    int64_t second;            /* of the last point */
    size_t open_from;          /* The lost points from this loss on last until the next point. */
};

static struct loss *loss_at(const struct finder *f, size_t i)
{
    return (struct loss *)(void *)f->losses.p + i;
}

static void add(struct finder *f, const char *path, enum stored_kind kind, bool is_missing)
{
    if (keyset_find(&f->paths, 0, bytes_of_str(path)))
        return;
    (void)keyset_add(&f->paths, 0, bytes_of_str(path));
    const struct loss loss = { arena_printf(&f->c->arena, "%s", path).p, is_missing, kind, f->second, f->second };
    (void)buf_append(&f->losses, bytes_of(&loss, sizeof(loss)));
}

static const struct stored *find(const struct stored_list *list, const struct stored *wanted)
{
    for (const struct stored *s = list->v + list->n; s-- > list->v;)
        if (s->kind == wanted->kind && s->history == wanted->history &&
            (s->kind == STORED_LOG ? s->first <= wanted->first && wanted->first < s->end : s->first == wanted->first))
            return s;
    return NULL;
}

/* Adds the file of `list` that should have served, or else the one that is missing from it. Returns it if it is known.
 */
static const struct stored *add_lacking(struct finder *f, const struct stored_list *list, struct stored wanted)
{
    char path[PATH_MAX];
    const struct stored *present = list->n ? find(list, &wanted) : NULL;
    const struct stored *known = present || !f->named.n ? present : find(&f->named, &wanted);
    if (known) {
        add(f, stored_path(f->c, known, path), wanted.kind, !present);
        return known;
    }
    (void)stored_name(f->c->path, wanted.history ? wanted.history->id : NULL, &wanted, true, path);
    bool is_growing = wanted.kind == STORED_LOG && f->c->points.v[f->c->points.n - 1].fd >= 0 &&
                      wanted.first >= history_end(wanted.history);
    if (!is_growing)
        memcpy(strrchr(path, wanted.kind == STORED_POINTS ? '-' : '.'), "-*", sizeof("-*"));
    add(f, path, wanted.kind, true);
    return NULL;
}

/* A base at the offset of a fork can belong to either history. */
static struct history *owner_of_base(const struct finder *f, struct history *h, int64_t offset)
{
    for (int forks = 0; h->parent && offset <= h->fork && forks < SLOTS; forks++, h = h->parent) {
        const struct stored wanted = { STORED_BASE, h, offset };
        if ((h->bases.n && find(&h->bases, &wanted)) || (f->named.n && find(&f->named, &wanted)))
            break;
    }
    return h;
}

static int64_t next_log(const struct history *h, int64_t offset, int64_t otherwise)
{
    for (size_t i = 0; i < h->logs.n; i++)
        if (h->logs.v[i].first > offset)
            return h->logs.v[i].first;
    return otherwise;
}

static bool has_base_at(const struct history *h, int64_t offset)
{
    for (size_t i = 0; i < h->bases.n; i++)
        if (h->bases.v[i].first == offset && !h->bases.v[i].damaged)
            return true;
    return false;
}

static void examine(struct finder *f, const struct point *p, const struct shard *s)
{
    struct progress *done = &f->progress[s->history->index];
    struct history *root = owner_of_base(f, s->history, s->base);
    if (done->base != s->base + 1)
        *done = (struct progress){ s->base + 1, s->base, f->paths.n };
    if (!has_base_at(root, s->base))
        (void)add_lacking(f, &root->bases, (struct stored){ STORED_BASE, root, s->base });
    while (done->offset < s->at) {
        int64_t end = INT64_MAX, hour = f->c->points.v[p->file].hour;
        struct history *h = history_at(s->history, root, done->offset, &end);
        const struct stored *log = history_log(h, done->offset);
        int64_t to = log ? log->to : 0;
        if (!log) {
            log = add_lacking(f, &h->logs, (struct stored){ STORED_LOG, h, done->offset, .hour = hour });
            to = log ? log->end : next_log(h, done->offset, end);
        }
        done->offset = to < end ? to : end;
    }
    for (size_t i = done->first_loss; i < f->paths.n; i++)
        if (loss_at(f, i)->kind != STORED_POINTS)
            loss_at(f, i)->to = f->second;
}

static void end_lost_points(struct finder *f, int64_t second)
{
    for (; f->open_from < f->paths.n; f->open_from++)
        if (loss_at(f, f->open_from)->kind == STORED_POINTS)
            loss_at(f, f->open_from)->to = second;
}

/* A base that is newer than the recorded one makes that unnecessary, and retention may have deleted it. */
static void visit(void *context, const struct point *p)
{
    struct finder *f = context;
    f->second = point_second(p->time_ms);
    end_lost_points(f, f->second);
    for (const struct shard *s = p->shards; s < p->shards + p->n; s++) {
        const struct stored *base = s->needed && s->was_recorded ? history_base(s->history, s->limit, s->at) : NULL;
        if (s->needed && s->was_recorded && (!base || base->first < s->base))
            examine(f, p, s);
    }
}

/* Adds the files of points from the number `first` up to the file `next`. */
static void add_points_before(struct finder *f, int64_t first, const struct stored *next)
{
    enum { NAMED_MAX = 1000 };
    for (int64_t n = first; n < next->first && n < first + NAMED_MAX; n++)
        (void)add_lacking(f, &(struct stored_list){ 0 },
                          (struct stored){ STORED_POINTS, .first = n, .hour = next->hour ? n / FILES_PER_HOUR : 0 });
}

static void add_lost_points(struct finder *f, size_t file)
{
    const struct stored *s = &f->c->points.v[file], *last = &f->c->ends[POINTS_LAST];
    char path[PATH_MAX];
    bool is_last = file + 1 == f->c->points.n;
    if (s->damaged)
        add(f, stored_path(f->c, s, path), STORED_POINTS, false);
    if (!points_are_missing_after(f->c, file))
        return;
    add_points_before(f, s->first + 1, is_last ? last : s + 1);
    if (is_last)
        add(f, stored_path(f->c, last, path), STORED_POINTS, true);
}

static void add_lost_start(struct finder *f)
{
    const struct catalog *c = f->c;
    const struct stored *first = &c->ends[POINTS_FIRST], *last = &c->ends[POINTS_LAST];
    char path[PATH_MAX];
    if (!first->first || (c->points.n && c->points.v[0].first <= first->first))
        return;
    const struct stored *sealed = f->named.n ? find(&f->named, first) : NULL; /* It may have been marked as partial. */
    add(f, stored_path(c, sealed ? sealed : first, path), STORED_POINTS, true);
    add_points_before(f, first->first + 1, c->points.n ? c->points.v : last);
    if (!c->points.n && last->first)
        add(f, stored_path(c, last, path), STORED_POINTS, true);
}

/* Unless it has left a gap between files of points, retention deletes only what precedes the oldest base of a history.
 * Any later file must exist, even if no second happens to need it. */
static void add_unneeded(struct finder *f)
{
    const struct stored_list *points = &f->c->points;
    if (!points->n || points->v[points->n - 1].first - points->v[0].first >= (int64_t)points->n)
        return;
    f->second = 0;
    for (size_t i = 0; i < f->named.n; i++) {
        const struct stored *s = &f->named.v[i];
        struct history *h = s->history;
        if (!h || !h->bases.n || h->bases.v[0].first > s->first || (s->kind == STORED_LOG && history_log(h, s->first)))
            continue;
        const struct stored_list *list = s->kind == STORED_LOG ? &h->logs : &h->bases;
        if (!list->n || !find(list, s))
            (void)add_lacking(f, list, *s);
    }
}

size_t losses_find(struct catalog *c, const struct loss **ret_losses)
{
    struct finder f = { c, .losses = BUF_INIT(BUF_UNLIMITED) };
    c->named = &f.named;
    (void)points_read_from(c, 0, NULL, NULL);
    c->named = NULL;
    f.progress = mem_zalloc((c->n + 1) * sizeof(*f.progress));
    add_lost_start(&f);
    for (size_t i = 0; i < c->points.n && points_read(c, i, visit, &f); i++)
        add_lost_points(&f, i);
    end_lost_points(&f, INT64_MAX);
    add_unneeded(&f);
    size_t n = f.paths.n;
    struct loss *losses = arena_array(&c->arena, n + 1, sizeof(*losses));
    *ret_losses = n ? memcpy(losses, f.losses.p, f.losses.n) : losses;
    buf_done(&f.losses);
    keyset_clear(&f.paths);
    mem_free(f.named.v);
    mem_free(f.progress);
    return n;
}
