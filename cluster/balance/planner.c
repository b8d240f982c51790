/* See planner.h.
 *
 * A candidate placement is built in four passes:
 *  1. Large slots are placed one by one, in descending order of load. A slot stays where it is if it can.
 *  2. Small slots level the remaining differences, in contiguous ranges.
 *  3. If a node is still above the bound, single moves and exchanges lower it.
 *  4. Slots that must leave but carry no load are distributed by count.
 * If the result misses the bound, further candidates place more and more of the largest slots from scratch. Such a
 * candidate moves more data, so it wins only if it is clearly better. */
#include "cluster/balance/planner.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/assert.h"

enum {
    SLOTS = CLUSTER_SLOTS,
    LARGE_PER_SHARE = 200, /* a large slot has more than 1/200 of a node's share ... */
    LARGE_OVER_MEAN = 4,   /* ... and more than 4 times the mean load of a slot */
    EXCHANGES_MAX = 200,
    EXCHANGE_SLOTS = 64, /* the largest slots of each node that are tried in an exchange */
};
#define EPSILON 1e-9

struct bin {
    double weight; /* 0 if the node is drained or frozen */
    double load;
    double fixed; /* the part of `load` in pinned slots and in large slots that are already placed */
    double room;  /* bytes that it may still receive */
    double target;
    double ceiling; /* the load at which an earlier attempt ran out of memory */
    int slots;
    bool closed;
    bool full;      /* it was refused a slot for lack of memory */
    bool exhausted; /* it has no more small slots to give */
};

struct ranked {
    double key;
    int slot;
};

struct packing {
    const struct planner_input *in;
    int n;
    struct bin *bins; /* n + 1; the last one holds the unassigned slots */
    double total, weights, weight_max;
    double mean;  /* load per weight */
    double bound; /* load per weight that some node must reach */
    double level; /* load per weight of the nodes that do not hold an oversized slot */
    double large; /* slots with a higher load move individually */
    double bulky; /* bytes above which a slot is not moved only to keep a range contiguous */
    struct ranked by_load[SLOTS];
    int16_t owner[SLOTS];
};

double planner_room(const struct planner_node *n)
{
    return n->maxmemory > 0 ? fmax(0, n->maxmemory * PLANNER_FILL - n->used_memory) : INFINITY;
}

/* ---- slots and bins ---- */

static int origin(const struct packing *p, int slot)
{
    return p->in->slots[slot].owner < 0 ? p->n : p->in->slots[slot].owner;
}

static bool is_frozen(const struct packing *p, int bin)
{
    return bin < p->n && p->in->nodes[bin].frozen;
}

static bool is_active(const struct packing *p, int bin)
{
    return p->bins[bin].weight > 0;
}

static bool is_drained(const struct packing *p, int bin)
{
    return !is_active(p, bin) && !is_frozen(p, bin);
}

static bool is_movable(const struct packing *p, int slot)
{
    return !p->in->slots[slot].pinned && !is_frozen(p, origin(p, slot));
}

static double load_of(const struct packing *p, int slot)
{
    return is_frozen(p, origin(p, slot)) ? 0 : p->in->slots[slot].load;
}

static double memory_of(const struct packing *p, int slot)
{
    return p->in->slots[slot].memory;
}

static double level_of(const struct bin *b)
{
    return b->load / b->weight;
}

static bool fits(const struct packing *p, int slot, int bin)
{
    return bin == origin(p, slot) || (!p->bins[bin].closed && memory_of(p, slot) <= p->bins[bin].room);
}

static void assign(struct packing *p, int slot, int bin)
{
    struct bin *from = &p->bins[p->owner[slot]], *to = &p->bins[bin];
    if (p->owner[slot] != origin(p, slot))
        from->room += memory_of(p, slot);
    if (bin != origin(p, slot))
        to->room -= memory_of(p, slot);
    from->load -= load_of(p, slot);
    from->slots--;
    to->load += load_of(p, slot);
    to->slots++;
    p->owner[slot] = (int16_t)bin;
}

/* Returns to the current placement. */
static void reset(struct packing *p)
{
    memset(p->bins, 0, ((size_t)p->n + 1) * sizeof(*p->bins));
    for (int i = 0; i < p->n; i++) {
        p->bins[i].weight = is_frozen(p, i) ? 0 : p->in->nodes[i].weight;
        p->bins[i].room = planner_room(&p->in->nodes[i]);
        p->bins[i].closed = p->in->nodes[i].closed;
        p->bins[i].ceiling = INFINITY;
    }
    for (int s = 0; s < SLOTS; s++) {
        struct bin *b = &p->bins[origin(p, s)];
        p->owner[s] = (int16_t)origin(p, s);
        b->load += load_of(p, s);
        b->fixed += is_movable(p, s) ? 0 : load_of(p, s);
        b->slots++;
    }
}

