/* CLUSTER FAILOVER: a replica and its living master change places, without losing a write.
 *
 *   replica                         master
 *     MFSTART --------------------->  writes are paused
 *     <------- PING, PAUSED, offset
 *     reaches the offset, in the master's history
 *     election (FORCEACK) --------->  voters
 *     PONG to all: the slots are mine
 *
 * A master that is shutting down nominates a replica by sending MFSTART in the other direction, which Redis ignores.
 * The replica starts the exchange above only if it is responsive and nearly up to date, so the pause stays short. */
#include "cluster/machine.h"

#define NOMINATION_MS 250

void manual_reset(struct cluster *c)
{
    bool was = c->manual.end != 0;
    c->manual = (struct manual){ .master_offset = -1, .ask_at = INT64_MAX };
    if (was && c->election.state != ELECTION_IDLE)
        election_stop(c);
}

/* FORCE does not ask the master. */
void manual_begin_replica(struct cluster *c)
{
    struct manual *m = &c->manual;
    manual_reset(c);
    election_stop(c);
    m->end = c->now + MANUAL_FAILOVER_MS;
}

void manual_ask(struct cluster *c)
{
    c->manual.ask_at = c->now + MANUAL_ASK_MS;
    if (!c->repl.link_up)
        return; /* we could not catch up, so the master would pause writes for nothing */
    struct frame f = frame_begin(c, WIRE_MFSTART);
    node_send(c, c->me->master, frame_end(c, &f), WIRE_MFSTART);
}

/* The replica on `l` wants our place, or asks again. */
void manual_asked(struct cluster *c, struct cluster_link *l, struct cluster_node *replica)
{
    struct manual *m = &c->manual;
    if (!m->end || m->replica != replica) {
        manual_reset(c);
        m->end = c->now + MANUAL_FAILOVER_MS;
        m->paused_until = c->now + 2 * MANUAL_FAILOVER_MS;
        m->replica = replica;
        trace(c, CLUSTER_TRACE_WARNING, "Manual failover requested by replica %.40s.", replica->name);
    }
    struct frame f = frame_begin(c, WIRE_PING);
    if (c->ownership.live) {
        add_extensions(c, &f, NULL, NULL);
        ownership_extend(c, &f, replica);
    }
    link_send(c, l, frame_end(c, &f), WIRE_PING);
}

void manual_nominate(struct cluster *c, const struct cluster_node *replica)
{
    struct frame f = frame_begin(c, WIRE_MFSTART);
    node_send(c, c->nodes[replica->index], frame_end(c, &f), WIRE_MFSTART);
}

/* A nomination that is read after a stall may be old: the master has asked another replica or aborted its shutdown. */
void manual_nominated(struct cluster *c, int64_t offset)
{
    if (c->manual.end || (c->awake_since && c->now - c->awake_since < NOMINATION_MS))
        return;
    c->manual.nominated_until = c->now + NOMINATION_MS;
    c->manual.nominated_offset = offset;
}

static void accept_nomination(struct cluster *c)
{
    struct manual *m = &c->manual;
    if (c->now >= m->nominated_until || c->repl.leaving || node_is(c->me, CLUSTER_NODE_NOFAILOVER)) {
        m->nominated_until = 0;
    } else if (c->repl.link_up && c->repl.offset >= m->nominated_offset) {
        trace(c, CLUSTER_TRACE_NOTICE, "The master is shutting down and has asked this replica to take over.");
        cluster_note(c, CLUSTER_ABOUT_FAILOVER, "requested by the master, which is shutting down");
        manual_begin_replica(c);
        manual_ask(c);
    }
}

void manual_told_offset(struct cluster *c, int64_t offset, uint64_t lineage)
{
    struct manual *m = &c->manual;
    if (!m->end || !c->me->master || m->master_offset >= 0 || m->can_start)
        return; /* The pause for an earlier command must not turn FORCE into a planned failover. */
    m->master_offset = offset;
    m->master_lineage = lineage;
    m->told_at = c->now;
    m->ask_at = INT64_MAX;
    trace(c, CLUSTER_TRACE_NOTICE,
          "Received replication offset for paused master manual failover: %lld", (long long)offset);
}

/* A master that has restarted forgets its pause, and accepts writes once we have answered it. The votes must no longer
 * count then. A frame on a link from before the pause proves nothing, because it may have been delayed. */
void manual_told_unpaused(struct cluster *c, const struct cluster_link *l)
{
    struct manual *m = &c->manual;
    if (!m->end || m->master_offset < 0 || l->created <= m->told_at)
        return;
    trace(c, CLUSTER_TRACE_WARNING, "The master is no longer paused; starting the manual failover again.");
    *m = (struct manual){ .end = m->end, .master_offset = -1, .ask_at = c->now + MANUAL_ASK_MS };
    election_stop(c);
}

/* A larger offset of a history that has ended does not mean that we have the master's writes. */
static bool has_caught_up(const struct cluster *c)
{
    const struct manual *m = &c->manual;
    bool same_history = c->repl.link_up && (!m->master_lineage || m->master_lineage == c->repl.id);
    return m->master_offset >= 0 && same_history && c->repl.offset >= m->master_offset;
}

void manual_step(struct cluster *c)
{
    struct manual *m = &c->manual;
    if (m->nominated_until)
        accept_nomination(c);
    if (!m->end)
        return;
    if (c->now >= m->end) {
        trace(c, CLUSTER_TRACE_WARNING, "Manual failover timed out.");
        cluster_note(c, CLUSTER_ABOUT_FAILOVER, "manual failover timed out");
        manual_reset(c);
    } else if (c->me->master && !m->can_start && has_caught_up(c)) {
        m->can_start = true;
        trace(c, CLUSTER_TRACE_NOTICE,
              "All master replication stream processed, manual failover can start.");
    } else if (c->me->master && c->now >= m->ask_at) {
        manual_ask(c);
    }
}

msec_t manual_deadline(const struct cluster *c)
{
    const struct manual *m = &c->manual;
    return !m->end ? INT64_MAX : m->ask_at < m->end ? m->ask_at : m->end;
}

bool cluster_watches_offset(const struct cluster *c)
{
    return (c->manual.end || c->manual.nominated_until) && c->me->master && !c->manual.can_start;
}

bool cluster_hands_over(const struct cluster *c)
{
    return c->manual.end && c->manual.replica;
}

static bool is_reachable(const struct cluster_node *n)
{
    return n->to && n->to->up && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
}

const struct cluster_node *cluster_successor(const struct cluster *c, size_t i, bool *ret_is_ouro)
{
    for (int ouro = 1; ouro >= 0; ouro--)
        LIST_EACH(&c->me->replicas, r) {
            const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
            if (!is_reachable(n) || node_is(n, CLUSTER_NODE_NOFAILOVER) || (n->echo != 0) != ouro || i-- > 0)
                continue;
            *ret_is_ouro = ouro;
            return n;
        }
    return NULL;
}

const char *cluster_handover_obstacle(const struct cluster *c)
{
    unsigned voters = 0;
    for (size_t i = 0; i < c->n_nodes; i++)
        voters += c->nodes[i]->n_slots && (c->nodes[i] == c->me || is_reachable(c->nodes[i]));
    if (voters < quorum(c) || c->lease.minority)
        return "a majority of masters is unreachable";
    if (cluster_hands_over(c))
        return is_reachable(c->manual.replica) ? NULL : "the replica that was taking over is unreachable";
    bool is_ouro;
    return cluster_successor(c, 0, &is_ouro) ? NULL : "no replica is reachable and allowed to fail over";
}
