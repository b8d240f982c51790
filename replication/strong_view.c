/* The state of strong mode as others see it: the gate, the fence and INFO (strong.h). */
#include <stdio.h>

#include "replication/inner.h"

enum strong_state repl_strong_state(const struct repl *r)
{
    const struct strong *s = &r->strong;
    if (!s->on)
        return STRONG_OFF;
    if (r->replica && !s->id)
        return STRONG_OUTSIDE;
    if (r->replica)
        return s->candidate ? STRONG_CANDIDATE : strong_is_full(r) ? STRONG_MEMBER : STRONG_JOINING;
    if (s->id)
        return term_is_deposed(r) ? STRONG_DEPOSED : STRONG_MASTER;
    return term_may_found(r) ? STRONG_FOUNDING : STRONG_VOID;
}

const char *strong_state_name(enum strong_state state)
{
    static const char *const names[] = {
        [STRONG_OFF] = "off",         [STRONG_FOUNDING] = "founding", [STRONG_MASTER] = "master",
        [STRONG_DEPOSED] = "deposed", [STRONG_VOID] = "void",         [STRONG_OUTSIDE] = "outside",
        [STRONG_JOINING] = "joining", [STRONG_MEMBER] = "member",     [STRONG_CANDIDATE] = "candidate",
    };
    return names[state];
}

/* ---- the gate ---- */

static bool has_waited(const struct repl *r, msec_t ms)
{
    const struct strong *s = &r->strong;
    msec_t timeout = strong_timeout(r), limit = ms + store_allowance_ms(r) + r->env.handover_ms;
    if (s->term.exclusive || (s->term.replay_until && r->env.now < s->term.replay_until + timeout))
        return false;
    return r->env.now >= s->lease_until - timeout + limit && r->env.now >= s->waiting_since + limit;
}

bool strong_has_stalled(const struct repl *r)
{
    return has_waited(r, STALL_TIMEOUTS * strong_timeout(r));
}

/* A cluster tolerates a node that is busy for less than the node timeout, so the clients of the others wait for it. */
static bool gives_up_waiting(const struct repl *r)
{
    return strong_has_stalled(r) && has_waited(r, r->config.node_timeout_ms + strong_timeout(r));
}

static const char *save_failure(struct repl *r)
{
    struct strong *s = &r->strong;
    (void)snprintf(s->text, sizeof(s->text), STRONG_SAYS "this node can't save strong.conf (%s). Check the free space "
                   "and the permissions of its directory", s->store.failure);
    return s->text;
}

static const char *void_reason(struct repl *r)
{
    struct strong *s = &r->strong;
    const char *missing = r->config.strong_never_founds ? "has no strong.conf, and strong-bootstrap is off"
                                                        : "has no strong.conf although its shard already exists";
    (void)snprintf(s->text, sizeof(s->text),
                   STRONG_SAYS
                   "this master may lack acknowledged writes, because it %s. "
                   "Promote a member of the shard. If none is left, back up each node and run REPLICATION FORCE on "
                   "the one with the newest data to accept a possible loss",
                   s->why_retired ? s->why_retired : missing);
    return s->text;
}

static const char in_doubt[] =
    STRONG_SAYS "this member may have lost its last writes in a reboot, and waits for the other members";

static const char leaving[] =
    STRONG_SAYS "this replica is leaving its shard, because it is slower than another member. Read from the master";

/* A member that is leaving still sends the replies to the reads that it has accepted. */
static bool may_send_held(const char *refusal)
{
    return !refusal || refusal == leaving;
}

static const char *master_refusal(struct repl *r)
{
    const struct strong *s = &r->strong;
    if (s->store.failure[0] && (store_blocks(r) || !s->term.announced))
        return save_failure(r);
    if (s->doubt)
        return in_doubt;
    if (term_is_blocked(r))
        return STRONG_SAYS "a member does not answer, and min-replicas-to-write forbids continuing without it. Bring "
                           "it back, add a replica, or lower min-replicas-to-write";
    if (gives_up_waiting(r))
        return STRONG_SAYS "a member does not answer, and no majority of the witnesses has allowed this master to "
                           "continue without it. Restore the network or restart the missing nodes. If they are gone "
                           "for good, run REPLICATION FORCE to accept a possible loss";
    return NULL;
}

