/* Splits a list of moves into batches and verifies each one (see mover.h). */
#include "mover.h"

#include <math.h>

#include "common/memory/alloc.h"

/* A batch is what an interruption waits for, and what a failure has to repeat. */
enum { ATOMIC_SLOTS_MAX = 1024, ATOMIC_KEYS_MAX = 200000, ATOMIC_BYTES_MAX = 256 << 20, KEYS_SLOTS_MAX = 32 };
enum { SNAPSHOT_GROWTH = 3, FAILOVERS_MAX = 8 };

/* Plans fill a node to PLANNER_FILL. This leaves a margin for the data to grow while a plan runs. */
static const double fill_max = 0.95;

struct mover *mover_new(struct fleet *f)
{
    struct mover *v = mem_zalloc(sizeof(*v));
    v->fleet = f;
    v->key_by_key = f->o->key_by_key;
    v->started = progress_now();
    return v;
}

bool mover_may_evict(const struct member *m)
{
    return (m->fleet->o->allow_evictions || m->joins_full_cache) && info_number(m->info, "maxmemory") > 0 &&
           info_evicts(m->info);
}

bool mover_has_room(struct member *to, double bytes)
{
    double limit = info_number(to->info, "maxmemory");
    double used = info_number(to->info, "used_memory") - info_number(to->info, "mem_not_counted_for_evict");
    if (limit <= 0 || bytes <= 0 || used + bytes <= fill_max * limit || mover_may_evict(to))
        return true;
    char texts[3][METRIC_TEXT_MAX];
    return fleet_fail(to->fleet,
                      "%s has no room for %s more: it uses %s, and its maxmemory is %s. Raise that limit, or use "
                      "--allow-evictions for a cache with an eviction policy",
                      to->address, metric_format(texts[0], BY_MEMORY, bytes), metric_format(texts[1], BY_MEMORY, used),
                      metric_format(texts[2], BY_MEMORY, limit));
}

bool mover_may_weaken(const struct member *from)
{
    return from->fleet->o->allow_weaker && from->cause == CAUSE_WOULD_WEAKEN;
}

bool mover_check_memory(struct mover *v, const struct transfer *list, int n)
{
    EACH_MEMBER(v->fleet, m) {
        double bytes = 0;
        for (int i = 0; i < n; i++)
            bytes += v->loads[list[i].slot].of[BY_MEMORY] * ((list[i].to == m) - (list[i].from == m));
        if (!mover_has_room(m, bytes))
            return false;
    }
    return true;
}

void mover_count_keys(struct mover *v, double keys)
{
    v->keys += keys;
    double seconds = progress_now() - v->started, rate = v->fleet->o->keys_per_second;
    double shown = v->keys + v->copied.keys;
    if (v->on_progress)
        v->on_progress(v);
    else
        progress_bar(v->done + v->copied.slots, v->total, "%d of %d slots, %.0f keys, %.0f keys/s", v->done, v->total,
                     shown, seconds > 0 ? shown / seconds : 0);
    if (rate > 0 && keys > 0)
        progress_sleep(v->keys / rate - seconds);
}

struct batch {
    struct member *from, *to;
    int slots[SLOTS], n;
    struct load load;
    bool atomic;
};

static bool is_pending(const struct transfer *t, const bool *moved, const struct batch *b)
{
    return !moved[t->slot] && t->from == b->from && t->to == b->to;
}

/* An Ouro target with only save points saves all of its data for each batch. If every batch multiplies that data, all
 * of these snapshots together are not much larger than the last one. Returns the bytes that the batch should have even
 * beyond the usual limits, or 0. */