static int most_loaded(const struct packing *p)
{
    int best = -1;
    for (int i = 0; i < p->n; i++)
        if (is_active(p, i) && (best < 0 || level_of(&p->bins[i]) > level_of(&p->bins[best])))
            best = i;
    return best;
}

static double peak(const struct packing *p)
{
    int bin = most_loaded(p);
    return bin < 0 ? 0 : level_of(&p->bins[bin]);
}

static int descending(const void *a, const void *b)
{
    const struct ranked *x = a, *y = b;
    if (x->key != y->key)
        return x->key < y->key ? 1 : -1;
    return x->slot - y->slot;
}

static void rank(const struct packing *p, double (*key)(const struct packing *, int), struct ranked *ret)
{
    for (int s = 0; s < SLOTS; s++)
        ret[s] = (struct ranked){ key(p, s), s };
    qsort(ret, SLOTS, sizeof(*ret), descending);
}

/* Of the k * n + 1 largest slots, at least k + 1 share a node. */
static double lower_bound(const struct packing *p, int active)
{
    double bound = p->mean;
    for (size_t k = 0, last = 0; last < SLOTS && p->by_load[last].key > 0; k++, last += (size_t)active) {
        if (k > LARGE_PER_SHARE)
            break;
        double together = 0;
        for (size_t i = 0; i <= k; i++)
            together += p->by_load[last - i].key;
        bound = fmax(bound, together / p->weight_max);
    }
    return bound;
}

/* A slot that exceeds a share takes a node for itself, which lowers the share of the others. */
static double level_without_oversized(const struct packing *p)
{
    double total = p->total, weights = p->weights;
    for (int i = 0; i < SLOTS && weights > p->weight_max * (1 + EPSILON); i++) {
        if (p->by_load[i].key <= total / weights * p->weight_max)
            break;
        total -= p->by_load[i].key;
        weights -= p->weight_max;
    }
    return total / weights;
}

static void measure(struct packing *p)
{
    int active = 0;
    double memory = 0;
    for (int i = 0; i < p->n; i++) {
        active += is_active(p, i);
        p->weights += p->bins[i].weight;
        p->weight_max = fmax(p->weight_max, p->bins[i].weight);
    }
    for (int s = 0; s < SLOTS; s++) {
        p->total += load_of(p, s);
        memory += memory_of(p, s);
    }
    rank(p, load_of, p->by_load);
    if (active == 0)
        return;
    p->mean = p->total / p->weights;
    p->bound = lower_bound(p, active);
    p->level = level_without_oversized(p);
    double shared = p->level * p->weights;
    p->large = fmax(shared / active / LARGE_PER_SHARE, shared / SLOTS * LARGE_OVER_MEAN);
    p->bulky = memory / SLOTS * LARGE_OVER_MEAN;
}

/* ---- pass 1: large slots ---- */

/* Returns the node with room for the slot that would be least loaded with it, or -1. With `fixed_only`, the load that
 * later passes can still move away is ignored. Nodes whose fixed load would exceed `ceiling` are skipped. */
static int least_loaded_with(struct packing *p, int slot, bool fixed_only, double ceiling)
{
    int best = -1;
    double best_level = INFINITY, load = load_of(p, slot);
    for (int i = 0; i < p->n; i++) {
        const struct bin *b = &p->bins[i];
        if (!is_active(p, i) || !fits(p, slot, i) || (b->fixed + load) / b->weight > ceiling)
            continue;
        bool owns = i == p->owner[slot];
        double level = (fixed_only ? b->fixed + load : b->load + (owns ? 0 : load)) / b->weight;
        if (level < best_level || (owns && level <= best_level)) {
            best = i;
            best_level = level;
        }
    }
    return best;
}

static int choose_for_large(struct packing *p, int slot)
{
    int owner = p->owner[slot];
    const struct bin *b = &p->bins[owner];
    double load = load_of(p, slot), tolerance = p->in->tolerance;
    double ceiling = fmax(p->level, load / p->weight_max) * (1 + tolerance);
    int to = least_loaded_with(p, slot, false, ceiling);
    if (!is_active(p, owner) || (b->fixed + load) / b->weight > ceiling)
        return to >= 0 ? to : least_loaded_with(p, slot, true, INFINITY);

    /* The slot may stay. It moves if that takes neither node past its share, since one move replaces many. */
    bool overloaded = level_of(b) > p->level * (1 + tolerance);
    if (to < 0 || !overloaded || (b->load - load) / b->weight < p->level * (1 - tolerance))
        return owner;
    return (p->bins[to].load + load) / p->bins[to].weight <= p->level * (1 + tolerance) ? to : owner;
}

