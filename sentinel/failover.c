/* Replacing a master, by the Sentinel that the others voted for:
 *
 *   wait_start -> select_slave -> send_slaveof_noone -> wait_promotion -> reconf_slaves -> update_config -> none
 *        |             |                 |                   |             (its INFO says role:master)
 *        '-------------+-----------------+-------------------'--- abort: not elected, no good replica, too slow
 *
 * A failover while the master serves, since a person asks for it or since the master is back, is a handover: the master
 * itself promotes the replica, once the replica has every write. If that fails, the handover is aborted and the choice
 * is made again; a replica that still answers is then promoted without the master.
 *
 * From reconf_slaves on there is no way back: the new address has a new config epoch and spreads by hellos. */
#include <inttypes.h>
#include <string.h>

#include "common/assert.h"
#include "sentinel/inner.h"

const char *failover_state_name(enum failover_state state)
{
    static const char *const names[] = { "none",           "wait_start",    "select_slave", "send_slaveof_noone",
                                         "wait_promotion", "reconf_slaves", "update_config" };
    return names[state];
}

static void go_to(struct sentinel *s, struct master *m, enum failover_state state)
{
    m->state = state;
    m->state_since = s->env.now;
}

/* ---- beginning and giving up ---- */

void failover_prepare(struct sentinel *s, struct master *m, enum cause cause)
{
    go_to(s, m, FAILOVER_WAIT_START);
    m->cause = cause;
    m->failover_at = s->env.now;
    m->handover = is_forced(m) ? HANDOVER_WANTED : HANDOVER_NONE;
    m->handovers = 0;
    tell(s, SENTINEL_WARNING, "+try-failover", &m->i, NULL);
}

static bool needs_handover(const struct master *m)
{
    return m->cause == CAUSE_COORDINATED || m->cause == CAUSE_SHUTDOWN;
}

void failover_for_shutdown(struct sentinel *s, struct master *m)
{
    m->says_leaving = false;
    if (m->state != FAILOVER_NONE || m->i.role != MASTER || m->i.failing_over || !choice_exists(s, m))
        return;
    note(s, SENTINEL_WARNING, "Master '%s' is shutting down and has requested a failover", m->i.name);
    election_open(s, m, CAUSE_SHUTDOWN);
    s->next_tick = s->env.now;
}

bool failover_is_urgent(const struct sentinel *s, const struct master *m)
{
    enum { URGENT_MS = 1000 };
    return m->cause == CAUSE_SHUTDOWN && s->env.now - m->state_since < URGENT_MS;
}

void failover_abort(struct sentinel *s, struct master *m)
{
    if (m->cause == CAUSE_SHUTDOWN) /* The master is about to exit, and its replacement must not be delayed. */
        m->ballot.cast_at = 0;
    go_to(s, m, FAILOVER_NONE);
    m->cause = CAUSE_FAILURE;
    m->promoted = NULL;
    EACH_INSTANCE(&m->replicas, i)
        replica_of(i)->reconf = RECONF_NONE;
}

void failover_give_up(struct sentinel *s, struct master *m, const char *event)
{
    tell(s, SENTINEL_WARNING, event, &m->i, NULL);
    failover_abort(s, m);
}

static void simulate(struct sentinel *s, enum failure failure)
{
    if (!(s->failures & failure))
        return;
    note(s, SENTINEL_WARNING, "Exiting now, as requested by SENTINEL SIMULATE-FAILURE.");
    (void)add_action(s, SENTINEL_EXIT);
}

/* ---- states ---- */

/* The choice is made from new answers: a replica may have restarted or gone silent since its last INFO. */
static void begin_selection(struct sentinel *s, struct master *m)
{
    go_to(s, m, FAILOVER_SELECT);
    ask_info(s, &m->i);
    EACH_INSTANCE(&m->replicas, i)
        ask_info(s, i);
}

void failover_lead(struct sentinel *s, struct master *m)
{
    tell(s, SENTINEL_WARNING, "+elected-leader", &m->i, NULL);
    simulate(s, FAIL_AFTER_ELECTION);
    begin_selection(s, m);
    tell(s, SENTINEL_WARNING, "+failover-state-select-slave", &m->i, NULL);
}

