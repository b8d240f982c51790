/* A master in strong mode: the commit offset (rule 1), adding members (2), removing them (3) and heartbeats (6). The
 * rules are those of docs/protocols/strong.md.
 *
 * A new membership is first a proposal. It is saved, and only then takes effect and is appended to the stream. So no
 * replica ever knows a membership that the master could forget, and a master whose disk is full keeps serving with the
 * membership that it has. */
#include <inttypes.h>

#include "replication/inner.h"

#define FOUNDING_MS     2000 /* long enough for every running replica and Sentinel to reconnect */
#define HOPELESS        10   /* timeouts. Another member may know of a retirement that we have missed */
#define LEASE_HEARTBEATS 3   /* a replica has a lease after this many */
#define COMMIT_PAUSE_MS 2    /* for which a commit line waits for a write, after this many close ones: */
#define COMMIT_STREAK   16
#define OWES_CONNECTION INT64_MAX /* as follower.owed */

void term_append_line(struct repl *r, struct bytes line)
{
    struct bytes argv[] = { BYTES("PING"), line };
    history_append_command(r, 2, argv);
}

/* ---- followers ---- */

struct follower *term_follower(struct repl *r, uint64_t id)
{
    struct strong_term *t = &r->strong.term;
    for (int i = 0; i < t->followers_n; i++)
        if (t->followers[i].id == id)
            return &t->followers[i];
    return NULL;
}

/* Makes the followers match the membership. What we know about the remaining ones is kept. */
static void list_followers(struct repl *r, bool admits)
{
    struct strong *s = &r->strong;
    struct follower next[STRONG_MEMBERS_MAX];
    int n = 0;
    for (int i = 0; i < s->membership.n; i++) {
        uint64_t id = s->membership.members[i].id;
        const struct follower *known = term_follower(r, id);
        if (id == s->id)
            continue;
        next[n] = known ? *known : (struct follower){ .id = id, .acked = -1, .admitted = admits };
        next[n++].admitted &= !s->membership.members[i].full;
    }
    memcpy(s->term.followers, next, (size_t)n * sizeof(*next));
    s->term.followers_n = n;
}

struct replica *term_connection(const struct repl *r, uint64_t id)
{
    LIST_EACH(&r->replicas, n)
    {
        struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (p->strong.id == id && p->state == ONLINE)
            return p;
    }
    return NULL;
}

/* Returns the member's connection if it needs a full sync, which will retire it. */
static struct replica *syncing(const struct repl *r, uint64_t id)
{
    LIST_EACH(&r->replicas, n)
    {
        struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (p->strong.id == id && p->state != ONLINE)
            return p;
    }
    return NULL;
}

/* The allowance is fixed here, so that a later slow save cannot excuse a member that is already late. */
static void start_wait(const struct repl *r, struct follower *f)
{
    msec_t replay_until = r->strong.term.replay_until;
    f->owed_since = (replay_until > r->env.now ? replay_until : r->env.now) + store_allowance_ms(r);
}

static bool is_late(const struct repl *r, const struct follower *f)
{
    return f->owed && r->env.now - f->owed_since >= strong_timeout(r);
}

/* The successor in a handover stops acknowledging several saves before the cluster replaces this master. A vote against
 * it would undo the handover. */
static msec_t vote_due(const struct repl *r, const struct follower *f)
{
    return f->owed_since + strong_timeout(r) + r->env.handover_ms;
}

bool term_is_present(const struct repl *r, const struct follower *f)
{
    return !is_late(r, f) && !strong_is_released(r, f->id) && term_connection(r, f->id);
}

/* An incarnation joins only once: after that, `join` equals `id`. */
static bool may_join(const struct repl *r, const struct replica *p)
{
    const struct strong_peer *x = &p->strong;
    if (!x->join || x->join == x->id || p->state != ONLINE || strong_is_released(r, x->join))
        return false;
    if (pace_delays_join(r, p))
        return false;
    msec_t lag = lag_of(r, p, r->env.now);
    return lag >= 0 && lag <= strong_timeout(r) / 10;
}

/* Only a master that has replaced us could have made a member full that we have admitted, and we can't commit without
 * that master anyway. */
static bool has_beaten(const struct repl *r, const struct follower *f)
{
    return f->admitted || votes_are_majority(r, f->votes.won);
}

static bool holds_up_commit(const struct repl *r, const struct follower *f)
{
    return !strong_is_released(r, f->id) &&
           (is_late(r, f) ? !has_beaten(r, f) : f->acked < 0 || !term_connection(r, f->id));
}

/* A full sync retires a member. Unless we can commit afterward, that member may have newer data than we do, or may be
 * the only one that can continue. */
