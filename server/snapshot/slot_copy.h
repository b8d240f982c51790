/* Produces the commands that copy a set of slots to another node while clients keep writing to them.
 *
 * The copy is a walk in small steps, not a snapshot: slot by slot, database by database, in hash order. At any time the
 * target has the current value of every key behind the walk and no key ahead of it. A write is forwarded if all its
 * keys are behind the walk, and dropped if it only changes keys ahead of it. Otherwise the changed keys are deleted on
 * the target and copied again. One large value at a time is in between (value_copy.h).
 *
 * This file does no I/O and reads no clock. */
#pragma once

#include "server/snapshot/value_copy.h"

struct slot_copy;

/* `slots` is a bitmap. The commands are appended to `out`. Both must outlive the copy. */
struct slot_copy *slot_copy_new(struct keyspace *, const uint8_t *slots, struct writer_buf *out);
void slot_copy_free(struct slot_copy *); /* NULL is fine */
void slot_copy_set_target(struct slot_copy *, bool runs_ouro, bool accepts_restore);

/* Copies about 4 KB. Returns true when all keys are copied. Must not run inside a command or a suspended script. */
bool slot_copy_step(struct slot_copy *);
/* Reports a write to one of the slots, after it ran. */
void slot_copy_effect(struct slot_copy *, const struct effect *);
void slot_copy_select(struct slot_copy *, int db); /* writes SELECT unless the target is in that database */

/* Whether writes keep undoing the walk's work, so that it may never end. */
bool slot_copy_is_starved(const struct slot_copy *);
/* A forked process copies the rest, and its commands will precede all that this copy writes from now on. */
void slot_copy_skip_rest(struct slot_copy *);

uint64_t slot_copy_keys(const struct slot_copy *);   /* copied so far */
uint64_t slot_copy_memory(const struct slot_copy *); /* what those keys take on this node, roughly */
