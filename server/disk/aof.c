/* See aof.h. */
#include "server/disk/aof_inner.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/durable.h"
#include "common/log.h"
#include "common/stat_rows.h"
#include "server/disk/upcalls.h"
#include "server/base/events.h"
#include "server/disk/loading.h"
#include "server/base/parts.h"
#include "server/request/propagate.h"
#include "server/disk/saving.h"

/* ---- the file that grows ---- */

static void put_timestamp(struct aof *a)
{
    int64_t second = io_now_wall(node_io(a->node)) / 1000000;
    if (a->config->aof_timestamp_enabled && second != a->told_second) {
        (void)buf_printf(&a->pending, "#TS:%" PRId64 "\r\n", second);
        a->told_second = second;
    }
}

static int64_t on_effects(void *ctx, struct bytes resp)
{
    struct aof *a = ctx;
    put_timestamp(a);
    if (aof_should_write_at_once(a, resp.n, resp.n))
        (void)aof_write_with(a, a->pending.n, resp);
    else
        (void)buf_append(&a->pending, resp);
    return replication_pass(node_replication(a->node), resp.n);
}

static int64_t on_command(void *ctx, int argc, const struct bytes *argv)
{
    struct aof *a = ctx;
    int longest = 0;
    size_t size = 0;
    for (int i = 0; i < argc; i++) {
        longest = argv[i].n > argv[longest].n ? i : longest;
        size += argv[i].n;
    }
    put_timestamp(a);
    if (aof_should_write_at_once(a, size, argv[longest].n))
        (void)aof_write_with(a, propagate_encode_without(&a->pending, argc, argv, longest), argv[longest]);
    else
        propagate_encode(&a->pending, argc, argv);
    return replication_pass(node_replication(a->node), propagate_least_size(argc, size));
}

static void listen_to_effects(struct aof *a, bool on)
{
    struct propagate *p = node_propagate(a->node);
    if (on && a->sink < 0)
        a->sink = propagate_attach(p, &(struct propagate_sink){ a, on_effects, true, .command = on_command });
    else if (!on && a->sink >= 0)
        propagate_detach(p, a->sink);
    if (!on)
        a->sink = -1;
    propagate_forget_db(p);
}

/* The last file may lack its end after a power loss, one before it may not: it is complete on the disk before the
 * manifest names its successor. Pending changes cannot move to the next file, because the new base includes them and
 * their SELECT may be in this one. */
static int finish_page(struct aof *a)
{
    bool always = a->config->appendfsync == AOF_FSYNC_ALWAYS;
    int unwritten = aof_write_pending(a);
    int r = io_tail_sync(a->tail);
    if (always && (unwritten < 0 || r < 0))
        aof_give_up(a, r < 0 ? r : unwritten, "finishing");
    if (r < 0)
        aof_spoil(a, r);
    if (unwritten < 0)
        log_warning("Can't rewrite the append-only file until its pending changes are written: %s",
                    strerror(-unwritten));
    return r < 0 ? r : unwritten;
}

static void end_tail(struct aof *a)
{
    a->syncs = aof_syncs(a);
    io_tail_close(a->tail);
    a->tail = NULL;
}

/* Changes go to another file from now on; what came before is in the old one. */
int aof_turn_page(struct aof *a, int64_t seq, const char *when)
{
    struct io_tail *next;
    bool early = a->state == AOF_BEGINS;
    int r = early ? aof_files_open_early(&a->files, &next) : aof_files_open_incr(&a->files, seq, &next);
    const char *name = early ? aof_files_early_name(&a->files) : aof_files_incr_name(&a->files, seq);
    if (r < 0) {
        log_warning("Can't open the append-only file %s: %s", name, strerror(-r));
        return r;
    }
    log_notice("Creating AOF incr file %s on %s", name, when);
    r = a->tail ? finish_page(a) : 0;
    if (r == 0 && !early)
        r = aof_files_add_incr(&a->files, seq); /* before anything is in it that counts */
    if (r < 0) {
        io_tail_close(next);
        return r;
    }
    end_tail(a);
    a->tail = next;
    aof_marks_new_file(a, early ? aof_files_early_name(&a->files) : aof_files_incr_name(&a->files, seq));
    aof_checkpoint_request(a);
    a->told_second = 0;
    a->sync.size = a->always_synced = 0;
    listen_to_effects(a, true);
    return 0;
}

