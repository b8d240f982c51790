/* Commits a change of the map: Paxos, once for each version (parts 1 and 3 of tests/model/ownership.pml).
 *
 *     idle --a change is wanted--> ASK --a majority has voted--> PROPOSE --a majority has accepted--> commit
 *       ^___ refused, obsolete, or another version has arrived ___|
 *
 * No round ends because of its age, since the next one would need the same saves again. Each answer follows the save
 * that it depends on, because a step's SAVE precedes its frames. The proposer saves its own answer while the other
 * voters save theirs. */
#include "cluster/machine.h"

#include "common/assert.h"

/* The last three grow with the time that saves take. */
enum {
    ASK_AGAIN_MS = 150,
    RIVAL_MS = 200,    /* for a node that has got this node's vote to commit */
    OUTCOME_MS = 1000, /* after which any node that knows a proposal completes it */
    OWN_VOTE_MS = 500, /* for which a master pauses its writes when it agrees to be replaced */
};

static void set_text(struct buf *b, struct bytes text)
{
    buf_clear(b);
    (void)buf_append(b, text);
}

/* With slow links, a round outlasts the delays above, and rivals would interrupt each other forever. So after a slow
 * round has been lost, they grow with its duration until the next version. */
static void note_lost_round(struct cluster *c)
{
    struct ownership_round *r = &c->ownership.round;
    msec_t took = c->now - r->entered_at - save_times_commit_ms(c);
    if (r->request && took > RIVAL_MS)
        r->backoff_ms = max_ms(r->backoff_ms, min_ms(took * 8, c->config.node_timeout_ms));
}

/* ---- the voter ---- */

static void yield(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    note_lost_round(c);
    o->round.collisions += o->round.request != 0;
    round_stop(c);
    o->round.yielded_at = c->now;
    o->round.yields++;
    o->voted_step = c->steps;
}

/* Votes, or with NOTE_PROPOSE accepts. Returns whether this node has agreed, now or earlier. Every PING repeats its
 * request, so a repetition must not cost another save. */
static bool agree(struct cluster *c, const struct cluster_node *n, uint64_t flags, uint64_t epoch, struct bytes text)
{
    struct ownership *o = &c->ownership;
    bool proposes = flags & NOTE_PROPOSE;
    if (epoch < c->last_vote_epoch || (proposes && !map_is_change(o->map, text)))
        return false;
    if (epoch == c->last_vote_epoch && !proposes)
        return memcmp(c->last_vote_for, n->name, CLUSTER_NAME) == 0;
    if (proposes && epoch == o->accepted_epoch && bytes_eq(text, buf_bytes(&o->accepted)))
        return true;
    if (proposes) {
        set_text(&o->accepted, text);
        o->accepted_epoch = epoch;
        o->pending_at = c->now;
    }
    c->last_vote_epoch = epoch;
    c->current_epoch = epoch > c->current_epoch ? epoch : c->current_epoch;
    memcpy(c->last_vote_for, n->name, CLUSTER_NAME);
    if (n == c->me) {
        save_soon(c);
    } else {
        save_durable(c);
        yield(c);
    }
    return true;
}

/* Replicas do not hear each other's requests, and with slow disks each would interrupt the other's saves forever. So a
 * voter leaves new requests unanswered while the proposer that has its vote can be expected to commit. Two
 * halves of the voters can keep waiting for different proposers, so after repeated votes the lower ID goes first. */
static bool is_committed_to_rival(const struct cluster *c, const struct cluster_node *asker, uint64_t epoch)
{
    const struct ownership_round *r = &c->ownership.round;
    if (r->yields > 1 && c->ownership.accepted_epoch != c->last_vote_epoch &&
        memcmp(asker->name, c->last_vote_for, CLUSTER_NAME) < 0)
        return false;
    msec_t since = r->request ? r->entered_at : r->yielded_at, commit_ms = save_times_commit_ms(c);
    return commit_ms > ASK_AGAIN_MS && since && c->now - since < commit_ms && epoch > c->last_vote_epoch &&
           memcmp(c->last_vote_for, asker->name, CLUSTER_NAME) != 0;
}

/* In strong mode, a replica that has won the votes proposes only after the witnesses and the replica itself have saved
 * again. A sibling that stood meanwhile would be promoted too, and one of the two would then need a full sync. */