/* The first `from_scratch` slots are placed without regard to their current owners. */
static void place_large(struct packing *p, int from_scratch)
{
    for (int i = 0; i < SLOTS && p->by_load[i].key > p->large; i++) {
        int slot = p->by_load[i].slot;
        if (!is_movable(p, slot))
            continue;
        int to = i < from_scratch ? least_loaded_with(p, slot, true, INFINITY) : choose_for_large(p, slot);
        if (to >= 0)
            assign(p, slot, to);
        p->bins[p->owner[slot]].fixed += load_of(p, slot);
    }
}

/* ---- pass 2: ranges of small slots ---- */

static double target_at(const struct bin *b, double level)
{
    double target = fmax(fmin(level * b->weight, b->ceiling), b->exhausted ? b->load : b->fixed);
    return b->full ? fmin(target, b->load) : target;
}

/* Finds the common level at which the nodes hold the whole load, given those that cannot give or receive more. */
static void set_targets(struct packing *p)
{
    enum { BISECTIONS = 48 };
    double low = 0, high = 0;
    for (int i = 0; i < p->n; i++)
        high = is_active(p, i) ? fmax(high, p->total / p->bins[i].weight) : high;
    for (int step = 0; step < BISECTIONS; step++) {
        double level = (low + high) / 2, sum = 0;
        for (int i = 0; i <= p->n; i++)
            sum += target_at(&p->bins[i], level);
        *(sum < p->total ? &low : &high) = level;
    }
    for (int i = 0; i <= p->n; i++)
        p->bins[i].target = target_at(&p->bins[i], high);
}

/* Returns the slot at which `from` starts to give slots to `to`, and the direction. A common border is preferred. */
static int find_start(const struct packing *p, int from, int to, int *ret_step)
{
    int last = 0;
    *ret_step = -1;
    for (int s = 0; s < SLOTS; s++) {
        if (p->owner[s] != from)
            continue;
        if (s + 1 < SLOTS && p->owner[s + 1] == to && origin(p, s + 1) == to)
            return s;
        if (s > 0 && p->owner[s - 1] == to && origin(p, s - 1) == to) {
            *ret_step = 1;
            return s;
        }
        last = s;
    }
    return last;
}

static bool belongs_in_range(const struct packing *p, int slot)
{
    if (!is_movable(p, slot) || load_of(p, slot) > p->large)
        return false;
    if (!is_active(p, p->owner[slot]) || memory_of(p, slot) <= p->bulky)
        return true;
    return load_of(p, slot) * SLOTS >= p->total; /* a slot with much data and little load stays */
}

/* Moves consecutive small slots with about `amount` of load. Returns the load that was moved. */
static double pour(struct packing *p, int from, int to, double amount)
{
    int step, start = find_start(p, from, to, &step), taken = 0;
    double moved = 0;
    bool refused = false;
    for (int i = 0; i < SLOTS; i++) {
        int slot = (start + SLOTS + i * step) % SLOTS;
        if (p->owner[slot] != from || !belongs_in_range(p, slot) || load_of(p, slot) <= 0)
            continue;
        if (moved + load_of(p, slot) / 2 > amount)
            return moved;
        if (!fits(p, slot, to)) {
            refused = true;
            continue;
        }
        assign(p, slot, to);
        moved += load_of(p, slot);
        /* The idle slots since the previous one come along, which keeps the range in one piece. */
        for (; taken < i; taken++) {
            int idle = (start + SLOTS + taken * step) % SLOTS;
            if (p->owner[idle] == from && load_of(p, idle) <= 0 && belongs_in_range(p, idle) && fits(p, idle, to))
                assign(p, idle, to);
        }
    }
    p->bins[to].full |= refused;
    p->bins[from].exhausted |= !refused;
    return moved;
}

/* Returns the difference between a node's load and its target, relative to its share. */
static double surplus(const struct packing *p, int bin)
{
    const struct bin *b = &p->bins[bin];
    if (!is_active(p, bin))
        return b->load - b->target > p->total * EPSILON ? INFINITY : 0;
    return (b->load - b->target) / (p->level * b->weight);
}

