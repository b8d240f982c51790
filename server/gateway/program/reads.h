/* Reads across shards without locks. They run in the client's session on its own gateway, and write no records.
 *
 * Each reply of a shard has its count of changes (cluster/gateway/changes.h), and a read sends the counts that the
 * gateway knew before it began. If no key is locked or has changed since then, the values are those of the moment when
 * the read began. Otherwise all shards confirm that no key is locked or has changed since they read it. In both cases,
 * no transaction was partly applied to the values, because such a transaction holds a lock.
 *
 * A shard that reads alone and last needs no confirmation. The shards keep no state for a read. */
#pragma once

#include "server/gateway/program/run.h"

struct reads {
    struct list readings;
    unsigned running;
    struct changes *changes; /* becomes node->changes at the first read */
    uint64_t fence_resets;   /* that `changes` has noted */
};
void reads_init(struct programs *);
void reads_done(struct programs *); /* ends all readings with a conflict */

/* ---- on the gateway: the counterpart of a transaction ---- */
/* Unless gateway_session_reads_here, the reading fails when it needs another shard. */
struct reading *reading_new(struct run *, struct client *session);
void reading_free(struct reading *);                   /* accepts NULL */
void reading_cancel(struct reading *);                 /* Its session is closing. This frees the run. */
void reading_drop_replies(struct reading *);           /* The run no longer needs them. */
size_t reading_memory(const struct reading *);         /* of its replies */
int reading_shard_of(struct reading *, unsigned slot); /* -1 if the slot cannot be read */
void reading_exchange(struct reading *, bool last);    /* on the fiber: sends the queued steps and waits */

/* ---- on each shard: the keys of the current step ---- */
bool read_set_allows(struct read_set *, unsigned slot); /* If not, the reading fails. */
/* Call it after the lookup, which may have removed an expired key. */
void read_set_watch(struct read_set *, struct db *, struct bytes key);
