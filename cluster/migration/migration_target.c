/* Atomic slot migration on the target: it receives a hidden copy of the slots, and claims them once they are granted.
 *
 * The target's shard decides the outcome. The replicas acknowledge the data before the target asks for the slots, and
 * the decision before it claims them. Whichever member of the shard is the master later can therefore serve them. */
#include "cluster/migration/migration_job.h"

#include "common/assert.h"

/* A replica that answers on the cluster bus but does not replicate must not keep the slots unavailable. The
 * barrier keeps it from being elected until it has caught up. */
#define SYNC_MS 1000
/* A Valkey source resumes writes on its own, so the claim has to reach it in time. */
#define VALKEY_SYNC_MS  (JOB_VALKEY_GRANT_MS / 4)
#define VALKEY_CLAIM_MS (JOB_VALKEY_GRANT_MS * 3 / 4)

/* ---- ESTABLISH ---- */

/* Whether SETSLOT IMPORTING has opened all of these slots for this source, and MIGRATE has brought no key yet. */
static bool is_classic(const struct cluster *c, const struct range_list *ranges, const uint8_t *slots_with_keys)
{
    for (size_t i = 0; i < ranges->n; i++)
        for (int s = ranges->v[i].first; s <= ranges->v[i].last; s++)
            if (move_get(&c->importing, (unsigned)s) != ranges->owner)
                return false;
    return !bits_overlap(ranges->slots, slots_with_keys);
}

/* After a restart or a failover, the slots of that export may have left long ago. An import would give this node the
 * highest epoch, and the cluster could then no longer correct its slot table. */
static bool has_unresolved_export(const struct cluster *c)
{
    EACH_JOB(c, j)
    if (j->exports && j->inherited && j->state == MIGRATION_STATE_RESOLVING)
        return true;
    return false;
}

static const char *check_request(const struct cluster *c, const struct parts *p)
{
    if (!p->name[0] || !p->node[0] || !p->ranges.n)
        return "ERR syntax error";
    const struct cluster_node *source = node_find(c, p->node);
    if (!source)
        return "ERR Target node does not know the source node";
    if (source == c->me)
        return "ERR Source node is target node itself";
    if (same_shard(source, c->me))
        return "ERR Source node is in the same shard as the target node";
    if (node_successor(c, c->me))
        return "ERR Target node has been replaced by another master of its shard";
    if (bits_overlap(p->ranges.slots, c->migrations.busy) || job_named(c, bytes_of_str(p->name)))
        return "ERR Slot is already being imported on the target by a different migration";
    if (has_unresolved_export(c))
        return "ERR Target node does not know the outcome of an earlier export yet";
    if (p->ranges.owner != source)
        return "ERR Target node does not agree about current slot ownership";
    return NULL;
}

void target_establish(struct cluster *c, struct words w, const uint8_t *slots_with_keys)
{
    struct parts p;
    const char *error = jobs_obstacle(c, true);
    if (!error && !words_take_parts(c, &w, true, &p))
        return;
    bool classic = !error && p.ranges.n && is_classic(c, &p.ranges, slots_with_keys);
    error = error ? error : jobs_obstacle(c, classic);
    error = error ? error : check_request(c, &p);
    if (error)
        return reply_error(c, "%s", error);
    struct job *j = job_new(c, MIGRATION_STATE_WAITING_FOR_ACK, false, p.name, p.node, &p.ranges);
    j->classic = classic;
    /* After a power failure, this node must neither revive an earlier export of these slots nor name an earlier owner.
     * Either would keep the source from learning the outcome. */
    job_save(c, j);
    if (!classic)
        target_drop_keys(c, j->slots); /* leftovers of an earlier ownership must not mix with the copy */
    job_record(c, j);
    job_act(c, j, MIGRATION_ACCEPT);
    j->linked = true;
    reply_ok(c);
}

void target_drop_keys(struct cluster *c, const uint8_t *imported)
{
    uint8_t *slots = memset(arena_alloc(&c->out->arena, WIRE_SLOTS), 0, WIRE_SLOTS);
    EACH_BIT(imported, s)
    {
        if (c->owner[s] == c->me->index)
            continue;
        bit_set(slots, s);
        possession_lose(c, s);
        bit_clear(c->lost, s); /* a later deletion could hit the next copy */
        bit_clear(c->departed, s);
        if (c->me->master || c->repl.loading || !c->loaded)
            moves_note_departure(c, s); /* the master may fail before it has deleted them, or is still loading them */
    }
    if (node_is(c->me, CLUSTER_NODE_MASTER) && !c->repl.loading && c->loaded)
        act(c, CLUSTER_DROP_SLOT_KEYS)->drop.slots = slots;
}

/* ---- the handoff ---- */

void target_commit(struct cluster *c, struct job *j)
{
    job_enter(c, j, MIGRATION_STATE_COMMITTING);
    j->decided = true;
    JOB_EACH_SLOT(j, s)
    possession_gain(c, s);
    /* A replica that takes over has to skip the epoch of our claim, so it needs to know which one that will be. */
    if (j->source_epoch > c->current_epoch)
        c->current_epoch = j->source_epoch;
    job_tell_finish(c, j, MIGRATION_REPLICATE, true);
    job_sync(c, j);
}

