/* Files that grow as *.partial and are sealed by a rename (see recorder.h). */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/crc64.h"
#include "common/durable.h"
#include "recorder.h"

static bool fail(struct recorder *r, struct growing *g, int error)
{
    recorder_warn(r, "cannot write to %s: %s. The archive has a gap until this is fixed", r->path, strerror(-error));
    g->file.size = g->synced;
    g->file.checksum = g->synced_checksum;
    return false;
}

/* Ouro 0.3.0 would overlook the directories of later hours, and its archiver would then delete bases that they need. */
static int bar_older_programs(const char *archive)
{
    char path[PATH_MAX];
    (void)stored_name(archive, NULL, &(struct stored){ STORED_POINTS, .first = VERSION_FILE_NUMBER }, false, path);
    int result = access(path, F_OK) == 0 ? 0 : durable_replace(path, BYTES("ouro-archive 2\n"), 0600);
    return result < 0 ? result : 0;
}

/* Creates the directories of a path that come after its first `known` bytes. */
static int make_folders(char *path, size_t known)
{
    int error = 0;
    for (char *slash = path + known; !error && (slash = strchr(slash + 1, '/'));) {
        *slash = '\0';
        error = mkdir(path, 0700) == 0 ? durable_sync_folder_of(path) : 0;
        *slash = '/';
    }
    return error;
}

static int create(struct recorder *r, struct growing *g, const char *id)
{
    char path[PATH_MAX];
    g->file.hour = g->file.kind == STORED_BASE ? 0 : r->points.file.first / FILES_PER_HOUR;
    (void)stored_name(r->path, id, &g->file, true, path);
    int error = g->file.hour ? bar_older_programs(r->path) : 0;
    error = error ? error : make_folders(path, strlen(r->path));
    int fd = error ? -1 : open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return error ? error : -errno;
    g->file.fd = fd;
    return durable_sync_folder_of(path);
}

/* After a failure, the next write replaces the bytes that were discarded. */
bool growing_append(struct recorder *r, struct growing *g, const char *id, struct bytes data)
{
    int error = g->file.fd < 0 ? create(r, g, id) : 0;
    if (!error)
        error = lseek(g->file.fd, (off_t)g->file.size, SEEK_SET) < 0 ? -errno : file_write_all(g->file.fd, data);
    if (error) {
        if (g->file.fd >= 0 && ftruncate(g->file.fd, (off_t)g->synced) < 0)
            error = -errno;
        return fail(r, g, error);
    }
    g->file.size += data.n;
    g->file.checksum = crc64(g->file.checksum, data);
    return true;
}

bool growing_sync(struct recorder *r, struct growing *g, const char *id)
{
    struct stat st;
    int error = g->synced == g->file.size ? 0 : durable_sync_data(g->file.fd);
    if (!error && g->file.fd >= 0 && fstat(g->file.fd, &st) == 0 && st.st_nlink == 0) {
        growing_delete(r, g, id); /* Someone has deleted it. */
        error = -ENOENT;
    }
    if (error)
        return fail(r, g, error);
    g->synced = g->file.size;
    g->synced_checksum = g->file.checksum;
    return true;
}

static int seal(struct recorder *r, const char *id, const struct stored *s, int fd)
{
    char from[PATH_MAX], to[PATH_MAX];
    (void)stored_name(r->path, id, s, true, from);
    if (!s->size)
        return unlink(from) < 0 && errno != ENOENT ? -errno : 0;
    if (ftruncate(fd, (off_t)s->size) < 0)
        return -errno;
    int result = durable_rename(AT_FDCWD, fd, from, stored_name(r->path, id, s, false, to));
    if (result < 0)
        return result;
    stored_format_line(id, s, &r->sealed);
    if (s->kind == STORED_POINTS && s->first == 1)
        ends_mark(r->path, POINTS_FIRST, s);
    if (s->kind == STORED_POINTS)
        ends_mark(r->path, POINTS_LAST, s);
    return 0;
}

static void reset(struct growing *g)
{
    if (g->file.fd >= 0)
        (void)close(g->file.fd);
    *g = (struct growing){ .file = { .kind = g->file.kind, .first = g->file.first, .fd = -1 } };
}

bool growing_seal(struct recorder *r, struct growing *g, const char *id)
{
    if (!growing_sync(r, g, id))
        return false;
    if (g->file.kind == STORED_LOG)
        g->file.end = g->file.first + (int64_t)g->file.size;
    int error = g->file.fd < 0 ? 0 : seal(r, id, &g->file, g->file.fd);
    if (error)
        return fail(r, g, error);
    g->file.first = g->file.kind == STORED_LOG ? g->file.end : g->file.first + (g->file.size > 0);
    reset(g);
    return true;
}

void growing_delete(struct recorder *r, struct growing *g, const char *id)
{
    char path[PATH_MAX];
    if (g->file.fd >= 0)
        (void)unlink(stored_name(r->path, id, &g->file, true, path));
    reset(g);
}

/* ---- After a crash ---- */

static void recover_list(struct recorder *r, struct catalog *c, const struct stored_list *list)
{
    for (struct stored *s = list->v; s < list->v + list->n && !c->error[0]; s++) {
        char path[PATH_MAX];
        if (s->fd < 0 || (s->kind == STORED_POINTS && !points_read(c, (size_t)(s - list->v), NULL, NULL)))
            continue;
        if (s->kind == STORED_LOG && !stored_verify(c, s))
            s->size = 0;
        int fd = c->error[0] ? -1 : open(stored_path(c, s, path), O_WRONLY | O_CLOEXEC);
        int error = fd < 0 ? -errno : seal(r, s->history ? s->history->id : NULL, s, fd);
        if (error)
            (void)catalog_fail(c, "%s: %s", stored_path(c, s, path), strerror(-error));
        if (fd >= 0)
            (void)close(fd);
    }
}

/* The logs come first, because only a partial file of points tells how much of a partial log is valid. */
bool growing_recover(struct recorder *r, struct catalog *c)
{
    DIR *bases = opendir(arena_printf(&c->arena, "%s/base", c->path).p);
    for (const struct dirent *e; bases && (e = readdir(bases));)
        if (strstr(e->d_name, PARTIAL_SUFFIX))
            (void)unlinkat(dirfd(bases), e->d_name, 0);
    if (bases)
        (void)closedir(bases);
    for (size_t i = 0; i < c->n; i++)
        recover_list(r, c, &c->histories[i]->logs);
    recover_list(r, c, &c->points);
    return !c->error[0];
}
