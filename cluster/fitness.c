/* Replaces a master that answers on the bus but cannot serve.
 *
 * Only the master decides that it is unfit, so a replica's own problem never deposes it. Only a replica decides that it
 * would do better, so roles stay as they are if all nodes have the same problem.
 *
 *     master                     replica                                 voters
 *     "I cannot serve" --------> "check my client port" ---------------> connect to it (port_checks.c)
 *                                is ready while a majority can <-------- "it is open"
 *                                takes over after a node timeout
 *
 * The takeover is a CLUSTER FAILOVER, which loses no write. If the master cannot take part in that, the replica stands
 * for an ordinary election instead, with all of its rules about old data. */
#include "cluster/machine.h"

#include "cluster/health.h"

enum {
    POLL_MS = 250,   /* between two PINGs while a master is unfit or a port is being checked */
    VALID_MS = 2000, /* for the flags in a frame */
};

/* ---- frames ---- */

uint8_t fitness_flags_for(const struct cluster *c, const struct cluster_node *to)
{
    return node_is_ouro(to) ? FITNESS_PRESENT | c->fitness.says | to->fitness.port.result : 0;
}

void fitness_take(struct cluster *c, struct cluster_node *sender, const struct frame *f)
{
    if (!node_is_ouro(sender)) /* Another server may have taken the place of an Ouro node. */
        sender->fitness.said = 0;
    if (!node_is_ouro(sender) || !(f->mflags[2] & FITNESS_PRESENT))
        return;
    sender->fitness.said = f->mflags[2];
    sender->fitness.said_at = c->now;
    if (sender == c->me->master && !(f->mflags[2] & FITNESS_PROBLEM)) {
        c->fitness.ready_since = 0; /* Only an unbroken problem counts, and the next frame may report another. */
        c->fitness.master_fit_at = c->now;
    }
    if (f->mflags[2] & FITNESS_CHECK_PORT && node_votes(c->me))
        port_check_start(c, sender);
}

uint8_t fitness_said(const struct cluster *c, const struct cluster_node *n)
{
    return c->now - n->fitness.said_at <= VALID_MS + save_times_commit_ms(c) ? n->fitness.said : 0;
}

static void poll_peers(struct cluster *c)
{
    c->fitness.poll_at = c->now + POLL_MS;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        bool checks_port = c->fitness.says & FITNESS_CHECK_PORT && node_votes(n);
        if (n != c->me && !n->n_probes && (checks_port || same_shard(n, c->me)))
            send_report(c, n);
    }
}

/* ---- the master ---- */

static bool has_disk_error(const struct cluster *c)
{
    return c->me->figures.symptoms & SYMPTOM_DISK;
}

/* Other reasons to wait for a lease, such as a replica with more data, are not faults of this node. */
static bool lacks_majority(const struct cluster *c)
{
    const struct lease *l = &c->lease;
    return lease_applies(c) && (l->earning ? l->majority_at < l->since : l->suspect || l->minority);
}

/* A master earns its lease again after every slow command, and sends most of its frames in those moments. They are no
 * evidence, because the voters have had no time to answer. */
static bool has_lost_majority(const struct cluster *c)
{
    return lacks_majority(c) && c->now - max_ms(c->fitness.majority_at, c->awake_since) >= POLL_MS;
}

void fitness_step(struct cluster *c)
{
    if (!lacks_majority(c))
        c->fitness.majority_at = c->now;
}

static bool is_unreachable(const struct cluster *c)
{
    return c->fitness.says & FITNESS_CHECK_PORT && port_check_reports(c, FITNESS_PORT_CLOSED) >= quorum(c);
}

static bool has_candidate(const struct cluster *c)
{
    LIST_EACH(&c->me->replicas, r)
        if (fitness_said(c, LIST_ITEM(r, struct cluster_node, in_master)) & FITNESS_CANDIDATE)
            return true;
    return false;
}

const char *cluster_handover_reason(const struct cluster *c)
{
    if (c->me->master || !(c->fitness.says & FITNESS_PROBLEM) || !has_candidate(c))
        return NULL;
    if (c->repl.script_is_overdue)
        return "busy";
    return is_unreachable(c) ? "unreachable" : has_disk_error(c) ? "disk-error" : NULL;
}

