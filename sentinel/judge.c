/* Who is down as we see it (s_down), what the others say of a master (o_down), and who may replace it: one vote of each
 * Sentinel and epoch, first come, first served. */
#include <inttypes.h>
#include <string.h>

#include "common/assert.h"
#include "sentinel/inner.h"

/* The master serves, but lost data that a replica still has, and that replica asks to replace it. */
static bool lost_its_data(struct master *m)
{
    if (m->i.strong == STRONG_ROLE_MASTER && m->i.serves)
        return false; /* it has every acknowledged write, so that replica is out of date */
    EACH_INSTANCE(&m->replicas, i) {
        const struct replica *r = replica_of(i);
        if (r->guards_since && r->wants_failover && r->priority && !i->down)
            return true;
    }
    return false;
}

static bool looks_down(const struct sentinel *s, struct instance *i)
{
    const struct link *l = i->link;
    struct master *m = i->master;
    msec_t now = s->env.now, silent = 0;
    if (l->unanswered_since)
        silent = now - l->unanswered_since;
    else if (!link_ok(l))
        silent = now - l->good_at;
    if (silent > m->down_after)
        return true;
    if (i->kind != MASTER)
        return false;
    if ((i->role == MASTER && i->strong == STRONG_ROLE_UNFIT) || restart_needs_failover(s, m))
        return true;
    /* The delay lets the result of another Sentinel's failover arrive. In strong mode, haste cannot lose data. */
    msec_t delay = 2 * (i->strong == STRONG_ROLE_OFF ? s->periods.info : s->periods.publish);
    return (i->role == REPLICA && now - i->role_since - delay > m->down_after) ||
           (m->reboot_since && now - m->reboot_since > m->reboot_down_after) || lost_its_data(m);
}

void judge(struct sentinel *s, struct instance *i)
{
    bool down = looks_down(s, i);
    if (down == i->down)
        return;
    i->down = down;
    if (down)
        i->down_since = s->env.now;
    else
        i->killed_script = false;
    tell(s, SENTINEL_WARNING, down ? "+sdown" : "-sdown", i, NULL);
}

void judge_together(struct sentinel *s, struct master *m)
{
    int say_so = m->i.down;
    EACH_INSTANCE(&m->peers, i)
        say_so += m->i.down && peer_of(i)->says_down;
    bool down = m->i.down && say_so >= m->quorum;
    if (down == m->odown)
        return;
    m->odown = down;
    if (down) {
        m->odown_since = s->env.now;
        tell(s, SENTINEL_WARNING, "+odown", &m->i, "#quorum %d/%d", say_so, m->quorum);
    } else {
        tell(s, SENTINEL_WARNING, "-odown", &m->i, NULL);
    }
}

int peers_usable(const struct master *m)
{
    int n = 1;
    EACH_INSTANCE(&m->peers, i)
        n += !i->down;
    return n;
}

/* ---- asking the others ---- */

void ask_peers(struct sentinel *s, struct master *m, bool now)
{
    enum { FORGET_AFTER = 5 };
    char port[8], epoch[24];
    (void)snprintf(port, sizeof(port), "%d", m->i.at.port);
    (void)snprintf(epoch, sizeof(epoch), "%" PRIu64, s->epoch);
    EACH_INSTANCE(&m->peers, i) {
        struct peer *p = peer_of(i);
        msec_t elapsed = s->env.now - p->said_at;
        if (elapsed > s->periods.ask * FORGET_AFTER) {
            p->says_down = false;
            p->leader[0] = '\0';
        }
        if (!m->i.down || !link_ok(i->link) || (!now && elapsed < s->periods.ask))
            continue;
        (void)ask_instance(s, i, REPLY_IS_DOWN, "SENTINEL", "is-master-down-by-addr", shown_host(s, &m->i.at), port,
                           epoch, m->state == FAILOVER_NONE ? "*" : s->id, NULL);
    }
}

void on_is_down(struct sentinel *s, struct peer *p, bool down, struct bytes leader, uint64_t epoch)
{
    p->said_at = s->env.now;
    p->says_down = down;
    if (leader.n != SENTINEL_ID_LEN)
        return;
    if (p->leader_epoch != epoch)
        note(s, SENTINEL_WARNING, "%s voted for %.*s %" PRIu64, p->i.name, (int)leader.n, leader.p, epoch);
    memcpy(p->leader, leader.p, leader.n);
    p->leader_epoch = epoch;
}

/* ---- votes ---- */

void vote(struct sentinel *s, struct master *m, uint64_t epoch, struct bytes candidate)
{
    enum { DESYNC = 1000 };
    ASSERT(candidate.n == SENTINEL_ID_LEN);
    if (epoch > s->epoch) {
        s->epoch = epoch;
        tell_text(s, SENTINEL_WARNING, "+new-epoch", m, "%" PRIu64, s->epoch);
        save(s);
    }
    if (m->leader_epoch >= epoch || s->epoch > epoch)
        return;
    memcpy(m->leader, candidate.p, candidate.n);
    m->leader_epoch = s->epoch;
    tell_text(s, SENTINEL_WARNING, "+vote-for-leader", m, "%s %" PRIu64, m->leader, m->leader_epoch);
    save(s);
    if (strcmp(m->leader, s->id) != 0) /* our own attempt waits */
        m->failover_at = s->env.now + (msec_t)prng_below(&s->chance, DESYNC);
}

static int votes_for(const struct sentinel *s, const struct master *m, const char *candidate)
{
    int n = 0;
    EACH_INSTANCE(&m->peers, i)
        n += peer_of(i)->leader_epoch == s->epoch && strcmp(peer_of(i)->leader, candidate) == 0;
    return n;
}

bool is_leader(struct sentinel *s, struct master *m)
{
    const char *best = s->id;
    int most = 0;
    if (!m->forced)
        m->failover_epoch = s->epoch; /* of which the votes are that are counted here */
    EACH_INSTANCE(&m->peers, i) {
        const struct peer *p = peer_of(i);
        int n = p->leader[0] ? votes_for(s, m, p->leader) : 0;
        if (n > most) {
            most = n;
            best = p->leader;
        }
    }
    vote(s, m, m->failover_epoch, bytes_of_str(best));
    int ours = votes_for(s, m, s->id) + (m->leader_epoch == m->failover_epoch && strcmp(m->leader, s->id) == 0);
    int voters = instances(&m->peers) + 1;
    return ours > voters / 2 && ours >= m->quorum;
}
