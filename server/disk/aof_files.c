/* See aof_files.h. */
#include "server/disk/aof_files.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/durable.h"
#include "common/log.h"
#include "server/persist/aof_read.h"

#define COMMENT_START "# ouro-choice "

enum { MANIFEST_MAX_BYTES = 1 << 20 };

void aof_files_init(struct aof_files *f, const struct persist_config *config)
{
    *f = (struct aof_files){ .config = config };
}

void aof_files_done(struct aof_files *f)
{
    aof_manifest_done(&f->manifest);
    mem_free(f->name);
    mem_free(f->path);
    *f = (struct aof_files){ .config = f->config };
}

/* ---- names ---- */

static const char *keep_text(char **at, struct buf *b)
{
    mem_free(*at);
    *at = mem_strdup(buf_cstr(b));
    buf_done(b);
    return *at;
}

const char *aof_files_path(struct aof_files *f, const char *name)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&b, "%s/%s", f->config->appenddirname, name);
    return keep_text(&f->path, &b);
}

static const char *numbered(struct aof_files *f, int64_t seq, const char *kind)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&b, "%s.%" PRId64 ".%s", f->config->appendfilename, seq, kind);
    return keep_text(&f->name, &b);
}

const char *aof_files_incr_name(struct aof_files *f, int64_t seq)
{
    return numbered(f, seq, "incr.aof");
}

const char *aof_files_early_name(struct aof_files *f)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&b, "temp-%s.incr", f->config->appendfilename);
    return keep_text(&f->name, &b);
}

const char *aof_files_base_name(struct aof_files *f, int64_t seq, bool as_commands)
{
    return numbered(f, seq, as_commands ? "base.aof" : "base.rdb");
}

const char *aof_files_base_path(struct aof_files *f, int64_t seq, bool as_commands)
{
    return aof_files_path(f, aof_files_base_name(f, seq, as_commands));
}

static const char *manifest_path(struct aof_files *f)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&b, "%s.manifest", f->config->appendfilename);
    return aof_files_path(f, keep_text(&f->name, &b));
}

/* ---- the manifest on the disk ---- */

static uint64_t size_of(const char *path)
{
    struct io_file *file;
    if (io_file_open(path, &file) < 0)
        return 0;
    uint64_t n = io_file_size(file);
    io_file_close(file);
    return n;
}

static void note_manifest(struct aof_files *f)
{
    const struct aof_manifest *m = &f->manifest;
    const struct aof_file *grows = aof_manifest_last(m);
    f->closed_size = 0;
    for (size_t i = 0; i < m->n; i++) {
        if (m->files[i].type == AOF_HISTORY)
            continue;
        int64_t *last = &f->last_seq[m->files[i].type != AOF_BASE];
        *last = m->files[i].seq > *last ? m->files[i].seq : *last;
        if (&m->files[i] != grows)
            f->closed_size += size_of(aof_files_path(f, m->files[i].name));
    }
}

static int write_manifest(struct aof_files *f)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    aof_manifest_write(&f->manifest, &b);
    if (f->comment[0])
        (void)buf_printf(&b, COMMENT_START "%s\n", f->comment);
    int r = io_replace_file(manifest_path(f), buf_bytes(&b), 0644);
    if (r < 0)
        log_warning("Can't write the manifest %s: %s", f->path, strerror(-r));
    else
        f->unsure = r == DURABLE_UNSURE;
    buf_done(&b);
    note_manifest(f);
    return r < 0 ? r : 0;
}

/* The manifest, which is written next or has been, is synced with the folder. */
static int move_file(const char *from, const char *to)
{
    int r = io_rename(from, to);
    return r < 0 ? r : 0;
}

int aof_files_prepare(struct aof_files *f)
{
    int r = io_make_folder(f->config->appenddirname);
    if (r < 0)
        log_warning("Can't open or create append-only dir %s: %s", f->config->appenddirname, strerror(-r));
    return r;
}

/* Versions before 7 had one file, beside the image: it becomes the base. The manifest comes first: a file that it names
 * and that is not there yet is found here again. */
