/* Finds the handovers that spread the masters over hosts and zones (see placement.h).
 *
 * Spreading the masters is a matching problem: each shard picks one of the places of its nodes, and each place has a
 * capacity. A crowded place may need a chain of handovers, in which one makes room for the next. */
#include "cluster/placement.h"

#include <string.h>

#include "cluster/places.h"
#include "common/memory/alloc.h"

/* The number of masters that one place may have. The cluster moves its seats to the places that have room left.
 * With fewer than three voters, no placement keeps a majority. */
static int capacity(const struct places *p)
{
    return p->all_voters < 3 ? 1 : (p->all_voters - 1) / 2;
}

void placement_promote(struct placement_node *nodes, int n, int replica)
{
    int master = nodes[replica].master;
    for (int i = 0; i < n; i++)
        if (i == master || nodes[i].master == master)
            nodes[i].master = replica;
    nodes[replica].master = PLACEMENT_MASTER;
    nodes[master].seat = nodes[replica].seat;
    nodes[replica].seat = false;
}

static int count_crowded(const struct places *p, int n)
{
    int crowded = 0;
    for (int place = 0; place < n; place++)
        crowded += p->masters[place] > capacity(p);
    return crowded;
}

/* Searches breadth first from the crowded places for a place with room, and returns the replica there. Promoting it
 * either relieves a crowded place or moves the room one step closer to one. */
static int end_of_shortest_chain(const struct placement_node *nodes, int n, const struct places *p)
{
    int *depth = places_new_ints(n), best = -1;
    for (int place = 0; place < n; place++)
        depth[place] = p->masters[place] > capacity(p);
    bool grew = true;
    for (int level = 1; grew && best < 0; level++) {
        grew = false;
        for (int i = 0; i < n; i++) {
            int master = nodes[i].master, to = p->of[i];
            if (master < 0 || nodes[master].master != PLACEMENT_MASTER || nodes[i].pinned)
                continue;
            if (depth[p->of[master]] != level || depth[to])
                continue;
            depth[to] = level + 1;
            grew = true;
            if (p->masters[to] < (best < 0 ? capacity(p) : p->masters[p->of[best]]))
                best = i;
        }
    }
    mem_free(depth);
    return best;
}

/* Plays all handovers through. It returns the first one if they leave fewer places crowded, and otherwise -1. */
static int rehearse(const struct placement_node *original, int n, bool zone, bool *ret_safe)
{
    struct placement_node *nodes = mem_alloc((size_t)n * sizeof(*nodes));
    memcpy(nodes, original, (size_t)n * sizeof(*nodes));
    struct places p = places_find(nodes, n, zone);
    int before = count_crowded(&p, n), first = end_of_shortest_chain(nodes, n, &p);
    for (int next = first; next >= 0; next = end_of_shortest_chain(nodes, n, &p)) {
        p.masters[p.of[nodes[next].master]]--;
        p.masters[p.of[next]]++;
        placement_promote(nodes, n, next);
    }
    int after = count_crowded(&p, n);
    places_done(&p);
    mem_free(nodes);
    *ret_safe = after == 0;
    return after < before ? first : -1;
}

/* Safe zones imply safe hosts. If the zones cannot be made safe, only hosts count, so the two goals never alternate. */
int placement_next_handover(const struct placement_node *nodes, int n)
{
    bool safe = true;
    int next = n ? rehearse(nodes, n, true, &safe) : -1;
    return safe ? next : rehearse(nodes, n, false, &safe);
}
