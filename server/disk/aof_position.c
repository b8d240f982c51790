/* See aof_position.h.
 *
 * A record costs a system call, so there is one every PAUSE_US at most while writes flow. In between the file has grown
 * beyond the recorded size, and the record is void by itself. Only when the stream goes on while the file does not (a
 * message, a new id) would the old record be wrong: then it is replaced, or made void, at once.
 *
 * After a crash of the machine the two files may be of different moments. So a record counts in the same boot of the
 * machine only, unless it was the last one of a clean shutdown.
 *
 * With appendfsync everysec, replicas can have writes that the file loses. The record from the start of each fsync is
 * therefore copied to a second file as the last step of that fsync. The copy is true in any boot: it is the position of
 * a file that still has that size, and a lower bound for a longer one. */
#include "server/disk/aof_position.h"

#include <inttypes.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/crc64.h"
#include "common/lineage.h"
#include "common/log.h"
#include "common/num.h"
#include "common/text.h"
#include "replication/membership.h"
#include "replication/repl.h"
#include "server/disk/aof_inner.h"
#include "server/disk/upcalls.h"
#include "server/base/parts.h"
#include "server/persist/rdb_load.h"
#include "server/persist/rdb_save.h"
#include "server/request/propagate.h"
#include "server/request/published.h"

#define PAUSE_US ((usec_t)10000)
#define MAGIC    "ouro-aof-position 1"
#define TEXT_MAX 4096
enum { BOOT_MAX = 64, FIELDS = 8 };

/* These replace the first byte of a record that is no longer the position. */
#define VOID   '-'
#define BEHIND '<' /* Replicas are also getting writes that are not in the file yet. */

/* These words can precede the history in a record. Each names a case in which it is a useful lower bound. */
#define ALONE    "alone "    /* No replica has this ID, but one may have writes that an earlier start lost. */
#define UNSYNCED "unsynced " /* With appendfsync no, the kernel writes both files back at about the same time. */
#define STOPPED  "stopped "  /* The server continued without this file, after a full sync or appendonly no. */

struct aof_position {
    struct io_spot *spot; /* NULL: not open yet */
    char boot[BOOT_MAX];  /* of the machine; "" = not known */
    bool failed;          /* the folder takes no such file */
    char path[512];
    /* as recorded */
    char first_byte; /* MAGIC[0], VOID or BEHIND; 0 if the record describes another file */
    struct io_birth birth; /* of the file that grows; the inode is 0 until it is known */
    uint64_t size;
    int64_t offset;
    char id[41];
    usec_t at, due;
    bool is_alone, is_unsynced, is_stopped;
    struct {
        bool may_exist, is_current;
    } synced;
    bool may_lack_writes;
};

/* In the working folder: that of the append-only file holds what its format names, and nothing else. */
static const char *path_of(struct aof *a)
{
    struct aof_position *p = a->position;
    snprintf(p->path, sizeof(p->path), "%s.position", a->config->appendfilename);
    return p->path;
}

static const char *synced_path_of(struct aof *a)
{
    struct aof_position *p = a->position;
    snprintf(p->path, sizeof(p->path), "%s.position.synced", a->config->appendfilename);
    return p->path;
}

static void read_boot(struct aof_position *p)
{
    struct buf text;
    if (io_read_file("/proc/sys/kernel/random/boot_id", BOOT_MAX - 1, &text) < 0)
        return;
    for (size_t i = 0; i < text.n && text.p[i] > ' '; i++)
        p->boot[i] = text.p[i];
    buf_done(&text);
}

const char *aof_boot_id(const struct aof *a)
{
    return a->position->boot;
}

struct aof_position *aof_position_new(void)
{
    struct aof_position *p = mem_zalloc(sizeof(*p));
    p->due = INT64_MAX;
    read_boot(p);
    return p;
}

void aof_position_free(struct aof_position *p)
{
    if (!p)
        return;
    io_spot_close(p->spot);
    mem_free(p);
}

/* ---- writing ---- */

/* MAGIC, then one line each: file, its inode and birth, size, boot, db, id, offset, past; the checksum of all that. */
static void write_text(struct aof *a, const struct rdb_replication *now, bool clean, struct buf *b)
{
    const char *name = aof_files_last(&a->files)->name;
    struct aof_position *p = a->position;
    if (!p->birth.inode)
        (void)io_file_birth(aof_files_path(&a->files, name), &p->birth);
    const struct io_birth birth = p->birth;
    (void)buf_printf(b, MAGIC "\n%s\n%" PRIu64 " %" PRIu64 "\n%" PRIu64 "\n%s\n%d\n%.*s\n%" PRId64 "\n", name,
                     birth.inode, birth.at_ns, io_tail_size(a->tail), clean ? "any" : p->boot[0] ? p->boot : "none",
                     now->stream_db, (int)now->id.n, now->id.n ? now->id.p : "", now->offset);
    (void)buf_printf(b, "%s%s%s%.*s\n", p->is_alone ? ALONE : "", p->is_unsynced ? UNSYNCED : "",
                     p->is_stopped ? STOPPED : "", (int)now->past.n, now->past.n ? now->past.p : "");
    (void)buf_printf(b, "%016" PRIx64 "\n", crc64(0, buf_bytes(b)));
}

