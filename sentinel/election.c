/* Elects the Sentinel that leads a failover, in the manner of Raft's leader election (Ongaro and Ousterhout, 2014).
 *
 * Each master has one ballot, which holds this Sentinel's vote in the newest epoch in which it has voted. A Sentinel
 * waits for its turn, opens a new epoch, votes for itself and polls the others. It wins with a majority, and it
 * withdraws when the time is up, when the vote is split, or when it has voted for a rival in a newer epoch. */
#include <inttypes.h>
#include <string.h>

#include "common/assert.h"
#include "sentinel/inner.h"

enum {
    TURN_MS = 100,   /* This is enough to save a vote and send a request before the next Sentinel has its turn. */
    REPLY_POLLS = 5, /* A reply is valid for this many polling intervals. */
};

static struct vote vote_of(uint64_t epoch, struct bytes candidate)
{
    ASSERT(candidate.n == SENTINEL_ID_LEN);
    struct vote v = { .epoch = epoch };
    memcpy(v.candidate, candidate.p, candidate.n);
    return v;
}

/* ---- the voter ---- */

void election_observe_epoch(struct sentinel *s, struct master *m, uint64_t epoch)
{
    if (epoch <= s->epoch)
        return;
    s->epoch = epoch;
    save(s);
    tell_text(s, SENTINEL_WARNING, "+new-epoch", m, "%" PRIu64, epoch);
}

void election_request_vote(struct sentinel *s, struct master *m, uint64_t epoch, struct bytes candidate)
{
    election_observe_epoch(s, m, epoch);
    bool is_open = epoch == s->epoch && epoch > m->ballot.vote.epoch;
    if (!is_open)
        return;
    m->ballot = (struct ballot){ .vote = vote_of(epoch, candidate), .cast_at = s->env.now };
    save(s); /* A Sentinel that forgot its vote in a restart could vote twice. */
    tell_text(s, SENTINEL_WARNING, "+vote-for-leader", m, "%s %" PRIu64, m->ballot.vote.candidate, epoch);
}

/* ---- polls ---- */

void election_poll(struct sentinel *s, struct instance *i)
{
    const struct master *m = i->master;
    bool wants_vote = m->state != FAILOVER_NONE;
    const char *port = arena_printf(&s->arena, "%d", m->i.at.port).p;
    const char *epoch = arena_printf(&s->arena, "%" PRIu64, wants_vote ? m->failover_epoch : s->epoch).p;
    if (!ask_instance(s, i, REPLY_IS_DOWN, "SENTINEL", "is-master-down-by-addr", shown_host(s, &m->i.at), port, epoch,
                      wants_vote ? s->id : "*", NULL))
        return;
    peer_of(i)->polled_at = s->env.now;
    peer_of(i)->polled_epoch = m->failover_epoch;
}

void election_record_reply(struct sentinel *s, struct peer *p, bool down, struct bytes candidate, uint64_t epoch)
{
    p->says_down = down;
    p->reply_expires = s->env.now + REPLY_POLLS * s->periods.ask;
    if (candidate.n != SENTINEL_ID_LEN)
        return;
    bool is_news = epoch != p->vote.epoch;
    p->vote = vote_of(epoch, candidate);
    if (is_news)
        note(s, SENTINEL_NOTICE, "In epoch %" PRIu64 ", Sentinel %s supports %s.", epoch, p->i.name, p->vote.candidate);
}

/* ---- the candidate ---- */

static void stand_in_current_epoch(struct sentinel *s, struct master *m)
{
    m->failover_epoch = s->epoch;
    election_request_vote(s, m, s->epoch, bytes_of_str(s->id));
}

void election_open(struct sentinel *s, struct master *m, enum cause cause)
{
    ASSERT(m->state == FAILOVER_NONE);
    /* A configuration file can hold epochs above the current one, and the result must outrank all of them. */
    uint64_t used = m->config_epoch > m->ballot.vote.epoch ? m->config_epoch : m->ballot.vote.epoch;
    election_observe_epoch(s, m, (s->epoch > used ? s->epoch : used) + 1);
    failover_prepare(s, m, cause);
    stand_in_current_epoch(s, m);
}

static bool supports_us(const struct sentinel *s, const struct master *m, const struct vote *v)
{
    return v->epoch == m->failover_epoch && strcmp(v->candidate, s->id) == 0;
}

static bool is_majority(const struct master *m, int votes)
{
    return 2 * votes > instances(&m->peers) + 1;
}

static bool is_enough(const struct master *m, int votes)
{
    return is_majority(m, votes) && votes >= m->quorum;
}

bool election_is_possible(const struct master *m)
{
    int voters = 1;
    EACH_INSTANCE(&m->peers, i)
        voters += i->link->commands.up && !is_down(i);
    return is_enough(m, voters);
}

