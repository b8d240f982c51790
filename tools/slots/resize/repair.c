/* Closes a slot that a key-by-key migration has left open, while clients keep writing to it (see mover.h).
 *
 * While the owner is migrating a slot, clients use the owner's keys and are sent to the target for all others. Moving
 * the remaining keys forward preserves exactly what they see. Moving keys back would not: the owner would have to stop
 * redirecting first, and clients would recreate the keys that have not returned yet. A migration is therefore rolled
 * back only if the target has no keys. */
#include "mover.h"

static const struct slot_mark *mark_at(const struct member *m, int slot)
{
    for (int i = 0; i < m->fleet->marks_n; i++)
        if (m->fleet->marks[i].slot == slot && m->fleet->marks[i].at == m)
            return &m->fleet->marks[i];
    return NULL;
}

static bool close_migration(struct mover *v, int slot, struct member *owner, struct member *target)
{
    struct fleet *f = v->fleet;
    if (!target || !target->reachable || target == owner)
        return fleet_fail(f,
                          "%s is migrating slot %d to %s, which may have some of its keys. Restart that node, or "
                          "wait until its replica has taken over",
                          owner->address, slot, target ? target->address : "an unknown node");
    long long keys = keys_count(target, slot);
    if (keys == 0 && !f->o->dry_run) {
        /* Only a count taken after the target has stopped accepting writes is final. */
        if (!member_do(target, "CLUSTER SETSLOT %d STABLE", slot) || !member_update_info(target))
            return false;
        keys = keys_count(target, slot);
    }
    if (keys < 0)
        return false;
    progress_step("%s the migration of slot %d from %s to %s", keys ? "Finish" : "Roll back", slot, owner->address,
                  target->address);
    if (f->o->dry_run)
        return true;
    if (keys == 0)
        return member_do(owner, "CLUSTER SETSLOT %d STABLE", slot);
    struct transfer move = { slot, owner, target };
    return member_do(target, "CLUSTER SETSLOT %d IMPORTING %s", slot, owner->id) && mover_run(v, &move, 1);
}

/* ---- Keys on a node that clients are not sent to ---- */

static struct reply *dump(struct member *m, const struct reply *key)
{
    struct reply *r = member_try(m, "ASKING") ? member_ask(m, "DUMP %b", key->str, key->len) : NULL;
    if (!r)
        (void)member_failed(m);
    return r;
}

/* Deletes the stray copy of a key if the owner has the same value, or if the operator prefers the owner's. */
static bool resolve_copy(struct member *stray, struct member *owner, const struct reply *key)
{
    struct fleet *f = stray->fleet;
    struct reply *ours = dump(stray, key), *theirs = ours ? dump(owner, key) : NULL;
    if (theirs && ours->str && theirs->str) {
        bool same = ours->len == theirs->len && memcmp(ours->str, theirs->str, (size_t)ours->len) == 0;
        if (same || f->o->prefer == PREFER_OWNER)
            (void)(member_do(stray, "ASKING") && member_do(stray, "DEL %b", key->str, key->len));
        else
            (void)fleet_fail(f,
                             "the key '%.100s' has different values on its owner %s and on %s, and either may be "
                             "newer. Choose with 'ouro-slots fix --prefer owner' or '--prefer stray'",
                             key->str, owner->address, stray->address);
    }
    reply_free(ours);
    reply_free(theirs);
    return !fleet_error(f);
}

static bool resolve_copies(int slot, struct member *stray, struct member *owner, long long count)
{
    bool ok = true;
    for (int db = 0; ok && (db = keys_next_database(stray, db)) >= 0; db++) {
        if (!member_do(stray, "SELECT %d", db) || !member_do(owner, "SELECT %d", db))
            return false;
        struct reply *keys = member_ask(stray, "CLUSTER GETKEYSINSLOT %d %lld", slot, count);
        if (!keys)
            return member_failed(stray);
        for (size_t i = 0; ok && i < keys->elements; i++)
            ok = resolve_copy(stray, owner, keys->element[i]) && fleet_continues(stray->fleet);
        reply_free(keys);
    }
    return ok && member_do(stray, "SELECT 0") && member_do(owner, "SELECT 0");
}