/* A dead master that has just been replaced is listed as a new replica, which does not count as down yet. */
static bool may_answer(const struct instance *i)
{
    return !is_down(i) && link_ok(i->link) && (i->info_at || i->link->commands.up);
}

static bool awaits_answers(const struct sentinel *s, struct master *m)
{
    enum { ANSWER_MS = 1000 };
    EACH_INSTANCE(&m->replicas, i)
        if (may_answer(i) && i->info_at < m->state_since)
            return s->env.now - m->state_since < ANSWER_MS;
    return false;
}

/* The master handed over to a replica that died before any Sentinel saw it promoted, the two follow each other, or the
 * master has restarted as the replica of a server with unrelated data. No replica can take over, but the master still
 * has the data. Only the leader may do this: another Sentinel may have demoted it on purpose. */
static void reinstate(struct sentinel *s, struct master *m)
{
    struct instance *followed = followed_by_master(m);
    if (!followed || !(is_down(followed) || followed->role == REPLICA || replica_of(followed)->stranger) ||
        !send_replicaof(s, &m->i, NULL))
        return;
    note(s, SENTINEL_WARNING, "Master '%s' follows %s, which cannot serve. Making it a master again.", m->i.name,
         followed->name);
    ask_info(s, &m->i);
}

/* In strong mode, a master that has been made a replica may still be the only member that can be promoted. It takes
 * turns with the replicas. If it wins, it is no longer down, and the configuration need not change. */
static bool reinstate_member(struct sentinel *s, struct master *m, const struct replica *rival)
{
    if (m->i.strong != STRONG_ROLE_MEMBER || !is_down(&m->i) || (rival && rival->i.failed_at <= m->i.failed_at) ||
        !send_replicaof(s, &m->i, NULL))
        return false;
    note(s, SENTINEL_WARNING, "Master '%s' is a replica, and no other member has taken over. Promoting it again.",
         m->i.name);
    m->i.failed_at = s->env.now;
    return true;
}

static void select_replica(struct sentinel *s, struct master *m)
{
    enum { HANDOVERS_MAX = 2 };
    if (awaits_answers(s, m))
        return;
    struct replica *r = choice_best(s, m, m->state_since);
    if (reinstate_member(s, m, r)) {
        failover_give_up(s, m, "-failover-abort-no-good-slave");
        return;
    }
    if (!r) {
        if (choice_exists(s, m) && s->env.now - m->state_since <= m->failover_timeout)
            return;
        choice_explain(s, m);
        reinstate(s, m);
        failover_give_up(s, m, "-failover-abort-no-good-slave");
        return;
    }
    go_to(s, m, FAILOVER_SEND_NOONE);
    if (r == m->promoted)
        return;
    if (m->handover == HANDOVER_REFUSED && m->handovers < HANDOVERS_MAX)
        m->handover = HANDOVER_WANTED; /* the master may be able to hand over to this one */
    m->promoted = r;
    tell(s, SENTINEL_WARNING, "+selected-slave", &r->i, NULL);
    tell(s, SENTINEL_NOTICE, "+failover-state-send-slaveof-noone", &r->i, NULL);
}

static bool too_slow(struct sentinel *s, struct master *m)
{
    if (s->env.now - m->state_since <= m->failover_timeout)
        return false;
    failover_give_up(s, m, "-failover-abort-slave-timeout");
    return true;
}

/* Writes pause for at most this long while the replica catches up. */
static msec_t handover_max(const struct master *m)
{
    enum { PAUSE_MAX = 5000 };
    return m->failover_timeout / 2 < PAUSE_MAX ? m->failover_timeout / 2 : PAUSE_MAX;
}

static bool ask_to_hand_over(struct sentinel *s, struct master *m)
{
    const struct address *to = &m->promoted->i.at;
    char port[8], wait[24];
    if (is_down(&m->i) || !link_ok(m->i.link))
        return false;
    (void)snprintf(port, sizeof(port), "%d", to->port);
    (void)snprintf(wait, sizeof(wait), "%" PRId64, handover_max(m));
    return ask_instance(s, &m->i, REPLY_HANDOVER, "FAILOVER", "TO", to->host, port, "TIMEOUT", wait, NULL);
}

