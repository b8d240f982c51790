/* Borrowed commands, such as RENAME and ZUNIONSTORE: the normal handler runs on copies of the keys.
 *
 *   1. OP_FETCH copies the keys of all shards except the *host*, which has the largest inputs. For an
 *      intersection or a difference, other large inputs are first reduced to the members that the result can have.
 *   2. OP_COMPUTE runs the handler on the host, in a scratch keyspace that shares the host's large read-only
 *      collections. It changes nothing.
 *   3. OP_APPLY stores or deletes each changed key on its own shard, and publishes the handler's events.
 *
 * The patterns of SORT name further keys. The coordinator learns them from the "keymiss" events of step 2, fetches
 * them, and repeats that step: once for BY, and once more if the order changes which keys GET needs.
 *
 * The handler runs in a step because its output depends on the process, for example on the order of a hash table. A
 * recovery gets the recorded output.
 *
 * The replies of the first two are an error in RESP, or '+' and a sequence of copies. OP_COMPUTE has the command's
 * reply before them. Both get a list of the keys on their shard, after the number of bytes that the request has
 * already copied. OP_COMPUTE also gets the fetched copies. */
#pragma once

#include "server/gateway/program/run.h"

enum copy_kind {
    COPY_VALUE,
    COPY_PLACEHOLDER, /* The key exists, but the command does not read its value. */
    COPY_DELETED,
    COPY_EVENT,    /* not a copy, but a keyspace event for the key */
    COPY_PATTERNS, /* not a copy; it enables the patterns of SORT, and makes an older host fail */
};

struct key_copy {
    enum copy_kind kind;
    int db;
    struct bytes key;
    uint64_t number;   /* the expiration time or 0; of an event, the class */
    struct bytes data; /* the DUMP payload; of an event, the name */
};
void key_copy_encode(struct buf *, const struct key_copy *);
bool key_copy_decode(struct decoder *, struct node *, struct key_copy *ret); /* false at the end */

/* ---- on the coordinator (borrowed.c) ---- */
struct bytes borrowed_run(struct run *, const struct instruction *); /* returns the reply */

/* ---- on participants (scratch.c) ---- */
struct bytes borrowed_check(struct step_runner *, const struct instruction *);
void borrowed_fetch(struct step_runner *, const struct instruction *, struct bytes data, struct buf *out);
void borrowed_compute(struct step_runner *, const struct instruction *, struct bytes data, struct buf *out);
void borrowed_apply(struct step_runner *, struct bytes data, struct buf *out); /* replies with an error or nothing */
