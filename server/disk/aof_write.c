/* The file that grows: what is written to it, when it is synced, and what follows when that fails (see aof.h). */
#include "server/disk/aof_inner.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "replication/repl.h"
#include "server/disk/upcalls.h"
#include "server/base/latency.h"
#include "server/base/parts.h"
#include "server/disk/saving.h"
#include "server/base/stats.h"
#include "server/keyspace/keyspace.h"
#include "server/loop/process.h"
#include "server/request/published.h"

#define SYNC_EVERY_US  ((usec_t)1000000)
#define SYNC_WAIT_US   ((usec_t)2000000) /* a write waits so long for a sync under way: the disk would hold it up */
#define RETRY_EVERY_US ((usec_t)1000000) /* of a write that failed */
#define AT_ONCE_MIN    ((size_t)128 * 1024) /* Copying fewer bytes costs less than another system call. */
#define BUDGET_MIN     ((size_t)256 * 1024) /* see budget */
#define BUDGET_SHARE   64

void aof_publish_error(struct aof *a)
{
    struct published *p = node_published(a->node);
    char need[96] = "";
    if (aof_needed_bytes(a))
        (void)snprintf(need, sizeof(need), ". Rewriting the file needs %" PRIu64 " bytes of free disk space.",
                       aof_needed_bytes(a));
    (void)snprintf(p->aof_error, sizeof(p->aof_error), "MISCONF Errors writing to the AOF file: %s%s",
                   strerror(-a->error), need);
}

void aof_note_error(struct aof *a, int r, const char *doing)
{
    bool new = r != a->error && r < 0;
    if (r == 0 && a->error)
        log_warning("AOF write error looks solved. The server can write again.");
    a->error = r;
    if (new)
        log_warning("Error %s the append-only file: %s", doing, strerror(-r));
    aof_publish_error(a);
    node_set_gate(a->node, GATE_AOF_ERROR, r < 0);
}

/* With appendfsync always a client was promised more than there is: nobody may hear it. */
void aof_give_up(struct aof *a, int r, const char *doing)
{
    log_warning("Can't recover from an error %s the append-only file when the AOF fsync policy is 'always': %s. "
                "Exiting...", doing, strerror(-r));
    (void)a;
    exit(1);
}

static bool child_has_disk(const struct aof *a)
{
    return a->config->no_appendfsync_on_rewrite && snapshot_running(node_snapshots(a->node));
}

/* How far the stream is on the disk, for those who count on it (WAITAOF, ACKs of a replica). */
void aof_tell_offset(struct aof *a, int64_t offset)
{
    if (offset == a->told_offset)
        return;
    a->told_offset = offset;
    replication_synced(node_replication(a->node), offset);
}

static void tell_synced(struct aof *a, uint64_t synced)
{
    if (!a->sync.size || synced < a->sync.size)
        return;
    a->sync.size = 0;
    if (a->state == AOF_ON && !aof_uses_checkpoints(a))
        aof_tell_offset(a, a->sync.offset);
}

/* Messages such as PUBLISH advance the stream but not the file, so no fsync follows that would report their offset. */
static void tell_idle(struct aof *a)
{
    bool busy;
    int error;
    if (a->state == AOF_ON && !a->recovery.needed && !a->pending.n && !aof_uses_checkpoints(a) &&
        io_tail_synced(a->tail, &busy, &error) == io_tail_size(a->tail))
        aof_tell_offset(a, repl_offset(node_published(a->node)->repl));
}

void aof_stream_begins(struct aof *a, int64_t offset)
{
    a->sync.offset = a->sync.offset < offset ? a->sync.offset : offset;
    a->told_offset = a->told_offset < offset ? a->told_offset : offset;
    aof_checkpoint_forget(a);
}

bool aof_has_synced(const struct aof *a, int64_t offset)
{
    bool busy;
    int error;
    if (a->state != AOF_ON && !a->recovery.needed)
        return false;
    bool news = a->state == AOF_ON && a->sync.size && !aof_uses_checkpoints(a) &&
                io_tail_synced(a->tail, &busy, &error) >= a->sync.size;
    return (news ? a->sync.offset : a->told_offset) >= offset;
}

