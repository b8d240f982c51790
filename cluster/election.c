/* A replica takes the place of its dead master: elections, and our vote in those of others.
 *
 * The wire and the rules of voting are Redis'. The candidate is quicker: Redis waits 500 to 1000 ms for the news of the
 * failure to get round; we ask early and ask those again who have not answered. Replicas with less data wait, so that
 * the best one asks first.
 *
 * A vote may be lost on its way: Ouro voters send it again when they are asked again. Redis voters do not, and refuse
 * all replicas of this master for two node timeouts, whatever the epoch. So an election ends after that time: a new one
 * before would lose the votes that have come, and find no others.
 *
 * A vote is granted only after the candidate has answered a PING of ours with the epoch for which it asks: a request in
 * its name alone gets nothing. */
#include "cluster/machine.h"

#include "common/memory/alloc.h"
#include "common/assert.h"

#define DELAY_MS      50
#define RANK_MS       300
#define ASK_AGAIN_MS  150
#define OWN_VOTE_MS   500
#define STARTUP_MS    3000 /* a restarted master waits up to 2 s for an election before it serves */
#define PROMOTION_MS  2000 /* strong mode: for the witnesses to answer */
#define RECONNECT_MS  500  /* strong mode: before the second attempt, so that the old master can be heard again */

msec_t election_timeout(const struct cluster *c)
{
    return max_ms(2 * c->config.node_timeout_ms, 2000);
}

/* ---- the candidate ---- */

void election_stop(struct cluster *c)
{
    struct election *e = &c->election;
    e->state = ELECTION_IDLE;
    e->votes = 0;
    e->again_at = e->wanted_at = 0;
    e->why_not = NULL;
}

void election_masters_reset(struct cluster *c)
{
    c->election.votes = 0; /* pointers to voters may dangle; they are asked again */
    c->election.again_at = c->now;
}

/* A replica with a full disk would reject writes until a second failover. This replica goes by what it has announced,
 * so that both reach the same order. */
static bool wins_tie(const struct cluster *c, const struct cluster_node *sibling)
{
    bool has_bad_disk = c->fitness.says & FITNESS_BAD_DISK;
    if (has_bad_disk != (bool)(sibling->fitness.said & FITNESS_BAD_DISK))
        return has_bad_disk;
    return memcmp(sibling->name, c->me->name, CLUSTER_NAME) < 0;
}

/* Two replicas that ask at the same time can split the votes, so Ouro replicas with equal data break the tie. */
static bool goes_first(const struct cluster *c, const struct cluster_node *sibling, bool may_win_tie)
{
    int order = data_order(c, sibling);
    return order ? order > 0 : may_win_tie && sibling->offset == c->repl.offset && wins_tie(c, sibling);
}

