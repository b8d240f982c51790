/* The replica's side of CLUSTER FAILOVER. machine.h has the states, and failover.c shows the whole exchange. */
#include "cluster/machine.h"

#include "common/assert.h"

#define NOMINATION_MS 250
#define ASK_AGAIN_MS  200 /* The master may have ignored a request on a link that it had not verified yet. */

static void send_request(struct cluster *c)
{
    c->manual.as_replica.ask_at = c->now + ASK_AGAIN_MS;
    if (!c->me->master || !c->repl.link_up)
        return; /* This replica could not catch up, so the master would pause writes for nothing. */
    struct frame f = frame_begin(c, WIRE_MFSTART);
    node_send(c, c->me->master, frame_end(c, &f), WIRE_MFSTART);
}

void manual_begin(struct cluster *c, enum manual_replica_state first)
{
    ASSERT(first == MANUAL_ASKING || first == MANUAL_FORCED || first == MANUAL_TAKEOVER);
    manual_cancel(c);
    election_stop(c);
    c->manual.as_replica = (struct manual_replica){ .state = first, .deadline = c->now + MANUAL_FAILOVER_MS };
    if (first == MANUAL_ASKING)
        send_request(c);
}

/* ---- frames from the master ---- */

/* A nomination that is read after a stall may be old: the master has asked another replica or aborted its shutdown. */
void manual_nominated(struct cluster *c, int64_t offset)
{
    if (manual_is_running(c) || (c->awake_since && c->now - c->awake_since < NOMINATION_MS))
        return;
    c->manual.as_replica = (struct manual_replica){ .state = MANUAL_NOMINATED,
                                                    .deadline = c->now + NOMINATION_MS,
                                                    .goal = { .offset = offset, .set_at = c->now } };
}

/* In any other state, the pause belongs to an earlier command and must not turn FORCE into a planned failover. */
void manual_master_paused(struct cluster *c, int64_t offset, uint64_t lineage)
{
    struct manual_replica *r = &c->manual.as_replica;
    if (r->state != MANUAL_ASKING || offset < 0)
        return;
    r->state = MANUAL_CATCHING_UP;
    r->goal = (struct manual_goal){ .offset = offset, .lineage = lineage, .set_at = c->now };
    trace(c, CLUSTER_TRACE_NOTICE, "Received replication offset for paused master manual failover: %lld",
          (long long)offset);
}

/* A master that has restarted forgets its pause, and accepts writes once we have answered it. The votes must no longer
 * count then. A frame on a link from before the pause proves nothing, because it may have been delayed. */
void manual_master_unpaused(struct cluster *c, const struct cluster_link *l)
{
    struct manual_replica *r = &c->manual.as_replica;
    if (!manual_relies_on_pause(c) || l->created <= r->goal.set_at)
        return;
    trace(c, CLUSTER_TRACE_WARNING, "The master is no longer paused; starting the manual failover again.");
    r->state = MANUAL_ASKING;
    r->ask_at = c->now + ASK_AGAIN_MS;
    election_stop(c);
}

/* ---- steps ---- */

/* A larger offset of a history that has ended does not mean that we have the master's writes. */
static bool has_reached(const struct cluster *c, const struct manual_goal *goal)
{
    bool same_history = c->repl.link_up && (!goal->lineage || goal->lineage == c->repl.id);
    return c->me->master && same_history && c->repl.offset >= goal->offset;
}

static void while_nominated(struct cluster *c)
{
    struct manual_replica *r = &c->manual.as_replica;
    if (c->now >= r->deadline || c->repl.leaving || node_is(c->me, CLUSTER_NODE_NOFAILOVER)) {
        r->state = MANUAL_IDLE;
    } else if (has_reached(c, &r->goal)) {
        trace(c, CLUSTER_TRACE_NOTICE, "The master is shutting down and has asked this replica to take over.");
        cluster_note(c, CLUSTER_ABOUT_FAILOVER, "requested by the master, which is shutting down");
        manual_begin(c, MANUAL_ASKING);
    }
}

static void while_catching_up(struct cluster *c)
{
    struct manual_replica *r = &c->manual.as_replica;
    if (!has_reached(c, &r->goal))
        return;
    r->state = MANUAL_CAUGHT_UP;
    trace(c, CLUSTER_TRACE_NOTICE, "All master replication stream processed, manual failover can start.");
}

void manual_replica_step(struct cluster *c)
{
    const struct manual_replica *r = &c->manual.as_replica;
    if (r->state == MANUAL_IDLE)
        return;
    ASSERT(!cluster_hands_over(c));
    if (r->state == MANUAL_NOMINATED)
        while_nominated(c);
    else if (c->now >= r->deadline + manual_extension_ms(c))
        manual_time_out(c);
    else if (r->state == MANUAL_CATCHING_UP)
        while_catching_up(c);
    else if (r->state == MANUAL_ASKING && c->now >= r->ask_at)
        send_request(c);
}

msec_t manual_replica_deadline(const struct cluster *c)
{
    const struct manual_replica *r = &c->manual.as_replica;
    if (r->state == MANUAL_IDLE || r->state == MANUAL_NOMINATED) /* A nomination lapses without any action. */
        return INT64_MAX;
    msec_t deadline = r->deadline + manual_extension_ms(c);
    return r->state == MANUAL_ASKING ? min_ms(r->ask_at, deadline) : deadline;
}

/* ---- queries ---- */

bool manual_wants_election(const struct cluster *c)
{
    return c->manual.as_replica.state == MANUAL_CAUGHT_UP || c->manual.as_replica.state == MANUAL_FORCED;
}

/* A plain CLUSTER FAILOVER gives up no data, even if another election promotes this replica while it is waiting. */
bool manual_is_forced(const struct cluster *c)
{
    return c->manual.as_replica.state == MANUAL_FORCED || c->manual.as_replica.state == MANUAL_TAKEOVER;
}

bool manual_relies_on_pause(const struct cluster *c)
{
    return c->manual.as_replica.state == MANUAL_CATCHING_UP || c->manual.as_replica.state == MANUAL_CAUGHT_UP;
}

bool cluster_watches_offset(const struct cluster *c)
{
    return c->me->master && c->manual.as_replica.state != MANUAL_IDLE && !manual_wants_election(c);
}