void aof_write_promptly(struct aof *a)
{
    a->writes_promptly = true;
}

void aof_request_sync(struct aof *a)
{
    a->is_sync_requested = true;
}

void aof_hurry(struct aof *a)
{
    a->synced_at = 0;
    aof_checkpoint_request(a);
}

/* ---- a spoilt file ----
 *
 * After a failed fsync the kernel has dropped pages of the file, and nobody can tell which. The file is not synced
 * again, and nothing of it is reported as synced. Writes are refused until a new base, made from memory, and a new incr
 * have replaced it; the old files stay until then.
 *
 * The same repair follows if the changes that wait for a full disk are dropped (aof_drop_pending). The old files then
 * end at an earlier state of the data, which their last mark describes. They never get a gap. */

void aof_spoil(struct aof *a, int r)
{
    if (a->recovery.needed)
        return;
    aof_note_error(a, r, "syncing");
    log_warning("The append-only file on disk may be incomplete. Writes are rejected until it has been rewritten.");
    a->recovery.needed = true;
    a->recovery.backoff = (struct backoff){ 0 };
    a->sync.size = 0;
    if (saving_lacks_space(r))
        whole_copy_await_room(&a->copy);
    aof_publish_error(a);
}

/* The new files are complete, unless the new incr was spoilt as well. */
void aof_recovery_done(struct aof *a)
{
    bool busy;
    int error = 0;
    if (!a->recovery.needed)
        return;
    (void)io_tail_synced(a->tail, &busy, &error);
    a->recovery.needed = a->recovery.dropped_changes = false;
    if (error < 0)
        aof_spoil(a, error);
    else
        aof_note_error(a, 0, "");
}

static void note_sync(struct aof *a, usec_t now)
{
    a->synced_at = now;
    a->sync.size = io_tail_size(a->tail);
    a->sync.offset = repl_offset(node_published(a->node)->repl);
}

static void sync_aside(struct aof *a, usec_t now, bool is_due)
{
    bool busy;
    int error;
    uint64_t synced = io_tail_synced(a->tail, &busy, &error);
    if (busy)
        return;
    a->postponed_at = 0;
    if (error < 0) {
        aof_spoil(a, error);
        return;
    }
    tell_synced(a, synced);
    if (!a->pending.n && is_due && synced < io_tail_size(a->tail)) {
        note_sync(a, now);
        (void)io_tail_sync_aside(a->tail, node_io(a->node));
    }
}

void aof_start_sync(struct aof *a)
{
    aof_hurry(a);
    if (a->tail && !a->error && a->config->appendfsync != AOF_FSYNC_ALWAYS)
        sync_aside(a, io_now_monotonic(node_io(a->node)), true);
}

/* The loop stood still for it. */
static void note_cost(struct aof *a, const char *event, const char *when, uint64_t *worst, usec_t began)
{
    usec_t took = clock_monotonic_us() - began;
    msec_t now = node_now(a->node);
    node_stats(a->node)->aof_us_sum += (uint64_t)took;
    stats_at_most(worst, took);
    latency_event(node_latency(a->node), event, took / 1000, now);
    if (when)
        latency_event(node_latency(a->node), when, took / 1000, now);
}

static void sync_by_policy(struct aof *a, usec_t now)
{
    if (a->config->appendfsync == AOF_FSYNC_EVERY_SECOND) {
        sync_aside(a, now, now - a->synced_at >= SYNC_EVERY_US && !child_has_disk(a));
    } else if (a->config->appendfsync == AOF_FSYNC_ALWAYS && io_tail_owed(a->tail) > a->always_synced) {
        usec_t began = clock_monotonic_us();
        int r = io_tail_sync(a->tail);
        a->always_took_ms = (clock_monotonic_us() - began) / 1000;
        note_cost(a, "aof-fsync-always", NULL, &node_stats(a->node)->worst.aof_fsync, began);
        if (r < 0)
            aof_give_up(a, r, "syncing");
        note_sync(a, now);
        a->always_synced = io_tail_size(a->tail);
        tell_synced(a, a->always_synced);
        io_prefer_large_batches(node_io(a->node));
    }
}

msec_t aof_blocking_fsync_ms(const struct aof *a)
{
    return a->tail && a->config->appendfsync == AOF_FSYNC_ALWAYS ? a->always_took_ms : 0;
}