void aof_close_tail(struct aof *a)
{
    end_tail(a);
    if (a->state == AOF_ON)
        aof_choice_log_ended(a);
    buf_done(&a->pending);
    a->last_write_failed = false;
    a->pending_at_error = 0;
    listen_to_effects(a, false);
    if (a->state == AOF_BEGINS && a->rewrite.early)
        aof_files_drop_early(&a->files);
}

/* ---- on and off ---- */

/* A base that replaces all files there are, without a child: nobody is served meanwhile. */
static int save_base_now(struct aof *a, const char *when)
{
    struct snapshot_request req;
    struct snapshot_result result;
    int64_t seq = a->rewrite.seq = aof_files_next(&a->files, AOF_BASE);
    bool as_commands = a->rewrite.as_commands = !a->config->aof_use_rdb_preamble;
    aof_fill_base_request(a, &req);
    log_notice("Creating AOF base file %s on %s", aof_files_base_name(&a->files, seq, as_commands), when);
    int r = snapshot_save_now(node_keyspace(a->node), &req, &result);
    if (r == 0)
        r = aof_files_check_base(&a->files, seq, as_commands, result.bytes);
    return r < 0 ? r : aof_choice_take_base(a, seq, as_commands, aof_files_next(&a->files, AOF_INCR), false);
}

static int open_last(struct aof *a)
{
    const struct aof_file *last = aof_files_last(&a->files);
    if (!last)
        return aof_turn_page(a, aof_files_next(&a->files, AOF_INCR), "server start");
    log_notice("Opening AOF incr file %s on server start", last->name);
    int r = aof_files_reopen(&a->files, last, &a->tail);
    if (r == 0)
        listen_to_effects(a, true);
    return r;
}

static int save_first_base(struct aof *a)
{
    int r = save_base_now(a, "server start");
    return saving_lacks_space(r) && aof_choice_make_room(a) ? save_base_now(a, "server start") : r;
}

static int open_files(struct aof *a)
{
    if (!a->config->appendonly || a->state == AOF_BEGINS) /* switched on while other data were loaded: a base follows */
        return 0;
    int r = aof_files_prepare(&a->files);
    bool needs_base = aof_files_empty(&a->files) || a->choice.is_skipped;
    if (r == 0 && needs_base)
        r = save_first_base(a);
    /* The snapshot's data can still be read. Turning the file off may have been the remedy for the full disk. */
    if (needs_base && saving_lacks_space(r) && file_fingerprint(saving_path(node_saving(a->node)))) {
        aof_note_error(a, r, "creating");
        aof_spoil(a, r);
        aof_resume(a);
        return 0;
    }
    if (r == 0)
        r = open_last(a);
    if (r < 0) {
        log_warning("Can't open or create the append-only file: %s", strerror(-r));
        return r;
    }
    a->state = AOF_ON;
    aof_record_retire(a);
    aof_files_drop_unfinished(&a->files);
    aof_files_clean(&a->files);
    a->size_after_rewrite = aof_files_size(&a->files) + io_tail_size(a->tail);
    return 0;
}

int aof_start(struct aof *a)
{
    aof_choice_started(a);
    int r = open_files(a);
    if (r == 0)
        aof_checkpoint_start(a);
    return r;
}

void aof_cancel_rewrite(struct aof *a)
{
    struct snapshots *images = node_snapshots(a->node);
    if (a->rewrite.complete) {
        a->rewrite.result.killed = true;
        aof_finish_rewrite(a);
        return;
    }
    log_notice("Killing running AOF rewrite child: %d", snapshot_pid(images));
    snapshot_cancel_and_wait(images);
}

static void stop(struct aof *a)
{
    if (a->state == AOF_OFF)
        return;
    if (a->rewrite.running)
        aof_cancel_rewrite(a);
    if (a->rewrite.scheduled)
        log_notice("AOF was disabled but there is a scheduled AOF background, cancel it.");
    a->rewrite.scheduled = false;
    (void)aof_sync(a);
    if (a->tail)
        aof_close_tail(a);
    a->state = AOF_OFF;
    a->recovery.needed = a->recovery.dropped_changes = false;
    whole_copy_forget(&a->copy);
    aof_tell_offset(a, 0);
    aof_note_error(a, 0, "");
}

/* After a failure, the first rewrite stays scheduled. */
static int begin(struct aof *a)
{
    a->state = AOF_BEGINS;
    if (a->rewrite.running) { /* it lacks what has changed since it began */
        log_notice("AOF was enabled but there is already an AOF rewriting in background. Stopping background AOF and "
                   "starting a rewrite now.");
        aof_cancel_rewrite(a);
    }
    int r = aof_rewrite(a);
    if (r == -EBUSY) {
        log_notice("AOF was enabled but there is already another background operation. An AOF background was scheduled "
                   "to start when possible.");
        return 0;
    }
    return r;
}

