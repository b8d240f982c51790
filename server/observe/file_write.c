/* Keeps the history file up to date (see file.h). Each second, the event loop copies the new rows, and a job writes
 * them, followed by the header that counts them. There is no fsync: the data survives a process crash, but a power
 * failure may lose the last half minute.
 *
 * A file that this process neither wrote nor adopted at startup is renamed, never overwritten. */
#include "server/observe/file.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "server/base/options.h"
#include "server/io.h"
#include "server/loop/jobs.h"
#include "server/observe/history.h"

enum {
    BORN_AFTER_S = 60,           /* short runs leave no file */
    RETRY_AFTER_S = 60,          /* after a failure */
    RING_BYTES = 64 * 1024,      /* per ring and job */
    PIECES = 7,                  /* two per ring if it wraps, plus the header */
    JOB_BYTES = 3 * RING_BYTES + HISTORY_HEAD_BYTES,
    PATIENCE_MS = 1000,          /* how long shutdown waits for the job */
};

/* The bytes that one job writes. */
struct update {
    struct io_lock *file;
    struct job *job; /* NULL unless it is being written */
    int error;
    int pieces;
    size_t used;
    struct {
        uint64_t at;
        struct bytes bytes;
    } piece[PIECES];
    char bytes[JOB_BYTES];
};

struct history_file {
    const struct options *options;
    struct io *io;
    struct io_lock *file; /* NULL if not open */
    struct update *update; /* NULL until there is a file */
    bool busy;            /* the result of `update` has not been examined yet */
    bool born;            /* the server has run long enough to create a file */
    bool took;            /* the previous run's history was adopted */
    usec_t begins, retry; /* monotonic */
    char path[256];
    char trouble[512];                /* the last error logged, or "" */
    uint64_t second, minute, event;   /* numbers of the first rows that the file lacks */
};

struct history_file *history_file_new(const struct options *options, struct io *io, usec_t now)
{
    struct history_file *f = mem_zalloc(sizeof(*f));
    f->options = options;
    f->io = io;
    f->begins = now;
    return f;
}

/* ---- logging ---- */

static void tell_trouble(struct history_file *f, const char *why)
{
    char text[sizeof(f->trouble)];
    snprintf(text, sizeof(text), "%s: %s", f->path, why);
    if (strcmp(text, f->trouble) != 0)
        log_warning("History is kept in memory only. Cannot write %s", text);
    memcpy(f->trouble, text, sizeof(text));
}

static void tell_well(struct history_file *f)
{
    if (f->trouble[0])
        log_notice("Resumed writing history to %s", f->path);
    f->trouble[0] = '\0';
}

/* ---- opening ---- */

/* Expands {port} in history-file. */
static void make_path(struct history_file *f)
{
    static const char port[] = "{port}";
    const char *name = f->options->persist.history_file, *at = strstr(name, port);
    int number = f->options->net.port ? f->options->net.port : f->options->tls.port;
    if (at)
        snprintf(f->path, sizeof(f->path), "%.*s%d%s", (int)(at - name), name, number, at + sizeof(port) - 1);
    else
        snprintf(f->path, sizeof(f->path), "%s", name);
}

static bool is_taken(const struct history_file *f)
{
    const struct options *o = f->options;
    const char *const names[] = { o->persist.dbfilename, o->persist.appendfilename, o->persist.appenddirname,
                                  o->cluster.config_file };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (names[i] && strcmp(names[i], f->path) == 0)
            return true;
    return false;
}

/* Renames the file to an unused name, because it may still be needed. */
static int rename_to_unused(struct history_file *f, const char *why)
{
    enum { NAMES = 100 };
    char name[sizeof(f->path) + 16];
    unsigned mode;
    for (int i = 1; i < NAMES; i++) {
        snprintf(name, sizeof(name), "%s.%d", f->path, i);
        if (io_file_mode(name, &mode) != -ENOENT)
            continue;
        int r = io_rename(f->path, name);
        if (r >= 0)
            log_notice("%s was renamed to %s: %s", f->path, name, why);
        return r < 0 ? r : 0;
    }
    return -EEXIST;
}

/* Returns true if this process wrote the file, before a failure or a CONFIG SET of dir or history-file. */
static bool is_ours(const struct history_image *found, const struct history_image *image)
{
    return found->head.run == image->head.run && found->head.started_ms == image->head.started_ms;
}