/* A write waits for a sync under way, where the system lets it wait in the middle of our turn: better here. */
static bool postpone(struct aof *a, usec_t now)
{
    bool busy;
    int error;
    if (a->config->appendfsync != AOF_FSYNC_EVERY_SECOND || node_options(a->node)->replication.strong)
        return false; /* strong mode relies on AOF_WRITTEN */
    if (a->last_write_failed)
        return false; /* The buffer has no limit until the error is reported and writes are rejected. */
    (void)io_tail_synced(a->tail, &busy, &error);
    if (!busy || a->writes_promptly) {
        a->postponed_at = 0;
        return false;
    }
    if (!a->postponed_at)
        a->postponed_at = now;
    if (now - a->postponed_at < SYNC_WAIT_US)
        return true;
    a->delayed_syncs++;
    a->postponed_at = 0;
    log_notice("Asynchronous AOF fsync is taking too long (disk is busy?). The next write cannot be postponed any "
               "longer and may block the server until the disk catches up.");
    return false;
}

/* Returns the number of bytes that may wait in the buffer. Eviction does not make room for them, and even a healthy
 * disk takes long enough for an fsync that clients can send more than maxmemory in that time. The capacity can be two
 * and a half times the content, which still fits into the 5% that compaction leaves for such buffers. */
static size_t budget(const struct aof *a)
{
    uint64_t limit = ks_config(node_keyspace(a->node))->maxmemory;
    if (!limit)
        return SIZE_MAX;
    return limit / BUDGET_SHARE > BUDGET_MIN ? limit / BUDGET_SHARE : BUDGET_MIN;
}

/* ---- the buffer while writes fail ----
 *
 * Appending the buffer later usually needs far less disk space than a rewrite, so it is kept for as long as memory
 * allows. It grows although a master rejects writes, because keys expire, and a replica keeps applying its stream. */

static size_t data_size(const struct aof *a)
{
    return mem_used_without(a->pending.cap);
}

/* The allocator keeps the addresses of the smaller buffers that came before, so only half of those count. */
static size_t free_memory(struct aof *a)
{
    return least(snapshot_unused_memory(node_snapshots(a->node)), process_address_space_left() / 2);
}

static void begin_keeping(struct aof *a)
{
    a->pending_at_error = a->memory.checked_at = a->pending.n;
    a->memory.allowed = free_memory(a) / 2;
}

/* Any node can afford this much, however little memory it has free. */
static bool has_grown_little(const struct aof *a)
{
    size_t growth = excess(a->pending.n, a->pending_at_error);
    return growth <= BUDGET_MIN || growth <= data_size(a) / BUDGET_SHARE;
}

/* The other half of the free memory can go too, to a replica's growing data or to other nodes on the same full disk. */
static bool is_memory_running_out(struct aof *a)
{
    if (a->pending.n < a->memory.checked_at + (a->memory.allowed / 32))
        return false;
    a->memory.checked_at = a->pending.n;
    return free_memory(a) < a->memory.allowed / 4;
}

static bool is_worth_keeping(struct aof *a)
{
    if (a->pending.n > data_size(a))
        return false; /* A rewrite needs less space. */
    if (has_grown_little(a))
        return true;
    return a->pending.n <= a->memory.allowed && !is_memory_running_out(a);
}

/* A buffer exists twice while it is enlarged, so it gets its final size while both copies are well within the limit. */
static void enlarge_early(struct aof *a)
{
    size_t allowed = a->memory.allowed;
    if (!has_grown_little(a) && a->pending.n > allowed / 4 && a->pending.cap < allowed)
        (void)buf_reserve(&a->pending, allowed + (allowed / 8) - a->pending.n);
}

/* A large write that fails would block the event loop, and fill the freed space until it is cut off again. */
static bool cannot_fit(const struct aof *a)
{
    if (a->pending.n <= BUDGET_MIN || !saving_lacks_space(a->error))
        return false;
    struct process_disk_room room = process_disk_room(a->config->appenddirname);
    return room.is_exact && room.bytes + BUDGET_MIN < a->pending.n;
}

