/* Ends the stop of a shard in strong mode that lacks a member (docs/protocols/strong.md, "Resuming").
 *
 *     stopped for strong-resume-after --> the best node proposes its term and a new era --> it continues alone
 *
 * A member that was given up still believes that it has every write, and may need nobody's vote to take over. So the
 * map must remember the era: no node serves without a term, and its holder has seen the era and has retired.
 *
 * Strong mode has no use for the floor, which therefore holds the era. Release 0.6.0 can read it there, but as the
 * shard's master it erases the era (docs/upgrade.md). */
#include "cluster/ownership/resumption.h"

#include "cluster/contact.h"
#include "cluster/machine.h"
#include "common/restart.h"

enum { ERA_BITS = 3 }; /* No replication history has both of these bits (cluster_lineage). */

/* ---- eras ---- */

bool resumption_is_era(struct map_position floor)
{
    return (floor.history & ERA_BITS) == ERA_BITS;
}

bool resumption_is_own_era(const struct cluster *c, struct map_position floor)
{
    return c->repl.strong_shard.id && floor.history == (c->repl.strong_shard.id | ERA_BITS);
}

static uint64_t era_in_map(const struct cluster *c)
{
    const struct map_line *line = c->ownership.live ? ownership_line(c) : NULL;
    return line && resumption_is_own_era(c, line->floor) ? (uint64_t)line->floor.offset : 0;
}

struct map_position resumption_propose(struct cluster *c)
{
    uint64_t own = c->repl.strong_shard.number >> 32, agreed = era_in_map(c), era = (own > agreed ? own : agreed) + 1;
    c->ownership.strong.resumption.proposed_era = era;
    return (struct map_position){ c->repl.strong_shard.id | ERA_BITS, (int64_t)era };
}

/* ---- the other nodes of the shard ---- */

static bool is_sibling(const struct cluster *c, const struct cluster_node *n)
{
    return n != c->me && same_shard(n, c->me);
}

/* The flag FAIL outlasts a node's return. */
static bool is_reachable(const struct cluster *c, const struct cluster_node *n)
{
    if (!n->to || !n->to->up || !n->answered_at)
        return false;
    return !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) || c->now - n->answered_at < c->config.node_timeout_ms;
}

static bool has_better_data(const struct cluster *c, const struct cluster_node *n)
{
    int64_t theirs = n->offset - n->quiet, ours = c->repl.offset - c->repl.quiet;
    if (theirs != ours)
        return theirs > ours;
    bool is_empty = !c->me->master && c->repl.lineage == CLUSTER_NO_LINEAGE;
    if (ours == 0 && (is_empty || n->lineage == CLUSTER_NO_LINEAGE))
        return is_empty; /* Copied files have no offset, but they are better than none. */
    if (!c->me->master || n == c->me->master)
        return n == c->me->master;
    return memcmp(n->name, c->me->name, CLUSTER_NAME) < 0;
}

/* The only member may be alive behind a closed port, where neither the clients nor a replica can reach it. */
static bool is_cut_off_master(const struct cluster *c, const struct cluster_node *n)
{
    return n == c->me->master && fitness_master_is_cut_off(c);
}

struct siblings {
    bool one_serves, one_loads;
    unsigned better;
};

static struct siblings survey(const struct cluster *c)
{
    struct siblings s = { 0 };
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (!is_sibling(c, n) || !is_reachable(c, n) || is_cut_off_master(c, n))
            continue;
        s.one_serves |= !n->master && (n->serves_strongly || !n->is_strong) && !data_is_loading(n);
        s.one_loads |= data_is_loading(n);
        s.better += !data_is_loading(n) && has_better_data(c, n);
    }
    return s;
}

void cluster_list_absent(const struct cluster *c, struct buf *list)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (is_sibling(c, n) && !is_reachable(c, n))
            (void)buf_printf(list, "%s%s:%d", list->n ? ", " : "", address_host(n), n->port ? n->port : n->tls_port);
    }
}

static struct bytes list_absent(struct cluster *c)
{
    struct buf list = BUF_INIT(BUF_UNLIMITED);
    cluster_list_absent(c, &list);
    struct bytes kept = arena_printf(&c->out->arena, "%s", buf_cstr(&list));
    buf_done(&list);
    return kept;
}

/* ---- the wait ---- */

/* A master that is alive may have its own reason to refuse, such as min-replicas-to-write or a full disk. */
static bool master_is_replaceable(const struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    if (!is_reachable(c, m))
        return node_is(m, CLUSTER_NODE_FAIL);
    return m->needs_successor || data_is_loading(m) || is_cut_off_master(c, m) || !has_better_data(c, m);
}

static bool may_be_stopped(const struct cluster *c)
{
    const struct map_line *line = c->ownership.live ? ownership_line(c) : NULL;
    if (!c->repl.strong.lacks_member || !c->loaded || !line || !line->n_slots)
        return false;
    if (c->foreign_data || c->master_changed_shard)
        return false; /* Its data belongs to another shard. */
    return c->me->master ? master_is_replaceable(c) : line == c->ownership.named;
}

