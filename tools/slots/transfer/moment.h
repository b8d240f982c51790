/* Starts a snapshot of every shard as of one moment. */
#pragma once

#include "sync_link.h"

struct moment {
    /* The caller sets these and zeroes the rest. */
    bool from_replicas; /* Take each snapshot on a connected replica, if the shard has one. */
    bool allows_partial;

    int n;
    struct sync_link *links;     /* on which the snapshots arrive */
    struct moment_shard *shards; /* one for each link */
    bool is_partial;             /* A shard that is not serving is missing, or comes from its most current node. */
    int64_t time;                /* milliseconds since 1970 */
    double pause_s;              /* the longest write pause */
    int limit_ms;                /* after which the masters end a pause automatically */
    bool refused[FLEET_MAX]; /* by member: it is in a shard that is not serving, and has not sent a snapshot */
};

struct moment_shard {
    struct member *master; /* NULL if the shard is not serving */
    struct member *source; /* of the snapshot */
    uint8_t claims[SLOTS]; /* enum claim. No slot has two owners. */
    uint64_t epoch;
    bool reserved; /* The source starts no other snapshot. */
};

/* Fills `shards` with the sources that the fleet has now. On failure, see the fleet's `pending`. */
fleet_condition moment_choose_sources;
bool moment_capture(struct fleet *, struct moment *);
void moment_done(struct moment *);