/* The epoch is taken without an election, like that of CLUSTER SETSLOT NODE. It has to exceed the source's. */
void target_claim(struct cluster *c, struct job *j)
{
    job_enter(c, j, MIGRATION_STATE_CLAIMING);
    barrier_note_import(c, j);
    if (!epoch_is_final(c) && !epoch_bump(c) && c->me->config_epoch <= j->source_epoch)
        c->me->config_epoch = c->current_epoch = epoch_max(c) + 1;
    JOB_EACH_SLOT(j, s)
    slot_assign(c, s, c->me);
    moves_set_all(&c->arrived, j->slots, job_peer_master(c, j));
    c->arrived_at = c->now;
    job_save(c, j);
    broadcast_pong(c, NULL);
}

static bool too_late_for_valkey(struct cluster *c, struct job *j)
{
    if (j->ouro || !j->handoff_at || c->now - j->handoff_at <= VALKEY_CLAIM_MS)
        return false;
    job_end(c, j, MIGRATION_STATE_FAILED, "The slots were granted too late to claim them before the source resumes");
    return true;
}

static bool take_grant(struct cluster *c, struct job *j, struct words w)
{
    struct parts p;
    if (!words_take_parts(c, &w, false, &p))
        return false;
    j->source_epoch = p.epoch;
    j->term = p.term;
    if ((p.term != 0) != c->ownership.live)
        job_end(c, j, MIGRATION_STATE_FAILED, "Only one of the two nodes uses the ownership map");
    else if (p.term)
        job_enter(c, j, MIGRATION_STATE_COMMITTING);
    else if (!too_late_for_valkey(c, j))
        target_commit(c, j);
    return true;
}

bool target_message(struct cluster *c, struct job *j, struct words w)
{
    if (j->state == MIGRATION_STATE_RECEIVING && words_take(&w, "SNAPSHOT-EOF")) {
        job_enter(c, j, MIGRATION_STATE_WAITING_FOR_PAUSED);
        job_sync(c, j); /* the replicas catch up now, and not while writes are held */
        j->persisting = c->config.persistence > CLUSTER_PERSISTENCE_NONE;
        if (j->persisting)
            job_act(c, j, MIGRATION_PERSIST);
    } else if (j->state == MIGRATION_STATE_WAITING_FOR_PAUSED && words_take(&w, "PAUSED")) {
        job_enter(c, j, MIGRATION_STATE_REQUESTED);
        j->copy_end = change_position(c);
        job_sync(c, j);
        if (!j->ouro && node_find(c, j->peer))
            probe(c, node_find(c, j->peer)); /* see knows_source_epoch */
    } else {
        return j->state == MIGRATION_STATE_REQUESTED && !j->waiting && words_take(&w, "FAILOVER-GRANTED") &&
               take_grant(c, j, w);
    }
    return true;
}

/* A replica that replaces the source without knowing the job serves the slots at once. An inherited job has
 * asked all known masters, but another one may have answered since. */
static bool has_rival(const struct cluster *c, const struct job *j)
{
    JOB_EACH_SLOT(j, s)
    {
        const struct cluster_node *owner = j->inherited ? slot_owner(c, s) : NULL;
        if (owner && !same_shard(owner, c->me) && !bit_get(c->unclaimed, s) && owner->answered_at >= j->since)
            return true;
    }
    const struct cluster_node *source = node_find(c, j->peer);
    return !j->inherited && source && job_slots_of(c, j, source) < j->n_slots;
}

static void while_committing(struct cluster *c, struct job *j)
{
    bool valkey = !j->ouro && j->handoff_at;
    if (too_late_for_valkey(c, j))
        return;
    if (record_is_adopted(c)) { /* the slot record has the decision, and every successor will own the slots */
        if (!strong_is_unsettled(c))
            target_claim(c, j);
        return;
    }
    if (j->ticket && c->now - j->since < (valkey ? VALKEY_SYNC_MS : SYNC_MS))
        return;
    if (!barrier_permits(c, j) && c->now - j->since < (valkey ? VALKEY_SYNC_MS : SYNC_MS))
        return;
    j->committed = true;
    /* After a long wait or without a majority, a replica may have been elected that is completing this job too. */
    bool certain = !j->ticket && c->ok && has_lease(c) && c->now - j->since < c->config.node_timeout_ms / 2;
    certain = certain && !epoch_is_final(c) && !job_awaits_own_election(c);
    if (valkey || (certain && !has_rival(c, j) && barrier_permits(c, j)))
        target_claim(c, j);
    else
        resolve_begin(c, j);
}

/* The claim has to exceed the source's config epoch. Valkey's grant does not name it, so the cluster bus must. */
static bool knows_source_epoch(const struct cluster *c, const struct job *j)
{
    const struct cluster_node *source = node_find(c, j->peer);
    return j->ouro || (source && source->proved_at >= j->since);
}

void target_step(struct cluster *c, struct job *j)
{
    bool due = j->waiting && !j->ticket && !j->saving && !j->persisting;
    due &= !c->ownership.live || ownership_standing(c) != STANDING_UNSETTLED;
    if (j->state == MIGRATION_STATE_WAITING_FOR_PAUSED && due) {
        j->waiting = false;
        job_send(c, j, "REQUEST-PAUSE");
    } else if (j->state == MIGRATION_STATE_REQUESTED && due && knows_source_epoch(c, j)) {
        j->waiting = false;
        j->handoff_at = c->now;
        job_send(c, j, "REQUEST-FAILOVER");
    } else if (j->state == MIGRATION_STATE_COMMITTING) {
        while_committing(c, j);
    } else if (j->state == MIGRATION_STATE_CLAIMING && !j->saving) {
        job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    }
}