/* How many replicas of our master should ask before this one. */
static unsigned my_rank(const struct cluster *c)
{
    unsigned rank = 0;
    LIST_EACH(&c->me->master->replicas, r) {
        const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        rank += n != c->me && goes_first(c, n, node_is_ouro(n) && n->to && n->to->up) &&
                !node_is(n, CLUSTER_NODE_NOFAILOVER | CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
    }
    return rank;
}

/* In strong mode, the only member that can continue may have the lowest offset, because it refuses to follow the
 * others. A deposed master therefore ranks behind its siblings. The order is random in case all were deposed. */
static unsigned initial_rank(struct cluster *c)
{
    unsigned replicas = c->me->master->n_replicas;
    if (!c->election.was_deposed || replicas < 2)
        return my_rank(c);
    return replicas + (unsigned)prng_below(&c->rng, replicas);
}

static void why_not(struct cluster *c, const char *text)
{
    if (c->election.why_not == text)
        return;
    c->election.why_not = text;
    trace(c, CLUSTER_TRACE_NOTICE, "Currently unable to failover: %s", text);
}

/* A crashed process is detected long before the node timeout. That shortcut is safe only for a replica that was in
 * sync. Any other one gives the master the whole timeout to restart with its files. */
static bool master_may_return(const struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    if (manual_wants_election(c) || c->repl.master_lost || c->election.state != ELECTION_IDLE || data_was_in_sync(c) ||
        data_replaces_loading_master(c))
        return false;
    if (c->repl.strong.on)
        return false; /* a full member has every acknowledged write */
    if (c->master_restart.loading_at && c->now - c->master_restart.loading_at < STARTUP_MS)
        return true;
    bool is_back = m->answered_at > m->fail_at && m->to && m->to->created > m->fail_at;
    if (is_back && c->now - m->to->created < STARTUP_MS)
        return true;
    return c->now - min_ms(max_ms(m->heard_at, m->dropped_at), m->fail_at) < c->config.node_timeout_ms;
}

/* The master is alive, but must be replaced. One that serves in strong mode has every acknowledged write. */
static bool master_is_unfit(const struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    return (c->repl.master_lost && !m->serves_strongly) || (c->repl.strong.on && m->needs_successor) ||
           data_replaces_loading_master(c) || fitness_replaces_master(c) || resumption_replaces_live_master(c);
}

static bool wanted(struct cluster *c)
{
    struct cluster_node *m = c->me->master;
    if (!m || c->repl.leaving)
        return false;
    if (manual_wants_election(c))
        return true;
    if (c->config.replica_no_failover)
        return false;
    return (node_is(m, CLUSTER_NODE_FAIL) && m->n_slots) || master_is_unfit(c);
}

/* Two candidates can split the votes again and again, because each voter releases its vote at another time. After two
 * full attempts, the worse one pauses until all votes have been released once. */
static bool yields_to_sibling(const struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    msec_t since = node_is(m, CLUSTER_NODE_FAIL) ? m->fail_at : c->election.wanted_at;
    msec_t late = c->now - since - 2 * election_timeout(c);
    if (c->repl.strong.on || late < 0 || late > election_timeout(c) * 3 / 2)
        return false;
    LIST_EACH(&m->replicas, r) {
        const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        if (n != c->me && n->stood_at && c->now - n->stood_at < election_timeout(c) / 2 && goes_first(c, n, true))
            return true;
    }
    return false;
}

/* A member that a sibling has dropped can win the votes again and again, but never serve. With slow disks, its rounds
 * would leave no time for the sibling's. */
static bool has_lost_to_sibling(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes && c->election.was_deposed && c->ownership.live; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n != c->me->master && n->serves_strongly && !n->master && same_shard(n, c->me) &&
            !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL))
            return true;
    }
    return false;
}

const char *cluster_failover_refusal(const struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    if (!m || !m->n_slots || !c->loaded)
        return NULL;
    bool is_silent = !m->to || !m->to->up || node_is(m, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
    bool can_still_sync = c->repl.link_up && !node_is(m, CLUSTER_NODE_FAIL); /* A dead host closes no link. */
    return is_silent && !can_still_sync ? eligibility_refusal(c) : NULL;
}

const char *election_bar(struct cluster *c)
{
    if (c->ownership.edited && c->ownership.live)
        return "The edit in this node's nodes.conf has not taken effect yet.";
    if (strong_bars_election(c))
        return "The shard is in strong mode, and this replica is not a full member.";
    if (!manual_wants_election(c) && !resumption_is_due(c) && witnesses_are_missing(c))
        return "Too few of the shard's witnesses are reachable. Restart them or the master.";
    return eligibility_refusal(c);
}

/* Why this replica must not stand for election now, or NULL. */
static const char *obstacle(struct cluster *c)
{
    const char *reason = election_bar(c);
    if (reason)
        return reason;
    if (eligibility_awaits_sibling(c))
        return "Another replica is loading its files, which may be newer. Waiting for it.";
    if (!manual_wants_election(c) && yields_to_sibling(c))
        return "The votes may be split. Letting another replica go first.";
    if (!manual_wants_election(c) && has_lost_to_sibling(c))
        return "Strong mode has promoted another replica. Waiting for the voters to confirm it.";
    if (master_may_return(c))
        return "This replica was not in sync when its master failed. Waiting for the node timeout.";
    return NULL;
}

static void ask_for_votes(struct cluster *c)
{
    struct election *e = &c->election;
    struct frame f = frame_begin(c, WIRE_AUTH_REQUEST);
    f.current_epoch = e->epoch; /* whatever has been heard of since: a vote is for this one */
    if (e->forced)
        f.mflags[0] |= WIRE_FORCEACK;
    struct bytes b = frame_end(c, &f);
    e->again_at = c->now + ASK_AGAIN_MS;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        bool voted = false;
        for (unsigned v = 0; v < e->votes && !voted; v++)
            voted = e->voters[v] == n;
        if (n != c->me && !voted && !node_is(n, CLUSTER_NODE_HANDSHAKE))
            node_send(c, n, b, WIRE_AUTH_REQUEST);
    }
}

