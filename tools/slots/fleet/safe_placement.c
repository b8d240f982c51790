/* Changes roles until the cluster survives the loss of any host or zone (see fleet.h). */
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "fleet.h"

enum { WITNESS_PREFIX = 16, WITNESS_WAIT_S = 10 };

struct placement_witnesses member_witnesses(const struct member *m)
{
    struct placement_witnesses w = { 0 };
    if (!m->reachable || m->fleet->group || !info_find(m->info, "strong_serving"))
        return w;
    if (!info_find(m->info, "strong_witness_nodes"))
        return (struct placement_witnesses){ .n = -1 };
    char list[PLACEMENT_WITNESSES * (WITNESS_PREFIX + 1)];
    info_copy(m->info, "strong_witness_nodes", list, sizeof(list));
    for (size_t at = 0; at < strlen(list); at += WITNESS_PREFIX + 1, w.n++) {
        w.nodes[w.n] = -1;
        for (int i = 0; i < m->fleet->n; i++)
            if (strncmp(m->fleet->members[i]->id, list + at, WITNESS_PREFIX) == 0)
                w.nodes[w.n] = i;
    }
    return w;
}

/* INFO shows only that the directive is set, so 1 is assumed if the user may not read it. */
int member_min_replicas(struct member *m)
{
    if (!m->reachable || !info_find(m->info, "min_slaves_good_slaves"))
        return 0;
    struct reply *r = member_ask(m, "CONFIG GET min-replicas-*");
    if (!r)
        return 1;
    bool in_effect = strtol(reply_text(r, "min-replicas-max-lag"), NULL, 10) ||
                     strtol(reply_text(r, "min-replicas-max-staleness-ms"), NULL, 10);
    int count = in_effect ? (int)strtol(reply_text(r, "min-replicas-to-write"), NULL, 10) : 0;
    reply_free(r);
    return count;
}

static struct placement_node *describe_nodes(struct fleet *f)
{
    struct placement_node *nodes = mem_zalloc((size_t)f->n * sizeof(*nodes));
    for (int i = 0; i < f->n; i++) {
        struct member *m = f->members[i];
        nodes[i] = member_as_voter(m);
        if (!m->reachable || !m->master || !m->master->slots)
            continue;
        nodes[i].master = member_index(m->master);
        nodes[i].pinned = member_directive_is(m, "cluster-replica-no-failover", "yes") ||
                          (info_find(m->master->info, "strong_serving") && !info_find(m->info, "strong_serving"));
        nodes[i].barred = nodes[i].pinned;
    }
    return nodes;
}

/* Counts the kinds of places, hosts and zones, of which a single one has all nodes of the shard. */
static int confinement(const struct placement_node *nodes, int n, int master)
{
    bool host = true, zone = nodes[master].zone[0] != '\0';
    for (int i = 0; i < n; i++) {
        if (nodes[i].master != master)
            continue;
        host &= strcmp(nodes[i].host, nodes[master].host) == 0;
        zone &= strcmp(nodes[i].zone, nodes[master].zone) == 0;
    }
    return host + zone;
}

/* A swap leaves two shards with one copy less until the full syncs end, so each shard must tolerate that. */
static bool may_leave_shard(const struct member *replica)
{
    struct member *master = replica->master;
    return master && member_directive_is(master, "min-replicas-to-write", "0") &&
           !info_find(master->info, "strong_serving");
}

static bool may_swap(const struct member *a, const struct member *b)
{
    return info_number(a->info, "maxmemory") == info_number(b->info, "maxmemory") && may_leave_shard(a) &&
           may_leave_shard(b);
}

/* Swaps the masters of two replicas if that spreads the first one's shard and does not harm the other's. */
static bool try_swap(const struct fleet *f, struct placement_node *nodes, int n, int a, int b)
{
    int of_a = nodes[a].master, of_b = nodes[b].master;
    if (of_b < 0 || of_a == of_b || nodes[b].pinned || strcmp(nodes[a].host, nodes[b].host) == 0)
        return false;
    int before_a = confinement(nodes, n, of_a), before_b = confinement(nodes, n, of_b);
    nodes[a].master = of_b;
    nodes[b].master = of_a;
    if (confinement(nodes, n, of_a) < before_a && confinement(nodes, n, of_b) <= before_b &&
        may_swap(f->members[a], f->members[b]))
        return true;
    nodes[a].master = of_a;
    nodes[b].master = of_b;
    return false;
}

static bool reassign(struct fleet *f, const struct placement_node *nodes, int replica)
{
    struct member *m = f->members[replica], *master = f->members[nodes[replica].master];
    progress_step("Make %s a replica of %s to spread the shards", m->address, master->address);
    return f->o->dry_run || member_do(m, "CLUSTER REPLICATE %s", master->id);
}

