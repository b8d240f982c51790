/* Files: small ones whole, read at once or replaced atomically; large ones a piece at a time. Blocking. */
#include "server/io.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/durable.h"
#include "server/loop/jobs.h"

static int read_all(int fd, size_t max, struct buf *b)
{
    for (;;) {
        size_t n = 64 * 1024;
        if (b->n >= max) { /* one byte more tells "exactly max" from "too much" */
            char extra;
            ssize_t k = read(fd, &extra, 1);
            if (k < 0 && errno == EINTR)
                continue;
            return k < 0 ? -errno : k == 0 ? 0 : -EFBIG;
        }
        if (n > max - b->n)
            n = max - b->n;
        if (buf_reserve(b, n) < 0)
            return -EFBIG;
        ssize_t k = read(fd, b->p + b->n, n);
        if (k < 0 && errno == EINTR)
            continue;
        if (k < 0)
            return -errno;
        if (k == 0)
            return 0;
        b->n += (size_t)k;
    }
}

int io_read_file(const char *path, size_t max, struct buf *ret_bytes)
{
    bool is_stdin = strcmp(path, "-") == 0;
    int fd = is_stdin ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    struct buf b = BUF_INIT(max < BUF_UNLIMITED ? max : BUF_UNLIMITED);
    int r = read_all(fd, b.max, &b);
    if (!is_stdin)
        (void)close(fd);
    if (r < 0) {
        buf_done(&b);
        return r;
    }
    *ret_bytes = b;
    return 0;
}

int io_replace_file(const char *path, struct bytes content, unsigned mode)
{
    return durable_replace(path, content, mode);
}

int io_rename(const char *from, const char *to)
{
    int fd = open(from, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    int r = durable_rename(AT_FDCWD, fd, from, to);
    (void)close(fd);
    return r;
}

int io_unlink(const char *path)
{
    return unlink(path) < 0 ? -errno : 0;
}

/* ---- large files ---- */

struct io_file {
    int fd;
    uint64_t size;         /* when it was opened */
    uint64_t done, synced; /* bytes written; handed on to the disk */
};

static int file_new(int fd, struct io_file **ret_file)
{
    struct stat st;
    if (fd < 0)
        return -errno;
    int r = fstat(fd, &st) < 0 ? -errno : S_ISDIR(st.st_mode) ? -EISDIR : 0;
    if (r < 0) {
        (void)close(fd);
        return r;
    }
    struct io_file *f = mem_zalloc(sizeof *f);
    f->fd = fd;
    f->size = (uint64_t)st.st_size;
    *ret_file = f;
    return 0;
}

int io_file_open(const char *path, struct io_file **ret_file)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd >= 0)
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_SEQUENTIAL);
    return file_new(fd, ret_file);
}

int io_file_create(const char *path, unsigned mode, struct io_file **ret_file)
{
    return file_new(open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, (mode_t)mode), ret_file);
}

uint64_t io_file_size(const struct io_file *f)
{
    return f->size;
}

ssize_t io_file_read(struct io_file *f, void *dst, size_t n)
{
    ssize_t k;
    while ((k = read(f->fd, dst, n)) < 0 && errno == EINTR)
        ;
    return k < 0 ? -errno : k;
}

int io_file_write(struct io_file *f, struct bytes b)
{
    f->done += b.n;
    return file_write_all(f->fd, b);
}

void io_file_push(struct io_file *f)
{
    (void)sync_file_range(f->fd, (off_t)f->synced, (off_t)(f->done - f->synced), SYNC_FILE_RANGE_WRITE);
    f->synced = f->done;
}

int io_file_sync(struct io_file *f)
{
    return durable_sync(f->fd);
}

int io_file_close(struct io_file *f)
{
    if (!f)
        return 0;
    int r = close(f->fd) < 0 ? -errno : 0;
    mem_free(f);
    return r;
}

/* ---- a file that takes the place of another ----
 *
 * fsync can take seconds, so a thread does it. The loop may want to be rid of the file meanwhile, or to have it there:
 * who holds the lock renames or removes it, once. */

struct io_keep {
    pthread_mutex_t lock;
    int refs;
    int result; /* -EINPROGRESS: nobody has renamed or removed it */
    struct io_file *file;
    int folder; /* the working one, which may change; -errno if it could not be opened */
    char *from, *to;
};

static void keep_unref(struct io_keep *k)
{
    (void)pthread_mutex_lock(&k->lock);
    bool last = --k->refs == 0;
    (void)pthread_mutex_unlock(&k->lock);
    if (!last)
        return;
    (void)pthread_mutex_destroy(&k->lock);
    (void)io_file_close(k->file);
    if (k->folder >= 0)
        (void)close(k->folder);
    mem_free(k->from);
    mem_free(k->to);
    mem_free(k);
}

/* fsynced: 0, or why the file is of no use. */
static void keep_settle(struct io_keep *k, int fsynced)
{
    (void)pthread_mutex_lock(&k->lock);
    if (k->result == -EINPROGRESS) {
        int r = fsynced < 0 ? fsynced : durable_rename(k->folder, k->file->fd, k->from, k->to);
        k->result = r;
        if (r < 0)
            (void)unlinkat(k->folder, k->from, 0);
    }
    (void)pthread_mutex_unlock(&k->lock);
}

void io_keep_finish(struct io_keep *k)
{
    keep_settle(k, io_file_sync(k->file)); /* the slow part comes before the lock is taken */
}

static void keep_run(void *arg)
{
    io_keep_finish(arg);
    keep_unref(arg);
}

struct io_keep *io_keep_new(struct io_file *take, const char *from, const char *to)
{
    struct io_keep *k = mem_zalloc(sizeof(*k));
    (void)pthread_mutex_init(&k->lock, NULL);
    k->refs = 1;
    k->result = -EINPROGRESS;
    k->file = take;
    k->folder = io_cwd_hold();
    k->from = mem_strdup(from);
    k->to = mem_strdup(to);
    return k;
}

int io_keep_create(struct io_keep *k, unsigned mode, struct io_file **ret_file)
{
    if (k->folder < 0)
        return k->folder;
    int r = file_new(openat(k->folder, k->from, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, (mode_t)mode), &k->file);
    *ret_file = k->file;
    return r;
}

struct io_keep *io_keep_begin(struct io_file *take, const char *from, const char *to)
{
    static struct job_queue queue = { .name = "file_sync", .parallel = true };
    struct io_keep *k = io_keep_new(take, from, to);
    k->refs++;
    (void)job_start(NULL, &queue, keep_run, NULL, k);
    return k;
}

int io_keep_result(struct io_keep *k)
{
    (void)pthread_mutex_lock(&k->lock);
    int r = k->result;
    (void)pthread_mutex_unlock(&k->lock);
    return r;
}

void io_keep_cancel(struct io_keep *k)
{
    keep_settle(k, -ECANCELED);
}

void io_keep_drop(struct io_keep *k)
{
    if (!k)
        return;
    io_keep_cancel(k);
    keep_unref(k);
}
