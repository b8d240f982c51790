/* A small file that is overwritten in place (io.h). One write of less than a page: a killed process leaves the old text
 * or the new one. */
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/durable.h"
#include "server/io.h"

struct io_spot {
    int fd;
};

int io_spot_open(const char *path, struct io_spot **ret_spot)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0644);
    if (fd < 0)
        return -errno;
    struct io_spot *s = mem_alloc(sizeof(*s));
    s->fd = fd;
    *ret_spot = s;
    return 0;
}

int io_spot_write(struct io_spot *s, struct bytes b)
{
    ssize_t n;
    do
        n = pwrite(s->fd, b.p, b.n, 0);
    while (n < 0 && errno == EINTR);
    return n < 0 ? -errno : (size_t)n < b.n ? -ENOSPC : 0;
}

int io_spot_sync(struct io_spot *s)
{
    return durable_sync(s->fd);
}

void io_spot_close(struct io_spot *s)
{
    if (!s)
        return;
    (void)close(s->fd);
    mem_free(s);
}

int io_file_birth(const char *path, struct io_birth *ret_birth)
{
    struct statx st;
    if (statx(AT_FDCWD, path, 0, STATX_BASIC_STATS | STATX_BTIME, &st) < 0)
        return -errno;
    bool known = st.stx_mask & STATX_BTIME;
    *ret_birth = (struct io_birth){
        .inode = st.stx_ino,
        .at_ns = known ? (uint64_t)st.stx_btime.tv_sec * 1000000000 + st.stx_btime.tv_nsec : 0,
        .size = st.stx_size,
    };
    return 0;
}
