/* Lists the files of an archive, and finds those that lead to an offset (see catalog.h). */
#include "catalog.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/crc64.h"
#include "common/memory/alloc.h"

enum { CHUNK = 256 << 10, ATTEMPTS = 5, FORKS_MAX = 100000 };

bool catalog_fail(struct catalog *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    if (!c->error[0])
        (void)vsnprintf(c->error, sizeof(c->error), format, args);
    va_end(args);
    return false;
}

struct history *catalog_history(struct catalog *c, const char *id)
{
    struct keyset_item *item = keyset_add(&c->by_id, 0, bytes_of_str(id));
    if (item->number)
        return c->histories[item->number - 1];
    struct history *h = arena_zalloc(&c->arena, sizeof(*h));
    (void)snprintf(h->id, sizeof(h->id), "%s", id);
    c->histories = (struct history **)mem_realloc((void *)c->histories, (c->n + 1) * sizeof(*c->histories));
    c->histories[c->n++] = h;
    item->number = (int64_t)c->n;
    return h;
}

/* ---- Single files ---- */

const char *stored_name(const char *archive, const char *id, const struct stored *s, bool partial,
                        char ret_path[static PATH_MAX])
{
    char tail[64] = PARTIAL_SUFFIX;
    if (!partial && s->kind == STORED_LOG)
        (void)snprintf(tail, sizeof(tail), "-%" PRId64 "-%016" PRIx64 ".resp", s->end, s->checksum);
    else if (!partial)
        (void)snprintf(tail, sizeof(tail), "-%016" PRIx64 "%s", s->checksum, s->kind == STORED_BASE ? ".rdb" : "");
    if (s->kind == STORED_LOG)
        (void)snprintf(ret_path, PATH_MAX, "%s/log/%s/%" PRId64 "%s", archive, id, s->first, tail);
    else if (s->kind == STORED_BASE)
        (void)snprintf(ret_path, PATH_MAX, "%s/base/%s-%" PRId64 "%s", archive, id, s->first, tail);
    else
        (void)snprintf(ret_path, PATH_MAX, "%s/points/%09" PRId64 "-%" PRId64 "%s", archive, s->first, s->end, tail);
    return ret_path;
}

const char *stored_path(const struct catalog *c, const struct stored *s, char ret_path[static PATH_MAX])
{
    return stored_name(c->path, s->history ? s->history->id : NULL, s, s->fd >= 0, ret_path);
}

int stored_open(const struct catalog *c, const struct stored *s)
{
    char path[PATH_MAX];
    return s->fd >= 0 ? fcntl(s->fd, F_DUPFD_CLOEXEC, 0) : open(stored_path(c, s, path), O_RDONLY | O_CLOEXEC);
}

static void link_logs(struct history *h)
{
    int64_t from = 0, to = -1;
    for (struct stored *s = h->logs.v; s < h->logs.v + h->logs.n; s++) {
        if (!s->damaged && s->first > to)
            from = s->first;
        if (!s->damaged && s->end > to)
            to = s->end;
        s->from = from;
        s->to = to;
    }
}

bool stored_verify(struct catalog *c, struct stored *s)
{
    if (s->verified || s->damaged)
        return !s->damaged;
    char path[PATH_MAX], *chunk = mem_alloc(CHUNK);
    uint64_t checksum = 0, at = 0;
    int fd = stored_open(c, s);
    ssize_t n = fd < 0 ? -1 : 1;
    while (n > 0 && at < s->size &&
           (n = pread(fd, chunk, s->size - at < CHUNK ? s->size - at : CHUNK, (off_t)at)) > 0) {
        checksum = crc64(checksum, bytes_of(chunk, (size_t)n));
        at += (uint64_t)n;
    }
    if (n < 0 && errno != EIO)
        (void)catalog_fail(c, "%s: %s", stored_path(c, s, path), strerror(errno));
    if (fd >= 0)
        (void)close(fd);
    mem_free(chunk);
    s->verified = true;
    s->damaged = at != s->size || checksum != s->checksum;
    if (s->damaged && s->kind == STORED_LOG)
        link_logs(s->history);
    return !s->damaged;
}

/* ---- Listing ---- */

static bool is_replid(const char *text)
{
    return strspn(text, "0123456789abcdef") == REPLID_SIZE - 1;
}