static void promote(struct sentinel *s, struct master *m)
{
    struct replica *r = m->promoted;
    bool told = m->handover == HANDOVER_REFUSED;
    if (m->handover == HANDOVER_NONE && !is_down(&m->i))
        m->handover = HANDOVER_WANTED; /* it is back, and takes writes */
    bool reconnecting = !is_down(&m->i) && !link_ok(m->i.link) && s->env.now - m->state_since < 2 * s->periods.ping;
    if (m->handover == HANDOVER_WANTED && reconnecting)
        return; /* it may have restarted a moment ago and be accepting writes */
    if (m->handover == HANDOVER_WANTED && ask_to_hand_over(s, m)) {
        m->handover = HANDOVER_ASKED;
        m->handovers++;
    } else if (needs_handover(m)) {
        failover_give_up(s, m, "-failover-abort-slave-timeout");
        return;
    } else if (!link_ok(r->i.link) || !send_replicaof(s, &r->i, NULL)) {
        (void)too_slow(s, m);
        return;
    }
    if (m->handover != HANDOVER_ASKED)
        ask_info(s, &r->i); /* answered behind the promotion */
    if (!told)
        tell(s, SENTINEL_NOTICE, "+failover-state-wait-promotion", &r->i, NULL);
    go_to(s, m, FAILOVER_WAIT_PROMOTION);
}

void handover_refused(struct sentinel *s, struct master *m, struct bytes why)
{
    if (m->handover != HANDOVER_ASKED || m->state != FAILOVER_WAIT_PROMOTION)
        return;
    note(s, SENTINEL_WARNING, "Master '%s' did not complete the coordinated failover: %.*s", m->i.name, (int)why.n,
         why.p);
    m->handover = HANDOVER_REFUSED;
    if (needs_handover(m))
        failover_give_up(s, m, "-failover-abort-slave-timeout");
    else
        begin_selection(s, m);
}

/* In strong mode, REPLICAOF NO ONE only makes the replica a candidate. If the witnesses do not confirm it, the choice
 * is made again at once. Two masters can never both serve, so the first candidate need not be stopped. */
static void wait_for_witnesses(struct sentinel *s, struct master *m)
{
    struct instance *i = &m->promoted->i;
    bool ended = i->info_at > m->state_since && i->strong != STRONG_ROLE_CANDIDATE;
    /* One that is still eligible will probably be chosen again, and each attempt closes its clients. */
    bool failed = ended && (m->promoted->priority == 0 || s->env.now - m->state_since >= s->periods.ping);
    bool late = s->env.now - m->failover_at > m->failover_timeout;
    if (late || failed)
        i->failed_at = s->env.now;
    if (late) {
        failover_give_up(s, m, "-failover-abort-slave-timeout");
    } else if (failed || is_down(i)) {
        note(s, SENTINEL_WARNING, "Replica %s was not promoted. Selecting a replica again.", i->name);
        begin_selection(s, m);
    } else if (i->link->waiting_n == 0) {
        ask_info(s, i);
    }
}

static void wait_promotion(struct sentinel *s, struct master *m)
{
    enum { SPARE_MS = 500 };
    if (m->handover != HANDOVER_ASKED && m->promoted->i.strong != STRONG_ROLE_OFF) {
        wait_for_witnesses(s, m);
    } else if (m->handover != HANDOVER_ASKED) {
        (void)too_slow(s, m);
    } else if (is_down(&m->i) || s->env.now - m->state_since > handover_max(m) + SPARE_MS) {
        /* Otherwise the master would stay the replica of a node that it cannot reach. */
        (void)ask_instance(s, &m->i, REPLY_IGNORED, "FAILOVER", "ABORT", NULL);
        handover_refused(s, m, BYTES("no answer in time"));
    } else if (s->env.now - m->promoted->i.info_asked_at >= SPARE_MS / 2) {
        ask_info(s, &m->promoted->i);
    }
}

/* The old master may be back, or was silent only: what clients go on to write there would be lost. */
static void demote(struct sentinel *s, struct master *m)
{
    if (!m->demoted && link_ok(m->i.link) && !m->i.loading)
        m->demoted = send_replicaof(s, &m->i, &m->promoted->i.at);
}

