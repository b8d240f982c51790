/* Decides from the ledgers of all files whether a restore keeps gateway transactions whole (see archive.h). */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "archive.h"

static ssize_t read_snapshot(void *context, void *to, size_t size)
{
    ssize_t n = read(*(const int *)context, to, size);
    return n < 0 ? -errno : n;
}

/* The ledger precedes the keys. */
static bool stop_reading(void *context, const struct record *record)
{
    (void)context;
    (void)record;
    return false;
}

bool ledgers_add_snapshot(struct archive *a, const char *path, uint64_t size)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return fleet_fail(a->f, "%s: %s", path, strerror(errno));
    struct rdb_reader reader;
    struct rdb_load_report report;
    struct buf ledger = BUF_INIT(BUF_UNLIMITED);
    rdb_reader_init(&reader, &(struct rdb_source){ read_snapshot, &fd, size }, true);
    (void)records_read(a->f, &reader, path, &(struct record_visitor){ stop_reading, NULL, NULL, &ledger }, &report);
    rdb_reader_done(&reader);
    (void)close(fd);
    (void)cut_add_records(&a->cut, a->cuts_n, buf_bytes(&ledger));
    buf_done(&ledger);
    cut_end_block(&a->cut, &(struct cut_block){ .end = size, .writes = true });
    a->cuts[a->cuts_n++] = (struct cut_file){ .name = path, .at = size, .limit = size };
    return !fleet_error(a->f);
}

static void report_split(struct archive *a, bool accepted, size_t n, const char *cause, const char *advice)
{
    if (accepted || a->f->o->transfer.allow_partial)
        progress_warn("transactions across shards that may be restored only in part: %zu, because %s", n, cause);
    else
        (void)fleet_fail(a->f,
                         "%zu transaction%s across shards may be restored only in part, because %s. Nothing was "
                         "changed. %s, or accept that with --allow-partial",
                         PLURAL(n), cause, advice);
}

static void report_partial(struct archive *a, const struct cut_result *result)
{
    const struct transfer_options *o = &a->f->o->transfer;
    const char *cause = "ends too early", *advice = "Use a backup, or append-only files with --until";
    if (o->before_flush) {
        cause = "has the rest after its flush or not at all";
        advice = "Use --until with a time before the flushes instead";
    } else if (o->until) {
        cause = "has the rest after that time or not at all";
        advice = "Use an earlier time";
    }
    report_split(a, a->is_supplement && !o->until && !o->before_flush, result->partial,
                 arena_printf(&a->arena, "%s %s", a->cuts[result->file].name, cause).p, advice);
}

/* Undoing a flush needs no files of the shards that were not flushed. */
static void report_absent(struct archive *a, const struct cut_result *result)
{
    const char *shard = result->slot < 0 ? "a shard" : arena_printf(&a->arena, "the shard of slot %d", result->slot).p;
    report_split(a, a->is_supplement || a->f->o->transfer.before_flush, result->absent,
                 arena_printf(&a->arena, "the file of %s is missing or ends too early", shard).p,
                 "Give a current file of every master");
}

bool ledgers_settle(struct archive *a)
{
    struct cut_result result = cut_choose(&a->cut, a->cuts, true);
    if (result.partial || (result.absent && !a->is_supplement))
        return false;
    if (result.absent)
        report_absent(a, &result);
    cut_done(&a->cut);
    return true;
}

void ledgers_check(struct archive *a)
{
    if (!a->cut.n && !a->cut.endings_n)
        return;
    struct cut_result result = cut_choose(&a->cut, a->cuts, !a->f->o->transfer.before_flush);
    cut_done(&a->cut);
    if (result.absent)
        report_absent(a, &result);
    if (result.partial && !fleet_error(a->f))
        report_partial(a, &result);
    if (!result.absent && !result.partial && !a->is_continuous)
        progress_warn("the files show no split transaction across shards, but only a backup can rule one out; check "
                      "that you gave the file of every master, and that none of them ends too early");
    if (result.completed && !fleet_error(a->f))
        progress_step("Complete the transactions across shards that were running (%zu)", result.completed);
}
