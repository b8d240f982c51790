/* Commits a change of the map: Paxos, once for each version (parts 1 and 3 of tests/model/ownership.pml).
 *
 *     idle --a change is wanted--> ASK --a majority has voted--> PROPOSE --a majority has accepted--> commit
 *       ^___ refused, too slow, or another version has arrived ___|
 *
 * Each answer follows the save that it depends on, because a step's SAVE precedes its frames. */
#include "cluster/machine.h"

#include "cluster/forget.h"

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

/* A forced map without voters ends the map, and needs nobody. */
static bool is_majority(const struct ownership_map *m, unsigned n)
{
    return 2 * n > m->voters || !m->voters;
}

static bool has_majority(const struct cluster *c, const struct ownership_map *m)
{
    unsigned reachable = 0;
    for (size_t i = 0; i < m->n; i++) {
        const struct cluster_node *n = m->lines[i].n_slots ? node_find(c, m->lines[i].master) : NULL;
        reachable += n && (!node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) || cluster_node_is_alive(c, n, 0));
    }
    return is_majority(m, reachable);
}

/* With slow disks or links, a round outlasts the fixed delays, and rivals would interrupt each other forever. So after
 * a slow round has been lost, they grow with its duration until the next version. */
static void note_lost_round(struct cluster *c)
{
    struct ownership_round *r = &c->ownership.round;
    msec_t took = c->now - r->entered_at;
    if (r->request && took > RIVAL_MS)
        r->backoff_ms = max_ms(r->backoff_ms, min_ms(took * 8, c->config.node_timeout_ms));
}

/* ---- the voter ---- */

/* Votes, or with NOTE_PROPOSE accepts. Returns whether this node has agreed, now or earlier. */
static bool agree(struct cluster *c, const struct cluster_node *n, uint64_t flags, uint64_t epoch, struct bytes text)
{
    struct ownership *o = &c->ownership;
    if (epoch < c->last_vote_epoch || (flags & NOTE_PROPOSE && !map_is_change(o->map, text)))
        return false;
    if (epoch == c->last_vote_epoch && !(flags & NOTE_PROPOSE))
        return memcmp(c->last_vote_for, n->name, CLUSTER_NAME) == 0;
    if (flags & NOTE_PROPOSE) {
        set_text(&o->accepted, text);
        o->accepted_epoch = epoch;
        o->pending_at = c->now;
    }
    c->last_vote_epoch = epoch;
    c->current_epoch = epoch > c->current_epoch ? epoch : c->current_epoch;
    memcpy(c->last_vote_for, n->name, CLUSTER_NAME);
    save_durable(c);
    if (n != c->me) {
        note_lost_round(c);
        o->round.collisions += o->round.request != 0;
        round_stop(c);
        o->round.start_at = c->now + max_ms(RIVAL_MS, o->round.backoff_ms / 2);
    }
    return true;
}

