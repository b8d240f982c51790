/* Founds the cluster, joins the listed nodes to their shards, and forgets the nodes that they replace (see ensure.h).
 *
 * Nodes meet before any of them gets a slot. An interrupted founding therefore leaves one cluster, never several. */
#include "common/memory/alloc.h"
#include "ensure.h"
#include "tools/slots/replace/replace.h"
#include "tools/slots/resize/durability.h"
#include "tools/slots/resize/join.h"
#include "tools/slots/resize/mover.h"

struct work {
    struct roster *r;
    struct fleet *f;
    bool founding;                     /* No node has a key, and the slots are not all assigned. */
    bool in_scope[NODES_MAX];          /* by the index in the roster */
    struct member *masters[NODES_MAX]; /* by shard; NULL outside the scope */
    struct member *heirs[SLOTS];       /* of the slots that have no owner, or whose shard is lost */
    struct member *forgotten[FLEET_MAX];
    int forgotten_n;
    bool refused; /* Waiting will not end the error. */
};

#define REFUSE(w, ...) ((w)->refused = true, fleet_fail((w)->f, __VA_ARGS__))

static int masters_nearby(const struct member *m)
{
    int n = 0;
    EACH_MEMBER(m->fleet, other)
        if (other->slots)
            n += (strcmp(other->host, m->host) == 0) + (m->zone[0] && strcmp(other->zone, m->zone) == 0);
    return n;
}

/* A node with replicas has been chosen already. */
static bool is_better_master(const struct member *m, const struct member *best)
{
    return !member_replicas(best) && (member_replicas(m) || masters_nearby(m) < masters_nearby(best));
}

struct member *membership_master(const struct roster *r, int shard)
{
    struct member *best = NULL;
    EACH_LISTED(r, l) {
        struct member *m = l->shard == shard && !l->votes_only ? l->member : NULL;
        if (m && member_shard(m)->slots)
            return member_shard(m);
        if (m && !m->replica && (!best || is_better_master(m, best)))
            best = m;
    }
    return best;
}

static bool is_taken(const struct work *w, const struct member *dead)
{
    for (int i = 0; i < w->forgotten_n; i++)
        if (w->forgotten[i] == dead)
            return true;
    return false;
}

/* Returns the master with slots whose shard had nodes under the names that this shard's nodes have now, or NULL. */
static struct member *former_master(const struct work *w, int shard)
{
    struct member *nameless = NULL;
    EACH_MEMBER(w->f, m) {
        const struct listed *successor = roster_successor(w->r, m);
        if (successor && successor->shard == shard && member_shard(m)->slots)
            return member_shard(m);
        if (roster_is_nameless(w->r, m) && shard_is_lost(m) && !is_taken(w, m))
            nameless = m;
    }
    return nameless;
}

/* ---- Planning ---- */

static bool admit(struct work *w, struct listed *l)
{
    if (l->state == LISTED_FOREIGN)
        return REFUSE(w, "%s has keys or belongs to another cluster. " JOIN_NEEDS_EMPTY, l->probe.address);
    if (l->state == LISTED_SILENT)
        return fleet_fail(w->f, "%s", l->probe.error);
    if (l->state == LISTED_EMPTY && member_is_leaving(&l->probe))
        return REFUSE(w, "%s is marked for removal. To add it again, run ACL DELUSER " LEAVING_USER " there",
                      l->probe.address);
    w->in_scope[l - w->r->nodes] = true;
    return l->member || roster_enroll(l, w->f);
}

static bool admit_shard(struct work *w, int shard)
{
    EACH_LISTED(w->r, l)
        if (l->shard == shard && !admit(w, l))
            return false;
    return true;
}

/* Whether the run must bring this node into place, even if its shard could do without it. */
static bool is_wanted(const struct work *w, const struct listed *l)
{
    if (w->founding)
        return true;
    return w->r->only ? l == w->r->only : l->state != LISTED_SILENT || !w->f->o->skip_unreachable;
}

