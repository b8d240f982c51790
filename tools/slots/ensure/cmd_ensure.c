/* ouro-slots ensure: makes the cluster match a list of shards (see README.md). */
#include "common/memory/alloc.h"
#include "ensure.h"
#include "tools/slots/commands.h"
#include "tools/slots/resize/join.h"
#include "tools/slots/resize/mover.h"
#include "tools/slots/settings/omissions.h"

enum { RETRY_S = 1 };

struct tally {
    bool changed, converts;
    int slots, unlisted, skipped;
    struct keyset warnings; /* of earlier passes */
};

/* A rebalance that was interrupted leaves no record, so a small share counts as one. The balancer has its own aims. */
static bool lacks_share(const struct roster *r, struct member *master)
{
    const double tolerance = 0.05, within = master->fleet->o->within;
    double share = (double)SLOTS / r->shards * (1 - (within > tolerance ? within : tolerance));
    return !master->slots || (master->slots < share && !member_directive_is(master, "cluster-auto-balance", "yes"));
}

static bool is_unlisted(const struct roster *r, const struct member *m)
{
    return !roster_find(r, m) && !roster_successor(r, m) && !roster_is_nameless(r, m);
}

/* Existing nodes keep their shards, because moving one would discard a copy of the data. */
static bool check_grouping(const struct roster *r, struct fleet *f)
{
    bool seen[FLEET_MAX] = { false };
    int shards = 0;
    EACH_LISTED(r, l) {
        if (!l->member || l->votes_only || (l->state == LISTED_SILENT && !member_shard(l->member)->slots))
            continue;
        struct member *master = membership_master(r, l->shard);
        struct member *own = member_shard(l->member)->slots ? member_shard(l->member) : master;
        if (own != master)
            progress_warn("%s stays in the shard of %s, although it is listed with %s", l->probe.address, own->address,
                          master->address);
        shards += !seen[member_index(own)];
        seen[member_index(own)] = true;
    }
    return shards == r->shards ||
           fleet_fail(f, "%d shard%s listed, but their nodes form %d. List each node with its master", r->shards,
                      r->shards == 1 ? " is" : "s are", shards);
}

static bool fill(struct mover *v, struct member *const *filled)
{
    struct fleet *f = v->fleet;
    for (struct member *const *m = filled; *m; m++)
        if (!join_copy_libraries(f, *m))
            return false;
    int n = 0;
    struct transfer *list = rebalance_plan(v, filled, NULL, &n);
    if (list && n)
        omissions_warn_of_outside_replicas(f);
    if (list)
        rebalance_describe(v, list, n);
    bool ok = list && mover_run(v, list, n);
    mem_free(list);
    return ok;
}

/* Marks the nodes that are to leave as `named`, and returns their number. */
static int mark_unlisted(const struct roster *r, struct fleet *f)
{
    int n = 0;
    EACH_MEMBER(f, m) {
        m->named = is_unlisted(r, m);
        m->outside = m->named && !m->slots && f->o->drain;
        n += m->named;
    }
    return n;
}

/* Moves slots to the shards that lack their share, or else away from the unlisted nodes. */
static enum outcome ensure_slots(const struct roster *r, struct mover *v, struct tally *t)
{
    struct fleet *f = v->fleet;
    struct member *filled[NODES_MAX + 1] = { NULL };
    if (!check_grouping(r, f))
        return OUTCOME_REFUSED;
    int n = 0, unlisted = mark_unlisted(r, f), owned = 0;
    EACH_MEMBER(f, m)
        owned += m->slots;
    for (int shard = 0; shard < r->shards && owned == SLOTS; shard++) {
        struct member *master = membership_master(r, shard);
        if (master->reachable && (unlisted ? !master->slots : lacks_share(r, master)) && !member_is_leaving(master))
            filled[n++] = master;
    }
    t->unlisted = f->o->drain ? 0 : unlisted;
    if (f->o->dry_run) {
        if (n && r->shards > 1)
            (void)membership_ensure_defaults(r, f);
        for (int i = 0; i < n; i++)
            progress_step("Move a share of the slots to %s", filled[i]->address);
        return !unlisted || !f->o->drain || n || remove_named(v) ? OUTCOME_DONE : OUTCOME_REFUSED;
    }
    if (!n && t->unlisted == unlisted)
        return f->o->skip_unreachable || fleet_wait(f, fleet_patience(f), fleet_serves, NULL) ? OUTCOME_DONE
                                                                                              : OUTCOME_WAIT;
    int members = f->n;
    EACH_LISTED(r, l)
        if (n && l->member)
            l->member->named = true; /* This lets it repair the slots that an interrupted run has left open. */
    if (!rebalance_prepare(v))
        return OUTCOME_WAIT;
    for (int i = 0; i < n; i++)
        filled[i] = member_shard(filled[i]);
    if (f->n != members)
        return OUTCOME_PROGRESS;
    EACH_MEMBER(f, m)
        m->named = !n && m->named;
    if (n && r->shards > 1 && !membership_ensure_defaults(r, f))
        return OUTCOME_WAIT;
    if (!(n ? fill(v, filled) : remove_named(v)))
        return OUTCOME_REFUSED;
    t->slots += v->done;
    return n && !(v->done && unlisted) ? OUTCOME_DONE : OUTCOME_PROGRESS;
}

