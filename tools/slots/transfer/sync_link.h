/* A replication connection that reads a server without counting as its replica. Functions that fail set `error`. */
#pragma once

#include "masters.h"

enum { SYNC_MARK_SIZE = 40, SYNC_SILENCE_S = 120 };

enum sync_state {
    SYNC_REQUESTED,
    SYNC_STARTED,  /* The master has fixed the contents of the snapshot. */
    SYNC_SNAPSHOT, /* `in` receives the snapshot. */
    SYNC_STREAM,   /* `in` receives commands. */
};

enum sync_flags {
    SYNC_ONLY_SNAPSHOT = 1,
    SYNC_AT_ONCE = 2, /* Avoid repl-diskless-sync-delay, if necessary by having the master save to its disk. */
};

struct sync_link {
    struct member *master;
    struct remote *c;
    enum sync_state state;
    struct buf in;
    char replid[NODE_ID_SIZE];
    int64_t offset;                /* of the last byte that has been processed */
    char mark[SYNC_MARK_SIZE + 1]; /* It follows the snapshot. If it is empty, `size` is known instead. */
    uint64_t size;
    double heard_at;
    bool observer;  /* The master knows that this link is not a replica. */
    bool forbidden; /* The master does not allow PSYNC. */
    char error[640];
};

/* The link must be zeroed or closed. Closing keeps the replication ID and the offset. */
bool sync_open(struct sync_link *, struct member *, unsigned flags);
void sync_close(struct sync_link *);
bool sync_request(struct sync_link *, bool resume); /* sends PSYNC */
/* Waits up to `ms` for more data, and advances the state. */
bool sync_receive(struct sync_link *, int ms);
bool sync_acknowledge(struct sync_link *);
void sync_keep_alive(struct sync_link *); /* while the snapshot is being loaded */
/* Returns how many bytes at the start of `in` belong to a snapshot that ends with `mark`, or else after `left` bytes.
 */
size_t sync_snapshot_part(const struct buf *in, const char *mark, uint64_t *left, bool *ret_ended);
/* Waits until one of the open links has data. */
void sync_wait(const struct sync_link *links, int n, int ms);