static bool sync_is_premature(const struct repl *r)
{
    const struct strong_term *t = &r->strong.term;
    bool retires = false, stuck = false;
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        retires |= p->state == WAIT_START && p->strong.id;
    }
    for (int i = 0; retires && i < t->followers_n; i++) {
        const struct follower *f = &t->followers[i];
        bool needs_copy = f->blocked && witnesses_suffice(r, r->strong.id); /* the sync will let us drop it */
        stuck |= holds_up_commit(r, f) && !needs_copy && !syncing(r, f->id);
    }
    return stuck;
}

static bool is_kept_waiting(const struct repl *r, const struct follower *f)
{
    const struct replica *p = syncing(r, f->id);
    return p && p->state == WAIT_START && sync_is_premature(r);
}

/* We will probably never drop this late member, but another member that is present may be able to. */
static bool should_make_way(const struct repl *r, const struct follower *f, bool patient)
{
    const struct strong_term *t = &r->strong.term;
    if (!strong_has_stalled(r) || has_beaten(r, f))
        return false;
    bool lacks_witnesses = !witnesses_suffice(r, r->strong.id); /* the tie-breaker belongs to an earlier master */
    msec_t since = r->strong.lease_until > r->strong.waiting_since ? r->strong.lease_until : r->strong.waiting_since;
    bool tried_long = !patient && !f->blocked && r->env.now - since > HOPELESS * strong_timeout(r);
    for (int i = 0; i < t->followers_n; i++) {
        uint64_t id = t->followers[i].id;
        bool may_win = f->votes.lost || tried_long || (lacks_witnesses && witnesses_suffice(r, id));
        bool connected = term_is_present(r, &t->followers[i]) || (id != f->id && syncing(r, id));
        if (may_win && connected && membership_is_full(&r->strong.membership, id))
            return true;
    }
    return f->disowned_us;
}

/* With `patient`, a long stall alone does not count. */
static bool is_deposed(const struct repl *r, bool patient)
{
    const struct strong_term *t = &r->strong.term;
    for (int i = 0; i < t->followers_n; i++) {
        const struct follower *f = &t->followers[i];
        if (!is_late(r, f) || strong_is_released(r, f->id))
            continue;
        const struct replica *p = syncing(r, f->id);
        if (p && p->state != WAIT_START)
            continue;
        if (votes_are_majority(r, f->votes.lost) || should_make_way(r, f, patient))
            return true;
    }
    return t->waits_for_author;
}

bool term_is_deposed(const struct repl *r)
{
    return is_deposed(r, false);
}

bool term_is_blocked(const struct repl *r)
{
    const struct strong_term *t = &r->strong.term;
    for (int i = 0; i < t->followers_n; i++)
        if (t->followers[i].blocked)
            return !t->exclusive;
    return false;
}

/* ---- the term ---- */

void term_begin(struct repl *r)
{
    struct strong *s = &r->strong;
    if (!r->has_backlog) { /* the old ID must not name writes that were never counted */
        history_new_id(r, false, LINEAGE_RENAMED);
        history_backlog_make(r, history_offset(r));
    }
    s->term = (struct strong_term){ .active = true, .write_end = r->quiet_from, .commit_line.offset = -1 };
    s->confirmed = true;
    s->waiting_since = r->env.now;
    list_followers(r, false);
    for (int i = 0; i < s->term.followers_n; i++) {
        struct follower *f = &s->term.followers[i];
        f->votes.asked = s->contested == f->id || s->contested == CONTESTED_SEVERAL;
    }
}

/* A replica that joins from now on waits longer than a timeout before it drops us. */
static void set_exclusive(struct repl *r, bool exclusive)
{
    struct strong *s = &r->strong;
    if (s->term.exclusive && !exclusive)
        s->lease_until = r->env.now + strong_timeout(r);
    s->term.exclusive = exclusive;
}

void term_end(struct repl *r)
{
    struct strong *s = &r->strong;
    if (!s->term.active)
        return;
    set_exclusive(r, false);
    if (s->term.proposed)
        store_changed(r, true);
    s->store.saving_proposal = false;
    s->term = (struct strong_term){ 0 };
}

void term_found(struct repl *r, uint64_t shard, uint64_t number)
{
    struct strong *s = &r->strong;
    ASSERT(!s->id);
    msec_t timeout = strong_timeout(r);
    s->id = strong_new_id(r);
    s->joined = number + 1;
    s->membership = (struct membership){ .shard = shard, .number = number, .timeout_ms = timeout, .n = 1,
                                         .members = { { s->id, true } }, .witnesses_n = 1, .witnesses = { s->id } };
    s->founding_open = false;
    s->shard_seen = s->number_seen = 0;
    s->store.damage[0] = 0;
    term_begin(r);
}

bool term_may_found(const struct repl *r)
{
    const struct strong *s = &r->strong;
    return s->on && !r->replica && !s->membership.shard && !s->shard_seen && !s->store.damage[0] &&
           (s->founding_open || !r->config.strong_never_founds);
}

