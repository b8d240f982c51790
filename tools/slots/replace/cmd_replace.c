/* ouro-slots replace: replaces dead nodes and lost shards with empty nodes (see README.md). */
#include <inttypes.h>

#include "common/memory/alloc.h"
#include "replace.h"
#include "tools/slots/commands.h"
#include "tools/slots/resize/inherit.h"
#include "tools/slots/resize/mover.h"
#include "tools/slots/settings/drift.h"
#include "tools/slots/transfer/flush.h"
#include "tools/slots/transfer/masters.h"
#include "tools/slots/transfer/restore.h"

#define MARK_NOTE "replace"

struct replacement {
    struct fleet *f;
    struct seat *seats;
    int seats_n;
    struct member *lost[FLEET_MAX]; /* the masters of lost shards. NULL stands for the slots without an owner. */
    int lost_n;
    struct member *heir[SLOTS]; /* of each lost slot */
    int spared;                 /* lost slots that a takeover leaves as they are */
    uint64_t restored;
};

/* ---- Planning ---- */

/* A node deletes its keys of the slots that another node gets, so a remaining copy must stop the command. But `fix`
 * refuses to run while a master is dead, so a master then inherits the unassigned slots whose keys it has. */
static bool protect_remaining_keys(struct replacement *r, struct member *m, bool can_fix)
{
    struct fleet *f = m->fleet;
    if (info_keys(m->info) == 0)
        return true;
    if (m->replica && !member_shard(m)->slots)
        return fleet_fail(f,
                          "%s has keys, but its master has no slots, so it may have the last copy of a lost shard. "
                          "Run SAVE on it, stop it, and give its snapshot to --from",
                          m->address);
    for (int s = 0; !m->replica && s < SLOTS && fleet_continues(f); s++) {
        if (f->owner[s] || keys_count(m, s) <= 0)
            continue;
        if (can_fix || r->heir[s])
            return fleet_fail(f, "slot %d has no owner, but %s has its keys; run 'ouro-slots fix'", s, m->address);
        r->heir[s] = m;
    }
    return !fleet_error(f);
}

static bool find_lost_shards(struct replacement *r)
{
    struct fleet *f = r->f;
    int slots = 0, new_nodes = 0;
    bool can_fix = true;
    for (int s = 0; s < SLOTS; s++)
        slots += !f->owner[s];
    if (slots)
        r->lost[r->lost_n++] = NULL;
    EACH_MEMBER(f, m) {
        new_nodes += m->named && !m->only_votes;
        can_fix &= m->reachable || m->replica;
        if (!m->reachable && !m->outside && shard_is_lost(member_shard(m)))
            return fleet_fail(f, "%s belongs to a shard that has no live node. Restart it, or list its ID %.8s too",
                              m->address, m->id);
        if (!shard_is_lost(m))
            continue;
        r->lost[r->lost_n++] = m;
        slots += m->slots;
    }
    EACH_MEMBER(f, m)
        if (slots && !protect_remaining_keys(r, m, can_fix))
            return false;
    if (slots && !f->o->empty && !f->o->from)
        return fleet_fail(f,
                          "no live node has the keys of %d slot%s. Nothing was changed. Restart a node of the lost "
                          "shard if you can. Otherwise, make sure that its nodes stay down, and add --from BACKUP, "
                          "or --empty to continue without the keys",
                          PLURAL(slots));
    if (f->o->from && new_nodes < r->lost_n)
        return fleet_fail(f, "--from needs a new node for each lost shard. Without one, use --empty and then "
                             "'ouro-slots restore --keep-existing'");
    return true;
}

/* Seats the new nodes in the cluster as it will be after the takeovers. */
static void choose_seats(struct replacement *r)
{
    struct fleet *f = r->f;
    struct seat *seats = r->seats = join_seats(f);
    int missing = r->lost_n;
    r->seats_n = f->n;
    for (int i = 0; i < f->n; i++) {
        struct member *m = f->members[i], *successor = takeover_candidate(member_shard(m));
        missing -= m->named && !m->slots && seats[i].role == SEAT_MASTER;
        if (successor || !m->reachable) {
            seats[i].role = m == successor ? SEAT_MASTER : SEAT_REPLICA;
            seats[i].master = m == successor || !m->reachable ? -1 : member_index(successor);
        }
        seats[i].first = m->named && !m->slots;
    }
    spread_seats(seats, f->n, missing);
}

static bool is_new_master(const struct replacement *r, int i)
{
    const struct member *m = r->f->members[i];
    return m->named && !m->slots && !m->replica && r->seats[i].role == SEAT_MASTER;
}

