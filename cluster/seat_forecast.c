/* Predicts where the cluster puts its seats, and what it needs for better ones (see placement.h). */
#include "cluster/placement.h"

#include "cluster/places.h"
#include "common/memory/alloc.h"

static int seats_wanted(const struct placement_node *nodes, int n)
{
    int masters = 0;
    for (int i = 0; i < n; i++)
        masters += nodes[i].master == PLACEMENT_MASTER;
    return masters == 1 ? 2 : masters == 2 || masters == 4;
}

static bool is_candidate(const struct placement_node *node)
{
    return node->consent == PLACEMENT_WILLING && node->master != PLACEMENT_MASTER;
}

static bool has_consent(const struct placement_node *nodes, int n, enum placement_consent consent)
{
    for (int i = 0; i < n; i++)
        if (nodes[i].consent == consent)
            return true;
    return false;
}

static void add_seat(struct placement_node *nodes, int n)
{
    struct places hosts = places_find(nodes, n, false), zones = places_find(nodes, n, true);
    int best = -1, least = 0;
    for (int i = 0; i < n; i++) {
        int crowding = zones.voters[zones.of[i]] * n + hosts.voters[hosts.of[i]];
        if (is_candidate(&nodes[i]) && !nodes[i].seat && (best < 0 || crowding < least)) {
            best = i;
            least = crowding;
        }
    }
    if (best >= 0)
        nodes[best].seat = true;
    places_done(&hosts);
    places_done(&zones);
}

int placement_assign_seats(struct placement_node *nodes, int n)
{
    int wanted = seats_wanted(nodes, n), candidates = 0;
    for (int i = 0; i < n; i++) {
        nodes[i].seat = false;
        candidates += is_candidate(&nodes[i]);
    }
    if (candidates < wanted || has_consent(nodes, n, PLACEMENT_UNSUPPORTED))
        return 0;
    for (int i = 0; i < wanted; i++)
        add_seat(nodes, n);
    return wanted;
}

bool placement_lacks_voters(const struct placement_node *nodes, int n)
{
    int voters = 0;
    for (int i = 0; i < n; i++)
        voters += nodes[i].master == PLACEMENT_MASTER || nodes[i].seat;
    return voters > 0 && voters < 3;
}

/* Counts the hosts and zones without which there is no majority. Having too few voters is worse than any count. */
static int exposure(const struct placement_node *nodes, int n)
{
    if (placement_lacks_voters(nodes, n))
        return 2 * n + 1;
    int count = 0;
    for (int zone = 0; zone < 2; zone++) {
        struct places p = places_find(nodes, n, zone);
        for (int place = 0; place < n; place++)
            count += !places_spare_majority(&p, place);
        places_done(&p);
    }
    return count;
}

static bool new_seats_help(const struct placement_node *original, int n, bool all_consent)
{
    struct placement_node *nodes = mem_dup(original, (size_t)n * sizeof(*nodes));
    for (int i = 0; all_consent && i < n; i++)
        if (nodes[i].consent != PLACEMENT_ABSENT && nodes[i].consent != PLACEMENT_NEVER)
            nodes[i].consent = PLACEMENT_WILLING;
    bool help = placement_assign_seats(nodes, n) && exposure(nodes, n) < exposure(original, n);
    mem_free(nodes);
    return help;
}

enum placement_remedy placement_seat_remedy(const struct placement_node *nodes, int n)
{
    if (!seats_wanted(nodes, n))
        return PLACEMENT_NO_REMEDY;
    if (new_seats_help(nodes, n, false))
        return PLACEMENT_AWAIT_SEATS;
    bool consent_helps = new_seats_help(nodes, n, true);
    if (!consent_helps && !placement_lacks_voters(nodes, n))
        return PLACEMENT_NO_REMEDY;
    if (has_consent(nodes, n, PLACEMENT_UNSUPPORTED)) /* A cluster of other servers has no use for this advice. */
        return has_consent(nodes, n, PLACEMENT_WILLING) ? PLACEMENT_UPGRADE_NODE : PLACEMENT_NO_REMEDY;
    return consent_helps ? PLACEMENT_ALLOW_SEATS : PLACEMENT_ADD_NODE;
}
