/* Strong mode: the life of an incarnation, and changes of mode and role. strong_inner.h has a map of the other files.
 *
 *              JOIN, with a new incarnation          told to be master            wins at the witnesses
 *    OUTSIDE ------------> JOINING ------> MEMBER -------------------> CANDIDATE ----------------------> MASTER
 *       ^                     |             | ^  ^--- loses, or gives up ---+                            |   ^
 *       +-- the incarnation --+-------------+ +--------------------------- told to follow ---------------+   |
 *       |       retires                       |                                                          v   |
 *     VOID <-- a master restarts              +--------------------------- told to follow ------------- DEPOSED
 *              without all of its data
 *
 * A new master starts in FOUNDING. REPLICATION FORCE leads from any state to MASTER. */
#include "replication/inner.h"

msec_t strong_timeout(const struct repl *r)
{
    return r->strong.membership.shard ? r->strong.membership.timeout_ms : strong_configured_timeout(r);
}

msec_t strong_configured_timeout(const struct repl *r)
{
    msec_t ms = r->config.strong_timeout_ms;
    return ms < STRONG_TIMEOUT_MIN_MS ? STRONG_TIMEOUT_MIN_MS : sooner(ms, STRONG_TIMEOUT_MAX_MS);
}

int strong_copies_required(const struct repl *r)
{
    const struct repl_config *c = &r->config;
    return c->min_replicas_max_lag_ms || c->min_replicas_max_staleness_ms ? c->min_replicas : 0;
}

/* Delays drops until a lease that begins now has ended. Clocks may differ in speed by a tenth. */
static void outwait_lease(struct repl *r, msec_t timeout)
{
    msec_t end = r->env.now + timeout + timeout / 10 + 1;
    if (end > r->strong.drop_after)
        r->strong.drop_after = end;
}

void strong_heard_heartbeat(struct repl *r)
{
    r->strong.drop_after = 0; /* Every member has the current timeout, so no longer lease is left. */
    outwait_lease(r, strong_timeout(r));
}

/* No heartbeat follows until all members have done this. */
void strong_set_membership(struct repl *r, const struct membership *m)
{
    struct strong *s = &r->strong;
    if (m->timeout_ms != strong_timeout(r)) {
        s->lease_until = sooner(s->lease_until, r->env.now + m->timeout_ms);
        outwait_lease(r, m->timeout_ms);
    }
    s->membership = *m;
}

/* A heartbeat can wait behind many writes. As long as those advance, the shard is slow but not stalled. */
void strong_note_progress(struct repl *r)
{
    struct strong *s = &r->strong;
    if (s->id && r->env.now >= s->lease_until && repl_strong_fence(r).serving && !s->author_stalled)
        s->waiting_since = r->env.now;
}

void strong_commit(struct repl *r, int64_t offset)
{
    struct strong *s = &r->strong;
    if (offset > s->commit && s->commit < r->quiet_from)
        strong_note_progress(r);
    s->commit = offset;
}

void strong_close_held(struct repl *r, const char *why)
{
    repl_act(r, REPL_STRONG_CLOSE_HELD)->text = arena_printf(&r->arena, "%s", why);
}

void strong_set_map_line(struct repl *r, struct bytes text)
{
    r->strong.map_line_version += !bytes_eq(text, buf_bytes(&r->strong.map_line));
    r->strong.map_line.max = BUF_UNLIMITED;
    buf_clear(&r->strong.map_line);
    (void)buf_append(&r->strong.map_line, text);
}

void strong_done(struct repl *r)
{
    buf_done(&r->strong.map_line);
}

/* ---- incarnations ---- */

uint64_t strong_new_id(struct repl *r)
{
    struct repl_id random;
    uint64_t id = 0;
    while (id == 0 || id == CONTESTED_SEVERAL) {
        ids_next(&r->ids, &random);
        (void)field_take_id(&(struct bytes){ random.hex, 16 }, &id);
    }
    return id;
}

