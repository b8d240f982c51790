/* See join.h. */
#include "join.h"

#include "common/alloc.h"

bool join_dial(struct fleet *f, double seconds, struct member *ret_nodes[])
{
    double end = progress_now() + seconds;
    for (int i = 0; i < f->o->nodes_n; i++) {
        struct member *m = ret_nodes[i] = fleet_dial(f, f->o->nodes[i], end - progress_now());
        if (!m)
            return false;
        if (m->named)
            return fleet_fail(f, "%s is listed twice, or two nodes have the ID %s", f->o->nodes[i], m->id);
        m->named = true;
    }
    return true;
}

struct seat *join_seats(const struct fleet *f)
{
    struct seat *seats = mem_zalloc((size_t)f->n * sizeof(*seats));
    for (int i = 0; i < f->n; i++) {
        const struct member *m = f->members[i];
        seats[i] = (struct seat){ .host = m->host, .zone = m->zone, .role = SEAT_REPLICA, .master = -1 };
        if (m->slots || m->claimed || (m->named && !m->replica && member_replicas(m)))
            seats[i].role = SEAT_MASTER;
        else if (m->named && !m->replica)
            seats[i].role = SEAT_UNDECIDED;
        for (int k = 0; m->master && m->reachable && k < f->n; k++)
            if (f->members[k] == m->master)
                seats[i].master = k;
    }
    return seats;
}

static bool becomes_replica(const struct fleet *f, const struct seat *seats, int i)
{
    return f->members[i]->named && !f->members[i]->replica && seats[i].role == SEAT_REPLICA && seats[i].master >= 0;
}

void join_describe(const struct fleet *f, const struct seat *seats)
{
    for (int i = 0; i < f->n; i++)
        if (f->members[i]->named && !f->members[i]->slots && seats[i].role == SEAT_MASTER)
            progress_step("Add %s as a master", f->members[i]->address);
    for (int i = 0; i < f->n; i++)
        if (becomes_replica(f, seats, i))
            progress_step("Add %s as a replica of %s", f->members[i]->address, f->members[seats[i].master]->address);
}

void join_warn_of_risk(const struct fleet *f, const struct seat *seats)
{
    char risk[512];
    if (spread_risk(seats, f->n, risk, sizeof(risk)))
        progress_warn("%s", risk);
}

static bool all_joined(struct fleet *f, void *context)
{
    EACH_MEMBER(f, m)
        if (m->named && !m->reachable)
            return fleet_pending(f, "%s", m->error);
    return fleet_serves(f, context);
}

bool join_meet(struct fleet *f, struct member *via)
{
    EACH_MEMBER(f, m)
        m->outside = false;
    EACH_MEMBER(f, m)
        if (m->named && m != via && !(member_knows(via, m) && member_knows(m, via)) &&
            !member_do(via, "CLUSTER MEET %s %d %d", m->ip, m->port, m->bus_port))
            return false;
    return fleet_wait(f, f->o->wait_s, all_joined, NULL);
}

bool join_replicate(struct fleet *f, const struct seat *seats, int seats_n)
{
    for (int i = 0; i < seats_n; i++)
        if (becomes_replica(f, seats, i) &&
            !member_do(f->members[i], "CLUSTER REPLICATE %s", member_shard(f->members[seats[i].master])->id))
            return false;
    return fleet_wait(f, f->o->wait_s, all_joined, NULL);
}