static uint8_t find_problem(const struct cluster *c, const char **ret_text)
{
    *ret_text = NULL;
    if (c->repl.script_is_overdue) {
        *ret_text = "a script that has written data has exceeded cluster-busy-timeout";
        return FITNESS_STUCK;
    }
    if (c->config.voter == CLUSTER_VOTER_NO)
        return 0;
    if (is_unreachable(c)) {
        *ret_text = "most voters cannot connect to its client port";
        return FITNESS_CUT_OFF;
    }
    if (has_lost_majority(c)) /* state.c logs this. */
        return cluster_holds_back(c) ? FITNESS_CUT_OFF : FITNESS_REJECTS_WRITES;
    if (!has_disk_error(c))
        return 0;
    *ret_text = "it cannot write to its disk";
    return FITNESS_REJECTS_WRITES;
}

/* Writes that no replica receives would be lost in the failover. The pause is limited, because the election may not
 * succeed, and some clients may still reach this node. */
static void pause_for_candidate(struct cluster *c, uint8_t problem)
{
    struct fitness *f = &c->fitness;
    if ((problem != FITNESS_CUT_OFF && problem != FITNESS_STUCK) || !has_candidate(c)) {
        f->ready_since = 0;
        return;
    }
    f->ready_since = f->ready_since ? f->ready_since : c->now;
    if (problem == FITNESS_CUT_OFF && c->now - f->ready_since < c->config.node_timeout_ms + VALID_MS)
        c->manual.paused_until = max_ms(c->manual.paused_until, c->now + (3 * (msec_t)CRON_MS));
}

/* A script that finished during the election would report writes that the successor lacks. If the election takes too
 * long, the script gets the chance to finish after all. */
bool cluster_suspends_script(const struct cluster *c)
{
    const struct fitness *f = &c->fitness;
    return !c->me->master && (f->says & FITNESS_PROBLEM) == FITNESS_STUCK && f->ready_since &&
           c->now - f->ready_since < c->config.node_timeout_ms + VALID_MS + save_times_commit_ms(c);
}

/* In strong mode, a replica that is not a member cannot stand, but may resume the shard later. */
static bool may_be_replaced(const struct cluster *c)
{
    LIST_EACH(&c->me->replicas, r) {
        const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        if (c->repl.strong.on && n->is_strong && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL))
            return true;
    }
    return failure_has_successor(c->me);
}

static uint8_t examine_master(struct cluster *c)
{
    const char *text;
    uint8_t problem = find_problem(c, &text);
    if (text && text != c->fitness.problem) {
        trace(c, CLUSTER_TRACE_WARNING, "This master cannot serve, because %s. Asking a replica to take over.", text);
        cluster_note(c, CLUSTER_ABOUT_FAILOVER, "needs a successor: %s", text);
    }
    c->fitness.problem = text;
    pause_for_candidate(c, problem);
    bool doubts_port = c->config.voter != CLUSTER_VOTER_NO && c->repl.replicas_are_silent && may_be_replaced(c);
    return problem | (doubts_port ? FITNESS_CHECK_PORT : 0);
}

/* ---- the replica ---- */

bool fitness_has_bad_disk(const struct cluster *c, const struct cluster_node *n)
{
    if (n->figures_at && (n->figures.symptoms & SYMPTOM_DISK))
        return true;
    if (n == c->me)
        return n->figures.lacks_disk_space;
    return n->fitness.said & FITNESS_BAD_DISK; /* A stall does not repair a disk, so the flag does not expire. */
}

bool fitness_master_is_cut_off(const struct cluster *c)
{
    return (fitness_said(c, c->me->master) & FITNESS_PROBLEM) == FITNESS_CUT_OFF;
}

/* The master turns its clients away for a candidate, so only a replica that would be elected may call itself one. */
static bool can_take_over(struct cluster *c, uint8_t problem)
{
    if (!c->loaded || c->repl.loading || node_is(c->me, CLUSTER_NODE_NOFAILOVER) || election_bar(c))
        return false;
    if (fitness_has_bad_disk(c, c->me))
        return false; /* It would be unfit too. */
    if (problem == FITNESS_CUT_OFF)
        return true; /* It cannot catch up any more, so election_bar decides. */
    return c->repl.link_up && !c->repl.is_behind;
}

/* The offsets of replicas that follow their master differ only briefly, so the ID decides between them. */
static bool defers_to_sibling(const struct cluster *c, uint8_t problem)
{
    LIST_EACH(&c->me->master->replicas, r) {
        const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        if (n == c->me || !(fitness_said(c, n) & FITNESS_CANDIDATE))
            continue;
        if (problem == FITNESS_CUT_OFF ? data_order(c, n) > 0 : memcmp(n->name, c->me->name, CLUSTER_NAME) < 0)
            return true;
    }
    return false;
}

