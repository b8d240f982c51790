/* See archive.h. */
#include "archive.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/textfile.h"
#include "server/persist/rdb_check.h"

enum { DEPTH_MAX = 3, TEXT_MAX = 64 << 20, READ_BYTES = 64 << 10 };

struct archive *archive_new(struct fleet *f)
{
    struct archive *a = mem_zalloc(sizeof(*a));
    a->f = f;
    a->moves = BUF_INIT(BUF_UNLIMITED);
    return a;
}

void archive_free(struct archive *a)
{
    keyset_clear(&a->libraries);
    keyset_clear(&a->users);
    keyset_clear(&a->entries);
    keyset_clear(&a->identity);
    keyset_clear(&a->names);
    buf_done(&a->moves);
    cut_done(&a->cut);
    scratch_remove(&a->scratch);
    arena_done(&a->arena);
    mem_free(a);
}

const char *archive_path(struct archive *a, const char *directory, const char *name)
{
    return arena_printf(&a->arena, "%s/%s", directory, name).p;
}

struct archive_file *archive_add_file(struct archive *a, const char *path)
{
    if (a->n == FLEET_MAX) {
        (void)fleet_fail(a->f, "the source has more than %d files", FLEET_MAX);
        return NULL;
    }
    struct archive_file *file = arena_zalloc(&a->arena, sizeof(*file));
    file->path = file->name = path;
    memset(file->claims, CLAIM_OWNED, SLOTS);
    return a->files[a->n++] = file;
}

static bool starts_with(const char *path, const char *magic)
{
    char start[8] = "";
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    (void)!read(fd, start, sizeof(start) - 1);
    (void)close(fd);
    return strncmp(start, magic, strlen(magic)) == 0;
}

bool archive_check_file(struct archive *a, const char *path)
{
    static const struct {
        const char *program, *suffix, *magic;
    } formats[] = {
        { "gzip", ".gz", "\x1f\x8b" }, { "zstd", ".zst", "\x28\xb5\x2f\xfd" }, { "xz", ".xz", "\xfd\x37zXZ" },
        { "bzip2", ".bz2", "BZh" },    { "lz4", ".lz4", "\x04\x22\x4d\x18" },  { "zip", ".zip", "PK\x03\x04" },
    };
    int error = access(path, R_OK) < 0 ? errno : 0;
    for (size_t i = 0; i < sizeof(formats) / sizeof(*formats); i++) {
        const char *found = error ? arena_printf(&a->arena, "%s%s", path, formats[i].suffix).p : path;
        if (starts_with(found, formats[i].magic))
            return fleet_fail(a->f, "%s is compressed with %s; decompress it first", found, formats[i].program);
    }
    return !error || fleet_fail(a->f, "%s: %s", path, strerror(error));
}

bool archive_read_text(struct archive *a, const char *path, struct buf *ret_text)
{
    *ret_text = BUF_INIT(TEXT_MAX);
    if (!archive_check_file(a, path))
        return false;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return fleet_fail(a->f, "%s: %s", path, strerror(errno));
    ssize_t n = 1;
    while (buf_reserve(ret_text, READ_BYTES) == 0 && (n = read(fd, ret_text->p + ret_text->n, READ_BYTES)) > 0)
        ret_text->n += (size_t)n;
    const char *why = n < 0 ? strerror(errno) : n ? "is too large for a manifest" : textfile_decode(ret_text);
    (void)close(fd);
    return !why || fleet_fail(a->f, "%s: %s", path, why);
}

/* ---- Finding the files ---- */

static bool has_suffix(const char *name, const char *suffix)
{
    return strlen(name) >= strlen(suffix) && strcmp(name + strlen(name) - strlen(suffix), suffix) == 0;
}

static bool contains(struct archive *a, const char *directory, const char *name)
{
    return access(archive_path(a, directory, name), F_OK) == 0;
}

static bool accepts_snapshot(struct archive *a, const char *path)
{
    const struct transfer_options *o = &a->f->o->transfer;
    return !(o->until || o->before_flush) ||
           fleet_fail(a->f, "%s is a snapshot, but --until and --before-flush need append-only files or an archive",
                      path);
}

static bool add_path(struct archive *, const char *path, int depth);

/* A data directory can have old copies, but a flush must not lose a shard because of the name of its file. */
static void skip_file(struct archive *a, const char *path, const char *name, const char *suffix)
{
    const struct transfer_options *o = &a->f->o->transfer;
    bool wants_snapshots = strcmp(suffix, ".rdb") == 0;
    bool named_as_data = strstr(name, suffix) || (wants_snapshots && strstr(name, ".aof"));
    if (named_as_data ? !archive_check_file(a, path)
                      : !wants_snapshots || !(starts_with(path, "REDIS0") || starts_with(path, "VALKEY0")))
        return;
    if (o->flush && !o->allow_mismatch)
        (void)fleet_fail(a->f, "%s would be skipped, because its name does not end in %s. Rename it or move it away",
                         path, suffix);
    else
        progress_warn("skipped %s, because its name does not end in %s", path, suffix);
}

