/* Stops and resumes the code that infers ownership from gossip, when an ownership map begins or ends. */
#include "cluster/migration/migration_job.h"

/* Nothing is under way that could change an owner without the map. A vote counts until its election expires. */
bool inference_is_idle(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->voted_at && c->now - c->nodes[i]->voted_at < election_timeout(c))
            return false;
    bool stands = c->election.state == ELECTION_ASKING || c->election.state == ELECTION_PROMOTING;
    return (!c->migrations.n_running || c->me->master) && !stands && !c->manual.end;
}

void inference_stop(struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        c->nodes[i]->barrier = (struct barrier){ 0 };
        c->nodes[i]->vote_epoch = 0;
        c->nodes[i]->has_jobs = c->nodes[i]->deposed = c->nodes[i]->succeeded_me = false;
    }
    memset(c->unclaimed, 0, WIRE_SLOTS);
    memset(c->imported, 0, WIRE_SLOTS);
    memset(c->departed, 0, WIRE_SLOTS);
    memset(c->lost, 0, WIRE_SLOTS);
    memset(c->migrations.granted, 0, WIRE_SLOTS);
    memset(c->migrations.inferred, 0, WIRE_SLOTS);
    c->any_departed = c->any_lost = c->has_orphans = false;
    c->rivals.n = c->arrived.n = c->receipts.n = 0;
    c->import_offset = c->joined_at = 0;
    c->possession = (struct possession){ 0 };
    c->master_changed_shard &= !record_names_shard(c);
    c->record = (struct slot_record){ .published = c->record.published };
}

void inference_resume(struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    if (c->election.state == ELECTION_STANDING)
        election_stop(c);
    EACH_JOB(c, j) /* The commit that ends a map also decides every move. Without it, the two sides have to ask. */
    {
        if (!o->map->ended && (j->state == MIGRATION_STATE_GRANTED || j->state == MIGRATION_STATE_COMMITTING)) {
            j->decided = !j->exports;
            j->term = 0;
            job_close(c, j);
            resolve_begin(c, j);
        } else if (j->state != MIGRATION_STATE_ON_MASTER) {
            job_end(c, j, MIGRATION_STATE_FAILED, "The ownership map has ended");
        }
    }
    inference_stop(c);
    c->record.has_old_table = !o->map->ended;
    for (size_t i = 0; i < c->migrating.n; i++)
        if (c->repl.incarnation && protection_is_strong(c->migrating.v[i].node))
            bit_set(c->record.whole, c->migrating.v[i].slot);
    c->possession.recorded = c->me->master && !ownership_reaches_floor(c);
    possession_started(c);
    EACH_BIT(o->stale, s)
    {
        const struct cluster_node *owner = slot_owner(c, s);
        if (o->any_stale && o->map->ended && owner && !same_shard(owner, c->me))
            moves_note_departure(c, s);
    }
}