static int adopt_old_file(struct aof_files *f)
{
    const char *name = f->config->appendfilename;
    struct io_file *old;
    int r = io_file_open(name, &old);
    if (r < 0)
        return r;
    io_file_close(old);
    r = aof_files_prepare(f);
    if (r < 0)
        return r;
    aof_manifest_replace_base(&f->manifest, name, 1, INT64_MAX);
    r = write_manifest(f);
    if (r == 0)
        r = move_file(name, aof_files_path(f, name));
    if (r == 0)
        log_notice("Successfully migrated an old-style AOF file (%s) into the AOF directory (%s).", name,
                   f->config->appenddirname);
    return r;
}

/* A crash in the middle of adopting it. */
static void finish_adoption(struct aof_files *f)
{
    const struct aof_file *base = aof_manifest_base(&f->manifest);
    struct io_file *file;
    if (!base || strcmp(base->name, f->config->appendfilename) != 0)
        return;
    if (io_file_open(aof_files_path(f, base->name), &file) == 0)
        io_file_close(file);
    else if (move_file(base->name, f->path) == 0)
        log_notice("Moved %s into the AOF directory", base->name);
}

/* Before the first of them is loaded: what a file less would make of the data is not wanted. */
static int look_for_files(struct aof_files *f, struct buf *ret_error)
{
    const struct aof_manifest *m = &f->manifest;
    for (size_t i = 0; i < m->n; i++) {
        struct io_file *file;
        const char *name = m->files[i].name;
        if (m->files[i].type == AOF_HISTORY)
            continue;
        int r = io_file_open(aof_files_path(f, name), &file);
        if (r < 0) {
            (void)buf_printf(ret_error, "Unable to obtain the AOF file %s length. stat: %s", name, strerror(-r));
            return -EIO;
        }
        io_file_close(file);
    }
    return 0;
}

static void read_comment(struct aof_files *f, struct buf *manifest)
{
    const char *line = strstr(buf_cstr(manifest), "\n" COMMENT_START);
    const char *comment = line ? line + strlen("\n" COMMENT_START) : "";
    (void)snprintf(f->comment, sizeof(f->comment), "%.*s", (int)strcspn(comment, "\r\n"), comment);
}

int aof_files_find(struct aof_files *f, struct buf *ret_error)
{
    struct buf text;
    aof_manifest_done(&f->manifest);
    int r = io_read_file(manifest_path(f), MANIFEST_MAX_BYTES, &text);
    if (r == -ENOENT || (r == -ENOTDIR && !f->config->appendonly))
        return f->config->appendonly ? adopt_old_file(f) : -ENOENT;
    if (r < 0) {
        (void)buf_printf(ret_error, "Can't read %s: %s", f->path, strerror(-r));
        return r;
    }
    r = aof_manifest_read(buf_bytes(&text), &f->manifest, ret_error);
    read_comment(f, &text);
    buf_done(&text);
    if (r == 0 && f->config->appendonly) {
        finish_adoption(f);
        r = look_for_files(f, ret_error);
    }
    if (r == 0)
        note_manifest(f);
    return r;
}

/* While no file is open, an operator may have changed `dir` or put another log there. */
static bool is_manifest_current(struct aof_files *f)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED), ours = BUF_INIT(BUF_UNLIMITED), theirs = BUF_INIT(BUF_UNLIMITED);
    struct aof_manifest found = { 0 };
    bool is_read = io_read_file(manifest_path(f), MANIFEST_MAX_BYTES, &text) == 0 &&
                   aof_manifest_read(buf_bytes(&text), &found, &theirs) == 0;
    aof_manifest_write(&found, &theirs);
    aof_manifest_write(&f->manifest, &ours);
    bool is_current = is_read && bytes_eq(buf_bytes(&ours), buf_bytes(&theirs));
    aof_manifest_done(&found);
    buf_done(&text);
    buf_done(&ours);
    buf_done(&theirs);
    return is_current;
}

int aof_files_set_comment(struct aof_files *f, const char *comment)
{
    char before[sizeof(f->comment)];
    if (!is_manifest_current(f))
        return -ESTALE;
    memcpy(before, f->comment, sizeof(before));
    (void)snprintf(f->comment, sizeof(f->comment), "%s", comment);
    int r = write_manifest(f);
    if (r < 0)
        memcpy(f->comment, before, sizeof(before));
    return r;
}

