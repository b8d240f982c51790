/* See report.h. */
#include "server/observe/report.h"

#include <math.h>
#include <stdlib.h>

#include "server/observe/doctor.h"
#include "server/observe/resample.h"
#include "server/observe/samples.h"

/* A baseline needs BEFORE_LEAST_S of data, because the first seconds of a server are not typical. */
enum { BEFORE_S = 3600, BEFORE_LEAST_S = 10, CELL_S = 10, CELL_OLD_S = 60, CELLS_MAX = 1440, MEDIAN_OF = 60 };

/* The series that can be reported. Changes smaller than `least` are insignificant, such as 3 errors instead of 1. */
enum change {
    RISES = 1,
    FALLS = 2,
    BOTH = 3,
    ACCUMULATES = 4 | RISES, /* grows while a problem lasts, so its median in the range is no baseline */
};
static const struct watched {
    enum series series;
    enum change change;
    float least;
} watched[] = {
    { SERIES_LOOP_BUSY, RISES, 0.2f },
    { SERIES_LOOP_WAIT, RISES, 0.1f },
    { SERIES_TURN_MAX, RISES, 0.02f },
    { SERIES_CPU_THROTTLED, RISES, 0.05f },
    { SERIES_MAJOR_FAULTS, RISES, 50 },
    { SERIES_COMMANDS, BOTH, 100 },
    { SERIES_WRITES, RISES, 100 },
    { SERIES_ERRORS, RISES, 5 },
    { SERIES_REJECTED, RISES, 5 },
    { SERIES_COMMAND_MAX, RISES, 0.02f },
    { SERIES_SLOW_COMMANDS, RISES, 5 },
    { SERIES_SCRIPTS_SHARE, RISES, 0.2f },
    { SERIES_NET_IN, RISES, 1e6f },
    { SERIES_NET_OUT, RISES, 1e6f },
    { SERIES_CLIENTS, BOTH, 20 },
    { SERIES_CLIENTS_BLOCKED, RISES, 20 },
    { SERIES_CLIENTS_NEW, RISES, 20 },
    { SERIES_CLIENTS_REFUSED, RISES, 1 },
    { SERIES_CLIENTS_KILLED, RISES, 1 },
    { SERIES_CLIENTS_MEMORY, RISES, 1e7f },
    { SERIES_OUTPUT_WAITING, RISES, 1e6f },
    { SERIES_AUTH_DENIED, RISES, 1 },
    { SERIES_MEMORY_USED, BOTH, 2e7f },
    { SERIES_MEMORY_RSS, RISES, 5e7f },
    { SERIES_MEMORY_LIMIT_SHARE, RISES, 0.2f },
    { SERIES_KEYS, FALLS, 1000 },
    { SERIES_EXPIRY_LATE, RISES, 5 },
    { SERIES_EVICTED, RISES, 10 },
    { SERIES_OOM_REFUSED, RISES, 1 },
    { SERIES_COW_BYTES, RISES, 5e7f },
    { SERIES_AOF_WRITE_MAX, RISES, 0.05f },
    { SERIES_AOF_FSYNC_MAX, RISES, 0.1f },
    { SERIES_AOF_UNSYNCED, RISES, 1e7f },
    { SERIES_DISK_FREE, FALLS, 1e9f },
    { SERIES_REPLICAS, FALLS, 0.5f },
    { SERIES_REPLICA_LAG_MAX, ACCUMULATES, 1 },
    { SERIES_REPLICA_BEHIND_MAX, ACCUMULATES, 1e7f },
    { SERIES_DATA_AGE, ACCUMULATES, 1 },
    { SERIES_MASTER_LINK, FALLS, 0.2f },
    { SERIES_BACKLOG_WINDOW, FALLS, 30 },
    { SERIES_SPILLED, RISES, 1e6f },
    { SERIES_SLOTS_OWNED, FALLS, 100 },
    { SERIES_REDIRECTS, RISES, 10 },
    { SERIES_CROSSSLOT, RISES, 5 },
    { SERIES_NODES_DOWN, RISES, 0.5f },
};
enum { WATCHED_N = sizeof(watched) / sizeof(*watched) };

static const float unusual = 1.5f;      /* times the usual value */
static const float beyond_range = 1.1f; /* times the limits of the hour before */

/* ---- a range in cells ---- */

struct cells {
    struct resampled mean, worst;
};

struct column {
    bool known;
    float median, min, max; /* median and min of the means, max of the maxima */
};

static int by_value(const void *a, const void *b)
{
    float x = *(const float *)a, y = *(const float *)b;
    return (x > y) - (x < y);
}