static void give_up(struct aof *a, int r)
{
    struct aof_position *p = a->position;
    log_warning("Can't save the replication offset for the append-only file (%s); replicas will need a full sync "
                "after a restart",
                strerror(-r));
    io_spot_close(p->spot);
    p->spot = NULL;
    p->failed = true;
    (void)io_unlink(path_of(a));
}

/* Returns the text of the record, which the caller owns. */
static struct buf record_and_keep(struct aof *a, usec_t now, bool clean)
{
    struct aof_position *p = a->position;
    struct rdb_replication position;
    struct buf text = BUF_INIT(TEXT_MAX);
    replication_position(node_replication(a->node), &position);
    write_text(a, &position, clean, &text);
    int r = p->spot ? 0 : io_spot_open(path_of(a), &p->spot);
    if (r == 0)
        r = io_spot_write(p->spot, buf_bytes(&text));
    if (r == 0 && clean)
        r = io_spot_sync(p->spot);
    if (r < 0) {
        give_up(a, r);
        return text;
    }
    p->first_byte = MAGIC[0];
    p->size = io_tail_size(a->tail);
    p->offset = repl_last_change(node_published(a->node)->repl);
    memcpy(p->id, repl_replid(node_published(a->node)->repl), sizeof(p->id));
    p->at = now;
    p->due = INT64_MAX;
    p->synced.is_current = false;
    return text;
}

static void record(struct aof *a, usec_t now, bool clean)
{
    struct buf text = record_and_keep(a, now, clean);
    buf_done(&text);
}

static void invalidate(struct aof *a, char first_byte)
{
    struct aof_position *p = a->position;
    int r = p->spot && p->first_byte != first_byte ? io_spot_write(p->spot, bytes_of(&first_byte, 1)) : 0;
    p->first_byte = first_byte;
    if (r < 0)
        give_up(a, r);
}

/* ---- the synced copy ---- */

/* With `always`, no replica is ahead of the file. With `no`, the copy could be days old. `ouro-slots serve` may
 * truncate the file below its synced size. */
static bool needs_copy(struct aof *a)
{
    const struct repl *repl = node_published(a->node)->repl;
    return a->config->appendfsync == AOF_FSYNC_EVERY_SECOND && !a->checkpoint.shared && !a->position->failed &&
           (a->position->synced.may_exist || repl_is_replica(repl) || repl_streams(repl));
}

void aof_position_sync_begins(struct aof *a, usec_t now)
{
    struct aof_position *p = a->position;
    if (a->state != AOF_ON || !needs_copy(a) || !propagate_is_settled(node_propagate(a->node)))
        return;
    struct buf text = record_and_keep(a, now, false);
    io_tail_give_receipt(a->tail, synced_path_of(a), &text);
    p->synced.may_exist = p->synced.is_current = true;
}

bool aof_position_wants_sync(struct aof *a)
{
    return !a->position->synced.is_current && a->state == AOF_ON && needs_copy(a);
}

static void delete_copy(struct aof *a)
{
    bool busy;
    int error;
    (void)io_tail_synced(a->tail, &busy, &error);
    (void)io_unlink(synced_path_of(a));
    a->position->synced.may_exist = busy; /* The running fsync may write it again. */
}

/* ---- at the end of each event loop iteration ---- */

static bool is_master_without_replicas(const struct aof *a)
{
    struct repl_view v;
    repl_view(node_published(a->node)->repl, node_now(a->node), &v);
    return !v.replica && v.replicas == 0;
}

static void update_words(struct aof *a)
{
    struct aof_position *p = a->position;
    bool is_alone = p->is_alone && is_master_without_replicas(a);
    bool is_unsynced = a->config->appendfsync == AOF_FSYNC_NO;
    if (is_alone == p->is_alone && is_unsynced == p->is_unsynced)
        return;
    p->is_alone = is_alone;
    p->is_unsynced = is_unsynced;
    p->offset = -1; /* This forces a new record, without the pause. */
    p->at = 0;
}

