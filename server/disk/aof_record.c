/* `<appendfilename>.position`, a record about the last incremental file. It has four uses:
 *
 *  - Releases up to 0.3.0 kept the replication position there and in a `.synced` copy. The first start reads both and
 *    replaces them with marks.
 *  - A server that has never replicated writes no marks, so it keeps its history there. Otherwise, a restart would make
 *    its keys look like replicated data, which the guard protects.
 *  - Strong mode keeps the size of the file there. No mark can show that later bytes are missing, as they are when
 *    an older copy has overwritten the file.
 *  - Any other server saves that size at a clean shutdown. No failure takes synced bytes, and a rollback of the disk
 *    includes the record, so a shorter file is the work of an operator.
 *
 * Earlier releases read all of these records in the same way. */
#include "server/disk/aof_inner.h"

#include <inttypes.h>
#include <stdio.h>

#include "common/crc64.h"
#include "common/num.h"
#include "server/base/parts.h"
#include "server/disk/upcalls.h"
#include "server/persist/rdb_load.h"
#include "server/persist/rdb_save.h"
#include "server/request/propagate.h"

#define MAGIC       "ouro-aof-position 1"
#define NO_POSITION '-' /* replaces the first byte, but not for the checksum */
#define PAUSE_US    ((usec_t)10000)

enum { TEXT_MAX = 4096, PATH_SIZE = 512 };
enum line { NAME, BIRTH, SIZE, BOOT, DB, ID, OFFSET, PAST, LINES }; /* after MAGIC, and before the checksum */

static const char *path_of(const struct aof *a, const char *suffix, char path[PATH_SIZE])
{
    (void)snprintf(path, PATH_SIZE, "%s.position%s", a->config->appendfilename, suffix);
    return path;
}

/* ---- reading ---- */

struct record {
    char text[TEXT_MAX];
    struct bytes line[LINES];
    bool has_position;
    int64_t growth; /* of the file since the record was written */
};

static bool take_line(struct bytes *rest, struct bytes *ret_line)
{
    const char *end = rest->n ? memchr(rest->p, '\n', rest->n) : NULL;
    if (!end)
        return false;
    *ret_line = bytes_of(rest->p, (size_t)(end - rest->p));
    *rest = bytes_of(end + 1, rest->n - ret_line->n - 1);
    return true;
}

/* The end of an earlier, longer record may follow the checksum. */
static bool split(struct bytes text, struct bytes line[LINES])
{
    struct bytes rest = text, magic, sum;
    char expected[20];
    if (!take_line(&rest, &magic) || !bytes_eq(magic, BYTES(MAGIC)))
        return false;
    for (int i = 0; i < LINES; i++)
        if (!take_line(&rest, &line[i]))
            return false;
    (void)snprintf(expected, sizeof(expected), "%016" PRIx64, crc64(0, bytes_of(text.p, text.n - rest.n)));
    return take_line(&rest, &sum) && bytes_eq(sum, bytes_of_str(expected));
}

static bool names_last_file(struct aof *a, struct record *r)
{
    const struct aof_file *last = aof_files_last(&a->files);
    struct io_birth birth;
    char identity[48];
    int64_t size;
    if (!last || !bytes_eq(r->line[NAME], bytes_of_str(last->name)) ||
        io_file_birth(aof_files_path(&a->files, last->name), &birth) < 0)
        return false;
    (void)snprintf(identity, sizeof(identity), "%" PRIu64 " %" PRIu64, birth.inode, birth.at_ns);
    if (!bytes_eq(r->line[BIRTH], bytes_of_str(identity)) || !num_parse_i64(r->line[SIZE], &size) || size < 0)
        return false;
    r->growth = (int64_t)birth.size - size;
    return true;
}

/* Returns false unless there is a record about the last file. */
static bool read_record(struct aof *a, const char *suffix, struct record *ret)
{
    char path[PATH_SIZE];
    struct buf file;
    if (io_read_file(path_of(a, suffix, path), TEXT_MAX, &file) < 0)
        return false;
    size_t n = file.n;
    memcpy(ret->text, n ? file.p : "", n);
    buf_done(&file);
    ret->has_position = n && ret->text[0] == MAGIC[0];
    ret->text[0] = MAGIC[0];
    return split(bytes_of(ret->text, n), ret->line) && names_last_file(a, ret);
}

bool aof_has_shrunk(struct aof *a)
{
    struct record last;
    return read_record(a, "", &last) && last.growth < 0;
}

bool aof_record_shows_edit(struct aof *a)
{
    struct record last;
    return read_record(a, "", &last) && last.growth < 0 && bytes_eq(last.line[BOOT], BYTES("any"));
}