static struct column summarize(const struct cells *c, int column)
{
    struct column r = { .known = false };
    float some[MEDIAN_OF];
    int n = 0, each = c->mean.points / MEDIAN_OF + 1;
    for (int i = 0; i < c->mean.points; i++) {
        if (!c->mean.seconds[i])
            continue;
        float mean = resampled_at(&c->mean, i, column), worst = resampled_at(&c->worst, i, column);
        if (worst < 0) /* the value was unknown */
            continue;
        r.min = !r.known || mean < r.min ? mean : r.min;
        r.max = !r.known || worst > r.max ? worst : r.max;
        if (n < MEDIAN_OF && (!r.known || i % each == 0))
            some[n++] = mean;
        r.known = true;
    }
    qsort(some, (size_t)n, sizeof(*some), by_value);
    r.median = n ? some[n / 2] : 0;
    return r;
}

static void cells_init(struct cells *c, const struct history_image *image, int64_t from_s, int64_t to_s, int64_t cell_s,
                       uint64_t wanted)
{
    int64_t points = (to_s - from_s + cell_s - 1) / cell_s;
    points = points < 1 ? 1 : points > CELLS_MAX ? CELLS_MAX : points;
    resample(&c->mean, image, from_s, to_s, (int)points, wanted, RESAMPLE_MEAN);
    resample(&c->worst, image, from_s, to_s, (int)points, wanted, RESAMPLE_MAX);
}

static void cells_done(struct cells *c)
{
    resampled_done(&c->mean);
    resampled_done(&c->worst);
}

/* ---- choosing ---- */

struct finding {
    const struct watched *of;
    float strength; /* how many times the usual value */
    bool falls;
    bool knows_before; /* otherwise `before` comes from the range itself */
    float before;
};

static struct finding judge(const struct watched *w, const struct column *before, const struct column *now)
{
    float own_baseline = w->change == ACCUMULATES ? now->min : now->median;
    struct finding f = { .of = w, .before = before->known ? before->median : own_baseline };
    f.knows_before = before->known;
    float high = before->known ? before->max : f.before, low = before->known ? before->min : f.before;
    float rise = (now->max + w->least) / (f.before + w->least), fall = (f.before + w->least) / (now->min + w->least);
    bool rises = w->change & RISES && now->max > high * beyond_range;
    bool falls = w->change & FALLS && now->min * beyond_range < low;
    f.falls = falls && (!rises || fall > rise);
    f.strength = f.falls ? fall : rises ? rise : 0;
    return f;
}

static int by_strength(const void *a, const void *b)
{
    const struct finding *x = a, *y = b;
    return (x->strength < y->strength) - (x->strength > y->strength);
}

/* Finds the worst value in the individual samples, because means hide it. A fall counts only after the value was
 * `high`, because a new server starts at zero. */
static void find_worst(struct report_line *l, const struct history_image *image, int64_t from_s, int64_t to_s,
                       bool high)
{
    struct samples rows;
    struct sample s;
    l->worst = NAN;
    samples_begin(&rows, image, from_s, to_s);
    while (samples_next(&rows, &s)) {
        float v = l->falls ? s.mean[l->series] : s.max[l->series];
        high = high || v >= l->before;
        if (l->falls && !high)
            continue;
        if (!isnan(l->worst) && (l->falls ? v >= l->worst : v <= l->worst))
            continue;
        l->worst = v;
        l->worst_s = s.last_s;
    }
}

/* Confirms a fall, or else tries a rise. Returns false if neither is significant. */
static bool find_change(struct report_line *l, const struct history_image *image, const struct report *r,
                        const struct finding *f)
{
    find_worst(l, image, r->from_s, r->to_s, f->knows_before);
    float least = f->of->least;
    if (!l->falls || l->before + least >= unusual * (l->worst + least))
        return true;
    if (!(f->of->change & RISES))
        return false;
    l->falls = false;
    find_worst(l, image, r->from_s, r->to_s, true);
    return l->worst + least >= unusual * (l->before + least);
}

static void draw(struct report_line *l, const struct history_image *image, const struct report *r)
{
    struct resampled g;
    resample(&g, image, r->from_s, r->to_s, REPORT_BARS, 1ull << l->series, l->falls ? RESAMPLE_MEAN : RESAMPLE_MAX);
    l->bars = g.points;
    for (int i = 0; i < g.points; i++)
        l->bar[i] = g.seconds[i] && !r->away[i] ? resampled_at(&g, i, 0) : NAN;
    resampled_done(&g);
}