/* Each lost shard goes to a new master. If there is none left, the remaining masters share its slots. */
static bool choose_heirs(struct replacement *r)
{
    struct fleet *f = r->f;
    struct member *masters[FLEET_MAX];
    int n = 0, next = 0;
    for (int i = 0; i < f->n; i++)
        if (r->seats[i].role == SEAT_MASTER)
            masters[n++] = f->members[i];
    if (!n)
        return fleet_fail(f, "no master is left; list new nodes");
    for (int k = 0; k < r->lost_n; k++, next++) {
        while (next < f->n && !is_new_master(r, next))
            next++;
        struct member **heirs = next < f->n ? &f->members[next] : masters;
        int total = 0, heirs_n = next < f->n ? 1 : n;
        for (int s = 0; s < SLOTS; s++)
            total += f->owner[s] == r->lost[k] && !r->heir[s];
        for (int s = 0, done = 0; done < total; s++)
            if (f->owner[s] == r->lost[k] && !r->heir[s])
                r->heir[s] = heirs[done++ * heirs_n / total];
    }
    for (int i = 0; i < f->marks_n; i++) /* A master that was importing a lost slot has its only remaining keys. */
        if (f->marks[i].importing && r->heir[f->marks[i].slot])
            r->heir[f->marks[i].slot] = f->marks[i].at;
    return true;
}

static bool new_nodes_suffice(const struct replacement *r)
{
    struct fleet *f = r->f;
    for (int i = 0; i < f->n; i++) {
        struct member *m = f->members[i];
        int replicas = 0, master = r->seats[i].master;
        for (int k = 0; k < f->n; k++)
            replicas += r->seats[k].master == i;
        if (is_new_master(r, i) && !replicas && info_is(m->info, "strong_serving", "0"))
            return fleet_fail(f, "a new shard in strong mode needs a replica; list another new node");
        double limit = info_number(m->info, "maxmemory");
        if (m->named && !m->replica && master >= 0 && limit != info_number(f->members[master]->info, "maxmemory") &&
            !mover_has_room(m, info_number(f->members[master]->info, "used_memory_dataset")))
            return false;
    }
    return true;
}

static bool plan(struct replacement *r)
{
    struct fleet *f = r->f;
    if (!casualties_select(f) || !find_lost_shards(r) || !takeover_offer(f))
        return false;
    choose_seats(r);
    if (!choose_heirs(r) || (f->o->from && !restore_lost_slots(f, r->heir, NULL)) || !inherit_settings(f, r->seats) ||
        !new_nodes_suffice(r))
        return false;
    join_describe(f, r->seats);
    EACH_MEMBER(f, m) {
        if (!m->reachable && m->outside)
            progress_step("Forget the dead node %s (%.8s)", m->address, m->id);
        else if (!m->reachable)
            progress_warn("%s is dead and stays in the cluster; restart it, or list a new node for it", m->address);
    }
    return fleet_continues(f);
}

/* ---- Acting ---- */

/* This skips the shards whose takeovers are not committed. */
static bool assign_roles_and_forget(struct replacement *r)
{
    return join_replicate(r->f, r->seats, r->seats_n) && casualties_forget(r->f);
}

static bool exchange_nodes(struct replacement *r)
{
    struct fleet *f = r->f;
    f->recovering = true;
    if (!casualties_confirm(f) || !takeover_run(f) || !join_meet(f, f->members[0]))
        return false;
    if (takeover_is_blocked(f) && !(assign_roles_and_forget(r) && takeover_run(f)))
        return false;
    return assign_roles_and_forget(r);
}

static bool has_only_new_nodes(const struct member *master)
{
    EACH_MEMBER(master->fleet, m)
        if (member_shard(m) == master && !m->named)
            return false;
    return true;
}

static bool sync_new_replicas(struct fleet *f, bool of_new_shards)
{
    EACH_MEMBER(f, m)
        if (m->named && m->master && has_only_new_nodes(m->master) == of_new_shards && !fleet_wait_for_replica(m))
            return false;
    return true;
}

static bool assign_lost_slots(struct replacement *r)
{
    struct fleet *f = r->f;
    EACH_MEMBER(f, m)
        if (f->o->from && !f->o->dry_run && r->lost_n && member_is_master(m) && !m->slots && has_only_new_nodes(m))
            flush_mark_member(m, MARK_NOTE);
    EACH_MEMBER(f, m)
        if (!repair_claim(m, r->heir))
            return false;
    if (f->o->dry_run)
        return true;
    for (int i = 0; i < f->marks_n; i++)
        if (r->heir[f->marks[i].slot] && !member_do(f->marks[i].at, "CLUSTER SETSLOT %d STABLE", f->marks[i].slot))
            return false;
    if (!fleet_wait(f, f->o->wait_s, fleet_serves, NULL) || !sync_new_replicas(f, true) ||
        !fleet_wait(f, f->o->wait_s, masters_serve, NULL))
        return false;
    EACH_MEMBER(f, m)
        if (m->slots && has_only_new_nodes(m) && !join_copy_libraries(f, m))
            return false;
    return true;
}

