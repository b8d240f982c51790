/* Deletes all data of a target, but only for a replacement that is complete and fits, and after saving a backup. */
#pragma once

#include "target.h"

/* The data that will replace the target's. */
struct replacement_data {
    uint64_t keys;
    int64_t time;                  /* that it is from, in Unix seconds; 0 if unknown */
    uint64_t selected_keys;        /* of the target, if only those are deleted; otherwise 0 */
    /* If a restore replaces only a selection: the target's selected keys by slot, and the options that select them for
     * the undo. The caller checks that the keys fit. */
    const uint64_t *selected_slots;
    const char *selection;
    const struct demand *demand;   /* NULL if it is unknown */
    bool counts_slots;             /* demand->keys is exact. */
    bool is_partial;               /* The manifest says that shards are missing. */
    bool may_lack_shards;          /* No manifest proves that every shard has a file. */
    const struct keyset *identity; /* see masters_identify; NULL or empty if any deployment will do */
    /* Counts the target's keys that the data has with the same values. It may be NULL. */
    uint64_t (*count_equal)(void *context);
    void *context;
    bool distrusts_archive; /* The source is an archive with damage that its archiver may not have found yet. */
    bool was_accepted; /* The caller or an interrupted run has already compared this data with the target. */
};

/* Checks the permissions, that the data matches the target, and that it fits. Unless this is a dry run, it then asks on
 * a terminal, saves the target, and prints the command that undoes the flush. It deletes nothing. */
bool flush_prepare(struct fleet *target, const struct replacement_data *);
const char *flush_undo_command(void); /* of the last flush_prepare; "" if it saved nothing */

/* Deletes all keys and function libraries. Each master then reports an unfinished restore until flush_clear_mark,
 * unless `note` is NULL. The note is one line. */
bool flush_and_mark(struct fleet *, const char *note);
bool flush_read_mark(struct fleet *, struct buf *ret_note); /* false if no master has one */
void flush_clear_mark(struct fleet *);

/* The same mark on one master, without a flush. A missing permission is ignored. */
void flush_mark_member(struct member *, const char *note);
bool flush_member_has_mark(struct member *, const char *note);
void flush_unmark_member(struct member *);

/* Lets later backups of that deployment replace the target's data, whatever its values are by then. */
void flush_record_origin(struct fleet *target, const struct keyset *identity);

static inline bool target_flush(struct fleet *f)
{
    return flush_and_mark(f, NULL);
}
