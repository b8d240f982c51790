/* See resample.h. */
#include "server/observe/resample.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "server/observe/samples.h"

_Static_assert(SERIES_N <= 64, "a bit each");

static bool keeps_max(const struct resampled *g, int column, enum resample_mode value)
{
    return value == RESAMPLE_MAX || series_info[g->series[column]].kind == SERIES_KIND_MAX;
}

static void add(struct resampled *g, int64_t point, const struct sample *s, int64_t seconds, enum resample_mode value)
{
    float *cell = g->cells + (size_t)point * (size_t)g->series_n;
    bool first = g->seconds[point] == 0;
    g->seconds[point] += (uint32_t)seconds;
    for (int i = 0; i < g->series_n; i++) {
        int series = g->series[i];
        if (!keeps_max(g, i, value))
            cell[i] += (s->mean[series] - cell[i]) * (float)seconds / (float)g->seconds[point];
        else if (first || s->max[series] > cell[i])
            cell[i] = s->max[series];
    }
}

void resample(struct resampled *g, const struct history_image *image, int64_t from_s, int64_t to_s, int points,
              uint64_t wanted, enum resample_mode value)
{
    ASSERT(points > 0 && points <= RESAMPLE_POINTS_MAX);
    int64_t range = to_s > from_s ? to_s - from_s : 0;
    *g = (struct resampled){ .from_s = from_s, .step_s = range > points ? (range + points - 1) / points : 1 };
    g->points = (int)((range + g->step_s - 1) / g->step_s);
    for (int i = 0; i < SERIES_N; i++)
        if (wanted >> i & 1)
            g->series[g->series_n++] = (uint8_t)i;
    g->seconds = mem_zalloc(((size_t)g->points + 1) * sizeof(*g->seconds));
    g->cells = mem_zalloc(((size_t)g->points * (size_t)g->series_n + 1) * sizeof(*g->cells));

    struct samples rows;
    struct sample s;
    samples_begin(&rows, image, from_s, to_s);
    while (samples_next(&rows, &s))
        for (int64_t at = s.first_s, end; at <= s.last_s; at = end + 1) {
            int64_t point = (at - from_s - 1) / g->step_s;
            end = from_s + (point + 1) * g->step_s;
            end = end < s.last_s ? end : s.last_s;
            add(g, point, &s, end - at + 1, value);
        }
}

void resampled_done(struct resampled *g)
{
    mem_free(g->seconds);
    mem_free(g->cells);
}
