/* Finds the outcome of a migration whose link is gone after the slots may have been granted.
 *
 * The node PINGs the masters and all members of both shards. An answer names the slots that its sender claims, and an
 * Ouro node adds the slots for which it has a job.
 *
 *   source   The target's shard claims the slots: yield. It has a job for them: ask again. Otherwise it will never
 *            claim them: serve them again.
 *   target   It gets here only after its shard has decided to take the slots. Another master claims them, so that
 *            decision was lost and the source has resumed: delete the copy. Otherwise claim them.
 *
 * Silence proves nothing. While the other shard has no master that answers, the slots stay unavailable, just as they
 * would if that shard owned them. It takes two rounds without an objection to conclude, because the answers of one
 * round come from different moments, and the slots could have moved from a late answerer to an early one. */
#include "cluster/migration/migration_job.h"

#include "common/assert.h"

#define ROUNDS   2
#define RETRY_MS 50

static void ask_from(struct job *j, msec_t at)
{
    j->asked_since = j->ask_at = at;
}

/* A promoted replica may know from the job alone that its shard had imported a slot. The other nodes give it all
 * of the job's slots (inherit_withheld), so nobody else would claim that one. */
static void complete_slot_table(struct cluster *c, const struct job *j)
{
    JOB_EACH_SLOT(j, s)
    {
        bool is_free = !slot_owner(c, s) || (bit_get(c->unclaimed, s) && !bit_get(c->migrations.granted, s));
        if (is_free && !bit_get(c->possession.lacking, s) && !c->repl.strong.on)
            slot_assign(c, s, c->me);
    }
}

/* These slots have left since, and have returned to another master of this shard. If the job still named them, the
 * other nodes would take them from that master, and nobody would claim them. */
static void omit_returned_slots(struct cluster *c, struct job *j)
{
    uint8_t returned[WIRE_SLOTS] = { 0 };
    JOB_EACH_SLOT(j, s)
    {
        const struct cluster_node *owner = slot_owner(c, s);
        if (owner && owner != c->me && same_shard(owner, c->me) && !bit_get(c->unclaimed, s) &&
            bit_get(c->possession.lacking, s))
            bit_set(returned, s);
    }
    if (!c->repl.strong.on && bits_overlap(returned, returned))
        (void)job_narrow(c, j, returned);
}

void resolve_begin(struct cluster *c, struct job *j)
{
    if (j->exports && j->inherited && c->first_step_done) {
        complete_slot_table(c, j);
        omit_returned_slots(c, j);
    }
    job_enter(c, j, MIGRATION_STATE_RESOLVING);
    j->rounds = 0;
    ask_from(j, c->now + 1);
}

static void ask_again(struct cluster *c, struct job *j)
{
    j->rounds = 0;
    ask_from(j, c->now + RETRY_MS);
}

/* ---- who has to answer ---- */

static bool is_master(const struct cluster_node *n)
{
    return node_is(n, CLUSTER_NODE_MASTER);
}

struct cluster_node *job_peer_master(const struct cluster *c, const struct job *j)
{
    struct cluster_node *best = NULL;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (n != c->me && is_master(n) && job_is_peer(j, n) && (!best || n->config_epoch > best->config_epoch))
            best = n;
    }
    return best;
}

static bool has_answered(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    return n == c->me || n->proved_at >= j->asked_since;
}

/* The replica has missed that its failed master was replaced. Its frames carry that master's config epoch. */
static bool missed_failover(const struct cluster *c, const struct cluster_node *replica)
{
    const struct cluster_node *m = replica->master;
    const struct cluster_node *next = is_master(m) ? node_successor(c, m) : m->master;
    return node_is(m, CLUSTER_NODE_FAIL) && next && is_master(next) && next->standing == STANDING_PLAIN &&
           next->config_epoch > replica->config_epoch;
}

