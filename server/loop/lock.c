/* Files that belong to one process at a time (nodes.conf): locked as long as we live, replaced while locked.
 *
 * The lock (flock) is on the inode that the path names. A replacement is locked before it gets the name, so the path
 * always names something that we hold. Who opened the old file before it was replaced finds, after it got the lock,
 * that the path means another file by now, and tries again.
 *
 * A reshard is thousands of changes that need not survive a loss of power, and must not wait for the disk at each. A
 * text of at most a page is padded to one, with spaces at the end of its last line: such a change is one write over
 * the page in place, which a process that is killed does or does not do, never half. A longer text could be torn
 * between two pages, and renaming a file that is not synced would risk the old one, too. So a thread replaces the
 * file with the latest text, as often as the disk permits.
 *
 * A durable text of one page is also written in place, which takes one sync instead of two. Like the other writes in
 * place, it relies on the disk to write a page as a whole.
 *
 * A file that is a mount point (a single file mounted into a container), or whose folder is read-only, cannot be
 * replaced. It is written in place. Any other file is replaced by its spare if the disk is full (spare.h). */
#include "server/loop/lock.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/durable.h"
#include "common/log.h"
#include "server/loop/jobs.h"
#include "server/loop/spare.h"
#include "server/loop/write_at.h"

enum { PAGE = 4096 };

struct io_lock {
    char *path;
    struct io_lock *next;
    int fd, new_fd; /* new_fd: of the file that is about to take its place, or -1 */
    bool page;      /* the file is one page long */
    bool listed;    /* this process has synced the file's directory entry */
    bool in_place;  /* the file could not be replaced (logged) */
    pthread_mutex_t lock; /* of what follows; while `busy` the thread has the fields above */
    pthread_cond_t idle;
    bool busy, waits;
    struct buf text; /* the next one for the thread, if `waits` */
    int error;       /* of the thread's last try */
};

static struct io_lock *locks; /* of the process: a child lets go of them */

static bool still_named(int fd, const char *path)
{
    struct stat a, b;
    return fstat(fd, &a) == 0 && stat(path, &b) == 0 && a.st_dev == b.st_dev && a.st_ino == b.st_ino;
}

static int open_locked(const char *path)
{
    for (;;) {
        int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0644);
        if (fd < 0)
            return -errno;
        if (flock(fd, LOCK_EX | LOCK_NB) < 0) {
            int r = -errno;
            (void)close(fd);
            return r;
        }
        if (still_named(fd, path))
            return fd;
        (void)close(fd);
    }
}

int io_lock_file(const char *path, struct io_lock **ret_lock)
{
    int fd = open_locked(path);
    if (fd < 0)
        return fd;
    struct io_lock *l = mem_zalloc(sizeof(*l));
    l->path = mem_strdup(path);
    l->fd = fd;
    l->new_fd = -1;
    (void)pthread_mutex_init(&l->lock, NULL);
    (void)pthread_cond_init(&l->idle, NULL);
    buf_init(&l->text, BUF_UNLIMITED);
    struct stat st;
    l->page = fstat(fd, &st) == 0 && st.st_size == PAGE;
    l->next = locks;
    locks = l;
    *ret_lock = l;
    return 0;
}

static int overwrite(struct io_lock *l, struct bytes content)
{
    size_t done = 0;
    while (done < content.n) {
        ssize_t n = pwrite(l->fd, content.p + done, content.n - done, (off_t)done);
        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            return n < 0 ? -errno : -EIO;
        done += (size_t)n;
    }
    if (!l->page && ftruncate(l->fd, (off_t)content.n) < 0)
        return -errno;
    l->page = content.n == PAGE;
    return 0;
}

static int replace_in_place(struct io_lock *l, struct bytes content, int why)
{
    if (!l->in_place)
        log_warning("Can't replace %s: %s. Overwriting it in place, so a crash could corrupt it. Give the server "
                    "write permission on the directory, not only on the file.",
                    l->path, strerror(-why));
    l->in_place = true;
    l->page &= content.n == PAGE;
    int r = overwrite(l, content);
    return r < 0 ? r : durable_sync(l->fd);
}

static int fill_and_rename(struct io_lock *l, const char *beside, struct bytes content)
{
    int r = file_write_all(l->new_fd, content);
    if (r == 0 && flock(l->new_fd, LOCK_EX | LOCK_NB) < 0)
        r = -errno;
    if (r == 0)
        r = durable_rename(AT_FDCWD, l->new_fd, beside, l->path);
    int old = r < 0 ? l->new_fd : l->fd;
    if (r < 0)
        (void)unlink(beside);
    else
        l->fd = l->new_fd;
    l->new_fd = -1;
    (void)close(old);
    return r;
}

static int replace_with_spare(struct io_lock *l, struct bytes content)
{
    int r = spare_replace(l->path, content, &l->new_fd);
    if (r < 0)
        return r;
    int old = l->fd;
    l->fd = l->new_fd;
    l->new_fd = -1;
    (void)close(old);
    return r;
}

static bool is_mount_point(int fd)
{
    struct statx st;
    return statx(fd, "", AT_EMPTY_PATH, 0, &st) == 0 && (st.stx_attributes & STATX_ATTR_MOUNT_ROOT);
}