static double bytes_worth_a_snapshot(const struct mover *v, const struct transfer *list, int n, const bool *moved,
                                     const struct batch *b)
{
    struct member *to = b->to;
    if (!b->atomic || v->fleet->o->keys_per_second > 0 || !info_find(to->info, "ouro_version") ||
        info_number(to->info, "aof_enabled") > 0 || member_directive_is(to, "save", ""))
        return 0;
    double pending = 0;
    for (int i = 0; i < n; i++)
        pending += is_pending(&list[i], moved, b) ? v->loads[list[i].slot].of[BY_MEMORY] : 0;
    double bytes = SNAPSHOT_GROWTH * fmax(info_number(to->info, "used_memory_dataset"), 1);
    if (pending <= 2 * bytes) /* A small rest would cost another snapshot of everything. */
        bytes = INFINITY;
    double limit = info_number(to->info, "maxmemory");
    /* Half of the room, because slots may have to leave the target before the others fit. */
    return limit > 0 ? fmin(bytes, (fill_max * limit - info_number(to->info, "used_memory")) / 2) : bytes;
}

/* Collects pending moves between the same two masters. */
static void collect(const struct mover *v, const struct transfer *list, int n, const bool *moved, struct batch *b)
{
    double rate = v->fleet->o->keys_per_second;
    double keys_max = rate > 0 && rate / 2 < ATOMIC_KEYS_MAX ? rate / 2 : ATOMIC_KEYS_MAX;
    double bytes_max = ATOMIC_BYTES_MAX, bytes_min = bytes_worth_a_snapshot(v, list, n, moved, b);
    int slots_max = b->atomic ? ATOMIC_SLOTS_MAX : KEYS_SLOTS_MAX;
    if (mover_may_evict(b->to)) { /* The keys of a running import cannot be evicted, however cold they are. */
        double share = info_number(b->to->info, "maxmemory") / 8;
        bytes_max = fmin(bytes_max, share);
        bytes_min = bytes_min != 0 ? share : 0;
    }
    for (int i = 0; i < n; i++) {
        if (!is_pending(&list[i], moved, b))
            continue;
        const struct load *load = &v->loads[list[i].slot];
        double bytes = b->load.of[BY_MEMORY] + load->of[BY_MEMORY];
        bool is_full = b->n >= slots_max || b->load.of[BY_KEYS] + load->of[BY_KEYS] > keys_max || bytes > bytes_max;
        if (b->n && is_full && bytes >= bytes_min)
            break;
        b->slots[b->n++] = list[i].slot;
        b->load.of[BY_KEYS] += load->of[BY_KEYS];
        b->load.of[BY_MEMORY] += load->of[BY_MEMORY];
    }
}

static bool target_kept_everything(const struct batch *b, double evicted_before)
{
    struct member *to = b->to;
    if (!member_update_info(to))
        return false;
    double evicted = info_number(to->info, "evicted_keys") - evicted_before;
    if (evicted > 0 && b->load.of[BY_KEYS] > 0 && !mover_may_evict(to))
        return fleet_fail(to->fleet, "%s evicted %.0f keys during the migration; raise its maxmemory", to->address,
                          evicted);
    return info_is(to->info, "role", "master") ||
           fleet_fail(to->fleet, "%s lost its role as a master during the migration", to->address);
}

static void count_move(struct mover *v, int slot, bool *moved)
{
    moved[slot] = true;
    v->done++;
    if (v->on_moved)
        v->on_moved(v, slot);
}

static bool move_batch(struct mover *v, struct batch *b, bool *moved)
{
    for (int i = 0; i < b->n; i++)
        if (v->fleet->owner[b->slots[i]] != b->from)
            return fleet_fail(v->fleet, "slot %d has changed its owner in the meantime", b->slots[i]);
    if (!member_update_info(b->to) || !mover_has_room(b->to, b->load.of[BY_MEMORY]))
        return false;
    double evicted = info_number(b->to->info, "evicted_keys");
    int n = 0;
    if (b->atomic) {
        enum atomic_result result = atomic_move(v, b->from, b->to, b->slots, b->n);
        v->key_by_key = result == ATOMIC_UNAVAILABLE;
        n = result == ATOMIC_MOVED ? b->n : 0;
    }
    while (!b->atomic && n < b->n && !progress_interrupted() && keys_move_slot(v, b->slots[n], b->from, b->to))
        n++;
    if (!target_kept_everything(b, evicted))
        return false;
    for (int i = 0; i < n; i++)
        count_move(v, b->slots[i], moved);
    mover_count_keys(v, b->atomic && n ? b->load.of[BY_KEYS] : 0);
    return !fleet_error(v->fleet);
}