/* Whether a peer that has answered since `since` is a replica of `n`, which may be a master of another shard. */
static bool leads_peers(const struct cluster *c, const struct job *j, const struct cluster_node *n, msec_t since)
{
    LIST_EACH(&n->replicas, r) {
        const struct cluster_node *replica = LIST_ITEM(r, struct cluster_node, in_master);
        if (job_is_peer(j, replica) && !same_shard(replica, c->me) && replica->proved_at >= since &&
            !(job_is_peer(j, n) && missed_failover(c, replica)))
            return true;
    }
    return false;
}

/* Whether the answers lead from the peer, through any number of replicas, to a node whose promotion this node has
 * missed. Their shard IDs are then outdated too, and may even be this node's own. */
static bool is_unheard_master(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    if (is_master(n) || list_empty(&n->replicas))
        return false;
    const struct cluster_node *at = node_find(c, j->peer);
    for (size_t hops = 0; at && has_answered(c, j, at) && hops < c->n_nodes; hops++, at = at->master)
        if (at->master == n)
            return true;
    return false;
}

/* A target that has given away all of its slots joins another shard, whose master then answers in its place. */
static bool speaks_for_peers(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    return job_is_peer(j, n) || leads_peers(c, j, n, j->since);
}

/* This node has stalled, and the source no longer waits for its import. A silent master may own the slots by now. */
static bool may_be_obsolete(const struct cluster *c, const struct job *j)
{
    const struct cluster_node *owner = slot_owner(c, (unsigned)j->ranges[0].first);
    return !j->exports && j->inherited && !j->awaited && c->awake_since >= j->since &&
           !(owner && same_shard(owner, c->me));
}

/* An inherited import may have ended long ago. The slot table can also show an owner from before the job, but that one
 * has a lower epoch than the source and no longer claims the slots. */
static bool may_be_later_owner(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    if (j->exports || !j->inherited || c->repl.strong.on || !slots_any_of(c, n, j->slots) || node_successor(c, n))
        return false;
    const struct cluster_node *source = node_find(c, j->peer);
    if (source && n->config_epoch <= source->config_epoch && n->proved_at < j->since)
        return false;
    JOB_EACH_SLOT(j, s)
    if (slot_owner(c, s) == n && !bit_get(c->unclaimed, s))
        return true;
    return false;
}

/* The peer led its shard when the job began, so a master with the same epoch is its predecessor. */
static bool has_later_master(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    const struct cluster_node *next = node_successor(c, n);
    return next && (next->config_epoch > n->config_epoch || !j->exports || next->standing != STANDING_PLAIN ||
                    memcmp(n->name, j->peer, CLUSTER_NAME) != 0);
}

static bool must_answer(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    if (n == c->me || node_is(n, CLUSTER_NODE_HANDSHAKE))
        return false;
    bool failed = node_is(n, CLUSTER_NODE_FAIL) || n->placeholder;
    /* A replica's answer says nothing about its master, whom this node may still know as a failed replica. */
    if (leads_peers(c, j, n, j->asked_since) || is_unheard_master(c, j, n))
        return true;
    if (job_is_peer(j, n))
        return !failed || (is_master(n) && !has_later_master(c, j, n));
    if (same_shard(n, c->me))
        return !failed;
    if ((j->may_be_stale ? node_may_be_master(n) : may_be_obsolete(c, j) && n->n_slots) && !node_successor(c, n))
        return true;
    return is_master(n) && ((!failed && !node_is(n, CLUSTER_NODE_PFAIL)) || may_be_later_owner(c, j, n));
}

/* In strong mode, only a settled master speaks for its shard. A target that has joined this shard has none left.
 * A silent target may have committed the import, which a successor with `strong no` cannot know. */
static bool peers_have_decided(const struct cluster *c, const struct job *j)
{
    const struct cluster_node *peer = j->exports ? node_find(c, j->peer) : NULL;
    bool strong = peer && is_master(peer) && peer->standing != STANDING_PLAIN && !same_shard(peer, c->me) &&
                  !has_answered(c, j, peer);
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (memcmp(n->shard, j->peer_shard, CLUSTER_NAME) != 0 || same_shard(n, c->me) || !has_answered(c, j, n))
            continue;
        if (n->standing == STANDING_SETTLED)
            return true;
        strong |= n->standing == STANDING_UNSETTLED;
    }
    return !strong;
}