/* As in a server, an append-only file takes precedence over the snapshots next to it. */
static void add_entries(struct archive *a, const char *directory, struct dirent **entries, int n, int depth)
{
    const char *suffix = ".rdb";
    for (int i = 0; i < n; i++) {
        const char *name = entries[i]->d_name;
        if (has_suffix(name, ".manifest") || strcmp(suffix, ".manifest") == 0)
            suffix = ".manifest";
        else if (has_suffix(name, ".aof"))
            suffix = ".aof";
    }
    for (int i = 0; i < n && fleet_continues(a->f); i++) {
        const char *name = entries[i]->d_name, *path = archive_path(a, directory, name);
        bool matches = has_suffix(name, suffix);
        struct stat st;
        if (name[0] == '.' || strncmp(name, "temp-", 5) == 0 || strncmp(name, "stray-keys-", 11) == 0 ||
            strcmp(name, "lost+found") == 0)
            continue;
        if (matches && (strstr(name, SHARD_PREFIX) || strstr(name, ".base.") || strstr(name, ".incr.")))
            (void)fleet_fail(a->f, "the manifest of %s is missing, so other files may be missing too", directory);
        else if (matches || (depth < DEPTH_MAX && stat(path, &st) == 0 && S_ISDIR(st.st_mode)))
            (void)add_path(a, path, depth + 1);
        else
            skip_file(a, path, name, suffix);
    }
}

static bool add_directory(struct archive *a, const char *path, int depth)
{
    if (contains(a, path, INCOMPLETE_NAME))
        return fleet_fail(a->f, "%s is an incomplete backup: it was interrupted or is still running", path);
    if (continuous_is_archive(path) && (a->n || depth))
        return fleet_fail(a->f, "%s is the archive of a continuous backup, so it must be the only source", path);
    if (continuous_is_archive(path))
        return continuous_add(a, path);
    if (contains(a, path, MANIFEST_NAME)) {
        if (a->n)
            return fleet_fail(a->f, "the backup %s cannot be combined with other files", path);
        return accepts_snapshot(a, path) && manifest_read(a, path);
    }
    if (contains(a, path, "appendonlydir"))
        return add_path(a, archive_path(a, path, "appendonlydir"), depth + 1);
    struct dirent **entries;
    int n = scandir(path, &entries, NULL, alphasort);
    if (n < 0)
        return fleet_fail(a->f, "%s: %s", path, strerror(errno));
    add_entries(a, path, entries, n, depth);
    for (int i = 0; i < n; i++)
        free(entries[i]);
    free((void *)entries);
    return !fleet_error(a->f);
}

static bool add_path(struct archive *a, const char *path, int depth)
{
    struct stat st;
    if (stat(path, &st) < 0)
        return archive_check_file(a, path) && fleet_fail(a->f, "%s: %s", path, strerror(errno));
    if (a->is_backup || a->is_continuous)
        return fleet_fail(a->f, "%s cannot be combined with a backup; restore one backup at a time", path);
    if (S_ISDIR(st.st_mode))
        return add_directory(a, path, depth);
    if (!S_ISREG(st.st_mode))
        return fleet_fail(a->f, "%s is not a regular file", path);
    if (!archive_check_file(a, path))
        return false;
    if (has_suffix(path, ".incr.aof") || has_suffix(path, "/" MANIFEST_NAME))
        return fleet_fail(a->f, "%s is only a part of the data; give its directory instead", path);
    if (a->cuts_n == FLEET_MAX)
        return fleet_fail(a->f, "the source has more than %d files", FLEET_MAX);
    if (has_suffix(path, ".manifest") || has_suffix(path, ".aof"))
        return aof_add(a, path, has_suffix(path, ".manifest"));
    return accepts_snapshot(a, path) && archive_add_file(a, path) &&
           ledgers_add_snapshot(a, path, (uint64_t)st.st_size);
}

bool archive_add(struct archive *a, const char *path)
{
    int before = a->n;
    return add_path(a, path, 0) && (a->n > before || a->f->o->transfer.before_flush ||
                                    fleet_fail(a->f, "%s contains no backup, RDB file or append-only file", path));
}

/* ---- Reading them ---- */

struct walk {
    struct archive *a;
    const char *activity;
    bool (*visit)(void *, const struct record *);
    void *context;
    double done, total; /* bytes */
    const struct archive_file *holder[SLOTS];
    /* A key of a slot that was migrating key by key can be in two files. The owner's copy counts. */
    bool open[SLOTS];
    struct keyset seen;
    /* the current file */
    const struct archive_file *file;
    enum claim claim;
    int fd;
    struct rdb_check check;
    uint64_t keys;
};