void failover_promoted(struct sentinel *s, struct replica *r)
{
    struct master *m = r->i.master;
    ASSERT(r == m->promoted);
    ASSERT(m->state < FAILOVER_RECONF);
    m->config_epoch = m->failover_epoch;
    go_to(s, m, FAILOVER_RECONF);
    save(s);
    tell(s, SENTINEL_WARNING, "+promoted-slave", &r->i, NULL);
    simulate(s, FAIL_AFTER_PROMOTION);
    tell(s, SENTINEL_WARNING, "+failover-state-reconf-slaves", &m->i, NULL);
    script_reconfig(s, m, "leader", &m->i.at, &r->i.at);
    m->demoted = m->handover == HANDOVER_ASKED;
    demote(s, m);
    if (m->handovers) /* also one that succeeded after we had stopped waiting */
        (void)ask_instance(s, &r->i, REPLY_IGNORED, "CONFIG", "REWRITE", NULL);
    if (m->handover == HANDOVER_ASKED)
        (void)send_new_role(s, &m->i);
}

static void tell_to_follow(struct sentinel *s, struct replica *r, const char *event)
{
    if (!send_replicaof(s, &r->i, &r->i.master->promoted->i.at))
        return;
    r->reconf = RECONF_SENT;
    r->reconf_at = s->env.now;
    tell(s, SENTINEL_NOTICE, event, &r->i, NULL);
}

/* Without an INFO from the current connection, the server at that address may be a stranger. */
static bool needs_reconf(const struct replica *r)
{
    const struct instance *i = &r->i;
    return r != i->master->promoted && r->reconf == RECONF_NONE && !r->stranger && has_current_info(i) && !i->loading;
}

/* At most parallel-syncs at a time: those that copy the new master's data do not serve. In strong mode, a replica
 * that waits serves nothing either, and it stalls the new master until it is removed from the shard. */
static void reconfigure_next(struct sentinel *s, struct master *m)
{
    int under_way = 0;
    EACH_INSTANCE(&m->replicas, i) {
        struct replica *r = replica_of(i);
        if (r->reconf == RECONF_SENT && s->env.now - r->reconf_at > s->periods.reconf_timeout) {
            tell(s, SENTINEL_NOTICE, "-slave-reconf-sent-timeout", i, NULL);
            r->reconf = RECONF_DONE; /* it is put right later, as others that follow a wrong master */
        }
        under_way += r->reconf == RECONF_SENT || r->reconf == RECONF_INPROG;
    }
    EACH_INSTANCE(&m->replicas, i) {
        struct replica *r = replica_of(i);
        if (!needs_reconf(r) || (under_way >= m->parallel_syncs && i->strong == STRONG_ROLE_OFF))
            continue;
        tell_to_follow(s, r, "+slave-reconf-sent");
        under_way++;
    }
}

static void reconfigure(struct sentinel *s, struct master *m)
{
    bool late = s->env.now - m->state_since > m->failover_timeout;
    if (is_down(&m->promoted->i) && !late) /* After that, this Sentinel is needed to replace it. */
        return;
    if (!is_down(&m->promoted->i))
        demote(s, m);
    int missing = 0;
    EACH_INSTANCE(&m->replicas, i)
        missing += i != &m->promoted->i && replica_of(i)->reconf != RECONF_DONE && !is_down(i) &&
                   !replica_of(i)->stranger && !i->loading;
    if (missing && !late) {
        reconfigure_next(s, m);
        return;
    }
    if (missing)
        tell(s, SENTINEL_WARNING, "+failover-end-for-timeout", &m->i, NULL);
    tell(s, SENTINEL_WARNING, "+failover-end", &m->i, NULL);
    EACH_INSTANCE(&m->replicas, i) {
        struct replica *r = replica_of(i);
        if (missing && needs_reconf(r))
            tell_to_follow(s, r, "+slave-reconf-sent-be");
    }
    go_to(s, m, FAILOVER_UPDATE);
}

void failover_go_on(struct sentinel *s, struct master *m)
{
    switch (m->state) {
    case FAILOVER_NONE:
    case FAILOVER_WAIT_START: /* election.c */
        break;
    case FAILOVER_SELECT:
        select_replica(s, m);
        break;
    case FAILOVER_SEND_NOONE:
        promote(s, m);
        break;
    case FAILOVER_WAIT_PROMOTION:
        wait_promotion(s, m);
        break;
    case FAILOVER_RECONF:
        reconfigure(s, m);
        break;
    case FAILOVER_UPDATE:
        topology_install(s, m, m->config_epoch, m->promoted->i.at, NULL);
        break;
    }
}