static bool is_replaced(const struct cluster *c, const struct cluster_node *n)
{
    return n->standing != STANDING_SETTLED && node_successor(c, n);
}

static bool all_have_answered(struct cluster *c, struct job *j)
{
    bool asks = c->now >= j->ask_at, all = true;
    unsigned voters = 0;
    if (asks)
        j->ask_at = c->now + CRON_MS;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        bool answered = has_answered(c, j, n);
        voters += answered && n->n_slots && is_master(n);
        if (asks && n->master && node_is(n->master, CLUSTER_NODE_FAIL) && job_is_peer(j, n) && answered)
            probe(c, n); /* the question makes it stand for election even if its master has no slots */
        if (answered || !must_answer(c, j, n))
            continue;
        all = false;
        if (asks)
            probe(c, n);
    }
    return all && (voters >= quorum(c) || !c->size);
}

/* ---- answers ---- */

/* The bitmaps in WIRE_EXT_MIGRATIONS. A master's answer has all of them if it withholds slots or was asked a question.
 * ELSEWHERE holds the withheld slots that it has granted to any other shard than the asker's. */
enum bitmap { BITMAP_BUSY, BITMAP_WITHHELD, BITMAP_ELSEWHERE, BITMAPS };

static const uint8_t *bitmap_of(const struct frame *f, enum bitmap which)
{
    size_t at = 0, start = (size_t)which * WIRE_SLOTS;
    struct wire_ext x;
    while (wire_ext_find(f->ext, WIRE_EXT_MIGRATIONS, &at, &x))
        if (x.text.n >= start + WIRE_SLOTS)
            return (const uint8_t *)x.text.p + start;
    return NULL;
}

static bool claims_our_slots(const struct cluster *c, const struct job *j, const uint8_t *claimed)
{
    JOB_EACH_SLOT(j, s)
    if (bit_get(claimed, s) && slot_owner(c, s) == c->me)
        return true;
    return false;
}

/* Every claim that results from a job has a higher epoch than the source had when the job began. Only the process that
 * began the job knows that epoch exactly, and a Valkey target may not know it. */
static bool is_earlier_owner(const struct job *j, const struct cluster_node *n)
{
    return !j->inherited && n->config_epoch < j->owner_epoch &&
           (j->ouro || memcmp(n->name, j->peer, CLUSTER_NAME) != 0);
}

/* The target's shard claims with a higher epoch than the source had, so this former master did not get the slots from
 * this job. Nothing else shows that it was replaced once its successor has left the shard. */
static bool predates_job(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    const struct cluster_node *peer = node_find(c, j->peer);
    return j->overdue && n->standing == STANDING_PLAIN && n->config_epoch < j->owner_epoch && job_is_peer(j, n) &&
           peer && !same_shard(peer, n);
}

/* Our frames omit the granted slots, so an earlier owner that returns would keep serving its outdated keys. */
static void correct_earlier_owner(struct cluster *c, const struct job *j, struct cluster_node *n)
{
    struct frame f = frame_begin(c, WIRE_UPDATE);
    f.update.epoch = j->owner_epoch;
    f.update.name = c->me->name;
    f.update.slots = j->slots;
    node_send(c, n, frame_end(c, &f), WIRE_UPDATE);
}

/* A claim with a higher epoch has already taken the slots. Our epoch may have risen since the grant, though, so the
 * claim of the target's shard counts whatever its epoch is, and so does any claim that is newer than the job. An older
 * one may be outdated. If the cluster has not corrected it after a long time, the target's answer decides. */
static bool claim_ends_job(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    if (n->standing != STANDING_PLAIN)
        return n->standing == STANDING_SETTLED;
    return !is_earlier_owner(j, n) && !(j->ouro && predates_job(c, j, n)) &&
           (job_is_peer(j, n) || n->config_epoch > j->owner_epoch || (j->overdue && j->may_have_moved));
}

/* After a restart or a failover, a claim without a receipt may not result from this job. It then says nothing about the
 * job's other slots, whose only copy may be here. A Valkey target has no receipts, so its claim has to suffice. */