static void replace_master(struct cluster *c, uint8_t problem)
{
    struct fitness *f = &c->fitness;
    const struct cluster_node *m = c->me->master;
    if (problem == FITNESS_REJECTS_WRITES && !f->has_failed) {
        trace(c, CLUSTER_TRACE_WARNING, "The master cannot serve. Starting a planned failover.");
        cluster_note(c, CLUSTER_ABOUT_FAILOVER, "requested by the master, which cannot serve");
        manual_begin(c, MANUAL_ASKING);
        f->hands_over = true;
    } else if (problem == FITNESS_CUT_OFF || c->repl.offset >= m->offset - m->quiet) {
        trace(c, CLUSTER_TRACE_WARNING, "The master cannot serve or hand over. Starting an election.");
        cluster_note(c, CLUSTER_ABOUT_FAILOVER, "requested by the master, which cannot serve");
        f->stands = true;
        f->master_is_unreachable = problem == FITNESS_CUT_OFF && m->serves; /* Otherwise it lacks a majority. */
    }
}

/* Logs once, at the time at which this replica would otherwise have taken over. */
static void log_missing_writes(struct cluster *c, uint8_t problem)
{
    struct fitness *f = &c->fitness;
    const char *refusal = problem == FITNESS_CUT_OFF ? eligibility_refusal(c) : NULL;
    if (!refusal) {
        f->warn_at = 0;
    } else if (!f->warn_at) {
        f->warn_at = c->now + c->config.node_timeout_ms;
    } else if (c->now >= f->warn_at) {
        f->warn_at = INT64_MAX;
        trace(c, CLUSTER_TRACE_WARNING, "The master cannot serve, but keeps its role. %s", refusal);
    }
}

/* After a failed attempt, a replica stops calling itself a candidate, so that its siblings get their turn. */
static uint8_t examine_replica(struct cluster *c)
{
    struct fitness *f = &c->fitness;
    const struct cluster_node *m = c->me->master;
    uint8_t problem = m->n_slots ? fitness_said(c, m) & FITNESS_PROBLEM : 0;
    if (manual_is_running(c))
        return f->says;
    if (f->hands_over) {
        f->has_failed = true;
        f->hands_over = false;
        f->ready_since = 0;
    }
    f->has_failed &= problem != 0;
    f->master_is_unreachable &= problem || c->election.state != ELECTION_IDLE;
    log_missing_writes(c, problem);
    bool is_willing = problem && can_take_over(c, problem);
    if (!is_willing || port_check_reports(c, FITNESS_PORT_OPEN) + node_votes(c->me) < quorum(c)) {
        f->ready_since = 0;
        f->stands = false;
        return is_willing ? FITNESS_CHECK_PORT : 0;
    }
    f->ready_since = f->ready_since ? f->ready_since : c->now;
    msec_t wait_ms = problem == FITNESS_STUCK ? POLL_MS : failure_timeout_ms(c, m);
    if (!f->stands && c->now - f->ready_since >= wait_ms && !defers_to_sibling(c, problem))
        replace_master(c, problem);
    return FITNESS_CHECK_PORT | (f->has_failed ? 0 : FITNESS_CANDIDATE);
}

bool fitness_replaces_master(const struct cluster *c)
{
    return c->fitness.stands && c->fitness.master == c->me->master &&
           fitness_said(c, c->me->master) & FITNESS_PROBLEM;
}

bool fitness_replaces_unreachable_master(const struct cluster *c)
{
    return c->fitness.master_is_unreachable && c->fitness.master == c->me->master;
}

void fitness_cron(struct cluster *c)
{
    struct fitness *f = &c->fitness;
    const struct cluster_node *m = c->me->master;
    uint8_t before = f->says;
    bool takes_part = !c->repl.leaving && (m || (c->loaded && c->me->n_slots && c->me->n_replicas));
    if (f->master != m || !takes_part)
        *f = (struct fitness){ .master = m, .checks_ports = f->checks_ports, .majority_at = f->majority_at };
    if (takes_part)
        f->says = m ? examine_replica(c) : examine_master(c);
    if (takes_part && m && fitness_has_bad_disk(c, c->me))
        f->says |= FITNESS_BAD_DISK;
    /* A master without outbound links speaks only when it is asked, so its last word counts here at any age. */
    bool is_active = f->says || (m && m->fitness.said & FITNESS_PROBLEM);
    if (f->says != before || (is_active && c->now >= f->poll_at))
        poll_peers(c);
    port_checks_cron(c);
}