/* A master that has lost its directory looks like a new one. It never founds a shard alone, because the members of its
 * old shard may only be unreachable. A node that remembers that shard prevents the founding (term_veto). */
static void found_if_ready(struct repl *r)
{
    if (!term_may_found(r) || r->env.now < term_sync_at(r))
        return;
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (!p->strong.has_shard && may_join(r, p)) {
            repl_trace(r, REPL_NOTICE, STRONG_SAYS "founding a shard with replica %s.", p->name);
            term_found(r, strong_new_id(r), 0);
            return;
        }
    }
}

/* ---- rule 1: commit ---- */

static bool is_settled(const struct repl *r)
{
    return r->strong.term.announced && r->strong.commit >= r->strong.term.membership_end;
}

static void advance_commit(struct repl *r)
{
    struct strong *s = &r->strong;
    struct strong_term *t = &s->term;
    int64_t lowest = history_offset(r);
    for (int i = 0; i < t->followers_n; i++)
        lowest = t->followers[i].acked < lowest ? t->followers[i].acked : lowest;
    if (!t->announced || store_blocks(r) || lowest < t->membership_end || lowest <= s->commit)
        return;
    if (t->heartbeat_end > s->commit && t->heartbeat_end <= lowest) {
        msec_t timeout = strong_timeout(r);
        if (t->heartbeat_at + timeout > s->lease_until)
            s->lease_until = t->heartbeat_at + timeout;
        if (r->env.now - t->heartbeat_at > timeout / 2)
            t->eager = LEASE_HEARTBEATS;
    }
    strong_commit(r, lowest);
    t->has_committed = true;
    t->number_committed = s->membership.number;
}

/* In a membership of two, the replica knows that both members have whatever it applies.
 *
 * A line that travels alone costs each replica as many packets and wakeups as a write. While writes follow each other
 * closely, it therefore waits briefly for the next one. */
static void tell_commit(struct repl *r)
{
    struct strong *s = &r->strong;
    struct commit_line *line = &s->term.commit_line;
    bool has_company = r->quiet_from != line->last_change;
    line->last_change = r->quiet_from;
    if (s->membership.n < 3 || s->commit <= line->offset || line->offset >= r->quiet_from) {
        line->due = 0;
        return;
    }
    bool waits = line->streak == COMMIT_STREAK && !has_company;
    if (waits && !line->due)
        line->due = r->env.now + COMMIT_PAUSE_MS;
    if (waits && r->env.now < line->due)
        return;
    bool is_close = !waits && r->env.now - line->sent_at <= COMMIT_PAUSE_MS;
    line->streak = is_close ? line->streak + (line->streak < COMMIT_STREAK) : 0;
    line->offset = s->commit;
    line->sent_at = r->env.now;
    line->due = 0;
    term_append_line(r, arena_printf(&r->arena, STRONG_LINE_PREFIX "commit:%lld", (long long)s->commit));
}

/* ---- rule 6: heartbeats ---- */

static msec_t heartbeat_due(const struct repl *r)
{
    const struct strong_term *t = &r->strong.term;
    if (!t->followers_n || !is_settled(r) || r->strong.commit < t->heartbeat_end || t->proposed || store_blocks(r))
        return REPL_NEVER;
    return t->eager ? 0 : t->heartbeat_at + strong_timeout(r) / 10;
}

static void send_heartbeat(struct repl *r)
{
    struct strong *s = &r->strong;
    struct strong_term *t = &s->term;
    for (int i = 0; i < t->followers_n; i++)
        if (t->followers[i].votes.asked)
            term_append_line(r, arena_printf(&r->arena, STRONG_LINE_PREFIX "renew:%" PRIx64, t->followers[i].id));
    deferral_tell(r, true);
    term_append_line(r, arena_printf(&r->arena, STRONG_LINE_PREFIX "heartbeat:%lld%s%s", (long long)s->commit,
                                     s->map_line.n ? ":" : "", s->map_line.n ? buf_cstr(&s->map_line) : ""));
    t->heartbeat_end = history_offset(r);
    t->heartbeat_at = r->env.now;
    t->eager -= t->eager > 0;
    strong_heard_heartbeat(r);
}

/* ---- rule 3: members that do not answer ---- */

/* No heartbeat is sent while one member is late, so another that disconnects meanwhile would never become late. */
static void note_what_is_owed(struct repl *r)
{
    struct strong_term *t = &r->strong.term;
    int64_t needed = t->heartbeat_end > t->membership_end ? t->heartbeat_end : t->membership_end;
    for (int i = 0; i < t->followers_n; i++) {
        struct follower *f = &t->followers[i];
        if (f->acked >= f->owed || (f->owed == OWES_CONNECTION && term_connection(r, f->id)))
            f->owed = 0;
        if (!f->owed && (f->acked < needed || (f->acked >= 0 && !term_connection(r, f->id)))) {
            f->owed = f->acked < needed ? needed : OWES_CONNECTION;
            start_wait(r, f);
        }
    }
}