static void yield_to_claim(struct cluster *c, struct job *j, struct cluster_node *n, const uint8_t *claimed)
{
    uint8_t taken[WIRE_SLOTS], rest[WIRE_SLOTS];
    for (size_t i = 0; i < WIRE_SLOTS; i++) {
        taken[i] = j->slots[i] & claimed[i];
        rest[i] = j->slots[i] & (uint8_t)~claimed[i];
    }
    bool is_valkey_target = job_is_peer(j, n) && !j->ouro && !n->proves;
    if (!j->inherited || c->repl.strong.on || is_valkey_target || !slots_any_of(c, c->me, rest))
        return source_yield(c, j, n);
    slots_give(c, taken, n);
    ask_again(c, j);
}

static void source_heard(struct cluster *c, struct job *j, struct cluster_node *n, const uint8_t *claimed,
                         const uint8_t *busy)
{
    if (same_shard(n, c->me))
        return;
    bool claims = claimed && claims_our_slots(c, j, claimed);
    bool objects = busy && speaks_for_peers(c, j, n) && claims_our_slots(c, j, busy);
    if (claimed && speaks_for_peers(c, j, n))
        j->may_have_moved = objects || !n->proves;
    if (claims && n->proves && n->standing == STANDING_PLAIN && is_earlier_owner(j, n))
        correct_earlier_owner(c, j, n);
    claims &= !is_replaced(c, n);
    if (claims && claim_ends_job(c, j, n))
        yield_to_claim(c, j, n, claimed);
    else if (objects || (claims && (!j->overdue || n->standing != STANDING_PLAIN)))
        ask_again(c, j);
}

/* A predecessor of the source stays outdated after the source has given away its last slots and become a replica. */
static bool is_former_source(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    const struct cluster_node *source = node_find(c, j->peer);
    return n->deposed && n->standing == STANDING_PLAIN && job_is_peer(j, n) && source &&
           n->config_epoch < source->config_epoch;
}

/* A third master has owned the slots since this import, and has granted them in a later job that this node missed. */
static bool is_superseded_by(const struct cluster *c, const struct job *j, const struct cluster_node *n)
{
    return j->decided_epoch && n->granted_after > j->decided_epoch && !j->awaited && !job_is_peer(j, n) &&
           !same_shard(n, c->me) && !c->repl.strong.on && slots_any_of(c, n, j->slots);
}

/* A master that has granted the slots to a third shard does not claim them, although it has served them meanwhile.
 * While the source still waits for this shard, though, any other grant is an outdated record that waits for the source.
 */
static void target_heard(struct cluster *c, struct job *j, struct cluster_node *n, const uint8_t *claimed,
                         const uint8_t *withheld, const uint8_t *elsewhere)
{
    if (!claimed || node_successor(c, n) || is_former_source(c, j, n))
        return;
    if (withheld && bits_overlap(withheld, j->slots) && is_superseded_by(c, j, n))
        claimed = withheld;
    bool claims = bits_overlap(claimed, j->slots), moved_on = elsewhere && bits_overlap(elsewhere, j->slots);
    if (job_is_peer(j, n))
        j->awaited = !moved_on && withheld && bits_overlap(withheld, j->slots);
    /* The predecessor may have completed the import and passed on only some of the slots. */
    if (claims && (job_is_peer(j, n) || (j->overdue && !(j->inherited && job_narrow(c, j, claimed)))))
        job_end(c, j, MIGRATION_STATE_FAILED, "Another node serves the slots");
    else if (claims || (moved_on && !j->awaited))
        ask_again(c, j);
}

/* The target had no job for these slots when it accepted this one, so it can withhold them only if it has owned them
 * since. That export may be waiting for this one, if its own target has joined this shard or has missed this job. */
