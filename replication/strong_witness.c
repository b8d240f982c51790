/* Witnesses, as the members of a shard see them: which ones to list (rule 4), and what they have voted (rule 3).
 * The rules are those of docs/protocols/strong.md.
 *
 * A master that needs a tie-breaker lists its own incarnation ID. That witness is never asked, because it always votes
 * only for that incarnation. */
#include "common/crc64.h"
#include "replication/inner.h"

#define SILENT_MS 5000  /* Sentinels are heard every two seconds */
#define KEPT_MS   60000 /* a silent witness without a replacement stays listed this long */
#define ENOUGH    3     /* witnesses that tolerate the loss of one */

/* ---- hearing them ---- */

static const struct heard_witness *find(const struct repl *r, uint64_t id)
{
    for (int i = 0; i < r->strong.heard_n; i++)
        if (r->strong.heard[i].id == id)
            return &r->strong.heard[i];
    return NULL;
}

static bool is_alive(const struct heard_witness *w, msec_t now)
{
    return w && !w->gone && now - w->at < SILENT_MS;
}

static bool is_listed(const struct repl *r, uint64_t id)
{
    return membership_witness_index(&r->strong.membership, id) >= 0;
}

/* Returns the entry for this ID. A full table gives up the unlisted witness that was heard least recently. */
static struct heard_witness *entry_for(struct repl *r, uint64_t id)
{
    struct strong *s = &r->strong;
    struct heard_witness *oldest = NULL;
    for (int i = 0; i < s->heard_n; i++) {
        struct heard_witness *w = &s->heard[i];
        if (w->id == id)
            return w;
        if (!is_listed(r, w->id) && (!oldest || w->at < oldest->at))
            oldest = w;
    }
    s->term.review_at = 0;
    return s->heard_n < STRONG_HEARD_MAX ? &s->heard[s->heard_n++] : oldest;
}

static void forget_others(struct repl *r, uint64_t name, uint64_t except)
{
    struct strong *s = &r->strong;
    for (int i = 0; i < s->heard_n; i++) {
        struct heard_witness *w = &s->heard[i];
        if (w->name == name && w->id != except && !w->gone) {
            w->gone = true;
            s->term.review_at = 0;
        }
    }
}

void witnesses_heard(struct repl *r, const struct repl_witness *e)
{
    if (!e->id)
        return;
    uint64_t name = e->name.n ? crc64(0, e->name) : e->id;
    forget_others(r, name, e->id); /* it has restarted and will never answer under its old ID */
    *entry_for(r, e->id) = (struct heard_witness){
        .id = e->id, .name = name, .host = e->host.n ? crc64(0, e->host) : 0, .at = r->env.now, .local = e->local
    };
}

void witnesses_gone(struct repl *r, const struct repl_witness *e)
{
    forget_others(r, e->name.n ? crc64(0, e->name) : e->id, 0);
}

int witnesses_usable(const struct repl *r, uint64_t id, bool recent, msec_t now)
{
    const struct membership *m = &r->strong.membership;
    int count = 0;
    for (int i = 0; i < m->witnesses_n; i++) {
        uint64_t w = m->witnesses[i];
        count += membership_find(m, w) ? w == id : !recent || is_alive(find(r, w), now);
    }
    return count;
}

bool witnesses_suffice(const struct repl *r, uint64_t id)
{
    return 2 * witnesses_usable(r, id, false, 0) > r->strong.membership.witnesses_n;
}

/* ---- votes ---- */

bool votes_are_majority(const struct repl *r, unsigned votes)
{
    return 2 * __builtin_popcount(votes) > r->strong.membership.witnesses_n;
}

bool votes_are_tied(const struct repl *r, uint64_t other, const struct votes *v)
{
    const struct membership *m = &r->strong.membership;
    unsigned abstaining = 0; /* The tie-breaker of a third member votes for neither. */
    for (int i = 0; i < m->witnesses_n; i++)
        if (m->witnesses[i] != other && membership_find(m, m->witnesses[i]))
            abstaining |= 1u << i;
    return v->won && __builtin_popcount(v->won | v->lost | abstaining) == m->witnesses_n &&
           !votes_are_majority(r, v->won) && votes_are_majority(r, v->won | abstaining);
}

static bool is_local(const struct repl *r, uint64_t id)
{
    const struct heard_witness *w = find(r, id);
    return w && w->local;
}

/* Nothing leaves this node while it saves. With slow disks, the other witnesses therefore get the question before this
 * node saves its own vote or the contested pair, so that all of them save at the same time. */
