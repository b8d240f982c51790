/* Summarizes a time range of the history: the series that deviated most from their baseline, and the events. */
#pragma once

#include "common/buf.h"
#include "server/observe/image.h"

enum { REPORT_LINES = 8, REPORT_BARS = 24 };

struct report_line {
    int series;
    bool falls;          /* `worst` is the minimum instead of the maximum */
    float before, worst; /* `before` is the median of the preceding hour, or else of the range */
    int64_t worst_s;     /* Unix time of the worst value */
    int bars;
    float bar[REPORT_BARS]; /* NAN if the server was down for any part of the bar */
};

struct report {
    int64_t from_s, to_s;
    int64_t away_s;         /* seconds of downtime */
    bool away[REPORT_BARS]; /* the bars that contain downtime */
    int64_t known_s;        /* seconds with data */
    int64_t before_to_s;    /* end of the baseline hour; 0 if there is too little earlier data */
    int lines;
    struct report_line line[REPORT_LINES]; /* the most unusual first */
};

void report_make(struct report *, const struct history_image *, int64_t from_s, int64_t to_s);

/* Iterates over the events of a report's range in chronological order. */
struct report_events {
    const struct events *events;
    uint64_t next;
    int64_t from_s, to_s;
};
struct report_events report_events(const struct report *, const struct events *);
const struct event *report_events_next(struct report_events *); /* NULL at the end */

/* The history that a report describes. */
struct report_source {
    const struct history_image *image;
    const struct events *events;
    const char *who; /* the server's address or the file name */
};
/* Formats the report for a terminal. Only the command in the last line may exceed 100 columns. */
void report_text(struct buf *, const struct report *, const struct report_source *);
/* Formats the report as one line of JSON. */
void report_json(struct buf *, const struct report *, const struct report_source *);
/* Appends DOCTOR's likely cause, if there is one. */
void report_likely(struct buf *, const struct report *, const struct report_source *);
