/* Resamples history series into points of equal duration, for HISTORY GET and for the charts of reports. */
#pragma once

#include <stdint.h>

#include "server/observe/image.h"

enum resample_mode {
    RESAMPLE_MEAN, /* the mean, except for series of kind MAX */
    RESAMPLE_MAX,  /* the maximum */
};

struct resampled {
    int64_t from_s, step_s; /* point i covers the step_s seconds after from_s + i * step_s */
    int points, series_n;
    uint8_t series[SERIES_N]; /* the series of each column */
    uint32_t *seconds;        /* seconds with data in each point; 0 if the server was down */
    float *cells;             /* indexed by point, then by column */
};

#define RESAMPLE_POINTS_MAX 3600

/* Creates at most `points` points of whole seconds. `wanted` is a bit mask of series. */
void resample(struct resampled *, const struct history_image *, int64_t from_s, int64_t to_s, int points,
              uint64_t wanted, enum resample_mode);
void resampled_done(struct resampled *);
static inline float resampled_at(const struct resampled *g, int point, int column) /* valid if seconds[point] */
{
    return g->cells[(size_t)point * (size_t)g->series_n + (size_t)column];
}
