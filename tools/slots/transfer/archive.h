/* The RDB files of a backup or restore. Append-only files are converted to temporary RDB files first. */
#pragma once

#include "cut.h"
#include "records.h"
#include "tools/slots/scratch.h"

#define MANIFEST_NAME   "manifest"
#define INCOMPLETE_NAME "INCOMPLETE"
#define SHARD_PREFIX    "ouro-shard-"

struct archive_file {
    const char *path, *name; /* `name` is for messages. */
    const char *origin;      /* the address of the master, in a backup */
    uint8_t claims[SLOTS];   /* enum claim. Keys of other slots are leftovers or unfinished copies of a migration. */
    const bool *databases;   /* those to restore; NULL means all */
    bool measured;           /* The next fields are known, and the file must match them. */
    uint64_t size, checksum, keys;
};

struct archive {
    struct fleet *f;
    struct archive_file *files[FLEET_MAX];
    int n;
    bool is_backup; /* It has a manifest. */
    bool has_damage;         /* The archive has lost files, although the restore can do without them. */
    bool is_continuous;      /* It comes from the archive of a continuous backup. */
    const uint8_t *selected; /* the slots that will be restored; NULL means all */
    bool is_partial; /* Some shards were not serving, so they are missing or may be outdated. */
    msec_t time;    /* of the backup */
    struct keyset identity; /* of the deployment; see masters_identify */
    struct keyset libraries;
    struct keyset users; /* An item's key is the name, and its text is the line of ACL LIST. */
    struct keyset entries; /* of the shared table (entries.h) */
    uint64_t keys;       /* after a walk */
    int walks;
    bool cut_at_time;   /* --until has excluded some writes. */
    int64_t flush_time; /* of a flush that is being undone, in seconds; 0 if unknown */
    int64_t first_flush_time; /* the earliest of those */
    int64_t first_time;       /* from which all append-only files can be restored */
    int64_t before_restart;   /* the last second before a source of the newest point lost its data, or 0 */
    uint64_t replay_memory;   /* the most that a temporary server has needed */
    struct keyset names;      /* of the commands that were seen; `text` is the original name, if the target knows one */
    bool has_moving_slot;     /* A walk has failed because two files share a slot. */
    /* For moving_keys.c: the marks of migrations, and what each file does with each slot around --until. */
    struct buf moves;
    uint8_t *slot_uses[FLEET_MAX];
    struct replay *replays[FLEET_MAX]; /* the append-only files that have not been converted yet */
    int replays_n;
    struct cut cut;
    struct cut_file cuts[FLEET_MAX]; /* one for each file that is not part of a backup */
    int cuts_n;
    bool is_supplement; /* The keys are added to live data, so the files of some shards may be left out on purpose. */
    struct scratch scratch;
    struct arena arena;
};

/* A snapshot and the replication stream that follows it, read as one file. */
struct stream_file {
    const char *name;
    uint64_t base_size, size;
    uint64_t limit, at; /* as in struct cut_file; both are ends of commands */
    ssize_t (*read)(void *context, void *to, size_t size, uint64_t position); /* returns the bytes, or -errno */
    void (*close)(void *context);                         /* releases what `read` has opened, until the next one */
    int64_t (*time_at)(void *context, uint64_t position); /* the Unix time of a flush; may be NULL */
    /* Undoes rename-command for a name in lower case, or returns that name. It may be NULL. */
    struct bytes (*original_name)(void *context, struct bytes name, uint64_t position);
    void *context;
    int skip_flushes; /* for --before-flush */
    bool is_whole;    /* It is replayed up to `at` even with --before-flush. */
};

/* ---- archive.c ---- */

struct archive *archive_new(struct fleet *);
void archive_free(struct archive *);
const char *archive_path(struct archive *, const char *directory, const char *name);
struct archive_file *archive_add_file(struct archive *, const char *path); /* with all slots; NULL on failure */
/* Adds a backup, an RDB file, an append-only file, or a directory of those. */
bool archive_add(struct archive *, const char *path);
/* Reads and checks all files, and visits each key once. `visit` may be NULL. `activity` is for the progress bar. */
bool archive_walk(struct archive *, const char *activity, bool (*visit)(void *, const struct record *), void *context);
/* Fails if the file is missing or compressed, or if only a compressed copy exists. */
bool archive_check_file(struct archive *, const char *path);
bool archive_read_text(struct archive *, const char *path, struct buf *ret_text);

/* ---- manifest.c ---- */

void manifest_format(const struct archive *, struct buf *ret_text);
bool manifest_read(struct archive *, const char *directory);
int manifest_missing_slots(const struct archive *,
                           uint8_t ret_missing[SLOTS]); /* of a partial backup; returns how many */

/* ---- ledgers.c ---- */

bool ledgers_add_snapshot(struct archive *, const char *path, uint64_t size);
void ledgers_check(struct archive *); /* Chooses the final `cuts`, and warns or fails if they split a transaction. */
bool ledgers_settle(struct archive *); /* The same, but it only returns false if they would split one. */

/* ---- aof_replay.c ---- */

/* `path` is an AOF manifest or a single file. It finds the point of --until and --before-flush. */
bool aof_add(struct archive *, const char *path, bool is_manifest);
bool aof_add_stream(struct archive *, const struct stream_file *);
void aof_forget_all(struct archive *);  /* undoes these two */
bool aof_convert_all(struct archive *); /* The first walk calls it, because the points depend on each other. */

/* ---- moving_keys.c ---- */

/* A command of an append-only file that is restored with --until. */
struct logged_command {
    int file;       /* its index in `cuts` */
    uint64_t start; /* of the command, or of its MULTI */
    int64_t time;
    bool follows_migrate; /* The previous command was the mark of the keys that MIGRATE deletes. */
};

/* Pass the same struct for all commands of a file. This function maintains its `follows_migrate`. */
void moving_keys_note(struct archive *, struct logged_command *, int argc, const struct bytes *argv);
/* Fails if the final `cuts` have the departure of keys from one file, but not their arrival in another. It also removes
 * the claims of the files that have an unfinished copy of a slot. */
bool moving_keys_check(struct archive *);

/* ---- ../archive/ ---- */

bool continuous_is_archive(const char *path);
/* Chooses the point of --until or --before-flush in the archive of a continuous backup, checks the files that it needs,
 * and replays them. The result is like a backup of that time. */
bool continuous_add(struct archive *, const char *path);