static void start_waiting(struct cluster *c)
{
    struct election *e = &c->election;
    ASSERT(e->state == ELECTION_IDLE);
    ASSERT(c->me->master);
    e->state = ELECTION_WAITING;
    e->rank = initial_rank(c);
    e->rivals = 0;
    e->votes = 0;
    e->start_at = e->ready_at = c->now;
    if (!manual_wants_election(c)) {
        e->ready_at += DELAY_MS + (msec_t)prng_below(&c->rng, DELAY_MS);
        e->start_at = election_order_turn(c) + e->rank * RANK_MS;
    }
    broadcast_pong(c, c->me->master); /* so that our siblings know how much we have */
    trace(c, CLUSTER_TRACE_NOTICE, "Start of election delayed for %lld milliseconds (rank #%u, offset %lld).",
          (long long)(e->start_at - c->now), e->rank, (long long)c->repl.offset);
}

void election_log_start(struct cluster *c, uint64_t epoch)
{
    trace(c, CLUSTER_TRACE_NOTICE, "Starting a failover election for epoch %llu.", (unsigned long long)epoch);
    cluster_note(c, CLUSTER_ABOUT_FAILOVER, "election for epoch %llu started", (unsigned long long)epoch);
}

static void start_asking(struct cluster *c)
{
    struct election *e = &c->election;
    ASSERT(e->state == ELECTION_WAITING);
    e->state = ELECTION_ASKING;
    c->current_epoch += moves_master_may_have_new_epoch(c); /* skips the epoch that it took without being heard */
    e->epoch = ++c->current_epoch;
    election_order_note(c, c->me, e->epoch);
    e->deadline = c->now + election_timeout(c);
    e->needed = quorum(c);
    e->votes = 0;
    save_durable(c);
    election_log_start(c, e->epoch);
    ask_for_votes(c);
}

static void while_waiting(struct cluster *c)
{
    struct election *e = &c->election;
    unsigned rank = my_rank(c);
    e->rank = rank > e->rank ? rank : e->rank;
    e->start_at = manual_wants_election(c) ? c->now : election_order_turn(c) + e->rank * RANK_MS;
    if (c->now >= e->start_at && c->ownership.live)
        e->state = ELECTION_STANDING;
    else if (c->now >= e->start_at)
        start_asking(c);
}

static bool epoch_is_taken(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->n_slots && c->nodes[i]->config_epoch == c->election.epoch)
            return true;
    return false;
}

/* The missing votes will not come, because the voters know a newer epoch or have given this one to another shard.
 * Votes that are on their way get some time, except in a manual failover, during which the master pauses writes. */
static bool outdated(const struct cluster *c)
{
    const struct election *e = &c->election;
    if (manual_wants_election(c) && epoch_is_taken(c))
        return true;
    msec_t asked_for = election_timeout(c) - (e->deadline - c->now);
    bool has_rival = e->rival_epoch >= e->epoch;
    bool is_patient = e->votes || (has_rival && !manual_wants_election(c));
    return asked_for - (save_times_commit_ms(c) / 2) > (is_patient ? 4 : 1) * ASK_AGAIN_MS &&
           (c->current_epoch > e->epoch || e->rival_epoch == e->epoch || epoch_is_taken(c));
}

