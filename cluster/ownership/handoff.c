/* The end of a migration job. The source's grant names its term, the target commits the move, and both sides and their
 * replicas read the outcome from the map. A source withdraws its grant by committing a new term. */
#include "cluster/migration/migration_job.h"

enum { GRANT_MS = 1000 }; /* in addition to the saves of the target's commit, and of one that may precede it */

static unsigned slots_in(const struct cluster *c, const struct job *j, const struct map_line *line)
{
    unsigned n = 0;
    JOB_EACH_SLOT(j, s)
    n += line && map_owner(c->ownership.map, s) == line;
    return n;
}

static bool is_granted(const struct cluster *c, const struct job *j)
{
    const struct map_line *from = j->state == MIGRATION_STATE_COMMITTING ? map_naming(c->ownership.map, j->peer) : NULL;
    return from && from->term == j->term && slots_in(c, j, from) == j->n_slots;
}

/* A forced map can lack the term with which the source withdrew its grant and resumed writes. In strong mode, the
 * source must therefore have named the granted term under such a map. */
bool handoff_may_move(const struct cluster *c, const struct job *j)
{
    if (!is_granted(c, j))
        return false;
    if (!c->repl.strong.on || c->ownership.forced_at < j->handoff_at)
        return true;
    const struct cluster_node *source = node_find(c, j->peer);
    return source && source->ownership.said.version == c->ownership.map->version &&
           source->ownership.said.term == j->term;
}

bool handoff_needs_term(const struct cluster *c)
{
    EACH_JOB(c, j)
    {
        bool is_abandoned = !j->linked && !j->decided;
        bool is_late = c->now - j->since > GRANT_MS + (2 * save_times_commit_ms(c));
        if (j->state == MIGRATION_STATE_GRANTED && (is_abandoned || is_late))
            return true;
    }
    return false;
}

bool handoff_needs_votes(const struct cluster *c)
{
    EACH_JOB(c, j)
    if (j->needs_votes)
        return ownership_in_term(c);
    return false;
}

/* The target gets the votes for its move before the source pauses, which takes their saves out of the pause and shows
 * how slow the disks are. If it loses them again, the move needs a whole round. */
bool handoff_awaits_votes(struct cluster *c, struct job *j)
{
    const struct ownership *o = &c->ownership;
    j->needs_votes = o->live && j->state == MIGRATION_STATE_WAITING_FOR_PAUSED && !o->round.won &&
                     voters_suffice(c, o->map, VOTERS_UNSUSPECTED);
    return j->needs_votes;
}

static void settle_export(struct cluster *c, struct job *j)
{
    if (!slots_in(c, j, ownership_line(c)))
        job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    else if (j->term != c->ownership.term)
        job_end(c, j, MIGRATION_STATE_FAILED, "The target did not take the slots in time");
}

/* A move is proposed only while it is possible, so none is pending once the current map rules it out. A job from the
 * replication stream or nodes.conf only hides keys, and this node's term has settled its move. */
void handoff_settle(struct cluster *c)
{
    bool in_term = ownership_in_term(c);
    EACH_JOB(c, j)
    {
        bool is_inherited = j->state == MIGRATION_STATE_ON_MASTER, commits = j->state == MIGRATION_STATE_COMMITTING;
        if (j->state == MIGRATION_STATE_GRANTED)
            settle_export(c, j);
        else if (is_inherited ? in_term && !cluster_holds_back(c) && !c->repl.follows
                              : commits && (!in_term || !is_granted(c, j)))
            target_finished(c, j, slots_in(c, j, ownership_line(c)) > 0);
        else if (!is_inherited && !in_term && ownership_line(c))
            job_end(c, j, MIGRATION_STATE_FAILED, "This node is no longer the master of its shard");
    }
}

/* A job waits for a map that is about to begin or end, and for the first term of a new master. */
bool handoff_awaits_map(const struct cluster *c, const struct job *j)
{
    const struct cluster_node *peer = node_find(c, j->peer);
    bool peer_has_map = peer && peer->ownership.support & WIRE_MAP_LIVE;
    return c->ownership.live ? !peer_has_map || !ownership_in_term(c) : peer_has_map || !cluster_map_is_blocked(c);
}

static bool has_paused(const struct job *j)
{
    return j->state >= (j->exports ? MIGRATION_STATE_PAUSED : MIGRATION_STATE_REQUESTED) &&
           j->state != MIGRATION_STATE_ON_MASTER;
}

bool handoff_is_running(const struct cluster *c)
{
    EACH_JOB(c, j)
    if (has_paused(j))
        return true;
    return false;
}

/* The commit that ends a map also decides every move. Without it, the source asks the target, which keeps its copy. */
void handoff_leave(struct cluster *c)
{
    bool is_decided = c->ownership.map->ended;
    EACH_JOB(c, j)
    {
        j->since = j->term ? c->now : j->since; /* The claims in earlier answers were ignored. */
        j->term = 0;
        j->keeps_copy |= !is_decided && j->state == MIGRATION_STATE_COMMITTING;
        if (has_paused(j) && (is_decided || j->state != MIGRATION_STATE_GRANTED))
            job_end(c, j, MIGRATION_STATE_FAILED, "The ownership map has ended");
    }
}