static void update_record(struct aof *a, usec_t now)
{
    struct aof_position *p = a->position;
    const struct repl *repl = node_published(a->node)->repl;
    update_words(a);
    bool same_size = p->first_byte == MAGIC[0] && io_tail_size(a->tail) == p->size;
    if (a->pending.n) {
        if (!same_size)
            invalidate(a, BEHIND);
        return;
    }
    if (same_size && repl_last_change(repl) == p->offset && !memcmp(repl_replid(repl), p->id, sizeof(p->id)))
        return;
    if (now - p->at >= PAUSE_US && propagate_is_settled(node_propagate(a->node))) {
        record(a, now, false);
        return;
    }
    if (same_size || p->first_byte == BEHIND)
        invalidate(a, VOID);
    if (p->due == INT64_MAX || p->due <= now) /* While writes flow, one of them usually makes the record earlier. */
        p->due = now + PAUSE_US;
}

void aof_position_turn(struct aof *a, usec_t now)
{
    if (a->state != AOF_ON)
        return;
    if (!a->position->failed)
        update_record(a, now);
    if (a->position->synced.may_exist && !needs_copy(a))
        delete_copy(a);
}

usec_t aof_position_deadline(const struct aof *a)
{
    return a->state == AOF_ON && !a->pending.n && !a->position->failed ? a->position->due : INT64_MAX;
}

void aof_position_forget(struct aof *a)
{
    struct aof_position *p = a->position;
    p->first_byte = 0;
    p->birth = (struct io_birth){ 0 };
    p->due = INT64_MAX;
    p->synced.is_current = false;
    if (needs_copy(a))
        aof_hurry(a); /* The copy names the old file until the next fsync. */
}

void aof_position_finish(struct aof *a)
{
    if (a->state == AOF_ON && !a->pending.n && !a->position->failed)
        record(a, clock_monotonic_us(), true);
    if (a->tail) /* Only an operator or another server changes the files now, and replicas must copy the result. */
        delete_copy(a);
    a->position->synced.is_current = true; /* Another fsync would replace the clean record. */
}

void aof_position_stop(struct aof *a, bool is_synced)
{
    if (!is_synced || !propagate_is_settled(node_propagate(a->node)))
        return invalidate(a, BEHIND);
    a->position->is_stopped = true;
    aof_position_finish(a);
    a->position->is_stopped = false;
}

/* ---- reading ---- */

static bool take_line(struct bytes *rest, struct bytes *ret_line)
{
    const char *end = rest->n ? memchr(rest->p, '\n', rest->n) : NULL;
    if (!end)
        return false;
    *ret_line = bytes_of(rest->p, (size_t)(end - rest->p));
    *rest = bytes_of(end + 1, rest->n - ret_line->n - 1);
    return true;
}

/* The lines behind MAGIC, if the checksum is right. A longer text of before may follow. */
static bool split(struct bytes text, struct bytes line[FIELDS])
{
    struct bytes rest = text, magic, sum;
    char expected[20];
    if (!take_line(&rest, &magic) || !bytes_eq(magic, BYTES(MAGIC)))
        return false;
    for (int i = 0; i < FIELDS; i++)
        if (!take_line(&rest, &line[i]))
            return false;
    snprintf(expected, sizeof(expected), "%016" PRIx64, crc64(0, bytes_of(text.p, text.n - rest.n)));
    return take_line(&rest, &sum) && bytes_eq(sum, bytes_of_str(expected));
}

/* Returns false unless the record is about the file that grows. `ret_growth` is the change of its size since then. */
static bool names_last_file(struct aof *a, const struct bytes line[FIELDS], int64_t *ret_growth)
{
    const struct aof_file *last = aof_files_last(&a->files);
    struct io_birth birth;
    char identity[48];
    int64_t size;
    if (!last || !bytes_eq(line[0], bytes_of_str(last->name)) ||
        io_file_birth(aof_files_path(&a->files, last->name), &birth) < 0)
        return false;
    snprintf(identity, sizeof(identity), "%" PRIu64 " %" PRIu64, birth.inode, birth.at_ns);
    if (!bytes_eq(line[1], bytes_of_str(identity)) || !num_parse_i64(line[2], &size) || size < 0)
        return false;
    *ret_growth = (int64_t)birth.size - size;
    return true;
}

struct record {
    char first_byte;
    struct buf text;
    struct bytes line[FIELDS];
    int64_t growth;
    bool same_boot, is_clean, is_alone, is_unsynced, is_stopped;
};