/* If this process was paused, the acknowledgments may be waiting in its sockets. It also gets one timeout to renew its
 * lease before it counts as stalled, so that the reply to a slow command is not discarded.
 *
 * The members need as long for a slow write as this master did. In a cluster, they get that time in addition, and the
 * wait of the clients starts again. Without a lease before the pause, they do not, because a series of pauses would
 * then keep a failed member in the shard. */
static void excuse_own_pause(struct repl *r)
{
    struct strong_term *t = &r->strong.term;
    msec_t pause = r->env.now - r->strong.stepped_at;
    if (pause <= strong_timeout(r) / 2)
        return;
    bool is_tolerated = pause <= r->config.node_timeout_ms && r->strong.stepped_at < r->strong.lease_until;
    if (is_tolerated && r->env.now + pause > t->replay_until)
        t->replay_until = r->env.now + pause;
    msec_t since = r->env.now - (is_tolerated ? 0 : (STALL_TIMEOUTS - 1) * strong_timeout(r));
    if (!r->strong.refusal && r->strong.waiting_since < since)
        r->strong.waiting_since = since;
    for (int i = 0; i < t->followers_n; i++) {
        struct follower *f = &t->followers[i];
        if (r->strong.stepped_at - f->owed_since < strong_timeout(r))
            start_wait(r, f);
    }
}

/* Counts the replicas that would hold a copy of the next write; with `full`, only the full members. */
static int count_copies(const struct repl *r, bool full)
{
    const struct strong *s = &r->strong;
    int count = 0;
    for (int i = 0; i < s->term.followers_n; i++) {
        const struct follower *f = &s->term.followers[i];
        count += term_is_present(r, f) && (!full || membership_is_full(&s->membership, f->id));
    }
    LIST_EACH(&r->replicas, n)
    {
        count += !full && may_join(r, LIST_ITEM(n, struct replica, in_list));
    }
    return count;
}

/* A write may reach the stream some steps after it was allowed. */
static void track_writes(struct repl *r)
{
    struct strong_term *t = &r->strong.term;
    int required = strong_copies_required(r);
    if (t->writes_open)
        t->write_end = r->quiet_from;
    t->writable = required == 0 || count_copies(r, true) >= required;
    t->writes_open = t->writable || (t->writes_open && (r->env.child_busy || r->env.writes_pending));
}

/* A member that min-replicas-to-write needs is not dropped: writes are refused anyway, and as a member it can still
 * take over if we lose our data. If it is the only other member and has every write, we can serve reads as soon as the
 * witnesses rule out that it takes over while we are alive. */
static void watch_followers(struct repl *r)
{
    struct strong *s = &r->strong;
    struct strong_term *t = &s->term;
    bool deposed = is_deposed(r, true); /* further wins would only disqualify its possible successors */
    bool may_read = t->followers_n == 1 && !t->writes_open && s->commit >= t->write_end;
    for (int i = 0; i < t->followers_n; i++) {
        struct follower *f = &t->followers[i];
        f->blocked = false;
        if (!is_late(r, f) || strong_is_released(r, f->id))
            continue;
        f->blocked = membership_is_full(&s->membership, f->id) && count_copies(r, false) < strong_copies_required(r);
        if (!deposed && !f->admitted && (!f->blocked || may_read) && !is_kept_waiting(r, f) &&
            r->env.now >= vote_due(r, f))
            votes_request(r, f->id, &f->votes);
    }
    bool read_only = may_read && t->followers[0].blocked && votes_are_majority(r, t->followers[0].votes.won);
    set_exclusive(r, t->announced && !s->doubt && !store_blocks(r) && (t->followers_n == 0 || read_only));
    if (t->exclusive) /* it proves as much as a commit: no other node has a write that we lack */
        t->number_committed = s->membership.number;
}

static bool may_drop(const struct repl *r, const struct follower *f)
{
    return is_late(r, f) && !f->blocked && has_beaten(r, f) && r->env.now >= r->strong.drop_after &&
           !term_is_deposed(r);
}

/* We never follow a member again that we have dropped. If we can't commit the drop, members that have dropped each
 * other in a circle would therefore block the shard. */
static bool drops_can_commit(const struct repl *r)
{
    const struct strong_term *t = &r->strong.term;
    for (int i = 0; i < t->followers_n; i++)
        if (holds_up_commit(r, &t->followers[i]) || t->followers[i].blocked)
            return false;
    return true;
}

