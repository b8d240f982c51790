/* Option parsing and key collection shared by SCAN and CLUSTERSCAN. */
#pragma once

#include "common/glob.h"
#include "server/base/call.h"

struct key_scan_filter {
    bool by_pattern, by_type;
    bool none; /* TYPE names an unknown type, so nothing matches */
    struct glob_matcher matcher;
    enum value_type type;
};

struct key_scan_options {
    uint64_t count;
    struct key_scan_filter filter;
};

enum { SCAN_COUNT_DEFAULT = 10, SCAN_SMALL = 64 };

/* Parses COUNT, MATCH or TYPE and its value at argv[i]. Returns false after an error reply. */
bool key_scan_option(struct call *, int i, struct key_scan_options *);

/* Returns the slot of all keys that can match, or -1. It is known if the pattern has no wildcard, or none before the
 * end of a hash tag. */
int key_scan_slot(const struct key_scan_filter *);

struct key_scan_walk {
    const struct keyspace *ks;
    const struct key_scan_options *options;
    uint64_t seen;         /* entries visited */
    uint64_t steps, steps_max;
    struct entry **v;      /* entries to return or expire; points to `small` or to the heap */
    size_t n, cap;
    struct entry *small[SCAN_SMALL];
};

void key_scan_begin(struct key_scan_walk *, const struct call *, const struct key_scan_options *);
void key_scan_visit(void *walk, struct entry *); /* for db_scan and db_scan_slot */
bool key_scan_may_continue(struct key_scan_walk *); /* whether COUNT allows another step */
/* Replies with the cursor and the keys, deletes the expired keys that were found, and frees the walk's memory. */
void key_scan_reply(struct call *, struct key_scan_walk *, struct bytes cursor);