int aof_switch(struct aof *a, bool on)
{
    if (on == (a->state != AOF_OFF))
        return 0;
    if (!on) {
        stop(a);
        aof_choice_switched_off(a);
        return 0;
    }
    a->choice.was_switched_on = true;
    int r = begin(a);
    if (r < 0) {
        a->rewrite.scheduled = false;
        stop(a);
    }
    return r;
}

void aof_resume(struct aof *a)
{
    ASSERT(a->state == AOF_OFF);
    (void)begin(a);
}

bool aof_is_failing(const struct aof *a)
{
    return a->error || (a->state == AOF_BEGINS && !a->rewrite.last_ok);
}

uint64_t aof_needed_bytes(const struct aof *a)
{
    return a->recovery.needed || a->state == AOF_BEGINS ? whole_copy_bytes(&a->copy) : 0;
}

bool aof_is_on(const struct aof *a)
{
    return a->state != AOF_OFF;
}

/* A file that cannot be synced does not keep the server from ending: its bytes are in the system's memory. */
static int sync_for_the_last_time(struct aof *a)
{
    log_notice("Calling fsync() on the AOF file.");
    int r = aof_sync(a);
    if (r == 0 && !a->recovery.needed)
        aof_record_shutdown(a);
    if (!a->recovery.needed)
        return r;
    aof_leave_spoilt_file(a); /* the new manifest does not list it, and the event loop may still run */
    r = save_base_now(a, "server shutdown");
    if (r < 0 && a->recovery.dropped_changes) {
        log_warning("The append-only file lacks the latest changes, and cannot be rewritten: %s", strerror(-r));
        return r;
    }
    if (r < 0)
        log_warning("Fail to fsync the AOF file: %s. Exit anyway.", strerror(-r));
    return 0;
}

bool aof_begins(const struct aof *a)
{
    return a->state == AOF_BEGINS && !a->recovery.needed;
}

int aof_at_shutdown(struct aof *a, bool force)
{
    if (aof_begins(a)) {
        log_warning(force ? "Writing initial AOF. Exit anyway." : "Writing initial AOF, can't exit.");
        if (!force)
            return -EBUSY;
    }
    if (a->rewrite.running) {
        log_warning("There is a child rewriting the AOF. Killing it!");
        aof_cancel_rewrite(a);
    }
    return a->state == AOF_OFF ? 0 : sync_for_the_last_time(a);
}

/* ---- life ---- */

static void on_turn(void *aof)
{
    aof_cron(aof);
}

static void read_boot_id(struct aof *a)
{
    struct buf text;
    if (io_read_file("/proc/sys/kernel/random/boot_id", sizeof(a->boot) - 1, &text) < 0)
        return;
    for (size_t i = 0; i < text.n && text.p[i] > ' '; i++)
        a->boot[i] = text.p[i];
    buf_done(&text);
}

const char *aof_boot_id(const struct aof *a)
{
    return a->boot;
}

struct aof *aof_new(struct node *node)
{
    struct aof *a = mem_zalloc(sizeof(*a));
    a->node = node;
    a->config = &node_options(node)->persist;
    a->sink = -1;
    a->copy.node = node;
    a->pending = BUF_INIT(BUF_UNLIMITED);
    a->rewrite.ticket = (struct snapshot_ticket){ .ready = on_turn, .ctx = a };
    a->rewrite.last_s = -1;
    a->rewrite.last_ok = true;
    aof_files_init(&a->files, a->config);
    read_boot_id(a);
    return a;
}

void aof_free(struct aof *a)
{
    if (!a)
        return;
    io_tail_close(a->tail);
    snapshot_leave_queue(&a->rewrite.ticket);
    aof_files_done(&a->files);
    io_spot_close(a->record.spot);
    buf_done(&a->pending);
    mem_free(a);
}

struct aof_files *aof_files(struct aof *a)
{
    return &a->files;
}

uint64_t aof_unsynced(const struct aof *a)
{
    bool busy;
    int error;
    return a->tail ? io_tail_size(a->tail) - io_tail_synced(a->tail, &busy, &error) : 0;
}

usec_t aof_unsynced_since(const struct aof *a)
{
    return a->tail ? io_tail_unsynced_since(a->tail) : 0;
}

usec_t aof_slowest_sync(struct aof *a)
{
    usec_t took = a->tail ? io_tail_slowest(a->tail) : 0;
    if (took > 1000000)
        events_note(node_events(a->node), EVENT_FSYNC, "AOF fsync took %.1f s", (double)took / 1e6);
    return took;
}

