/* See spread.h. */
#include "spread.h"

#include <string.h>

#include "common/memory/alloc.h"

enum { HOST_COST = 1 << 12, ZONE_COST = 1 };

static bool same_place(const struct seat *a, const struct seat *b, bool zone)
{
    return zone ? a->zone[0] && strcmp(a->zone, b->zone) == 0 : strcmp(a->host, b->host) == 0;
}

static int closeness(const struct seat *a, const struct seat *b)
{
    return same_place(a, b, false) * HOST_COST + same_place(a, b, true) * ZONE_COST;
}

static void choose_masters(struct seat *seats, int n, int count)
{
    int *crowding = mem_zalloc((size_t)n * sizeof(*crowding));
    for (int m = 0; m < n; m++)
        for (int i = 0; seats[m].role == SEAT_MASTER && i < n; i++)
            crowding[i] += closeness(&seats[i], &seats[m]);
    for (; count > 0; count--) {
        int best = -1;
        for (int i = 0; i < n; i++)
            if (seats[i].role == SEAT_UNDECIDED && (best < 0 || crowding[i] < crowding[best]))
                best = i;
        if (best < 0)
            break;
        seats[best].role = SEAT_MASTER;
        for (int i = 0; i < n; i++)
            crowding[i] += closeness(&seats[i], &seats[best]);
    }
    mem_free(crowding);
}

/* How close a seat is to the nodes of a shard, other than itself and `without`. The master counts twice. */
static int shard_cost(const struct seat *seats, int n, int seat, int master, int without)
{
    int cost = 2 * closeness(&seats[seat], &seats[master]);
    for (int i = 0; i < n; i++)
        if (seats[i].role == SEAT_REPLICA && seats[i].master == master && i != seat && i != without)
            cost += closeness(&seats[seat], &seats[i]);
    return cost;
}

static void assign_replica(struct seat *seats, int n, int seat)
{
    int best = -1, best_replicas = 0, best_cost = 0;
    for (int m = 0; m < n; m++) {
        if (seats[m].role != SEAT_MASTER || seats[m].closed)
            continue;
        int replicas = 0, cost = shard_cost(seats, n, seat, m, -1);
        for (int i = 0; i < n; i++)
            replicas += seats[i].role == SEAT_REPLICA && seats[i].master == m;
        replicas -= seats[m].first && !replicas;
        if (best < 0 || replicas < best_replicas || (replicas == best_replicas && cost < best_cost)) {
            best = m;
            best_replicas = replicas;
            best_cost = cost;
        }
    }
    seats[seat].role = best < 0 ? SEAT_UNDECIDED : SEAT_REPLICA;
    seats[seat].master = best;
}

/* Swaps the masters of two new replicas wherever that separates nodes. Every swap lowers the total cost. */
static bool improve(struct seat *seats, int n, const int *fresh, int fresh_n)
{
    bool improved = false;
    for (int i = 0; i < fresh_n; i++) {
        int a = fresh[i];
        for (int k = 0; k < fresh_n; k++) {
            int b = fresh[k], of_a = seats[a].master, of_b = seats[b].master;
            if (of_a == of_b || (same_place(&seats[a], &seats[b], false) && strcmp(seats[a].zone, seats[b].zone) == 0))
                continue;
            int cost = shard_cost(seats, n, a, of_a, -1);
            if (cost == 0)
                break;
            if (shard_cost(seats, n, a, of_b, b) + shard_cost(seats, n, b, of_a, a) >=
                cost + shard_cost(seats, n, b, of_b, -1))
                continue;
            seats[a].master = of_b;
            seats[b].master = of_a;
            improved = true;
        }
    }
    return improved;
}

void spread_seats(struct seat *seats, int n, int new_masters)
{
    choose_masters(seats, n, new_masters);
    int *fresh = mem_alloc((size_t)n * sizeof(*fresh)), fresh_n = 0;
    for (int i = 0; i < n; i++) {
        if (seats[i].role != SEAT_UNDECIDED)
            continue;
        assign_replica(seats, n, i);
        if (seats[i].role == SEAT_REPLICA)
            fresh[fresh_n++] = i;
    }
    while (improve(seats, n, fresh, fresh_n))
        continue;
    mem_free(fresh);
}

struct placement_node *spread_outcome(const struct seat *seats, int n)
{
    struct placement_node *nodes = mem_zalloc((size_t)n * sizeof(*nodes));
    for (int i = 0; i < n; i++) {
        nodes[i] = (struct placement_node){ .host = seats[i].host, .zone = seats[i].zone, .master = PLACEMENT_UNUSED };
        nodes[i].consent = seats[i].consent;
        if (seats[i].role == SEAT_MASTER)
            nodes[i].master = PLACEMENT_MASTER;
        else if (seats[i].role == SEAT_REPLICA && seats[i].master >= 0)
            nodes[i].master = seats[i].master;
    }
    (void)placement_assign_seats(nodes, n);
    return nodes;
}

bool spread_risk(const struct seat *seats, int n, char *ret_text, int size)
{
    struct placement_node *nodes = spread_outcome(seats, n);
    struct placement_risk risk = placement_risk(nodes, n, false);
    if (risk.danger == PLACEMENT_SAFE)
        risk = placement_risk(nodes, n, true);
    if (risk.danger != PLACEMENT_SAFE)
        placement_describe(&risk, ret_text, (size_t)size);
    mem_free(nodes);
    return risk.danger != PLACEMENT_SAFE;
}
