/* Chooses between the append-only file and the snapshot at the start, and keeps the one that was not loaded from being
 * overwritten if it has writes of its own.
 *
 * `appendonly` decides, unless it has changed while the files were written. A comment in the manifest records the two
 * cases in which it would then choose the older file:
 *
 *  - The log is *behind*: the server has accepted writes without it, and has begun a snapshot or a slot file since.
 *  - The log is *unconfigured*: CONFIG SET or a cluster's defaults turned it on, and no file has `appendonly yes`.
 *
 * The comment also has a checksum of the snapshot that is not newer than the log. Any other snapshot was either saved
 * after the log had ended or restored by an operator, and wins in both cases. The comment is in the manifest because it
 * must go when the log is restored from a backup, or rewritten by a server that does not maintain it. */
#pragma once

#include <stdbool.h>

struct aof;

/* Call it once, after aof_files_find has found a manifest. Returns true if the log is to be loaded. */
bool aof_choice_loads_log(struct aof *);
/* Returns true if the server had gone on without the log, so that slot files are newer than it. */
bool aof_choice_was_behind(const struct aof *);
void aof_choice_before_import(struct aof *); /* Call it before imported keys are saved in a slot file. */
/* Call these around each replacement of the snapshot file. `is_received` means that it comes from a master. */
void aof_choice_before_snapshot(struct aof *, bool is_received);
void aof_choice_after_snapshot(struct aof *);
