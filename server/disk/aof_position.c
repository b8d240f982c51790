/* See aof_position.h.
 *
 * A record costs a system call, so there is one every PAUSE_US at most while writes flow. In between the file has grown
 * beyond the recorded size, and the record is void by itself. Only when the stream goes on while the file does not (a
 * message, a new id) would the old record be wrong: then it is replaced, or made void, at once.
 *
 * After a crash of the machine the two files may be of different moments. So a record counts in the same boot of the
 * machine only, unless it was the last one of a clean shutdown. */
#include "server/disk/aof_position.h"

#include <inttypes.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/crc64.h"
#include "common/log.h"
#include "common/num.h"
#include "common/text.h"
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

struct aof_position {
    struct io_spot *spot; /* NULL: not open yet */
    char boot[BOOT_MAX];  /* of the machine; "" = not known */
    bool failed;          /* the folder takes no such file */
    char path[512];
    /* as recorded */
    bool there;
    struct io_birth birth; /* of the file that grows; the inode is 0 until it is known */
    uint64_t size;
    int64_t offset;
    char id[41];
    usec_t at, due;
};

/* In the working folder: that of the append-only file holds what its format names, and nothing else. */
static const char *path_of(struct aof *a)
{
    struct aof_position *p = a->position;
    snprintf(p->path, sizeof(p->path), "%s.position", a->config->appendfilename);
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
    (void)buf_printf(b, MAGIC "\n%s\n%" PRIu64 " %" PRIu64 "\n%" PRIu64 "\n%s\n%d\n%.*s\n%" PRId64 "\n%.*s\n", name,
                     birth.inode, birth.at_ns, io_tail_size(a->tail), clean ? "any" : p->boot[0] ? p->boot : "none",
                     now->stream_db, (int)now->id.n, now->id.n ? now->id.p : "", now->offset, (int)now->past.n,
                     now->past.n ? now->past.p : "");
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

static void record(struct aof *a, usec_t now, bool clean)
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
    buf_done(&text);
    if (r < 0) {
        give_up(a, r);
        return;
    }
    p->there = true;
    p->size = io_tail_size(a->tail);
    p->offset = repl_last_change(node_published(a->node)->repl);
    memcpy(p->id, repl_replid(node_published(a->node)->repl), sizeof(p->id));
    p->at = now;
    p->due = INT64_MAX;
}

static void make_void(struct aof *a)
{
    struct aof_position *p = a->position;
    int r = p->spot ? io_spot_write(p->spot, BYTES("-")) : 0;
    p->there = false;
    if (r < 0)
        give_up(a, r);
}

void aof_position_turn(struct aof *a, usec_t now)
{
    struct aof_position *p = a->position;
    if (a->state != AOF_ON || a->pending.n || p->failed)
        return;
    const struct repl *repl = node_published(a->node)->repl;
    bool same_size = p->there && io_tail_size(a->tail) == p->size;
    if (same_size && repl_last_change(repl) == p->offset && !memcmp(repl_replid(repl), p->id, sizeof(p->id)))
        return;
    if (now - p->at >= PAUSE_US && propagate_is_settled(node_propagate(a->node))) {
        record(a, now, false);
        return;
    }
    if (same_size)
        make_void(a);
    if (p->due == INT64_MAX || p->due <= now) /* While writes flow, one of them usually makes the record earlier. */
        p->due = now + PAUSE_US;
}

usec_t aof_position_deadline(const struct aof *a)
{
    return a->state == AOF_ON && !a->pending.n && !a->position->failed ? a->position->due : INT64_MAX;
}

void aof_position_forget(struct aof *a)
{
    a->position->there = false;
    a->position->birth = (struct io_birth){ 0 };
    a->position->due = INT64_MAX;
}

void aof_position_finish(struct aof *a)
{
    if (a->state == AOF_ON && !a->pending.n && !a->position->failed)
        record(a, clock_monotonic_us(), true);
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

/* Is the file that grows exactly what was recorded? */
static bool fits(struct aof *a, const struct bytes line[FIELDS])
{
    int64_t growth;
    bool same_boot = a->position->boot[0] && bytes_eq(line[3], bytes_of_str(a->position->boot));
    return names_last_file(a, line, &growth) && growth == 0 && (same_boot || bytes_eq(line[3], BYTES("any")));
}

bool aof_has_shrunk(struct aof *a)
{
    struct buf text;
    struct bytes line[FIELDS];
    int64_t growth;
    if (io_read_file(path_of(a), TEXT_MAX, &text) < 0)
        return false;
    if (text.n)
        text.p[0] = MAGIC[0]; /* the size in a void record is still true */
    bool shrunk = split(buf_bytes(&text), line) && names_last_file(a, line, &growth) && growth < 0;
    buf_done(&text);
    return shrunk;
}

static void copy(char *to, size_t room, struct bytes from)
{
    size_t n = from.n < room ? from.n : 0; /* all or nothing */
    memcpy(to, from.p, n);
    to[n] = 0;
}

bool aof_position_read(struct aof *a, struct rdb_load_report *ret)
{
    struct buf text;
    struct bytes line[FIELDS];
    int64_t db, offset;
    if (io_read_file(path_of(a), TEXT_MAX, &text) < 0)
        return false;
    bool ok = split(buf_bytes(&text), line) && fits(a, line) && num_parse_i64(line[4], &db) &&
              num_parse_i64(line[6], &offset);
    if (ok) {
        ret->has_replication = line[5].n == 40;
        ret->repl_stream_db = (int)db;
        ret->repl_offset = offset;
        copy(ret->repl_id, sizeof(ret->repl_id), line[5]);
        copy(ret->repl_past, sizeof(ret->repl_past), line[7]);
    }
    buf_done(&text);
    return ok;
}