/* Reads the numbers of a name. The caller checks the rest by formatting the name again. */
static bool parse_name(struct catalog *c, const char *name, struct stored *s)
{
    char *rest, id[REPLID_SIZE];
    if (s->kind == STORED_BASE) {
        if (!is_replid(name) || !name[REPLID_SIZE - 1])
            return false;
        (void)snprintf(id, sizeof(id), "%.40s", name);
        s->history = catalog_history(c, id);
        name += REPLID_SIZE;
    }
    s->first = s->end = strtoll(name, &rest, 10);
    if (s->kind != STORED_BASE && *rest == '-')
        s->end = strtoll(rest + 1, &rest, 10);
    if (*rest == '-')
        s->checksum = strtoull(rest + 1, NULL, 16);
    return s->first >= 0 && s->end >= 0;
}

/* Other files are ignored, so they are never deleted either. It returns false if the file has just been renamed. */
static bool add_file(struct catalog *c, const char *name, struct stored s)
{
    char path[PATH_MAX];
    struct stat st;
    bool partial = strstr(name, PARTIAL_SUFFIX);
    if (!parse_name(c, name, &s) || (partial && s.kind == STORED_BASE) ||
        strcmp(name, strrchr(stored_name(c->path, s.history ? s.history->id : NULL, &s, partial, path), '/') + 1) != 0)
        return true;
    s.fd = partial ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if ((partial && s.fd < 0) || (partial ? fstat(s.fd, &st) : stat(path, &st)) < 0)
        return errno != ENOENT && catalog_fail(c, "%s: %s", path, strerror(errno));
    s.size = (uint64_t)st.st_size;
    s.modified = st.st_mtime;
    if (partial && s.kind == STORED_LOG) {
        s.end = s.history->synced > s.first ? s.history->synced : s.first;
        s.checksum = s.end > s.first ? s.history->synced_checksum : 0;
        s.size = (uint64_t)(s.end - s.first) < s.size ? (uint64_t)(s.end - s.first) : s.size;
    }
    s.damaged = s.kind == STORED_LOG && s.size != (uint64_t)(s.end - s.first);
    struct stored_list *list = !s.history ? &c->points : s.kind == STORED_LOG ? &s.history->logs : &s.history->bases;
    if ((list->n & (list->n - 1)) == 0)
        list->v = mem_realloc(list->v, (2 * list->n + 1) * sizeof(*list->v));
    list->v[list->n++] = s;
    return true;
}

/* A rename during the listing can hide a file, so it returns false if the directory has changed. */
static bool list_files(struct catalog *c, const char *folder, enum stored_kind kind, struct history *h)
{
    const char *path = arena_printf(&c->arena, "%s/%s/%s", c->path, folder, h ? h->id : "").p;
    struct stat before = { 0 }, after = { 0 };
    DIR *d = opendir(path);
    if (!d)
        return errno == ENOENT || errno == ENOTDIR || catalog_fail(c, "%s: %s", path, strerror(errno));
    bool ok = fstat(dirfd(d), &before) == 0;
    for (const struct dirent *e; ok && (e = readdir(d));) {
        if (kind != STORED_LOG || h)
            ok = add_file(c, e->d_name, (struct stored){ .kind = kind, .history = h });
        else if (is_replid(e->d_name) && !e->d_name[REPLID_SIZE - 1])
            (void)catalog_history(c, e->d_name);
    }
    (void)fstat(dirfd(d), &after);
    (void)closedir(d);
    return ok && memcmp(&before.st_mtim, &after.st_mtim, sizeof(after.st_mtim)) == 0;
}

static int by_first(const void *a, const void *b)
{
    const struct stored *x = a, *y = b;
    return x->first != y->first ? (x->first > y->first) - (x->first < y->first) : (x->fd >= 0) - (y->fd >= 0);
}

static void sort(struct stored_list *list)
{
    if (list->n)
        qsort(list->v, list->n, sizeof(*list->v), by_first);
}

/* A copy that is updated without deletions has old partial files next to the sealed ones. */
static void drop_stale_points(struct stored_list *list)
{
    size_t n = 0;
    for (size_t i = 0; i < list->n; i++) {
        if (n && list->v[i].fd >= 0 && list->v[i].first == list->v[n - 1].first)
            (void)close(list->v[i].fd);
        else
            list->v[n++] = list->v[i];
    }
    list->n = n;
}

/* Every base is listed before the points that refer to it, or else retention could take it for unused. Logs are listed
 * after the points that refer to them. */