/* A repeated restore would bring back the keys that were deleted since the first one, even if that has left the shard
 * empty. Only the mark, which is saved and replicated with the keys, proves that a restore is unfinished. */
static bool awaits_restore(struct member *m)
{
    return m->slots && has_only_new_nodes(m) && flush_member_has_mark(m, MARK_NOTE);
}

static bool restore_lost_keys(struct replacement *r)
{
    struct fleet *f = r->f;
    int n = 0;
    EACH_MEMBER(f, m) {
        bool unfinished = awaits_restore(m);
        for (int s = 0; unfinished && s < SLOTS; s++)
            r->heir[s] = f->owner[s] == m ? m : r->heir[s];
    }
    for (int s = 0; s < SLOTS; s++)
        n += r->heir[s] != NULL;
    if (!n) {
        progress_warn("the backup is not used, because every shard has a surviving node or was already rebuilt. To add "
                      "missing keys, run 'ouro-slots restore --keep-existing'");
        return true;
    }
    progress_step("Restore the keys of %d slot%s from %s", PLURAL(n), f->o->from);
    if (!restore_lost_slots(f, r->heir, &r->restored))
        return false;
    EACH_MEMBER(f, m)
        if (!f->o->dry_run && awaits_restore(m))
            flush_unmark_member(m);
    if (!r->restored)
        progress_warn("%s has no keys for the lost slots", f->o->from);
    return true;
}

/* With only --takeover, the nodes of a lost shard stay in the cluster, because they may still return with its data. */
static int count_spared_slots(const struct fleet *f)
{
    const struct options *o = f->o;
    int n = 0;
    for (int s = 0; o->takeover && !o->nodes_n && !o->empty && !o->from && s < SLOTS; s++)
        n += !f->owner[s] || shard_is_lost(f->owner[s]);
    return n;
}

static bool replace_in_cluster(struct replacement *r)
{
    struct fleet *f = r->f;
    const struct options *o = f->o;
    int handovers = 0;
    fleet_add_forgotten_seats(f);
    if (f->n == 1)
        return fleet_fail(f, "%s knows no other node. A live node of the cluster must come first",
                          f->members[0]->address);
    /* The first wait can be long, and it is also what makes a command that waits for these nodes release the lock. */
    if (!casualties_confirm(f) || !fleet_lock(f) || !casualties_confirm(f))
        return false;
    r->spared = count_spared_slots(f);
    if (r->spared)
        return takeover_offer(f) && (o->dry_run || takeover_run(f));
    return plan(r) && (o->dry_run || exchange_nodes(r)) && assign_lost_slots(r) && (!o->from || restore_lost_keys(r)) &&
           (o->dry_run || (sync_new_replicas(f, false) && fleet_place_safely(f, &handovers)));
}

int cmd_replace(const struct options *o)
{
    progress_start(o, true);
    struct replacement *r = mem_zalloc(sizeof(*r));
    struct fleet *f = r->f = fleet_new(o);
    int nodes = 0;
    if (fleet_open_any(f) && (f->group ? replicas_replace(f) : replace_in_cluster(r)) && !o->dry_run)
        drift_warn(f);
    fleet_await_doctor(f);
    EACH_MEMBER(f, m)
        nodes += m->reachable;
    char restored[64] = "";
    if (o->from)
        (void)snprintf(restored, sizeof(restored), " The backup had %" PRIu64 " lost key%s.", PLURAL(r->restored));
    progress_count("restored", (double)r->restored);
    progress_count("unavailable_slots", r->spared);
    const char *survivors = takeover_is_blocked(f) ? "The takeover is pending until most shards have a master, and"
                                                   : "Every surviving shard has a master, but";
    int code = r->spared
                   ? progress_finish(fleet_error(f),
                                     "%s %d lost slot%s still unavailable. Restart a node that has them, or see "
                                     "'ouro-slots status' for how to rebuild them.",
                                     survivors, r->spared, r->spared == 1 ? " is" : "s are")
                   : progress_finish(fleet_error(f), "Done. The %s %d live node%s.%s",
                                     f->group ? "group has" : "cluster serves all slots with", PLURAL(nodes), restored);
    mem_free(r->seats);
    mem_free(r);
    fleet_free(f);
    return code;
}