/* Only a replacement proves that a node is gone. One that is merely silent may return with the data. */
static bool plan_lost_shard(struct work *w, int shard, struct member *former)
{
    EACH_MEMBER(w->f, m)
        if (member_shard(m) == former && !roster_is_replaced(w->r, m))
            return fleet_fail(w->f, "the master of %s is gone, and that node has not taken over", m->address);
    if (!w->f->o->cache)
        return REFUSE(w,
                      "all nodes of a shard with %d slots have lost their data. Restore it with 'ouro-slots replace "
                      "--from BACKUP', or add --cache to let it restart empty",
                      former->slots);
    if (!admit_shard(w, shard))
        return false;
    w->masters[shard] = membership_master(w->r, shard);
    for (int s = 0; s < SLOTS; s++)
        w->heirs[s] = w->f->owner[s] == former ? w->masters[shard] : w->heirs[s];
    EACH_MEMBER(w->f, m)
        if (member_shard(m) == former)
            w->forgotten[w->forgotten_n++] = m;
    return true;
}

static bool plan_shard(struct work *w, int shard)
{
    struct roster *r = w->r;
    EACH_LISTED(r, l) /* A node with a wrong password must not count as working. */
        if (l->shard == shard && l->probe.refuses)
            return fleet_fail(w->f, "%s", l->probe.error);
    struct member *master = membership_master(r, shard);
    if (w->f->o->skip_unreachable && !r->only && master && master->slots && !master->reachable)
        return true;
    EACH_LISTED(r, l)
        if (l->shard == shard && is_wanted(w, l) && !admit(w, l))
            return false;
    master = membership_master(r, shard);
    struct member *former = master && master->slots ? NULL : former_master(w, shard);
    if (former && !former->reachable)
        return plan_lost_shard(w, shard, former);
    if (!former && !(master && master->slots)) { /* All nodes of a new shard must choose the same master. */
        if (!admit_shard(w, shard))
            return false;
        master = membership_master(r, shard);
    }
    master = w->masters[shard] = former ? former : master;
    if (!master)
        return REFUSE(w, "no node of shard %d can be its master, because each is a replica or has 'cluster-voter "
                         "only'. Take them out with 'ouro-slots remove', or list another node", shard + 1);
    EACH_LISTED(r, l)
        if (l->shard == shard && l->state == LISTED_EMPTY && !l->votes_only && is_wanted(w, l) &&
            !fitness_has_databases(l->member, master)) {
            w->refused = true;
            return false;
        }
    return master->reachable || fleet_fail(w->f, "no replica has replaced a master yet: %s", master->error);
}

/* An interrupted run may have assigned only some slots of a lost shard, so the heir need not be empty. */
static struct member *poorest_master(const struct work *w, int *ret_slots)
{
    struct member *poorest = NULL;
    for (int shard = 0; shard < w->r->shards; shard++) {
        struct member *m = w->masters[shard];
        if (!m || (w->r->only && m->slots))
            continue;
        int slots = m->slots;
        for (int s = 0; s < SLOTS; s++)
            slots += w->heirs[s] == m;
        if (!poorest || slots < *ret_slots) {
            poorest = m;
            *ret_slots = slots;
        }
    }
    return poorest;
}

static bool plan_unowned_slots(struct work *w)
{
    int slots = 0, share = (SLOTS + w->r->shards - 1) / w->r->shards;
    struct member *heir = poorest_master(w, &slots);
    for (int s = 0; s < SLOTS; s++) {
        if (w->f->owner[s])
            continue;
        if (w->founding) /* This is the layout of `create`. */
            heir = w->masters[slot_even_owner(s, w->r->shards)];
        else if (w->r->only && !(heir && w->f->o->cache))
            continue;
        else if (!heir || !w->f->o->cache)
            return REFUSE(w, "slot %d has no owner, so its keys may be lost; see 'ouro-slots status'", s);
        w->heirs[s] = heir;
        if (++slots == share)
            heir = poorest_master(w, &slots);
    }
    return true;
}