/* The first full sync waits for the founding, so that a replica whose link is up has a master that serves. */
msec_t term_sync_at(const struct repl *r)
{
    if (sync_is_premature(r))
        return REPL_NEVER;
    if (!term_may_found(r) || r->strong.founding_open)
        return 0;
    /* Until a replica connects, this node may be unreachable for the others too. A cluster node does not need them. */
    return (r->strong.first_replica_at && !r->env.node_id.n ? r->strong.first_replica_at : r->started_at) + FOUNDING_MS;
}

static bool is_stuck(const struct repl *r)
{
    return r->strong.term.active && (term_is_deposed(r) || (strong_has_stalled(r) && !term_is_blocked(r)));
}

/* Another member may be able to drop the one that we cannot, even if it has lost a vote against us. One that waits for
 * a full sync hears of that only in a handshake. */
static void tell_stalled(struct repl *r)
{
    struct strong_term *t = &r->strong.term;
    bool stalled = is_stuck(r);
    for (int i = 0; stalled && i < t->followers_n; i++) {
        const struct follower *f = &t->followers[i];
        if (is_kept_waiting(r, f) && !syncing(r, f->id)->strong.told_stalled)
            replica_drop(r, syncing(r, f->id), true);
    }
    if (!stalled || !t->announced || r->env.now - t->stalled_told_at < strong_timeout(r) || !count_copies(r, true))
        return;
    t->stalled_told_at = r->env.now;
    term_append_line(r, BYTES(STRONG_LINE_PREFIX "stalled"));
}

/* ---- proposals ---- */

static bool propose_drops(const struct repl *r, struct membership *m)
{
    const struct strong_term *t = &r->strong.term;
    int before = m->n;
    for (int i = 0; i < t->followers_n; i++) {
        const struct follower *f = &t->followers[i];
        if (strong_is_released(r, f->id) || (may_drop(r, f) && drops_can_commit(r)))
            membership_remove(m, f->id);
    }
    return m->n < before;
}

/* A joining member becomes full once all other members know it. If we are the only one, that is at once. */
static bool propose_joins(const struct repl *r, struct membership *m)
{
    int before = m->n;
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (m->n < STRONG_MEMBERS_MAX && may_join(r, p) && !membership_find(m, p->strong.join)) {
            m->members[m->n] = (struct member){ p->strong.join, m->n == 1 };
            m->n++;
        }
    }
    return m->n > before;
}

/* A member may have failed while its membership waited for the commit. Once it is full, dropping it takes witnesses. */
static bool propose_full(const struct repl *r, struct membership *m)
{
    int before = membership_count_full(m);
    for (int i = 0; i < m->n && before < m->n; i++) {
        const struct replica *p = term_connection(r, m->members[i].id);
        m->members[i].full |= p && r->env.now - p->ack_at < strong_timeout(r) / 2;
    }
    return membership_count_full(m) > before;
}

/* A host or zone may be failing with a member and some witnesses. A change could not be committed without that member,
 * and the half-changed list might lack the majority to drop it. */
static bool all_members_respond(const struct repl *r)
{
    const struct strong_term *t = &r->strong.term;
    for (int i = 0; i < t->followers_n; i++) {
        const struct replica *p = term_connection(r, t->followers[i].id);
        if (!p || r->env.now - p->ack_at > strong_timeout(r) / 4)
            return false;
    }
    return true;
}

/* A pause usually precedes a handover, in which one more change would cost this node a full sync. */
static bool propose_witness(struct repl *r, struct membership *m)
{
    struct strong_term *t = &r->strong.term;
    bool hands_over = r->failover.state == REPL_FAILOVER_WAITING;
    if (!hands_over && (r->env.now < t->review_at || r->env.paused || !all_members_respond(r)))
        return false;
    if (witnesses_review(r, m))
        return true;
    t->review_at = hands_over ? 0 : r->env.now + SECOND_MS;
    return false;
}

static bool propose_timeout(const struct repl *r, struct membership *m)
{
    const struct strong_term *t = &r->strong.term;
    if (m->timeout_ms == strong_configured_timeout(r) || r->env.paused)
        return false;
    for (int i = 0; i < t->followers_n; i++) {
        const struct replica *p = term_connection(r, t->followers[i].id);
        if (!p || is_late(r, &t->followers[i]))
            return false;
    }
    m->timeout_ms = strong_configured_timeout(r);
    return true;
}

static void put_first(struct membership *m, uint64_t id)
{
    membership_remove(m, id);
    memmove(&m->members[1], &m->members[0], (size_t)m->n++ * sizeof(*m->members));
    m->members[0] = (struct member){ id, true };
}