static bool report(const struct record *r, struct rdb_load_report *ret)
{
    int64_t db, offset;
    if (!num_parse_i64(r->line[DB], &db) || !num_parse_i64(r->line[OFFSET], &offset))
        return false;
    (void)snprintf(ret->repl_past, sizeof(ret->repl_past), "%.*s", (int)r->line[PAST].n, r->line[PAST].p);
    if (r->growth || r->line[ID].n != REPL_ID_LEN) /* It is only a lower bound. */
        return true;
    ret->has_replication = true;
    ret->repl_stream_db = (int)db;
    ret->repl_offset = offset;
    memcpy(ret->repl_id, r->line[ID].p, REPL_ID_LEN);
    return true;
}

bool aof_record_read(struct aof *a, bool takes_bound, struct rdb_load_report *ret)
{
    struct record r;
    bool exists = read_record(a, "", &r);
    bool was_killed = exists && a->boot[0] && bytes_eq(r.line[BOOT], bytes_of_str(a->boot));
    if (exists && r.has_position && !r.growth && (was_killed || bytes_eq(r.line[BOOT], BYTES("any"))))
        return report(&r, ret);
    /* After a kill, the lower bound would make replicas of the old release refuse a master that has lost nothing. */
    return takes_bound && !was_killed && read_record(a, ".synced", &r) && r.growth >= 0 && report(&r, ret);
}

/* ---- writing ---- */

void aof_record_retire(struct aof *a)
{
    char last[PATH_SIZE], synced[PATH_SIZE];
    struct io_birth birth;
    bool exists = io_file_birth(path_of(a, "", last), &birth) == 0;
    exists |= io_file_birth(path_of(a, ".synced", synced), &birth) == 0;
    if (!exists || (aof_write_mark_alone(a, 0, false) && io_tail_sync(a->tail) < 0))
        return;
    (void)io_unlink(synced);
    if (!node_options(a->node)->replication.strong)
        (void)io_unlink(last);
}

/* Returns the history of the file's data, or nothing if marks record it or the file lacks some of the data. */
static struct bytes unmarked_history(struct aof *a)
{
    struct rdb_replication position;
    if (a->marks.on || a->pending.n || !propagate_is_settled(node_propagate(a->node)))
        return BYTES("");
    replication_position(node_replication(a->node), true, &position);
    return position.id.n ? BYTES("") : position.past;
}

static void delete_record(struct aof *a)
{
    char path[PATH_SIZE];
    if (!a->record.spot)
        return;
    io_spot_close(a->record.spot);
    a->record = (struct aof_record){ 0 };
    (void)io_unlink(path_of(a, "", path));
}

static bool write_record(struct aof *a, struct io_spot *spot, const char *boot, struct bytes history)
{
    const char *name = aof_files_last(&a->files)->name;
    struct io_birth birth;
    if (io_file_birth(aof_files_path(&a->files, name), &birth) < 0)
        return false;
    struct buf text = BUF_INIT(TEXT_MAX);
    (void)buf_printf(&text, MAGIC "\n%s\n%" PRIu64 " %" PRIu64 "\n%" PRIu64 "\n%s\n0\n\n0\n%.*s\n", name, birth.inode,
                     birth.at_ns, io_tail_owed(a->tail), boot, (int)history.n, history.p);
    (void)buf_printf(&text, "%016" PRIx64 "\n", crc64(0, buf_bytes(&text)));
    if (!history.n)
        text.p[0] = NO_POSITION;
    int r = io_spot_write(spot, buf_bytes(&text));
    buf_done(&text);
    return r == 0;
}

/* A failure leaves a smaller size or none, which only weakens the check and makes the history unknown. A history has no
 * replication ID and allows no partial sync, so it is valid in any boot. */
void aof_record_update(struct aof *a, usec_t now, bool may_wait)
{
    struct aof_record *r = &a->record;
    char path[PATH_SIZE];
    if (a->state != AOF_ON)
        return;
    if (a->marks.on && !node_options(a->node)->replication.strong)
        return delete_record(a);
    const struct aof_file *last = aof_files_last(&a->files);
    uint64_t size = io_tail_owed(a->tail); /* A power failure can take later marks even with appendfsync always. */
    bool is_current = size == r->size && last->seq == r->seq && (r->has_history || a->marks.on);
    if (is_current || (may_wait && now - r->at < PAUSE_US))
        return;
    r->at = now;
    if (!r->spot && io_spot_open(path_of(a, "", path), &r->spot) < 0)
        return;
    struct bytes history = unmarked_history(a);
    if (write_record(a, r->spot, history.n ? "any" : "none", history)) {
        r->size = size;
        r->seq = last->seq;
        r->has_history = history.n > 0;
    }
}

/* The record stays true if the shutdown fails and the file grows again. It is not synced, because without it an edit
 * only looks like a loss. */
void aof_record_shutdown(struct aof *a)
{
    char path[PATH_SIZE];
    struct io_spot *spot;
    if (a->state != AOF_ON || !a->marks.on || node_options(a->node)->replication.strong ||
        io_spot_open(path_of(a, "", path), &spot) < 0)
        return;
    (void)write_record(a, spot, "any", BYTES(""));
    io_spot_close(spot);
}
