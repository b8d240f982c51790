/* Atomic slot migration on the target: it receives a hidden copy of the slots, and claims them once they are granted.
 *
 * The replicas acknowledge the data before the target asks for the slots, so any of them can serve the slots later. */
#include "cluster/migration/migration_job.h"

/* Without a map, a source resumes writes on its own, so the claim has to reach it in time. */
#define CLAIM_MS (JOB_VALKEY_GRANT_MS / 2)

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
    if (bits_overlap(p->ranges.slots, c->migrations.busy) || job_named(c, bytes_of_str(p->name)))
        return "ERR Slot is already being imported on the target by a different migration";
    if (p->ranges.owner != source)
        return "ERR Target node does not agree about current slot ownership";
    return seats_refuse_data(c, c->me);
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
    if (classic)
        job_save(c, j); /* A restart must not take a partial copy for keys that MIGRATE has brought. */
    else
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
        bit_clear(c->departures.stale, s); /* a later deletion could hit the next copy */
        if (c->me->master || c->repl.loading || !c->loaded)
            departure_suspect(c, s); /* the master may fail before it has deleted them, or is still loading them */
    }
    if (node_is(c->me, CLUSTER_NODE_MASTER) && !c->repl.loading && c->loaded)
        act(c, CLUSTER_DROP_SLOT_KEYS)->drop.slots = slots;
}

/* ---- the handoff ---- */

void cluster_jobs_save_slot(struct cluster *c, unsigned slot)
{
    if (c->config.persistence == CLUSTER_PERSISTENCE_SNAPSHOTS)
        job_act(c, NULL, MIGRATION_SAVE_SLOT)->slot = slot;
}

/* A full sync empties a replica's memory, and its slot file may then be the only saved copy. */
static bool has_lost_data_to_sync(const struct cluster *c)
{
    return c->repl.loading || (!c->repl.link_up && !c->repl.lineage);
}

void target_finished(struct cluster *c, struct job *j, bool success)
{
    if (success && j->classic && c->me->master && !has_lost_data_to_sync(c))
        cluster_jobs_save_slot(c, (unsigned)j->ranges[0].first);
    if (success && c->config.persistence == CLUSTER_PERSISTENCE_SNAPSHOTS)
        job_act(c, NULL, MIGRATION_PERSIST);
    job_end(c, j, success ? MIGRATION_STATE_SUCCESS : MIGRATION_STATE_FAILED,
            success ? "" : "The import ended before the slots were moved");
}

/* The epoch is taken without an election, like that of CLUSTER SETSLOT NODE. It has to exceed the source's. */
static void claim(struct cluster *c, struct job *j, uint64_t source_epoch)
{
    job_enter(c, j, MIGRATION_STATE_CLAIMING);
    c->current_epoch = source_epoch > c->current_epoch ? source_epoch : c->current_epoch;
    c->me->config_epoch = c->current_epoch = epoch_max(c) + 1;
    JOB_EACH_SLOT(j, s)
    claims_transfer(c, s, c->me);
    job_save(c, j);
    broadcast_pong(c, NULL);
}

static bool take_grant(struct cluster *c, struct job *j, struct words w)
{
    struct parts p;
    if (!words_take_parts(c, &w, false, &p))
        return false;
    j->term = p.term;
    if ((p.term != 0) != c->ownership.live)
        job_end(c, j, MIGRATION_STATE_FAILED, "Only one of the two nodes uses the ownership map");
    else if (p.term)
        job_enter(c, j, MIGRATION_STATE_COMMITTING);
    else if (c->now - j->handoff_at > CLAIM_MS || !has_lease(c))
        job_end(c, j, MIGRATION_STATE_FAILED,
                "The slots were granted too late to claim them before the source resumes");
    else
        claim(c, j, p.epoch);
    return true;
}

static void persist_if(struct cluster *c, struct job *j, enum cluster_persistence at_least)
{
    j->persisting = c->config.persistence >= at_least;
    if (j->persisting)
        job_act(c, j, MIGRATION_PERSIST);
}

bool target_message(struct cluster *c, struct job *j, struct words w)
{
    if (j->state == MIGRATION_STATE_RECEIVING && words_take(&w, "SNAPSHOT-EOF")) {
        job_enter(c, j, MIGRATION_STATE_WAITING_FOR_PAUSED);
        if (j->classic && c->config.persistence == CLUSTER_PERSISTENCE_SNAPSHOTS)
            job_record_copy_end(c, j);
        job_sync(c, j); /* the replicas catch up now, and not while writes are held */
        persist_if(c, j, CLUSTER_PERSISTENCE_SNAPSHOTS);
    } else if (j->state == MIGRATION_STATE_WAITING_FOR_PAUSED && words_take(&w, "PAUSED")) {
        job_enter(c, j, MIGRATION_STATE_REQUESTED);
        j->copy_end = change_position(c);
        job_sync(c, j);
        /* The source may have synced the writes that followed the copy. A snapshot would hold clients too long. */
        persist_if(c, j, CLUSTER_PERSISTENCE_AOF);
        if (!j->ouro && node_find(c, j->peer))
            probe(c, node_find(c, j->peer)); /* see knows_source_epoch */
    } else {
        return j->state == MIGRATION_STATE_REQUESTED && !j->waiting && words_take(&w, "FAILOVER-GRANTED") &&
               take_grant(c, j, w);
    }
    return true;
}

/* The claim has to exceed the source's config epoch. Valkey's grant does not name it, so the cluster bus must. */
static bool knows_source_epoch(const struct cluster *c, const struct job *j)
{
    const struct cluster_node *source = node_find(c, j->peer);
    return j->ouro || (source && source->proved_at >= j->since);
}

void target_step(struct cluster *c, struct job *j)
{
    bool due = job_is_due(c, j);
    if (j->state == MIGRATION_STATE_WAITING_FOR_PAUSED && due && !handoff_awaits_votes(c, j)) {
        j->waiting = false;
        job_send(c, j, "REQUEST-PAUSE");
    } else if (j->state == MIGRATION_STATE_REQUESTED && due && knows_source_epoch(c, j)) {
        j->waiting = false;
        j->handoff_at = c->now;
        job_send(c, j, "REQUEST-FAILOVER");
    } else if (j->state == MIGRATION_STATE_CLAIMING && !j->saving) {
        target_finished(c, j, true);
    }
}
