/* Turns the points into periods that are restorable or not (see catalog.h).
 *
 * A point stands for the times from its own up to the next point, but for at most POINT_LASTS_MS. choice.c chooses by
 * the same rule. */
#include "catalog.h"
#include "common/memory/alloc.h"

struct builder {
    struct catalog *c;
    struct timeline *t;
    struct period last; /* that the previous point stands for */
    int64_t last_ms;
    size_t last_file;
    uint64_t signature; /* of the layout and the flaws that `last` describes */
    struct restarts restarts;
};

/* Grows an array in the catalog's arena. */
static void *grow(struct catalog *c, void *items, size_t n, size_t size)
{
    if (n & (n - 1))
        return items;
    void *larger = arena_array(&c->arena, 2 * n + 1, size);
    return items ? memcpy(larger, items, n * size) : larger;
}

static const char *keep(struct catalog *c, const char *text)
{
    return arena_printf(&c->arena, "%s", text).p;
}

static void add_period(struct builder *b, struct period p)
{
    struct timeline *t = b->t;
    struct period *last = t->n ? &t->periods[t->n - 1] : NULL;
    if (p.from > p.to)
        return;
    if (!p.cause) {
        t->oldest = t->oldest ? t->oldest : p.from;
        t->newest = p.to;
        t->seconds += p.to - p.from + 1;
    }
    if (last && last->to + 1 == p.from && strcmp(last->slots, p.slots) == 0 &&
        strcmp(last->cause ? last->cause : "", p.cause ? p.cause : "") == 0) {
        last->to = p.to;
        return;
    }
    t->periods = grow(b->c, t->periods, t->n, sizeof(*t->periods));
    t->periods[t->n++] = p;
}

static void end_last_point(struct builder *b, const struct point *next)
{
    if (!b->last_ms)
        return;
    bool lacks_file = (!next || next->file != b->last_file) && points_are_lost_after(b->c, b->last_file);
    int64_t end_ms = lacks_file ? point_second(b->last_ms) * 1000 : b->last_ms + POINT_LASTS_MS;
    b->last.from = b->last.to = point_second(b->last_ms);
    if (next && next->time_ms >= b->last_ms)
        b->last.to = (next->time_ms < end_ms ? next->time_ms : end_ms) / 1000;
    add_period(b, b->last);
    b->t->lacks_files |= lacks_file;
    if (!next || next->time_ms <= end_ms)
        return;
    const char *cause = "the archiver was not running or could not write, or its clock was set";
    if (lacks_file)
        cause = "a file of points is missing or damaged";
    else if (b->c->points.v[next->file].first > b->c->points.v[b->last_file].first + 1)
        cause = "that time has expired";
    add_period(b, (struct period){ b->last.to + 1, next->time_ms / 1000, cause, "0-16383" });
}

static void add_flush(struct builder *b, struct flush_event event)
{
    struct timeline *t = b->t;
    t->flushes = grow(b->c, t->flushes, t->flushes_n, sizeof(*t->flushes));
    t->flushes[t->flushes_n++] = event;
}

static void add_point(void *context, const struct point *p)
{
    struct builder *b = context;
    struct timeline *t = b->t;
    end_last_point(b, p);
    b->last_ms = p->time_ms;
    b->last_file = p->file;
    t->lacks_files |= p->lacks_files;
    restarts_note(&b->restarts, b->c, p);
    for (size_t i = 0; i < b->restarts.n; i++) {
        const struct restart *r = &b->restarts.found[i];
        add_flush(b, (struct flush_event){ p->time_ms / 1000, r->shard.address, r->shard.slots, true, r->second });
    }
    uint64_t signature = p->layout;
    for (const struct shard *s = p->shards; s < p->shards + p->n; s++) {
        signature = signature * 1000003 + (uintptr_t)s->flaw;
        if (s->flush >= 0)
            add_flush(b, (struct flush_event){ p->time_ms / 1000, keep(b->c, s->address), keep(b->c, s->slots) });
    }
    if (!p->flaw) {
        b->last = (struct period){ .slots = "" };
    } else if (signature != b->signature) {
        struct buf slots = BUF_INIT(BUF_UNLIMITED);
        point_missing_slots(b->c, p, &slots);
        b->last = (struct period){ .cause = keep(b->c, p->flaw), .slots = keep(b->c, buf_cstr(&slots)) };
        buf_done(&slots);
    }
    b->signature = signature;
}

bool timeline_read(struct catalog *c, struct timeline *ret_timeline)
{
    struct builder b = { c, ret_timeline };
    *ret_timeline = (struct timeline){ 0 };
    bool ok = points_read_from(c, 0, add_point, &b);
    end_last_point(&b, NULL);
    restarts_done(&b.restarts);
    /* Waiting for the first bases is no gap. The archive only begins later. */
    for (struct timeline *t = ret_timeline;
         t->seconds && t->periods->cause && !strcmp(t->periods->cause, FLAW_NO_BASE);) {
        t->periods++;
        t->n--;
    }
    return ok;
}

int64_t timeline_gap_seconds(const struct timeline *t, int64_t from, int64_t to)
{
    int64_t seconds = 0;
    from = t->oldest > from ? t->oldest : from;
    for (const struct period *p = t->periods; p < t->periods + t->n; p++) {
        int64_t first = p->from > from ? p->from : from, last = p->to < to ? p->to : to;
        seconds += p->cause && first <= last ? last - first + 1 : 0;
    }
    return seconds;
}