static const char *member_refusal(struct repl *r)
{
    const struct strong *s = &r->strong;
    if (s->store.failure[0] && store_blocks(r))
        return save_failure(r);
    if (s->refuses)
        return s->refuses;
    if (s->doubt)
        return in_doubt;
    if (repl_link_up(r) ? gives_up_waiting(r) : r->env.now >= s->lease_until)
        return STRONG_SAYS "this replica has no lease from its master, so its data may be stale. Retry, or read from "
                           "the master";
    return s->link.leaving_since ? leaving : NULL;
}

static const char *outside_reason(struct repl *r)
{
    const struct strong *s = &r->strong;
    if (s->store.failure[0])
        return save_failure(r);
    if (r->whole_to >= 0 || r->link.omit.lacks)
        return STRONG_SAYS "this replica can't be a member, because it lacks commands or keys of its master. See "
                           "DOCTOR";
    if (repl_link_up(r) && s->link.to_replica)
        return STRONG_SAYS "a replica of a replica can't be a member. Point it at the master, or set `strong no`";
    if (repl_link_up(r) && !s->master_is_strong)
        return STRONG_SAYS "the master of this replica is not in strong mode. Set `strong yes` there, or `strong no` "
                           "here";
    return STRONG_SAYS "this replica is not a member of its shard, so its data may be stale. It joins when it has "
                       "caught up with a serving master. If the shard has none and no member is left, see REPLICATION "
                       "FORCE";
}

static const char *const founding_reason =
    STRONG_SAYS "this master is waiting for its first replica with `strong yes`. Add one, or run REPLICATION FORCE to "
                "start the shard with a single node";

static const char *refusal(struct repl *r)
{
    switch (repl_strong_state(r)) {
    case STRONG_OFF: return NULL;
    case STRONG_FOUNDING: return r->strong.founding_open ? NULL : founding_reason;
    case STRONG_MASTER: return master_refusal(r);
    case STRONG_DEPOSED:
        if (r->strong.term.waits_for_author)
            return STRONG_SAYS "this member has started as a master, but another node was its shard's last master. "
                               "Make it a replica of that node. If that node has lost its data, run REPLICAOF NO ONE";
        return STRONG_SAYS "another member has the right to continue without this master. Make this node a replica of "
                           "that member. If it is gone for good, run REPLICATION FORCE to accept a possible loss";
    case STRONG_VOID: return void_reason(r);
    case STRONG_OUTSIDE: return outside_reason(r);
    case STRONG_JOINING: return STRONG_SAYS "this replica is joining its shard. Retry, or read from the master";
    case STRONG_MEMBER: return member_refusal(r);
    case STRONG_CANDIDATE: return STRONG_SAYS "this replica is being promoted. Retry";
    }
    PANIC("no such state");
}

void strong_update_gate(struct repl *r)
{
    struct strong *s = &r->strong;
    const char *before = s->refusal;
    s->refusal = refusal(r);
    if (!may_send_held(s->refusal) && may_send_held(before) && s->id)
        strong_close_held(r, s->refusal);
    if (r->replica || s->refusal == before)
        return;
    if (s->refusal)
        repl_trace(r, REPL_WARNING, "Refusing data commands. %s.", s->refusal);
    else
        repl_trace(r, REPL_NOTICE, STRONG_SAYS "serving data commands.");
}

const char *repl_strong_refusal(const struct repl *r)
{
    return r->strong.refusal;
}

/* ---- the fence ---- */

/* An exclusive master is alone, or refuses writes and has none that the other member lacks. */
struct strong_fence repl_strong_fence(const struct repl *r)
{
    const struct strong *s = &r->strong;
    return (struct strong_fence){
        .on = s->on && !s->founding_open,
        .serving = may_send_held(s->refusal),
        .incarnation = s->id,
        .commit = s->term.exclusive ? history_offset(r) : s->on ? s->commit : -1,
        .lease_until = s->term.exclusive ? REPL_NEVER : strong_is_full(r) ? s->lease_until : 0,
    };
}

bool repl_strong_committed(const struct repl *r, int64_t offset)
{
    const struct strong *s = &r->strong;
    bool alone = s->term.exclusive && s->membership.n == 1;
    return s->term.active && !s->refusal && offset <= (alone ? history_offset(r) : s->commit);
}