static bool spread_shards(struct fleet *f, struct placement_node *nodes, int n, int *changes)
{
    for (int a = 0; a < n; a++) {
        if (nodes[a].master < 0 || nodes[a].pinned || !confinement(nodes, n, nodes[a].master))
            continue;
        for (int b = 0; b < n; b++) {
            if (!try_swap(f, nodes, n, a, b))
                continue;
            ++*changes;
            if (!fleet_continues(f) || !reassign(f, nodes, a) || !reassign(f, nodes, b))
                return false;
            if (!f->o->dry_run && !(fleet_wait_for_replica(f->members[a]) && fleet_wait_for_replica(f->members[b]) &&
                                    fleet_wait(f, f->o->wait_s, fleet_agrees, NULL)))
                return false;
        }
    }
    return true;
}

static bool spread_masters(struct fleet *f, struct placement_node *nodes, int n, int *changes)
{
    for (int i; (i = placement_next_handover(nodes, n)) >= 0; placement_promote(nodes, n, i)) {
        progress_step("Hand over from %s to %s to spread the masters", f->members[nodes[i].master]->address,
                      f->members[i]->address);
        ++*changes;
        if (!f->o->dry_run && !fleet_promote(f->members[i]))
            return false;
    }
    return true;
}

/* The cluster moves its seats after the masters have moved. */
static void anticipate_seats(struct placement_node *nodes, int n)
{
    if (placement_seat_remedy(nodes, n) == PLACEMENT_AWAIT_SEATS)
        (void)placement_assign_seats(nodes, n);
}

static bool is_avoidable(struct placement_risk risk)
{
    return risk.danger >= PLACEMENT_LOSES_MAJORITY && risk.places > 1;
}

/* Prefers a node that is loading its data. */
static const struct member *unreachable_node(struct fleet *f)
{
    const struct member *found = NULL;
    EACH_MEMBER(f, m)
        if (!m->reachable && !m->outside && (!found || member_replied(m, "LOADING")))
            found = m;
    return found;
}

const struct member *fleet_placement_needs(struct fleet *f)
{
    const struct member *absent = f->o->keep_roles ? NULL : unreachable_node(f);
    if (!absent)
        return NULL;
    struct placement_node *nodes = describe_nodes(f);
    for (int i; (i = placement_next_handover(nodes, f->n)) >= 0;)
        placement_promote(nodes, f->n, i);
    anticipate_seats(nodes, f->n);
    bool unsafe = is_avoidable(placement_risk(nodes, f->n, false)) || is_avoidable(placement_risk(nodes, f->n, true));
    mem_free(nodes);
    return unsafe ? absent : NULL;
}

/* The voters become witnesses only after the seats are committed. */
static bool awaits_voters(const struct member *m)
{
    return m->reachable && m->seat_ids[0] && info_number(m->info, "strong_members") > 1 && member_witnesses(m).n < 3 &&
           !unreachable_node(m->fleet);
}

static bool witnesses_are_spread(struct fleet *f, void *context)
{
    (void)context;
    EACH_MEMBER(f, m)
        if (awaits_voters(m))
            return fleet_pending(f, "%s does not have the witnesses for an automatic failover yet", m->address);
    struct placement_node *nodes = describe_nodes(f);
    for (int i = 0; i < f->n; i++)
        nodes[i].witnesses = member_witnesses(f->members[i]);
    struct placement_risk *risks;
    char text[512] = "";
    for (int i = placement_survey(nodes, f->n, &risks) - 1; i >= 0; i--)
        if (risks[i].danger == PLACEMENT_LOSES_WITNESSES)
            placement_describe(&risks[i], text, sizeof(text));
    mem_free(risks);
    mem_free(nodes);
    return !text[0] || fleet_pending(f, "%s", text);
}

bool fleet_await_witnesses(struct fleet *f)
{
    if (!fleet_await_seats(f))
        return false;
    bool strong = false;
    EACH_MEMBER(f, m)
        strong |= member_witnesses(m).n > 0 || awaits_voters(m);
    if (!strong || f->o->dry_run || fleet_error(f))
        return !fleet_error(f);
    if (fleet_wait_at_most(f, WITNESS_WAIT_S, witnesses_are_spread, NULL) && !witnesses_are_spread(f, NULL))
        progress_warn("%s. See 'ouro-slots status'", f->pending);
    return fleet_continues(f);
}

bool fleet_place_safely(struct fleet *f, int *changes)
{
    if (f->group || f->o->keep_roles)
        return true;
    int n = f->n;
    struct placement_node *nodes = describe_nodes(f);
    anticipate_seats(nodes, n);
    bool ok = spread_shards(f, nodes, n, changes) && spread_masters(f, nodes, n, changes);
    anticipate_seats(nodes, n);
    const char *advice = "Add a replica elsewhere with 'ouro-slots add --replica-of'";
    if (unreachable_node(f))
        advice = "Run 'ouro-slots fix' when all nodes are reachable";
    else if (placement_seat_remedy(nodes, n) == PLACEMENT_ALLOW_SEATS)
        advice = "Set cluster-voter yes on all nodes";
    for (int zone = 0; ok && zone < 2; zone++) {
        struct placement_risk risk = placement_risk(nodes, n, zone);
        if (!is_avoidable(risk))
            continue;
        char text[512];
        placement_describe(&risk, text, sizeof(text));
        progress_warn("%s. %s", text, advice);
    }
    mem_free(nodes);
    return ok && fleet_await_witnesses(f);
}