/* Returns false unless the file has a record about the file that grows. The caller frees `text` in either case. */
static bool read_record(struct aof *a, const char *path, struct record *ret)
{
    *ret = (struct record){ .text = BUF_INIT(0) };
    if (io_read_file(path, TEXT_MAX, &ret->text) < 0 || !ret->text.n)
        return false;
    ret->first_byte = ret->text.p[0];
    ret->text.p[0] = MAGIC[0]; /* the size in a void record is still true */
    if (!split(buf_bytes(&ret->text), ret->line) || !names_last_file(a, ret->line, &ret->growth))
        return false;
    ret->same_boot = a->position->boot[0] && bytes_eq(ret->line[3], bytes_of_str(a->position->boot));
    ret->is_clean = bytes_eq(ret->line[3], BYTES("any"));
    ret->is_alone = field_skip(&ret->line[7], ALONE);
    ret->is_unsynced = field_skip(&ret->line[7], UNSYNCED);
    ret->is_stopped = field_skip(&ret->line[7], STOPPED);
    return true;
}

/* Is the file that grows exactly what was recorded? */
static bool fits(const struct record *r)
{
    return r->first_byte == MAGIC[0] && r->growth == 0 && (r->same_boot || r->is_clean);
}

/* Returns true if only the process has ended, so that the file has everything that was written to it. */
static bool was_only_killed(const struct record *last)
{
    return last->same_boot && last->growth >= 0;
}

/* Returns the record that describes a file which `last` does not fit, or NULL. The arguments may be NULL too. A lower
 * bound would make replicas refuse a master that has lost nothing, so there is none after an ordinary kill. */
static const struct record *choose_fallback(const struct record *last, const struct record *synced)
{
    if (!last)
        return synced;
    if (was_only_killed(last) && (!synced || last->growth <= synced->growth)) {
        if (last->first_byte != BEHIND && !last->is_alone)
            return NULL;
        return synced && synced->growth == 0 ? synced : last;
    }
    if (synced)
        return synced;
    return last->is_unsynced && !last->same_boot && !last->is_clean ? last : NULL;
}

bool aof_has_shrunk(struct aof *a)
{
    struct record last;
    bool shrunk = read_record(a, path_of(a), &last) && last.growth < 0;
    buf_done(&last.text);
    return shrunk;
}

static void copy(char *to, size_t room, struct bytes from)
{
    size_t n = from.n < room ? from.n : 0; /* all or nothing */
    memcpy(to, from.p, n);
    to[n] = 0;
}

/* The record reached the disk, but the last `lost` bytes before it did not. They were about as long in the stream. */
static void shorten_history(struct bytes text, int64_t lost, struct rdb_load_report *ret)
{
    struct lineage history;
    char shortened[LINEAGE_TEXT];
    lineage_parse(text, &history);
    const char *details = memmem(text.p, text.n, "history:", strlen("history:")), *end = text.p + text.n;
    if (!history.n || !details)
        return;
    int64_t *offset = &history.v[history.n - 1].end;
    *offset = *offset < history.changed ? *offset : history.changed;
    *offset = history.changed = *offset > lost ? *offset - lost : 0;
    const char *more = memchr(details, ' ', (size_t)(end - details)); /* the words that follow the history */
    snprintf(ret->repl_past, sizeof(ret->repl_past), "%.*s%.*s", (int)lineage_format(&history, shortened), shortened,
             more ? (int)(end - more) : 0, more ? more : "");
}

/* A lower bound has a history but no current ID, because a partial sync would apply some writes twice. */
static bool report(const struct record *r, bool is_exact, struct rdb_load_report *ret)
{
    int64_t db, offset;
    if (!num_parse_i64(r->line[4], &db) || !num_parse_i64(r->line[6], &offset))
        return false;
    copy(ret->repl_past, sizeof(ret->repl_past), r->line[7]);
    if (r->growth < 0)
        shorten_history(r->line[7], -r->growth, ret);
    if (!is_exact)
        return true;
    ret->has_replication = r->line[5].n == 40;
    ret->repl_stream_db = (int)db;
    ret->repl_offset = offset;
    copy(ret->repl_id, sizeof(ret->repl_id), r->line[5]);
    return true;
}

bool aof_position_read(struct aof *a, struct rdb_load_report *ret)
{
    struct record last, synced;
    bool has_last = read_record(a, path_of(a), &last);
    bool has_synced = read_record(a, synced_path_of(a), &synced) && synced.growth >= 0;
    a->position->synced.may_exist = has_synced;
    if (!has_synced) /* It could become wrong when the file grows again. */
        (void)io_unlink(synced_path_of(a));
    bool is_whole = has_last && fits(&last);
    const struct record *r = is_whole ? &last : choose_fallback(has_last ? &last : NULL, has_synced ? &synced : NULL);
    bool known = r && report(r, is_whole || (r == &synced && r->growth == 0), ret);
    a->position->may_lack_writes = known && (!is_whole || last.is_stopped);
    a->position->is_alone = known && (a->position->may_lack_writes || has_synced || last.is_alone);
    buf_done(&last.text);
    buf_done(&synced.text);
    return known;
}

bool aof_may_lack_writes(const struct aof *a)
{
    return a->position->may_lack_writes;
}
