/* A master in strong mode asks a member to leave that keeps writes waiting which another member already has.
 *
 * Leaving is a retirement, so it needs no witness and causes no stall. A wrong guess leaves two copies of each write,
 * and they are on two hosts or in two zones if the copies were before.
 * The replica keeps replicating and offers to join again at once. The master lets it wait, unless it needs the copy. So
 * it does with a replica whose disk alone is slow, because the shard would stall for each save of its join.
 *
 * This applies only in a cluster, where such a replica redirects its readers. Elsewhere, they would get errors. */
#include <inttypes.h>

#include "replication/inner.h"

enum {
    SLACK_MS = 10,              /* Shorter waits may be the noise of a host, or the distance of another zone. */
    FORGIVEN = 4,               /* A member may delay writes for one part in this many of the time. */
    QUEUEING_FORGIVEN = 2,      /* The same for the shorter waits that count. */
    REST_MS = 30000,            /* until a member that has left may join again */
    SAVES_PER_PAUSE = 8,        /* A waiting replica spends at most one part in this many of the time on measuring. */
    MEASURE_MAX_MS = 50 * 1000, /* It does so before its last result expires. */
};

/* ---- the master ---- */

/* Returns true if this member holds a copy of each write, and is expected to keep doing so. */
static bool stays(const struct repl *r, const struct follower *f)
{
    return !f->pace.asked_to_leave && membership_is_full(&r->strong.membership, f->id) && term_is_present(r, f);
}

/* Returns how many members could leave before the master would be alone or min-replicas-to-write would be violated. */
static int count_spare(const struct repl *r)
{
    const struct strong_term *t = &r->strong.term;
    int required = strong_copies_required(r), count = 0;
    for (int i = 0; i < t->followers_n; i++)
        count += stays(r, &t->followers[i]);
    return count - (required > 1 ? required : 1);
}

/* Returns true if another staying member is at least as far from this master as that replica. Otherwise, the failure
 * of one host or zone could take all members but that replica. */
static bool has_substitute(const struct repl *r, const struct replica *p)
{
    const struct strong_term *t = &r->strong.term;
    if (!r->env.cluster)
        return true;
    enum repl_distance needed = r->env.distance(r->env.cluster, p->node_id);
    for (int i = 0; i < t->followers_n; i++) {
        const struct replica *other = stays(r, &t->followers[i]) ? term_connection(r, t->followers[i].id) : NULL;
        if (other && other != p && r->env.distance(r->env.cluster, other->node_id) >= needed)
            return true;
    }
    return false;
}

bool pace_delays_join(const struct repl *r, const struct replica *p)
{
    bool rests = p->strong.saves_slowly || r->env.now < p->strong.rests_until;
    return rests && count_spare(r) >= 0 && has_substitute(r, p);
}

void pace_heard_save_time(struct repl *r, struct replica *p, msec_t ms)
{
    bool was_delayed = pace_delays_join(r, p);
    p->strong.saves_slowly = r->config.node_timeout_ms && ms > strong_timeout(r) && ms > 2 * store_expected_save_ms(r);
    if (!ms)
        return;
    if (!pace_delays_join(r, p))
        store_heard_save_time(r, ms);
    else if (!was_delayed)
        repl_trace(r, REPL_WARNING, STRONG_SAYS "replica %s does not join the shard, because its disk needs %lld ms "
                   "to save strong.conf.", p->name, (long long)ms);
}

/* Returns the end of the last write that some staying member has. */
static int64_t leading_offset(const struct repl *r)
{
    const struct strong_term *t = &r->strong.term;
    int64_t lead = 0;
    for (int i = 0; i < t->followers_n; i++)
        if (t->followers[i].acked > lead && stays(r, &t->followers[i]))
            lead = t->followers[i].acked;
    return lead < r->quiet_from ? lead : r->quiet_from;
}

static void time_leader(struct repl *r, int64_t lead)
{
    struct strong_term *t = &r->strong.term;
    if (t->lead.lacks && lead >= t->lead.lacks) {
        t->lead.took_ms = r->env.now - t->lead.since;
        t->lead.lacks = 0;
    }
    if (!t->lead.lacks && lead < r->quiet_from) {
        t->lead.lacks = r->quiet_from;
        t->lead.since = r->env.now;
    }
}

static void time_heartbeat(const struct repl *r, struct follower *f)
{
    const struct strong_term *t = &r->strong.term;
    if (f->acked < t->heartbeat_end || f->pace.timed_to == t->heartbeat_end)
        return;
    msec_t took = r->env.now - t->heartbeat_at;
    f->pace.round_trip_ms = f->pace.timed_to ? sooner(f->pace.round_trip_ms, took) : took;
    f->pace.timed_to = t->heartbeat_end;
}