static bool has_survivor(const struct work *w, int shard)
{
    const struct member *master = membership_master(w->r, shard);
    return master && master->slots && !shard_is_lost(master);
}

/* If half of a cache's shards are lost, none can get its slots back before all are forgotten. Slots without an owner
 * must be divided among the lost shards too. Each of their nodes then acts for all of them. */
static bool heals_together(const struct work *w)
{
    int shards = 0, lost = 0, slots = 0;
    EACH_MEMBER(w->f, m) {
        shards += m->slots > 0;
        lost += shard_is_lost(m);
        slots += m->slots;
    }
    return w->f->o->cache && (2 * lost >= shards || slots < SLOTS);
}

static bool is_in_scope(const struct work *w, int shard)
{
    const struct listed *only = w->r->only;
    if (w->founding)
        return true;
    if (heals_together(w) && !has_survivor(w, only ? only->shard : shard))
        return !has_survivor(w, shard);
    if (only)
        return only->shard == shard;
    EACH_LISTED(w->r, l) /* Its takeover is committed only after the lost shards are forgotten. */
        if (l->shard == shard && l->member && l->member->takeover_of[0] && heals_together(w))
            return false;
    return true;
}

static bool is_founding(const struct work *w)
{
    int slots = 0;
    EACH_MEMBER(w->f, m) {
        if (m->reachable ? info_keys(m->info) > 0 : m->slots > 0)
            return false;
        slots += m->slots;
    }
    return slots < SLOTS;
}

static bool plan(struct work *w)
{
    struct roster *r = w->r;
    *w = (struct work){ .r = r, .f = w->f };
    w->founding = is_founding(w);
    for (int shard = 0; shard < r->shards; shard++)
        if (is_in_scope(w, shard) && !plan_shard(w, shard))
            return false;
    EACH_MEMBER(w->f, m) {
        const struct listed *successor = roster_successor(r, m);
        bool is_ours = successor ? w->masters[successor->shard] != NULL : roster_is_nameless(r, m);
        if (is_ours && !m->slots && !shard_is_lost(member_shard(m)) && !is_taken(w, m))
            w->forgotten[w->forgotten_n++] = m;
    }
    return plan_unowned_slots(w);
}

/* ---- Acting ---- */

static bool must_meet(const struct member *m)
{
    EACH_MEMBER(m->fleet, other)
        if (other->reachable && !(member_knows(m, other) && member_knows(other, m)))
            return true;
    return false;
}

static bool must_follow(const struct work *w, const struct listed *l)
{
    struct member *master = w->masters[l->shard], *now = member_shard(l->member);
    return !l->votes_only && now != master && (!now->slots || is_taken(w, now));
}

/* Returns the number of steps, and prints them if asked to. */
static int describe(const struct work *w, bool print)
{
    int steps = w->forgotten_n;
    EACH_LISTED(w->r, l) {
        if (!w->in_scope[l - w->r->nodes] || !(l->state == LISTED_EMPTY || must_follow(w, l) || must_meet(l->member)))
            continue;
        steps++;
        if (print && must_follow(w, l))
            progress_step("Add %s as a replica of %s", l->probe.address, w->masters[l->shard]->address);
        else if (print && l->state == LISTED_EMPTY)
            progress_step("Add %s as a %s", l->probe.address, l->votes_only ? "voter without data" : "master");
    }
    for (int i = 0; print && i < w->forgotten_n; i++)
        progress_step("Forget the replaced node %.8s%s", w->forgotten[i]->id,
                      w->forgotten[i]->slots ? ", whose keys are lost" : "");
    for (int s = 0; s < SLOTS; s++)
        steps += w->heirs[s] != NULL;
    return steps;
}