static bool has_moved_on(const struct cluster *c, const struct job *j, const struct cluster_node *n,
                         const struct frame *f)
{
    const uint8_t *granted = bitmap_of(f, n->config_epoch > j->owner_epoch ? BITMAP_WITHHELD : BITMAP_ELSEWHERE);
    return j->overdue && granted && memcmp(n->name, j->peer, CLUSTER_NAME) == 0 && !same_shard(n, c->me) &&
           claims_our_slots(c, j, granted);
}

/* A replica's frames carry the claim of its master, whose promotion and shard this node may not know. */
static bool reports_unheard_owner(const struct cluster *c, const struct job *j, const struct cluster_node *n,
                                  const struct frame *f)
{
    return n->master && !is_master(n->master) && n->standing == STANDING_PLAIN && f->config_epoch > j->owner_epoch &&
           f->config_epoch > n->master->config_epoch && bits_overlap(f->slots, j->slots);
}

static void resolve_heard(struct cluster *c, struct job *j, struct cluster_node *n, const uint8_t *claimed,
                          const struct frame *f)
{
    j->has_receipt |= j->exports && !claimed && !c->repl.strong.on && job_is_peer(j, n) && receipts_name(f, j);
    if (n->proved_at < j->asked_since)
        return;
    /* The grant of a replaced master is outdated, and it may be waiting for this node's answer in turn. */
    const uint8_t *withheld = bitmap_of(f, BITMAP_WITHHELD);
    bool outdated = withheld && bits_overlap(withheld, j->slots) && (is_replaced(c, n) || predates_job(c, j, n));
    bool speaks = claimed && n->standing != STANDING_UNSETTLED && !same_shard(n, c->me) && !is_replaced(c, n);
    if (j->exports && speaks && receipts_name(f, j))
        source_yield(c, j, n);
    else if (j->exports && withheld && !outdated && has_moved_on(c, j, n, f))
        yield_to_claim(c, j, n, withheld);
    else if (j->exports && reports_unheard_owner(c, j, n, f))
        ask_again(c, j);
    else if (j->exports)
        source_heard(c, j, n, claimed, outdated ? NULL : bitmap_of(f, BITMAP_BUSY));
    else
        target_heard(c, j, n, claimed, withheld, bitmap_of(f, BITMAP_ELSEWHERE));
    if (!j->exports && !job_ended(j) && speaks && job_is_peer(j, n) && j->awaited && receipts_omit(f, j))
        job_end(c, j, MIGRATION_STATE_FAILED, "The source has started another migration of the slots");
}

/* ---- conclusions ---- */

/* A target that has been replaced may have claimed the slots without being heard. That claim must lose if it returns.
 * A source that has been replaced takes no epoch, because that would make its successor look replaced in turn. */
static void take_back(struct cluster *c, struct job *j, const char *message)
{
    if (!is_replaced(c, c->me)) {
        complete_slot_table(c, j);
        (void)epoch_bump(c);
    }
    JOB_EACH_SLOT(j, s)
    bit_set(c->possession.loaded, s); /* An outdated claim may have taken the slot, and left it without an owner. */
    source_resume(c, j, message);
}

/* The source still has the keys, and would not wait for the claim of a replaced master. The successor may complete the
 * import, so this node reports no outcome on the link. */
static void leave_to_successor(struct cluster *c, struct job *j)
{
    job_close(c, j);
    job_end(c, j, MIGRATION_STATE_FAILED, "A failover occurred during slot import");
}

/* A restart may have lost imported keys, so a copy in the source's shard takes precedence. If no key has survived, that
 * includes the copy of a replaced master that was last heard waiting for the outcome. Once the predecessor has served
 * the slots, though, the source's copy is outdated, and its replicas may have given the slots up. */
static bool source_has_better_copy(const struct cluster *c, const struct job *j)
{
    unsigned slot = (unsigned)j->ranges[0].first;
    const struct cluster_node *owner = slot_owner(c, slot);
    bool waited = owner && job_is_peer(j, owner) && bit_get(c->migrations.granted, slot);
    bool has_keys = bits_overlap(j->slots, c->possession.loaded);
    return j->resumed && (has_keys ? j->awaited && !j->served : j->awaited || waited);
}

