/* Which voters can be reached, and so whether an operator's order has to be forced. */
#include "cluster/machine.h"

#include "cluster/forget.h"

enum { PROBE_MS = 500 }; /* for an answer, before an operator's order overrules a voter */

bool voters_include_strong(const struct cluster *c)
{
    bool found = c->repl.strong.on || c->strong_shard.id;
    for (size_t i = 0; i < c->n_nodes && !found; i++)
        found = protection_is_strong(c->nodes[i]);
    return found;
}

/* A forced map can undo a move, so in strong mode a short silence is not enough. */
enum voter_test voters_test_for_orders(const struct cluster *c)
{
    return voters_include_strong(c) ? VOTERS_UNSUSPECTED : VOTERS_ANSWERING;
}

bool voters_reach(const struct cluster *c, const struct cluster_node *n, enum voter_test test)
{
    if (!n || (node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) && !cluster_node_is_alive(c, n, 0)))
        return false;
    return test == VOTERS_UNSUSPECTED || !n->ping_sent ||
           c->now - silent_since(c, n) <= PROBE_MS + (2 * note_save_ms(&n->ownership.said));
}

struct cluster_node *voter_at(const struct cluster *c, const struct ownership_map *m, size_t place)
{
    const char *name = map_voter(m, place);
    return name ? node_find(c, name) : NULL;
}

bool voter_is_reachable(const struct cluster *c, const struct map_line *line, enum voter_test test)
{
    return voters_reach(c, node_find(c, line->master), test);
}

/* An isolated node can reach a verdict with reports that the other voters have since withdrawn. Nothing is known
 * about a verdict from nodes.conf until the voters have been heard after the start. */
static bool has_surely_failed(const struct cluster *c, const struct cluster_node *n)
{
    unsigned heard = 0;
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *v = c->nodes[i];
        heard += node_votes(v) && (v == c->me || (v->heard_at >= n->fail_at && v->heard_at > v->created));
    }
    return node_is(n, CLUSTER_NODE_FAIL) && heard >= quorum(c);
}

static bool is_shard_mate(const struct cluster *c, const struct cluster_node *n)
{
    return n != c->me && (n->master == c->me || memcmp(n->shard, c->me->shard, CLUSTER_NAME) == 0);
}

/* A replica that has not answered since the master of `lost` fell silent, and that no majority has marked as failed,
 * may be with the other voters. So may a former master of this shard that has not reported its new role yet.
 * A failed node can return to the voters too, so it is ignored only once they are suspected. */
bool voters_may_elect_replica(const struct cluster *c, const struct map_line *lost)
{
    const struct cluster_node *silent = node_find(c, lost->master);
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (!is_shard_mate(c, n))
            continue;
        bool answers = voters_reach(c, n, VOTERS_ANSWERING) && (!silent || n->proved_at >= silent->ping_sent);
        if (!answers && (!has_surely_failed(c, n) || voters_suffice(c, c->ownership.map, VOTERS_UNSUSPECTED)))
            return true;
    }
    return false;
}

/* The same for every silent master, because an isolation can begin after the order. */
bool voters_may_have_isolated_us(const struct cluster *c, const struct ownership_map *m)
{
    for (size_t i = 0; i < m->n; i++)
        if (m->lines[i].n_slots && !voter_is_reachable(c, &m->lines[i], VOTERS_ANSWERING) &&
            voters_may_elect_replica(c, &m->lines[i]))
            return true;
    return false;
}

/* A forced map without voters ends the map, and needs nobody. */
bool voters_are_majority(const struct ownership_map *m, unsigned n)
{
    return 2 * n > m->voters || !m->voters;
}

bool voters_suffice(const struct cluster *c, const struct ownership_map *m, enum voter_test test)
{
    unsigned reachable = 0;
    for (size_t i = 0; i < map_places(m); i++)
        reachable += voters_reach(c, voter_at(c, m, i), test);
    return voters_are_majority(m, reachable);
}

/* Their hosts answer, but nothing listens there. A firewall can look the same, but a running reshard has failed by the
 * time they are suspected. */
bool voters_have_exited(const struct cluster *c)
{
    enum { RECENT_MS = 1500 }; /* longer than the pause between two connection attempts */
    const struct ownership_map *m = c->ownership.map;
    unsigned left = 0;
    for (size_t i = 0; i < map_places(m); i++) {
        const struct cluster_node *n = voter_at(c, m, i);
        left += map_voter(m, i) && !(n && n->absent_at && c->now - n->absent_at <= RECENT_MS);
    }
    return !voters_are_majority(m, left) && !voters_suffice(c, m, VOTERS_UNSUSPECTED);
}

static void refresh(struct cluster *c, struct cluster_node *n)
{
    if (n && n != c->me && !n->ping_sent && c->now - n->proved_at > CRON_MS)
        probe(c, n);
}

void voters_probe(struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    for (size_t i = 0; i < map_places(m); i++)
        refresh(c, voter_at(c, m, i));
    for (size_t i = 0; i < c->n_nodes && c->importing.n; i++)
        if (is_shard_mate(c, c->nodes[i]))
            refresh(c, c->nodes[i]);
}

void voters_omit_unreachable(const struct cluster *c, struct ownership_map *m)
{
    for (size_t i = 0; i < m->n; i++)
        if (m->lines[i].n_slots && !voter_is_reachable(c, &m->lines[i], VOTERS_ANSWERING)) {
            m->lines[i].n_slots = 0;
            m->voters--;
        }
}
