/* The history as it lies in memory and in its file: rings of seconds, minutes and events, 2.2 MB.
 *
 * Rows are found by a number that counts on, not by the time, which may jump. A server that was away leaves no rows:
 * their times tell. Nothing here does I/O or reads a clock, so a file is read in the same way as the running server. */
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
    uint32_t at_s; /* since 1970, the end of the second; 0: never written */
    uint16_t run;
    uint16_t check; /* of all other bytes: see image_check */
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

/* The head of the file: its columns have names, so that later versions find theirs. */
struct history_head {
    char magic[16]; /* HISTORY_MAGIC */
    uint32_t version;
    uint32_t columns;
    uint32_t seconds, minutes, events; /* sizes of the rings */
    uint16_t run;                      /* number of this start */
    uint16_t ended_well;               /* 1: the server ended by itself; 0: it runs, was killed or crashed */
    uint64_t next_second, next_minute, next_event; /* numbers of the next rows */
    uint64_t started_ms;                           /* since 1970 */
    uint32_t check;                                /* in the file alone: see image_head_check */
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
/* The row of a number, NULL when it was overwritten or never written. Rows of a file are checked when it is read: a
 * report goes through all of them twenty times. */
const struct history_second *image_second(const struct history_image *, uint64_t number);
const struct history_minute *image_minute(const struct history_image *, uint64_t number);
/* Appends a second. True: it is of another minute or run than the one before, whose minute was appended, too. */
bool image_add(struct history_image *, uint32_t at_s, const float v[SERIES_N]);
uint16_t image_check(const void *row, size_t bytes); /* of a second or a minute */
uint32_t image_head_check(const char head[HISTORY_HEAD_BYTES]);
