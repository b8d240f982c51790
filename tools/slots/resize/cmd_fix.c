/* ouro-slots fix: assigns slots that have no owner, closes open slots (see repair.c), and spreads the roles. */
#include "common/memory/alloc.h"
#include "mover.h"
#include "tools/slots/commands.h"

/* The master that has the most keys of the slot, or NULL. */
static struct member *holder_of(struct fleet *f, int slot, bool *ret_several)
{
    struct member *best = NULL;
    long long most = 0;
    EACH_MEMBER(f, m) {
        long long keys = m->reachable && !m->replica && info_keys(m->info) > 0 ? keys_count(m, slot) : 0;
        *ret_several |= keys > 0 && best;
        if (keys > most) {
            best = m;
            most = keys;
        }
    }
    return best;
}

static struct member *emptiest_master(struct fleet *f)
{
    struct member *best = NULL;
    EACH_MEMBER(f, m) /* A master without slots is chosen only if there is no other. */
        if (m->reachable && !m->replica && !m->only_votes &&
            (!best || (m->slots && (!best->slots || m->slots < best->slots))))
            best = m;
    return best;
}

/* Chooses an owner for each unassigned slot, and returns their number. */
static int choose_owners(struct fleet *f, struct member *chosen[SLOTS])
{
    struct member *fallback = emptiest_master(f);
    int n = 0;
    for (int s = 0; s < SLOTS && fleet_continues(f); s++) {
        if (f->owner[s])
            continue;
        bool several = false;
        struct member *holder = holder_of(f, s, &several);
        chosen[s] = holder ? holder : fallback;
        n++;
        progress_bar(s, SLOTS, "looking for the keys of unassigned slots");
        if (!chosen[s])
            (void)fleet_fail(f, "the cluster has no reachable master");
        /* A node that is importing a slot keeps its keys when another node claims it. */
        EACH_MEMBER(f, m)
            if (several && holder && m != holder && m->reachable && !m->replica && !f->o->dry_run &&
                keys_count(m, s) > 0)
                (void)member_do(m, "CLUSTER SETSLOT %d IMPORTING %s", s, holder->id);
    }
    return n;
}

static bool assign_missing(struct fleet *f, int *ret_assigned)
{
    struct member **chosen = mem_zalloc(SLOTS * sizeof(*chosen));
    *ret_assigned = choose_owners(f, chosen);
    EACH_MEMBER(f, m)
        if (!fleet_error(f))
            (void)repair_claim(m, chosen);
    mem_free((void *)chosen);
    return !fleet_error(f);
}

/* An unreachable master may own a slot that looks unassigned, or hold the keys of an open one. */
static bool masters_are_reachable(struct fleet *f, void *context)
{
    (void)context;
    bool unassigned = false;
    for (int s = 0; s < SLOTS; s++)
        unassigned |= !f->owner[s];
    EACH_MEMBER(f, m)
        if (!m->reachable && (m->slots || (unassigned && !m->replica)))
            return fleet_pending(f, "a master is unreachable: %s" FLEET_DEAD_ADVICE, m->error);
    return true;
}

/* A node that has just been restarted refuses connections at first, and then loads its data. */
static bool is_ready_to_place(struct fleet *f, void *context)
{
    const double *patient_until = context;
    if (!fleet_serves(f, NULL))
        return false;
    const struct member *m = fleet_placement_needs(f);
    if (m && (member_replied(m, "LOADING") || progress_now() < *patient_until))
        return fleet_pending(f, "a safe placement may need a node that is not ready: %s", m->error);
    return true;
}

static void fix_placement(struct fleet *f, int *changes)
{
    double patient_until = progress_now() + fleet_patience(f);
    if (!f->o->dry_run && !fleet_wait(f, f->o->wait_s, is_ready_to_place, &patient_until))
        return;
    const struct member *m = fleet_placement_needs(f);
    if (fleet_place_safely(f, changes) && m && !f->o->dry_run)
        (void)fleet_fail(f, "the placement may still be unsafe, because %s was unreachable" FLEET_DEAD_ADVICE,
                         m->address);
}

