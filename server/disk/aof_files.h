/* The files of the append-only file as they lie in appenddirname: names, the manifest on the disk, what may go.
 * Whatever fails leaves the manifest, and the files it names, as they were. */
#pragma once

#include "server/io.h"
#include "server/base/options.h"
#include "server/persist/aof_manifest.h"

enum { AOF_COMMENT_SIZE = 96 };

struct aof_files {
    const struct persist_config *config;
    struct aof_manifest manifest;
    char comment[AOF_COMMENT_SIZE]; /* that the manifest has for aof_choice.c, or "" */
    int64_t last_seq[2];  /* of base, incr: numbers are not used twice */
    uint64_t closed_size; /* bytes of all files but the one that grows */
    char *name, *path;    /* the texts returned last */
    bool unsure;          /* after a power loss the former manifest may be back: no file is deleted */
    bool had_zeros;       /* A file ended in zeros, so writes that were not synced have been lost. */
    msec_t written_at;    /* Unix time of the last write to a file that the loader has truncated; otherwise 0 */
};

void aof_files_init(struct aof_files *, const struct persist_config *);
void aof_files_done(struct aof_files *);
int aof_files_prepare(struct aof_files *); /* the folder: 0 or -errno */
/* Reads the manifest, also while appendonly is off: the numbers in it are taken. 0; -ENOENT: there is none; or -errno
 * and what is wrong. With appendonly all files have to be there, and a single one of an older version becomes the base.
 */
int aof_files_find(struct aof_files *, struct buf *ret_error);

/* Writes the manifest with another comment. Returns 0 or -errno, and -ESTALE if the one on disk lists other files. */
int aof_files_set_comment(struct aof_files *, const char *comment);
/* Makes a new directory with hard links to the files, and a manifest without the comment. Returns 0 or -errno. */
int aof_files_link(struct aof_files *, const char *directory);
bool aof_files_are_complete(struct aof_files *);     /* None of the files is missing. */
uint64_t aof_files_size_on_disk(struct aof_files *); /* of all files, as it is now */

bool aof_files_empty(const struct aof_files *);
const struct aof_file *aof_files_last(const struct aof_files *); /* the incr that grows; NULL: none */
int64_t aof_files_next(const struct aof_files *, enum aof_type);
uint64_t aof_files_size(const struct aof_files *); /* bytes, without the one that grows */
/* Texts that are good until the next call for one. */
const char *aof_files_path(struct aof_files *, const char *name);
const char *aof_files_incr_name(struct aof_files *, int64_t seq);
const char *aof_files_early_name(struct aof_files *);
const char *aof_files_base_name(struct aof_files *, int64_t seq, bool as_commands);
const char *aof_files_base_path(struct aof_files *, int64_t seq, bool as_commands);

/* A new, empty one; it is not in the manifest yet. */
int aof_files_open_incr(struct aof_files *, int64_t seq, struct io_tail **);
int aof_files_reopen(struct aof_files *, const struct aof_file *, struct io_tail **);
/* Truncates the file at `index` of the manifest, for which aof_may_truncate must hold. Returns 0 or -errno. */
int aof_files_truncate(struct aof_files *, size_t index, uint64_t size);
int aof_files_add_incr(struct aof_files *, int64_t seq);
/* One without a number, for what changes while the first base is made. */
int aof_files_open_early(struct aof_files *, struct io_tail **);
void aof_files_drop_early(struct aof_files *);
/* Call it before aof_files_take_base, which deletes older files. 0: the base has `bytes` bytes; or -errno, logged. */
int aof_files_check_base(struct aof_files *, int64_t seq, bool as_commands, uint64_t bytes);
/* The base is there, and is what was before the incr `first_incr`: the older files become history. `early`: that incr
 * is the one of aof_files_open_early, which gets its number here. */
int aof_files_take_base(struct aof_files *, int64_t seq, bool as_commands, int64_t first_incr, bool early);
int aof_files_remove(struct aof_files *); /* Deletes the manifest and all files, and returns 0 or -errno. */
void aof_files_drop_unfinished(struct aof_files *); /* what a crash in the middle of a rewrite left */
void aof_files_clean(struct aof_files *); /* history goes, unless aof-disable-auto-gc */
