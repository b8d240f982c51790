/* See strong_expiry.h. */
#include "replication/strong_expiry.h"

#include "replication/inner.h"

/* ---- on a master ---- */

/* A member without a connection receives no deletions anyway. One that has just connected, as after a handover, gives
 * its answer with its first acknowledgment, and has no lease from this connection before that. */
bool repl_may_defer_expiration(const struct repl *r)
{
    LIST_EACH(&r->replicas, n) {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (p->strong.acked && !p->strong.allows_deferral && strong_member_of(r, p) == REPL_MEMBER_FULL)
            return false;
    }
    return true;
}

void repl_set_expiration_deferred(struct repl *r, bool is_deferred)
{
    struct strong_term *t = &r->strong.term;
    t->deferral.is_on = t->active && is_deferred;
    t->deferral.is_told &= is_deferred;
}

void deferral_tell(struct repl *r, bool repeats)
{
    struct strong_term *t = &r->strong.term;
    if (!t->deferral.is_on || !t->followers_n || !t->announced || (t->deferral.is_told && !repeats))
        return;
    t->deferral.is_told = true;
    term_append_line(r, BYTES(STRONG_LINE_PREFIX "deferred"));
}

/* ---- on a replica ---- */

bool repl_is_expiration_deferred(const struct repl *r)
{
    return r->strong.link.deferral.heartbeats_left > 0;
}

bool repl_note_waiting_read(struct repl *r)
{
    struct strong_link *l = &r->strong.link;
    if (!repl_is_expiration_deferred(r) || l->deferral.has_readers)
        return false;
    l->deferral.has_readers = true;
    return true;
}

/* The announcement lapses unless it is repeated, because a master that fails cannot take it back. */
void deferral_heard(struct repl *r)
{
    r->strong.link.deferral.heartbeats_left = 2;
}

void deferral_heard_heartbeat(struct repl *r)
{
    struct strong_link *l = &r->strong.link;
    l->deferral.heartbeats_left -= l->deferral.heartbeats_left > 0;
    l->deferral.has_readers &= l->deferral.heartbeats_left > 0;
}

bool deferral_must_object(const struct repl *r)
{
    return r->strong.link.deferral.has_readers && r->strong.link.deferral.has_allowed;
}

int deferral_ack(struct repl *r, struct bytes argv[2])
{
    struct strong_link *l = &r->strong.link;
    bool allows = !l->deferral.has_readers;
    if (allows == l->deferral.has_allowed)
        return 0;
    l->deferral.has_allowed = allows;
    argv[0] = BYTES("DEFER");
    argv[1] = allows ? BYTES("1") : BYTES("0");
    return 2;
}