void election_won(struct cluster *c, uint64_t epoch)
{
    struct election *e = &c->election;
    if (c->repl.strong.on) {
        e->state = ELECTION_PROMOTING;
        e->epoch = epoch;
        e->step = c->steps;
        e->deadline = c->now + PROMOTION_MS + save_times_commit_ms(c);
        act(c, CLUSTER_PROMOTE)->promote.handover = c->manual.as_replica.state == MANUAL_CAUGHT_UP;
        return;
    }
    c->me->config_epoch = epoch; /* after a restart it was the master's, which epoch_bump could keep */
    if (!epoch)
        (void)epoch_bump(c);
    take_over(c);
}

/* strong_step handles success. */
static void while_promoting(struct cluster *c)
{
    struct election *e = &c->election;
    if (e->step == c->steps || (c->repl.strong.candidate && c->now < e->deadline))
        return;
    const char *why = c->repl.strong.candidate ? "a majority of the witnesses did not answer"
                                               : "the witnesses have not confirmed it";
    trace(c, CLUSTER_TRACE_WARNING, "Strong mode has not promoted this replica: %s.", why);
    cluster_note(c, CLUSTER_ABOUT_FAILOVER, "promotion failed: %s", why);
    manual_cancel(c);
    election_stop(c);
    e->again_at = c->now + ((msec_t)RECONNECT_MS << e->failed_promotions);
    e->failed_promotions += e->failed_promotions < 3;
}

static void while_asking(struct cluster *c)
{
    struct election *e = &c->election;
    ASSERT(e->epoch <= c->current_epoch);
    e->needed = quorum(c) > e->needed ? quorum(c) : e->needed;
    if (e->votes >= e->needed) {
        trace(c, CLUSTER_TRACE_NOTICE, "Failover election won: %s",
              c->repl.strong.on ? "starting the promotion." : "I'm the new master.");
        cluster_note(c, CLUSTER_ABOUT_FAILOVER, "election for epoch %llu won", (unsigned long long)e->epoch);
        election_won(c, e->epoch);
    } else if (c->now >= e->deadline || outdated(c)) {
        why_not(c, c->now >= e->deadline ? "Failover attempt expired."
                                         : "Another election has used this epoch or a newer one.");
        cluster_note(c, CLUSTER_ABOUT_FAILOVER, "election for epoch %llu lost", (unsigned long long)e->epoch);
        e->state = ELECTION_IDLE;
        msec_t spread = save_times_commit_ms(c) + ((msec_t)4 * DELAY_MS);
        e->again_at = c->now + DELAY_MS + (msec_t)prng_below(&c->rng, (uint64_t)spread);
    } else if (c->now >= e->again_at) {
        ask_for_votes(c);
    }
}

void election_step(struct cluster *c)
{
    struct election *e = &c->election;
    if (e->state == ELECTION_PROMOTING)
        while_promoting(c);
    if (e->state == ELECTION_PROMOTING)
        return;
    if (c->repl.strong.candidate && c->me->master) { /* the attempt has ended here, but not yet in replication */
        follow_master(c, false);
        return;
    }
    if (!wanted(c)) {
        if (e->state != ELECTION_IDLE || e->why_not)
            election_stop(c);
        e->failed_promotions = 0;
        e->wanted_at = 0;
        return;
    }
    e->wanted_at = e->wanted_at ? e->wanted_at : c->now;
    const char *reason = obstacle(c);
    if (reason) {
        why_not(c, reason);
        e->state = ELECTION_IDLE;
        return;
    }
    e->forced = manual_wants_election(c) || master_is_unfit(c);
    if (e->state == ELECTION_IDLE && (c->now >= e->again_at || manual_wants_election(c)))
        start_waiting(c);
    if (e->state == ELECTION_WAITING)
        while_waiting(c);
    if (e->state == ELECTION_ASKING)
        while_asking(c);
    ASSERT(election_deadline(c) > c->now); /* otherwise the event loop would spin */
}