void round_heard_candidate(struct cluster *c, const struct cluster_node *n)
{
    struct ownership_round *r = &c->ownership.round;
    bool has_our_vote = r->yielded_at && memcmp(c->last_vote_for, n->name, CLUSTER_NAME) == 0;
    if (has_our_vote && n->master && save_times_commit_ms(c) > ASK_AGAIN_MS)
        r->yielded_at = c->now;
}

void round_answer(struct cluster *c, struct cluster_node *n, const struct frame *f, struct bytes proposal)
{
    struct ownership *o = &c->ownership;
    uint64_t flags = n->ownership.said.flags, request = flags & (NOTE_ASK | NOTE_PROPOSE);
    const struct cluster_node *master = flags & NOTE_IF_FAILED && f->master ? node_find(c, f->master) : NULL;
    if (master)
        n->vote_asked_at = c->now; /* keeps the FAIL flag of that master (failure.c) */
    if (flags & (NOTE_IF_LOST | NOTE_TAKEOVER))
        voters_probe(c);
    bool master_has_failed = master && node_is(master, CLUSTER_NODE_FAIL) && !failure_over(c, master);
    bool doubts_failure = flags & NOTE_IF_FAILED && !master_has_failed;
    bool doubts_loss = flags & NOTE_IF_LOST && voters_suffice(c, o->map, voters_test_for_orders(c));
    bool defers = request == NOTE_ASK && is_committed_to_rival(c, n, o->answer.epoch);
    defers |= o->edited && !(flags & NOTE_EDITED); /* A term in the old map would delete the keys of edited slots. */
    if (!request || doubts_failure || doubts_loss || defers)
        return;
    bool agrees = agree(c, n, flags, o->answer.epoch, proposal);
    o->answer.flags = request | (agrees ? NOTE_AGREED : NOTE_REFUSED);
    bool elects_replica = o->voted_step == c->steps && request == NOTE_ASK && f->master && !map_naming(o->map, n->name);
    bool accepts_successor = agrees && request == NOTE_PROPOSE && n->master == c->me &&
                             memmem(proposal.p, proposal.n, c->me->shard, CLUSTER_NAME);
    if (elects_replica)
        trace(c, CLUSTER_TRACE_NOTICE, "Failover auth granted to %.40s for epoch %llu", n->name,
              (unsigned long long)o->answer.epoch);
    if (accepts_successor)
        c->manual.paused_until = max_ms(c->manual.paused_until, c->now + OWN_VOTE_MS + save_times_commit_ms(c));
}

/* Whether the proposal that this node has accepted replaces `master`. Most proposals do not mention its shard. */
bool round_replaces(const struct cluster *c, const struct cluster_node *master)
{
    const struct ownership *o = &c->ownership;
    const struct map_line *line = o->accepted.n ? map_naming(o->map, master->name) : NULL;
    if (!line || !memmem(o->accepted.p, o->accepted.n, line->shard, CLUSTER_NAME))
        return false;
    struct ownership_map *pending = map_apply(o->map, buf_bytes(&o->accepted));
    bool is_replaced = pending && !map_naming(pending, master->name);
    map_free(pending);
    return is_replaced;
}

/* If a voter has accepted this master's replacement or its own, new writes may be lost when that round completes. The
 * wait is limited, because voters that answer PINGs may still be unable to save. It covers the time until the proposal
 * is overdue, and as much again for the round that completes it. */
bool round_delays_lease(const struct cluster *c)
{
    if (c->now - c->lease.ready_since >= 2 * (OUTCOME_MS + save_times_commit_ms(c)))
        return false;
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->ownership.has_successor && c->nodes[i]->ownership.agreed_at >= c->lease.since)
            return true;
    return round_replaces(c, c->me);
}

/* ---- the proposer ---- */

static const struct ownership_map *deciders(const struct ownership *o)
{
    return o->round.forced ? o->round.forced : o->map;
}

static void set_forced(struct ownership_round *r, struct ownership_map *m)
{
    map_free(r->forced);
    r->forced = m;
}

void round_stop(struct cluster *c)
{
    struct ownership_round *r = &c->ownership.round;
    if (r->request)
        save_later(c);
    set_forced(r, NULL);
    r->request = 0;
    r->won = r->waiting = false;
}