static void level_small(struct packing *p)
{
    if (p->level <= 0)
        return;
    set_targets(p);
    for (int round = 0; round < 4 * (p->n + 1); round++) {
        int from = p->n, to = most_loaded(p);
        for (int i = 0; i < p->n; i++) {
            from = surplus(p, i) > surplus(p, from) ? i : from;
            to = is_active(p, i) && surplus(p, i) < surplus(p, to) ? i : to;
        }
        double over = surplus(p, from), under = -surplus(p, to);
        if (over <= EPSILON || under <= EPSILON || fmax(over, under) <= p->in->tolerance)
            return;
        struct bin *giver = &p->bins[from], *taker = &p->bins[to];
        double amount = fmin(giver->load - giver->target, taker->target - taker->load);
        if (pour(p, from, to, amount) <= 0 && !taker->full)
            giver->exhausted = true;
        if (giver->exhausted || taker->full)
            set_targets(p);
    }
}

/* ---- pass 3: exchanges ---- */

struct exchange {
    int give, take; /* slots; `take` is -1 for a single move */
    int partner;
    double level; /* of the more loaded of the two nodes afterward */
};

struct largest {
    int n;
    int slots[EXCHANGE_SLOTS];
};

static void find_exchange(const struct packing *p, int from, int to, const struct largest *of, struct exchange *best)
{
    const struct bin *a = &p->bins[from], *b = &p->bins[to];
    for (int x = 0; x < of[from].n; x++) {
        int give = of[from].slots[x];
        for (int y = -1; y < of[to].n && fits(p, give, to); y++) {
            int take = y < 0 ? -1 : of[to].slots[y];
            double shift = load_of(p, give) - (take < 0 ? 0 : load_of(p, take));
            double level = fmax((a->load - shift) / a->weight, (b->load + shift) / b->weight);
            if (level < best->level && (take < 0 || fits(p, take, from)))
                *best = (struct exchange){ give, take, to, level };
        }
    }
}

/* Makes the move or exchange that lowers the most loaded node the most. Returns false if none gains enough. */
static bool exchange_once(struct packing *p, struct largest *of)
{
    enum { PARTNERS_MAX = 16 };
    memset(of, 0, ((size_t)p->n + 1) * sizeof(*of));
    for (int i = 0; i < SLOTS && p->by_load[i].key > 0; i++) {
        int slot = p->by_load[i].slot;
        struct largest *l = &of[p->owner[slot]];
        if (l->n < EXCHANGE_SLOTS && is_movable(p, slot))
            l->slots[l->n++] = slot;
    }
    int from = most_loaded(p), partners = 0;
    struct exchange best = { .partner = -1, .level = peak(p) * (1 - EPSILON - p->in->tolerance / 4) };
    for (int to = 0; to < p->n && (partners < PARTNERS_MAX || best.partner < 0); to++) {
        if (to == from || !is_active(p, to) || level_of(&p->bins[to]) >= best.level)
            continue;
        find_exchange(p, from, to, of, &best);
        partners++;
    }
    if (best.partner < 0)
        return false;
    assign(p, best.give, best.partner);
    if (best.take >= 0)
        assign(p, best.take, from);
    return true;
}

static bool reaches_bound(const struct packing *p)
{
    return peak(p) <= p->bound * (1 + p->in->tolerance + EPSILON);
}

static void exchange(struct packing *p)
{
    struct largest *of = mem_alloc(((size_t)p->n + 1) * sizeof(*of));
    for (int i = 0; i < EXCHANGES_MAX && !reaches_bound(p); i++)
        if (!exchange_once(p, of))
            break;
    mem_free(of);
}

/* ---- pass 4: slots without load ---- */

/* Returns how many slots the node lacks to own its share of them. */
static double slots_missing(const struct packing *p, int bin, int shared)
{
    return shared * p->bins[bin].weight / p->weights - p->bins[bin].slots;
}

static int fewest_slots(const struct packing *p, int slot, int shared)
{
    int best = -1;
    for (int i = 0; i < p->n; i++)
        if (is_active(p, i) && fits(p, slot, i) &&
            (best < 0 || slots_missing(p, i, shared) > slots_missing(p, best, shared)))
            best = i;
    return best;
}