static bool fix(struct fleet *f, bool *changed)
{
    const struct options *o = f->o;
    struct mover *v = mover_new(f);
    int assigned = 0, marks = 0, roles = 0;
    bool ok = fleet_lock(f) && fleet_wait(f, o->wait_s, fleet_is_quiet, NULL) &&
              fleet_wait(f, fleet_patience(f), masters_are_reachable, NULL) && assign_missing(f, &assigned);
    if (ok && !(assigned && o->dry_run)) {
        ok = fleet_wait(f, o->wait_s, fleet_agrees, NULL);
        marks = f->marks_n;
        if (ok && repair_all(v))
            fix_placement(f, &roles);
    }
    *changed |= assigned || marks || roles;
    mem_free(v);
    return !fleet_error(f);
}

/* ---- --await-ok ---- */

/* The node that the command names may be one of those that are restarting. */
static struct fleet *open_patiently(const struct options *o)
{
    double end = progress_now() + o->wait_s;
    struct work_watch watch = { 0 };
    for (;; progress_sleep(0.2)) {
        struct fleet *f = fleet_new(o);
        if (fleet_open(f) || f->failure == FAILURE_LOGIN || progress_interrupted() || progress_now() >= end)
            return f;
        if (fleet_work_advances(f, &watch))
            end = progress_now() + o->wait_s;
        progress_waiting(f->error);
        fleet_free(f);
    }
}

static bool all_are_up(struct fleet *f, void *context)
{
    (void)context;
    EACH_MEMBER(f, m) {
        if (!m->reachable)
            return member_needs_login(m) ? member_failed(m) : fleet_pending(f, "%s", m->error);
        if (info_is(m->info, "loading", "1"))
            return fleet_pending(f, "%s is loading its data", m->address);
    }
    return true;
}

/* `status` tolerates some lag, but the caller is about to stop the next node. */
static bool replicas_are_caught_up(struct fleet *f)
{
    EACH_MEMBER(f, m)
        if (m->replica && !member_is_caught_up(m))
            return fleet_pending(f, "%s has not caught up with its master", m->address);
    return true;
}

/* A restarted master may yet be replaced, and become the replica that a safe placement needs. */
static bool is_ok_or_fixable(struct fleet *f, void *ret_ok)
{
    bool needs_handover;
    *(bool *)ret_ok = status_is_ok(f, &needs_handover) && replicas_are_caught_up(f);
    return *(bool *)ret_ok || (needs_handover && !f->o->keep_roles);
}

static void fix_until_ok(struct fleet *f, bool *changed)
{
    enum { ROUNDS_MAX = 3 };
    bool ok = false;
    for (int round = 0; !ok && round < ROUNDS_MAX; round++)
        if (!fleet_wait(f, f->o->wait_s, all_are_up, NULL) || !fix(f, changed) ||
            !fleet_wait(f, f->o->wait_s, is_ok_or_fixable, &ok))
            return;
    if (!ok)
        (void)fleet_fail(f, "the cluster is still not OK: %s", f->pending);
}

int cmd_fix(const struct options *o)
{
    progress_start(o, true);
    bool changed = false, awaits = o->await_ok && !o->dry_run;
    struct fleet *f = awaits ? open_patiently(o) : fleet_new(o);
    if (awaits)
        fix_until_ok(f, &changed);
    else if (fleet_open(f))
        (void)fix(f, &changed);
    if (changed)
        fleet_await_doctor(f);
    int code = progress_finish(fleet_error(f), "%s Every slot has one owner, and no migration is open.%s",
                               changed ? "Fixed." : "There was nothing to fix.", awaits ? " The cluster is OK." : "");
    fleet_free(f);
    return code;
}