static void conclude(struct cluster *c, struct job *j)
{
    if (j->exports)
        take_back(c, j, "The target did not claim the slots");
    else if (source_has_better_copy(c, j))
        job_end(c, j, MIGRATION_STATE_FAILED, "Process restarted");
    else if (j->awaited && !c->repl.strong.on && node_successor(c, c->me))
        leave_to_successor(c, j);
    else if (j->committed)
        target_claim(c, j);
    else
        target_commit(c, j); /* the replicas of a new master have to acknowledge the decision again */
}

static void note_overdue(struct cluster *c, struct job *j)
{
    if (j->overdue || c->now - j->since < max_ms(2 * c->config.node_timeout_ms, 2 * JOB_VALKEY_GRANT_MS))
        return;
    j->overdue = c->migrations.holds_changed = true;
    trace(c, CLUSTER_TRACE_WARNING,
          "The outcome of slot migration %s is unknown because the shard of node %s does not answer, so its %u slots "
          "are unavailable. If that shard is gone for good, run CLUSTER SETSLOT %d NODE %s on this node.",
          j->name, j->peer, j->n_slots, j->ranges[0].first, c->me->name);
}

/* A conclusion takes a new epoch, which would make the winner of that election look replaced. */
bool job_awaits_own_election(const struct cluster *c)
{
    const struct cluster_node *n = c->repl.strong.on ? NULL : possible_successor(c);
    return n && n->master == c->me;
}

void resolve_step(struct cluster *c, struct job *j)
{
    if (j->exports && !job_slots_of(c, j, c->me))
        return job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    note_overdue(c, j);
    if (!all_have_answered(c, j) || !has_lease(c))
        return;
    /* A Valkey target does not tell whether it has a job, so it gets time to read the grant. */
    bool too_early = j->exports && !j->ouro && j->asked_since - j->since < JOB_VALKEY_GRANT_MS;
    if (too_early || job_awaits_own_election(c) || strong_is_unsettled(c) || !peers_have_decided(c, j))
        ask_again(c, j);
    else if (++j->rounds < ROUNDS)
        ask_from(j, c->now + 1);
    else
        conclude(c, j);
}

void resolve_by_operator(struct cluster *c, struct job *j, struct cluster_node *owner)
{
    static const char reason[] = "Ended by CLUSTER SETSLOT";
    ASSERT(j->state == MIGRATION_STATE_RESOLVING);
    if (j->exports && owner == c->me)
        take_back(c, j, reason);
    else if (j->exports)
        source_yield(c, j, owner);
    else if (owner == c->me)
        target_claim(c, j);
    else
        job_end(c, j, MIGRATION_STATE_FAILED, reason);
}

/* ---- the cluster bus ---- */

/* A new master does not claim the slots that its predecessor may have granted, but they are its to resolve. Otherwise
 * the predecessor would keep them, and another of its replicas could be elected for them. The same holds for slots that
 * it imported while this node was not listening, whose former owner would still be counted as a voter. */
static void inherit_withheld(struct cluster *c, struct cluster_node *n, const struct frame *f, const uint8_t *busy)
{
    const uint8_t *claimed = f->slots, *withheld = bitmap_of(f, BITMAP_WITHHELD);
    uint8_t slots[WIRE_SLOTS];
    bool any = false;
    memcpy(slots, claimed, WIRE_SLOTS);
    EACH_BIT(busy, s)
    {
        const struct cluster_node *owner = slot_owner(c, s);
        if (!owner || owner->config_epoch >= n->config_epoch)
            continue;
        if (same_shard(owner, n)) {
            bit_set(slots, s);
            n->granted_after = owner->granted_after;
            any = true;
        } else if (withheld && bit_get(withheld, s) && bit_get(c->unclaimed, s) && !owner->has_jobs &&
                   !same_shard(owner, c->me)) {
            bit_set(slots, s);
            any = true;
        }
    }
    if (!any)
        return;
    slots_claim(c, n, n->config_epoch, slots);
    slots_note_unclaimed(c, n, claimed);
}

