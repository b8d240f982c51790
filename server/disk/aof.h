/* The append-only file: every change is appended to a file before its client hears of it, and the file is made anew now
 * and then, so that it does not grow for ever. appendfsync says when what was written is on the disk for sure.
 *
 *     off -- aof_switch(on) --> begins -- the base is there --> on         (CONFIG SET appendonly)
 *      ^                          |  the changes since are kept beside, until the base is there
 *      +----- aof_switch(off) ----+-------------------------------+
 *
 * Files: persist/aof_manifest.h. Loading them: aof_load.h. */
#pragma once

#include "common/buf.h"
#include "common/clock.h"

struct aof;
struct aof_files;
struct io_syncs;
struct node;
struct stat_out;

struct aof *aof_new(struct node *);
void aof_free(struct aof *);

/* At the start of the node, once its data are there: 0, or -errno (logged), and the server cannot run. */
int aof_start(struct aof *);
int aof_switch(struct aof *, bool on); /* 0 or -errno (logged) */
bool aof_is_on(const struct aof *);
void aof_resume(struct aof *); /* Like aof_switch(on), but a first rewrite that cannot start is tried again later. */
bool aof_is_failing(const struct aof *); /* It lacks changes, and the last attempt to write them has failed. */
/* Returns the free disk space that the rewrite needs without which the file stays incomplete, or 0 if there is none. */
uint64_t aof_needed_bytes(const struct aof *);

/* Before the replies of the turn are sent: what they promise is in the file. */
void aof_end_of_turn(struct aof *);
usec_t aof_deadline(const struct aof *); /* when aof_end_of_turn must be called again */
void aof_cron(struct aof *); /* about every 100 ms */
/* All that was written is on the disk when this returns: 0 or -errno. */
int aof_sync(struct aof *);
bool aof_begins(const struct aof *); /* its first base is being written: without force the server can't end */
/* The same, for the last time. -EBUSY (logged): the first base is not there yet; `force`: never mind. */
int aof_at_shutdown(struct aof *, bool force);

/* A master's stream goes on at this offset: what was synced of an earlier history says nothing beyond it. */
void aof_stream_begins(struct aof *, int64_t offset);
/* Are the base, and the stream up to there, on the disk? */
bool aof_has_synced(const struct aof *, int64_t offset);
void aof_hurry(struct aof *); /* appendfsync everysec: somebody waits for the next */
/* Makes this event loop iteration write its changes before its output leaves, even during an fsync. */
void aof_write_promptly(struct aof *);
void aof_start_sync(struct aof *); /* in the background, whatever the directives say, unless one is running */
void aof_request_sync(struct aof *); /* the same, after this iteration has written its changes */
/* If this is true, the node's own fsync makes nothing durable, because the file may be truncated to a checkpoint. */
bool aof_uses_checkpoints(const struct aof *);
msec_t aof_blocking_fsync_ms(const struct aof *); /* the duration of the last fsync with appendfsync always, or 0 */
msec_t aof_recent_fsync_ms(const struct aof *);   /* the same under any policy; 0 if there was none for a minute */

/* Which failures the append-only file survives with every change so far. */
enum aof_safety {
    AOF_INCOMPLETE, /* none: it is off, is being created, or lacks changes */
    AOF_WRITTEN,    /* a crash of the process */
    AOF_SYNCED,     /* also a crash of the machine, because of appendfsync always */
};
/* *ret_sequence changes whenever another file receives the changes. */
enum aof_safety aof_safety(const struct aof *, int64_t *ret_sequence);
const char *aof_boot_id(const struct aof *); /* of the machine; "" if it is unknown */
/* At the start: the last file is shorter than the previous process left it, so it was truncated or overwritten. */
bool aof_has_shrunk(struct aof *);

/* BGREWRITEAOF: 0; -EALREADY: it is under way; -EBUSY: as soon as no other child runs and most of the file is synced;
 * or -errno (logged). */
int aof_rewrite(struct aof *);

void aof_info(const struct aof *, struct stat_out *);
void aof_info_files(const struct aof *, struct stat_out *); /* further down in INFO */
struct aof_files *aof_files(struct aof *); /* for loading */
uint64_t aof_unsynced(const struct aof *); /* bytes written that a power failure would take */
usec_t aof_unsynced_since(const struct aof *); /* monotonic, of the oldest of them; 0: there are none */
/* Since this was called last. Above a second it becomes an event. */
usec_t aof_slowest_sync(struct aof *);
struct io_syncs aof_syncs(const struct aof *); /* since the start, but for the last one of each file */
size_t aof_memory(const struct aof *); /* bytes that wait to be written */