static void count_answer(struct ownership_round *r, uint16_t place, uint64_t accepted_epoch, struct bytes accepted)
{
    r->answers += !bit_get(r->answered, place);
    bit_set(r->answered, place);
    if (r->request & NOTE_ASK && accepted.n && accepted_epoch > r->text_epoch) {
        r->text_epoch = accepted_epoch;
        set_text(&r->text, accepted);
    }
}

void round_heard(struct cluster *c, struct cluster_node *n, struct bytes accepted)
{
    struct ownership_round *r = &c->ownership.round;
    const struct ownership_note *m = &n->ownership.said;
    if (n->ownership.asked_in != r->serial || m->epoch != r->epoch || !(m->flags & r->request))
        return;
    if (!(m->flags & NOTE_AGREED) && n->ownership.refused_in != r->serial) {
        n->ownership.refused_in = r->serial;
        r->refusals++;
    }
    if (m->flags & NOTE_AGREED && (!accepted.n || map_is_change(c->ownership.map, accepted))) {
        n->ownership.asked_in = 0;
        count_answer(r, n->ownership.place, m->accepted_epoch, accepted);
    }
}

static void ask_voters(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    const struct ownership_map *m = deciders(o);
    r->again_at = c->now + ASK_AGAIN_MS;
    for (size_t i = 0; i < map_places(m); i++) {
        struct cluster_node *n = voter_at(c, m, i);
        if (!n || bit_get(r->answered, (unsigned)i))
            continue;
        bool is_first = n->ownership.asked_in != r->serial;
        n->ownership.asked_in = r->serial;
        n->ownership.place = (uint16_t)i;
        if (n != c->me && is_first && n->n_probes < PROBES) {
            send_report(c, n); /* A PING that probe() defers would leave only after this node's save. */
        } else if (n != c->me && (is_first || !n->n_probes)) {
            probe(c, n);
        } else if (n == c->me && agree(c, n, r->request, r->epoch, buf_bytes(&r->text))) {
            count_answer(r, (uint16_t)i, o->accepted_epoch, buf_bytes(&o->accepted));
            r->has_own_answer = true;
        }
    }
}

/* A proposal leaves only after its epoch is saved, so that a restart cannot use that epoch for another one. */
static void enter(struct cluster *c, uint64_t request)
{
    struct ownership_round *r = &c->ownership.round;
    if (request & NOTE_ASK)
        save_soon(c);
    else if (c->todo_soon)
        save_durable(c);
    r->request = request;
    r->entered_at = c->now;
    r->serial++;
    r->answers = r->refusals = 0;
    r->has_own_answer = false;
    memset(r->answered, 0, sizeof r->answered);
    ask_voters(c);
}

/* Whether this node must start a round to learn the outcome of a proposal. */
static bool outcome_is_overdue(const struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    msec_t limit = OUTCOME_MS + save_times_commit_ms(c);
    if (!c->loaded)
        return false;
    if (o->unsettled || o->accepted.n)
        return c->now - o->pending_at >= limit;
    /* This master may have been replaced. The voters that know the proposal may be unable to open connections, in which
     * case they cannot complete it, while their answers keep renewing the lease. */
    return c->me->n_slots && o->reported_at && c->now - o->reported_at >= limit;
}

/* Leaves the wanted lines in c->text. */
static enum change_need need_of(struct cluster *c)
{
    buf_clear(&c->text);
    enum change_need need = change_write(c, &c->text);
    return need == CHANGE_NONE && outcome_is_overdue(c) ? CHANGE_SOON : need;
}

static uint64_t conditions_of(const struct cluster *c)
{
    return c->election.state == ELECTION_STANDING && !c->election.forced ? NOTE_IF_FAILED : 0;
}

static bool has_majority(const struct cluster *c, const struct ownership_map *m)
{
    return voters_suffice(c, m, change_has_order(c) ? voters_test_for_orders(c) : VOTERS_UNSUSPECTED);
}

/* Adds this node's orders to `accepted`, which may be empty, and leaves the proposal in c->text. Returns the map whose
 * voters decide it, or NULL if there is no order or too few of them are reachable. A claim leaves the lost masters
 * their other slots, so only the reachable voters can decide it. */