/* Records the downtime between the samples at after_s and before_s. */
static void note_gap(struct report *r, int64_t after_s, int64_t before_s)
{
    int64_t step = (r->to_s - r->from_s + REPORT_BARS - 1) / REPORT_BARS;
    int64_t first = (after_s > r->from_s ? after_s : r->from_s) - r->from_s, last = before_s - r->from_s - 2;
    if (first > last)
        return;
    r->away_s += last - first + 1;
    for (int64_t bar = first / step; bar <= last / step; bar++)
        r->away[bar] = true;
}

/* Finds the downtime and the end of the baseline. Time before the first start is trimmed from the range instead. */
static void find_gaps(struct report *r, const struct history_image *image)
{
    enum { START_S = 2 }; /* the start event precedes the first row */
    struct samples rows;
    struct sample s;
    int64_t last = 0;
    samples_begin(&rows, image, 0, r->to_s);
    while (samples_next(&rows, &s)) {
        if (s.first_s <= r->from_s)
            r->before_to_s = s.last_s < r->from_s ? s.last_s : r->from_s;
        if (!last && s.first_s - START_S - 1 > r->from_s)
            r->from_s = s.first_s - START_S - 1;
        if (last)
            note_gap(r, last, s.first_s);
        if (s.last_s > r->from_s)
            r->known_s += s.last_s - (s.first_s > r->from_s ? s.first_s - 1 : r->from_s);
        last = s.last_s;
    }
}

/* The baseline is the last known hour before the range, however long ago, so that it survives a restart. */
static void take_before(struct cells *c, struct report *r, const struct history_image *image, int64_t cell_s,
                        uint64_t wanted)
{
    int64_t to_s = r->before_to_s, known_s = 0;
    cells_init(c, image, to_s - BEFORE_S, to_s, cell_s, wanted);
    for (int i = 0; i < c->mean.points; i++)
        known_s += c->mean.seconds[i];
    if (known_s < BEFORE_LEAST_S)
        r->before_to_s = 0;
}

static uint64_t watched_bits(void)
{
    uint64_t bits = 0;
    for (int i = 0; i < WATCHED_N; i++)
        bits |= 1ull << watched[i].series;
    return bits;
}

static int column_of(const struct resampled *g, enum series series)
{
    int i = 0;
    while (g->series[i] != series)
        i++;
    return i;
}

void report_make(struct report *r, const struct history_image *image, int64_t from_s, int64_t to_s)
{
    *r = (struct report){ .from_s = from_s, .to_s = to_s };
    find_gaps(r, image);
    from_s = r->from_s;

    /* Use the same cell length for both ranges, because longer cells smooth out dips. */
    bool by_second =
        image->head.next_second <= HISTORY_SECONDS || r->before_to_s - BEFORE_S >= samples_oldest_second(image);
    int64_t cell_s = by_second ? CELL_S : CELL_OLD_S;
    struct cells before, now;
    take_before(&before, r, image, cell_s, watched_bits());
    if (!r->before_to_s && by_second)
        cell_s = 1; /* the range's own median needs many cells */
    cells_init(&now, image, from_s, to_s, cell_s, watched_bits());
    struct finding found[WATCHED_N];
    for (int i = 0; i < WATCHED_N; i++) {
        int column = column_of(&now.mean, watched[i].series);
        struct column was = summarize(&before, column), is = summarize(&now, column);
        was.known = was.known && r->before_to_s;
        found[i] = judge(&watched[i], &was, &is);
    }
    qsort(found, WATCHED_N, sizeof(*found), by_strength);
    for (int i = 0; i < WATCHED_N && r->lines < REPORT_LINES && r->known_s && found[i].strength >= unusual; i++) {
        struct report_line *l = &r->line[r->lines++];
        *l = (struct report_line){ .series = (int)found[i].of->series, .falls = found[i].falls };
        l->before = found[i].before;
        if (find_change(l, image, r, &found[i]))
            draw(l, image, r);
        else
            r->lines--;
    }
    cells_done(&before);
    cells_done(&now);
}

struct report_events report_events(const struct report *r, const struct events *events)
{
    uint64_t next = events->next > EVENTS_KEPT ? events->next - EVENTS_KEPT : 0;
    return (struct report_events){ .events = events, .next = next, .from_s = r->from_s, .to_s = r->to_s };
}

const struct event *report_events_next(struct report_events *w)
{
    while (w->next < w->events->next) {
        const struct event *e = events_at(w->events, w->next++);
        int64_t at_s = (int64_t)(e->at_ms / 1000);
        if (e->kind < EVENT_KINDS && e->times && at_s >= w->from_s && at_s <= w->to_s)
            return e;
    }
    return NULL;
}

void report_likely(struct buf *b, const struct report *r, const struct report_source *s)
{
    (void)doctor_cause(s->image, s->events, (uint64_t)r->from_s * 1000, (uint64_t)r->to_s * 1000 + 999, b);
}