/* Places what remains on drained nodes. With `spread`, also takes empty slots from nodes that own too many. */
static void place_rest(struct packing *p, bool spread)
{
    int shared = SLOTS, to = -1;
    for (int i = 0; i < p->n; i++)
        shared -= is_frozen(p, i) ? p->bins[i].slots : 0;
    for (int slot = SLOTS - 1; slot >= 0; slot--) {
        int from = p->owner[slot];
        bool empty = load_of(p, slot) <= 0 && memory_of(p, slot) <= 0;
        bool spare = spread && empty && is_active(p, from) && slots_missing(p, from, shared) <= -1;
        if (!is_movable(p, slot) || (!spare && !is_drained(p, from)))
            continue;
        if (load_of(p, slot) > 0)
            to = least_loaded_with(p, slot, false, INFINITY);
        else if (to < 0 || !fits(p, slot, to) || slots_missing(p, to, shared) < 1)
            to = fewest_slots(p, slot, shared);
        if (to >= 0 && (!spare || slots_missing(p, to, shared) > 0))
            assign(p, slot, to);
    }
}

/* ---- candidates ---- */

static int count_stranded(const struct packing *p)
{
    int stranded = 0;
    for (int i = 0; i <= p->n; i++)
        stranded += is_drained(p, i) ? p->bins[i].slots : 0;
    return stranded;
}

/* When memory is tight, a drain may succeed only if the largest slots are placed first. */
static void drain_by_memory(struct packing *p)
{
    struct ranked *by_memory = mem_alloc(SLOTS * sizeof(*by_memory));
    rank(p, memory_of, by_memory);
    for (int i = 0; i < SLOTS && by_memory[i].key > 0; i++) {
        int slot = by_memory[i].slot, to = -1;
        if (!is_movable(p, slot) || !is_drained(p, p->owner[slot]))
            continue;
        for (int b = 0; b < p->n && to < 0; b++)
            to = is_active(p, b) && fits(p, slot, b) ? b : -1;
        if (to >= 0)
            assign(p, slot, to);
    }
    mem_free(by_memory);
}

struct candidate {
    int16_t owner[SLOTS];
    double peak;
    double shortfall; /* the most that a node lacks of its share, from 0 to 1 */
    int stranded;
};

static void record(const struct packing *p, struct candidate *ret)
{
    memcpy(ret->owner, p->owner, sizeof(ret->owner));
    ret->peak = peak(p);
    ret->stranded = count_stranded(p);
    ret->shortfall = 0;
    for (int i = 0; i < p->n && p->level > 0; i++)
        if (is_active(p, i))
            ret->shortfall = fmax(ret->shortfall, 1 - level_of(&p->bins[i]) / p->level);
}

/* Replaces `best` with the current placement if that is better by more than `margin`. */
static void keep_if_better(const struct packing *p, double margin, bool by_shortfall, struct candidate *best)
{
    struct candidate *c = mem_alloc(sizeof(*c));
    record(p, c);
    bool lower = c->peak < best->peak * (1 - margin - EPSILON);
    bool fuller =
        by_shortfall && c->peak <= best->peak * (1 + EPSILON) && c->shortfall < best->shortfall - 2 * margin - EPSILON;
    if (c->stranded < best->stranded || (c->stranded == best->stranded && (lower || fuller)))
        *best = *c;
    mem_free(c);
}

/* A node that ran out of memory was filled by the first giver alone, which the others then had to refill. A second
 * attempt knows the node's limit and takes evenly from all givers. */
static void level_again_if_full(struct packing *p, int from_scratch)
{
    double *ceilings = mem_alloc((size_t)p->n * sizeof(*ceilings));
    bool any = false;
    for (int i = 0; i < p->n; i++) {
        ceilings[i] = p->bins[i].full ? p->bins[i].load : INFINITY;
        any |= p->bins[i].full;
    }
    if (any) {
        reset(p);
        place_large(p, from_scratch);
        for (int i = 0; i < p->n; i++)
            p->bins[i].ceiling = ceilings[i];
        level_small(p);
    }
    mem_free(ceilings);
}

static void build(struct packing *p, int from_scratch)
{
    reset(p);
    place_large(p, from_scratch);
    level_small(p);
    level_again_if_full(p, from_scratch);
    place_rest(p, false);
    exchange(p);
}

/* Returns a node that is below its share and lacks the memory for the missing load, or for one slot, or -1. */
static int find_full_node(const struct packing *p)
{
    int from = most_loaded(p);
    double largest = 0, memory = 0;
    for (int s = 0; s < SLOTS; s++) {
        memory += memory_of(p, s);
        if (p->owner[s] == from ? load_of(p, s) > 0 : is_drained(p, p->owner[s]))
            largest = fmax(largest, memory_of(p, s));
    }
    for (int i = 0; i < p->n; i++) {
        const struct bin *b = &p->bins[i];
        double missing = p->level * b->weight - b->load;
        if (is_active(p, i) && !b->closed && missing >= 0 &&
            b->room < fmax(largest, p->total > 0 ? missing / p->total * memory : 0))
            return i;
    }
    return -1;
}

