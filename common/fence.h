/* The reply fence of strong mode: decides when output may leave for a client. It does no I/O and reads no clock, so the
 * event loop (server/loop/fence.c) and the simulator share it.
 *
 * The output of one event loop iteration may reveal every change up to the node's last one. It may leave when the shard
 * has committed that change, and when the node's lease reaches beyond the end of that iteration. Until then it waits in
 * one queue, so each connection gets its output in order.
 *
 * All output is fenced unless fence_exempt is called for it. The unsent output of a connection has three parts:
 *
 *     | cleared: may be sent | held: has entries in the queue | new: of this iteration |
 *
 * At the end of each iteration, the caller:
 *   1. reads the clock, after all commands have run, and fills in a struct fence_state;
 *   2. calls fence_release until it returns false, and fence_clear for each entry;
 *   3. calls fence_submit for each connection with new output;
 *   4. sends cleared bytes only, and reports them with fence_sent.
 *
 * Offsets and leases are comparable only within one role and one incarnation ID. When either changes, the caller
 * empties the queue with fence_drop and closes every connection with held or new output. It never sends an error
 * instead, because the commands have run. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/clock.h"

/* As an offset: a suspended script has made changes that are not in the replication stream yet. */
#define FENCE_UNKNOWN INT64_MAX

struct fence_state {
    int64_t offset;     /* of the node's last change, or FENCE_UNKNOWN */
    int64_t commit;     /* all members have the stream up to this offset */
    msec_t lease_until; /* monotonic; the lease covers the times before this one */
    msec_t now;         /* monotonic */
};

struct fence_entry {
    uint64_t conn; /* any number that the caller uses for the connection */
    size_t bytes;
    int64_t offset;
    msec_t at;
};

/* The unsent output of one connection. It starts zeroed. */
struct fence_output {
    size_t cleared, held; /* bytes */
    size_t exempt;        /* the first bytes of the new output reveal no data */
    uint32_t entries;
};

/* A zeroed fence is empty. */
struct fence {
    struct fence_entry *ring;
    size_t head, n, cap;
    size_t bytes; /* the sum over all entries */
};
void fence_done(struct fence *);

/* Returns true if output that is produced now need not wait. */
static inline bool fence_is_open(const struct fence_state *s)
{
    return s->offset <= s->commit && s->offset != FENCE_UNKNOWN && s->now < s->lease_until;
}

/* Clears or queues the new output of a connection that has `unsent` bytes in all. */
void fence_submit(struct fence *, const struct fence_state *, uint64_t conn, struct fence_output *, size_t unsent);
/* Queues an entry of zero bytes for requests that had no reply, so that the connection's limits apply to them too. */
void fence_submit_unanswered(struct fence *, const struct fence_state *, uint64_t conn, struct fence_output *);
/* Removes the oldest entry if its output may leave. Entries with an unknown offset first take the state's. */
bool fence_release(struct fence *, const struct fence_state *, struct fence_entry *ret_entry);
/* Removes the oldest entry, whose connection must be closed if it has bytes. Returns false if there is none. */
bool fence_drop(struct fence *, struct fence_entry *ret_entry);
msec_t fence_delay(const struct fence *, msec_t now); /* how long the oldest entry has waited, or 0 */

/* Clears the output of an entry that fence_release returned. */
static inline void fence_clear(struct fence_output *o, const struct fence_entry *e)
{
    o->cleared += e->bytes;
    o->held -= e->bytes;
    o->entries--;
}

/* The unsent bytes from `from` to `unsent` reveal no data, like the reply to PING. Returns false if fenced output
 * precedes them. fence_submit clears them only if no fenced output follows either, so that the replies to a pipeline
 * leave in one system call. */
static inline bool fence_exempt(struct fence_output *o, size_t from, size_t unsent)
{
    if (o->held || o->cleared + o->exempt < from)
        return false;
    o->exempt = unsent - o->cleared;
    return true;
}

static inline void fence_sent(struct fence_output *o, size_t n)
{
    o->cleared -= n;
}

/* Returns true if the connection's requests must not be read for now. The limit on entries stops a client whose
 * requests are large and whose replies are small. */
static inline bool fence_is_full(const struct fence_output *o)
{
    enum { HELD_BYTES_MAX = 256 * 1024, ENTRIES_MAX = 32 };
    return o->held >= HELD_BYTES_MAX || o->entries >= ENTRIES_MAX;
}
