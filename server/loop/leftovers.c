/* Temporary RDB files of servers that were killed. Each may be as large as the data set, and a server that is killed
 * again and again would fill the disk with them.
 *
 * A file of a user may have such a name: a copy of a snapshot, or what somebody wants to load. So a file stays if it is
 * the one to be loaded, if its name could not be ours, and if it is a whole snapshot that no full sync has brought.
 *
 * A replica that is killed while it loads leaves a whole snapshot of its master, perhaps the newest copy that there is.
 * The newest of these stays, too, until the file to be loaded is newer.
 *
 * Another server may use the same folder, in another container even. So a file goes only if no process has it open: a
 * write lease is granted for no other. Where the file system has no leases, the files stay. */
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
    PID_END = 1 << 22,        /* of Linux: a date is no process */
    SECONDS_MIN = 1000000000, /* since 1970 */
    NAME_MAX_BYTES = 64,
    RDB_END = 0xff, /* and 8 bytes of checksum behind it */
    RDB_END_BYTES = 9,
};

/* Who wrote "temp-<pid>.rdb", by a save, or "temp-<seconds>.<pid>.rdb", by a full sync. 0: nobody. */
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

/* When it was written, if it is a whole snapshot; else 0. */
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

/* The newest whole snapshot that a full sync brought, if it is newer than the file to be loaded; else "". */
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
        memcpy(ret_name, e->d_name, strlen(e->d_name) + 1); /* as long as writer_of accepts */
    }
    rewinddir(d);
}

static bool is_left(int folder, const char *name)
{
    bool synced;
    int pid = writer_of(name, &synced);
    if (!pid || is_alive(pid))
        return false;
    int fd = openat(folder, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    bool left = (synced || !is_whole(fd)) && fcntl(fd, F_SETLEASE, F_WRLCK) == 0;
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
    (void)sigaction(SIGIO, &ignore, &before); /* comes when another process opens a file that is leased, and kills */
    for (const struct dirent *e = readdir(d); e; e = readdir(d)) {
        if (strcmp(e->d_name, keep) == 0 || strcmp(e->d_name, newest) == 0 || !is_left(dirfd(d), e->d_name))
            continue;
        log_notice("Removing %s, which was left behind by a killed process", e->d_name);
        io_unlink_large(e->d_name);
    }
    (void)sigaction(SIGIO, &before, NULL);
    (void)closedir(d);
}
