/* Plans the moves of `add`, `remove` and `balance` with the planner that the server also uses (see mover.h). */
#include "common/memory/alloc.h"
#include "mover.h"
#include "tools/slots/analyze/plan.h"

static bool is_named(const struct member *master)
{
    return master && master->named;
}

bool rebalance_prepare(struct mover *v)
{
    struct fleet *f = v->fleet;
    if (!fleet_lock(f) || !fleet_wait(f, fleet_patience(f), fleet_serves, NULL) ||
        !fleet_wait(f, f->o->wait_s, fleet_is_quiet, NULL) || !fleet_wait(f, f->o->wait_s, fleet_agrees, NULL))
        return false;
    for (int i = 0; i < f->marks_n; i++)
        if (!is_named(f->marks[i].at) && !is_named(f->marks[i].peer))
            return fleet_fail(f,
                              "slot %d is being migrated on %s. Wait until that ends, or run 'ouro-slots fix' if it "
                              "was interrupted",
                              f->marks[i].slot, f->marks[i].at->address);
    return repair_all(v);
}

static bool listed(struct member *const *list, const struct member *m)
{
    while (list && *list && *list != m)
        list++;
    return list && *list;
}

static struct planner_node describe_node(const struct member *m, bool drained)
{
    return (struct planner_node){
        .weight = drained ? 0 : 1,
        .used_memory = info_number(m->info, "used_memory") - info_number(m->info, "mem_not_counted_for_evict"),
        .maxmemory = mover_may_evict(m) ? 0 : info_number(m->info, "maxmemory"),
    };
}

static bool is_full_cache(const struct member *m)
{
    struct planner_node node = describe_node(m, false);
    return planner_room(&node) <= 0 && info_number(m->info, "evicted_keys") > 0;
}

/* A new master may evict like the old ones, unless it has less memory and would therefore evict more than they do. */
static void note_full_cache(struct fleet *f, struct member *const *filled)
{
    for (; filled && *filled; filled++)
        EACH_MEMBER(f, m)
            if (m->slots && !m->named && is_full_cache(m) &&
                info_number((*filled)->info, "maxmemory") >= info_number(m->info, "maxmemory"))
                (*filled)->joins_full_cache = true;
}

static bool plan_is_usable(struct fleet *f, const struct planner_plan *plan, struct member *const *masters,
                           struct member *const *filled)
{
    if (plan->stranded)
        return fleet_fail(f,
                          "the remaining masters have no room for %d of the slots within %.0f%% of their maxmemory. "
                          "Raise that limit, or use --allow-evictions for a cache with an eviction policy",
                          plan->stranded, 100 * PLANNER_FILL);
    for (; filled && *filled; filled++) {
        int slots = 0;
        for (int s = 0; s < SLOTS; s++)
            slots += plan->owner[s] >= 0 && masters[plan->owner[s]] == *filled;
        if (!mover_has_room(*filled, 1))
            return false;
        if (!slots)
            progress_warn("%s gets no slots, because none can be moved to it", (*filled)->address);
    }
    if (plan->limit == PLANNER_NO_MEMORY && plan->limit_node >= 0)
        progress_warn("%s gets less than its share, because its maxmemory is too low",
                      masters[plan->limit_node]->address);
    return true;
}

/* In a cluster that is nearly empty or idle, every slot with a key exceeds a master's share. */
static void warn_of_large_slot(const struct planner_plan *plan, const struct planner_slot *slots, enum metric by)
{
    static const double negligible[METRICS] = { [BY_KEYS] = 100, [BY_MEMORY] = 1e5, [BY_CPU] = 1e3, [BY_OPS] = 100 };
    if (plan->limit == PLANNER_LARGE_SLOT && slots[plan->limit_slot].load >= negligible[by])
        progress_warn("the load stays uneven, because slot %d alone exceeds a master's share; see 'ouro-slots analyze'",
                      plan->limit_slot);
}

/* The replicas are asked too, because they may have been the master before. */
static void warn_of_swapdb(struct fleet *f)
{
    bool swaps = false;
    EACH_MEMBER(f, m) {
        struct reply *r = m->reachable && member_shard(m)->slots == SLOTS ? member_ask(m, "INFO commandstats") : NULL;
        swaps |= r && info_has_run(r->str, "cmdstat_swapdb:");
        reply_free(r);
    }
    if (swaps)
        progress_warn("clients have used SWAPDB, which fails with more than one shard");
}

struct transfer *rebalance_plan(struct mover *v, struct member *const *filled, struct member *const *drained,
                                int *ret_n)
{
    struct fleet *f = v->fleet;
    if (!fleet_loads(f, v->loads))
        return NULL;
    note_full_cache(f, filled);
    if (filled && filled[0] && !filled[0]->slots)
        warn_of_swapdb(f);
    struct member *masters[FLEET_MAX];
    struct planner_node *nodes = mem_zalloc((size_t)f->n * sizeof(*nodes));
    struct planner_slot *slots = mem_zalloc(SLOTS * sizeof(*slots));
    int n = 0;
    EACH_MEMBER(f, m) {
        if (!m->slots && !listed(filled, m))
            continue;
        for (int s = 0; s < SLOTS; s++)
            if (f->owner[s] == m)
                slots[s] = (struct planner_slot){ v->loads[s].of[f->o->by], v->loads[s].of[BY_MEMORY], (int16_t)n,
                                                  .pinned = drained && !listed(drained, m) };
        nodes[n] = describe_node(m, listed(drained, m));
        nodes[n].closed = filled && !listed(filled, m);
        masters[n++] = m;
    }
    struct planner_input input = { slots, nodes, n, f->o->within, .spread_empty = filled != NULL };
    struct planner_plan *plan = mem_zalloc(sizeof(*plan));
    plan_keeping_masters(&input, slots, plan);
    struct transfer *list = plan_is_usable(f, plan, masters, filled) ? mem_alloc(SLOTS * sizeof(*list)) : NULL;
    if (list)
        warn_of_large_slot(plan, slots, f->o->by);
    *ret_n = 0;
    for (int s = 0; list && s < SLOTS; s++)
        if (plan->owner[s] >= 0 && masters[plan->owner[s]] != f->owner[s])
            list[(*ret_n)++] = (struct transfer){ s, f->owner[s], masters[plan->owner[s]] };
    planner_done(plan);
    mem_free(plan);
    mem_free(slots);
    mem_free(nodes);
    return list;
}

void rebalance_describe(const struct mover *v, const struct transfer *list, int n)
{
    bool *shown = mem_zalloc((size_t)n + 1);
    for (int i = 0; i < n; i++) {
        int slots = 0;
        double keys = 0, bytes = 0;
        for (int k = i; k < n && (slots || !shown[i]); k++) {
            if (list[k].from != list[i].from || list[k].to != list[i].to)
                continue;
            shown[k] = true;
            slots++;
            keys += v->loads[list[k].slot].of[BY_KEYS];
            bytes += v->loads[list[k].slot].of[BY_MEMORY];
        }
        char memory[METRIC_TEXT_MAX];
        if (slots)
            progress_step("Move %d slot%s (%.0f key%s, %s) from %s to %s", PLURAL(slots), PLURAL(keys),
                          metric_format(memory, BY_MEMORY, bytes), list[i].from->address, list[i].to->address);
    }
    mem_free(shown);
}
