/* How long saves take on this node and on the others.
 *
 * A node that is saving is as silent as one that is frozen. Each node therefore reports the duration of its recent
 * saves, and every wait that spans a save grows with the slowest report. With fast disks, the waits stay short. */
#include "cluster/machine.h"

enum {
    OWN_VALID_MS = 60000,
    HEARD_VALID_MS = 30000,
    SAVES_PER_COMMIT = 4, /* the vote, the proposal and the new map, and one save that was already running */
    FSYNCS_PER_SAVE = 2,  /* the file and its directory */
};

/* A stable cluster has no recent saves, but a rewrite of the append-only file blocks the node for several fsyncs. Its
 * last ones stand in for a save if they are slow enough for that to look like a failure. */
static msec_t estimate_from_data(const struct cluster *c)
{
    msec_t timeout = c->config.node_timeout_ms, save_ms = FSYNCS_PER_SAVE * c->repl.disk_ms;
    return save_ms * SAVES_PER_COMMIT > timeout ? min_ms(save_ms, min_ms(timeout / 2, INT32_MAX)) : 0;
}

msec_t save_times_own(const struct cluster *c)
{
    return max_ms(c->now < c->save_times.own_until ? c->save_times.own_ms : 0, estimate_from_data(c));
}

/* One fast save does not show that the disk has recovered. One very slow save may be a hang that is over, so it counts
 * only as far as it cannot delay failure detection. */
void save_times_note(struct cluster *c, msec_t took_ms)
{
    msec_t expected = min_ms(took_ms, max_ms(c->save_times.last_ms, c->config.node_timeout_ms / 2));
    c->save_times.last_ms = took_ms;
    c->save_times.own_ms = min_ms(max_ms(expected, save_times_own(c) / 2), INT32_MAX);
    c->save_times.own_until = c->now + OWN_VALID_MS;
    if (c->me->master && manual_relies_on_pause(c)) /* The saves of a promotion leave no time to answer a PING. */
        send_report(c, c->me->master);
}

static msec_t slowest_heard(const struct cluster *c)
{
    return c->now < c->save_times.heard_until ? c->save_times.heard_ms : 0;
}

void save_times_heard(struct cluster *c, msec_t took_ms)
{
    if (took_ms < slowest_heard(c))
        return;
    c->save_times.heard_ms = took_ms;
    c->save_times.heard_until = c->now + HEARD_VALID_MS;
}

msec_t save_times_commit_ms(const struct cluster *c)
{
    return SAVES_PER_COMMIT * max_ms(save_times_own(c), slowest_heard(c));
}

msec_t save_times_shared_ms(const struct cluster *c)
{
    return min_ms(save_times_own(c), slowest_heard(c));
}

/* A stable cluster has no recent saves, so a migration also estimates their duration from the append-only file. */
msec_t save_times_move_ms(const struct cluster *c)
{
    msec_t estimate = min_ms(FSYNCS_PER_SAVE * c->repl.fsync_ms, c->config.node_timeout_ms / 2);
    return max_ms(save_times_commit_ms(c), SAVES_PER_COMMIT * estimate);
}

msec_t save_times_handover_ms(const struct cluster *c)
{
    if (c->election.state == ELECTION_PROMOTING && c->me->master)
        return save_times_commit_ms(c);
    /* The heir cannot report its first slow save until that has ended, so it gets the whole time of the handover. */
    bool awaits_heir =
        cluster_hands_over(c) && !node_is(c->manual.as_master.heir, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
    return awaits_heir ? MANUAL_FAILOVER_MS + manual_extension_ms(c) : 0;
}