msec_t election_deadline(const struct cluster *c)
{
    switch (c->election.state) {
    case ELECTION_WAITING:
        return c->election.start_at;
    case ELECTION_ASKING:
        return min_ms(c->election.again_at, c->election.deadline);
    case ELECTION_PROMOTING:
        return c->election.deadline;
    default:
        return INT64_MAX;
    }
}

/* A vote for us. */
void recv_vote(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    struct election *e = &c->election;
    if (e->state != ELECTION_ASKING || !node_is(n, CLUSTER_NODE_MASTER) || !n->n_slots || f->current_epoch < e->epoch)
        return;
    if (c->now >= e->deadline)
        return; /* This node has stalled, and the voter may have elected a sibling since. */
    for (unsigned v = 0; v < e->votes; v++)
        if (e->voters[v] == n)
            return;
    if (e->votes == e->cap_voters) {
        e->cap_voters = e->cap_voters ? e->cap_voters * 2 : 16;
        e->voters = mem_realloc(e->voters, e->cap_voters * sizeof *e->voters);
    }
    e->voters[e->votes++] = n;
}

/* ---- the voter ---- */

/* Cluster spec: only masters that serve slots vote. */
static bool may_vote(const struct cluster *c)
{
    return node_is(c->me, CLUSTER_NODE_MASTER) && c->me->n_slots;
}

static void send_vote(struct cluster *c, struct cluster_node *n)
{
    ASSERT(may_vote(c));
    struct frame ack = frame_begin(c, WIRE_AUTH_ACK);
    node_send(c, n, frame_end(c, &ack), WIRE_AUTH_ACK);
}

static bool omits_slots(const struct cluster *c, const struct cluster_node *master, const struct frame *f)
{
    for (unsigned w = 0; w < SLOT_WORDS; w++)
        if (slots_word(c, master, w) & ~bits_word(f->slots, w) & ~bits_word(c->unclaimed, w))
            return true;
    return false;
}

void recv_vote_request(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    n->stood_at = c->now;
    if (!may_vote(c) || f->current_epoch < c->current_epoch || f->current_epoch < c->last_vote_epoch)
        return;
    if (f->current_epoch == c->last_vote_epoch) {
        if (!n->to || !n->to->answered)
            return; /* another candidate may have taken its address */
        if (memcmp(c->last_vote_for, n->name, CLUSTER_NAME) == 0)
            send_vote(c, n); /* it has not got it: the same vote again */
        return;
    }
    n->vote_epoch = f->current_epoch;
    n->vote_asked_at = c->now;
    n->vote_forced = f->mflags[0] & WIRE_FORCEACK;
    probe(c, n);
}

void votes_retry(struct cluster *c, struct cluster_node *master)
{
    LIST_EACH(&master->replicas, r) {
        struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        if (n->vote_epoch)
            probe(c, n);
    }
}

/* A node that serves one of the slots that the candidate claims for its master under a newer epoch, or NULL. */
static struct cluster_node *newer_owner(const struct cluster *c, const struct frame *f)
{
    EACH_BIT(f->slots, s)
    {
        struct cluster_node *owner = slot_owner(c, s);
        if (owner && owner->config_epoch > f->config_epoch && !bit_get(c->unclaimed, s) &&
            !(owner == c->me && cluster_jobs_claim_follows_grant(c, s, f->config_epoch)))
            return owner;
    }
    return NULL;
}

static void refuse(struct cluster *c, struct cluster_node *n, const char *why)
{
    trace(c, CLUSTER_TRACE_WARNING, "Failover auth denied to %.40s: %s", n->name, why);
    n->vote_epoch = 0;
}

/* A candidate that has lost at the witnesses cannot use its votes, so its siblings need not wait for them to expire. */
static bool last_candidate_withdrew(const struct cluster_node *master)
{
    LIST_EACH(&master->replicas, r) {
        const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        if (memcmp(master->voted_for, n->name, sizeof master->voted_for) == 0)
            return node_is(n, CLUSTER_NODE_NOFAILOVER) && !master->voted_for_nofailover;
    }
    return false;
}