bool repl_may_hide_expired(const struct repl *r)
{
    return !r->strong.on;
}

msec_t repl_strong_current_at(const struct repl *r)
{
    return r->strong.lease_until - strong_timeout(r);
}

/* ---- other queries ---- */

/* An operator has asked for the stop that min-replicas-to-write causes, and no election repairs a full disk. */
static bool lacks_member(const struct repl *r)
{
    const struct strong *s = &r->strong;
    if (may_send_held(s->refusal) || !(s->membership.shard || s->shard_seen) || s->master_of_other_shard)
        return false;
    return !s->store.failure[0] && !term_is_blocked(r);
}

struct strong_record repl_strong_record(const struct repl *r)
{
    const struct strong *s = &r->strong;
    return (struct strong_record){
        .map_line = buf_bytes(&s->map_line),
        .version = s->map_line_version,
        .shard = s->membership.shard ? s->membership.shard : s->shard_seen,
        .number = s->membership.shard ? s->membership.number : s->number_seen,
        .committed = s->term.announced && !s->refusal && s->commit >= s->term.membership_end,
        .has_committed = s->term.has_committed,
        .foreign_master = s->master_of_other_shard,
        .starting = r->config.strong && !r->started,
        .resume_after_ms = lacks_member(r) ? r->config.strong_resume_ms : 0,
        .needs_votes = r->replica && strong_is_full(r) && strong_needs_votes(r),
        .witnesses_n = s->id ? s->membership.witnesses_n : 0,
        .witnesses = s->membership.witnesses,
    };
}

bool repl_strong_needs_successor(const struct repl *r)
{
    enum strong_state state = repl_strong_state(r);
    return state == STRONG_VOID || state == STRONG_DEPOSED;
}

const char *repl_strong_disable_refusal(const struct repl *r)
{
    const struct strong_term *t = &r->strong.term;
    if (t->followers_n == 0 && !(t->proposed && t->proposal.n > 1))
        return NULL;
    return STRONG_SAYS "this master's shard has other members. Set `strong no` on its replicas first";
}

enum repl_member strong_member_of(const struct repl *r, const struct replica *p)
{
    const struct member *m = r->strong.term.active ? membership_find(&r->strong.membership, p->strong.id) : NULL;
    return !m ? REPL_MEMBER_NO : m->full ? REPL_MEMBER_FULL : REPL_MEMBER_JOINING;
}

static const char *warning(const struct repl *r)
{
    const struct strong *s = &r->strong;
    if (s->founding_open && s->on)
        return founding_reason;
    if (s->store.failure[0])
        return STRONG_SAYS "this node can't save strong.conf, so its shard can't change. The log has the cause";
    if (s->term.exclusive && s->membership.n > 1)
        return STRONG_SAYS "a member does not answer. This master serves reads, but min-replicas-to-write forbids "
                           "writes";
    return NULL;
}

void repl_strong_view(const struct repl *r, msec_t now, struct strong_view *ret_view)
{
    const struct strong *s = &r->strong;
    const struct membership *m = &s->membership;
    struct strong_fence fence = repl_strong_fence(r);
    uint64_t master = !r->replica ? s->id : repl_link_up(r) ? s->link.id : 0;
    *ret_view = (struct strong_view){
        .state = repl_strong_state(r),
        .shard = m->shard,
        .incarnation = s->id,
        .membership = m->number,
        .members = membership_count_full(m),
        .joining = m->n - membership_count_full(m),
        .witnesses = m->witnesses_n,
        .witnesses_heard = witnesses_usable(r, master, true, now),
        .can_fail_over = 2 * witnesses_usable(r, 0, true, now) > m->witnesses_n,
        .master_is_strong = r->replica && s->master_is_strong,
        .refused_by_member = !s->on && !r->replica && s->refused_at && now - s->refused_at < STRONG_REFUSED_MS,
        .rival_shard = s->term.active && s->rival_at && now - s->rival_at < STRONG_REFUSED_MS,
        .timeout_ms = strong_timeout(r),
        .commit = fence.commit,
        .lease_ms = fence.lease_until > now ? sooner(fence.lease_until - now, strong_timeout(r)) : 0,
        .drops = s->drops,
        .in_doubt = s->doubt != 0,
        .resumed = s->resumed,
        .reason = s->refusal ? s->refusal : warning(r),
    };
}
