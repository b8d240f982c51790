/* Deletes old files (see catalog.h).
 *
 * It counts restorable seconds and never looks at a date, so neither an outage nor a wrong clock shortens what can be
 * restored. Each slot has its own count: the last days of a lost shard stay while the other shards move on. A file of
 * points stays or goes as a whole, together with all that its points need. */
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <unistd.h>

#include "catalog.h"
#include "common/assert.h"
#include "common/memory/alloc.h"
#include "tools/slots/transfer/arguments.h"

struct retention {
    struct catalog *c;
    int64_t keep;
    int64_t seconds, counts[SLOTS]; /* all seconds, and the restorable ones, in the files after the current one */
    bool keeps_log;                 /* Some point that stays needs more than a base. */
    bool has_expired;               /* Some later file goes. */
    int64_t next_second;            /* of the first point after the current file */
    /* the current file */
    int64_t added[SLOTS], added_seconds, first_second, second;
    bool is_wanted;                /* It has a point that some slot needs. */
    bool has_base, needs_old_base; /* Some point has a base; one of those would otherwise be deleted. */
    uint64_t layout;
    struct tally {
        char *slots;
        bool wanted;
        int64_t restorable;
    } * tallies; /* one for each shard of the layout */
    size_t tallies_n;
};

/* ---- Counting ---- */

static void end_layout(struct retention *r)
{
    for (const struct tally *t = r->tallies; t < r->tallies + r->tallies_n; t++) {
        uint8_t slots[SLOTS] = { 0 };
        (void)slot_ranges_parse(t->slots, slots, 1);
        for (const uint8_t *s = slots; (s = memchr(s, 1, (size_t)(slots + SLOTS - s))); s++)
            r->added[s - slots] += t->restorable;
        mem_free(t->slots);
    }
    r->tallies_n = 0;
}

static void begin_layout(struct retention *r, const struct point *p)
{
    end_layout(r);
    r->layout = p->layout;
    r->tallies = mem_realloc(r->tallies, (p->n + 1) * sizeof(*r->tallies));
    for (const struct shard *shard = p->shards; shard < p->shards + p->n; shard++) {
        struct tally *t = &r->tallies[r->tallies_n++];
        uint8_t slots[SLOTS] = { 0 };
        *t = (struct tally){ mem_strdup(shard->slots) };
        (void)(slot_ranges_parse(shard->slots, slots, 1) && slot_ranges_parse(shard->importing, slots, 1));
        for (const uint8_t *s = slots; !t->wanted && (s = memchr(s, 1, (size_t)(slots + SLOTS - s))); s++)
            t->wanted = r->counts[s - slots] < r->keep;
    }
}

static bool stays(const struct stored *s)
{
    int64_t from = s->history->keep_from;
    return s->kept_for != INT64_MAX || (s->kind == STORED_BASE ? s->first >= from : s->end > from);
}

/* A second can have several points, but it counts only once. */
static void count_point(void *context, const struct point *p)
{
    struct retention *r = context;
    if (p->layout != r->layout)
        begin_layout(r, p);
    ASSERT(r->tallies_n == p->n);
    int64_t second = point_second(p->time_ms);
    bool counts = second != r->second && second != r->next_second;
    r->second = second;
    r->first_second = p->number ? r->first_second : second;
    r->added_seconds += counts;
    for (size_t i = 0; i < p->n; i++) {
        const struct shard *s = &p->shards[i];
        if (s->flaw)
            continue;
        r->tallies[i].restorable += counts;
        r->is_wanted |= r->tallies[i].wanted;
        r->has_base = true;
        r->needs_old_base |= !stays(history_base(s->history, s->limit, s->at));
    }
}

/* ---- Marking what stays ---- */

static void keep_from(struct history *h, int64_t offset)
{
    h->keep_from = offset < h->keep_from ? offset : h->keep_from;
}

/* It goes backward, and stops at a log that an earlier call has reached from this base or an older one. */
static void keep_logs(struct history *h, const struct stored *base, int64_t at)
{
    while (at > base->first) {
        int64_t end = at;
        struct history *owner = history_at(h, base->history, at - 1, &end);
        struct stored *log = history_log(owner, at - 1);
        ASSERT(log); /* history_base has found every byte. */
        if (log->kept_for <= base->first)
            return;
        log->kept_for = base->first;
        at = owner != base->history && log->first < owner->fork ? owner->fork : log->first;
    }
}

/* The newest files also keep what follows their points, because the next ones will need that. A point of theirs that is
 * not restorable keeps its log, because its base may still be on the way. */
static void keep_point(void *context, const struct point *p)
{
    struct retention *r = context;
    for (const struct shard *s = p->shards; s < p->shards + p->n; s++) {
        struct stored *base = history_base(s->history, s->limit, s->at);
        if (base) {
            base->kept_for = base->first;
            keep_logs(s->history, base, s->at);
            r->keeps_log |= s->at > base->first;
        }
        if (r->has_expired)
            continue;
        struct history *h = s->history;
        for (; base && h != base->history; h = h->parent)
            keep_from(h, 0);
        keep_from(h, base ? base->first : s->limit);
    }
}