static struct ownership_map *force(struct cluster *c, struct bytes accepted)
{
    const struct ownership_map *m = c->ownership.map;
    struct ownership_map *pending = map_apply(m, accepted);
    const struct ownership_map *base = pending ? pending : m;
    buf_clear(&c->text);
    if (pending && pending->version > m->version + 1 && has_majority(c, pending)) {
        (void)buf_append(&c->text, accepted); /* Another node may have committed that one. */
        return pending;
    }
    map_write_header(m->id, base->version + MAP_FORCED_STEP + prng_below(&c->rng, MAP_FORCED_STEP / 2), m->version,
                     base->ended, &c->text);
    (void)buf_append(&c->text, map_text_lines(accepted));
    struct ownership_map *next = change_write_forced(c, base, &c->text) ? map_apply(m, buf_bytes(&c->text)) : NULL;
    if (next && change_claims(c, base))
        voters_omit_unreachable(c, next);
    map_free(pending);
    if (next && has_majority(c, next))
        return next;
    map_free(next);
    return NULL;
}

static bool choose_forced(struct cluster *c)
{
    struct ownership_round *r = &c->ownership.round;
    set_forced(r, force(c, buf_bytes(&r->text)));
    set_text(&r->text, buf_bytes(&c->text));
    return r->forced != NULL;
}

/* A replica that did not stand when it asked has not shown the voters that its master has failed. */
static bool choose_own(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    if (need_of(c) == CHANGE_NONE || conditions_of(c) & ~o->round.request)
        return false;
    if (c->repl.strong.on && c->election.state == ELECTION_STANDING && !resumption_is_due(c)) {
        election_won(c, o->round.epoch); /* It proposes once the witnesses have promoted it. */
        return false;
    }
    map_write_header(o->map->id, o->map->version + 1, o->map->version, o->must_end, &o->round.text);
    change_write_renewals(c, &o->round.text);
    return buf_append(&o->round.text, buf_bytes(&c->text)) == 0;
}

/* A master keeps votes that it cannot use yet: an import is still being paused, or a slow save has ended its lease. */
static void propose(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    bool is_chosen = o->round.forced ? choose_forced(c) : o->round.text.n || choose_own(c);
    if (!is_chosen || !map_is_change(o->map, buf_bytes(&o->round.text))) {
        bool keeps_votes = !is_chosen && o->round.request == NOTE_ASK && !c->me->master;
        round_stop(c);
        o->round.won = keeps_votes;
        return;
    }
    o->unsettled = true;
    o->pending_at = c->now;
    enter(c, NOTE_PROPOSE);
}

static void commit(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    struct bytes text = arena_copy(&c->out->arena, buf_bytes(&r->text));
    struct ownership_map *next = map_apply(o->map, text);
    ASSERT(next && next->version > o->map->version);
    bool repeats = !r->forced && !r->text_epoch && o->named && o->named->n_slots && map_has_same_voters(o->map, next);
    ownership_adopt(c, next, text);
    r->collisions = 0;
    r->won = repeats && o->live;
    ownership_announce(c);
}

/* The delay grows with the number of voters, because that many nodes may want the same change. */
static void while_idle(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    enum change_need need = need_of(c);
    if (need == CHANGE_NONE && !r->won && handoff_needs_votes(c))
        need = CHANGE_NOW;
    if (r->yielded_at && c->now - r->yielded_at < max_ms(RIVAL_MS, r->backoff_ms / 2) + save_times_commit_ms(c)) {
        r->waiting = false;
        return;
    }
    if (!r->waiting && need != CHANGE_NONE && !r->won && (need == CHANGE_SOON || r->collisions)) {
        msec_t limit = min_ms((((msec_t)o->map->voters * 2) + 4) << min_ms(r->collisions, 8), OUTCOME_MS);
        r->start_at = max_ms(r->start_at, c->now) + (msec_t)prng_below(&c->rng, (uint64_t)max_ms(limit, r->backoff_ms));
    }
    r->waiting = need != CHANGE_NONE;
    r->collisions = r->waiting ? r->collisions : 0;
    if (!r->waiting || r->held || c->now < r->start_at)
        return;
    buf_clear(&r->text);
    r->lacks_voters = !has_majority(c, o->map) && !choose_forced(c);
    buf_clear(&r->text);
    r->text_epoch = 0;
    if (r->lacks_voters) {
        round_stop(c);
        r->start_at = c->now + CRON_MS;
    } else if (r->won && !r->forced) {
        propose(c);
    } else {
        r->won = false;
        r->epoch = ++c->current_epoch;
        if (c->election.state == ELECTION_STANDING)
            election_log_start(c, r->epoch);
        enter(c, NOTE_ASK | (r->forced ? NOTE_IF_LOST : conditions_of(c)));
    }
}