static bool list_all(struct catalog *c)
{
    bool ok = list_files(c, "base", STORED_BASE, NULL) && list_files(c, "points", STORED_POINTS, NULL);
    sort(&c->points);
    drop_stale_points(&c->points);
    if (ok && c->points.n && c->points.v[c->points.n - 1].fd >= 0)
        ok = points_read(c, c->points.n - 1, NULL, NULL); /* This finds the sizes of the partial logs. */
    ok = ok && list_files(c, "log", STORED_LOG, NULL);
    for (size_t i = 0; ok && i < c->n; i++) {
        struct history *h = c->histories[i];
        ok = list_files(c, "log", STORED_LOG, h);
        sort(&h->bases);
        sort(&h->logs);
        link_logs(h);
    }
    return ok;
}

static bool has_folder(const char *path, const char *name)
{
    char folder[PATH_MAX];
    (void)snprintf(folder, sizeof(folder), "%s/%s/.", path, name);
    return access(folder, F_OK) == 0;
}

bool continuous_is_archive(const char *path)
{
    return has_folder(path, "points") || (has_folder(path, "log") && has_folder(path, "base"));
}

struct catalog *catalog_open(const char *path)
{
    for (int attempt = 1;; attempt++) {
        struct catalog *c = mem_zalloc(sizeof(*c));
        c->path = path;
        c->lock = open(arena_printf(&c->arena, "%s/points", path).p, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (c->lock < 0 && errno == ENOENT && access(path, F_OK) == 0)
            (void)catalog_fail(c, "%s is not an archive, or its directory 'points' is missing", path);
        else if (c->lock < 0)
            (void)catalog_fail(c, "%s: %s", path, strerror(errno));
        else
            (void)flock(c->lock, LOCK_SH); /* A mounted copy may have no locks, and it needs none. */
        if (c->error[0] || list_all(c) || c->error[0])
            return c;
        if (attempt == ATTEMPTS) {
            (void)catalog_fail(c, "the files of %s keep changing while they are listed; try again", path);
            return c;
        }
        catalog_free(c);
        (void)usleep(20000 * (unsigned)attempt);
    }
}

static void free_list(struct stored_list *list)
{
    for (size_t i = 0; i < list->n; i++)
        if (list->v[i].fd >= 0)
            (void)close(list->v[i].fd);
    mem_free(list->v);
}

void catalog_free(struct catalog *c)
{
    if (!c)
        return;
    for (size_t i = 0; i < c->n; i++) {
        free_list(&c->histories[i]->logs);
        free_list(&c->histories[i]->bases);
    }
    free_list(&c->points);
    if (c->lock >= 0)
        (void)close(c->lock);
    mem_free((void *)c->histories);
    keyset_clear(&c->by_id);
    arena_done(&c->arena);
    mem_free(c);
}

/* ---- What leads to an offset ---- */

/* Returns the last log that begins before the offset, or NULL. */
static struct stored *log_before(const struct history *h, int64_t offset)
{
    size_t low = 0, high = h->logs.n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (h->logs.v[middle].first < offset)
            low = middle + 1;
        else
            high = middle;
    }
    return low ? &h->logs.v[low - 1] : NULL;
}

struct stored *history_log(struct history *h, int64_t offset)
{
    struct stored *s = log_before(h, offset + 1);
    if (!s || s->to <= offset)
        return NULL;
    while (s->damaged || s->end <= offset)
        s--;
    return s;
}

struct stored *history_base(struct history *h, int64_t limit, int64_t at)
{
    for (int forks = 0; forks < FORKS_MAX; forks++) {
        const struct stored *log = log_before(h, at);
        int64_t from = log && log->to >= at ? log->from : at;
        for (size_t i = h->bases.n; i-- > 0 && h->bases.v[i].first >= from;)
            if (h->bases.v[i].first <= limit && !h->bases.v[i].damaged)
                return &h->bases.v[i];
        if (!h->parent || h->fork < from)
            break;
        at = h->fork < at ? h->fork : at;
        limit = at < limit ? at : limit;
        h = h->parent;
    }
    return NULL;
}

int64_t history_end(const struct history *h)
{
    if (h->logs.n && h->logs.v[h->logs.n - 1].to >= 0)
        return h->logs.v[h->logs.n - 1].to;
    return h->parent ? h->fork : h->bases.n ? h->bases.v[h->bases.n - 1].first : -1;
}