/* A copy of the data can be much smaller than the data in memory, so it may fit where the buffer does not. */
static bool only_a_copy_fits(struct aof *a)
{
    const char *directory = a->config->appenddirname;
    if (has_grown_little(a) || !saving_lacks_space(a->error) || a->state != AOF_ON || a->rewrite.running)
        return false;
    uint64_t room = process_disk_room(directory).bytes;
    if (room < BUDGET_MIN || room >= a->pending.n)
        return false;
    whole_copy_await_room(&a->copy);
    return whole_copy_may_fit(&a->copy, directory, !a->config->aof_use_rdb_preamble) &&
           whole_copy_bytes(&a->copy) <= room;
}

/* ---- writing ---- */

bool aof_should_write_at_once(struct aof *a, size_t n, size_t uncopied)
{
    size_t total = a->pending.n + n;
    bool saves_copy = uncopied >= AT_ONCE_MIN && a->pending.n < AT_ONCE_MIN; /* Later, it would not save much. */
    bool overflows = total > BUDGET_MIN && total > budget(a);
    if ((!saves_copy && !overflows) || a->last_write_failed)
        return false;
    bool prefers_to_wait = postpone(a, io_now_monotonic(node_io(a->node))); /* This also reports a slow fsync. */
    return overflows || !prefers_to_wait;
}

static int write_parts(struct aof *a, size_t at, struct bytes more, bool needs_sync)
{
    bool busy;
    int error;
    uint64_t before = io_tail_size(a->tail);
    usec_t began = clock_monotonic_us();
    const char *p = a->pending.n ? a->pending.p : "";
    struct bytes parts[IO_TAIL_PARTS] = { bytes_of(p, at), more, bytes_of(p + at, a->pending.n - at) };
    aof_marks_sum(a, at, more);
    a->marks.summed = a->marks.marked = 0;
    ssize_t n = io_tail_write(a->tail, parts, needs_sync);
    (void)io_tail_synced(a->tail, &busy, &error);
    bool child = snapshot_running(node_snapshots(a->node));
    note_cost(a, "aof-write", busy ? "aof-write-pending-fsync" : child ? "aof-write-active-child" : "aof-write-alone",
              &node_stats(a->node)->worst.aof_write, began);
    a->last_write_failed = n != (ssize_t)(a->pending.n + more.n);
    if (!a->last_write_failed) {
        if (a->pending.n > a->pending.cap / 4)
            a->filled_at = began;
        buf_clear(&a->pending);
        a->pending_at_error = 0;
        if (a->error && !a->recovery.needed) /* here: while writes are refused nothing else may ever be written */
            aof_note_error(a, 0, "");
        return 0;
    }
    int r = n < 0 ? (int)n : -ENOSPC;
    (void)buf_insert(&a->pending, at, more);
    if (n > 0 && io_tail_cut(a->tail, before) < 0) /* half a command must not be followed by another */
        buf_consume(&a->pending, (size_t)n);
    a->marks.summed = a->marks.marked = a->pending.n;
    return r;
}

int aof_write_with(struct aof *a, size_t at, struct bytes more)
{
    return write_parts(a, at, more, true);
}

/* Nothing was promised to a client, so a full disk only postpones the mark. */
bool aof_write_mark_alone(struct aof *a, usec_t now, bool may_wait)
{
    if (a->pending.n || a->error || (may_wait && now < a->mark_retry_at))
        return false;
    struct aof_marks before = a->marks;
    uint64_t size = io_tail_size(a->tail);
    enum aof_marked marked = aof_marks_put(a, now, may_wait);
    if (marked == AOF_MARKED_NOTHING)
        return false;
    if (write_parts(a, a->pending.n, BYTES(""), marked == AOF_MARKED) == 0)
        return marked == AOF_MARKED;
    if (io_tail_size(a->tail) == size) {
        buf_clear(&a->pending);
        a->marks = before;
        a->last_write_failed = false;
        a->mark_retry_at = now + RETRY_EVERY_US;
    }
    return false;
}

static int write_marked(struct aof *a, usec_t now, bool may_wait)
{
    (void)aof_marks_put(a, now, may_wait);
    return write_parts(a, a->pending.n, BYTES(""), true);
}

