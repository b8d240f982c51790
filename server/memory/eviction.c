/* See eviction.h. */
#include "server/memory/eviction.h"

#include "common/memory/alloc.h"
#include "server/base/latency.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/clients/client_evict.h"
#include "server/clients/tracking.h"
#include "server/disk/loading.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/migration/migrations.h"
#include "server/io.h"
#include "server/memory/defrag.h"
#include "server/memory/memory.h"
#include "server/request/background.h"
#include "server/request/dispatch.h"
#include "server/request/scripting.h"
#include "server/request/upcalls.h"

struct eviction {
    struct node *node;
    bool running;       /* more keys must be evicted */
    bool has_failed;    /* the last attempt could not make room */
    bool later;         /* scheduled for the end of this event loop iteration */
    uint64_t turn;      /* the iteration in which it last ran */
    int64_t hook_bytes; /* ks_hook_bytes when it began */
    struct background_work work;
    usec_t slice_us;     /* of the background slice that is running; otherwise 0 */
    size_t level;        /* mem_used after the last background slice, or after the slice that left work for them */
    size_t deferred_at;  /* the counted memory at the last attempt, if slot jobs deferred it; otherwise 0 */
};

struct eviction *eviction_new(struct node *node)
{
    struct eviction *e = mem_zalloc(sizeof(*e));
    e->node = node;
    return e;
}

void eviction_free(struct eviction *e)
{
    mem_free(e);
}

void eviction_later(struct eviction *e)
{
    e->later = true;
}

bool eviction_is_due(const struct eviction *e)
{
    return e->running || e->later;
}

/* Returns the queued output that this eviction itself produced. It must not cause more eviction, because clients have
 * not had a chance to read it. */
static size_t own_messages(struct eviction *e)
{
    struct keyspace *ks = node_keyspace(e->node);
    const struct io_stats *io = io_stats(node_io(e->node));
    if (!e->running && io->turns != e->turn)
        e->hook_bytes = ks_hook_bytes(ks);
    e->turn = io->turns;
    int64_t told = ks_hook_bytes(ks) - e->hook_bytes;
    return told <= 0 ? 0 : (size_t)told < io->out_bytes ? (size_t)told : io->out_bytes;
}

static enum evict_result evict_slice(struct eviction *e, size_t apart)
{
    struct keyspace *ks = node_keyspace(e->node);
    struct stats *stats = node_stats(e->node);
    usec_t began = clock_monotonic_us();
    enum evict_result result = ks_evict_within(ks, apart, clock_monotonic_us, e->slice_us ? e->slice_us : INT64_MAX);
    usec_t now = clock_monotonic_us();
    latency_event(node_latency(e->node), "eviction-cycle", (now - began) / 1000, ks_now(ks));
    stats_over_memory(stats, true, began);
    stats_over_memory(stats, result != EVICT_OK, now);
    if (!e->running || e->slice_us || e->level == 0)
        e->level = mem_used();
    e->running = result == EVICT_RUNNING;
    return result;
}

/* Background slices work toward the limit. A command needs a slice only for what commands have added since the last of
 * them. A little growth is left to the next one, because it is often the buffer of the replies, which is freed by
 * then. */
static bool is_left_to_background(const struct eviction *e)
{
    enum { TOLERATED_MAX = 64 * 1024 };
    size_t tolerated = ks_evict_tolerance(node_keyspace(e->node));
    tolerated = tolerated < TOLERATED_MAX ? tolerated : TOLERATED_MAX;
    return e->running && !e->slice_us && mem_used() <= e->level + tolerated;
}

/* While the append-only file is replayed, later commands would recreate an evicted key with a part of its value. */
static bool may_evict(struct node *n)
{
    return !replication_leaves_eviction(node_replication(n)) && dispatch_paused(node_dispatch(n)) == PAUSE_NONE &&
           loading_state(node_loading(n)) == LOADING_NONE;
}

static bool has_grown_while_deferred(struct node *n)
{
    return memory_counted(n) > node_eviction(n)->deferred_at;
}

/* The keys of migrated slots make room before any key is evicted. Writes could outrun the time slices of their
 * deletion, so it has to catch up with the growth since the last command. */
static void keep_up_deletion(struct eviction *e)
{
    if (e->deferred_at && may_evict(e->node))
        slot_jobs_drop_while(e->node, has_grown_while_deferred);
}

/* Keys that no client tracks anymore make room before any key is evicted or any write is rejected. A node that does
 * neither, such as a replica, can be far over the limit, and it frees them in steps as usual. Scripts from EVAL and
 * Lua's garbage go first on every node. Returns true if memory is still over the limit. */
static bool is_over_without_garbage(struct node *n, size_t apart)
{
    while (ks_over_limit(node_keyspace(n), apart)) {
        if (scripting_make_room(node_scripting(n)))
            continue;
        if (!tracking_has_garbage(node_tracking(n)) || !may_evict(n))
            return true;
        tracking_free_garbage(node_tracking(n));
    }
    return false;
}

static enum evict_result evict_keys(struct node *n)
{
    struct eviction *e = node_eviction(n);
    struct keyspace *ks = node_keyspace(n);
    if (e->later) /* The settings have changed. */
        e->level = 0;
    e->later = false;
    keep_up_deletion(e);
    bool over = ks_over_limit(ks, 0);
    size_t apart = over ? memory_not_counted(n) + own_messages(e) : 0;
    if (over)
        over = is_over_without_garbage(n, apart);
    if (!over && node_stats(n)->over_memory_since)
        stats_over_memory(node_stats(n), false, clock_monotonic_us());
    bool defers = over && slot_jobs_defer_eviction(n);
    e->deferred_at = defers ? memory_counted(n) : 0;
    if (over && !defers && may_evict(n))
        return is_left_to_background(e) ? EVICT_RUNNING : evict_slice(e, apart);
    if (e->running)
        ks_evict_stop(ks);
    e->running = false;
    return EVICT_OK;
}

/* Transactions and scripts are atomic, so no key may disappear before they end. This includes the time in which a slow
 * script lets other clients be answered. */
static bool is_inside_request(struct node *n)
{
    return dispatch_current(node_dispatch(n)) || dispatch_is_busy(node_dispatch(n));
}

enum evict_result node_evict(struct node *n)
{
    struct eviction *e = node_eviction(n);
    clients_evict(node_clients(n)); /* evict clients before keys */
    enum evict_result result;
    if (is_inside_request(n)) {
        result = e->has_failed && ks_over_limit(node_keyspace(n), 0) ? EVICT_FAIL : EVICT_OK;
    } else {
        result = evict_keys(n);
        e->has_failed = result == EVICT_FAIL;
    }
    defrag_keep_up(node_defrag(n)); /* It can now reclaim the space of the evicted keys. */
    return result;
}

/* The first slice after a change of the settings does not wait, so that a small reduction is complete when the client
 * gets its reply. */
void eviction_continue(struct eviction *e)
{
    e->slice_us = background_begin(e->node, &e->work, e->later ? WORK_URGENT : WORK_UPKEEP, 1);
    if (!e->slice_us)
        return;
    (void)node_evict(e->node);
    e->slice_us = 0;
    (void)background_end(e->node, &e->work, e->running);
}

void node_evict_for(struct node *n, size_t bytes)
{
    if (is_inside_request(n))
        return;
    mem_account((int64_t)bytes);
    (void)evict_keys(n);
    mem_account(-(int64_t)bytes);
}