static void propose(struct repl *r)
{
    struct strong *s = &r->strong;
    struct strong_term *t = &s->term;
    struct membership *m = &t->proposal;
    if (t->proposed || r->env.now < s->store.retry_at)
        return;
    *m = s->membership;
    bool drops = propose_drops(r, m);
    bool joins = !term_is_deposed(r) && propose_joins(r, m);
    if (!drops && !joins && t->announced &&
        !(is_settled(r) && (propose_full(r, m) || propose_witness(r, m) || propose_timeout(r, m))))
        return;
    put_first(m, s->id);
    m->number = (t->number_needed > m->number ? t->number_needed : m->number) + 1;
    t->proposed = true;
    /* A save that fails may still reach the disk. No lease may be granted that a restart would then ignore. */
    store_changed(r, drops);
}

void term_tell_map(struct repl *r, struct bytes text)
{
    if (!r->strong.term.active || bytes_eq(text, buf_bytes(&r->strong.map_line)))
        return;
    strong_set_map_line(r, text);
    term_append_line(r, arena_printf(&r->arena, STRONG_LINE_PREFIX "map:%s", buf_cstr(&r->strong.map_line)));
    r->quiet_from = history_offset(r);
}

static void report_drops(struct repl *r)
{
    struct strong *s = &r->strong;
    const struct membership *next = &s->term.proposal;
    for (int i = 0; i < s->term.followers_n; i++) {
        uint64_t id = s->term.followers[i].id;
        if (membership_find(next, id))
            continue;
        const struct replica *p = term_connection(r, id);
        const char *name = p ? p->name : arena_printf(&r->arena, "%" PRIx64, id).p;
        bool left = strong_is_released(r, id);
        const char *why = left ? "it has given up its membership" : "it did not acknowledge within strong-timeout";
        repl_trace(r, left ? REPL_NOTICE : REPL_WARNING, STRONG_SAYS "continuing without member %s: %s.", name, why);
        repl_note(r, REPL_ABOUT_REPLICA, "%s is no longer a member: %s", name, why);
        s->drops++;
        if (membership_count_full(next) - 1 < strong_copies_required(r) && s->commit < s->term.write_end)
            strong_close_held(r, "fewer replicas than min-replicas-to-write remain");
    }
}

static void report_joins(struct repl *r)
{
    const struct strong *s = &r->strong;
    LIST_EACH(&r->replicas, n)
    {
        struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (membership_find(&s->term.proposal, p->strong.join))
            p->strong.id = p->strong.join;
        if (membership_is_full(&s->term.proposal, p->strong.id) && !membership_is_full(&s->membership, p->strong.id))
            repl_trace(r, REPL_NOTICE, STRONG_SAYS "replica %s is now a full member.", p->name);
    }
}

/* Votes are counted by the position of the witness, and a witness repeats its vote when it is asked again. */
static void forget_votes(struct repl *r)
{
    struct strong_term *t = &r->strong.term;
    for (int i = 0; i < t->followers_n; i++)
        t->followers[i].votes = (struct votes){ .asked = t->followers[i].votes.asked };
}

static void update_contested(struct repl *r)
{
    struct strong *s = &r->strong;
    uint64_t contested = 0;
    for (int i = 0; i < s->term.followers_n; i++)
        if (s->term.followers[i].votes.asked)
            contested = contested ? CONTESTED_SEVERAL : s->term.followers[i].id;
    s->contested = contested; /* the next save will do, because an old value only renews an incarnation */
}

void term_saved(struct repl *r, bool ok)
{
    struct strong *s = &r->strong;
    struct strong_term *t = &s->term;
    ASSERT(t->proposed);
    t->proposed = false;
    if (!ok)
        return;
    track_writes(r);
    report_drops(r);
    report_joins(r);
    if (t->proposal.witnesses_n != s->membership.witnesses_n)
        forget_votes(r);
    if (t->proposal.timeout_ms != s->membership.timeout_ms) {
        repl_trace(r, REPL_NOTICE, STRONG_SAYS "the timeout is now %lld ms.", (long long)t->proposal.timeout_ms);
        t->eager = LEASE_HEARTBEATS;
    }
    strong_set_membership(r, &t->proposal);
    list_followers(r, true);
    update_contested(r);
    struct bytes members = membership_format(&s->membership, &r->arena);
    term_append_line(r, arena_printf(&r->arena, STRONG_LINE_PREFIX "members:%s", members.p));
    s->membership_end = t->membership_end = history_offset(r);
    r->quiet_from = t->membership_end; /* no partial sync may skip or undo it */
    t->announced = s->membership.number >= t->number_needed;
    s->restarted = false;
}

/* ---- what replicas say ---- */

/* <abandoned incarnation>:<retirement> */
static void hear_retired(struct repl *r, struct bytes text)
{
    uint64_t abandoned;
    struct retirement retired;
    if (!field_take_id(&text, &abandoned) || !retirement_parse(text, &retired))
        return;
    if (retired.id)
        r->strong.relayed = retired;
    if (!r->strong.id)
        return;
    strong_release(r, abandoned);
    struct follower *f = term_follower(r, retired.id);
    if (retirement_tells(&retired, r->strong.id))
        strong_release(r, retired.id);
    else if (f) /* another member may be able to drop it */
        f->disowned_us = true;
}

