/* See plan.h. */
#include "plan.h"

#include "common/memory/alloc.h"

/* Returns the node's least loaded slot if the plan leaves the node without slots, and otherwise -1. */
static int slot_to_keep(const struct planner_input *in, const struct planner_plan *plan, int node)
{
    int keep = -1;
    for (int s = 0; s < SLOTS; s++) {
        if (plan->owner[s] == node)
            return -1;
        if (in->slots[s].owner == node && (keep < 0 || in->slots[s].load < in->slots[keep].load))
            keep = s;
    }
    return keep;
}

void plan_keeping_masters(const struct planner_input *in, struct planner_slot *slots, struct planner_plan *ret_plan)
{
    for (;;) {
        bool pinned = false;
        planner_make(in, ret_plan);
        for (int node = 0; node < in->nodes_n; node++) {
            int slot = in->nodes[node].weight > 0 ? slot_to_keep(in, ret_plan, node) : -1;
            if (slot >= 0 && !slots[slot].pinned)
                pinned = slots[slot].pinned = true;
        }
        if (!pinned)
            return;
        planner_done(ret_plan);
    }
}

static void run_planner(const struct slot_map *map, enum metric by, double tolerance, struct planner_plan *ret)
{
    struct planner_slot *slots = mem_alloc(SLOTS * sizeof(*slots));
    struct planner_node *nodes = mem_alloc((size_t)map->masters_n * sizeof(*nodes));
    struct planner_input in = { .slots = slots, .nodes = nodes, .nodes_n = map->masters_n, .tolerance = tolerance };
    for (int s = 0; s < SLOTS; s++) {
        const struct load *l = &map->loads[s];
        slots[s] = (struct planner_slot){ .load = l->of[by], .memory = l->of[BY_MEMORY], .owner = map->owner[s] };
    }
    for (int i = 0; i < map->masters_n; i++) {
        const struct master *m = &map->masters[i];
        nodes[i] = (struct planner_node){ m->weight, m->used_memory, m->maxmemory, m->frozen };
    }
    in.spread_empty = map->spread_empty;
    plan_keeping_masters(&in, slots, ret);
    mem_free(nodes);
    mem_free(slots);
}

double plan_bound(const struct slot_map *map, enum metric by)
{
    struct planner_plan result;
    run_planner(map, by, 1, &result);
    planner_done(&result);
    return result.bound;
}

void plan_make(const struct slot_map *map, enum metric by, double tolerance, struct plan *ret_plan)
{
    struct planner_plan result;
    run_planner(map, by, tolerance, &result);
    *ret_plan = (struct plan){
        .moves = mem_alloc(SLOTS * sizeof(*ret_plan->moves)),
        .ranges = result.ranges,
        .ranges_n = result.ranges_n,
        .before = result.before,
        .after = result.after,
        .bound = result.bound,
        .moved = result.load_moved,
        .limit = result.limit,
        .limit_slot = result.limit_slot,
        .limit_master = result.limit_node,
        .stranded = result.stranded,
    };
    memcpy(ret_plan->owner, result.owner, sizeof(ret_plan->owner));
    for (int s = 0; s < SLOTS; s++) {
        if (result.owner[s] == map->owner[s])
            continue;
        ret_plan->moves[ret_plan->moves_n++] = (struct move){ (uint16_t)s, map->owner[s], result.owner[s] };
        for (int m = 0; m < METRICS; m++)
            ret_plan->moved_load.of[m] += map->loads[s].of[m];
    }
}

void plan_done(struct plan *p)
{
    mem_free(p->moves);
    mem_free(p->ranges);
    p->moves = NULL;
    p->ranges = NULL;
    p->moves_n = p->ranges_n = 0;
}