/* Moves the slots that are not marked in `skip`, and marks them. */
static void move_all(struct mover *v, const struct transfer *list, int n, bool *skip)
{
    struct fleet *f = v->fleet;
    /* Open slots come first, because a node that has one refuses atomic migrations. */
    for (int i = 0; i < n && fleet_continues(f); i++) {
        struct batch b = { list[i].from, list[i].to, { list[i].slot }, 1, v->loads[list[i].slot], false };
        if (!skip[list[i].slot] && fleet_slot_is_open(f, list[i].slot))
            (void)move_batch(v, &b, skip);
    }
    const struct transfer *pair = NULL;
    bool atomic = false;
    for (int i = 0; i < n && !fleet_error(f); i++) {
        while (!skip[list[i].slot] && fleet_continues(f)) {
            if (!pair || pair->from != list[i].from || pair->to != list[i].to) {
                /* The next target must know the latest epochs, or its claim could lose to an older one. */
                if (!fleet_wait(f, f->o->wait_s, fleet_agrees, NULL))
                    break;
                pair = &list[i];
                atomic = pair->from && atomic_is_supported(pair->from) && atomic_is_supported(pair->to);
            }
            struct batch b = { .from = pair->from, .to = pair->to, .atomic = atomic && !v->key_by_key };
            collect(v, list + i, n - i, skip, &b);
            (void)move_batch(v, &b, skip);
        }
    }
}

/* A master that gives away its last slot becomes a replica and can no longer receive any. Returns the slot that it must
 * keep until another one has arrived, or -1. */
static int slot_to_postpone(const struct member *m, const struct transfer *list, int n, const bool *moved)
{
    int leaving = 0, arriving = 0, last = -1;
    for (int i = 0; i < n; i++) {
        if (moved[list[i].slot])
            continue;
        arriving += list[i].to == m;
        leaving += list[i].from == m;
        last = list[i].from == m ? list[i].slot : last;
    }
    return arriving && leaving >= m->slots ? last : -1;
}

/* Returns true if it has postponed moves, which another round can make. */
static bool move_round(struct mover *v, const struct transfer *list, int n, bool *moved)
{
    struct fleet *f = v->fleet;
    int postponed[FLEET_MAX], postponed_n = 0, done = v->done;
    EACH_MEMBER(f, m) {
        int slot = slot_to_postpone(m, list, n, moved);
        if (slot >= 0)
            postponed[postponed_n++] = slot;
    }
    for (int i = 0; i < postponed_n; i++)
        moved[postponed[i]] = true;
    move_all(v, list, n, moved);
    for (int i = 0; i < postponed_n; i++)
        moved[postponed[i]] = false;
    if (postponed_n == 0 || !fleet_continues(f))
        return false;
    if (v->done == done)
        return fleet_fail_as(f, FAILURE_OUTDATED_PLAN,
                             "slot %d is its master's last slot, and no other can arrive first; make a new plan",
                             postponed[0]);
    return fleet_wait(f, f->o->wait_s, fleet_agrees, NULL);
}

static bool has_settled(struct fleet *f, void *context)
{
    EACH_MEMBER(f, m)
        if (m->slots && !m->reachable)
            return true; /* Waiting would only delay the error. */
    return fleet_serves(f, context) && fleet_is_quiet(f, context);
}

