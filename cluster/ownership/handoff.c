/* The end of a migration job. The source's grant names its term, the target commits the move, and both sides and their
 * replicas read the outcome from the map. A source withdraws its grant by committing a new term. */
#include "cluster/migration/migration_job.h"

enum { GRANT_MS = 1000, OVERDUE_MIN_MS = 4000 };

static unsigned slots_in(const struct cluster *c, const struct job *j, const struct map_line *line)
{
    unsigned n = 0;
    JOB_EACH_SLOT(j, s)
    n += line && map_owner(c->ownership.map, s) == line;
    return n;
}

bool handoff_may_move(const struct cluster *c, const struct job *j)
{
    const struct map_line *from = j->state == MIGRATION_STATE_COMMITTING ? map_naming(c->ownership.map, j->peer) : NULL;
    return from && from->term == j->term && slots_in(c, j, from) == j->n_slots;
}

bool handoff_needs_term(const struct cluster *c)
{
    EACH_JOB(c, j)
    if (j->state == MIGRATION_STATE_GRANTED && ((!j->linked && !j->decided) || c->now - j->since > GRANT_MS))
        return true;
    return false;
}

/* Ends an import, on the target or on one of its replicas. */
void handoff_finished(struct cluster *c, struct job *j, bool success)
{
    if (success && j->classic && c->me->master)
        possession_save_slot(c, (unsigned)j->ranges[0].first);
    if (success && c->config.persistence == CLUSTER_PERSISTENCE_SNAPSHOTS)
        job_act(c, NULL, MIGRATION_PERSIST)->ticket = ++c->migrations.last_ticket;
    if (success && j->state == MIGRATION_STATE_COMMITTING)
        job_enter(c, j, MIGRATION_STATE_CLAIMING);
    job_end(c, j, success ? MIGRATION_STATE_SUCCESS : MIGRATION_STATE_FAILED,
            success ? "" : "The import ended before the slots were moved");
}

static void settle_export(struct cluster *c, struct job *j)
{
    if (!slots_in(c, j, ownership_line(c)))
        job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    else if (j->term != c->ownership.term)
        job_end(c, j, MIGRATION_STATE_FAILED, "The target did not take the slots in time");
    else if (!j->overdue && c->now - j->since > max_ms(2 * c->config.node_timeout_ms, OVERDUE_MIN_MS))
        j->overdue = c->migrations.holds_changed = true;
}

/* A move is proposed only while it is possible, so none is pending once the current map rules it out. A job from the
 * replication stream or the migration file only hides keys, and this node's term has settled its move. */
void handoff_settle(struct cluster *c)
{
    bool in_term = ownership_in_term(c);
    EACH_JOB(c, j)
    {
        bool is_inherited = j->state == MIGRATION_STATE_ON_MASTER, commits = j->state == MIGRATION_STATE_COMMITTING;
        if (j->state == MIGRATION_STATE_GRANTED)
            settle_export(c, j);
        else if (is_inherited ? in_term && !cluster_holds_back(c) && !c->repl.follows
                              : commits && (!in_term || !handoff_may_move(c, j)))
            handoff_finished(c, j, slots_in(c, j, ownership_line(c)) > 0);
        else if (!is_inherited && !in_term)
            job_end(c, j, MIGRATION_STATE_FAILED, "This node is no longer the master of its shard");
    }
}

/* A full sync skips the end of a job, and a master that restarts forgets its imports. */
void handoff_heard(struct cluster *c)
{
    const struct cluster_node *master = c->me->master;
    bool is_idle = !(master->ownership.said.flags & NOTE_IMPORTS) && c->repl.link_up;
    EACH_JOB(c, j)
    if (master->n_probes && master->probes[0].at > j->since && (is_idle || slots_in(c, j, ownership_line(c))))
        handoff_finished(c, j, slots_in(c, j, ownership_line(c)) > 0);
}