bool strong_is_full(const struct repl *r)
{
    return membership_is_full(&r->strong.membership, r->strong.id);
}

bool repl_strong_is_indispensable(const struct repl *r)
{
    int required = strong_copies_required(r);
    return r->strong.on && required > 0 && r->strong.membership.n - 1 <= required;
}

bool strong_is_released(const struct repl *r, uint64_t id)
{
    const struct strong *s = &r->strong;
    for (size_t i = 0; i < s->released_n && i < sizeof(s->released) / sizeof(*s->released); i++)
        if (s->released[i] == id)
            return true;
    return false;
}

void strong_release(struct repl *r, uint64_t id)
{
    struct strong *s = &r->strong;
    if (id && id != s->id && !strong_is_released(r, id))
        s->released[s->released_n++ % (sizeof(s->released) / sizeof(*s->released))] = id;
}

static void forget_incarnation(struct repl *r)
{
    struct strong *s = &r->strong;
    term_end(r);
    strong_end_candidacy(r);
    strong_set_map_line(r, BYTES(""));
    s->id = s->contested = 0;
    s->doubt = 0;
    s->released_n = 0;
    s->master_of_other_shard = false;
    s->confirmed = s->restarted = s->lost = false;
    s->refuses = NULL;
    s->commit = -1;
    s->membership_end = s->lease_until = s->link.leaving_since = 0;
    store_changed(r, true);
}

void strong_retire(struct repl *r, const char *why)
{
    struct strong *s = &r->strong;
    if (!s->id)
        return;
    repl_trace(r, REPL_NOTICE, STRONG_SAYS "this node is no longer a member of its shard, because it %s.", why);
    strong_close_held(r, "this node is no longer a member of its shard");
    s->retired = retirement_of(s->id, &s->membership);
    s->why_retired = why;
    s->link.told_retired = false;
    forget_incarnation(r);
}

void strong_leave_shard(struct repl *r, const char *why)
{
    struct strong *s = &r->strong;
    if (!s->on)
        return;
    member_withdraw(r, why);
    s->membership = (struct membership){ 0 };
    s->shard_seen = s->number_seen = s->era = 0;
    s->store.damage[0] = 0;
    s->why_retired = NULL;
    store_changed(r, true);
}

/* ---- learning of a drop ---- */

#define COMMITTED_PREFIX "committed:"

static void note_committed(struct repl *r)
{
    struct strong *s = &r->strong;
    if (!s->membership_end || s->commit < s->membership_end)
        return;
    bool same = s->committed.n == s->membership.n && s->committed.timeout_ms == s->membership.timeout_ms;
    for (int i = 0; i < s->membership.n; i++)
        same &= membership_find(&s->committed, s->membership.members[i].id) != NULL;
    s->committed = s->membership;
    s->membership_end = 0;
    if (!same)
        store_changed_without_hurry(r);
}

struct bytes strong_committed_word(struct repl *r)
{
    const struct strong *s = &r->strong;
    if (!s->on || !s->committed.shard || s->committed.shard != s->membership.shard)
        return BYTES("");
    return arena_printf(&r->arena, COMMITTED_PREFIX "%s", membership_format(&s->committed, &r->arena).p);
}

/* Numbers grow along the one committed history, so a later membership without us proves that we were dropped. A member
 * that did not learn this would keep competing with the rightful ones in elections. */
bool strong_heard_committed(struct repl *r, struct bytes word)
{
    struct strong *s = &r->strong;
    struct membership m;
    if (!field_skip(&word, COMMITTED_PREFIX))
        return false;
    if (!s->id || s->term.forced || !membership_parse(word, &m) || m.shard != s->membership.shard ||
        m.number <= s->joined || membership_find(&m, s->id))
        return true;
    strong_retire(r, "was dropped while it was unreachable");
    if (!r->replica)
        replica_drop_all(r, "this master is no longer a member of its shard");
    return true;
}