/* Whether the round is no longer wanted, or another kind of round could succeed in its place. One that merely lacks
 * voters continues, because they may be saving their answers. */
static bool is_obsolete(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    if (r->request & NOTE_ASK) {
        bool is_wanted = need_of(c) != CHANGE_NONE || handoff_needs_votes(c) || c->lease.earning;
        if (!is_wanted || (!r->forced && (r->request & NOTE_IF_FAILED) != conditions_of(c)))
            return true;
    }
    bool can_commit = has_majority(c, o->map), can_finish = r->forced ? has_majority(c, r->forced) : can_commit;
    if (r->forced && can_commit && (r->request & NOTE_ASK || !can_finish))
        return true;
    struct ownership_map *other = can_finish ? NULL : force(c, BYTES(""));
    bool can_force = other != NULL;
    map_free(other);
    r->lacks_voters = !can_finish && !can_force;
    return can_force;
}

/* Masters that restart together often ask in the same epoch and refuse each other. A voter that is still saving can
 * decide between them. */
static bool is_refused(const struct cluster *c)
{
    const struct ownership_round *r = &c->ownership.round;
    const struct ownership_map *m = deciders(&c->ownership);
    bool may_win = c->lease.starting && c->current_epoch == r->epoch &&
                   voters_are_majority(m, m->voters - r->refusals) &&
                   c->now - r->entered_at < save_times_commit_ms(c) * 3 / 4;
    return r->refusals && !may_win;
}

/* After a restart of several masters, one proposal can give all of them a term. A master that has just saved its vote
 * needs a moment to ask for one, and with slow disks that is much cheaper than another commit. */
static bool awaits_renewals(struct cluster *c)
{
    const struct ownership_round *r = &c->ownership.round;
    msec_t commit_ms = save_times_commit_ms(c);
    if (!c->lease.starting || r->forced || is_refused(c) || r->text.n || commit_ms <= ASK_AGAIN_MS ||
        c->now - r->entered_at > (commit_ms / 2) + RIVAL_MS)
        return false;
    bool awaits = false;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        bool may_be_up = (n->to && n->to->up) || c->now - c->awake_since < RIVAL_MS; /* It may have just started. */
        if (n == c->me || !n->n_slots || !may_be_up || n->ownership.said.term || n->ownership.said.renews)
            continue;
        awaits = true;
        if (c->now >= r->again_at)
            probe(c, n);
    }
    return awaits;
}

/* This node's own answer counts once it is saved. If only that is missing, the save need not wait any longer. */
static void advance(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    if (r->request & NOTE_ASK && voters_are_majority(deciders(o), r->answers) && !awaits_renewals(c))
        propose(c);
    if (!(r->request & NOTE_PROPOSE) || !voters_are_majority(deciders(o), r->answers))
        return;
    bool is_saved = !c->todo_durable && !c->todo_soon && !c->save_step && !c->save_failed;
    if (is_saved || (r->answers > 1 && voters_are_majority(deciders(o), r->answers - r->has_own_answer)))
        commit(c);
    else if (c->todo_soon)
        save_durable(c);
}

void round_step(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    advance(c);
    bool is_due = r->request && c->now >= r->again_at;
    if (r->request && is_refused(c) && (is_due || c->current_epoch > r->epoch)) {
        note_lost_round(c);
        r->collisions++;
        round_stop(c);
        r->start_at = c->now + (save_times_commit_ms(c) / 2);
    } else if (is_due && is_obsolete(c)) {
        round_stop(c);
    } else if (is_due) {
        ask_voters(c);
    }
    if (r->request || !o->live)
        return;
    while_idle(c);
    if (r->request && r->answers == deciders(o)->voters) /* No other voter's answer will cause the next step. */
        advance(c);
}

msec_t ownership_deadline(const struct cluster *c)
{
    const struct ownership_round *r = &c->ownership.round;
    return max_ms(r->request ? r->again_at : r->waiting ? r->start_at : INT64_MAX, c->now + 1);
}
