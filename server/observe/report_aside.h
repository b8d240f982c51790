/* The text of HISTORY REPORT, made by a thread: over a day it takes some 10 ms, and clients wait for the loop. */
#pragma once

#include "server/observe/report.h"

struct report_aside;

struct report_order {
    uint64_t client; /* whose it is */
    int64_t from_s, to_s;
    char who[256]; /* as in report_source */
};

struct report_aside *report_aside_new(void);
void report_aside_free(struct report_aside *); /* NULL is fine */
/* Begins with a copy of the history, or takes what was begun for this client. False: it is not ready; ask again within
 * a second, with the same client. */
bool report_aside_take(struct report_aside *, const struct report_order *, const struct history_image *,
                       const struct events *, struct buf *ret_text);
/* At once, by who asks. */
void report_write(const struct report_order *, const struct history_image *, const struct events *, struct buf *);
