/* After REPLICATION FORCE, a master asks the other nodes which of its slots have moved away.
 *
 * Its slot table may come from an outdated record, and a promotion may have given it the highest epoch. Until the
 * survey ends, it serves no keys and publishes no record. It is therefore unsettled, and a restart or a successor
 * begins the survey again. */
#include "cluster/machine.h"

enum {
    PAUSE_MS = 1000,    /* Commands wait this long before they are rejected, which is usually enough. */
    ELECTION_MS = 2000, /* for another shard to replace its master, in addition to the node timeout */
};

void survey_begin(struct cluster *c)
{
    c->record.survey = (struct slot_survey){ .since = c->now, .paused_until = c->now + PAUSE_MS };
    c->slots_version++; /* All claims are examined again. */
    c->todo_state = true;
}

bool survey_is_running(const struct cluster *c)
{
    return c->record.survey.since != 0;
}

/* Any replica may have become a master. A dispute ends when the other master settles or withdraws its claim. */
static bool is_awaited(const struct cluster *c, const struct cluster_node *n)
{
    if (n == c->me || node_is(n, CLUSTER_NODE_HANDSHAKE))
        return false;
    if (!n->n_slots && node_is(n, same_shard(n, c->me) ? CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL : CLUSTER_NODE_FAIL))
        return false;
    return n->proved_at < c->record.survey.since || (n->disputes && !same_shard(n, c->me));
}

/* Returns whether any answer is missing. */
static bool ask_awaited(struct cluster *c)
{
    struct slot_survey *s = &c->record.survey;
    bool due = c->now >= s->ask_at, missing = false;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (!is_awaited(c, n))
            continue;
        missing = true;
        if (due && n->to && n->to->up)
            probe(c, n);
    }
    if (due)
        s->ask_at = c->now + CRON_MS;
    return missing;
}

/* The wait is limited because the other shard may have stopped too. Time in a minority does not count. */
void survey_step(struct cluster *c)
{
    struct slot_survey *s = &c->record.survey;
    if (!survey_is_running(c))
        return;
    unsigned reachable = state_count(c);
    s->since = reachable < quorum(c) ? c->now : max_ms(s->since, c->awake_since);
    bool needed = record_is_adopted(c) && c->me->n_slots;
    if (needed && c->now - s->since < c->config.node_timeout_ms + ELECTION_MS && ask_awaited(c))
        return;
    *s = (struct slot_survey){ 0 };
    c->todo_state = true;
}
