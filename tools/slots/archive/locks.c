/* The two locks of an archive (see locks.h). */
#include "locks.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/file.h>
#include <unistd.h>

static const struct {
    const char *directory, *file;
} names[] = { [LOCK_OF_ARCHIVER] = { ".", ".archiver.lock" }, [LOCK_OF_READERS] = { "points", ".readers.lock" } };

static int open_in(const char *archive, const char *name, int flags)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof(path), "%s/%s", archive, name);
    return open(path, flags | O_CLOEXEC, 0600);
}

bool archive_lock_create_files(const char *archive)
{
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        int fd = open_in(archive, names[i].file, O_RDWR | O_CREAT);
        if (fd < 0)
            return false;
        (void)close(fd);
    }
    return true;
}

/* NFS grants an exclusive lock only on a file that is open for writing. A reader may lack that permission. */
bool archive_lock_open(struct archive_lock *l, const char *archive, enum archive_lock_kind kind)
{
    l->file = open_in(archive, names[kind].file, O_RDWR);
    if (l->file < 0)
        l->file = open_in(archive, names[kind].file, O_RDONLY);
    l->directory = open_in(archive, names[kind].directory, O_RDONLY | O_DIRECTORY);
    return l->directory >= 0;
}

void archive_lock_close(struct archive_lock *l)
{
    if (l->file >= 0)
        (void)close(l->file);
    if (l->directory >= 0)
        (void)close(l->directory);
    l->file = l->directory = -1;
}

void archive_lock_share(const struct archive_lock *l)
{
    (void)flock(l->directory, LOCK_SH);
    (void)flock(l->file, LOCK_SH);
}

/* An NFS server without a lock manager refuses the file's lock. The directory's lock still covers this host. */
bool archive_lock_try(const struct archive_lock *l)
{
    if (flock(l->directory, LOCK_EX | LOCK_NB) < 0)
        return false;
    if (flock(l->file, LOCK_EX | LOCK_NB) == 0 || (errno != EWOULDBLOCK && errno != EACCES))
        return true;
    archive_lock_release(l);
    errno = EWOULDBLOCK;
    return false;
}

void archive_lock_release(const struct archive_lock *l)
{
    (void)flock(l->file, LOCK_UN);
    (void)flock(l->directory, LOCK_UN);
}
