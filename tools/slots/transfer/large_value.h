/* Reads a large value with many small requests, because DUMP blocks a server for as long as it encodes the value.
 *
 * The key is watched, so a value that changes between two pieces is never returned. Call the three functions in order,
 * on a connection without pending replies. After a failure, the later steps read nothing. */
#pragma once

#include "records.h"

struct large_value {
    struct member *m;
    struct bytes key;
    size_t piece_size; /* the bytes that one reply should have */

    bool has_changed;            /* Another attempt may succeed. */
    char error[FAULT_TEXT_SIZE]; /* why it has failed, or "" */

    /* The rest is private. */
    struct rdb_value value;
    struct buf string;
    bool is_watched;
    size_t count, pieces; /* the elements to ask for next, and the replies so far */
};

void large_value_begin(struct large_value *); /* reads the elements */
/* Reads the consumer groups and counters of a stream. WATCH does not cover them, so their state is that of this call,
 * whereas the elements are valid until the next one. */
void large_value_read_groups(struct large_value *);
/* Frees everything. On success, it appends a payload like that of DUMP. */
bool large_value_end(struct large_value *, struct buf *payload);
