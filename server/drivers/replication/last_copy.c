/* Keeps this node's files when a full sync discards writes that its master never had (disk/discarded.h).
 *
 * An append-only file always has those writes. A snapshot may have to be saved first, which happens while the guard
 * refuses the master or while the master's data arrives. The load waits at most WAIT_MS for that, because the master
 * may need this replica in order to accept writes. */
#include <errno.h>

#include "common/hash.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "replication/discards.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/disk/aof.h"
#include "server/disk/discarded.h"
#include "server/disk/saving.h"
#include "server/drivers/replication/replication_inner.h"
#include "server/request/dispatch.h"

enum { WAIT_MS = 10000, SILENT_MS = 5000 };

static bool log_has_all(const struct replication *r)
{
    int64_t sequence;
    return aof_safety(node_aof(r->node), &sequence) != AOF_INCOMPLETE;
}

/* A full sync does not count as a change, and a diskless one leaves the old snapshot in place. */
static bool snapshot_has_all(const struct replication *r)
{
    struct saving_figures saves;
    saving_figures(node_saving(r->node), &saves);
    return saves.dirty == 0 && saves.last_save_ms > r->last_copy.synced_at;
}

static bool needs_snapshot(const struct replication *r)
{
    return saving_has_points(node_saving(r->node)) && !log_has_all(r) && !snapshot_has_all(r);
}

static void on_saved(void *ctx, const struct snapshot_result *result)
{
    struct last_copy *c = &((struct replication *)ctx)->last_copy;
    c->has_saved = c->has_tried && result->error == 0;
    c->saving = c->has_tried && result->retries ? LAST_COPY_DUE : LAST_COPY_IDLE;
}

static void start_saving(struct replication *r)
{
    struct last_copy *c = &r->last_copy;
    if (c->saving != LAST_COPY_DUE || dispatch_is_busy(node_dispatch(r->node)))
        return;
    if (!needs_snapshot(r) || !discarded_may_save()) {
        c->saving = LAST_COPY_IDLE;
        return;
    }
    int error = saving_background(node_saving(r->node), SNAPSHOT_SAVE, 0, on_saved, r);
    if (error != -EBUSY)
        c->saving = error == 0 ? LAST_COPY_RUNNING : LAST_COPY_IDLE;
}

/* There is one attempt for each loss, so that a save that fails does not keep a replica from syncing. */
static void want_snapshot(struct replication *r)
{
    struct last_copy *c = &r->last_copy;
    if (c->has_tried || c->saving != LAST_COPY_IDLE)
        return;
    c->has_tried = true;
    c->saving = LAST_COPY_DUE;
    start_saving(r);
}

/* A replica that leaves a working master has only a copy. If it leaves a failed one, it may have the last copy. */
static void note_link_down(struct replication *r, const struct repl_view *v)
{
    struct last_copy *c = &r->last_copy;
    uint64_t master = hash_bytes(bytes_of_str(v->master_host)) + (uint64_t)v->master_port;
    if (master != r->followed.address && (c->is_link_down || r->followed.is_silent))
        c->is_copy &= !r->config->replica_empty_master_guard;
    r->followed = (struct followed_master){ .address = master };
    c->is_link_down = true;
}

/* A host that dies closes no connection, so its link stays up until repl-timeout. */
static void note_silence(struct replication *r)
{
    if (!r->replica || !repl_link_up(r->machine))
        return;
    struct repl_view v;
    repl_view(r->machine, replication_now(r), &v);
    r->followed.is_silent = !v.caught_up && v.last_io_ms >= SILENT_MS;
}

void last_copy_check(struct replication *r)
{
    struct last_copy *c = &r->last_copy;
    if (!r->replica || repl_link_up(r->machine)) {
        *c = (struct last_copy){ .is_copy = r->replica,
                                 .saving = c->saving == LAST_COPY_RUNNING ? LAST_COPY_RUNNING : LAST_COPY_IDLE,
                                 .synced_at = c->synced_at };
        return;
    }
    struct repl_view v;
    repl_view(r->machine, replication_now(r), &v);
    note_link_down(r, &v);
    if (v.guard_text && v.guard_left_ms >= 0) {
        c->is_copy = false;
        want_snapshot(r);
    }
}

void last_copy_sync_begins(struct replication *r)
{
    struct last_copy *c = &r->last_copy;
    const struct persist_config *persist = &node_options(r->node)->persist;
    struct repl_discards discards = repl_discards(r->machine);
    c->discards_all = discards.kind == REPL_DISCARDS_ALL;
    c->is_wanted = discards.kind == REPL_DISCARDS_BRANCH || (c->discards_all && !c->is_copy);
    c->is_wanted &= persist->appendonly || saving_has_points(node_saving(r->node));
    c->lost_bytes = c->discards_all ? mem_used() : (uint64_t)discards.bytes;
    if (c->is_wanted)
        want_snapshot(r);
}

bool last_copy_delays_load(struct replication *r)
{
    struct last_copy *c = &r->last_copy;
    if (!c->is_wanted || c->saving == LAST_COPY_IDLE)
        return false;
    if (!c->wait_until) {
        log_notice("MASTER <-> REPLICA sync: Waiting for a snapshot of the writes that the master never had");
        c->wait_until = replication_now(r) + WAIT_MS;
    }
    return replication_now(r) < c->wait_until;
}

/* An older snapshot is better than nothing if all of the data is lost, but it may have no write of a branch. */
void last_copy_data_goes(struct replication *r)
{
    struct last_copy *c = &r->last_copy;
    bool has_log = log_has_all(r);
    bool is_complete = has_log || c->has_saved || snapshot_has_all(r);
    if (c->is_wanted && !is_complete)
        log_warning("The full sync discards writes that the master never had, and the last ones could not be saved, "
                    "because the disk is too full or too slow");
    if (c->is_wanted && (is_complete || c->discards_all))
        discarded_keep(r->node, has_log, c->lost_bytes);
    c->is_wanted = false;
    if (c->saving == LAST_COPY_DUE)
        c->saving = LAST_COPY_IDLE;
}

void last_copy_loaded(struct replication *r)
{
    struct last_copy *c = &r->last_copy;
    *c = (struct last_copy){ .is_copy = true, .synced_at = clock_wall_us() / 1000, .saving = c->saving };
}

void replication_cron(struct replication *r)
{
    note_silence(r);
    start_saving(r);
    replication_after_script(r);
    discarded_cron(r->node);
}
