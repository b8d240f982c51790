/* Starts a snapshot on every master as of one moment. */
#pragma once

#include "sync_link.h"

struct moment {
    int n;
    struct sync_link *links;  /* on which the snapshots arrive */
    uint8_t (*claims)[SLOTS]; /* of each link's master. Every slot has exactly one owner. */
    int64_t time;             /* milliseconds since 1970 */
    double pause_s;           /* the longest write pause */
    int limit_ms;             /* after which the masters end a pause automatically */
};

bool moment_capture(struct fleet *, struct moment *ret_moment);
void moment_done(struct moment *);
