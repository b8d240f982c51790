/* What was unusual in a range of time: the series that left their usual range most, and the events. */
#pragma once

#include "common/buf.h"
#include "server/observe/image.h"

enum { REPORT_LINES = 8, REPORT_BARS = 24 };

struct report_line {
    int series;
    bool falls;          /* the worst is the least, not the most */
    float before, worst; /* median of the time before, or of the range if that is not known */
    int64_t worst_s;     /* when */
    int bars;
    float bar[REPORT_BARS]; /* NAN: the server was away, be it for a second */
};

struct report {
    int64_t from_s, to_s;
    int64_t away_s;         /* seconds without the server, ... */
    bool away[REPORT_BARS]; /* ... and in which bars they are */
    int64_t known_s;        /* seconds with it; 0: there are no rows */
    int64_t before_to_s;    /* end of the hour that it is compared with; 0: too little is known of before */
    int lines;
    struct report_line line[REPORT_LINES]; /* the most unusual first */
};

void report_make(struct report *, const struct history_image *, int64_t from_s, int64_t to_s);

/* The events of its range in the order in which they happened. */
struct report_events {
    const struct events *events;
    uint64_t next;
    int64_t from_s, to_s;
};
struct report_events report_events(const struct report *, const struct events *);
const struct event *report_events_next(struct report_events *); /* NULL: no more */

/* Whose history it is. */
struct report_source {
    const struct history_image *image;
    const struct events *events;
    const char *who; /* the server's address, its file */
};
/* For people: at most 100 columns wide, but for the command in the last line. */
void report_text(struct buf *, const struct report *, const struct report_source *);
/* For programs: one line of JSON. */
void report_json(struct buf *, const struct report *, const struct report_source *);
/* The last lines: what DOCTOR thinks of it. Perhaps none. */
void report_likely(struct buf *, const struct report *, const struct report_source *);