void term_veto(struct repl *r, uint64_t shard, uint64_t number)
{
    struct strong *s = &r->strong;
    if (!s->on || s->membership.shard)
        return;
    if (!s->shard_seen)
        repl_trace(r, REPL_WARNING, STRONG_SAYS "shard %" PRIx64 " exists, but this node has no record of it.", shard);
    if (s->founding_open)
        return;
    s->number_seen = shard == s->shard_seen && s->number_seen > number ? s->number_seen : number;
    s->shard_seen = shard;
    replica_drop_all(r, "this master may lack the data of its shard");
}

static void note_rival(struct repl *r, uint64_t shard)
{
    struct strong *s = &r->strong;
    if (!s->rival_at || r->env.now - s->rival_at >= STRONG_REFUSED_MS)
        repl_trace(r, REPL_WARNING, STRONG_SAYS "a replica is a member of another shard (%" PRIx64 ") and keeps its "
                   "data. It may have acknowledged writes that this master lacks. See DOCTOR.", shard);
    s->rival_at = r->env.now;
}

static struct bytes skip_fields(struct bytes text, int count)
{
    for (int field = 0; field < count; field++)
        (void)field_take(&text, ':');
    return text;
}

static void compare_doubts(struct repl *r, uint64_t id, struct bytes field)
{
    int64_t doubt = 0;
    if (field.n && !field_take_number(&field, 1, OFFSET_MAX, &doubt))
        return;
    if (id != r->strong.id && membership_is_full(&r->strong.membership, id) && doubt_yields_to(r, doubt, false))
        strong_retire(r, "may have lost writes in a reboot, and another member has more data");
}

/* <shard>:<incarnation>:<membership number>:<restarted>:<abandoned incarnation>:<retirement>:1[:<doubt>] */
void term_heard_handshake(struct repl *r, struct replica *p, struct bytes word)
{
    struct strong *s = &r->strong;
    uint64_t shard, id;
    int64_t number, restarted;
    if (!field_take_id(&word, &shard) || !field_take_id(&word, &id) ||
        !field_take_number(&word, 0, MEMBERSHIP_NUMBER_MAX / 2, &number) || !field_take_number(&word, 0, 1, &restarted))
        return;
    if (shard == s->ended_shard && !id) /* It has missed the end of that shard. */
        shard = 0;
    p->strong = (struct strong_peer){ .enabled = true, .has_shard = shard != 0, .id = id };
    if (!skip_fields(word, 3).n) /* It would not adjust its lease when the timeout changes. */
        p->protocol = PROTOCOL_BEFORE_0_6;
    if (!s->first_replica_at)
        s->first_replica_at = r->env.now;
    if (retirement_tells(&s->relayed, id)) /* before its own retirement, however old, replaces that one */
        p->strong.relayed = s->relayed.id;
    if (!s->on && id)
        s->refused_at = r->env.now;
    if (!r->replica && shard)
        term_veto(r, shard, (uint64_t)number);
    if (s->term.active && id && shard != s->membership.shard)
        note_rival(r, shard);
    hear_retired(r, word);
    compare_doubts(r, id, skip_fields(word, 4));
    if (!s->term.active || shard != s->membership.shard)
        return;
    if (id == s->membership.members[0].id)
        s->term.waits_for_author = false;
    if (restarted) /* it may resume after a membership that it had not saved */
        s->term.announced = false;
    if ((uint64_t)number / FORCE_GAP > s->membership.number / FORCE_GAP && !s->term.forced)
        return; /* an operator has replaced us, and the new members must not take us for their successor */
    /* A member ignores a lower number than its own, and one that we have dropped follows only a higher one. */
    uint64_t needed = (uint64_t)number + (id && !membership_find(&s->membership, id));
    if (needed > s->term.number_needed)
        s->term.number_needed = needed;
    if (needed > s->membership.number)
        s->term.announced = false;
}

struct bytes term_answer(struct repl *r, struct replica *p)
{
    const struct strong *s = &r->strong;
    if (!s->on || !(p->capa & CAPA_LINEAGE))
        return BYTES("");
    bool tells = retirement_tells(&s->retired, p->strong.id) && !store_blocks(r);
    struct bytes committed = p->strong.id ? strong_committed_word(r) : BYTES("");
    p->strong.told_stalled = is_stuck(r);
    return arena_printf(&r->arena,
                        " " STRONG_LINE_PREFIX "%" PRIx64 ":%" PRIx64 ":%" PRIu64 ":%lld:%" PRIx64 ":%" PRIx64
                        ":%d%s%s%s",
                        s->membership.shard, strong_is_full(r) ? s->id : 0, s->term.number_committed,
                        (long long)history_offset(r), tells ? s->retired.id : 0, p->strong.relayed,
                        p->strong.told_stalled, doubt_field(r).p, committed.n ? " " : "", committed.p);
}