static bool clear_stray(struct mover *v, int slot, struct member *m, struct member *owner)
{
    const struct options *o = v->fleet->o;
    long long keys = keys_count(m, slot);
    if (keys < 0 || (keys == 0 && !mark_at(m, slot)))
        return keys == 0;
    if (keys)
        progress_step("Return %lld stray keys of slot %d from %s to %s", keys, slot, m->address, owner->address);
    else
        progress_step("Close slot %d on %s", slot, m->address);
    if (o->dry_run)
        return true;
    bool replace = o->prefer == PREFER_STRAY;
    bool is_open = mark_at(m, slot) && mark_at(m, slot)->importing; /* Opening it again could start a new import. */
    if (keys && ((!is_open && !member_do(m, "CLUSTER SETSLOT %d IMPORTING %s", slot, owner->id)) ||
                 (!replace && !resolve_copies(slot, m, owner, keys)) || !keys_drain(v, slot, m, owner, replace)))
        return false;
    return member_do(m, "CLUSTER SETSLOT %d STABLE", slot);
}

bool repair_slot(struct mover *v, int slot)
{
    struct fleet *f = v->fleet;
    struct member *owner = f->owner[slot], *target = NULL;
    if (!owner || !owner->reachable)
        return fleet_fail(f, "slot %d has no reachable owner", slot);
    const struct slot_mark *mark = mark_at(owner, slot);
    if (mark && mark->importing) {
        progress_step("Close slot %d on %s", slot, owner->address);
        if (!f->o->dry_run && !member_do(owner, "CLUSTER SETSLOT %d STABLE", slot))
            return false;
    } else if (mark) {
        target = mark->peer;
        if (!close_migration(v, slot, owner, target))
            return false;
    }
    fleet_refresh(f);
    owner = f->owner[slot];
    EACH_MEMBER(f, m)
        if (owner && m != owner && m != target && m->reachable && !m->replica && !clear_stray(v, slot, m, owner))
            return false;
    fleet_refresh(f);
    return true;
}

bool repair_all(struct mover *v)
{
    struct fleet *f = v->fleet;
    bool open[SLOTS] = { false };
    for (int i = 0; i < f->marks_n; i++)
        open[f->marks[i].slot] = true;
    for (int s = 0; s < SLOTS; s++)
        if (open[s] && (!fleet_continues(f) || !repair_slot(v, s)))
            return false;
    return !f->marks_n || f->o->dry_run ||
           fleet_fail(f, "slot %d is still open on %s; another tool may be migrating slots", f->marks[0].slot,
                      f->marks[0].at->address);
}

/* Each SETSLOT saves nodes.conf, so a whole shard takes minutes. The range is therefore tried again at first, in case
 * it has failed only because the ownership map was changing. */
static bool claim_range(struct member *m, int first, int last)
{
    enum { RANGE_ATTEMPTS = 4 };
    for (int s = first; s <= last; s++) {
        if (s < first + RANGE_ATTEMPTS && member_try(m, "CLUSTER ADDSLOTSRANGE %d %d", s, last))
            break;
        if (!member_do(m, "CLUSTER SETSLOT %d NODE %s", s, m->id))
            return false;
        progress_bar(s - first, last - first + 1, "assigning the slots one by one");
    }
    return true;
}

/* Other nodes may still list a former owner, and they accept a new one only under a higher epoch. */
bool repair_claim(struct member *m, struct member *const chosen[SLOTS])
{
    int n = 0;
    for (int s = 0; s < SLOTS; s++)
        n += chosen[s] == m;
    if (n)
        progress_step("Assign %d slot%s without an owner to %s", PLURAL(n), m->address);
    if (!n || m->fleet->o->dry_run)
        return true;
    for (int s = 0; s < SLOTS; s++) {
        if (chosen[s] != m)
            continue;
        int first = s;
        while (s + 1 < SLOTS && chosen[s + 1] == m)
            s++;
        if (!claim_range(m, first, s))
            return false;
    }
    return member_do(m, "CLUSTER BUMPEPOCH");
}
