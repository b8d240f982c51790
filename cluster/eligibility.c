/* Decides whether a replica's data may replace its master's (docs/protocols/ownership.md, "Outdated replicas").
 *
 * A replica that is known to lack at most two node timeouts of writes may take over, whether or not it is connected
 * (missed_writes.c). The rules about old data decide only for the others, from what evidence there is. The clock of a
 * restarted replica is no evidence, because it counts from the host's boot. */
#include "cluster/machine.h"

/* ---- the evidence ---- */

static bool is_reported(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->calls_us_outdated)
            return true;
    return outdated_is_recorded(c, c->me);
}

/* Redis and Valkey keep no record. */
static bool voters_keep_records(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n != c->me && node_votes(n) && n->proved_at && !n->ownership.keeps_records)
            return false;
    }
    return true;
}

/* An operator, the replication guard and strong mode have their own reasons to trust the data. A replica that resumes a
 * strong shard is judged like any other, unless its master is alive and has not served either. */
static bool is_trusted(const struct cluster *c)
{
    if (manual_wants_election(c))
        return true;
    if (resumption_is_due(c) && (!resumption_replaces_live_master(c) || fitness_master_is_cut_off(c)))
        return false;
    return c->repl.master_lost || c->repl.strong.on;
}

static bool age_matters(const struct cluster *c)
{
    return c->config.replica_validity_factor && !is_trusted(c);
}

static bool has_only_its_files(const struct cluster *c)
{
    return age_matters(c) && !c->repl.heard && !c->synced_at;
}

/* An operator accepts the files by raising cluster-replica-validity-factor. */
static bool files_are_in_doubt(const struct cluster *c)
{
    return has_only_its_files(c) && !c->validity_was_raised;
}

static bool has_only_a_snapshot(const struct cluster *c)
{
    return files_are_in_doubt(c) && c->config.persistence < CLUSTER_PERSISTENCE_AOF;
}

/* The flag FAIL outlasts a master's return, especially if that master cannot reach this node on the bus. */
static msec_t served_until(const struct cluster *c, const struct cluster_node *m)
{
    return node_is(m, CLUSTER_NODE_FAIL) ? max_ms(m->fail_at, max_ms(m->proved_at, m->vouched_at)) : c->now;
}

/* ---- the rules ---- */

static bool has_foreign_data(const struct cluster *c)
{
    return c->foreign_data && !manual_wants_election(c);
}

static bool is_loading(const struct cluster *c)
{
    return has_only_its_files(c) && !c->loaded;
}

/* Connecting does not make a replica less eligible, so the limits are those that applied while it was disconnected.
 * One that had caught up on this connection merely lags, and has no limit. */
static bool is_far_from_caught_up(const struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    if (!age_matters(c) || !c->repl.is_catching_up || c->validity_was_raised)
        return false;
    msec_t limit = c->has_caught_up ? outdated_max_age(c) : outdated_limit(c), until = served_until(c, m);
    if (c->repl.lag_ms >= 0) /* Its data was complete at `heard`. A slow link can deliver after the master's end. */
        return missed_writes_ms(c, m, c->repl.heard, min_ms(until, c->repl.heard + c->repl.lag_ms)) > limit;
    if (limit == missed_writes_limit(c) && missed_writes_verdict(c) == WRITE_GAP_LARGE)
        return true;
    return is_reported(c) || missed_writes_ms(c, m, c->lag_unknown_since, until) > limit;
}

static bool has_no_data(const struct cluster *c)
{
    return has_only_its_files(c) && !c->repl.lineage;
}

static bool was_absent_too_long(const struct cluster *c)
{
    return files_are_in_doubt(c) && is_reported(c);
}

static bool has_weaker_persistence(const struct cluster *c)
{
    return has_only_a_snapshot(c) && c->config.persistence < c->master_persistence;
}

static bool has_snapshot_of_one_shard_among_several(const struct cluster *c)
{
    return has_only_a_snapshot(c) && c->size > 1;
}

static bool lacks_a_record(const struct cluster *c)
{
    return files_are_in_doubt(c) && !voters_keep_records(c);
}

static bool was_disconnected_too_long(const struct cluster *c)
{
    enum { COMMITS = 4 }; /* With slow disks, the election and the commits before it must not age the data. */
    if (!age_matters(c) || has_only_its_files(c))
        return false;
    msec_t excused = (COMMITS * save_times_commit_ms(c)) + c->ownership.strong.resumption.waited_ms;
    if (c->now - max_ms(c->repl.heard, c->synced_at) - excused <= outdated_max_age(c))
        return false;
    /* A replica that was frozen notices the end of its link late, so it cannot tell when its master stopped. */
    bool has_just_noticed = c->unlinked_at && c->now - c->unlinked_at <= outdated_max_age(c);
    bool record_decides = outdated_has_seats(c) || (has_just_noticed && voters_keep_records(c));
    return !record_decides || is_reported(c); /* Without a record, the master has not served without it. */
}