/* Replaces the masters that have become replicas with their successors. It returns false if there is none. */
static bool follow_shards(struct mover *v, struct transfer *list, int n, bool *moved)
{
    bool changed = false;
    for (struct transfer *t = list; t < list + n; t++) {
        struct transfer now = { t->slot, t->from ? member_shard(t->from) : NULL, member_shard(t->to) };
        if (moved[t->slot])
            continue;
        changed |= now.from != t->from || now.to != t->to;
        *t = now;
        if (v->fleet->owner[t->slot] == t->to && !fleet_slot_is_open(v->fleet, t->slot))
            count_move(v, t->slot, moved);
    }
    return changed;
}

/* Returns true, and forgets the fleet's error, if a failover explains it. */
static bool resumes_after_failover(struct mover *v, struct transfer *list, int n, bool *moved)
{
    struct fleet *f = v->fleet;
    char cause[sizeof(f->error)];
    if (!fleet_error(f) || f->interrupted)
        return false;
    memcpy(cause, f->error, sizeof(cause));
    enum failure_kind kind = f->failure;
    f->error[0] = '\0';
    if (!fleet_wait_at_most(f, fleet_patience(f), has_settled, NULL) || !follow_shards(v, list, n, moved))
        return fleet_fail_as(f, kind, "%s", cause);
    progress_step("Continue with the new masters after a failover");
    return true;
}

/* In strong mode, a master commits nothing until its first replica has joined, so it could never finish an import. An
 * operator who has not chosen that mode expects a shard of one node to work, and an empty node has nothing to lose. */
static bool found_if_alone(struct member *m)
{
    if (!m->reachable || m->slots || m->replica || member_replicas(m) || info_keys(m->info) > 0 ||
        !info_is(m->info, "strong_state", "founding"))
        return true;
    struct reply *sources = member_ask(m, "CLUSTER DEFAULTS");
    bool is_default = sources && strcmp(reply_text(sources, "strong"), "record") == 0;
    reply_free(sources);
    if (!is_default)
        return fleet_fail(m->fleet, "%s is in strong mode and has no replica, so it cannot take slots. Add a replica "
                                    "to it, or accept a single copy with REPLICATION FORCE on it. Then run this "
                                    "command again", m->address);
    progress_warn("%s has no replica, so its keys have a single copy, although the cluster is in strong mode",
                  m->address);
    return member_do(m, "REPLICATION FORCE");
}

static bool found_lone_targets(struct fleet *f, const struct transfer *list, int n)
{
    bool is_target[FLEET_MAX] = { false };
    for (int i = 0; i < n; i++)
        is_target[member_index(list[i].to)] = true;
    for (int i = 0; i < f->n; i++)
        if (is_target[i] && !found_if_alone(f->members[i]))
            return false;
    return true;
}

bool mover_run(struct mover *v, const struct transfer *list, int n)
{
    struct fleet *f = v->fleet;
    if (!found_lone_targets(f, list, n))
        return false;
    bool *moved = mem_zalloc(SLOTS * sizeof(*moved));
    struct transfer *current = mem_alloc(((size_t)n + 1) * sizeof(*current));
    for (int i = 0; i < n; i++)
        current[i] = list[i];
    v->started = progress_now();
    v->keys = v->done = 0;
    v->total = n;
    int failovers = 0;
    while (move_round(v, current, n, moved) ||
           (failovers++ < FAILOVERS_MAX && resumes_after_failover(v, current, n, moved)))
        continue;
    mem_free(current);
    mem_free(moved);
    if (fleet_error(f) || (n && !fleet_wait(f, f->o->wait_s, fleet_agrees, NULL)))
        return false;
    for (int i = 0; i < n; i++)
        if (f->owner[list[i].slot] != member_shard(list[i].to))
            return fleet_fail(f, "slot %d was moved to %s, but that node no longer owns it; run 'ouro-slots status'",
                              list[i].slot, list[i].to->address);
    return true;
}
