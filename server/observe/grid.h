/* Some series of the history over time, in points of equal length: what HISTORY GET answers and lines are drawn of. */
#pragma once

#include <stdint.h>

#include "server/observe/image.h"

enum grid_value {
    GRID_MEAN,  /* but the maximum of series that are maxima already */
    GRID_WORST, /* the maximum of each */
};

struct grid {
    int64_t from_s, step_s; /* point i is about the seconds after from_s + i * step_s */
    int points, series_n;
    uint8_t series[SERIES_N]; /* of each column */
    uint32_t *seconds;        /* by point: how many of its seconds are known; 0: the server was away */
    float *cells;             /* by point, then by column */
};

#define GRID_POINTS_MAX 3600

/* At most `points` of them, of whole seconds. `wanted`: a bit a series. */
void grid_init(struct grid *, const struct history_image *, int64_t from_s, int64_t to_s, int points, uint64_t wanted,
               enum grid_value);
void grid_done(struct grid *);
static inline float grid_at(const struct grid *g, int point, int column) /* if seconds[point] */
{
    return g->cells[(size_t)point * (size_t)g->series_n + (size_t)column];
}
