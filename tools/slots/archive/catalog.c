/* Lists the files of an archive, and finds those that lead to an offset (see catalog.h). */
#include "catalog.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/memory/alloc.h"

enum { ATTEMPTS = 5, FORKS_MAX = 100000 };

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
    h->index = c->n;
    c->histories = (struct history **)mem_realloc((void *)c->histories, (c->n + 1) * sizeof(*c->histories));
    c->histories[c->n++] = h;
    item->number = (int64_t)c->n;
    return h;
}

/* ---- Single files ---- */

/* Backup tools such as restic store the listing of each directory that has changed, so no directory may grow for long.
 * The first hour stays at the top, where Ouro 0.3.0 has all of its files. */
static const char *hour_path(const char *archive, int64_t hour, char ret_path[static PATH_MAX])
{
    (void)snprintf(ret_path, PATH_MAX, hour ? "%s/hour-%06" PRId64 : "%s", archive, hour);
    return ret_path;
}

const char *stored_name(const char *archive, const char *id, const struct stored *s, bool partial,
                        char ret_path[static PATH_MAX])
{
    char tail[64] = PARTIAL_SUFFIX;
    if (!partial && (s->kind == STORED_LOG || s->length))
        (void)snprintf(tail, sizeof(tail), "-%" PRId64 "-%016" PRIx64 "%s", s->length ? (int64_t)s->length : s->end,
                       s->checksum, s->length ? ".rdb" : ".resp");
    else if (!partial)
        (void)snprintf(tail, sizeof(tail), "-%016" PRIx64 "%s", s->checksum, s->kind == STORED_BASE ? ".rdb" : "");
    const char *mark = s->is_set_aside ? DAMAGED_SUFFIX : "";
    size_t n = strlen(hour_path(archive, s->kind == STORED_BASE ? 0 : s->hour, ret_path));
    if (s->kind == STORED_LOG)
        (void)snprintf(ret_path + n, PATH_MAX - n, "/log/%s/%" PRId64 "%s%s", id, s->first, tail, mark);
    else if (s->kind == STORED_BASE)
        (void)snprintf(ret_path + n, PATH_MAX - n, "/base/%s-%" PRId64 "%s%s", id, s->first, tail, mark);
    else
        (void)snprintf(ret_path + n, PATH_MAX - n, "/points/%09" PRId64 "-%" PRId64 "%s", s->first, s->end, tail);
    return ret_path;
}

void stored_format_line(const char *id, const struct stored *s, struct buf *ret_text)
{
    static const char *const kinds[] = { [STORED_LOG] = "log", [STORED_BASE] = "base", [STORED_POINTS] = "points" };
    (void)buf_printf(ret_text, "sealed %s %s %" PRId64 " %" PRId64 " %" PRId64 " %016" PRIx64 "\n", kinds[s->kind],
                     id ? id : "-", s->hour, s->first, s->kind == STORED_BASE ? (int64_t)s->length : s->end,
                     s->checksum);
}

const char *expired_path(const struct catalog *c, const struct stored *before, const struct stored *after,
                         char ret_path[static PATH_MAX])
{
    (void)snprintf(ret_path, PATH_MAX, "%s/expired-%" PRId64 "-%" PRId64, c->path, before->first + 1, after->first - 1);
    return ret_path;
}

const char *stored_path(const struct catalog *c, const struct stored *s, char ret_path[static PATH_MAX])
{
    return stored_name(c->path, s->history ? s->history->id : NULL, s, s->fd >= 0, ret_path);
}

/* The kernel drops only clean pages, and a copy that was just made still has dirty ones. */
static void drop_cached_pages(int fd)
{
    (void)sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER);
    (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
}

int stored_open(const struct catalog *c, const struct stored *s)
{
    char path[PATH_MAX];
    int fd = s->fd >= 0 ? fcntl(s->fd, F_DUPFD_CLOEXEC, 0) : open(stored_path(c, s, path), O_RDONLY | O_CLOEXEC);
    if (fd >= 0 && c->bypasses_cache)
        drop_cached_pages(fd);
    return fd;
}

