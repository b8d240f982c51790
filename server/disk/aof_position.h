/* The replication id and offset of the data in the append-only file. They are in a file of our own in the working
 * folder, `<appendfilename>.position`, which other servers do not read.
 *
 * It names the file that grows, its birth and its exact size. The position of any other file is not known: one that
 * another server wrote to, a copy, one with a truncated tail.
 *
 * `<appendfilename>.position.synced` has the position of the last fsync, which survives a power failure. */
#pragma once

#include <stdbool.h>

#include "common/clock.h"

struct aof;
struct aof_position;
struct rdb_load_report;

struct aof_position *aof_position_new(void);
void aof_position_free(struct aof_position *); /* NULL is fine */
/* Before bytes of the turn leave for replicas: the position on the disk never claims less than they will have. */
void aof_position_turn(struct aof *, usec_t now);
void aof_position_sync_begins(struct aof *, usec_t now); /* Call it before an fsync, when nothing is pending. */
bool aof_position_wants_sync(struct aof *);              /* The position has changed since the last fsync. */
usec_t aof_position_deadline(const struct aof *); /* when the next turn is wanted; INT64_MAX: no matter */
void aof_position_forget(struct aof *);           /* another file grows from now on */
void aof_position_finish(struct aof *);           /* everything is synced, and the process ends */
void aof_position_stop(struct aof *, bool is_synced); /* The process continues without this file. */
/* After the files were loaded and before the first turn: fills what a report of an RDB file would say. False: the
 * position is not known. */
bool aof_position_read(struct aof *, struct rdb_load_report *);
/* Returns true if that position is from before a failure that may have lost later writes, as with a snapshot. */
bool aof_may_lack_writes(const struct aof *);