/* Points are small. While their bases and logs have to stay for later points, deleting them would free nothing. Without
 * writes there is never a new base, so the points of an idle deployment do expire. */
static bool decide(struct retention *r, size_t file, bool next_stays)
{
    r->is_wanted = r->has_base = r->needs_old_base = false;
    r->second = r->added_seconds = 0;
    memset(r->added, 0, sizeof(r->added));
    (void)points_read(r->c, file, count_point, r);
    end_layout(r);
    bool is_free = next_stays && r->keeps_log && !r->needs_old_base && (r->has_base || r->c->points.v[file].damaged);
    bool is_kept = r->seconds < r->keep || r->is_wanted || is_free;
    if (is_kept)
        (void)points_read(r->c, file, keep_point, r);
    r->next_second = r->first_second;
    r->seconds += r->added_seconds;
    for (int s = 0; s < SLOTS; s++)
        r->counts[s] += r->added[s];
    return is_kept;
}

/* ---- Deleting ---- */

/* The archiver is still creating files in the directories of the last hour. */
static void delete_file(struct catalog *c, const struct stored *s)
{
    char path[PATH_MAX];
    if (s->fd >= 0 || c->error[0])
        return;
    if (unlink(stored_path(c, s, path)) < 0 && errno != ENOENT)
        (void)catalog_fail(c, "cannot delete %s: %s", path, strerror(errno));
    bool is_over = s->hour < c->points.v[c->points.n - 1].hour || (s->history && s->history->keep_from == INT64_MAX);
    int folders = s->kind == STORED_BASE || !is_over ? 0 : (s->kind == STORED_LOG) + (s->hour ? 2 : 0);
    while (folders-- > 0 && rmdir(dirname(path)) == 0)
        continue;
}

/* Readers must be able to tell the files that have expired between two others from lost ones. */
static void mark_expired(struct catalog *c, const bool *kept)
{
    char path[PATH_MAX];
    const struct stored *v = c->points.v, *before = NULL;
    for (size_t i = 0; i < c->points.n; before = kept[i] ? &v[i] : before, i++) {
        if (!kept[i] || !before || before + 1 == &v[i])
            continue;
        int fd = open(expired_path(c, before, &v[i], path), O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
        if (fd >= 0)
            (void)close(fd);
    }
}

/* Points go first, so that an interruption leaves none without its files. */
static void delete_unneeded(struct catalog *c, const bool *kept)
{
    char path[PATH_MAX];
    const struct stored *v = c->points.v;
    ASSERT(kept[c->points.n - 1]);
    mark_expired(c, kept);
    const struct stored *first = v;
    while (!kept[first - v])
        first++;
    if (first != v)
        ends_mark(c->path, POINTS_FIRST, first);
    for (size_t i = 0; i + 1 < c->points.n; i++) {
        if (!kept[i])
            delete_file(c, &v[i]);
        if (!(kept[i] && kept[i + 1]) && v[i + 1].first != v[i].first + 1)
            (void)unlink(expired_path(c, &v[i], &v[i + 1], path));
    }
    for (size_t i = 0; i < 2 * c->n; i++) {
        const struct stored_list *list = i % 2 ? &c->histories[i / 2]->logs : &c->histories[i / 2]->bases;
        for (size_t k = 0; k < list->n; k++)
            if (!stays(&list->v[k]))
                delete_file(c, &list->v[k]);
    }
}

static void forget_marks(struct catalog *c)
{
    for (size_t i = 0; i < c->n; i++) {
        struct history *h = c->histories[i];
        h->keep_from = INT64_MAX;
        for (size_t k = 0; k < h->bases.n; k++)
            h->bases.v[k].kept_for = INT64_MAX;
        for (size_t k = 0; k < h->logs.n; k++)
            h->logs.v[k].kept_for = INT64_MAX;
    }
}

bool retention_apply(struct catalog *c, int64_t keep)
{
    ASSERT(keep > 0);
    /* A point can need a fork that only an earlier file states. */
    if (!points_read_from(c, 0, NULL, NULL))
        return false;
    forget_marks(c);
    struct retention *r = mem_zalloc(sizeof(*r));
    bool *kept = mem_zalloc(c->points.n + 1);
    r->c = c;
    r->keep = keep;
    r->layout = UINT64_MAX;
    for (size_t i = c->points.n; i-- > 0 && !c->error[0];) {
        kept[i] = decide(r, i, kept[i + 1]);
        r->has_expired |= !kept[i];
    }
    /* Files whose points are missing may be needed again, so they only go together with points that have expired. */
    if (r->has_expired && !c->error[0] && archive_lock_try(&c->lock)) {
        delete_unneeded(c, kept);
        archive_lock_release(&c->lock);
    }
    mem_free(r->tallies);
    mem_free(r);
    mem_free(kept);
    return !c->error[0];
}