/* ---- turning the mode on and off ---- */

static void turn_on(struct repl *r)
{
    struct strong *s = &r->strong;
    s->on = true;
    s->commit = -1;
    s->stepped_at = s->waiting_since = s->listening_since = r->env.now;
}

void strong_started(struct repl *r, const struct repl_event *e)
{
    struct strong *s = &r->strong;
    if (r->config.strong)
        turn_on(r);
    store_restore(r, e);
    if (!s->on)
        return;
    strong_heard_heartbeat(r);
    outwait_lease(r, s->committed.timeout_ms); /* A member may not have heard of a shorter timeout yet. */
    if (r->replica || !s->id)
        return;
    if (!strong_is_full(r)) {
        strong_retire(r, "started as a master before it had finished joining");
        return;
    }
    term_begin(r);
    s->term.waits_for_author = s->membership.members[0].id != s->id;
}

/* A replica whose full sync has not begun may never see the line in the stream, so it has to repeat the handshake. */
static void end_shard(struct repl *r)
{
    struct bytes argv[] = { BYTES("PING"), BYTES(STRONG_LINE_PREFIX "off") };
    if (!r->strong.term.announced) /* Otherwise, the held output is committed. */
        strong_close_held(r, "strong mode was turned off before strong.conf was saved");
    history_append_command(r, 2, argv);
    r->strong.ended_shard = r->strong.membership.shard;
    forget_incarnation(r);
    LIST_EACH(&r->known, n)
    {
        struct replica *p = LIST_ITEM(n, struct replica, in_list);
        p->strong.misinformed = p->capa & CAPA_OURO;
    }
    LIST_EACH_SAFE(&r->replicas, n)
    {
        struct replica *p = LIST_ITEM(n, struct replica, in_list);
        p->strong.has_shard = false;
        if (p->state == WAIT_START)
            replica_drop(r, p, true);
    }
}

static void turn_off(struct repl *r)
{
    struct strong *s = &r->strong;
    if (s->term.active && s->membership.n == 1 && s->membership.number >= s->term.number_needed)
        end_shard(r);
    strong_leave_shard(r, "had strong mode turned off");
    s->on = false;
    s->refusal = NULL;
    r->no_replicas_since = r->env.now;
}

void strong_configured(struct repl *r)
{
    struct strong *s = &r->strong;
    if (!r->started || s->on == r->config.strong)
        return;
    repl_trace(r, REPL_NOTICE, "Strong mode is turned %s.", s->on ? "off" : "on");
    if (s->on) {
        turn_off(r);
        return;
    }
    turn_on(r);
    s->founding_open = !r->replica;
    if (repl_link_up(r) || r->link.state == REPL_LINK_HANDSHAKE) { /* the master learns of it in the handshake */
        repl_link_close(r);
        r->link.retry_at = r->env.now;
    }
}

/* ---- promotion ---- */

static uint64_t author(const struct repl *r)
{
    return r->strong.membership.members[0].id;
}

bool strong_needs_votes(const struct repl *r)
{
    return author(r) != r->strong.id && !strong_is_released(r, author(r)) && !r->strong.author_stalled;
}

bool repl_strong_may_promote(const struct repl *r)
{
    const struct strong *s = &r->strong;
    if (!r->replica)
        return true;
    if (!s->on)
        return !s->master_is_strong;
    if (s->master_of_other_shard) /* an election would give us that shard's slots */
        return false;
    if (!strong_is_full(r) || !strong_needs_votes(r))
        return strong_is_full(r);
    if (s->doubt) /* It never asks the witnesses. */
        return false;
    bool handover_possible = repl_link_up(r) && !s->link.to_replica;
    return !s->lost && (handover_possible || witnesses_suffice(r, s->id));
}