static bool meet(const struct work *w)
{
    struct fleet *f = w->f;
    struct member *via = f->members[0];
    EACH_LISTED(w->r, l) {
        if (!w->in_scope[l - w->r->nodes])
            continue;
        l->member->named = true;
        if (w->founding && l->member == w->masters[l->shard]) /* This fails harmlessly on a node that has peers. */
            (void)member_try(l->member, "CLUSTER SET-CONFIG-EPOCH %d", l->shard + 1);
    }
    EACH_MEMBER(f, m)
        via = m->reachable && m->peers > via->peers ? m : via;
    f->recovering = true; /* Other shards may be down. */
    return join_meet(f, via);
}

static bool has_slots(struct fleet *f)
{
    EACH_MEMBER(f, m)
        if (m->slots)
            return true;
    return false;
}

/* This precedes the meeting, after which a repeated run would no longer see that the node is new. */
static bool equip_new_nodes(const struct work *w)
{
    struct member *any_master = NULL;
    EACH_MEMBER(w->f, m)
        if (!any_master && m->reachable && m->slots)
            any_master = m;
    EACH_LISTED(w->r, l) {
        if (!w->in_scope[l - w->r->nodes] || l->state != LISTED_EMPTY || l->votes_only)
            continue;
        struct member *source = w->masters[l->shard];
        if (!source || !source->reachable || !source->slots)
            source = any_master;
        if (source && !fitness_equip(l->member, source))
            return false;
    }
    return true;
}

bool membership_ensure_defaults(const struct roster *r, struct fleet *f)
{
    struct seat *seats = join_seats(f);
    EACH_LISTED(r, l) {
        const struct member *master = membership_master(r, l->shard);
        if (!l->member || l->votes_only || !master)
            continue;
        struct seat *seat = &seats[member_index(l->member)];
        seat->role = l->member == master ? SEAT_MASTER : SEAT_REPLICA;
        seat->master = l->member == master ? -1 : member_index(master);
    }
    bool ok = durability_apply(f, durability_plan(f, seats));
    mem_free(seats);
    return ok;
}

static bool act(const struct work *w)
{
    struct fleet *f = w->f;
    if (!equip_new_nodes(w) || (w->founding && !has_slots(f) && !membership_ensure_defaults(w->r, f)))
        return false;
    if (!f->o->dry_run && !meet(w))
        return false;
    EACH_LISTED(w->r, l)
        if (!f->o->dry_run && w->in_scope[l - w->r->nodes] && must_follow(w, l) &&
            !member_do(l->member, "CLUSTER REPLICATE %s", member_shard(w->masters[l->shard])->id))
            return false;
    for (int i = 0; i < w->forgotten_n; i++)
        w->forgotten[i]->outside = true;
    if (w->forgotten_n && !takeover_resume_survivor(f))
        return false;
    if (!f->o->dry_run && !casualties_dismiss(f))
        return false;
    for (int shard = 0; shard < w->r->shards; shard++) {
        struct member *m = w->masters[shard];
        bool inherits = false;
        for (int s = 0; m && s < SLOTS; s++)
            inherits |= w->heirs[s] == m;
        /* The functions come first, because no later pass copies them to a master that has slots. */
        if (inherits && !((f->o->dry_run || w->founding || join_copy_libraries(f, m)) && repair_claim(m, w->heirs)))
            return false;
    }
    return f->o->dry_run || fleet_wait_at_most(f, fleet_patience(f), fleet_agrees, NULL);
}

/* The next node of the shard may be stopped as soon as this command ends, so every voter must know its successor. */
static bool roles_are_known(const struct work *w)
{
    EACH_MEMBER(w->f, observer) {
        struct node_line line;
        for (const char *at = observer->nodes; observer->slots && node_line_next(&at, &line);) {
            const struct member *m = fleet_by_id(w->f, line.id);
            const struct listed *l = m ? roster_find(w->r, m) : NULL;
            if (l && w->in_scope[l - w->r->nodes] &&
                strcmp(line.master_id, m->master ? m->master->id : line.master_id) != 0)
                return fleet_fail(w->f, "%s does not know the role of %s yet", observer->address, l->probe.address);
        }
    }
    return true;
}

