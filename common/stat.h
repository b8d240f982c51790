/* Statistics. Each one is a row (see stat_rows.h) in a table, which is a function of the part that owns the value.
 * Running a table writes lines of INFO, writes Prometheus metrics, or reads a value, depending on its `stat_out`. */
#pragma once

#include "common/metrics.h"

/* The unit decides the format of a value. Fractions have two decimals, except that seconds have six. A metric whose
 * name ends in "_seconds" converts milliseconds and microseconds. */
enum stat_unit {
    STAT_NUM,
    STAT_TEXT, /* Its metric is 1 for "ok" and "up", and otherwise 0. */
    STAT_BYTES,
    STAT_HUMAN,   /* bytes, which INFO repeats in a NAME_human field */
    STAT_PERCENT, /* written with a percent sign */
    STAT_SEC,
    STAT_MSEC,
    STAT_USEC,
};

/* How the gateway combines the values of several nodes. */
enum stat_merge {
    STAT_ONE = 1, /* the value of one node */
    STAT_SUM,
    STAT_MIN,
    STAT_MAX,
    STAT_MEAN,  /* of the values that are not 0 */
    STAT_LIMIT, /* the sum, or 0 if any node has 0, which means unlimited */
    STAT_WORST, /* a text other than "ok", "none" and "", if any node has one */
    STAT_ZERO,  /* always 0, as on a standalone server */
};

#define STAT_PARTS 4

struct stat_row {
    const char *name;          /* in INFO, or "" for only a metric; a glob pattern if the row has several lines */
    const char *metric, *help; /* NULL without a metric; a * in `metric` stands for `name` */
    bool is_counter;
    uint8_t unit;
    uint8_t merge[STAT_PARTS]; /* for each part of a value such as "keys=1,expires=0"; the last rule repeats */
};

struct stat_out {
    enum { STAT_TO_INFO, STAT_TO_METRICS, STAT_TO_VALUE } to;
    struct buf *text;
    const struct metrics_label *labels; /* A table sets these around the rows that need them. */
    int labels_n;
    const char *wanted;         /* STAT_TO_VALUE adds up the rows whose names match this glob pattern. */
    double value;               /* their sum */
    const struct stat_row *row; /* the last row that was selected */
    double (*adjust)(const struct stat_row *, double value); /* If it is set, it gives the value of each metric. */
};

const struct stat_row *stat_find(struct bytes field); /* NULL if no table describes this field of INFO */
