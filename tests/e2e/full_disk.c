/* A disk that is full from the n-th write on, for one program: LD_PRELOAD=full_disk.so FULL_DISK=/a/file program.
 *
 * The file is mapped by the program, its children, and the test, which sets `left`: so many more operations on regular
 * files succeed, then all fail until it is set anew (negative: none fails). Writes, fsync, rename and the making of
 * files count. The write that hits the end of the disk takes half of its pages first, as a real one does. Standard
 * output and error, where the log goes, have a disk of their own.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

struct board {
    _Atomic int left;   /* operations that succeed before the disk is full; negative: it never is */
    _Atomic int failed; /* operations that found no room */
};

static struct board *board;

__attribute__((constructor)) static void map_board(void)
{
    const char *path = getenv("FULL_DISK");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    void *p = fd < 0 ? MAP_FAILED : mmap(NULL, sizeof *board, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (p == MAP_FAILED)
        abort();
    (void)close(fd);
    board = p;
}

enum room { ROOM, HALF, NONE };

static enum room room(void)
{
    int left = atomic_load(&board->left);
    if (left < 0)
        return ROOM;
    if (left > 0) {
        atomic_store(&board->left, left - 1);
        return ROOM;
    }
    return atomic_fetch_add(&board->failed, 1) == 0 ? HALF : NONE;
}

static int is_file(int fd)
{
    struct stat st;
    return fd > STDERR_FILENO && fstat(fd, &st) == 0 && S_ISREG(st.st_mode);
}

static ssize_t full(void)
{
    errno = ENOSPC;
    return -1;
}

/* How many of n bytes find room; 0: none. */
static size_t fits(int fd, size_t n)
{
    enum room r = is_file(fd) ? room() : ROOM;
    return r == ROOM ? n : r == HALF ? n / 2 / 4096 * 4096 : 0;
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

ssize_t write(int fd, const void *p, size_t n)
{
    size_t k = fits(fd, n);
    return k || !n ? REAL(write)(fd, p, k) : full();
}

ssize_t writev(int fd, const struct iovec *iov, int count)
{
    struct iovec taken[IOV_MAX];
    size_t n = 0;
    for (int i = 0; i < count; i++)
        n += iov[i].iov_len;
    size_t left = fits(fd, n);
    if (n && !left)
        return full();
    for (int i = 0; i < count; i++) {
        taken[i] = (struct iovec){ iov[i].iov_base, iov[i].iov_len < left ? iov[i].iov_len : left };
        left -= taken[i].iov_len;
    }
    return REAL(writev)(fd, taken, count);
}

static ssize_t write_at(__typeof__(&pwrite64) real, int fd, const void *p, size_t n, off64_t at)
{
    size_t k = fits(fd, n);
    return k || !n ? real(fd, p, k, at) : full();
}

ssize_t pwrite(int fd, const void *p, size_t n, off_t at)
{
    return write_at(REAL(pwrite64), fd, p, n, at);
}

ssize_t pwrite64(int fd, const void *p, size_t n, off64_t at)
{
    return write_at(REAL(pwrite64), fd, p, n, at);
}

int fsync(int fd)
{
    return is_file(fd) && room() != ROOM ? (int)full() : REAL(fsync)(fd);
}

int rename(const char *from, const char *to)
{
    return room() != ROOM ? (int)full() : REAL(rename)(from, to);
}

int renameat(int from_folder, const char *from, int to_folder, const char *to)
{
    return room() != ROOM ? (int)full() : REAL(renameat)(from_folder, from, to_folder, to);
}

static int open_at(__typeof__(&open64) real, const char *path, int flags, mode_t mode)
{
    return (flags & O_CREAT) && access(path, F_OK) < 0 && room() != ROOM ? (int)full() : real(path, flags, mode);
}

int open(const char *path, int flags, ...)
{
    va_list ap;
    va_start(ap, flags);
    mode_t mode = flags & O_CREAT ? va_arg(ap, mode_t) : 0;
    va_end(ap);
    return open_at(REAL(open64), path, flags, mode);
}

int open64(const char *path, int flags, ...)
{
    va_list ap;
    va_start(ap, flags);
    mode_t mode = flags & O_CREAT ? va_arg(ap, mode_t) : 0;
    va_end(ap);
    return open_at(REAL(open64), path, flags, mode);
}
