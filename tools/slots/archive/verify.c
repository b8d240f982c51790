/* Checks the contents of bases and logs (see catalog.h), with memory that does not depend on their size. */
#include <errno.h>
#include <unistd.h>

#include "catalog.h"
#include "common/crc64.h"
#include "common/memory/alloc.h"
#include "server/persist/rdb_check.h"

enum { CHUNK = 256 << 10 };

struct reading {
    struct catalog *c;
    const struct stored *file;
    int fd, error;
    uint64_t at, checksum; /* of all bytes so far */
    struct rdb_check rdb;
};

static ssize_t read_more(void *context, void *to, size_t size)
{
    struct reading *r = context;
    uint64_t left = r->file->size - r->at;
    ssize_t n = r->error || !left ? 0 : pread(r->fd, to, size < left ? size : left, (off_t)r->at);
    r->error = n < 0 ? errno : r->error;
    if (n <= 0)
        return -r->error;
    struct bytes data = bytes_of(to, (size_t)n);
    if (r->c->on_read && !r->c->on_read(r->c->context, r->file, r->at, data))
        r->error = ECANCELED;
    if (r->file->kind == STORED_BASE)
        rdb_check_add(&r->rdb, data);
    if (!r->file->length)
        r->checksum = crc64(r->checksum, data);
    r->at += data.n;
    return n;
}

static bool has_own_checksum(const struct rdb_check *check)
{
    static const char none[sizeof(check->tail)];
    return memcmp(check->tail, none, sizeof(none)) != 0;
}

/* The CRC of an RDB file together with its own CRC is always 0, so that part is left out. */
uint64_t base_checksum(const struct rdb_check *check)
{
    return has_own_checksum(check) ? check->crc : ~check->crc;
}

/* The names of Ouro 0.3.0 do not identify the contents, but a snapshot states its own position. Its offset can differ
 * from the name's by some PINGs, so it is wrong only if it fits another base better. */
static bool is_misplaced(const struct stored *s, const struct rdb_load_report *report)
{
    const struct stored_list *bases = &s->history->bases;
    if (!report->has_replication)
        return false;
    for (const struct stored *other = bases->v; other < bases->v + bases->n; other++)
        if ((report->repl_offset <= other->first && other->first < s->first) ||
            (report->repl_offset >= other->first && other->first > s->first))
            return true;
    return strcmp(report->repl_id, s->history->id) != 0;
}

static bool is_intact_base(struct reading *r, enum rdb_failure failure, const struct rdb_load_report *report)
{
    const struct stored *s = r->file;
    bool is_wrong = rdb_check_end(&r->rdb, true) && !r->rdb.newer;
    if (is_wrong || s->checksum != (s->length ? base_checksum(&r->rdb) : r->checksum))
        return false;
    if (failure == RDB_UNSUPPORTED && has_own_checksum(&r->rdb))
        return true; /* A newer server has written it. The restore says so. */
    return failure == RDB_FINE && report->bytes == s->size && (s->length || !is_misplaced(s, report));
}

bool stored_verify(struct catalog *c, struct stored *s)
{
    if (s->verified || s->damaged)
        return !s->damaged;
    struct reading r = { c, s, stored_open(c, s) };
    struct rdb_load_report report = { 0 };
    r.error = r.fd < 0 ? errno : 0;
    rdb_check_init(&r.rdb);
    enum rdb_failure failure =
        s->kind == STORED_BASE ? records_skim(&(struct rdb_source){ read_more, &r, s->size }, &report) : RDB_FINE;
    char path[PATH_MAX], *chunk = mem_alloc(CHUNK);
    while (read_more(&r, chunk, CHUNK) > 0)
        continue;
    mem_free(chunk);
    stored_close(c, r.fd);
    if (r.error && r.error != EIO && r.error != ENOENT)
        (void)catalog_fail(c, "%s: %s", stored_path(c, s, path), strerror(r.error));
    s->verified = true;
    s->is_unreadable = r.error != 0;
    if (r.error || r.at != s->size ||
        !(s->kind == STORED_BASE ? is_intact_base(&r, failure, &report) : r.checksum == s->checksum))
        stored_mark_damaged(s);
    return !s->damaged;
}
