/* Writes keys to a running cluster or server. Both `restore` and `import` use it. */
#pragma once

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
};

/* Connects to the target, takes the operator lock, and waits until all slots are served. */
bool target_open(struct fleet *);
bool target_has_database(struct fleet *, int db);
/* Fails if a master would exceed its maxmemory. With `flushed`, its present keys do not count. */
bool target_has_room(struct fleet *, const uint64_t bytes[SLOTS], bool flushed);
bool target_flush(struct fleet *); /* deletes all keys and function libraries */

void loader_init(struct loader *, struct fleet *, bool replace);
void loader_done(struct loader *);
bool loader_put(struct loader *, const struct record *);
bool loader_put_payload(struct loader *, int db, struct bytes key, struct bytes dump, msec_t expire);
bool loader_delete(struct loader *, int db, struct bytes key);
/* Updates the masters' INFO. It fails if a failover or evictions may have removed keys that were written. */
bool loader_check(struct loader *);
bool loader_finish(struct loader *); /* waits for all replies and for the replicas, and checks */
bool loader_lost_master(const struct loader *); /* The error is a failover or a lost connection. */
