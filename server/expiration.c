/* Schedules active expiration: it keeps up with writers, and slows down for subscribers of its events. */
#include "server/node_inner.h"

#include "common/memory/alloc.h"
#include "server/base/latency.h"
#include "server/clients/pubsub.h"
#include "server/disk/loading.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/replication/strong.h"
#include "server/io.h"
#include "server/memory/memory.h"
#include "server/request/dispatch.h"

static bool is_nearly_full(struct node *n)
{
    uint64_t limit = ks_config(n->ks)->maxmemory;
    return limit && memory_counted(n) > limit - (limit / 32);
}

/* In strong mode, events wait for the commit. While a member holds that up, and for a moment afterward, even a healthy
 * subscriber reads nothing. */
static bool events_await_commit(struct node *n, usec_t now)
{
    enum { LATE_US = 250 * 1000 };
    struct node_state *s = state_of(n);
    const struct repl *machine = replication_machine(n->replication);
    struct strong_fence fence = repl_strong_fence(machine);
    if (!fence.on || fence.commit != s->commit.offset || fence.commit >= repl_last_change(machine)) {
        s->commit.offset = fence.commit;
        s->commit.advanced_at = now;
    } else if (now - s->commit.advanced_at > LATE_US) {
        s->commit.late_until = now + LATE_US;
    }
    return now < s->commit.late_until;
}

/* Keys can expire much faster than a subscriber reads their events. Clients cannot see expired keys, so waiting for
 * that subscriber costs only memory. In strong mode, it would also delay the reads of these keys on replicas. */
static bool subscribers_slow_expiration(struct node *n, usec_t now)
{
    enum { PATIENCE_US = 60 * 1000 * 1000 };
    struct node_state *s = state_of(n);
    bool keeps_pace = s->slowed_expiration.since && events_await_commit(n, now);
    if (!(pubsub_slows_expiration(n->pubsub, now) || keeps_pace) || is_nearly_full(n))
        return false;
    s->slowed_expiration.is_refused |= !strong_driver_may_defer_expiration(n->strong);
    if (s->slowed_expiration.is_refused)
        return false;
    if (!s->slowed_expiration.since)
        s->slowed_expiration.since = now;
    return now - s->slowed_expiration.since < PATIENCE_US; /* Otherwise expired keys could pile up forever. */
}

/* Replicas must not show a key that would have been deleted by now without the slowdown. */
static __attribute__((noinline)) void report_lateness(struct node *n, usec_t now, bool is_expiring)
{
    struct node_state *s = state_of(n);
    bool is_late = is_expiring && s->slowed_expiration.since && now < s->slowed_expiration.late_until;
    if (!is_late)
        s->slowed_expiration.late_until = 0;
    strong_driver_set_expiration_deferred(n->strong, is_late);
}

/* Returns the monotonic time of the wall-clock time `next`, which may be INT64_MAX. */
static usec_t expiration_deadline(struct node *n, usec_t now, msec_t next)
{
    msec_t wall = io_now_wall(n->io) / 1000;
    if (next <= wall)
        return now;
    state_of(n)->slowed_expiration.since = 0;
    state_of(n)->slowed_expiration.is_refused = false;
    return next == INT64_MAX ? INT64_MAX : now + (clock_duration_ms(next - wall) * 1000);
}

static msec_t expire_for(struct node *n, usec_t budget_us)
{
    usec_t began = latency_enabled(n->latency) ? clock_monotonic_us() : 0;
    pubsub_set_expiring(n->pubsub, true);
    msec_t next = ks_expire_cycle(n->ks, clock_monotonic_us, budget_us);
    pubsub_set_expiring(n->pubsub, false);
    if (began)
        latency_event(n->latency, "expire-cycle", (clock_monotonic_us() - began) / 1000, io_now_wall(n->io) / 1000);
    return next;
}

/* A share of the time cannot keep up with every writer, because one iteration can run many pipelines or a long script.
 * So while expiration is far behind, the number of keys may not grow. Each new key pays for one batch at most, because
 * the batches may remove only fields of hashes, and a single write would then wait for all of them.
 *
 * Returns true if memory has grown nevertheless, as it does through fields of hashes. That gets only longer slices,
 * because the cause may be a buffer, which no expiration frees. */
static bool keep_up_expiration(struct node *n)
{
    enum { LATE_MS = 1000, STEP_US = 1, GROWTH_MIN = 1024 * 1024 };
    struct node_state *s = state_of(n);
    msec_t late = ks_now(n->ks) - LATE_MS;
    if (ks_expire_due_at(n->ks) >= late)
        return false;
    uint64_t turn = io_stats(n->io)->turns;
    if (s->late_expiration.turn + 1 != turn) {
        s->late_expiration.keys = ks_keys(n->ks);
        s->late_expiration.memory = mem_used();
    }
    s->late_expiration.turn = turn;
    uint64_t level = s->late_expiration.keys;
    for (uint64_t unpaid = ks_keys(n->ks); unpaid > level && ks_keys(n->ks) > level; unpaid--) {
        if (ks_expire_due_at(n->ks) >= late)
            break;
        (void)expire_for(n, STEP_US);
    }
    s->late_expiration.keys = ks_keys(n->ks) > level ? ks_keys(n->ks) : level;
    return mem_used() > s->late_expiration.memory + GROWTH_MIN;
}

static __attribute__((noinline)) usec_t expire_due_keys(struct node *n, usec_t now)
{
    enum { REVIEW_US = 2000, BATCH_INTERVAL_US = 100 * 1000 };
    struct node_state *s = state_of(n);
    if (subscribers_slow_expiration(n, now)) {
        s->slowed_expiration.late_until = now + BATCH_INTERVAL_US + (now - s->slowed_expiration.since);
        if (now < s->slowed_expiration.batch_at)
            return now + REVIEW_US;
        s->slowed_expiration.batch_at = now + BATCH_INTERVAL_US;
        /* One batch keeps a few expirations from waiting for a subscriber that lags for long. */
        return expiration_deadline(n, now, expire_for(n, 1));
    }
    enum work_kind kind = keep_up_expiration(n) ? WORK_URGENT : WORK_UPKEEP;
    usec_t slice_us = background_begin(n, &s->expiration, kind, ks_config(n->ks)->active_expire_effort);
    if (!slice_us)
        return now;
    usec_t due = expiration_deadline(n, now, expire_for(n, slice_us));
    (void)background_end(n, &s->expiration, due == now);
    return due;
}

/* Removes what is due; returns the monotonic time of the next. */
usec_t turn_expire(struct node *n, usec_t now)
{
    bool is_expiring = dispatch_paused(n->dispatch) == PAUSE_NONE && loading_state(n->loading) == LOADING_NONE;
    usec_t due = INT64_MAX;
    if (is_expiring) {
        msec_t next = ks_expire_due_at(n->ks);
        due = next > io_now_wall(n->io) / 1000 ? expiration_deadline(n, now, next) : expire_due_keys(n, now);
    }
    if (state_of(n)->slowed_expiration.late_until)
        report_lateness(n, now, is_expiring);
    return due;
}