/* Decides what to do with an existing file. Returns 0 to keep writing it, or -EAGAIN if it was renamed. */
static int judge(struct history_file *f, struct history_image *image, bool starts, struct bytes file,
                 struct history_image *found)
{
    static const char *const why[] = {
        [HISTORY_FILE_FINE] = "the file belongs to another server",
        [HISTORY_FILE_OTHER] = "the file belongs to another server",
        [HISTORY_FILE_LATER] = "the file was written by a newer version",
        [HISTORY_FILE_DAMAGED] = "the file is corrupt",
    };
    enum history_file_kind kind = history_file_parse(file, found);
    if (kind == HISTORY_FILE_FOREIGN) {
        tell_trouble(f, "the file exists and is not a history file");
        return -EEXIST;
    }
    bool readable = kind == HISTORY_FILE_FINE || kind == HISTORY_FILE_OTHER;
    if (readable && starts) {
        if (kind == HISTORY_FILE_FINE) {
            f->second = found->head.next_second;
            f->minute = found->head.next_minute;
            f->event = found->head.next_event;
        }
        memcpy(image, found, sizeof(*image));
        f->took = true;
        return 0;
    }
    if (readable && is_ours(found, image))
        return 0;
    int r = rename_to_unused(f, why[kind]);
    return r < 0 ? r : -EAGAIN;
}

/* Reads the existing file and decides what to do with it. */
static int examine_file(struct history_file *f, struct history_image *image, bool starts)
{
    struct buf file = BUF_INIT(BUF_UNLIMITED);
    int r = io_read_file(f->path, HISTORY_FILE_MAX, &file);
    if (r == 0 && file.n) {
        struct history_image *found = mem_map(sizeof(*found));
        r = judge(f, image, starts, buf_bytes(&file), found);
        mem_unmap(found, sizeof(*found));
    }
    buf_done(&file);
    return r;
}

/* Returns 0, or -errno after logging the problem. */
static int open_file(struct history_file *f, struct history_image *image, bool starts)
{
    if (is_taken(f)) {
        tell_trouble(f, "this server uses the same name for another file");
        return -EEXIST;
    }
    int r = io_lock_file(f->path, &f->file);
    if (r == -EAGAIN) {
        tell_trouble(f, "another server is writing to the file. Set a different history-file for this server");
        return r;
    }
    f->second = f->minute = f->event = 0;
    if (r == 0)
        r = examine_file(f, image, starts);
    if (r < 0) {
        io_lock_free(f->file);
        f->file = NULL;
    }
    if (r == -EAGAIN && starts)
        return r; /* a new one is made when it is due */
    if (r == -EAGAIN)
        r = io_lock_file(f->path, &f->file);
    if (r < 0 && r != -EEXIST)
        tell_trouble(f, strerror(-r));
    return r;
}

bool history_file_take(struct history_file *f, struct history_image *image)
{
    unsigned mode;
    make_path(f);
    if (f->path[0] && io_file_mode(f->path, &mode) != -ENOENT)
        (void)open_file(f, image, true); /* a failure is retried in a minute, when the file is due */
    return f->took;
}

/* ---- writing ---- */

static int write_pieces(const struct update *j)
{
    int r = 0;
    for (int i = 0; i < j->pieces && r == 0; i++)
        r = io_lock_write(j->file, j->piece[i].at, j->piece[i].bytes);
    return r;
}

static void write_update(void *arg)
{
    struct update *j = arg;
    int r = io_lock_reserve(j->file, sizeof(struct history_image));
    j->error = r < 0 ? r : write_pieces(j);
}

static void on_written(void *arg)
{
    ((struct update *)arg)->job = NULL;
}

static void add_piece(struct update *j, uint64_t at, const void *p, size_t n)
{
    char *copy = j->bytes + j->used;
    memcpy(copy, p, n);
    j->used += n;
    j->piece[j->pieces].at = at;
    j->piece[j->pieces++].bytes = bytes_of(copy, n);
}

struct ring {
    size_t at, row; /* the ring's offset in the image and the size of a row, in bytes */
    uint64_t rows;
};