void round_answer(struct cluster *c, struct cluster_node *n, const struct frame *f, struct bytes proposal)
{
    struct ownership *o = &c->ownership;
    uint64_t flags = n->ownership.said.flags, request = flags & (NOTE_ASK | NOTE_PROPOSE);
    const struct cluster_node *master = flags & NOTE_IF_FAILED && f->master ? node_find(c, f->master) : NULL;
    if (master)
        n->vote_asked_at = c->now; /* keeps the FAIL flag of that master (failure.c) */
    if (!request || (flags & NOTE_IF_LOST && has_majority(c, o->map)) ||
        (flags & NOTE_IF_FAILED && (!master || !node_is(master, CLUSTER_NODE_FAIL) || failure_over(c, master))))
        return;
    o->answer.flags = request | (agree(c, n, flags, o->answer.epoch, proposal) ? NOTE_AGREED : NOTE_REFUSED);
    if (o->answer.flags == (NOTE_ASK | NOTE_AGREED) && f->master && !map_naming(o->map, n->name))
        trace(c, CLUSTER_TRACE_NOTICE, "Failover auth granted to %.40s for epoch %llu", n->name,
              (unsigned long long)o->answer.epoch);
    if (o->answer.flags == (NOTE_PROPOSE | NOTE_AGREED) && n->master == c->me &&
        memmem(proposal.p, proposal.n, c->me->shard, CLUSTER_NAME))
        c->manual.paused_until = max_ms(c->manual.paused_until, c->now + OWN_VOTE_MS);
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

static void count_answer(struct ownership_round *r, uint16_t line, uint64_t accepted_epoch, struct bytes accepted)
{
    r->answers += !bit_get(r->answered, line);
    bit_set(r->answered, line);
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
    r->refused |= !(m->flags & NOTE_AGREED);
    if (m->flags & NOTE_AGREED && (!accepted.n || map_is_change(c->ownership.map, accepted))) {
        n->ownership.asked_in = 0;
        count_answer(r, n->ownership.line, m->accepted_epoch, accepted);
    }
}

static void ask_voters(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    const struct ownership_map *m = deciders(o);
    r->again_at = c->now + ASK_AGAIN_MS;
    for (size_t i = 0; i < m->n; i++) {
        struct cluster_node *n = m->lines[i].n_slots ? node_find(c, m->lines[i].master) : NULL;
        if (!n || bit_get(r->answered, (unsigned)i))
            continue;
        bool is_first = n->ownership.asked_in != r->serial;
        n->ownership.asked_in = r->serial;
        n->ownership.line = (uint16_t)i;
        if (n != c->me && (is_first || !n->n_probes))
            probe(c, n);
        else if (n == c->me && agree(c, n, r->request, r->epoch, buf_bytes(&r->text)))
            count_answer(r, (uint16_t)i, o->accepted_epoch, buf_bytes(&o->accepted));
    }
}

static void enter(struct cluster *c, uint64_t request)
{
    struct ownership_round *r = &c->ownership.round;
    if (!r->request)
        save_durable(c);
    r->request = request;
    r->entered_at = c->now;
    r->serial++;
    r->answers = 0;
    r->refused = false;
    memset(r->answered, 0, sizeof r->answered);
    ask_voters(c);
}

/* Leaves the wanted lines in c->text. */
static enum change_need need_of(struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    buf_clear(&c->text);
    enum change_need need = change_write(c, &c->text);
    bool is_overdue = (o->unsettled || o->accepted.n) && c->now - o->pending_at >= OUTCOME_MS && c->loaded;
    return need == CHANGE_NONE && is_overdue ? CHANGE_SOON : need;
}

static uint64_t conditions_of(const struct cluster *c)
{
    return c->election.state == ELECTION_STANDING && !c->election.forced ? NOTE_IF_FAILED : 0;
}

/* Adds this node's orders to the round's text, which may be empty. Returns whether a forced map could be decided. */
static bool choose_forced(struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    struct ownership_round *r = &c->ownership.round;
    set_forced(r, map_apply(m, buf_bytes(&r->text)));
    const struct ownership_map *base = r->forced ? r->forced : m;
    if (base->version > m->version + 1 && has_majority(c, base))
        return true; /* Another node may have committed that one. */
    buf_clear(&c->text);
    map_write_header(m->id, base->version + MAP_FORCED_STEP + prng_below(&c->rng, MAP_FORCED_STEP / 2), m->version,
                     base->ended, &c->text);
    (void)buf_append(&c->text, map_text_lines(buf_bytes(&r->text)));
    set_forced(r, change_write_forced(c, base, &c->text) ? map_apply(m, buf_bytes(&c->text)) : NULL);
    set_text(&r->text, buf_bytes(&c->text));
    return r->forced && has_majority(c, r->forced);
}

/* A replica that did not stand when it asked has not shown the voters that its master has failed. */
static bool choose_own(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    if (need_of(c) == CHANGE_NONE || conditions_of(c) & ~o->round.request)
        return false;
    if (c->repl.strong.on && c->election.state == ELECTION_STANDING) {
        election_won(c, o->round.epoch); /* It proposes once the witnesses have promoted it. */
        return false;
    }
    map_write_header(o->map->id, o->map->version + 1, o->map->version, o->must_end, &o->round.text);
    change_write_renewals(c, &o->round.text);
    return buf_append(&o->round.text, buf_bytes(&c->text)) == 0;
}

static void propose(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    bool is_chosen = o->round.forced ? choose_forced(c) : o->round.text.n || choose_own(c);
    if (!is_chosen || !map_is_change(o->map, buf_bytes(&o->round.text)))
        return round_stop(c);
    o->unsettled = true;
    o->pending_at = c->now;
    enter(c, NOTE_PROPOSE);
}

/* A voter's own change adds no voter, so the same number of them means the same voters. */
static void commit(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    struct bytes text = arena_copy(&c->out->arena, buf_bytes(&r->text));
    struct ownership_map *next = map_apply(o->map, text);
    bool repeats = !r->forced && !r->text_epoch && o->named && o->named->n_slots && next->voters == o->map->voters;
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
    if (!r->waiting && need != CHANGE_NONE && (need == CHANGE_SOON || r->collisions)) {
        msec_t limit = min_ms((((msec_t)o->map->voters * 2) + 4) << min_ms(r->collisions, 8), OUTCOME_MS);
        r->start_at = max_ms(r->start_at, c->now) + (msec_t)prng_below(&c->rng, (uint64_t)max_ms(limit, r->backoff_ms));
    }
    r->waiting = need != CHANGE_NONE;
    r->collisions = r->waiting ? r->collisions : 0;
    if (!r->waiting || c->now < r->start_at)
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
        r->epoch = ++c->current_epoch;
        if (c->election.state == ELECTION_STANDING)
            election_log_start(c, r->epoch);
        enter(c, NOTE_ASK | (r->forced ? NOTE_IF_LOST : conditions_of(c)));
    }
}

/* The answer of another voter proves that this node's frames have left, and so that its own answer is saved. Voters
 * ignore a request whose conditions they do not share, so a round also ends after a time. */
void round_step(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    struct ownership_round *r = &o->round;
    bool is_saved = deciders(o)->voters > 1 || (!c->todo_durable && !c->save_step && !c->save_failed);
    if (r->request && is_saved && is_majority(deciders(o), r->answers))
        (r->request & NOTE_ASK ? propose : commit)(c);
    bool is_due = r->request && c->now >= r->again_at;
    bool is_late = is_due && c->now - r->entered_at > OUTCOME_MS << min_ms(r->collisions, 2);
    if (is_late || (r->request && r->refused && (is_due || c->current_epoch > r->epoch))) {
        if (r->refused)
            note_lost_round(c);
        r->collisions++;
        round_stop(c);
    } else if (is_due) {
        ask_voters(c);
    }
    if (!r->request && o->live)
        while_idle(c);
}

msec_t ownership_deadline(const struct cluster *c)
{
    const struct ownership_round *r = &c->ownership.round;
    return max_ms(r->request ? r->again_at : r->waiting ? r->start_at : INT64_MAX, c->now + 1);
}
