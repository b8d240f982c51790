/* Schedules active expiration: it keeps up with writers, and slows down for subscribers of its events. */
#include "server/node_inner.h"

#include "cluster/cluster.h"
#include "common/memory/alloc.h"
#include "server/base/call.h"
#include "server/base/latency.h"
#include "server/clients/pubsub.h"
#include "server/disk/loading.h"
#include "server/drivers/observer.h"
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

/* These commands delete every expired key that they meet. Unlike the others, they do not name those keys. */
static bool is_scanning(struct node *n)
{
    const struct call *c = dispatch_current(n->dispatch);
    return c && (command_is(c->cmd, "keys") || command_is(c->cmd, "scan") || command_is(c->cmd, "randomkey"));
}

/* No subscriber reads during a request, so one look at the laggards is enough for the rest of the iteration. */
static bool must_defer_event(struct node *n)
{
    bool lags = state_of(n)->deferring_turn == io_stats(n->io)->turns ||
                pubsub_slows_expiration(n->pubsub, io_now_monotonic(n->io));
    return lags && !is_nearly_full(n);
}

void expiration_publish_event(struct node *n, enum pubsub_audience to, int db, enum notify_class class,
                              const char *event, struct bytes key)
{
    struct node_state *s = state_of(n);
    unsigned flags = ks_config(n->ks)->notify_flags;
    if (deferred_events_any(&s->deferred_events)) /* The events of one key keep their order. */
        deferred_events_publish_key(&s->deferred_events, n, key);
    if (class != NOTIFY_EXPIRED || !is_scanning(n)) {
        pubsub_keyspace_event(n->pubsub, to, flags, db, event, key);
    } else if (must_defer_event(n)) {
        deferred_events_add(&s->deferred_events, to, db, key);
        s->deferring_turn = io_stats(n->io)->turns;
        s->commit.awaited = -1;
        io_wake(n->io);
    } else {
        pubsub_set_expiring(n->pubsub, true);
        pubsub_keyspace_event(n->pubsub, to, flags, db, event, key);
        pubsub_set_expiring(n->pubsub, false);
    }
}

/* An event that followed the write of a new key would seem to be about that key, even if the write has no event of its
 * own. A scan touches only the keys that it deletes. */
void expiration_key_touched(struct node *n, struct bytes key)
{
    if (!key.p || is_scanning(n))
        return;
    deferred_events_publish_key(&state_of(n)->deferred_events, n, key);
    dispatch_retarget(n->dispatch);
}

/* In strong mode, events wait for the commit. While a member holds that up or applies the deletions of a scan, and for
 * a moment afterward, even a healthy subscriber reads nothing. */
static bool events_await_commit(struct node *n, usec_t now)
{
    enum { LATE_US = 250 * 1000, AFTER_SCAN_US = 1000 * 1000 };
    struct node_state *s = state_of(n);
    const struct repl *machine = replication_machine(n->replication);
    struct strong_fence fence = repl_strong_fence(machine);
    if (!fence.on)
        s->commit.awaited = 0;
    if (s->commit.awaited) {
        s->commit.late_until = now + AFTER_SCAN_US;
        if (s->commit.awaited < 0 && s->deferring_turn != io_stats(n->io)->turns) /* The machine has heard of it. */
            s->commit.awaited = repl_last_change(machine);
        if (s->commit.awaited > 0 && fence.commit >= s->commit.awaited)
            s->commit.awaited = 0;
    }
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
    bool is_slowed = s->slowed_expiration.since || deferred_events_any(&s->deferred_events);
    bool keeps_pace = is_slowed && events_await_commit(n, now);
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
    state_of(n)->commit.awaited = 0;
    return next == INT64_MAX ? INT64_MAX : now + (clock_duration_ms(next - wall) * 1000);
}

/* Returns the wall-clock time at which there is an event to publish or a key to delete. */
static msec_t next_work_at(struct node *n)
{
    return deferred_events_any(&state_of(n)->deferred_events) ? 0 : ks_expire_due_at(n->ks);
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

/* Deferred events go first, because they are older. The slice that follows a slow scan can be very long. */
static msec_t work_for(struct node *n, usec_t budget_us)
{
    enum { BATCH = 128 };
    struct deferred_events *events = &state_of(n)->deferred_events;
    if (!deferred_events_any(events))
        return expire_for(n, budget_us);
    usec_t end = clock_monotonic_us() + budget_us;
    pubsub_set_expiring(n->pubsub, true);
    do
        deferred_events_publish(events, n, BATCH);
    while (deferred_events_any(events) && clock_monotonic_us() < end && !pubsub_laggards(n->pubsub, LAG_EXPIRATION));
    pubsub_set_expiring(n->pubsub, false);
    return next_work_at(n);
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
        if (now < s->slowed_expiration.batch_at || s->commit.awaited) /* A batch would only pile up behind the scan. */
            return now + REVIEW_US;
        s->slowed_expiration.batch_at = now + BATCH_INTERVAL_US;
        /* One batch keeps a few expirations from waiting for a subscriber that lags for long. */
        return expiration_deadline(n, now, work_for(n, 1));
    }
    enum work_kind kind = keep_up_expiration(n) ? WORK_URGENT : WORK_UPKEEP;
    usec_t slice_us = background_begin(n, &s->expiration, kind, ks_config(n->ks)->active_expire_effort);
    if (!slice_us)
        return now;
    usec_t due = expiration_deadline(n, now, work_for(n, slice_us));
    (void)background_end(n, &s->expiration, due == now);
    return due;
}

static bool is_leaving(struct node *n)
{
    const struct cluster *cluster = node_published(n)->cluster;
    return (cluster && cluster_hands_over(cluster)) || drivers_activity(n).shutdown_pauses;
}

/* Removes what is due; returns the monotonic time of the next. */
usec_t turn_expire(struct node *n, usec_t now)
{
    bool is_expiring = dispatch_paused(n->dispatch) == PAUSE_NONE && loading_state(n->loading) == LOADING_NONE;
    usec_t due = INT64_MAX;
    if (!is_expiring && is_leaving(n)) /* A successor would never publish these events. */
        deferred_events_publish(&state_of(n)->deferred_events, n, SIZE_MAX);
    if (is_expiring) {
        msec_t next = next_work_at(n);
        due = next > io_now_wall(n->io) / 1000 ? expiration_deadline(n, now, next) : expire_due_keys(n, now);
    }
    if (state_of(n)->slowed_expiration.late_until)
        report_lateness(n, now, is_expiring);
    return due;
}