/* Leaves the best placement in `p`. */
static void search(struct packing *p)
{
    struct candidate *best = mem_zalloc(sizeof(*best));
    double tolerance = p->in->tolerance;
    bool spread = p->in->spread_empty;
    for (int i = 0; i < p->n; i++)
        spread |= is_active(p, i) && p->bins[i].slots == 0;
    record(p, best);
    build(p, 0);
    keep_if_better(p, tolerance / 2, true, best);
    for (int count = p->n; !reaches_bound(p); count *= 4) {
        build(p, count);
        keep_if_better(p, tolerance, false, best);
        if (count >= SLOTS || p->by_load[count].key <= p->large)
            break;
    }
    if (best->stranded > 0) {
        reset(p);
        drain_by_memory(p);
        place_rest(p, false);
        keep_if_better(p, tolerance, false, best);
    }
    reset(p);
    for (int s = 0; s < SLOTS; s++)
        assign(p, s, best->owner[s]);
    place_rest(p, spread);
    mem_free(best);
}

/* ---- the result ---- */

static void list_ranges(const struct packing *p, struct planner_plan *plan)
{
    size_t capacity = 0;
    for (int s = 0; s < SLOTS; s++) {
        const struct planner_slot *slot = &p->in->slots[s];
        int to = p->owner[s] == p->n ? -1 : p->owner[s];
        plan->owner[s] = (int16_t)to;
        if (to == slot->owner)
            continue;
        struct planner_range *r = plan->ranges_n ? &plan->ranges[plan->ranges_n - 1] : NULL;
        if (!r || r->last != s - 1 || r->from != slot->owner || r->to != to) {
            if (!plan->ranges || (size_t)plan->ranges_n == capacity) {
                capacity = capacity * 2 + 16;
                plan->ranges = mem_realloc(plan->ranges, capacity * sizeof(*plan->ranges));
            }
            r = &plan->ranges[plan->ranges_n++];
            *r = (struct planner_range){ .first = s, .from = slot->owner, .to = to };
        }
        r->last = s;
        r->load += slot->load;
        r->memory += slot->memory;
        plan->slots_moved++;
        plan->load_moved += slot->load;
        plan->memory_moved += slot->memory;
    }
}

static void explain(const struct packing *p, struct planner_plan *plan)
{
    double even = 1 + fmax(p->in->tolerance, 0.01);
    plan->limit_slot = plan->limit_node = -1;
    if (p->weights <= 0 || (plan->after <= even && plan->stranded == 0))
        return;
    bool oversized = p->by_load[0].key / p->weight_max > p->mean * even;
    if (plan->stranded > 0 || !reaches_bound(p))
        plan->limit_node = find_full_node(p);
    if (oversized)
        plan->limit_slot = p->by_load[0].slot;
    plan->limit = plan->limit_node >= 0 ? PLANNER_NO_MEMORY : oversized ? PLANNER_LARGE_SLOT : PLANNER_GRANULARITY;
}

static double over_mean(const struct packing *p, double level)
{
    return p->mean > 0 ? level / p->mean : 1;
}

void planner_make(const struct planner_input *in, struct planner_plan *ret_plan)
{
    ASSERT(in->nodes_n > 0 && in->nodes_n < INT16_MAX && in->tolerance >= 0);
    struct packing *p = mem_zalloc(sizeof(*p));
    p->in = in;
    p->n = in->nodes_n;
    p->bins = mem_alloc(((size_t)p->n + 1) * sizeof(*p->bins));
    reset(p);
    measure(p);
    memset(ret_plan, 0, sizeof(*ret_plan));
    ret_plan->before = over_mean(p, peak(p));
    ret_plan->bound = over_mean(p, p->bound);
    if (p->weights > 0)
        search(p);
    ret_plan->after = over_mean(p, peak(p));
    ret_plan->stranded = count_stranded(p);
    list_ranges(p, ret_plan);
    explain(p, ret_plan);
    mem_free(p->bins);
    mem_free(p);
}

void planner_done(struct planner_plan *plan)
{
    mem_free(plan->ranges);
    plan->ranges = NULL;
    plan->ranges_n = 0;
}
