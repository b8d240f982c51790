/* A node's part in the checkpoints of `ouro-slots serve` (see common/supervision.h). */
#include "server/disk/aof_inner.h"

#include <errno.h>
#include <stdio.h>

#include "common/log.h"
#include "replication/repl.h"
#include "server/base/parts.h"
#include "server/loop/supervisor.h"
#include "server/request/published.h"

enum {
    KERNEL_INTERVAL_S = 30, /* With appendfsync no, Linux writes the data after about this time. */
    OVERDUE_S = 10,         /* Truncating the files to a checkpoint that is this late would lose too much. */
    POLL_US = 1000,
};

bool aof_uses_checkpoints(const struct aof *a)
{
    return a->checkpoint.shared && a->checkpoint.shared->end.shared;
}

static void describe(const struct aof *a, struct file_end *end)
{
    const struct persist_config *c = a->config;
    bool shares = a->state == AOF_ON && !a->recovery.needed && c->appendfsync != AOF_FSYNC_ALWAYS &&
                  !supervisor_is_gone() &&
                  strlen(c->appenddirname) + strlen(c->appendfilename) + 1 < sizeof(end->prefix);
    end->shared = shares;
    end->interval_s = c->appendfsync == AOF_FSYNC_EVERY_SECOND ? 1 : KERNEL_INTERVAL_S;
    end->sequence = shares ? aof_files_last(&a->files)->seq : 0;
    end->size = shares ? (int64_t)io_tail_size(a->tail) : 0;
    end->offset = shares ? repl_offset(node_published(a->node)->repl) : 0;
}

static void withdraw(void)
{
    int r = supervisor_withdraw_checkpoint();
    if (r < 0)
        log_warning("Can't delete the checkpoint of ouro-slots serve: %s", strerror(-r));
}

/* While changes are pending, the file may end inside a transaction, so the previous end remains. */
static void publish(struct aof *a, bool even_if_unchanged)
{
    struct supervised_node *s = a->checkpoint.shared;
    struct file_end now;
    describe(a, &now);
    bool other_kind = now.shared != s->end.shared;
    bool same = now.sequence == s->end.sequence && now.size == s->end.size && now.offset == s->end.offset &&
                now.interval_s == s->end.interval_s && atomic_load(&s->version) != a->checkpoint.stale_version;
    if (!other_kind && !even_if_unchanged && (same || a->pending.n))
        return;
    if (other_kind)
        aof_checkpoint_forget(a);
    uint64_t version = atomic_load(&s->version) | 1; /* A killed process may have left it odd. */
    atomic_store(&s->version, version);
    atomic_thread_fence(memory_order_release);
    memcpy(&s->end, &now, offsetof(struct file_end, prefix));
    if (other_kind || even_if_unchanged)
        (void)snprintf(s->end.prefix, sizeof(s->end.prefix), "%s/%s", a->config->appenddirname,
                       a->config->appendfilename);
    atomic_store(&s->version, version + 1);
    if (other_kind) {
        withdraw();
        aof_checkpoint_request(a);
    }
}

void aof_checkpoint_start(struct aof *a)
{
    a->checkpoint.shared = supervisor_runs_gateway() ? NULL : supervisor_state();
    if (!a->checkpoint.shared)
        return;
    aof_checkpoint_forget(a);
    publish(a, true);
    aof_write_promptly(a); /* The previous process may have been killed before it synced a record. */
}

void aof_checkpoint_forget(struct aof *a)
{
    if (a->checkpoint.shared)
        a->checkpoint.stale_version = atomic_load(&a->checkpoint.shared->version);
}

void aof_checkpoint_request(struct aof *a)
{
    a->checkpoint.requested = true;
}

void aof_checkpoint_withdraw(struct aof *a)
{
    if (!aof_uses_checkpoints(a))
        return;
    publish(a, true);
    withdraw();
    aof_checkpoint_request(a);
}

bool aof_checkpoint_releases_files_before(struct aof *a, int64_t sequence)
{
    if (!aof_uses_checkpoints(a) || atomic_load(&a->checkpoint.shared->durable_sequence) >= sequence)
        return true;
    if (a->checkpoint.overdue) /* The supervisor may have resumed since, and read an earlier sequence. */
        withdraw();
    return a->checkpoint.overdue;
}

/* The supervisor may be stopped, or may wait for another node's disk. */
static void watch_supervisor(struct aof *a, uint64_t durable, usec_t now)
{
    const struct supervised_node *s = a->checkpoint.shared;
    if (durable != a->checkpoint.seen_version || durable == atomic_load(&s->version)) {
        a->checkpoint.seen_version = durable;
        a->checkpoint.seen_at = now;
        a->checkpoint.overdue = false;
    } else if (!a->checkpoint.seen_at) {
        a->checkpoint.seen_at = now;
    } else if (!a->checkpoint.overdue && now - a->checkpoint.seen_at > (s->end.interval_s + OVERDUE_S) * 1000000L) {
        log_warning("ouro-slots serve has not synced the append-only files for %d seconds. Until it does, each "
                    "transaction across shards waits for the disk.",
                    s->end.interval_s + OVERDUE_S);
        a->checkpoint.overdue = true;
        withdraw();
    }
}

void aof_checkpoint_turn(struct aof *a, usec_t now, bool wrote_records)
{
    struct supervised_node *s = a->checkpoint.shared;
    if (aof_uses_checkpoints(a) && a->state == AOF_ON && atomic_load(&s->damaged_sequence) == s->end.sequence)
        aof_spoil(a, -EIO);
    publish(a, false);
    if (a->checkpoint.requested && !a->pending.n) {
        a->checkpoint.requested = false;
        uint64_t version = atomic_load(&s->version), before = atomic_exchange(&s->wanted, version);
        uint64_t durable = atomic_load(&s->durable_version);
        if (before <= durable && version > durable) /* One notice is enough until the supervisor has acted on it. */
            supervisor_wake();
    }
    /* This follows publish(), so either this node sees a withdrawal, or the withdrawal syncs this file. */
    bool is_exposed =
        aof_uses_checkpoints(a) ? !supervisor_has_checkpoint() : supervisor_is_gone() && a->state == AOF_ON;
    int error = wrote_records && is_exposed ? io_tail_sync(a->tail) : 0;
    if (error < 0)
        aof_spoil(a, error);
    if (aof_uses_checkpoints(a)) {
        uint64_t durable = atomic_load(&s->durable_version);
        watch_supervisor(a, durable, now);
        if (durable > a->checkpoint.stale_version)
            aof_tell_offset(a, atomic_load(&s->durable_offset));
    }
    aof_finish_rewrite(a);
}

usec_t aof_deadline(const struct aof *a)
{
    if (!aof_uses_checkpoints(a) || a->checkpoint.overdue ||
        atomic_load(&a->checkpoint.shared->wanted) <= a->checkpoint.seen_version)
        return INT64_MAX;
    return io_now_monotonic(node_io(a->node)) + POLL_US;
}
