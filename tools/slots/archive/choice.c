/* Chooses the point that restores a time (see catalog.h), by the same rule with which timeline.c lists the times. */
#include "catalog.h"
#include "common/assert.h"

enum { RECENT_FILES = 3 };

const struct place *choice_found(const struct choice *s, size_t back)
{
    ASSERT(back < s->found_n && back < CANDIDATES);
    return &s->found[(s->found_n - 1 - back) % CANDIDATES];
}

static bool last_point_fits(const struct choice *s, const struct point *next)
{
    if (!s->is_last_good)
        return false;
    const struct place *last = choice_found(s, 0);
    if (!next || (next->file != last->file && points_are_lost_after(s->c, last->file)))
        return s->until_ms == point_second(last->time_ms) * 1000;
    return s->until_ms - last->time_ms <= POINT_LASTS_MS;
}

/* If the clock has repeated a time, the first point that fits stays chosen. */
static void consider(void *context, const struct point *p)
{
    struct choice *s = context;
    bool is_before = !s->until_ms || p->time_ms < s->until_ms;
    if (s->until_ms && s->is_last_good && (!is_before || p->time_ms < choice_found(s, 0)->time_ms))
        s->is_final |= last_point_fits(s, p);
    if (s->is_final || (s->skips && s->skips(s->context, p)))
        return;
    s->is_last_good = is_before && !p->flaw;
    s->lacks_files = !s->is_last_good && (s->lacks_files || p->lacks_files);
    if (s->is_last_good)
        s->found[s->found_n++ % CANDIDATES] = (struct place){ p->file, p->number, p->time_ms };
}

static bool may_have_time(const struct choice *s, size_t file)
{
    const struct stored *v = s->c->points.v;
    int64_t until = s->until_ms / 1000;
    if (!until)
        return file + RECENT_FILES >= s->c->points.n;
    return v[file].end <= until + 2 &&
           (file + 1 == s->c->points.n || v[file + 1].end >= until - 2 * CANDIDATES || v[file + 1].end < v[file].end);
}

/* The names of the files are only a hint, because the clock may have been set while one was written. The first
 * file is always read, because it tells which archive this is, but its points would hide those of skipped files. */
static bool search(struct choice *s, bool everywhere)
{
    s->found_n = 0;
    s->is_final = s->is_last_good = s->lacks_files = false;
    for (size_t i = 0; i < s->c->points.n && !s->is_final; i++) {
        bool is_candidate = everywhere || may_have_time(s, i);
        if ((is_candidate || i == 0) && !points_read(s->c, i, is_candidate ? consider : NULL, s))
            return false;
        s->lacks_files |= s->c->points.v[i].damaged || (i + 1 == s->c->points.n && points_are_missing_after(s->c, i));
    }
    return s->found_n && (!s->until_ms || s->is_final || last_point_fits(s, NULL));
}

bool choice_search(struct choice *s)
{
    if (!search(s, false) && !search(s, true))
        return false;
    int64_t age_ms = s->until_ms - choice_found(s, 0)->time_ms;
    ASSERT(!s->until_ms || age_ms > 0); /* The point has no write from that time on. */
    ASSERT(!s->until_ms || age_ms <= POINT_LASTS_MS);
    return true;
}