/* Remembers which slots this master withholds, and an epoch that it had before it granted them. */
static void note_granted(struct cluster *c, struct cluster_node *n, const uint8_t *withheld)
{
    if (!withheld || !bits_overlap(withheld, withheld))
        n->granted_after = n->config_epoch;
    if (!withheld && !bits_overlap(c->migrations.granted, c->unclaimed))
        return;
    EACH_BIT(c->unclaimed, s)
    {
        if (slot_owner(c, s) == n && withheld && bit_get(withheld, s))
            bit_set(c->migrations.granted, s);
        else if (slot_owner(c, s) == n)
            bit_clear(c->migrations.granted, s);
    }
}

/* A source that has been replaced also asks its successor, which may have moved the slots to a node that is down. */
struct bytes cluster_jobs_question(const struct cluster *c, const struct cluster_node *to)
{
    bool ouro = to->proves || to->echo; /* On a new link, its answers count before it has proved anything. */
    EACH_JOB(c, j)
    {
        bool asked = job_is_peer(j, to) ? j->ouro || ouro : !j->exports && is_master(to) && ouro;
        if (j->exports && ouro)
            asked |= same_shard(to, c->me) ? to == node_successor(c, c->me) : speaks_for_peers(c, j, to);
        if (j->state == MIGRATION_STATE_RESOLVING && asked)
            return bytes_of(c->migrations.withheld, WIRE_SLOTS);
    }
    return (struct bytes){ 0 };
}

/* Whether the asker must not take this slot back, although this master does not claim it. The slot may have moved on to
 * a node that is down, or the asker may have been replaced without knowing it. */
static bool has_other_owner(const struct cluster *c, unsigned slot, const struct cluster_node *asker, uint64_t epoch)
{
    const struct cluster_node *owner = slot_owner(c, slot);
    if (!owner || owner == asker || same_shard(owner, c->me) || (bit_get(c->unclaimed, slot) && !owner->has_jobs))
        return false;
    /* A predecessor would hand the slot to this node, whose table may be from before the slot came to this shard. */
    if (same_shard(asker, c->me) && (slot_is_disowned(c, slot) || owner->config_epoch < epoch))
        return false;
    return !same_shard(owner, asker) || owner->config_epoch > epoch;
}

/* An undecided import is left out in two cases. No source has to wait for one that a replica keeps only to delete its
 * copy. Another master of this shard would give up the slots (inherit_withheld), although the import can still fail. */
static bool is_reported(const struct cluster *c, const struct job *j, const struct cluster_node *asker,
                        const struct frame *ping)
{
    if (j->exports || j->decided || c->repl.strong.on)
        return true;
    if (c->me->master)
        return !j->abandoned;
    return !asker || ping->master || !same_shard(asker, c->me) || job_is_peer(j, asker);
}

static void write_busy_slots(const struct cluster *c, const struct cluster_node *asker, const struct frame *ping,
                             uint8_t *ret_busy)
{
    memcpy(ret_busy, c->migrations.busy, WIRE_SLOTS);
    EACH_JOB(c, j)
    {
        if (is_reported(c, j, asker, ping))
            continue;
        for (size_t i = 0; i < WIRE_SLOTS; i++)
            ret_busy[i] &= (uint8_t)~j->slots[i];
    }
}