int aof_files_link(struct aof_files *f, const char *directory)
{
    const struct aof_manifest *m = &f->manifest;
    struct buf path = BUF_INIT(BUF_UNLIMITED), text = BUF_INIT(BUF_UNLIMITED);
    int r = io_make_folder(directory);
    for (size_t i = 0; i < m->n && r == 0; i++) {
        buf_clear(&path);
        (void)buf_printf(&path, "%s/%s", directory, m->files[i].name);
        if (m->files[i].type != AOF_HISTORY)
            r = durable_link(aof_files_path(f, m->files[i].name), buf_cstr(&path));
    }
    buf_clear(&path);
    (void)buf_printf(&path, "%s/%s.manifest", directory, f->config->appendfilename);
    aof_manifest_write(m, &text);
    if (r == 0)
        r = io_replace_file(buf_cstr(&path), buf_bytes(&text), 0644);
    buf_done(&path);
    buf_done(&text);
    return r < 0 ? r : durable_sync_folder_of(directory);
}

/* ---- files ---- */

bool aof_files_are_complete(struct aof_files *f)
{
    struct buf ignored = BUF_INIT(BUF_UNLIMITED);
    bool are_complete = look_for_files(f, &ignored) == 0;
    buf_done(&ignored);
    return are_complete;
}

uint64_t aof_files_size_on_disk(struct aof_files *f)
{
    uint64_t size = 0;
    for (size_t i = 0; i < f->manifest.n; i++)
        if (f->manifest.files[i].type != AOF_HISTORY)
            size += size_of(aof_files_path(f, f->manifest.files[i].name));
    return size;
}

bool aof_files_empty(const struct aof_files *f)
{
    return !aof_manifest_base(&f->manifest) && !aof_manifest_last(&f->manifest);
}

const struct aof_file *aof_files_last(const struct aof_files *f)
{
    return aof_manifest_last(&f->manifest);
}

int64_t aof_files_next(const struct aof_files *f, enum aof_type type)
{
    int64_t next = aof_manifest_next(&f->manifest, type), last = f->last_seq[type != AOF_BASE];
    return next > last ? next : last + 1;
}

uint64_t aof_files_size(const struct aof_files *f)
{
    return f->closed_size;
}

int aof_files_open_incr(struct aof_files *f, int64_t seq, struct io_tail **ret_tail)
{
    const char *path = aof_files_path(f, aof_files_incr_name(f, seq));
    (void)io_unlink(path); /* left by a crash: nobody names it */
    return io_tail_open(path, ret_tail);
}

int aof_files_reopen(struct aof_files *f, const struct aof_file *file, struct io_tail **ret_tail)
{
    return io_tail_open(aof_files_path(f, file->name), ret_tail);
}

int aof_files_truncate(struct aof_files *f, size_t index, uint64_t size)
{
    struct io_tail *tail = NULL;
    (void)io_file_modified(aof_files_path(f, f->manifest.files[index].name), &f->written_at);
    int r = aof_renew_later_files(&f->manifest, f->config->appenddirname, index);
    if (r == 0)
        r = aof_files_reopen(f, &f->manifest.files[index], &tail);
    if (r == 0)
        r = io_tail_cut(tail, size);
    if (r == 0) /* Later writes may go to another file, whose fsync would not cover this one. */
        r = io_tail_sync(tail);
    io_tail_close(tail);
    note_manifest(f);
    return r;
}

/* What is on the disk still counts. */
static void restore_manifest(struct aof_files *f, struct buf *text)
{
    struct buf ignored = BUF_INIT(BUF_UNLIMITED);
    aof_manifest_done(&f->manifest);
    if (text->n)
        (void)aof_manifest_read(buf_bytes(text), &f->manifest, &ignored);
    buf_done(&ignored);
}

int aof_files_add_incr(struct aof_files *f, int64_t seq)
{
    struct buf before = BUF_INIT(BUF_UNLIMITED);
    aof_manifest_write(&f->manifest, &before);
    aof_manifest_add_incr(&f->manifest, aof_files_incr_name(f, seq), seq);
    int r = write_manifest(f);
    if (r < 0) {
        restore_manifest(f, &before);
        (void)io_unlink(aof_files_path(f, aof_files_incr_name(f, seq)));
    }
    buf_done(&before);
    return r;
}