/* A check also leaves nothing in the cache, where it would displace the pages of other programs. */
void stored_close(const struct catalog *c, int fd)
{
    if (fd < 0)
        return;
    if (c->bypasses_cache)
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    (void)close(fd);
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

void stored_mark_damaged(struct stored *s)
{
    s->damaged = true;
    if (s->kind == STORED_LOG)
        link_logs(s->history);
}

void stored_list_add(struct stored_list *list, const struct stored *s)
{
    if ((list->n & (list->n - 1)) == 0)
        list->v = mem_realloc(list->v, (2 * list->n + 1) * sizeof(*list->v));
    list->v[list->n++] = *s;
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
    else if (*rest == '-' && strchr(rest + 1, '-'))
        s->length = strtoull(rest + 1, &rest, 10);
    if (*rest == '-')
        s->checksum = strtoull(rest + 1, NULL, 16);
    s->is_set_aside = strstr(name, DAMAGED_SUFFIX);
    return s->first >= 0 && s->end >= 0 && (s->kind != STORED_POINTS || s->first != VERSION_FILE_NUMBER);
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
    if (partial && s.history) { /* a log */
        s.end = s.history->synced > s.first ? s.history->synced : s.first;
        s.checksum = s.end > s.first ? s.history->synced_checksum : 0;
        s.size = (uint64_t)(s.end - s.first) < s.size ? (uint64_t)(s.end - s.first) : s.size;
    }
    uint64_t length = s.kind == STORED_LOG ? (uint64_t)(s.end - s.first) : s.length ? s.length : s.size;
    s.damaged = s.is_set_aside || s.size != length || (s.kind == STORED_BASE && !s.size);
    stored_list_add(!s.history ? &c->points : s.kind == STORED_LOG ? &s.history->logs : &s.history->bases, &s);
    return true;
}

enum folder { FOLDER_OF_FILES, FOLDER_OF_HISTORIES, FOLDER_OF_HOURS };

static bool list_folder(struct catalog *, const char *path, enum folder, struct stored like);

static bool list_hour(struct catalog *c, struct stored like)
{
    char hour[PATH_MAX];
    bool is_log = like.kind == STORED_LOG;
    const char *path =
        arena_printf(&c->arena, "%s/%s", hour_path(c->path, like.hour, hour), is_log ? "log" : "points").p;
    return list_folder(c, path, is_log ? FOLDER_OF_HISTORIES : FOLDER_OF_FILES, like);
}

static bool list_entry(struct catalog *c, const char *path, enum folder folder, const char *name, struct stored like)
{
    char hour[PATH_MAX];
    if (folder == FOLDER_OF_FILES)
        return add_file(c, name, like);
    if (folder == FOLDER_OF_HISTORIES) {
        if (!is_replid(name) || name[REPLID_SIZE - 1])
            return true;
        like.history = catalog_history(c, name);
        return list_folder(c, arena_printf(&c->arena, "%s/%s", path, name).p, FOLDER_OF_FILES, like);
    }
    like.hour = strtoll(name + strcspn(name, "0123456789"), NULL, 10);
    return !like.hour || strcmp(hour_path("", like.hour, hour) + 1, name) != 0 || list_hour(c, like);
}

/* A rename during the listing can hide a file, so it returns false if the directory has changed. */
static bool list_folder(struct catalog *c, const char *path, enum folder folder, struct stored like)
{
    struct stat before = { 0 }, after = { 0 };
    DIR *d = opendir(path);
    if (!d)
        return errno == ENOENT || errno == ENOTDIR || catalog_fail(c, "%s: %s", path, strerror(errno));
    bool ok = fstat(dirfd(d), &before) == 0;
    for (const struct dirent *e; ok && (e = readdir(d));)
        ok = list_entry(c, path, folder, e->d_name, like);
    (void)fstat(dirfd(d), &after);
    (void)closedir(d);
    /* Other programs can write to the top directory, and nothing is renamed in it. */
    return ok && (folder == FOLDER_OF_HOURS || memcmp(&before.st_mtim, &after.st_mtim, sizeof(after.st_mtim)) == 0);
}

static bool list_all_hours(struct catalog *c, enum stored_kind kind)
{
    const struct stored like = { .kind = kind };
    return list_hour(c, like) && list_folder(c, c->path, FOLDER_OF_HOURS, like);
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
    const char *bases = arena_printf(&c->arena, "%s/base", c->path).p;
    ends_read(c);
    bool ok = list_folder(c, bases, FOLDER_OF_FILES, (struct stored){ .kind = STORED_BASE }) &&
              list_all_hours(c, STORED_POINTS);
    sort(&c->points);
    drop_stale_points(&c->points);
    if (ok && c->points.n && c->points.v[c->points.n - 1].fd >= 0)
        ok = points_read(c, c->points.n - 1, NULL, NULL); /* This finds the sizes of the partial logs. */
    ok = ok && list_all_hours(c, STORED_LOG);
    for (size_t i = 0; ok && i < c->n; i++) {
        struct history *h = c->histories[i];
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
        bool is_open = archive_lock_open(&c->lock, path, LOCK_OF_READERS);
        if (!is_open && errno == ENOENT && access(path, F_OK) == 0)
            (void)catalog_fail(c, "%s is not an archive, or its directory 'points' is missing", path);
        else if (!is_open)
            (void)catalog_fail(c, "%s: %s", path, strerror(errno));
        else
            archive_lock_share(&c->lock);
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
        keyset_clear(&c->histories[i]->renames);
    }
    free_list(&c->points);
    archive_lock_close(&c->lock);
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

struct history *history_at(struct history *h, const struct history *root, int64_t offset, int64_t *end)
{
    for (; h != root && offset < h->fork; h = h->parent)
        *end = h->fork < *end ? h->fork : *end;
    return h;
}

bool history_descends(const struct history *h, const struct history *ancestor)
{
    for (int forks = 0; h && h != ancestor && forks < FORKS_MAX; forks++)
        h = h->parent;
    return h == ancestor;
}

int64_t history_end(const struct history *h)
{
    if (h->logs.n && h->logs.v[h->logs.n - 1].to >= 0)
        return h->logs.v[h->logs.n - 1].to;
    return h->parent ? h->fork : h->bases.n ? h->bases.v[h->bases.n - 1].first : -1;
}
