/* The layout of the history in memory and in its file: rings of seconds, minutes and events, 2.2 MB in total.
 *
 * Rows are addressed by sequence number, because the clock may jump. Downtime has no rows and shows as a gap in their
 * times. Nothing here does I/O or reads a clock, so the same code serves a file and a running server. */
#pragma once

#include <stddef.h>

#include "common/clock.h"
#include "server/base/events.h"
#include "server/observe/series.h"

#define HISTORY_SECONDS 3600
#define HISTORY_MINUTES 1440
#define HISTORY_VERSION 1
#define HISTORY_MAGIC "ouro history\n"
#define HISTORY_HEAD_BYTES 4096
#define IMAGE_ROW_HEAD 8 /* bytes of a second or minute before its first float */

struct history_second {
    uint32_t at_s; /* Unix time of the end of the second; 0 if never written */
    uint16_t run;
    uint16_t check; /* checksum of the other bytes; see image_check */
    float v[SERIES_N];
};

struct history_minute {
    uint32_t at_s;
    uint16_t run;
    uint16_t check;
    float mean[SERIES_N], max[SERIES_N];
    uint32_t reserved[2];
};

struct history_column {
    char name[24], unit[12];
    uint32_t kind; /* enum series_kind */
};

/* The file header. Columns are named so that other versions can match them. */
struct history_head {
    char magic[16]; /* HISTORY_MAGIC */
    uint32_t version;
    uint32_t columns;
    uint32_t seconds, minutes, events; /* sizes of the rings */
    uint16_t run;                      /* sequence number of this server start */
    uint16_t ended_well;               /* 1 after a clean shutdown; 0 while running and after a kill or crash */
    uint64_t next_second, next_minute, next_event; /* sequence numbers of the next rows */
    uint64_t started_ms;                           /* Unix ms */
    uint32_t check;                                /* set only in the file; see image_head_check */
    uint32_t reserved;
    struct history_column column[SERIES_N];
};

struct history_image {
    union {
        struct history_head head;
        char head_bytes[HISTORY_HEAD_BYTES];
    };
    struct history_second second[HISTORY_SECONDS];
    struct history_minute minute[HISTORY_MINUTES];
    struct event event[EVENTS_KEPT];
};

void image_init(struct history_image *zeroed, msec_t now);
/* Return the row with this number, or NULL if it was overwritten or never written. Checksums are verified only when a
 * file is loaded, because a report reads every row about twenty times. */
const struct history_second *image_second(const struct history_image *, uint64_t number);
const struct history_minute *image_minute(const struct history_image *, uint64_t number);
/* Appends a second. If it starts a new minute or run, also appends the previous minute's summary and returns true. */
bool image_add(struct history_image *, uint32_t at_s, const float v[SERIES_N]);
uint16_t image_check(const void *row, size_t bytes); /* checksum of a second or a minute */
uint32_t image_head_check(const char head[HISTORY_HEAD_BYTES]);
