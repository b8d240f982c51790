/* Downloads the snapshots from which the logs are replayed (see recorder.h). They need no pause, because a base only
 * has to lie somewhere in its log. */
#include <stdlib.h>
#include <sys/statvfs.h>

#include "common/text.h"
#include "recorder.h"
#include "tools/slots/transfer/sync_link.h"

enum { DAY_S = 86400, LOG_MIN = 1 << 30, LOG_PER_BASE = 4, SYNC_BYTES = 16 << 20, ROOM_MIN = 1 << 20 };

static bool is_old(const struct recorder *r, const struct stream *s)
{
    uint64_t log = (uint64_t)(s->end - s->base.offset);
    int64_t period = r->o->transfer.keep_s < DAY_S ? r->o->transfer.keep_s : DAY_S;
    bool is_long = log > LOG_MIN && log > LOG_PER_BASE * s->base.size;
    return s->base.is_due || (s->end > s->base.offset && (progress_now() - s->base.time > (double)period || is_long));
}

/* A replica spares the master the snapshot. After a failure, the master and the replicas take turns. */
static const struct source *choose_source(const struct recorder *r, const struct stream *s)
{
    for (const struct source *from = r->sources; from && s->base_link.failures % 2 == 0; from = from->next) {
        const struct reply *position = from->answers[0];
        if (from->is_replica && from->c && position && position_number(position, "exact") == 1 &&
            strcmp(reply_text(position, "replid"), s->id) == 0 && position_number(position, "offset") >= s->start)
            return from;
    }
    return s->source;
}

static bool has_room(struct recorder *r, const struct stream *s)
{
    struct statvfs disk;
    if (statvfs(r->path, &disk) < 0 || (uint64_t)disk.f_bavail * disk.f_frsize >= s->base.size + ROOM_MIN)
        return true;
    recorder_warn(r,
                  "%s has no room for a base snapshot; enlarge the disk or delete other files. A lower --keep frees "
                  "only what is older than the last base",
                  r->path);
    return false;
}

/* Bases that are missing are taken at once, and those that only shorten the log one at a time. */
void bases_start_due(struct recorder *r)
{
    bool is_busy = false;
    for (const struct stream *s = r->streams; s; s = s->next)
        is_busy |= s->base_link.c != NULL;
    for (struct stream *s = r->streams; s; s = s->next) {
        if (!s->link.c || s->link.state != LINK_RECEIVING || s->base_link.c || progress_now() < s->base_link.retry_at ||
            (s->base.offset >= 0 && (is_busy || !is_old(r, s))) || !has_room(r, s))
            continue;
        const struct source *from = choose_source(r, s);
        int64_t last_change = from->answers[0] ? position_number(from->answers[0], "last_change") : -1;
        s->quiet_from = last_change >= 0 && last_change < s->start ? last_change : s->start;
        link_open(r, &s->base_link, from, NULL);
        is_busy = true;
    }
}

void base_cancel(struct recorder *r, struct stream *s)
{
    if (s->base_link.c)
        link_close(&s->base_link, true);
    growing_delete(r, &s->download, s->id);
}

/* Returns why the snapshot is of no use, or NULL. */
static const char *take_line(struct stream *s, const char *line)
{
    struct link *l = &s->base_link;
    char id[REPLID_SIZE];
    int at = 0;
    if (l->state == LINK_REQUESTED && sscanf(line, "+FULLRESYNC %40s %n", id, &at) == 1) {
        int64_t offset = strtoll(line + at, NULL, 10); /* It can be from before the last PINGs. */
        s->download.file.first = offset > s->start ? offset : s->start;
        l->state = LINK_STARTED;
        return strcmp(id, s->id) != 0 || offset < s->quiet_from ? "it does not match the log" : NULL;
    }
    if (l->state != LINK_STARTED || line[0] != '$')
        return line + (line[0] == '-');
    s->mark[0] = '\0';
    rdb_check_init(&s->download_check);
    if (sscanf(line, "$EOF:%40s", s->mark) != 1)
        s->left = strtoull(line + 1, NULL, 10);
    l->state = LINK_RECEIVING;
    return NULL;
}

static void finish(struct recorder *r, struct stream *s)
{
    s->download.file.length = s->download.file.size;
    s->download.file.checksum = base_checksum(&s->download_check);
    struct stored file = s->download.file;
    char size[TEXT_MEMORY_MAX];
    const char *flaw = rdb_check_end(&s->download_check, true);
    flaw = s->download_check.newer ? NULL : flaw;
    if (flaw)
        recorder_warn(r, "cannot get a base snapshot from %s: %s", s->base_link.c->address, flaw);
    if (flaw || !growing_seal(r, &s->download, s->id)) {
        base_cancel(r, s);
        return;
    }
    s->base.offset = file.first;
    s->base.size = file.size;
    s->base.time = progress_now();
    s->base.is_checked = true;
    s->base.is_due = false;
    s->parent = NULL;
    text_format_memory(size, file.size);
    progress_step("Saved a base snapshot from %s (%s)", s->base_link.c->address, size);
    link_close(&s->base_link, false);
}

/* It syncs as it goes, so that the loop never waits for much unwritten data. */
static void store(struct recorder *r, struct stream *s)
{
    struct buf *in = &s->base_link.in;
    struct growing *g = &s->download;
    bool ended;
    size_t n = sync_snapshot_part(in, s->mark, &s->left, &ended);
    bool ok = growing_append(r, g, s->id, bytes_of(in->p, n)) &&
              (g->file.size - g->synced < SYNC_BYTES || growing_sync(r, g, s->id));
    rdb_check_add(&s->download_check, bytes_of(in->p, n));
    buf_consume(in, n);
    if (!ok)
        base_cancel(r, s);
    else if (ended)
        finish(r, s);
}

void base_receive(struct recorder *r, struct stream *s)
{
    struct link *l = &s->base_link;
    char line[FAULT_TEXT_SIZE];
    const char *refusal = NULL;
    bool has_arrived = remote_take_input(l->c, &l->in);
    while (!refusal && l->state != LINK_RECEIVING && link_line(l, line))
        refusal = take_line(s, line);
    if (has_arrived && l->state == LINK_RECEIVING)
        store(r, s);
    if (!l->c || (!refusal && !l->c->fault.kind))
        return;
    if (refusal)
        recorder_warn(r, "cannot get a base snapshot from %s: %s", l->c->address, refusal);
    else
        recorder_warn(r, "cannot get a base snapshot from %s", l->c->fault.text);
    base_cancel(r, s);
}