const char *strong_promotion_refusal(const struct repl *r)
{
    const struct strong *s = &r->strong;
    if (!s->on || !r->replica || s->was_reset)
        return NULL;
    if (!strong_is_full(r))
        return STRONG_SAYS "this replica is not a full member of its shard and may lack acknowledged writes. Promote a "
                           "member, or run REPLICATION FORCE to accept the loss";
    if (!strong_needs_votes(r))
        return NULL;
    if (s->doubt)
        return STRONG_SAYS "this replica may have lost its last writes in a reboot. Restart the master, or run "
                           "REPLICATION FORCE to accept the loss";
    if (s->lost)
        return STRONG_SAYS "the witnesses have allowed the master to continue without this replica, so it may lack "
                           "acknowledged writes. Promote another member, or run REPLICATION FORCE to accept the loss";
    if (!witnesses_suffice(r, s->id))
        return STRONG_SAYS "the shard has too few witnesses to replace its master. Run FAILOVER on the master. If the "
                           "master is gone for good, run REPLICATION FORCE to accept a possible loss";
    return NULL;
}

/* A replica that the master has dropped would win an election, take the clients and then serve nothing. So it first
 * competes with that master at the witnesses. Safety does not depend on this step. */
bool strong_defers_promotion(struct repl *r)
{
    struct strong *s = &r->strong;
    if (!r->replica) {
        s->term.waits_for_author = false;
        return false;
    }
    if (!s->on && s->master_is_strong)
        repl_trace(r, REPL_WARNING, STRONG_SAYS "promoting a replica with `strong no`. It may lack acknowledged "
                   "writes, and the members of the shard will not follow it.");
    const char *refusal = strong_promotion_refusal(r);
    if (refusal) {
        repl_trace(r, REPL_WARNING, "Refusing the promotion. %s.", refusal);
        return true;
    }
    if (!s->on || s->was_reset || !strong_needs_votes(r))
        return false;
    if (!s->candidate) {
        repl_trace(r, REPL_NOTICE, STRONG_SAYS "asking the witnesses for permission to replace the master.");
        repl_link_close(r);
        s->candidate = true;
        s->votes = (struct votes){ 0 };
    }
    s->candidate_until = r->env.now + 3 * strong_timeout(r) + SECOND_MS;
    return true;
}

void strong_end_candidacy(struct repl *r)
{
    if (!r->strong.candidate)
        return;
    r->strong.candidate = false;
    r->link.retry_at = r->env.now;
}

static void settle_candidate(struct repl *r)
{
    struct strong *s = &r->strong;
    votes_request(r, author(r), &s->votes);
    /* A tie proves that the author has not dropped us, but it stays a member. It will follow only if it has been
     * replaced already. */
    if (votes_are_majority(r, s->votes.won) || (s->left_author && votes_are_tied(r, author(r), &s->votes))) {
        follow_promote(r);
        return;
    }
    s->lost = votes_are_majority(r, s->votes.lost);
    if (!s->lost && r->env.now < s->candidate_until + store_allowance_ms(r) + r->env.handover_ms)
        return;
    const char *why = s->lost ? "the witnesses have allowed the master to continue without this replica"
                              : "no majority of the witnesses has answered";
    repl_trace(r, REPL_WARNING, STRONG_SAYS "this replica was not promoted, because %s.", why);
    repl_note(r, REPL_ABOUT_FAILOVER, "failed: %s", why);
    strong_end_candidacy(r);
}

/* Output that waits only for the lease stays valid, because the lease belongs to the incarnation. */
static void change_role(struct repl *r)
{
    struct strong *s = &r->strong;
    if (s->id && s->commit < r->quiet_from)
        strong_close_held(r, "the role of this node has changed");
    s->candidate = s->was_reset = s->founding_open = false;
    s->refuses = NULL;
    s->ended_shard = 0; /* REPLICATION FORCE may have continued it on the node that this one follows. */
    s->waiting_since = r->env.now;
    LIST_EACH(&r->known, n)
    {
        struct strong_peer *peer = &LIST_ITEM(n, struct replica, in_list)->strong;
        peer->misinformed = peer->enabled;
    }
}