/* `n` has shown itself that it is in the epoch for which it asks. */
void vote_proved(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    struct cluster_node *m = n->master;
    uint64_t epoch = n->vote_epoch;
    if (c->now - n->vote_asked_at > election_timeout(c)) {
        n->vote_epoch = 0;
        return;
    }
    if (f->current_epoch < epoch)
        return; /* its answer is older than its request, or the request was not its own */
    if (!may_vote(c) || !node_is(n, CLUSTER_NODE_REPLICA) || !m)
        return refuse(c, n, "it is not a replica of a known master");
    if (epoch < c->current_epoch)
        return refuse(c, n, "its epoch is outdated");
    if (epoch <= c->last_vote_epoch)
        return refuse(c, n, "already voted in this epoch");
    if ((!node_is(m, CLUSTER_NODE_FAIL) || failure_over(c, m)) && !n->vote_forced)
        return; /* its master is up, as far as we know: if we hear of its end soon, the answer is yes */
    bool lately = m->voted_at && c->now - m->voted_at < 2 * c->config.node_timeout_ms && !last_candidate_withdrew(m);
    if (lately && memcmp(m->voted_for, n->name, sizeof m->voted_for) != 0)
        return refuse(c, n, "this node recently voted for another replica of the same master");
    /* The candidate may have missed the last change of its master, who cannot tell it any more. It asks again. */
    struct cluster_node *newer = newer_owner(c, f);
    if (newer == c->me)
        claims_correct_candidate(c, n, f);
    else if (newer || omits_slots(c, m, f))
        claims_tell_owner(c, n, newer ? newer : m);
    if (newer)
        return refuse(c, n, "a slot that it claims has a newer config epoch");
    n->vote_epoch = 0;
    if (!lately) /* else two of its replicas with a part of the votes each would keep them for ever */
        m->voted_at = c->now;
    memcpy(m->voted_for, n->name, sizeof m->voted_for);
    m->voted_for_nofailover = node_is(n, CLUSTER_NODE_NOFAILOVER);
    ASSERT(epoch == c->current_epoch); /* the candidate counts the vote for the epoch in its frame */
    c->last_vote_epoch = epoch;
    memcpy(c->last_vote_for, n->name, CLUSTER_NAME);
    save_durable(c);
    if (m == c->me) { /* CLUSTER FAILOVER FORCE: whoever is elected in our place shall miss as little as can be */
        msec_t until = c->now + min_ms(c->config.node_timeout_ms, OWN_VOTE_MS);
        c->manual.paused_until = max_ms(c->manual.paused_until, until);
    }
    send_vote(c, n);
    trace(c, CLUSTER_TRACE_NOTICE, "Failover auth granted to %.40s for epoch %llu", n->name, (unsigned long long)epoch);
}

/* ---- changing places ---- */

void take_over(struct cluster *c)
{
    struct cluster_node *old = c->me->master;
    ASSERT(old);
    become_master(c);
    for (unsigned s = 0; old->n_slots && s < CLUSTER_SLOTS; s++)
        if (slot_owner(c, s) == old)
            slot_assign(c, s, c->me);
    c->slots_version++;
    strong_update_flags(c);
    moves_take_over(c);
    cluster_jobs_promoted(c);
    broadcast_pong(c, NULL);
    address_tell_replaced(c, old);
}

void become_master(struct cluster *c)
{
    if (node_is(c->me, CLUSTER_NODE_MASTER))
        return;
    bool is_forced = c->ownership.takeover || manual_is_forced(c);
    bool replaces_unreachable = fitness_replaces_unreachable_master(c);
    bool is_handover = manual_relies_on_pause(c) || c->pause_ended_step == c->steps;
    node_set_master(c, c->me, NULL);
    election_stop(c);
    manual_cancel(c);
    c->foreign_data = false;
    c->todo_served = true;
    struct cluster_action *a = act(c, CLUSTER_BECOME_MASTER);
    a->follow.ordered = is_forced;
    a->follow.is_handover = is_handover;
    a->follow.resumes = resumption_wins(c);
    a->follow.replaces_unreachable = replaces_unreachable;
    save_durable(c);
}