static int replace(struct io_lock *l, struct bytes content)
{
    char beside[4096];
    if ((size_t)snprintf(beside, sizeof(beside), "%s.%ld.tmp", l->path, (long)getpid()) >= sizeof(beside))
        return -ENAMETOOLONG;
    l->listed = false;
    (void)unlink(beside); /* left by a process of the same number that died while writing */
    l->new_fd = open(beside, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0644);
    int r = l->new_fd < 0 ? -errno : fill_and_rename(l, beside, content);
    if (spare_can_help(r) && is_mount_point(l->fd)) /* The full disk hid the error of the rename. */
        r = -EBUSY;
    if (r == -EBUSY || r == -EACCES || r == -EPERM || r == -EROFS)
        return replace_in_place(l, content, r);
    if (spare_can_help(r))
        r = replace_with_spare(l, content);
    else if (r == 0)
        spare_keep(l->path, content.n);
    if (spare_can_help(r) && l->page && content.n == PAGE) { /* The disk was full before a spare could be made. */
        r = overwrite(l, content);
        return r < 0 ? r : durable_sync(l->fd);
    }
    if (r < 0)
        return r;
    l->page = content.n == PAGE;
    l->listed = r != DURABLE_UNSURE;
    return l->listed ? 0 : -EIO;
}

/* Returns false if the file has to be replaced instead, for example on a full copy-on-write file system. */
static bool sync_in_place(struct io_lock *l, struct bytes page)
{
    return l->listed && still_named(l->fd, l->path) && overwrite(l, page) == 0 && durable_sync_data(l->fd) == 0;
}

/* ---- beside the loop ---- */

static void replace_aside(void *arg)
{
    struct io_lock *l = arg;
    (void)pthread_mutex_lock(&l->lock);
    while (l->waits) {
        struct buf text = l->text;
        buf_init(&l->text, BUF_UNLIMITED);
        l->waits = false;
        (void)pthread_mutex_unlock(&l->lock);
        int r = replace(l, buf_bytes(&text));
        if (r < 0)
            log_warning("Can't replace %s: %s", l->path, strerror(-r));
        buf_done(&text);
        (void)pthread_mutex_lock(&l->lock);
        l->error = r;
    }
    l->busy = false;
    (void)pthread_cond_broadcast(&l->idle);
    (void)pthread_mutex_unlock(&l->lock);
}

static void hand_over(struct io_lock *l, struct bytes text)
{
    static struct job_queue queue = { .name = "nodes_conf" };
    (void)pthread_mutex_lock(&l->lock);
    buf_clear(&l->text);
    (void)buf_append(&l->text, text);
    l->waits = true;
    bool begin = !l->busy;
    l->busy = true;
    (void)pthread_mutex_unlock(&l->lock);
    if (begin)
        (void)job_start(NULL, &queue, replace_aside, NULL, l);
}

/* Waits for the thread. `drop`: not for a text that it has not begun with. */
static void settle(struct io_lock *l, bool drop)
{
    (void)pthread_mutex_lock(&l->lock);
    l->waits &= !drop;
    while (l->busy)
        (void)pthread_cond_wait(&l->idle, &l->lock);
    l->error = 0;
    (void)pthread_mutex_unlock(&l->lock);
}

static bool is_busy(struct io_lock *l, int *ret_error)
{
    (void)pthread_mutex_lock(&l->lock);
    bool busy = l->busy;
    *ret_error = l->error;
    (void)pthread_mutex_unlock(&l->lock);
    return busy;
}

/* False: the text has no last line to pad, or is too long. */
static bool pad(struct bytes text, char ret_page[static PAGE])
{
    if (text.n == 0 || text.n > PAGE || text.p[text.n - 1] != '\n')
        return false;
    memcpy(ret_page, text.p, text.n - 1);
    memset(ret_page + text.n - 1, ' ', PAGE - text.n);
    ret_page[PAGE - 1] = '\n';
    return true;
}

int io_lock_replace(struct io_lock *l, struct bytes text, bool durable)
{
    char page[PAGE];
    int error;
    bool padded = pad(text, page), busy = is_busy(l, &error);
    if (padded)
        text = bytes_of(page, PAGE);
    if (!durable && !error && (busy || !padded)) { /* after an error the caller is to see the next result */
        hand_over(l, text);
        return 0;
    }
    settle(l, true);
    if (!padded || !l->page)
        return replace(l, text);
    if (!durable)
        return overwrite(l, text);
    return sync_in_place(l, text) ? 0 : replace(l, text);
}

/* ---- overwriting in place ---- */

int io_lock_reserve(struct io_lock *l, uint64_t size)
{
    struct stat st;
    if (!still_named(l->fd, l->path))
        return -ENOENT;
    if (fstat(l->fd, &st) < 0)
        return -errno;
    if ((uint64_t)st.st_size >= size || fallocate(l->fd, 0, 0, (off_t)size) == 0)
        return 0;
    /* Where it is not possible, or forbidden by a sandbox, the room is taken by the writes. */
    return errno == ENOSPC || errno == EDQUOT || errno == EFBIG ? -errno : 0;
}

int io_lock_write(struct io_lock *l, uint64_t at, struct bytes b)
{
    return write_at(l->fd, at, b);
}

void io_lock_free(struct io_lock *l)
{
    if (!l)
        return;
    settle(l, false);
    for (struct io_lock **p = &locks; *p; p = &(*p)->next) {
        if (*p == l) {
            *p = l->next;
            break;
        }
    }
    (void)close(l->fd);
    (void)pthread_cond_destroy(&l->idle);
    (void)pthread_mutex_destroy(&l->lock);
    buf_done(&l->text);
    mem_free(l->path);
    mem_free(l);
}

void locks_child_close(void)
{
    for (struct io_lock *l = locks; l; l = l->next) {
        (void)close(l->fd);
        if (l->new_fd >= 0)
            (void)close(l->new_fd);
    }
}