void strong_promoted(struct repl *r)
{
    struct strong *s = &r->strong;
    bool won = s->candidate && votes_are_majority(r, s->votes.won);
    change_role(r);
    member_link_reset(r);
    s->master_is_strong = s->lost = s->author_stalled = s->master_of_other_shard = false;
    if (!strong_is_full(r)) {
        strong_retire(r, "was promoted before it had finished joining");
        return;
    }
    term_begin(r);
    if (won) { /* the old master is not given another timeout */
        struct follower *f = term_follower(r, author(r));
        f->votes = s->votes;
        f->owed = history_offset(r) + 1;
        f->owed_since = r->env.now - strong_timeout(r);
    }
}

void strong_demoted(struct repl *r)
{
    term_end(r);
    change_role(r);
    r->strong.left_author = true;
}

/* ---- REPLICATION FORCE ---- */

/* A replica has no lease until it has joined, which can take as long as a full sync. */
static bool awaits_working_master(const struct repl *r, msec_t now)
{
    enum { SILENT_MS = 3 * SECOND_MS }; /* A master sends something at least once a second. */
    const struct strong_link *l = &r->strong.link;
    return !strong_is_full(r) && r->link.peer && l->id && !l->to_replica && !l->stalled &&
           now - r->link.last_io < SILENT_MS;
}

const char *repl_strong_force_refusal(const struct repl *r, msec_t now)
{
    if (!r->strong.on)
        return "Strong mode is off";
    if (repl_strong_fence(r).lease_until > now)
        return STRONG_SAYS "this node holds a lease, so its shard is working and does not need REPLICATION FORCE";
    if (r->link.state == REPL_LINK_LOADING || (r->link.load_begun && r->link.load_mode == REPL_LOAD_ON_EMPTY))
        return STRONG_SAYS "this replica is loading the data of its master";
    if (awaits_working_master(r, now))
        return STRONG_SAYS "this replica is connected to a live master, whose writes would be lost. If the shard has "
                           "stopped, run REPLICATION FORCE there. To discard that master's data, stop it first";
    return NULL;
}

static uint64_t last_number(const struct strong *s)
{
    return s->membership.shard ? s->membership.number : s->number_seen;
}

void strong_continue_alone(struct repl *r, uint64_t era)
{
    struct strong *s = &r->strong;
    uint64_t shard = s->membership.shard ? s->membership.shard : s->shard_seen;
    uint64_t number = last_number(s) % FORCE_GAP;
    if (!shard && r->replica)
        shard = s->link.shard;
    strong_retire(r, "was forced to become the master");
    s->retired = (struct retirement){ 0 }; /* no old member may use it to become a second master */
    follow_promote(r);
    if (shard && era <= MEMBERSHIP_NUMBER_MAX / 2 / FORCE_GAP)
        term_found(r, shard, (era * FORCE_GAP) + number);
    else
        term_found(r, strong_new_id(r), 0);
    s->term.forced = true;
}

static void force(struct repl *r, struct bytes absent)
{
    const struct strong *s = &r->strong;
    uint64_t era = last_number(s) / FORCE_GAP;
    if (repl_strong_force_refusal(r, r->env.now))
        return;
    bool founds_shard = repl_strong_state(r) == STRONG_FOUNDING;
    strong_continue_alone(r, (era > s->era ? era : s->era) + 1);
    if (founds_shard) {
        repl_trace(r, REPL_WARNING,
                   STRONG_SAYS "REPLICATION FORCE started a new shard with this node as its only member. "
                               "Writes have a single copy until a replica joins.");
        repl_note(r, REPL_ABOUT_FAILOVER, "started a new strong shard without a replica");
        return;
    }
    repl_trace(r, REPL_WARNING, STRONG_SAYS "REPLICATION FORCE made this node the master and only member of its shard. "
               "Acknowledged writes that it does not have are lost.");
    repl_note(r, REPL_ABOUT_FAILOVER, "forced by REPLICATION FORCE");
    resume_note_force(r, absent);
}