int aof_write_pending(struct aof *a)
{
    (void)aof_write_mark_alone(a, 0, false);
    return a->pending.n ? write_marked(a, 0, false) : 0;
}

/* A write could block during an fsync, whose end wakes the event loop again. */
static void mark_if_idle(struct aof *a, usec_t now)
{
    bool busy;
    int error;
    (void)io_tail_synced(a->tail, &busy, &error);
    if (!busy)
        (void)aof_write_mark_alone(a, now, true);
}

/* Growing the buffer again for each write would cost more than the write, so it stays while large writes continue. */
static void trim_pending(struct aof *a, usec_t now)
{
    enum { ALWAYS_KEPT = 1 << 20, MOST_KEPT = 16 << 20, KEEP_US = 100000 };
    size_t cap = a->pending.cap;
    if (a->pending.n || cap <= BUDGET_MIN)
        return;
    bool is_unused = cap > ALWAYS_KEPT && now - a->filled_at > KEEP_US;
    if (is_unused || cap > MOST_KEPT || cap / 3 > budget(a))
        buf_done(&a->pending);
}

static void write_and_sync(struct aof *a)
{
    enum { LARGE_WRITE = 16 * 1024 }; /* Merging two such writes saves more than collecting all input costs. */
    usec_t now = io_now_monotonic(node_io(a->node));
    if (a->pending.n >= LARGE_WRITE)
        io_prefer_large_batches(node_io(a->node));
    bool is_new_file = io_tail_size(a->tail) == 0;
    bool prefers_copy = false;
    if (!a->pending.n) {
        mark_if_idle(a, now);
    } else if (!(a->pending_at_error && now < a->retry_at) && !postpone(a, now)) {
        int r = cannot_fit(a) ? a->error : write_marked(a, now, true);
        if (r < 0 && a->config->appendfsync == AOF_FSYNC_ALWAYS)
            aof_give_up(a, r, "writing");
        if (r < 0)
            aof_note_error(a, r, "writing");
        if (r < 0 && !a->pending_at_error)
            begin_keeping(a);
        prefers_copy = r < 0 && only_a_copy_fits(a);
        a->retry_at = now + RETRY_EVERY_US;
    }
    a->writes_promptly = false;
    if (a->pending_at_error && (prefers_copy || !is_worth_keeping(a)))
        return aof_drop_pending(a);
    if (a->pending_at_error)
        enlarge_early(a);
    trim_pending(a, now);
    if (is_new_file && a->marks.first_end) /* See secure_first_mark in aof_rewrite.c. */
        a->is_sync_requested = true;
    if (a->is_sync_requested)
        aof_start_sync(a);
    a->is_sync_requested = false;
    if (!a->error)
        sync_by_policy(a, now);
    tell_idle(a);
    aof_record_update(a, now, true);
}

void aof_end_of_turn(struct aof *a)
{
    bool wrote_records = a->writes_promptly;
    if (__builtin_expect(a->tail != NULL, 0))
        write_and_sync(a);
    if (__builtin_expect(a->checkpoint.shared != NULL, 0))
        aof_checkpoint_turn(a, io_now_monotonic(node_io(a->node)), wrote_records);
}

enum aof_safety aof_safety(const struct aof *a, int64_t *ret_sequence)
{
    *ret_sequence = 0;
    if (a->state != AOF_ON || a->pending.n || a->error || a->recovery.needed || a->files.unsure)
        return AOF_INCOMPLETE;
    *ret_sequence = aof_files_last(&a->files)->seq;
    bool synced = a->config->appendfsync == AOF_FSYNC_ALWAYS && a->always_synced >= io_tail_owed(a->tail);
    return synced ? AOF_SYNCED : AOF_WRITTEN;
}

int aof_sync(struct aof *a)
{
    if (a->recovery.dropped_changes)
        return a->error;
    if (!a->tail)
        return 0;
    int r = aof_write_pending(a);
    if (r < 0)
        return r;
    r = io_tail_sync(a->tail);
    if (r < 0)
        aof_spoil(a, r);
    if (r == 0) {
        aof_checkpoint_withdraw(a);
        aof_record_update(a, 0, false);
        note_sync(a, clock_monotonic_us());
        tell_synced(a, io_tail_size(a->tail));
    }
    return r;
}