/* The fitness is checked twice, because a replica in the wrong mode never syncs, and its size is known only then. */
static bool is_in_sync(const struct work *w, const struct listed *l)
{
    const struct member *master = member_shard(l->member);
    char reason[STOP_REASON_SIZE];
    if (l != w->r->only && w->f->o->skip_unreachable && master->slots)
        return true;
    bool is_new = info_is(master->info, "strong_state", "founding"); /* It serves once a replica has joined. */
    if (master->slots && !is_new && member_is_stopped(master, reason))
        return fleet_fail(w->f, "the master %s has stopped: %s. If that lasts, 'ouro-slots status' tells whether it "
                                "needs REPLICATION FORCE", master->address, reason);
    if (l != w->r->only)
        return fleet_wait_for_replica(l->member);
    return fitness_could_take_over(l->member) && fleet_wait_for_replica(l->member) &&
           fitness_could_take_over(l->member);
}

static uint64_t sum_of_views(struct fleet *f)
{
    uint64_t sum = 0;
    EACH_MEMBER(f, m)
        sum += m->reachable ? m->digest : 0;
    return sum;
}

static bool lists_voters_singly(const struct work *w)
{
    EACH_LISTED(w->r, l)
        if (l->state != LISTED_EMPTY || !l->member || !l->member->may_vote || l->votes_only)
            return false;
    return w->r->shards > 1 && w->r->shards == w->r->n;
}

/* `create` makes one shard of the same arguments, and running `ensure` again with commas does not merge shards. */
static bool check_layout(struct work *w)
{
    const struct options *o = w->f->o;
    bool is_meant = o->node || o->cache || (o->replicas_given && o->replicas == 0);
    if (!w->founding || is_meant || !lists_voters_singly(w))
        return true;
    struct buf list = BUF_INIT(BUF_UNLIMITED);
    EACH_LISTED(w->r, l)
        (void)buf_printf(&list, "%s%s", list.n ? "," : "", l->probe.address);
    (void)REFUSE(w,
                 "this would create %d shards without replicas, so losing any node would lose its keys. If you mean "
                 "that, add --replicas 0. For one shard with replicas, use commas: ouro-slots ensure %s",
                 w->r->shards, buf_cstr(&list));
    buf_done(&list);
    return false;
}

static enum outcome run(struct work *w)
{
    struct fleet *f = w->f;
    if (!plan(w) || !check_layout(w))
        return w->refused ? OUTCOME_REFUSED : OUTCOME_WAIT;
    if (describe(w, false) > 0) { /* A node that is in place must not wait for the lock of a long rebalance. */
        uint64_t views = sum_of_views(f);
        if (!fleet_lock(f))
            return OUTCOME_WAIT;
        if (!f->o->dry_run)
            fleet_refresh(f);
        if (sum_of_views(f) != views) {
            (void)fleet_fail(f, "the cluster is changing");
            return OUTCOME_WAIT;
        }
        if (!plan(w))
            return OUTCOME_WAIT;
        (void)describe(w, true);
        return !act(w) ? OUTCOME_WAIT : f->o->dry_run ? OUTCOME_DONE : OUTCOME_PROGRESS;
    }
    EACH_LISTED(w->r, l)
        if (w->in_scope[l - w->r->nodes] && l->member->replica && !is_in_sync(w, l))
            return OUTCOME_WAIT;
    return roles_are_known(w) ? OUTCOME_DONE : OUTCOME_WAIT;
}

enum outcome membership_ensure(struct roster *r, struct fleet *f)
{
    struct work *w = mem_zalloc(sizeof(*w));
    w->r = r;
    w->f = f;
    enum outcome outcome = run(w);
    mem_free(w);
    return outcome;
}
