/* The rows of a history in the order in which they were written: minutes, and then the seconds that are still kept.
 * Pure: it works on the history of this server as on one that was read from a file. */
#pragma once

#include "server/observe/image.h"

/* Figures of the seconds from first_s to last_s. A second has the name of its end. */
struct sample {
    int64_t first_s, last_s;
    const float *mean, *max; /* of each series; the same for a single second */
};

struct samples {
    const struct history_image *image;
    int64_t from_s, to_s;
    uint64_t minute, minutes_end, second;
    int64_t seconds_from_s; /* the seconds before are known from minutes only */
    int64_t last_s;         /* of the sample before; 0: there is none */
};

/* Samples of the seconds after from_s, up to to_s. */
void samples_begin(struct samples *, const struct history_image *, int64_t from_s, int64_t to_s);
bool samples_next(struct samples *, struct sample *ret_sample);
/* The times of the newest second and of the oldest that is kept; 0: there is none. */
int64_t samples_newest(const struct history_image *);
int64_t samples_oldest_second(const struct history_image *);