void votes_request(struct repl *r, uint64_t other, struct votes *v)
{
    struct strong *s = &r->strong;
    const struct membership *m = &s->membership;
    if (r->env.now < v->ask_at || votes_are_majority(r, v->won) || votes_are_majority(r, v->lost))
        return;
    bool others_first = !v->ask_at && store_allowance_ms(r);
    v->ask_at = r->env.now + STRONG_ASK_MS / 2; /* the regular tick repeats it */
    int own = membership_witness_index(m, s->id);
    if (own >= 0)
        v->won |= 1u << own;
    for (int i = 0; i < m->witnesses_n; i++) {
        if (((v->won | v->lost) >> i & 1) || membership_find(m, m->witnesses[i]))
            continue;
        if (others_first && is_local(r, m->witnesses[i]))
            continue;
        struct repl_action *a = repl_act(r, REPL_WITNESS_ASK);
        a->ask.witness = m->witnesses[i];
        a->ask.own = s->id;
        a->ask.other = other;
        v->asked = true;
    }
    if (v->asked && s->contested != other && s->contested != CONTESTED_SEVERAL) {
        s->contested = s->contested ? CONTESTED_SEVERAL : other;
        store_changed_without_hurry(r);
    }
}

void votes_record(struct repl *r, const struct repl_witness *e)
{
    struct strong *s = &r->strong;
    int i = membership_witness_index(&s->membership, e->id);
    if (i < 0 || !s->id || (e->winner == s->id) == (e->loser == s->id))
        return;
    uint64_t other = e->winner == s->id ? e->loser : e->winner;
    struct follower *f = term_follower(r, other);
    struct votes *v = f ? &f->votes : s->candidate && other == s->membership.members[0].id ? &s->votes : NULL;
    if (v)
        *(e->winner == s->id ? &v->won : &v->lost) |= 1u << i;
}

/* ---- choosing them ---- */

struct choice {
    uint64_t ids[STRONG_WITNESSES_MAX];
    int n;
};

static bool is_chosen(const struct choice *c, uint64_t id)
{
    for (int i = 0; i < c->n; i++)
        if (c->ids[i] == id)
            return true;
    return false;
}

/* A lower rank is better. A witness on the master's host is missing exactly when a failover needs it. */
static int rank(const struct repl *r, const struct heard_witness *w)
{
    int place = w->local ? 2 : 0;
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (!place && p->strong.id && w->host == crc64(0, bytes_of_str(p->ip[0] ? p->ip : p->ip_seen)))
            place = 1;
    }
    return 2 * place + !is_listed(r, w->id);
}

static void choose_alive(const struct repl *r, struct choice *c)
{
    const struct strong *s = &r->strong;
    int ranks[STRONG_HEARD_MAX];
    for (int i = 0; i < s->heard_n; i++)
        ranks[i] = is_alive(&s->heard[i], r->env.now) ? rank(r, &s->heard[i]) : -1;
    for (int wanted = 0; wanted < 6; wanted++)
        for (int i = 0; i < s->heard_n && c->n < STRONG_WITNESSES_MAX; i++)
            if (ranks[i] == wanted)
                c->ids[c->n++] = s->heard[i].id;
}

/* A short outage must not shrink the list, because the master could then fail without witnesses to replace it. */
static void choose_silent(const struct repl *r, struct choice *c)
{
    const struct strong *s = &r->strong;
    const struct membership *m = &s->membership;
    for (int i = 0; i < m->witnesses_n && c->n < ENOUGH; i++) {
        uint64_t id = m->witnesses[i];
        const struct heard_witness *w = find(r, id);
        bool kept = w ? !w->gone && r->env.now - w->at < KEPT_MS : r->env.now - s->listening_since < SILENT_MS;
        if (kept && !is_chosen(c, id) && !membership_find(m, id) && id != s->retired.id && !strong_is_released(r, id))
            c->ids[c->n++] = id;
    }
}

/* During FAILOVER the tie-breaker moves to the target, which would otherwise be unable to drop a member. From then
 * on we cannot drop one either, so all members must first have answered since the FAILOVER began. */
static uint64_t tie_breaker(const struct repl *r)
{
    const struct replica *target = failover_target(r);
    return target && r->strong.commit > r->failover.need ? target->strong.id : r->strong.id;
}

static struct choice choose(const struct repl *r)
{
    struct choice c = { 0 };
    choose_alive(r, &c);
    choose_silent(r, &c);
    if (c.n % 2)
        return c;
    if (c.n > ENOUGH || (c.n == 2 && is_local(r, c.ids[1]) && !is_local(r, c.ids[0])))
        c.n--;
    else
        c.ids[c.n++] = tie_breaker(r);
    return c;
}

static void unlist(struct membership *m, int i)
{
    m->witnesses[i] = m->witnesses[--m->witnesses_n];
}

/* Removes a useless witness first, then adds the missing ones, and then removes those that are merely worse. */
bool witnesses_review(const struct repl *r, struct membership *m)
{
    struct choice c = choose(r);
    int surplus = -1;
    for (int i = 0; i < m->witnesses_n; i++) {
        uint64_t id = m->witnesses[i];
        if (is_chosen(&c, id))
            continue;
        surplus = i;
        if (m->witnesses_n > 1 && id != r->strong.id && !is_alive(find(r, id), r->env.now)) {
            unlist(m, i);
            return true;
        }
    }
    for (int i = 0; i < c.n && m->witnesses_n < STRONG_WITNESSES_MAX; i++) {
        if (membership_witness_index(m, c.ids[i]) < 0) {
            m->witnesses[m->witnesses_n++] = c.ids[i];
            return true;
        }
    }
    if (surplus >= 0)
        unlist(m, surplus);
    return surplus >= 0;
}