static ssize_t read_file(void *context, void *to, size_t size)
{
    struct walk *w = context;
    ssize_t n = read(w->fd, to, size);
    if (n < 0)
        return -errno;
    rdb_check_add(&w->check, bytes_of(to, (size_t)n));
    w->done += w->claim == CLAIM_OWNED ? (double)n : 0;
    progress_bar(w->done, w->total, "%s: %" PRIu64 " keys", w->activity, w->a->keys);
    return fleet_continues(w->a->f) ? n : -EINTR;
}

static bool slot_is_shared(struct walk *w, int slot)
{
    struct archive *a = w->a;
    const char *first = w->holder[slot]->name, *second = w->file->name;
    a->has_moving_slot = a->f->o->transfer.until || a->f->o->transfer.before_flush;
    if (a->has_moving_slot)
        return fleet_fail(a->f, "%s and %s both have keys of slot %d at that time", first, second, slot);
    return fleet_fail(a->f,
                      "%s and %s both have keys of slot %d. They are copies of one shard, come from "
                      "different backups, or were saved while that slot was moving. To merge them, "
                      "restore them one at a time",
                      first, second, slot);
}

static bool on_record(void *context, const struct record *r)
{
    struct walk *w = context;
    w->keys += w->file->claims[r->slot] != CLAIM_NONE;
    if (w->file->claims[r->slot] != w->claim || (w->file->databases && !w->file->databases[r->db]))
        return true;
    if (w->open[r->slot] && keyset_add(&w->seen, r->db, r->key)->number++)
        return true;
    bool matters = !w->open[r->slot] && (!w->a->selected || w->a->selected[r->slot]);
    if (matters && w->holder[r->slot] && w->holder[r->slot] != w->file)
        return slot_is_shared(w, r->slot);
    w->holder[r->slot] = w->file;
    w->a->keys++;
    return !w->visit || w->visit(w->context, r);
}

static bool measure(struct walk *w, struct archive_file *file, uint64_t size, const struct rdb_load_report *report)
{
    if (report->bytes != size)
        return fleet_fail(w->a->f, "%s has data after the end of the snapshot; if it is an append-only file, its name "
                                   "must end in .aof", file->name);
    if (file->measured && (file->size != size || file->checksum != w->check.crc || file->keys != w->keys))
        return fleet_fail(w->a->f, "%s %s", file->name,
                          w->a->walks ? "has changed while it was being read"
                                      : "does not match the manifest: it is damaged or belongs to another backup");
    file->measured = true;
    file->size = size;
    file->checksum = w->check.crc;
    file->keys = w->keys;
    if (report->foreign && !w->a->walks)
        progress_warn("%s: keys of unsupported types that are omitted: %" PRIu64, file->name, report->foreign);
    return true;
}

static bool walk_file(struct walk *w, struct archive_file *file, enum claim claim)
{
    w->file = file;
    w->claim = claim;
    w->keys = 0;
    w->fd = open(file->path, O_RDONLY | O_CLOEXEC);
    if (w->fd < 0)
        return fleet_fail(w->a->f, "%s: %s", file->name, strerror(errno));
    struct stat st = { 0 };
    (void)fstat(w->fd, &st);
    rdb_check_init(&w->check);
    struct rdb_reader reader;
    struct rdb_load_report report;
    const struct record_visitor visitor = { on_record, w, w->a->walks ? NULL : &w->a->libraries };
    rdb_reader_init(&reader, &(struct rdb_source){ read_file, w, (uint64_t)st.st_size }, true);
    bool ok = records_read(w->a->f, &reader, file->name, &visitor, &report) &&
              measure(w, file, (uint64_t)st.st_size, &report);
    rdb_reader_done(&reader);
    (void)close(w->fd);
    return ok;
}

bool archive_walk(struct archive *a, const char *activity, bool (*visit)(void *, const struct record *), void *context)
{
    struct walk *w = mem_zalloc(sizeof(*w));
    w->a = a;
    w->activity = activity;
    w->visit = visit;
    w->context = context;
    a->keys = 0;
    ledgers_check(a);
    bool ok = (a->walks || moving_keys_check(a)) && aof_convert_all(a);
    for (int i = 0; ok && i < a->n; i++) {
        struct stat st = { 0 };
        ok = archive_check_file(a, a->files[i]->path);
        (void)stat(a->files[i]->path, &st);
        w->total += (double)st.st_size;
        for (int s = 0; s < SLOTS; s++)
            w->open[s] |= a->files[i]->claims[s] == CLAIM_IMPORTING;
    }
    for (int i = 0; ok && i < a->n; i++)
        ok = walk_file(w, a->files[i], CLAIM_OWNED);
    for (int i = 0; ok && i < a->n; i++)
        ok = !memchr(a->files[i]->claims, CLAIM_IMPORTING, SLOTS) || walk_file(w, a->files[i], CLAIM_IMPORTING);
    a->walks++;
    keyset_clear(&w->seen);
    mem_free(w);
    return ok;
}
