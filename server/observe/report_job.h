/* HISTORY REPORT in a background job. A report of a whole day takes about 10 ms, which would delay other clients. */
#pragma once

#include "server/observe/report.h"

struct call;

struct report_order {
    int64_t from_s, to_s;
    char who[256]; /* as in report_source */
};

/* Replies with the report: later if the client can wait, and otherwise at once. */
void report_reply(struct call *, const struct report_order *);