/* Clients wait for their replies, so a saturated link slows them down long before its queue takes SLACK_MS. Such a wait
 * more than doubles the time of a write, and it exceeds the member's distance. The clock counts whole milliseconds. */
static bool is_queueing(const struct repl *r, const struct pace *pace, msec_t waited)
{
    return pace->timed_to && waited > r->strong.term.lead.took_ms && waited > (2 * pace->round_trip_ms) + 1;
}

static void add_delay(msec_t *forgiven_at, msec_t since, msec_t weighted_ms)
{
    *forgiven_at = (*forgiven_at > since ? *forgiven_at : since) + weighted_ms;
}

/* One wait counts as at most half a timeout, so that a single pause of a member never makes it leave. */
static void end_wait(const struct repl *r, struct pace *pace)
{
    msec_t waited = r->env.now - pace->behind_since;
    pace->lacks = 0;
    if (pace->behind_since < r->strong.term.replay_until)
        return;
    if (waited > SLACK_MS)
        add_delay(&pace->forgiven_at, pace->behind_since, FORGIVEN * sooner(waited, strong_timeout(r) / 2));
    else if (is_queueing(r, pace, waited))
        add_delay(&pace->queueing_forgiven_at, pace->behind_since, QUEUEING_FORGIVEN * waited);
}

static bool is_slow(const struct repl *r, const struct pace *pace)
{
    return pace->forgiven_at - r->env.now >= FORGIVEN * strong_timeout(r) ||
           pace->queueing_forgiven_at - r->env.now >= QUEUEING_FORGIVEN * strong_timeout(r);
}

/* Release 0.6.0 ignores the line, and stays a member. */
static void ask_to_leave(struct repl *r, struct follower *f)
{
    struct replica *p = term_connection(r, f->id);
    f->pace.asked_to_leave = true;
    p->strong.rests_until = r->env.now + REST_MS;
    repl_trace(r, REPL_WARNING, STRONG_SAYS "asking replica %s to leave the shard for %d seconds, because it is much "
               "slower than another member.", p->name, REST_MS / 1000);
    term_append_line(r, arena_printf(&r->arena, STRONG_LINE_PREFIX "leave:%" PRIx64, f->id));
}

void pace_watch(struct repl *r)
{
    struct strong_term *t = &r->strong.term;
    if (!r->config.node_timeout_ms || t->followers_n < 2)
        return;
    int64_t lead = leading_offset(r);
    time_leader(r, lead);
    for (int i = 0; i < t->followers_n; i++) {
        struct follower *f = &t->followers[i];
        time_heartbeat(r, f);
        if (f->pace.lacks && f->acked >= f->pace.lacks)
            end_wait(r, &f->pace);
        if (!f->pace.lacks && f->acked >= 0 && f->acked < lead) {
            f->pace.lacks = lead;
            f->pace.behind_since = r->env.now;
        }
        if (is_slow(r, &f->pace) && !r->env.paused && stays(r, f) && count_spare(r) > 0 &&
            has_substitute(r, term_connection(r, f->id)))
            ask_to_leave(r, f);
    }
}

/* ---- the replica ---- */

/* A retirement discards the held output. So the member first refuses new reads, and stays until the earlier ones have
 * their commit and their lease. */
void pace_heard_leave(struct repl *r)
{
    struct strong_link *l = &r->strong.link;
    l->leaving_since = r->env.now;
    l->asked_at = history_offset(r);
    l->leave_after = 0;
}

/* The reads of an event loop iteration wait for all writes that it applies, even those after the request. The commit of
 * the request itself arrives in a later iteration.
 *
 * This needs no time limit, because it takes at most a few heartbeats. On a saturated link, those can take many
 * timeouts. If they stop, the master drops this member, or has failed. */
void pace_leave_if_drained(struct repl *r)
{
    struct strong *s = &r->strong;
    struct strong_link *l = &s->link;
    if (!l->leaving_since)
        return;
    if (!l->leave_after && s->commit >= l->asked_at)
        l->leave_after = r->quiet_from;
    bool is_drained = l->leave_after && s->commit >= l->leave_after && s->lease_until > l->leaving_since + SLACK_MS;
    if (!is_drained)
        return;
    l->leaving_since = 0;
    if (membership_count_full(&s->membership) > 2)
        strong_retire(r, "was much slower than another member");
}

/* A replica that is kept out for its slow disk has no other reason to save, and would not notice a recovery. */
void pace_measure_again(struct repl *r)
{
    const struct strong_store *st = &r->strong.store;
    msec_t ms = store_slow_save_ms(r);
    if (r->config.node_timeout_ms && r->strong.link.join && ms > strong_timeout(r) && !st->saving &&
        r->env.now >= st->began_at + sooner(SAVES_PER_PAUSE * ms, MEASURE_MAX_MS))
        store_changed(r, false);
}