static bool reaches_majority(const struct cluster *c)
{
    unsigned reached = 0;
    for (size_t i = 0; i < c->n_nodes; i++)
        reached += node_votes(c->nodes[i]) && (c->nodes[i] == c->me || is_reachable(c, c->nodes[i]));
    return reached >= quorum(c);
}

/* Members that cannot commit may replace each other forever, and each seems to serve for a few seconds. */
static bool has_recovered(const struct cluster *c)
{
    const struct resumption *r = &c->ownership.strong.resumption;
    return c->repl.leased || c->now - r->stopped_at > restart_takeover_ms(c->config.node_timeout_ms);
}

/* A node with better data may have begun its own wait later, so it gets that whole time, and that of an election. */
static msec_t due_at(const struct cluster *c, struct siblings s)
{
    const struct resumption *r = &c->ownership.strong.resumption;
    msec_t at = c->now + c->repl.resume_after_ms - r->waited_ms;
    if (s.one_loads)
        return max_ms(at, c->now + 1);
    if (!s.better)
        return at;
    msec_t elections_ms = s.better * restart_takeover_ms(c->config.node_timeout_ms);
    return max_ms(at, r->outranked_at + c->repl.resume_after_ms + elections_ms);
}

void resumption_step(struct cluster *c)
{
    struct resumption *r = &c->ownership.strong.resumption;
    msec_t elapsed = r->due_at && r->stepped_at >= c->awake_since ? c->now - r->stepped_at : 0;
    bool was_due = r->due_at && r->due_at <= r->stepped_at;
    r->stepped_at = c->now;
    r->due_at = 0;
    struct siblings s = { 0 };
    bool is_stopped = may_be_stopped(c) && !(s = survey(c)).one_serves;
    if (is_stopped ? !reaches_majority(c) : has_recovered(c))
        r->waited_ms = r->outranked_at = 0;
    if (!is_stopped || !reaches_majority(c))
        return;
    r->stopped_at = c->now;
    r->waited_ms += elapsed;
    if (!s.better || s.one_loads)
        r->outranked_at = 0;
    else if (!r->outranked_at)
        r->outranked_at = c->now;
    r->due_at = max_ms(due_at(c, s), 1);
    if (!was_due && resumption_is_due(c))
        trace(c, CLUSTER_TRACE_WARNING, "Strong mode: the shard has been stopped for strong-resume-after. This node "
              "tries to resume it with its own data.");
}

bool resumption_is_due(const struct cluster *c)
{
    const struct resumption *r = &c->ownership.strong.resumption;
    if (!r->due_at || r->due_at > r->stepped_at || !c->repl.strong.lacks_member)
        return false;
    return !era_in_map(c) || era_in_map(c) == (uint64_t)r->told.offset; /* Otherwise an era has just begun. */
}

bool resumption_replaces_live_master(const struct cluster *c)
{
    return resumption_is_due(c) && c->me->master && is_reachable(c, c->me->master);
}

msec_t cluster_resumes_in_ms(const struct cluster *c)
{
    const struct resumption *r = &c->ownership.strong.resumption;
    return r->due_at ? max_ms(r->due_at - c->now, 0) : -1;
}

/* ---- the outcome ---- */

bool resumption_wins(const struct cluster *c)
{
    uint64_t era = c->repl.strong.on ? era_in_map(c) : 0;
    return era && era == c->ownership.strong.resumption.proposed_era && ownership_line(c) == c->ownership.named;
}

bool resumption_has_just_won(const struct cluster *c)
{
    uint64_t era = c->ownership.strong.resumption.won_era;
    return era && era == c->repl.strong_shard.number >> 32;
}

void resumption_watch_map(struct cluster *c)
{
    struct resumption *r = &c->ownership.strong.resumption;
    uint64_t era = c->repl.strong.on ? era_in_map(c) : 0;
    if (!era)
        return;
    struct map_position floor = ownership_line(c)->floor;
    bool has_won = resumption_wins(c);
    if (has_won && c->repl.loading)
        return; /* Replication cannot change its role yet. */
    if (era >= r->proposed_era)
        r->proposed_era = 0;
    bool is_known = memcmp(&floor, &r->told, sizeof(floor)) == 0 && r->told_incarnation == c->repl.incarnation;
    if (is_known && !has_won)
        return;
    if (floor.offset != r->told.offset)
        r->waited_ms = r->outranked_at = r->due_at = 0;
    r->won_era = has_won ? era : r->won_era;
    r->told = floor;
    r->told_incarnation = c->repl.incarnation;
    struct bytes absent = has_won ? list_absent(c) : BYTES("");
    struct cluster_action *a = act(c, has_won ? CLUSTER_RESUME : CLUSTER_ERA);
    a->resume.era = era;
    a->resume.absent = absent;
}
