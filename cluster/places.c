/* See places.h. */
#include "cluster/places.h"

#include <string.h>

#include "common/crc64.h"
#include "common/memory/alloc.h"

int *places_new_ints(int n)
{
    return mem_zalloc(((size_t)n + 1) * sizeof(int));
}

static const char *name_of(const struct placement_node *nodes, const struct places *p, int i)
{
    return p->zone[i][0] ? p->zone[i] : nodes[i].host;
}

static void group(const struct placement_node *nodes, int n, struct places *p)
{
    int *table = places_new_ints(2 * n); /* a hash table of places, each plus 1 */
    for (int i = 0; i < n; i++) {
        const char *name = name_of(nodes, p, i);
        int at = (int)(crc64(0, bytes_of_str(name)) % (2 * (uint64_t)n));
        while (table[at] && strcmp(name_of(nodes, p, table[at] - 1), name) != 0)
            at = (at + 1) % (2 * n);
        table[at] = table[at] ? table[at] : i + 1;
        p->of[i] = table[at] - 1;
    }
    mem_free(table);
}

/* The nodes must be grouped by host. */
static void find_zones(const struct placement_node *nodes, int n, struct places *p)
{
    const char **of_host = mem_zalloc(((size_t)n + 1) * sizeof(*of_host));
    for (int i = 0; i < n; i++) {
        const char **zone = &of_host[p->of[i]];
        if (nodes[i].zone[0])
            *zone = !*zone || strcmp(*zone, nodes[i].zone) == 0 ? nodes[i].zone : "";
    }
    for (int i = 0; i < n; i++)
        p->zone[i] = nodes[i].zone[0] || !of_host[p->of[i]] ? nodes[i].zone : of_host[p->of[i]];
    mem_free((void *)of_host);
}

struct places places_find(const struct placement_node *nodes, int n, bool zone)
{
    struct places p = { .of = places_new_ints(n), .masters = places_new_ints(n), .voters = places_new_ints(n) };
    p.zone = mem_alloc(((size_t)n + 1) * sizeof(*p.zone));
    for (int i = 0; i < n; i++)
        p.zone[i] = "";
    group(nodes, n, &p);
    if (zone) {
        find_zones(nodes, n, &p);
        group(nodes, n, &p);
    }
    int *used = places_new_ints(n);
    for (int i = 0; i < n; i++) {
        bool master = nodes[i].master == PLACEMENT_MASTER, votes = master || nodes[i].seat;
        bool absent = votes && !master && nodes[i].consent == PLACEMENT_ABSENT;
        p.count += places_node_is_used(&nodes[i]) && !used[p.of[i]]++;
        p.masters[p.of[i]] += master;
        p.voters[p.of[i]] += votes && !absent;
        p.all_masters += master;
        p.all_voters += votes;
        p.absent_voters += absent;
    }
    mem_free(used);
    return p;
}

void places_done(struct places *p)
{
    mem_free(p->of);
    mem_free(p->masters);
    mem_free(p->voters);
    mem_free((void *)p->zone);
}