static bool has_won(const struct sentinel *s, const struct master *m)
{
    int votes = supports_us(s, m, &m->ballot.vote);
    EACH_INSTANCE(&m->peers, i)
        votes += supports_us(s, m, &peer_of(i)->vote);
    return is_enough(m, votes);
}

/* Counts the Sentinels that have voted for this candidate in our epoch, and those whose vote in it we do not know. */
static int possible_votes(const struct master *m, const char *candidate, bool omits_down)
{
    int votes = strcmp(m->ballot.vote.candidate, candidate) == 0;
    EACH_INSTANCE(&m->peers, i) {
        const struct vote *v = &peer_of(i)->vote;
        if (v->epoch == m->failover_epoch)
            votes += strcmp(v->candidate, candidate) == 0;
        else
            votes += !omits_down || !is_down(i);
    }
    return votes;
}

/* No candidate can still get a majority. The quorum is no evidence, because a rival may have a lower one.
 *
 * A Sentinel that is down has usually failed with the master's host, but a rival may still reach it. It therefore
 * counts until the time is up, by which a winner would have announced the new master. */
static bool is_split(const struct sentinel *s, const struct master *m, bool expired)
{
    bool omits_down = expired && election_is_possible(m);
    int most = possible_votes(m, s->id, omits_down);
    EACH_INSTANCE(&m->peers, i) {
        int votes = possible_votes(m, peer_of(i)->vote.candidate, omits_down);
        most = votes > most ? votes : most;
    }
    return !is_majority(m, most);
}

/* Sentinels often see a failure at the same moment, and simultaneous candidates would split the vote. They therefore
 * take turns in the order of their IDs. The order rotates with the epoch, so that a Sentinel that cannot complete a
 * failover does not win every election. */
static msec_t turn_of(const struct sentinel *s, const struct master *m)
{
    uint64_t position = s->epoch;
    EACH_INSTANCE(&m->peers, i)
        position += !is_down(i) && strcmp(i->runid, s->id) < 0;
    return (msec_t)(position % (uint64_t)health_usable_sentinels(m));
}

/* An attempt that is certain to fail would only delay the next one. */
static bool is_premature(const struct sentinel *s, struct master *m)
{
    if (choice_exists(s, m))
        return !choice_best(s, m, 0); /* The replicas lack data or are loading. */
    return m->i.strong != STRONG_ROLE_OFF && m->i.role == MASTER; /* No member is available yet. */
}

static msec_t election_duration(const struct sentinel *s, const struct master *m)
{
    return earlier(s->periods.election_timeout, m->failover_timeout);
}

/* A failed attempt may mean that saving a vote is slow, and turns that are shorter than that split every election. */
static msec_t retry_turn(const struct sentinel *s, const struct master *m)
{
    return later(4 * TURN_MS, election_duration(s, m) / 3);
}

/* A vote, for whichever Sentinel, gives that attempt time to end before this Sentinel makes its own. A split vote has
 * no leader to wait for. */
static msec_t attempt_ends(const struct master *m)
{
    const struct ballot *b = &m->ballot;
    return b->split_at ? b->split_at : b->cast_at + (2 * clock_duration_ms(m->failover_timeout));
}

static void await_candidacy(struct sentinel *s, struct master *m)
{
    struct ballot *b = &m->ballot;
    if (!m->turns_since)
        m->turns_since = s->env.now;
    msec_t turn = turn_of(s, m), first_try = m->turns_since + turn * TURN_MS;
    msec_t retry = b->cast_at ? attempt_ends(m) + turn * retry_turn(s, m) : 0;
    if (later(first_try, retry) <= s->env.now) {
        election_open(s, m, CAUSE_FAILURE);
    } else if (retry > first_try && !b->wait_logged) {
        b->wait_logged = true;
        note(s, SENTINEL_NOTICE, "Master '%s' is down, but this Sentinel voted in a recent election. It can start a "
             "failover in %" PRId64 " ms.", m->i.name, retry - s->env.now);
    }
}

void election_advance(struct sentinel *s, struct master *m)
{
    if (m->state == FAILOVER_NONE && is_odown(m) && !is_premature(s, m))
        await_candidacy(s, m);
    else
        m->turns_since = 0;
    if (m->state != FAILOVER_WAIT_START)
        return;
    /* The epoch is shared by all masters, and voters refuse a request once they know a newer one. */
    if (!is_forced(m) && m->failover_epoch < s->epoch && supports_us(s, m, &m->ballot.vote))
        stand_in_current_epoch(s, m);
    bool withdrawn = !supports_us(s, m, &m->ballot.vote);
    bool expired = s->env.now - m->state_since > election_duration(s, m);
    if (is_forced(m) || (!withdrawn && has_won(s, m))) {
        failover_lead(s, m);
        return;
    }
    if (!withdrawn && is_split(s, m, expired))
        m->ballot.split_at = s->env.now;
    if (withdrawn || expired || m->ballot.split_at)
        failover_give_up(s, m, "-failover-abort-not-elected");
}