int aof_files_open_early(struct aof_files *f, struct io_tail **ret_tail)
{
    const char *path = aof_files_path(f, aof_files_early_name(f));
    (void)io_unlink(path);
    return io_tail_open(path, ret_tail);
}

void aof_files_drop_early(struct aof_files *f)
{
    log_notice("Removing the temp incr aof file %s in the background", aof_files_early_name(f));
    (void)io_unlink(aof_files_path(f, f->name));
}

void aof_files_drop_unfinished(struct aof_files *f)
{
    int64_t seq = aof_files_next(f, AOF_BASE);
    (void)io_unlink(aof_files_path(f, aof_files_early_name(f)));
    (void)io_unlink(aof_files_base_path(f, seq, false));
    (void)io_unlink(aof_files_base_path(f, seq, true));
}

void aof_files_clean(struct aof_files *f)
{
    const struct aof_manifest *m = &f->manifest;
    bool any = false;
    for (size_t i = 0; i < m->n && !f->config->aof_disable_auto_gc && !f->unsure; i++) {
        if (m->files[i].type != AOF_HISTORY)
            continue;
        log_notice("Removing the history file %s in the background", m->files[i].name);
        io_unlink_large(aof_files_path(f, m->files[i].name));
        any = true;
    }
    if (!any)
        return;
    aof_manifest_forget_history(&f->manifest);
    (void)write_manifest(f);
}

/* The manifest goes first, because one that names a missing file prevents the start. */
int aof_files_remove(struct aof_files *f)
{
    int r = io_unlink(manifest_path(f));
    if (r == 0)
        r = durable_sync_folder_of(manifest_path(f));
    if (r < 0)
        return r;
    for (size_t i = 0; i < f->manifest.n; i++)
        (void)io_unlink(aof_files_path(f, f->manifest.files[i].name));
    aof_manifest_done(&f->manifest);
    f->comment[0] = '\0';
    note_manifest(f);
    return 0;
}

/* The early incr gets its number, or loses it again. */
static int number_early(struct aof_files *f, int64_t seq, bool back)
{
    char *early = mem_strdup(aof_files_path(f, aof_files_early_name(f)));
    const char *numbered = aof_files_path(f, aof_files_incr_name(f, seq));
    int r = back ? move_file(numbered, early) : move_file(early, numbered);
    mem_free(early);
    return r;
}

int aof_files_check_base(struct aof_files *f, int64_t seq, bool as_commands, uint64_t bytes)
{
    struct io_file *file;
    int r = io_file_open(aof_files_base_path(f, seq, as_commands), &file);
    uint64_t size = r < 0 ? 0 : io_file_size(file);
    if (r == 0)
        (void)io_file_close(file);
    if (r == 0 && size != bytes)
        r = -EIO;
    if (r < 0)
        log_warning("The new AOF base file %s is missing or incomplete (%" PRIu64 " of %" PRIu64 " bytes): %s. Keeping "
                    "the previous files.",
                    f->path, size, bytes, strerror(-r));
    return r;
}

int aof_files_take_base(struct aof_files *f, int64_t seq, bool as_commands, int64_t first_incr, bool early)
{
    struct buf before = BUF_INIT(BUF_UNLIMITED);
    int r = early ? number_early(f, first_incr, false) : 0;
    if (r == 0) {
        aof_manifest_write(&f->manifest, &before);
        aof_manifest_replace_base(&f->manifest, aof_files_base_name(f, seq, as_commands), seq, first_incr);
        if (early)
            aof_manifest_add_incr(&f->manifest, aof_files_incr_name(f, first_incr), first_incr);
        r = write_manifest(f);
        if (r < 0)
            restore_manifest(f, &before);
        if (r < 0 && early)
            (void)number_early(f, first_incr, true);
    }
    if (r < 0)
        (void)io_unlink(aof_files_base_path(f, seq, as_commands));
    else
        aof_files_clean(f);
    buf_done(&before);
    return r;
}