/* Every answer to an Ouro node names the slots that have a job, so an answer without them means that there are none. */
struct bytes cluster_jobs_answer(struct cluster *c, const struct cluster_node *asker, const struct frame *ping)
{
    if (!ping->secret)
        return (struct bytes){ 0 };
    const uint8_t *question = asker ? bitmap_of(ping, BITMAP_BUSY) : NULL;
    /* A replaced master does not speak for its shard, so the asker has to know whom else to ask. */
    if (question && !c->me->master && epoch_is_final(c))
        slots_tell_owner(c, c->nodes[asker->index], node_successor(c, c->me), ping->config_epoch, ping->slots);
    c->tells_barrier = true;
    if (question) {
        c->migrations.asked_at = c->now;
        c->receipts_to_tell = receipts_for(c, asker);
    }
    const uint8_t *withheld = c->migrations.withheld;
    if (!c->migrations.n_running && (c->me->master || !question))
        return (struct bytes){ 0 };
    uint8_t *busy = arena_alloc(&c->out->arena, (size_t)BITMAPS * WIRE_SLOTS);
    write_busy_slots(c, asker, ping, busy);
    if (c->me->master || !(question || bits_overlap(withheld, withheld)))
        return bytes_of(busy, WIRE_SLOTS);
    uint8_t *elsewhere = busy + (size_t)BITMAP_ELSEWHERE * WIRE_SLOTS;
    memcpy(busy + (size_t)BITMAP_WITHHELD * WIRE_SLOTS, withheld, WIRE_SLOTS);
    if (question) {
        EACH_BIT(question, s)
        if (has_other_owner(c, s, asker, ping->config_epoch))
            bit_set(busy, s);
    }
    memset(elsewhere, 0, WIRE_SLOTS);
    EACH_JOB(c, j)
    for (size_t i = 0; job_withholds(j) && !(asker && job_is_peer(j, asker)) && i < WIRE_SLOTS; i++)
        elsewhere[i] |= j->slots[i];
    return bytes_of(busy, (size_t)BITMAPS * WIRE_SLOTS);
}

bool cluster_jobs_granted_to(const struct cluster *c, unsigned slot, const struct cluster_node *n, uint64_t epoch)
{
    const struct job *j = job_of_slot(c, slot);
    return j && job_withholds(j) && job_is_peer(j, n) && (epoch > j->owner_epoch || j->has_receipt);
}

void cluster_jobs_add_outdated(const struct cluster *c, uint8_t *slots, const uint8_t *claimed, uint64_t epoch)
{
    EACH_JOB(c, j)
    JOB_EACH_SLOT(j, s)
    if (job_withholds(j) && epoch <= j->owner_epoch && !j->has_receipt && bit_get(claimed, s) &&
        slot_owner(c, s) == c->me)
        bit_set(slots, s);
}

bool cluster_jobs_need_master(const struct cluster *c)
{
    const struct cluster_jobs *m = &c->migrations;
    return m->n_running || (m->asked_at && c->now - m->asked_at < c->config.node_timeout_ms);
}

/* In strong mode, a target that was replaced before its decision was committed waits for that commit forever. If it
 * kept the job, REPLICATION FORCE would make it claim the slots with an outdated copy. */
static bool decision_is_lost(const struct cluster *c, const struct job *j, const struct cluster_node *n,
                             const uint8_t *claimed)
{
    return j->state == MIGRATION_STATE_COMMITTING && strong_is_unsettled(c) && n->standing == STANDING_SETTLED &&
           n->proved_at > j->since + c->config.node_timeout_ms && !same_shard(n, c->me) && claimed &&
           bits_overlap(claimed, j->slots);
}

void cluster_jobs_heard(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    const uint8_t *claimed = f->master ? NULL : f->slots, *busy = bitmap_of(f, BITMAP_BUSY);
    if (claimed && busy)
        inherit_withheld(c, n, f, busy);
    if (claimed)
        note_granted(c, n, bitmap_of(f, BITMAP_WITHHELD));
    n->has_jobs = busy != NULL;
    barrier_take(c, n, f, true);
    possession_heard(c, n);
    receipts_heard(c, n, busy);
    EACH_JOB(c, j)
    {
        if (memcmp(n->name, j->peer, CLUSTER_NAME) == 0)
            j->peer_epoch = f->current_epoch;
        if (j->resumed && claimed && same_shard(n, c->me) && !c->repl.strong.on && bits_overlap(claimed, j->slots))
            j->served = j->served || job_slots_of(c, j, n);
        if (j->state == MIGRATION_STATE_RESOLVING)
            resolve_heard(c, j, n, claimed, f);
        else if (j->state == MIGRATION_STATE_ON_MASTER && n == c->me->master && claimed)
            replica_heard(c, j, claimed, busy);
        else if (decision_is_lost(c, j, n, claimed))
            job_end(c, j, MIGRATION_STATE_FAILED, "Another node serves the slots");
    }
}
