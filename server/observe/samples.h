/* Iterates over a history in write order: first the minutes, then the seconds that are still kept. It works the same on
 * the running server's history and on one from a file. */
#pragma once

#include "server/observe/image.h"

/* The values for the seconds first_s to last_s. A second is identified by its end time. */
struct sample {
    int64_t first_s, last_s;
    const float *mean, *max; /* indexed by series; equal for a single second */
};

struct samples {
    const struct history_image *image;
    int64_t from_s, to_s;
    uint64_t minute, minutes_end, second;
    int64_t seconds_from_s; /* earlier times are covered only by minutes */
    int64_t last_s;         /* end of the previous sample, or 0 */
};

/* Starts iterating over the seconds after from_s, up to and including to_s. */
void samples_begin(struct samples *, const struct history_image *, int64_t from_s, int64_t to_s);
bool samples_next(struct samples *, struct sample *ret_sample);
/* Return the time of the newest and of the oldest second that is kept, or 0 if there is none. */
int64_t samples_newest(const struct history_image *);
int64_t samples_oldest_second(const struct history_image *);