static void hear_member(struct repl *r, struct replica *p, uint64_t id, int64_t offset)
{
    struct follower *f = term_follower(r, id);
    p->strong.id = id;
    if (!f || p->state != ONLINE || offset > history_offset(r))
        return;
    if (!p->strong.acked) {
        r->strong.term.eager = LEASE_HEARTBEATS;
        f->pace.asked_to_leave = false; /* The request ends with its connection. */
    }
    p->strong.acked = true;
    if (f->acked >= 0 && f->acked < r->quiet_from && offset > f->acked && !is_late(r, f))
        start_wait(r, f); /* It is still applying writes, and the fence slows the writers to its pace. */
    f->acked = offset > f->acked ? offset : f->acked;
    advance_commit(r);
}

static void hear_received(struct repl *r, const struct replica *p, struct bytes text)
{
    struct follower *f = p->strong.acked ? term_follower(r, p->strong.id) : NULL;
    int64_t received;
    if (!f || is_late(r, f) || !field_take_number(&text, 0, INT64_MAX, &received) || !transfer_heard(r, f, received))
        return;
    start_wait(r, f);
    for (int i = 0; i < r->strong.term.followers_n; i++)
        if (is_late(r, &r->strong.term.followers[i]))
            return; /* The shard is waiting for that member instead. */
    strong_note_progress(r);
}

/* REPLCONF ACK <offset> ... [RETIRED <text>]
 *              [MEMBER <incarnation> [DEFER 0|1] [RECEIVED <offset>] | JOIN <incarnation> [SAVETIME <ms>]] */
void term_heard_ack(struct repl *r, struct replica *p, int64_t offset, const struct repl_command *c)
{
    if (!r->strong.on && !p->strong.enabled)
        return;
    int64_t save_ms = 0;
    p->strong.join = 0;
    for (int i = 3; i + 1 < c->argc; i += 2) {
        struct bytes value = c->argv[i + 1];
        uint64_t id;
        if (bytes_is(c->argv[i], "member") && field_take_id(&value, &id)) {
            hear_member(r, p, id, offset);
        } else if (bytes_is(c->argv[i], "join") && field_take_id(&value, &id)) {
            p->strong.join = id;
            p->strong.enabled = true;
            p->strong.acked = false;
        } else if (bytes_is(c->argv[i], "defer")) {
            p->strong.allows_deferral = bytes_is(value, "1");
        } else if (bytes_is(c->argv[i], "received")) {
            hear_received(r, p, value);
        } else if (bytes_is(c->argv[i], "savetime")) {
            (void)field_take_number(&value, 0, INT32_MAX, &save_ms);
        } else if (bytes_is(c->argv[i], "retired")) {
            p->strong.enabled = false; /* unless JOIN follows */
            hear_retired(r, value);
        }
    }
    if (p->strong.join)
        pace_heard_save_time(r, p, save_ms);
}

/* ---- steps ---- */

bool term_ready_to_hand_over(const struct repl *r)
{
    const struct strong *s = &r->strong;
    const struct replica *target = failover_target(r);
    return target && is_settled(r) && !s->term.proposed && s->commit >= r->quiet_from &&
           witnesses_suffice(r, target->strong.id);
}

void term_settle(struct repl *r)
{
    struct strong *s = &r->strong;
    struct strong_term *t = &s->term;
    if (!t->active)
        found_if_ready(r);
    if (t->waits_for_author && strong_is_released(r, s->membership.members[0].id))
        t->waits_for_author = false;
    if (!t->active || t->waits_for_author || doubt_awaits_members(r))
        return;
    excuse_own_pause(r);
    advance_commit(r);
    doubt_end_after_commit(r);
    pace_watch(r);
    tell_commit(r);
    note_what_is_owed(r);
    track_writes(r);
    watch_followers(r);
    tell_stalled(r);
    deferral_tell(r, false);
    propose(r);
    if (r->env.now >= heartbeat_due(r)) {
        send_heartbeat(r);
        note_what_is_owed(r);
    }
}

msec_t term_deadline(const struct repl *r)
{
    const struct strong *s = &r->strong;
    msec_t t = heartbeat_due(r);
    if (s->term.commit_line.due > r->env.now)
        t = sooner(t, s->term.commit_line.due);
    for (int i = 0; i < s->term.followers_n; i++) {
        const struct follower *f = &s->term.followers[i];
        msec_t at = is_late(r, f) ? s->drop_after : f->owed_since + strong_timeout(r);
        if (f->owed && at > r->env.now)
            t = sooner(t, at);
        if (f->owed && vote_due(r, f) > r->env.now)
            t = sooner(t, vote_due(r, f));
    }
    return t;
}