/* Adds as many rows from *number as fit into one job. */
static void add_rows(struct update *j, const struct history_image *image, struct ring r, uint64_t *number,
                     uint64_t next)
{
    if (next > r.rows && *number < next - r.rows)
        *number = next - r.rows;
    size_t left = RING_BYTES / r.row;
    while (*number < next && left) {
        uint64_t place = *number % r.rows, n = next - *number;
        n = n < r.rows - place ? n : r.rows - place;
        n = n < left ? n : left;
        size_t at = r.at + place * r.row;
        add_piece(j, at, (const char *)image + at, n * r.row);
        *number += n;
        left -= n;
    }
}

static void fill_update(struct history_file *f, const struct history_image *image)
{
    static const struct ring seconds = { offsetof(struct history_image, second), sizeof(struct history_second),
                                         HISTORY_SECONDS };
    static const struct ring minutes = { offsetof(struct history_image, minute), sizeof(struct history_minute),
                                         HISTORY_MINUTES };
    static const struct ring events = { offsetof(struct history_image, event), sizeof(struct event), EVENTS_KEPT };
    struct update *j = f->update;
    j->file = f->file;
    j->pieces = 0;
    j->used = 0;
    add_rows(j, image, seconds, &f->second, image->head.next_second);
    add_rows(j, image, minutes, &f->minute, image->head.next_minute);
    add_rows(j, image, events, &f->event, image->head.next_event);
    union {
        struct history_head head;
        char bytes[HISTORY_HEAD_BYTES];
    } u;
    memcpy(&u, image->head_bytes, sizeof(u));
    u.head.next_second = f->second;
    u.head.next_minute = f->minute;
    u.head.next_event = f->event;
    u.head.check = image_head_check(u.bytes);
    add_piece(j, 0, &u, sizeof(u));
}

/* Handles the result of the last job. Returns false if it is still running. */
static bool take_result(struct history_file *f, usec_t now)
{
    if (!f->busy)
        return true;
    if (f->update->job)
        return false;
    f->busy = false;
    if (f->update->error == 0) {
        tell_well(f);
        return true;
    }
    tell_trouble(f, f->update->error == -ENOENT ? "the file was removed" : strerror(-f->update->error));
    io_lock_free(f->file);
    f->file = NULL;
    f->retry = now + RETRY_AFTER_S * (usec_t)1000000;
    return true;
}

static bool open_when_due(struct history_file *f, struct history_image *image, usec_t now)
{
    f->born |= now - f->begins >= BORN_AFTER_S * (usec_t)1000000;
    if (f->file)
        return true;
    if (!f->born || now < f->retry)
        return false;
    make_path(f);
    if (!f->path[0])
        return false;
    if (open_file(f, image, false) == 0)
        return true;
    f->retry = now + RETRY_AFTER_S * (usec_t)1000000;
    return false;
}

void history_file_turn(struct history_file *f, struct history_image *image, uint64_t changed_event, usec_t now)
{
    f->event = changed_event < f->event ? changed_event : f->event;
    if (!take_result(f, now) || !open_when_due(f, image, now))
        return;
    if (!f->update)
        f->update = mem_map(sizeof(*f->update));
    fill_update(f, image);
    f->busy = true;
    f->update->job = job_start(f->io, &history_queue, write_update, on_written, f->update);
}

static bool wait_for_thread(struct history_file *f)
{
    return !f->busy || !f->update->job || job_wait(f->update->job, PATIENCE_MS);
}

void history_file_create_early(struct history_file *f)
{
    f->born = true;
    f->retry = 0;
}

void history_file_end(struct history_file *f, struct history_image *image, uint64_t changed_event)
{
    int r = 0;
    f->event = changed_event < f->event ? changed_event : f->event;
    f->retry = 0;
    if (!f->file || !wait_for_thread(f))
        return; /* a stuck job still uses the file */
    bool more = f->update && !(f->busy && f->update->error);
    while (more && r == 0) {
        fill_update(f, image);
        r = write_pieces(f->update);
        more = f->second < image->head.next_second || f->minute < image->head.next_minute ||
               f->event < image->head.next_event;
    }
    f->busy = false;
    io_lock_free(f->file);
    f->file = NULL;
}

void history_file_free(struct history_file *f)
{
    if (!f)
        return;
    if (wait_for_thread(f)) { /* otherwise the stuck job keeps them until exit */
        io_lock_free(f->file);
        if (f->update)
            mem_unmap(f->update, sizeof(*f->update));
    }
    mem_free(f);
}