/* ---- steps ---- */

void strong_event(struct repl *r, const struct repl_event *e)
{
    switch (e->kind) {
    case REPL_STRONG_SAVED: store_saved(r, e->text); break;
    case REPL_STRONG_DURABLE: store_durable(r, e->n, e->file_id); break;
    case REPL_STRONG_STOPPING: member_stopping(r); break;
    case REPL_STRONG_STOPPED: store_stopped(r, e->n); break;
    case REPL_STRONG_FORCE: force(r, e->text); break;
    case REPL_STRONG_RESUME: resume_in_era(r, e->n, e->text); break;
    case REPL_STRONG_ERA: resume_heard_era(r, e->n); break;
    case REPL_STRONG_RESET:
        strong_leave_shard(r, "was reset");
        r->strong.was_reset = r->replica;
        r->strong.founding_open = false;
        break;
    case REPL_STRONG_MAP: term_tell_map(r, e->text); break;
    case REPL_STRONG_EXISTS:
        if (r->replica)
            member_relay_veto(r, e->n, (uint64_t)e->offset);
        else if (!r->strong.shard_seen && !r->strong.founding_open) /* A replica's handshake is more recent. */
            term_veto(r, e->n, (uint64_t)e->offset);
        break;
    case REPL_WITNESS_HEARD: witnesses_heard(r, &e->witness); break;
    case REPL_WITNESS_GONE: witnesses_gone(r, &e->witness); break;
    case REPL_WITNESS_ANSWER: votes_record(r, &e->witness); break;
    default: PANIC("not an event of strong mode: %d", (int)e->kind);
    }
}

static void check_invariants(const struct repl *r)
{
    const struct strong *s = &r->strong;
    ASSERT(!s->id || membership_find(&s->membership, s->id));
    ASSERT(!s->id || s->id != s->retired.id);
    ASSERT(s->id || (s->lease_until == 0 && s->commit == -1));
    ASSERT(s->commit <= history_offset(r));
    ASSERT(!s->doubt || (s->id && s->refusal && !s->candidate && !s->term.exclusive));
    ASSERT(s->term.active == (s->id && !r->replica));
    ASSERT(!s->term.active || (strong_is_full(r) && r->has_backlog));
    ASSERT(!s->candidate || (r->replica && strong_is_full(r) && r->link.peer == 0));
}

void strong_settle(struct repl *r)
{
    struct strong *s = &r->strong;
    if (s->on && !s->store.clean.files_id) {
        if (s->candidate)
            settle_candidate(r);
        if (r->replica)
            member_settle(r);
        else
            term_settle(r);
        note_committed(r);
        strong_update_gate(r);
        if (r->config.strong_resume_ms)
            resume_note_time(r);
        check_invariants(r);
        s->stepped_at = r->env.now;
        if (r->env.now >= s->tick_at)
            s->tick_at = r->env.now + sooner(strong_timeout(r) / 10, STRONG_ASK_MS);
    }
    if (!s->refusal || repl_link_up(r))
        s->unwritten_from = 0;
    store_flush(r);
}

/* A regular tick drives the waits that need no precision, and shows when the process was paused. */
msec_t strong_deadline(const struct repl *r)
{
    const struct strong *s = &r->strong;
    msec_t t = s->store.dirty && !s->store.saving ? s->store.retry_at : REPL_NEVER;
    if (!s->on || s->store.clean.files_id)
        return t;
    if (r->replica && !repl_link_up(r) && s->lease_until > r->env.now)
        t = sooner(t, s->lease_until);
    return sooner(sooner(t, s->tick_at), term_deadline(r));
}
