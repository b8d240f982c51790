/* ouro-slots backup: downloads a snapshot of every master, checks the files, and writes the manifest.
 *
 * The file INCOMPLETE is created first and is locked while the command runs. The last step fills it and renames it to
 * the manifest, so a directory never has both or, once it has data, neither. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "archive.h"
#include "common/durable.h"
#include "common/memory/alloc.h"
#include "common/text.h"
#include "moment.h"
#include "tools/slots/commands.h"
#include "users.h"

struct backup {
    struct fleet *f;
    struct archive *archive;
    const char *directory, *marker_path;
    int marker;
    struct moment moment;
    uint64_t bytes;
};

static bool file_failed(struct backup *b, const char *path, int error)
{
    return fleet_fail(b->f, "%s: %s", path, strerror(error));
}

/* Accepts a new or empty directory, or one with an incomplete backup, whose snapshots it can delete. */
static bool check_directory(struct backup *b, bool delete_snapshots)
{
    DIR *d = opendir(b->directory);
    if (!d)
        return errno == ENOENT || file_failed(b, b->directory, errno);
    bool incomplete = access(b->marker_path, F_OK) == 0;
    for (const struct dirent *e; (e = readdir(d));) {
        if (e->d_name[0] == '.' || strcmp(e->d_name, INCOMPLETE_NAME) == 0 || strcmp(e->d_name, "lost+found") == 0)
            continue;
        if (!incomplete || strncmp(e->d_name, SHARD_PREFIX, strlen(SHARD_PREFIX)) != 0)
            (void)fleet_fail(b->f, "%s is not empty; each backup needs a new directory", b->directory);
        else if (delete_snapshots && faccessat(dirfd(d), MANIFEST_NAME, F_OK, 0) < 0)
            (void)unlinkat(dirfd(d), e->d_name, 0);
    }
    (void)closedir(d);
    return !fleet_error(b->f);
}

static bool claim_directory(struct backup *b)
{
    if (mkdir(b->directory, 0700) < 0 && errno != EEXIST)
        return file_failed(b, b->directory, errno);
    b->marker = open(b->marker_path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (b->marker < 0)
        return file_failed(b, b->marker_path, errno);
    if (flock(b->marker, LOCK_EX | LOCK_NB) < 0 && errno == EWOULDBLOCK)
        return fleet_fail(b->f, "another backup is being written to %s", b->directory);
    return check_directory(b, true);
}

/* Writes what has arrived, and closes the link after the last byte. */
static bool store(struct backup *b, struct sync_link *l, int fd, const char *path)
{
    size_t n = l->in.n < l->size ? l->in.n : (size_t)l->size;
    bool ended = n == l->size;
    if (l->mark[0]) {
        n = l->in.n > SYNC_MARK_SIZE ? l->in.n - SYNC_MARK_SIZE : 0;
        ended = bytes_eq(bytes_of(l->in.p + n, l->in.n - n), bytes_of_str(l->mark));
    } else {
        l->size -= n;
    }
    int error = file_write_all(fd, bytes_of(l->in.p, n));
    buf_consume(&l->in, n);
    b->bytes += n;
    if (ended)
        sync_close(l);
    return error == 0 || file_failed(b, path, -error);
}

static void receive_all(struct backup *b, const int *fds)
{
    struct moment *m = &b->moment;
    for (int finished = 0; finished < m->n && fleet_continues(b->f);) {
        sync_wait(m->links, m->n, 20);
        for (int i = 0; i < m->n; i++) {
            struct sync_link *l = &m->links[i];
            if (!l->c)
                continue;
            bool connected = sync_receive(l, 0); /* A small snapshot can be complete before this. */
            if (l->state == SYNC_SNAPSHOT)
                (void)store(b, l, fds[i], b->archive->files[i]->path);
            if (l->c && !connected)
                (void)fleet_fail(b->f, "%s", l->error);
            finished += !l->c;
        }
        char size[TEXT_MEMORY_MAX];
        text_format_memory(size, b->bytes);
        progress_bar(finished, m->n, "downloading: %s", size);
    }
}

static bool download(struct backup *b)
{
    struct archive *a = b->archive;
    int *fds = mem_zalloc((size_t)b->moment.n * sizeof(*fds)), opened = 0;
    a->time = b->moment.time;
    for (; opened < b->moment.n; opened++) {
        const char *path = arena_printf(&a->arena, "%s/" SHARD_PREFIX "%d.rdb", b->directory, opened + 1).p;
        struct archive_file *file = archive_add_file(a, path);
        if (!file || (fds[opened] = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600)) < 0) {
            (void)file_failed(b, path, errno);
            break;
        }
        file->origin = b->moment.links[opened].master->address;
        memcpy(file->claims, b->moment.claims[opened], SLOTS);
    }
    receive_all(b, fds);
    for (int i = 0; i < opened; i++) {
        int error = fleet_error(b->f) ? 0 : durable_sync(fds[i]);
        if (close(fds[i]) < 0 || error < 0)
            (void)file_failed(b, a->files[i]->path, error ? -error : errno);
    }
    mem_free(fds);
    return !fleet_error(b->f);
}

