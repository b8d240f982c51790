/* Applies the rules of common/restart.h to an Ouro master.
 *
 * A server does not know that it is monitored, so it serves as soon as it has loaded its files. Sentinel therefore
 * repeats RESTART_HOLD for as long as another server may have newer data. If the Sentinels fail, the hold expires. */
#include "common/restart.h"

#include "sentinel/inner.h"

enum {
    YOUNG_MS = 10000,     /* A process that has served for longer than this is not held. */
    WATCH_MS = 3000,      /* after a load, for a replica to contact its master and for a replaced master to follow */
    IN_SYNC_MS = 750,     /* An idle replica measures its lag four times a second. */
    ABANDONED_MS = 60000, /* A replica that failed this long before its master is not expected back. */
};

void restart_on_info(struct sentinel *s, struct instance *i, bool new_process, const struct lineage_info *before)
{
    struct restart *x = &i->master->restart;
    msec_t now = s->env.now;
    if (i->kind == REPLICA) {
        struct replica *r = replica_of(i);
        if (i->loading && r->master_until)
            restart_replaced(s, r);
        else if (i->role == REPLICA)
            r->superseded_until = 0;
        return;
    }
    if (new_process && i->is_ouro && (i->loading || now - i->started_at < YOUNG_MS))
        *x = (struct restart){ .seen_at = now, .died_at = i->link->lost_at ? i->link->lost_at : now };
    if (i->loading)
        return;
    i->link->lost_at = 0;
    if (!x->seen_at || x->loaded_at)
        return;
    x->loaded_at = now;
    x->had_keys = before->has_keys || !before->lists_keys;
    /* Clients may have written to it already, but then its data has a new origin. */
    x->empty = !i->history.has_keys || (before->origin > LINEAGE_ORIGIN_FOREIGN && i->history.origin > before->origin);
    if (!s->tilt_since)
        restart_tick(s, i->master);
}

void restart_replaced(const struct sentinel *s, struct replica *r)
{
    r->superseded_until = s->env.now + WATCH_MS;
}

/* ---- replacing a master that is loading ---- */

bool restart_was_in_sync(const struct replica *r)
{
    const struct master *m = r->i.master;
    if (!m->restart.seen_at || m->restart.loaded_at || r->i.info_at < m->restart.seen_at)
        return false;
    if (r->i.strong != STRONG_ROLE_OFF)
        return r->i.strong == STRONG_ROLE_MEMBER || r->i.strong == STRONG_ROLE_CANDIDATE;
    return r->current_at && !r->link_ok && r->current_at >= m->restart.died_at - IN_SYNC_MS;
}

bool restart_needs_failover(const struct sentinel *s, struct master *m)
{
    if (!m->i.loading || m->i.info_at - m->restart.seen_at < RESTART_LOAD_MS)
        return false;
    const struct replica *best = choice_best(s, m, 0);
    return m->promoted || (best && restart_was_in_sync(best));
}

/* ---- holding a master that may lack data ---- */

static bool may_have_more(const struct sentinel *s, const struct replica *r)
{
    const struct instance *i = &r->i;
    const struct restart *x = &i->master->restart;
    if (r->stranger || !r->priority || r->listed_at >= x->seen_at)
        return false; /* It will not take over, or it has agreed to copy the master. */
    msec_t since = i->loading_at > x->loaded_at ? i->loading_at : x->loaded_at;
    msec_t waited = x->loaded_at ? s->env.now - since : 0, timeout = clock_duration_ms(i->master->down_after);
    if (!link_ok(i->link) || is_down(i)) {
        bool abandoned = is_down(i) && x->died_at - i->down_since > ABANDONED_MS;
        return x->had_keys && !abandoned && restart_awaits_replica(false, x->empty, waited, timeout);
    }
    /* Without an election, the replica is of no more use than an unreachable one. A tail cannot undo new writes
     * (common/lineage.h), but a late failover after a larger loss would. */
    if (r->guards_since && r->guards_tail && !election_is_possible(i->master))
        return r->wants_failover && restart_awaits_replica(false, x->empty, waited, timeout);
    if (r->guards_since)
        return r->wants_failover && waited < restart_takeover_ms(timeout);
    bool undecided = i->history.has_keys && (x->empty || i->loading_at >= x->seen_at);
    return (i->loading || undecided) && restart_awaits_replica(i->loading, x->empty, waited, timeout);
}

static void hold(struct sentinel *s, struct instance *i)
{
    if (s->env.now - i->held_at >= RESTART_HOLD_MS / 4 && i->is_ouro && i->strong == STRONG_ROLE_OFF &&
        !i->failing_over && link_ok(i->link) && i->link->waiting_n < 4 &&
        ask_instance(s, i, REPLY_IGNORED, "PUBLISH", SENTINEL_HELLO, RESTART_HOLD, NULL))
        i->held_at = s->env.now;
}

void restart_tick(struct sentinel *s, struct master *m)
{
    struct restart *x = &m->restart;
    bool doubt = m->promoted && m->handover == HANDOVER_NONE;
    EACH_INSTANCE(&m->replicas, i) {
        doubt |= x->seen_at && may_have_more(s, replica_of(i));
        if (s->env.now < replica_of(i)->superseded_until)
            hold(s, i);
    }
    if (x->seen_at && doubt && m->i.role == MASTER)
        hold(s, &m->i);
    else if (x->loaded_at && s->env.now - x->loaded_at > WATCH_MS)
        *x = (struct restart){ 0 };
}