static void warn_once(void *context, const struct omission *o)
{
    struct tally *t = context;
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&text, "%s: %s To fix that, %s", o->node->address, o->text, o->fix);
    if (!keyset_add(&t->warnings, 0, buf_bytes(&text))->number++)
        progress_warn("%s", buf_cstr(&text));
    buf_done(&text);
}

/* Each pass reads the cluster again, so it does not matter what earlier or concurrent runs have done. */
static enum outcome pass(struct fleet *f, struct tally *t)
{
    struct roster r = { 0 };
    struct mover *v = mover_new(f);
    enum outcome outcome = !roster_parse(&r, f)   ? OUTCOME_REFUSED
                           : roster_survey(&r, f) ? conversion_ensure(&r, f)
                           : r.is_refused         ? OUTCOME_REFUSED
                                                  : OUTCOME_WAIT;
    t->converts |= outcome != OUTCOME_REFUSED && conversion_is_pending(f);
    if (outcome == OUTCOME_DONE && !r.only)
        omissions_find(f, warn_once, t);
    if (outcome == OUTCOME_DONE)
        outcome = cache_promote(&r, f);
    if (outcome == OUTCOME_DONE)
        outcome = membership_ensure(&r, f);
    if (outcome == OUTCOME_WAIT && f->failure == FAILURE_SECRET)
        outcome = OUTCOME_REFUSED;
    if (outcome == OUTCOME_DONE && !r.only)
        outcome = ensure_slots(&r, v, t);
    /* A rollout stops the next node when this one is in place, so the vote of a replaced node must have moved. */
    if (outcome == OUTCOME_DONE && r.only && !fleet_await_seats(f))
        outcome = OUTCOME_WAIT;
    t->changed |= outcome == OUTCOME_PROGRESS || t->slots;
    if (outcome == OUTCOME_DONE && !r.only && !f->o->dry_run) {
        struct seat *seats = join_seats(f);
        join_warn_of_risk(f, seats);
        mem_free(seats);
        if (t->changed && !fleet_await_witnesses(f))
            outcome = OUTCOME_WAIT;
    }
    t->skipped = 0;
    EACH_LISTED(&r, l)
        t->skipped += outcome == OUTCOME_DONE && !r.only && l->state == LISTED_SILENT;
    roster_done(&r);
    mem_free(v);
    return outcome;
}

int cmd_ensure(const struct options *o)
{
    progress_start(o, true);
    struct tally t = { 0 };
    struct fleet *f = NULL;
    enum outcome outcome = OUTCOME_PROGRESS;
    struct work_watch watch = { 0 };
    for (double since = 0; outcome == OUTCOME_PROGRESS || outcome == OUTCOME_WAIT;) {
        if (f && !o->dry_run && fleet_work_advances(f, &watch))
            since = progress_now();
        if (outcome == OUTCOME_PROGRESS) {
            since = progress_now();
        } else if (progress_interrupted() || progress_now() - since >= (o->dry_run ? fleet_patience(f) : o->wait_s)) {
            break;
        } else {
            progress_waiting(f->error);
        }
        fleet_free(f); /* This releases the lock. */
        if (outcome == OUTCOME_WAIT)
            progress_sleep(RETRY_S);
        f = fleet_new(o);
        outcome = fleet_continues(f) ? pass(f, &t) : OUTCOME_REFUSED;
    }
    if (t.changed && !o->node)
        fleet_await_doctor(f);
    if (t.converts && outcome == OUTCOME_DONE && !o->dry_run)
        conversion_suggest_strong(f);
    if (t.unlisted)
        progress_warn("%d unlisted node%s in the cluster; add --drain to remove such nodes", t.unlisted,
                      t.unlisted == 1 ? " stays" : "s stay");
    if (t.skipped)
        progress_warn("skipped %d unreachable node%s; see 'ouro-slots status'", PLURAL(t.skipped));
    progress_count("skipped", t.skipped);
    progress_count("changed", t.changed);
    progress_count("slots", t.slots);
    progress_count("unlisted", t.unlisted);
    const char *all = t.skipped ? "Every listed shard is in place" : "Every listed node is in place";
    int code =
        progress_finish(fleet_error(f), "%s %s. Moved %d slot%s.", t.changed ? "Done." : "There was nothing to do.",
                        o->node ? "The node is in its shard" : all, PLURAL(t.slots));
    keyset_clear(&t.warnings);
    fleet_free(f);
    return code;
}
