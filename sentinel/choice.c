/* Chooses the replica to promote. Data is compared by replication history (common/lineage.h), never by offset alone. */
#include <string.h>

#include "sentinel/inner.h"

static void lineage_of(const struct instance *i, struct lineage *ret)
{
    bool restarted = i->kind == REPLICA && i->role == MASTER;
    lineage_from_info(&i->history, restarted ? LINEAGE_RESTARTED : LINEAGE_PROMOTED, 0, ret);
}

static int order(const struct instance *a, const struct instance *b)
{
    struct lineage of_a, of_b;
    lineage_of(a, &of_a);
    lineage_of(b, &of_b);
    return lineage_order(&of_a, &of_b);
}

/* It has not been in sync with the master since its process started, so it has only what its files held. A node that
 * was made a replica by a command alone even restarts as a master. */
static bool has_restarted(const struct replica *r)
{
    return !r->guards_since && (r->i.role == MASTER || r->link_down_ms < 0);
}

/* It restarted without data that the master had at its last INFO. */
static bool lacks_data(const struct replica *r)
{
    const struct instance *master = &r->i.master->i;
    if (!has_restarted(r) || r->i.strong != STRONG_ROLE_OFF)
        return false;
    if (!master->info_at)
        return r->i.history.lists_keys && !r->i.history.has_keys;
    return master->history.has_keys && order(&r->i, master) < 0;
}

/* A replica that lacks data is promoted only when the master and the other replicas have had time to return. */
static bool may_lose_data(const struct sentinel *s, const struct master *m)
{
    enum { WAIT_MIN_MS = 10000 };
    msec_t wait = m->down_after > WAIT_MIN_MS / 2 ? 2 * clock_duration_ms(m->down_after) : WAIT_MIN_MS;
    return m->i.down && s->env.now - m->i.down_since >= wait;
}

static bool is_eligible(const struct sentinel *s, const struct replica *r)
{
    enum { SILENT_PERIODS = 5, INFO_PERIODS = 3, DOWN_TIMES = 10 };
    const struct master *m = r->i.master;
    msec_t now = s->env.now;
    msec_t info_max = m->i.down ? s->periods.ping * SILENT_PERIODS : s->periods.info * INFO_PERIODS;
    /* A master that has turned into a replica stopped serving long before it counts as down. */
    msec_t gone_since = m->i.role == REPLICA && m->i.role_since < m->i.down_since ? m->i.role_since : m->i.down_since;
    msec_t cut_max = (clock_duration_ms(m->down_after) * DOWN_TIMES) + (m->i.down ? now - gone_since : 0);
    if (r->i.strong == STRONG_ROLE_UNFIT || r->i.strong == STRONG_ROLE_NEW)
        return false;
    /* A member has every acknowledged write, however long ago it lost its link. */
    bool recent = r->link_down_ms <= cut_max || r->i.strong != STRONG_ROLE_OFF;
    bool allowed = r->priority != 0 || r->i.strong == STRONG_ROLE_MASTER || r->i.strong == STRONG_ROLE_CANDIDATE;
    return !r->i.down && !r->stranger && link_ok(r->i.link) &&
           now - r->i.link->good_at <= s->periods.ping * SILENT_PERIODS && (r->i.role == REPLICA || m->i.down) &&
           allowed && now - r->i.info_at <= info_max && recent;
}

/* A server that is loading may turn out to have newer files than a replica that has restarted too. */
static bool awaits_load(const struct replica *r)
{
    const struct master *m = r->i.master;
    bool loading = m->i.loading && link_ok(m->i.link);
    EACH_INSTANCE(&m->replicas, i)
        loading |= i->loading && !i->down && !replica_of(i)->stranger;
    return r->i.loading || (loading && has_restarted(r) && r->i.strong == STRONG_ROLE_OFF);
}

static bool has_masters_id(const struct replica *r)
{
    return strcmp(r->i.history.id, r->i.master->i.history.id) == 0;
}

static bool is_better(const struct replica *a, const struct replica *b)
{
    if (a->i.failed_at != b->i.failed_at)
        return a->i.failed_at < b->i.failed_at; /* only the witnesses know which member can win, so each is tried */
    if (restart_was_in_sync(a) != restart_was_in_sync(b))
        return restart_was_in_sync(a);
    bool take_turns = a->i.master->i.deposed && link_ok(a->i.master->i.link);
    if (take_turns && a->i.membership != b->i.membership)
        return a->i.membership < b->i.membership; /* each promotion raises the number */
    if (take_turns && a->master_until != b->master_until)
        return a->master_until < b->master_until; /* a member that followed the previous master has the same number */
    if (a->i.membership != b->i.membership)
        return a->i.membership > b->i.membership; /* the other one may have been removed from the shard */
    if (!a->guards_since != !b->guards_since)
        return a->guards_since; /* the other one may have copied a master that lost data */
    int by_data = order(&a->i, &b->i);
    if (has_restarted(a) || has_restarted(b)) { /* a priority must not choose old files over current data */
        if (by_data)
            return by_data > 0;
        if (has_restarted(a) != has_restarted(b))
            return has_restarted(b);
    }
    if (a->priority != b->priority)
        return a->priority < b->priority;
    if (by_data)
        return by_data > 0;
    if (has_masters_id(a) != has_masters_id(b))
        return has_masters_id(a);
    if (strcmp(a->i.history.id, b->i.history.id) == 0 && a->offset != b->offset)
        return a->offset > b->offset;
    if (!a->i.runid[0] || !b->i.runid[0])
        return a->i.runid[0] != '\0';
    return strcmp(a->i.runid, b->i.runid) < 0;
}

bool choice_exists(const struct sentinel *s, struct master *m)
{
    EACH_INSTANCE(&m->replicas, i)
        if (is_eligible(s, replica_of(i)))
            return true;
    return false;
}

struct replica *choice_best(const struct sentinel *s, struct master *m, msec_t heard_since)
{
    struct replica *best = NULL;
    EACH_INSTANCE(&m->replicas, i) {
        struct replica *r = replica_of(i);
        if (is_eligible(s, r) && i->info_at >= heard_since && (!lacks_data(r) || may_lose_data(s, m)) &&
            !awaits_load(r) && (!best || is_better(r, best)))
            best = r;
    }
    return best;
}
