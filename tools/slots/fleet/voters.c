/* The voters of the ownership map: the masters with slots, and the nodes that have a seat (see fleet.h). */
#include "common/gateway_id.h"
#include "common/memory/alloc.h"
#include "fleet.h"

bool member_votes(const struct member *m)
{
    return m->slots || m->has_seat;
}

enum placement_consent member_consent(const struct member *m)
{
    if (id_is_gateway(m->id))
        return PLACEMENT_NEVER;
    if (!m->reachable)
        return PLACEMENT_ABSENT;
    if (!m->knows_seats)
        return PLACEMENT_UNSUPPORTED;
    return m->may_vote ? PLACEMENT_WILLING : PLACEMENT_UNWILLING;
}

void fleet_find_seats(struct fleet *f)
{
    const struct member *newest = NULL;
    EACH_MEMBER(f, m)
        if (m->reachable && !m->outside && (!newest || m->map_version > newest->map_version))
            newest = m;
    EACH_MEMBER(f, m) {
        m->has_seat = newest && !m->slots && strstr(newest->seat_ids, m->id);
        m->may_vote &= !id_is_gateway(m->id); /* It reports `cluster-voter only`, because it has no data. */
    }
}

void fleet_add_forgotten_seats(struct fleet *f)
{
    int known = f->n;
    EACH_MEMBER(f, m) {
        if (!m->reachable || !m->slots || m->state_ok)
            continue;
        char ids[2][NODE_ID_SIZE];
        for (int i = sscanf(m->seat_ids, "%40[0-9a-f],%40[0-9a-f]", ids[0], ids[1]); i > 0; i--)
            (void)fleet_enroll_id(f, ids[i - 1]);
    }
    if (f->n > known)
        fleet_refresh(f);
}

bool fleet_has_majority(struct fleet *f)
{
    int voters = 0, alive = 0;
    EACH_MEMBER(f, m) {
        voters += member_votes(m);
        alive += member_votes(m) && m->reachable;
    }
    return 2 * alive > voters;
}

struct placement_node member_as_voter(const struct member *m)
{
    return (struct placement_node){
        .host = m->host,
        .zone = m->zone,
        .master = m->slots ? PLACEMENT_MASTER : PLACEMENT_UNUSED,
        .seat = m->has_seat,
        .consent = m->outside ? PLACEMENT_ABSENT : member_consent(m),
    };
}

static struct placement_node *describe_voters(const struct fleet *f)
{
    struct placement_node *nodes = mem_alloc((size_t)f->n * sizeof(*nodes));
    for (int i = 0; i < f->n; i++)
        nodes[i] = member_as_voter(f->members[i]);
    return nodes;
}

static int seats_expected(const struct fleet *f)
{
    struct placement_node *nodes = describe_voters(f);
    int n = placement_assign_seats(nodes, f->n);
    mem_free(nodes);
    return n;
}

bool fleet_has_seats(struct fleet *f, void *context)
{
    (void)context;
    int expected = seats_expected(f);
    EACH_MEMBER(f, observer) {
        if (!observer->reachable || observer->outside || (!expected && !observer->seat_ids[0]))
            continue;
        int working = 0;
        EACH_MEMBER(f, m) {
            if (!strstr(observer->seat_ids, m->id))
                continue;
            if (m->outside || (m->reachable && !m->may_vote))
                return fleet_pending(f, "%s still counts %s as a voter", observer->address, m->address);
            working += m->has_seat && m->reachable;
        }
        if (working < expected)
            return fleet_pending(f, "%s does not have the voters for an automatic failover yet", observer->address);
    }
    return true;
}

static bool seats_are_spread(struct fleet *f, void *context)
{
    struct placement_node *nodes = describe_voters(f);
    bool will_move = placement_seat_remedy(nodes, f->n) == PLACEMENT_AWAIT_SEATS;
    mem_free(nodes);
    return fleet_has_seats(f, context) &&
           (!will_move || fleet_pending(f, "the voters are not spread over the hosts and zones yet"));
}

/* An unreachable node or an open slot may delay the seats, which must not fail a command that has done its work. */
static bool has_seats_or_obstacle(struct fleet *f, void *context)
{
    EACH_MEMBER(f, m)
        if (!m->reachable && !m->outside)
            return true;
    return f->marks_n || fleet_has_seats(f, context);
}

bool fleet_await_seats(struct fleet *f)
{
    bool in_use = false;
    EACH_MEMBER(f, m)
        in_use |= m->may_vote || m->has_seat;
    if (!in_use || f->o->dry_run)
        return !fleet_error(f);
    if (fleet_wait(f, f->o->wait_s, has_seats_or_obstacle, NULL) &&
        fleet_wait_at_most(f, fleet_patience(f), seats_are_spread, NULL) && !seats_are_spread(f, NULL))
        progress_warn("%s. See 'ouro-slots status'", f->pending);
    return fleet_continues(f);
}