struct io_syncs aof_syncs(const struct aof *a)
{
    struct io_syncs all = a->syncs;
    if (!a->tail)
        return all;
    const struct io_syncs now = io_tail_syncs(a->tail);
    all.n += now.n;
    all.us_sum += now.us_sum;
    for (int i = 0; i < IO_SYNC_STEPS; i++)
        all.longer[i] += now.longer[i];
    return all;
}

void aof_time_fsyncs(struct aof *a)
{
    enum { VALID_US = 60 * 1000 * 1000 };
    struct io_syncs now = aof_syncs(a), before = a->recent_fsync.seen;
    a->recent_fsync.seen = now;
    if (now.n > before.n && now.us_sum >= before.us_sum) {
        a->recent_fsync.ms = (msec_t)((now.us_sum - before.us_sum) / (now.n - before.n) / 1000);
        a->recent_fsync.at = clock_monotonic_us();
    } else if (a->recent_fsync.ms && clock_monotonic_us() - a->recent_fsync.at > VALID_US) {
        a->recent_fsync.ms = 0;
    }
}

msec_t aof_recent_fsync_ms(const struct aof *a)
{
    return a->recent_fsync.ms;
}

size_t aof_memory(const struct aof *a)
{
    return a->pending.cap;
}

void aof_info(const struct aof *a, struct stat_out *out)
{
    const struct snapshot_figures *figures = snapshot_figures(node_snapshots(a->node));
    GAUGE("aof_enabled", NUM, MIN, "redis_*", "1 if AOF is on", a->state != AOF_OFF);
    GAUGE("aof_rewrite_in_progress", NUM, MAX, "redis_*", "1 during an AOF rewrite", a->rewrite.running);
    GAUGE("aof_rewrite_scheduled", NUM, MAX, "redis_*", "1 if an AOF rewrite is scheduled to follow the current save",
          a->rewrite.scheduled);
    GAUGE("aof_last_rewrite_time_sec", SEC, MAX, "redis_aof_last_rewrite_duration_sec",
          "Duration of the last AOF rewrite; -1 if none", a->rewrite.last_s);
    GAUGE("aof_current_rewrite_time_sec", SEC, MAX, "redis_aof_current_rewrite_duration_sec",
          "Duration of the current AOF rewrite; -1 if none",
          a->rewrite.running ? (clock_monotonic_us() - a->rewrite.began) / 1000000 : (usec_t)-1);
    GAUGE("aof_last_bgrewrite_status", TEXT, WORST, "redis_*", "1 if the last operation succeeded, 0 if it failed",
          a->rewrite.last_ok ? "ok" : "err");
    FIELD("aof_rewrites", NUM, MIN, "Rewrites started", a->rewrite.started);
    FIELD("aof_rewrites_consecutive_failures", NUM, MAX, "Rewrites that failed in a row", a->rewrite.failures);
    GAUGE("aof_last_write_status", TEXT, WORST, "redis_*", "1 if the last operation succeeded, 0 if it failed",
          a->error ? "err" : "ok");
    GAUGE("aof_last_cow_size", BYTES, SUM, "redis_*_bytes", "Copy-on-write bytes of the last rewrite",
          figures->cow_aof);
}

/* These fields exist only while the file is open. */
void aof_info_files(const struct aof *a, struct stat_out *out)
{
    bool busy;
    int error;
    if (!a->tail)
        return;
    (void)io_tail_synced(a->tail, &busy, &error);
    GAUGE("aof_current_size", BYTES, SUM, "redis_*_bytes", "Current AOF size",
          aof_files_size(&a->files) + io_tail_size(a->tail) + a->pending.n);
    GAUGE("aof_base_size", BYTES, SUM, "redis_*_bytes", "AOF size at startup or after the last rewrite",
          a->size_after_rewrite);
    GAUGE("aof_pending_rewrite", NUM, MAX, "redis_*", "1 if the rewrite that enables AOF is scheduled",
          a->state == AOF_BEGINS && a->rewrite.scheduled);
    GAUGE("aof_buffer_length", BYTES, SUM, "redis_*", "Bytes waiting to be written to the AOF", a->pending.n);
    GAUGE("aof_pending_bio_fsync", NUM, SUM, "redis_*", "Pending AOF fsync calls", busy);
    GAUGE("aof_delayed_fsync", NUM, SUM, "redis_*", "AOF writes delayed by a slow fsync", a->delayed_syncs);
}
