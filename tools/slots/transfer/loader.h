/* Writes keys to a running cluster or server. Both `restore` and `import` use it. */
#pragma once

#include "flush.h"
#include "sender.h"

struct loader {
    struct fleet *f;
    struct sender *sender;
    bool replace;                    /* Overwrite existing keys. */
    uint64_t written, kept, expired; /* `kept` counts the keys that already existed. */
    uint64_t persistent;             /* written keys that cannot expire */
    uint64_t sent;                   /* write commands that may have been executed */
    uint64_t omitted;                /* values of unsupported types */
    bool failed_over;
    struct loader_master *masters; /* as they were at the start */
    int masters_n;
    double checked_at;
    struct buf payload;
    struct request_size accepted; /* The target's limits have been checked up to this size. */
};

void loader_init(struct loader *, struct fleet *, bool replace);
void loader_done(struct loader *);
/* These send a large value in pieces, and then return only after it has been written. */
bool loader_put(struct loader *, const struct record *);
bool loader_put_dump(struct loader *, int db, struct bytes key, struct bytes dump, msec_t expire, struct key_usage);
bool loader_delete(struct loader *, int db, struct bytes key);
/* Updates the masters' INFO. It fails if a failover or evictions may have removed keys that were written. */
bool loader_check(struct loader *);
bool loader_finish(struct loader *); /* waits for all replies and for the replicas, and checks */
bool loader_lost_master(const struct loader *); /* The error is a failover or a lost connection. */
