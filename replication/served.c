/* Counts the client writes that the data has gained since the last restart in its history, so that a late replica can
 * weigh them against its own (common/lineage.h). The count travels with the data, to files and to replicas. */
#include "common/restart.h"
#include "replication/inner.h"

static const struct lineage_segment *last_restart(const struct repl *r)
{
    for (int i = r->past.n; i-- > 0;)
        if (r->past.v[i].how == LINEAGE_RESTARTED)
            return &r->past.v[i];
    return NULL;
}

void served_inherit(struct repl *r, int64_t served, int64_t missing)
{
    r->served = (struct served){ .bytes = served - missing, .has_lasted = served > 0 };
}

void served_note_restart(struct repl *r)
{
    r->past.v[r->past.n - 1].served = repl_served(r);
    r->served = (struct served){ 0 };
}

void repl_count_served(struct repl *r, size_t bytes)
{
    r->served.bytes += (int64_t)bytes;
}

static void note_floor(struct repl *r)
{
    const struct lineage_segment *restart = last_restart(r);
    if (restart && restart->tail == LINEAGE_TAIL_GUARDED)
        r->past.v[restart - r->past.v].below_floor = true;
}

void served_settle(struct repl *r)
{
    struct served *s = &r->served;
    if (r->env.below_floor && !r->replica)
        note_floor(r);
    if (s->has_lasted || s->bytes <= s->seen)
        return;
    s->since = s->seen ? s->since : r->env.now;
    s->seen = s->bytes;
    s->has_lasted = r->env.now - s->since >= LINEAGE_TAIL_MS && last_restart(r);
}

int64_t repl_served(const struct repl *r)
{
    bool counts = r->served.has_lasted && !r->config.strong && (r->replica || !r->env.below_floor);
    return counts && r->served.bytes > 0 ? r->served.bytes : 0;
}

/* A master that started from a torn file has no backlog, and its operator can turn that file off. Counting takes CPU
 * time, so it ends when no replica can ask for a failover any more. */
bool repl_counts_unlogged(const struct repl *r)
{
    if (r->has_backlog || r->replica || r->config.append_fsync_known || !r->from_aof)
        return false;
    const struct lineage_segment *restart = last_restart(r);
    return restart && r->env.wall - restart->at - RESTART_RECENT_MS <= r->config.guard_ms;
}
