/* Splits a balancing plan into single migrations ("orders") and sets their rate. */
#include <math.h>
#include <string.h>

#include "cluster/balance/balance_session.h"

enum {
    ORDER_SECONDS = 2, /* of copying at the current rate, so that a canceled or failed migration wastes little */
    SNAPSHOT_SHARE = 8,
    THROTTLE_MS = 500,
    THROTTLE_STEPS = 16,
    UNLIMITED_RATE = 256 << 20, /* stands in for the limit if there is none */
};

static double current_rate(const struct balance_session *s)
{
    return fmax(1, (s->config.rate ? (double)s->config.rate : UNLIMITED_RATE) * s->throttle);
}

void order_throttle(struct balance_session *s, bool congested)
{
    if (s->now - s->throttled_at >= THROTTLE_MS) {
        s->throttle = congested ? s->throttle / 2 : s->throttle + 1.0 / THROTTLE_STEPS;
        s->throttle = fmin(1, fmax(s->throttle, 1.0 / THROTTLE_STEPS));
        s->throttled_at = s->now;
    }
    s->status.rate = s->config.rate || s->throttle < 1 ? (uint64_t)current_rate(s) : 0;
}

static void add_slot(struct balance_session *s, int slot)
{
    struct balance_order *o = &s->order;
    if (o->ranges_n > 0 && o->ranges[o->ranges_n - 1].last == slot - 1)
        o->ranges[o->ranges_n - 1].last = slot;
    else
        o->ranges[o->ranges_n++] = (struct cluster_range){ slot, slot };
    s->order_slots++;
    s->order_bytes += (uint64_t)s->survey.slots[slot].memory;
    s->survey.history[slot].shard = 0;
    s->survey.history[slot].stays_until = s->now + s->config.cooldown_ms;
}

/* Returns how many slots the master can give. One that gives away its last slot would become a replica. */
static uint64_t spare_slots(const struct balance_session *s, int plan_node)
{
    int node = survey_find(&s->survey, s->plan_nodes[plan_node].id);
    uint64_t owned = 0;
    for (int slot = 0; slot < CLUSTER_SLOTS; slot++)
        owned += s->survey.slots[slot].owner == node;
    return owned > 0 ? owned - 1 : UINT64_MAX; /* a node that is gone is reported by the caller */
}

/* A target with only save points takes a snapshot for each order, so the orders grow with its dataset. */
static double order_bytes_max(const struct balance_session *s)
{
    const struct planner_node *target = &s->survey.limits[survey_find(&s->survey, s->order.target)];
    return fmax(current_rate(s) * ORDER_SECONDS, s->survey.by_snapshots ? target->used_memory / SNAPSHOT_SHARE : 0);
}

/* Consumes slots of the range. Returns false if the order is full. */
static bool add_range(struct balance_session *s, struct planner_range *r, double room, uint64_t slots_max)
{
    if (s->order.ranges_n == BALANCE_RANGES)
        return false;
    for (; r->first <= r->last; r->first++) {
        double bytes = (double)s->order_bytes + s->survey.slots[r->first].memory;
        if (bytes > room || s->order_slots == slots_max)
            return false;
        if (s->order_slots > 0 && bytes > order_bytes_max(s))
            return false;
        add_slot(s, r->first);
    }
    return true;
}

/* A shard may have become degraded since the plan was made. */
static bool is_frozen(const struct balance_session *s, int plan_node)
{
    int node = survey_find(&s->survey, s->plan_nodes[plan_node].id);
    return node >= 0 && s->survey.limits[node].frozen;
}

enum order_result order_next(struct balance_session *s)
{
    struct planner_range *r = s->plan.ranges, *end = r ? r + s->plan.ranges_n : NULL;
    while (r != end &&
           (r->first > r->last || is_frozen(s, r->from) || is_frozen(s, r->to) || spare_slots(s, r->from) == 0))
        r++;
    if (r == end)
        return ORDER_NONE_LEFT;
    s->source = r->from;
    s->target = r->to;
    int target = survey_find(&s->survey, s->plan_nodes[r->to].id);
    if (target < 0 || survey_find(&s->survey, s->plan_nodes[r->from].id) < 0)
        return ORDER_NODE_GONE;

    /* Memory use may have grown since the plan was made. */
    double room = planner_room(&s->survey.limits[target]);
    uint64_t slots_max = spare_slots(s, r->from);
    s->order = (struct balance_order){ .id = (s->id + ++s->orders) | (uint64_t)1 << 63 };
    s->order_slots = s->order_bytes = 0;
    memcpy(s->order.target, s->plan_nodes[r->to].id, sizeof(s->order.target));
    for (; r != end; r++)
        if (r->from == s->source && r->to == s->target && !add_range(s, r, room, slots_max))
            break;
    return s->order_slots > 0 ? ORDER_READY : ORDER_NO_MEMORY;
}
