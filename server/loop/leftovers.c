/* Removes the temporary RDB files of killed servers. Each can be as large as the data set, so a server that is killed
 * repeatedly would fill the disk.
 *
 * A user's file may have a similar name. So a file is kept if it is the one to load, if this server could not have
 * chosen its name, or if it is a complete snapshot named temp-<pid>.rdb, which is a likely name for a copy.
 *
 * A replica that is killed while loading leaves a complete snapshot of its master, which may be the newest copy in
 * existence. The newest such file is also kept, until the file to load is newer.
 *
 * Another server, even one in another container, may share the directory. So a file is removed only if a write lease
 * shows that no process has it open. On file systems without leases, nothing is removed. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/log.h"
#include "server/io.h"

enum {
    PID_END = 1 << 22,        /* the PID limit of Linux; rules out names with a date */
    SECONDS_MIN = 1000000000, /* the smallest plausible Unix time */
    NAME_MAX_BYTES = 64,
    RDB_END = 0xff, /* followed by an 8-byte checksum */
    RDB_END_BYTES = 9,
};

/* Returns the PID in "temp-<pid>.rdb" or "temp-walk-<pid>.rdb" (a save) or "temp-<seconds>.<pid>.rdb" (a full sync),
 * or 0 for other names. */
static int writer_of(const char *name, bool *ret_synced)
{
    char same[NAME_MAX_BYTES];
    long long seconds = 0;
    int pid = 0;
    *ret_synced = sscanf(name, "temp-%lld.%d.rdb", &seconds, &pid) == 2;
    if (*ret_synced)
        (void)snprintf(same, sizeof(same), "temp-%lld.%d.rdb", seconds, pid);
    else if (sscanf(name, "temp-%d.rdb", &pid) == 1)
        (void)snprintf(same, sizeof(same), "temp-%d.rdb", pid);
    else if (sscanf(name, "temp-walk-%d.rdb", &pid) == 1)
        (void)snprintf(same, sizeof(same), "temp-walk-%d.rdb", pid);
    else
        return 0;
    bool ours = strcmp(name, same) == 0 && pid > 0 && pid < PID_END && (!*ret_synced || seconds >= SECONDS_MIN);
    return ours ? pid : 0;
}

static bool is_alive(int pid)
{
    return pid != getpid() && (kill(pid, 0) == 0 || errno != ESRCH);
}

static bool is_whole(int fd)
{
    struct stat st;
    unsigned char end = 0;
    return fstat(fd, &st) == 0 && st.st_size >= RDB_END_BYTES && pread(fd, &end, 1, st.st_size - RDB_END_BYTES) == 1 &&
           end == RDB_END;
}

/* Returns the modification time if the file is a complete snapshot, otherwise 0. */
static int64_t whole_since(int folder, const char *name)
{
    struct stat st;
    int fd = openat(folder, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return 0;
    bool whole = is_whole(fd) && fstat(fd, &st) == 0;
    (void)close(fd);
    return whole ? st.st_mtim.tv_sec * (int64_t)1000000000 + st.st_mtim.tv_nsec : 0;
}

/* Finds the newest complete snapshot from a full sync that is newer than the file to load. The name is "" if none
 * is. */
static void find_newest(DIR *d, const char *loaded, char ret_name[NAME_MAX_BYTES])
{
    int64_t newest = whole_since(dirfd(d), loaded);
    bool synced;
    ret_name[0] = 0;
    for (const struct dirent *e = readdir(d); e; e = readdir(d)) {
        if (strcmp(e->d_name, loaded) == 0 || !writer_of(e->d_name, &synced) || !synced)
            continue;
        int64_t since = whole_since(dirfd(d), e->d_name);
        if (since <= newest)
            continue;
        newest = since;
        memcpy(ret_name, e->d_name, strlen(e->d_name) + 1); /* writer_of has bounded the length */
    }
    rewinddir(d);
}

static bool is_worthless(int fd, const char *name, int pid, bool synced)
{
    bool walked = strncmp(name, "temp-walk-", strlen("temp-walk-")) == 0; /* No user chooses such a name. */
    if (walked && !is_whole(fd))
        return true; /* A zombie or an unrelated process may have the PID. The lease shows whether it has a writer. */
    if (is_alive(pid))
        return false; /* Its writer may have closed it, and be about to rename it. */
    return walked || synced || !is_whole(fd);
}

static bool is_left(int folder, const char *name)
{
    bool synced;
    int pid = writer_of(name, &synced);
    if (!pid)
        return false;
    int fd = openat(folder, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    bool left = is_worthless(fd, name, pid, synced) && fcntl(fd, F_SETLEASE, F_WRLCK) == 0;
    (void)close(fd);
    return left;
}

void io_remove_leftovers(const char *keep)
{
    const struct sigaction ignore = { .sa_handler = SIG_IGN };
    struct sigaction before;
    DIR *d = opendir(".");
    if (!d)
        return;
    char newest[NAME_MAX_BYTES];
    find_newest(d, keep, newest);
    if (newest[0])
        log_notice("Keeping %s: it was received in a full sync and is newer than %s", newest, keep);
    (void)sigaction(SIGIO, &ignore, &before); /* SIGIO is fatal, and is sent if another process opens a leased file */
    for (const struct dirent *e = readdir(d); e; e = readdir(d)) {
        if (strcmp(e->d_name, keep) == 0 || strcmp(e->d_name, newest) == 0 || !is_left(dirfd(d), e->d_name))
            continue;
        log_notice("Removing %s, which was left behind by a killed process", e->d_name);
        io_unlink_large(e->d_name);
    }
    (void)sigaction(SIGIO, &before, NULL);
    (void)closedir(d);
}
