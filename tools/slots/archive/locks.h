/* The two locks of an archive.
 *
 * Each one is an flock on a directory and another on an empty file. NFS shares only the locks of regular files between
 * hosts, while Ouro 0.4.0 and earlier lock only the directories. */
#pragma once

#include <stdbool.h>

enum archive_lock_kind {
    LOCK_OF_ARCHIVER, /* The archiver holds it exclusively. */
    LOCK_OF_READERS,  /* Readers share it, and retention needs it exclusively. */
};

struct archive_lock {
    int directory, file; /* -1 if it is not open */
};

/* Only the archiver creates the files, so that they belong to its user. Returns false with errno. */
bool archive_lock_create_files(const char *archive);
/* Returns false with errno if the directory cannot be opened. The file is optional, as in an earlier archive. */
bool archive_lock_open(struct archive_lock *, const char *archive, enum archive_lock_kind);
void archive_lock_close(struct archive_lock *);

void archive_lock_share(const struct archive_lock *); /* It waits, and does nothing where locks are not supported. */
bool archive_lock_try(const struct archive_lock *);   /* exclusively; errno is EWOULDBLOCK if it is taken */
void archive_lock_release(const struct archive_lock *);
