/* Deletes old files (see catalog.h).
 *
 * It counts restorable points and never looks at a date, so neither an outage nor a wrong clock shortens what can be
 * restored. Each slot has its own count: the last days of a lost shard stay while the other shards move on. */
#include <errno.h>
#include <sys/file.h>
#include <unistd.h>

#include "catalog.h"
#include "common/memory/alloc.h"
#include "tools/slots/transfer/arguments.h"

struct retention {
    int64_t keep;
    int64_t points, counts[SLOTS]; /* all points, and the restorable ones, in the files after the current one */
    /* the current file */
    int64_t added[SLOTS], added_points;
    bool needed;
    uint64_t layout;
    struct tally {
        char *slots;
        bool wanted;
        int64_t restorable;
    } * tallies; /* one for each shard of the layout */
    size_t tallies_n;
};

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
    bool any_wanted = false;
    r->tallies = mem_realloc(r->tallies, (p->n + 1) * sizeof(*r->tallies));
    for (const struct shard *shard = p->shards; shard < p->shards + p->n; shard++) {
        struct tally *t = &r->tallies[r->tallies_n++];
        uint8_t slots[SLOTS] = { 0 };
        *t = (struct tally){ mem_strdup(shard->slots), r->points < r->keep };
        (void)(slot_ranges_parse(shard->slots, slots, 1) && slot_ranges_parse(shard->importing, slots, 1));
        for (const uint8_t *s = slots; !t->wanted && (s = memchr(s, 1, (size_t)(slots + SLOTS - s))); s++)
            t->wanted = r->counts[s - slots] < r->keep;
        any_wanted |= t->wanted;
    }
    /* Points stay whole, unless some slots have been missing for longer than --keep. */
    for (size_t i = 0; i < p->n; i++)
        r->tallies[i].wanted |= any_wanted && r->points < 2 * r->keep;
}

static void keep_from(struct history *h, int64_t offset)
{
    h->keep_from = offset < h->keep_from ? offset : h->keep_from;
}

/* A recent point that is not restorable keeps its log, because its base may still be on the way. */
static void count_point(void *context, const struct point *p)
{
    struct retention *r = context;
    if (p->layout != r->layout)
        begin_layout(r, p);
    r->added_points++;
    for (size_t i = 0; i < p->n; i++) {
        const struct shard *s = &p->shards[i];
        r->tallies[i].restorable += !s->flaw;
        if (s->flaw ? r->points >= r->keep : !r->tallies[i].wanted)
            continue;
        r->needed = true;
        const struct stored *base = history_base(s->history, s->limit, s->at);
        struct history *h = s->history;
        for (; base && h != base->history; h = h->parent)
            keep_from(h, 0);
        keep_from(h, base ? base->first : s->limit);
    }
}

static void delete_file(struct catalog *c, const struct stored *s)
{
    char path[PATH_MAX];
    if (s->fd < 0 && !c->error[0] && unlink(stored_path(c, s, path)) < 0 && errno != ENOENT)
        (void)catalog_fail(c, "cannot delete %s: %s", path, strerror(errno));
}

static void trim_history(struct catalog *c, const struct history *h)
{
    for (size_t i = 0; i < h->bases.n && h->bases.v[i].first < h->keep_from; i++)
        delete_file(c, &h->bases.v[i]);
    for (size_t i = 0; i < h->logs.n && h->logs.v[i].end <= h->keep_from; i++)
        delete_file(c, &h->logs.v[i]);
    if (h->keep_from == INT64_MAX)
        (void)rmdir(arena_printf(&c->arena, "%s/log/%s", c->path, h->id).p);
}

bool retention_apply(struct catalog *c, int64_t keep)
{
    struct retention *r = mem_zalloc(sizeof(*r));
    bool *needed = mem_zalloc(c->points.n + 1), any_unneeded = false;
    r->keep = keep;
    r->layout = UINT64_MAX;
    for (size_t i = 0; i < c->n; i++)
        c->histories[i]->keep_from = INT64_MAX;
    for (size_t i = c->points.n; i-- > 0 && !c->error[0];) {
        r->needed = r->points < keep;
        (void)points_read(c, i, count_point, r);
        end_layout(r);
        needed[i] = r->needed;
        any_unneeded |= !r->needed;
        r->points += r->added_points;
        for (int s = 0; s < SLOTS; s++)
            r->counts[s] += r->added[s];
        r->added_points = 0;
        memset(r->added, 0, sizeof(r->added));
    }
    /* Files whose points are missing may be needed again, so they only go together with points that have expired. */
    if (any_unneeded && flock(c->lock, LOCK_EX | LOCK_NB) == 0) {
        for (size_t i = 0; i < c->points.n; i++)
            if (!needed[i])
                delete_file(c, &c->points.v[i]);
        for (size_t i = 0; i < c->n; i++)
            trim_history(c, c->histories[i]);
        (void)flock(c->lock, LOCK_UN);
    }
    mem_free(r->tallies);
    mem_free(r);
    mem_free(needed);
    return !c->error[0];
}