static bool commit(struct backup *b)
{
    const char *path = archive_path(b->archive, b->directory, MANIFEST_NAME);
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    manifest_format(b->archive, &text);
    int error = ftruncate(b->marker, 0) < 0 ? -errno : file_write_all(b->marker, buf_bytes(&text));
    buf_done(&text);
    if (error == 0)
        error = durable_rename(AT_FDCWD, b->marker, b->marker_path, path);
    if (error == 0) /* The parent need not be readable. */
        (void)durable_sync_folder_of(archive_path(b->archive, b->directory, "../."));
    return error == 0 || file_failed(b, path, error < 0 ? -error : EIO);
}

static void take_backup(struct backup *b)
{
    struct fleet *f = b->f;
    if (!fleet_open_any(f) || !fleet_wait(f, fleet_patience(f), masters_serve, NULL) || !check_directory(b, false))
        return;
    EACH_MASTER(f, m) {
        progress_step("Save a snapshot of %s (keys: %.0f)", m->address, info_keys(m->info));
    }
    if (f->o->dry_run || !claim_directory(b))
        return;
    users_collect(f, &b->archive->users);
    if (!moment_capture(f, &b->moment))
        return;
    if (!f->group)
        progress_step("Writes were paused for %.0f ms", b->moment.pause_s * 1000);
    progress_count("pause_ms", b->moment.pause_s * 1000);
    if (!download(b) || !archive_walk(b->archive, "checking", NULL, NULL) || !commit(b))
        (void)check_directory(b, true); /* The disk may be full. */
}

static void verify_backup(struct backup *b)
{
    if (access(b->marker_path, F_OK) == 0)
        (void)fleet_fail(b->f, "%s is an incomplete backup: it was interrupted or is still running", b->directory);
    else if (manifest_read(b->archive, b->directory))
        (void)archive_walk(b->archive, "checking", NULL, NULL);
}

int cmd_backup(const struct options *o)
{
    progress_start(o, true);
    struct backup b = { .f = fleet_new(o), .directory = o->nodes[0], .marker = -1 };
    struct archive *a = b.archive = archive_new(b.f);
    b.marker_path = archive_path(a, b.directory, INCOMPLETE_NAME);
    if (o->transfer.verify)
        verify_backup(&b);
    else
        take_backup(&b);
    char text[TIME_TEXT_SIZE];
    progress_count("keys", (double)a->keys);
    int code = progress_finish(fleet_error(b.f), "%s is a complete backup as of %s. Shards: %d, keys: %" PRIu64
                               ", function libraries: %zu, users: %zu.", b.directory, time_text(a->time / 1000, text),
                               a->n, a->keys, a->libraries.n, a->users.n);
    if (b.marker >= 0)
        (void)close(b.marker);
    moment_done(&b.moment);
    archive_free(a);
    fleet_free(b.f);
    return code;
}
