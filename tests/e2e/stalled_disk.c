/* LD_PRELOAD library: every write to an incremental append-only file is short or interrupted, and the test can block
 * writes and fsyncs. STALLED_DISK names a file that the server and the test share (see stalled_disk.py). */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&(name)))dlsym(RTLD_NEXT, #name))

enum { WRITE_MAX = 60001, POLL_US = 1000 };

static struct board {
    _Atomic int bytes_left; /* Writes block when this reaches zero. A negative number means no limit. */
    _Atomic int holds_fsync;
    _Atomic int write_waits;
    _Atomic int fsync_waits;
    _Atomic int synced_size; /* of the append-only file when its last fsync began */
    _Atomic int fsyncs;      /* of any file */
} *board;

__attribute__((constructor)) static void map_board(void)
{
    const char *path = getenv("STALLED_DISK");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    board = fd < 0 ? MAP_FAILED : mmap(NULL, sizeof *board, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (board == MAP_FAILED)
        abort();
    (void)close(fd);
}

static bool is_aof(int fd)
{
    char link[64], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, ".incr.aof");
}

static ssize_t write_some(int fd, const struct iovec *iov, int count)
{
    static unsigned calls;
    if (++calls % 3 == 0) {
        errno = EINTR;
        return -1;
    }
    int left;
    while ((left = board->bytes_left) == 0) {
        board->write_waits = true;
        usleep(POLL_US);
    }
    size_t room = left > 0 && left < WRITE_MAX ? (size_t)left : WRITE_MAX;
    struct iovec taken[IOV_MAX];
    for (int i = 0; i < count; i++) {
        taken[i] = (struct iovec){ iov[i].iov_base, iov[i].iov_len < room ? iov[i].iov_len : room };
        room -= taken[i].iov_len;
    }
    ssize_t n = REAL(writev)(fd, taken, count);
    if (left > 0 && n > 0)
        board->bytes_left -= (int)n;
    return n;
}

ssize_t write(int fd, const void *p, size_t n)
{
    return is_aof(fd) ? write_some(fd, &(struct iovec){ (void *)p, n }, 1) : REAL(write)(fd, p, n);
}

ssize_t writev(int fd, const struct iovec *iov, int count)
{
    return is_aof(fd) ? write_some(fd, iov, count) : REAL(writev)(fd, iov, count);
}

int fdatasync(int fd)
{
    while (board->holds_fsync && is_aof(fd)) {
        board->fsync_waits = true;
        usleep(POLL_US);
    }
    if (is_aof(fd))
        board->synced_size = (int)lseek(fd, 0, SEEK_END);
    board->fsyncs++;
    return REAL(fdatasync)(fd);
}

int fsync(int fd)
{
    board->fsyncs++;
    return REAL(fsync)(fd);
}