/* A master that is cut off cannot send anything more, so a failover discards what this replica lacks. That master is
 * alive and keeps those writes safe, so the limits are lower than for one that has failed. */
static bool lacks_writes_of_live_master(const struct cluster *c)
{
    enum { NOTICE_MS = 3000 }; /* that a master needs to find out that its port is closed */
    const struct cluster_node *m = c->me->master;
    if (is_trusted(c) || node_is(m, CLUSTER_NODE_FAIL) || !fitness_master_is_cut_off(c))
        return false;
    if (c->repl.offset >= m->offset - m->quiet)
        return false;
    if (c->repl.is_behind)
        return c->repl.lag_ms >= 0 || missed_writes_verdict(c) == WRITE_GAP_LARGE;
    if (!m->synced)
        return false; /* It has never had a link to this master, so the rules about its files decide. */
    /* It may have lost its link long before the port has closed for the others. */
    msec_t missed_since = max_ms(c->repl.heard, c->me->progress.since);
    return missed_writes_ms(c, m, missed_since, c->fitness.master_fit_at) > NOTICE_MS + missed_writes_limit(c);
}

#define REMEDY " Restart the master, or run CLUSTER FAILOVER FORCE to accept this data."

enum scope { ALWAYS, UNLESS_IT_LACKS_LITTLE };

static const struct rule {
    bool (*applies)(const struct cluster *);
    enum scope scope;
    const char *reason;
} rules[] = {
    { has_foreign_data, ALWAYS, "This replica has not received the data of its master yet." },
    { ownership_bars_election, ALWAYS,
      "This replica lacks the keys of slots that its master has imported. Restart the master, or run CLUSTER FAILOVER "
      "FORCE to give up those keys." },
    { is_loading, ALWAYS, "This replica is loading its files." },
    { is_far_from_caught_up, UNLESS_IT_LACKS_LITTLE,
      "This replica was still catching up when it last heard from its master." REMEDY },
    { has_no_data, UNLESS_IT_LACKS_LITTLE,
      "This replica has not synced since it started, and has no usable data." REMEDY },
    { was_absent_too_long, UNLESS_IT_LACKS_LITTLE,
      "This replica missed its master's writes for longer than allowed." REMEDY },
    { has_weaker_persistence, UNLESS_IT_LACKS_LITTLE,
      "This replica has not synced since it started, and its persistence is weaker than its master's." REMEDY },
    { has_snapshot_of_one_shard_among_several, UNLESS_IT_LACKS_LITTLE,
      "This replica has not synced since it started, and has no append-only file." REMEDY },
    { lacks_a_record, UNLESS_IT_LACKS_LITTLE,
      "This replica has not synced since it started, and a voter cannot tell what it has missed." REMEDY },
    { was_disconnected_too_long, UNLESS_IT_LACKS_LITTLE,
      "Disconnected from master for longer than allowed. Run CLUSTER FAILOVER FORCE to accept the old data, or raise "
      "cluster-replica-validity-factor with CONFIG SET." },
    { lacks_writes_of_live_master, UNLESS_IT_LACKS_LITTLE,
      "This replica had fallen behind and does not take over from a live master. Repair the master's network, or run "
      "CLUSTER FAILOVER FORCE to give up the missing writes." },
};

/* The rules that always apply come first, so no other rule hides them. */
static const struct rule *first_rule(const struct cluster *c)
{
    for (size_t i = 0; i < sizeof(rules) / sizeof(*rules); i++)
        if (rules[i].applies(c))
            return &rules[i];
    return NULL;
}

const char *eligibility_refusal(const struct cluster *c)
{
    const struct rule *rule = first_rule(c);
    if (!rule)
        return NULL;
    if (rule->scope == UNLESS_IT_LACKS_LITTLE && missed_writes_verdict(c) == WRITE_GAP_SMALL)
        return NULL;
    return rule->reason;
}

bool eligibility_needs_verdict(const struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    if (!m || !m->n_slots || !c->loaded)
        return false;
    if (!node_is(m, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) && !fitness_master_is_cut_off(c))
        return false;
    const struct rule *rule = first_rule(c);
    return rule && rule->scope == UNLESS_IT_LACKS_LITTLE;
}

bool eligibility_awaits_sibling(const struct cluster *c)
{
    if (!has_only_its_files(c))
        return false;
    LIST_EACH(&c->me->master->replicas, r) {
        const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        bool may_stand = !node_is(n, CLUSTER_NODE_NOFAILOVER | CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
        if (n != c->me && may_stand && data_is_loading(n))
            return true;
    }
    return false;
}
