/* The three facts from which the safety of strong mode follows. A bug that breaks one of them may need several more
 * faults before a client notices, so they are checked directly, on the private state of the nodes.
 *
 *  1. Every node that a member would follow has every acknowledged write.
 *  2. A replica's lease ends before any other member may drop it.
 *  3. Two members never drop each other (strong_recovery.c keeps the record of drops). */
#include "tests/sim/strong_play.h"
#include "tests/sim/strong_standing.h"

/* The live server with this incarnation, or NULL. */
static const struct node *node_of(const struct play *p, uint64_t id)
{
    for (int i = 0; i < p->n; i++) {
        const struct node *data = p->members[i].data;
        if (data && node_repl(data) && standing_id(node_repl(data)) == id)
            return data;
    }
    return NULL;
}

static const char *name_of(const struct play *p, const struct node *data)
{
    return world_name(p->w, node_host(data));
}

static void check_members_of(const struct play *p, const struct node *member, write_id dataset)
{
    struct standing s;
    standing_read(node_repl(member), &s);
    for (int i = 0; i < s.members_n; i++) {
        const struct node *other = node_of(p, s.members[i]);
        if (other && !ledger_contains(p->ledger, node_holds(other), dataset))
            world_fail(p->w, "member-lacks-write", "%s lacks an acknowledged write, but is in the membership of %s",
                       name_of(p, other), name_of(p, member));
    }
}

void strong_invariants_acknowledged(const struct play *p, int master, write_id dataset)
{
    struct standing s;
    standing_read(node_repl(p->members[master].data), &s);
    for (int i = 0; i < s.members_n; i++)
        if (node_of(p, s.members[i]))
            check_members_of(p, node_of(p, s.members[i]), dataset);
}

void strong_invariants_lease(struct play *p, int member, msec_t until)
{
    const struct node *data = p->members[member].data;
    bool renewed = until > p->strong->leases[member];
    p->strong->leases[member] = until;
    if (!renewed || p->strong->wild_clocks || !repl_is_replica(node_repl(data)))
        return;
    struct standing s;
    standing_read(node_repl(data), &s);
    for (int i = 0; i < s.members_n; i++) {
        const struct node *other = s.members[i] == s.id ? NULL : node_of(p, s.members[i]);
        msec_t drop_at = other ? node_world_time(other, standing_drop_after(node_repl(other))) : REPL_NEVER;
        if (drop_at < node_world_time(data, until) && world_now(p->w) < node_world_time(data, until))
            world_fail(p->w, "lease-too-long", "%s has a lease until %lld ms, but %s may drop it at %lld ms",
                       name_of(p, data), (long long)node_world_time(data, until), name_of(p, other),
                       (long long)drop_at);
    }
}