static int port_to_follow(const struct cluster *c, const struct cluster_node *n)
{
    return n->ip[0] ? cluster_client_port(c, n, c->config.tls_replication) : 0;
}

struct cluster_action *follow_node(struct cluster *c, const struct cluster_node *n)
{
    struct cluster_action *a = act(c, CLUSTER_FOLLOW);
    a->follow.name = n->name;
    /* Replication would take an empty host for REPLICAOF NO ONE. */
    a->follow.ip = address_host(n)[0] ? arena_copy(&c->out->arena, bytes_of(n->ip, CLUSTER_IP)).p : "?";
    a->follow.port = port_to_follow(c, n);
    return a;
}

struct cluster_action *follow_master(struct cluster *c, bool ordered)
{
    struct cluster_action *a = follow_node(c, c->me->master);
    c->followed_port = a->follow.port;
    a->follow.ordered = ordered || c->foreign_data;
    a->follow.other_shard = c->foreign_data;
    return a;
}

void follow_successor(struct cluster *c, struct cluster_node *master)
{
    if (!master || master == c->me || c->me->master == master) /* An heir may have joined this shard since. */
        return;
    trace(c, CLUSTER_TRACE_NOTICE, "Configuration change detected. Reconfiguring myself as a replica of %.40s",
          master->name);
    c->master_changed_shard |= c->ownership.live && memcmp(c->ownership.shard, master->shard, CLUSTER_NAME) != 0;
    become_replica_of(c, master, false);
    memcpy(c->ownership.shard, c->me->shard, CLUSTER_NAME);
    if (c->ownership.live) /* Without a map, this could overtake the new claim and leave the slots unassigned. */
        broadcast_pong(c, NULL);
}

/* This replica's master has become a replica itself. Of two nodes that follow each other, one takes over. */
void follow_chain(struct cluster *c)
{
    const struct cluster_node *old = c->me->master;
    if (old->master == c->me && strcmp(c->me->name, old->name) < 0)
        become_master(c);
    else if (old->master != c->me && old->master->master != old)
        follow_successor(c, old->master);
}

void follow_cron(struct cluster *c)
{
    if (c->me->master && !c->repl.link_up && c->followed_port != port_to_follow(c, c->me->master))
        follow_master(c, false); /* tls-replication has changed; a link that is up stays */
}

void become_replica_of(struct cluster *c, struct cluster_node *master, bool ordered)
{
    if (c->me->master == master)
        return;
    bool stays = same_shard(master, c->me) && !c->master_changed_shard;
    c->master_changed_shard = false;
    if (node_is(c->me, CLUSTER_NODE_MASTER))
        c->has_handed_over = manual_hands_all_to(c, master);
    cluster_jobs_demoted(c, stays);
    if (node_is(c->me, CLUSTER_NODE_MASTER))
        slots_drop_all(c, c->me);
    c->me->flags &= (uint16_t)~CLUSTER_NODE_MIGRATE_TO;
    if (!stays) { /* else its moves are ours, should we take over */
        c->migrating.n = c->importing.n = 0;
        note_foreign_data(c);
        c->me->told_shard = true;
    }
    node_set_master(c, c->me, master);
    c->slots_version++;
    c->todo_slots = true; /* clients that wait for slots of the old one must go */
    master->synced = master->needs_successor = false;
    c->lease = (struct lease){ 0 };
    c->todo_state = c->todo_served = true;
    election_stop(c);
    manual_cancel(c);
    save_durable(c);
    c->repl.link_up = c->repl.master_lost = false; /* both were about the previous master */
    follow_master(c, ordered);
    send_report(c, master); /* if it dies and comes back empty, it must know whom to ask first */
}
