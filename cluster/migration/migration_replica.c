/* Atomic slot migration on replicas, and what becomes of a job when a node changes its role or restarts.
 *
 * A replica learns about its master's imports from the replication stream, and hides their keys until they end. */
#include "cluster/migration/migration_job.h"

static void take_import(struct cluster *c, const struct parts *p)
{
    EACH_JOB(c, old)
    if (bits_overlap(old->slots, p->ranges.slots))
        target_finished(c, old, old->decided);
    struct job *j = job_new(c, MIGRATION_STATE_ON_MASTER, false, p->name, p->node, &p->ranges);
    j->classic = p->classic;
    j->history = c->repl.id;
    if (j->classic)
        save_durable(c); /* for the same reason as on the target */
}

/* Without a map, a successful job stays until the master's claim arrives, so that a promotion can complete it. */
static void take_finish(struct cluster *c, struct job *j, const struct parts *p)
{
    j->decided = bytes_is(p->state, "SUCCESS");
    j->since = c->now;
    j->owner_epoch = p->epoch ? p->epoch : EPOCH_MAX;
    if (c->ownership.live || !j->decided)
        return target_finished(c, j, j->decided);
    c->current_epoch = p->epoch > c->current_epoch ? p->epoch : c->current_epoch;
    probe(c, c->me->master);
}

/* A slot file has no replication position, so a replica with a newer snapshot replaces its master after a power
 * failure. It therefore needs its own file before it acknowledges the copy. */
static void take_copy_end(struct cluster *c, struct job *j)
{
    if (j->classic)
        cluster_jobs_save_slot(c, (unsigned)j->ranges[0].first);
}

/* A Valkey master relays all messages of its link, and earlier releases report exports. Those are ignored. */
void replica_message(struct cluster *c, struct words w)
{
    struct parts p;
    bool begins = words_take(&w, "ESTABLISH"), copied = !begins && words_take(&w, "SNAPSHOT-EOF");
    bool known = begins || copied || words_take(&w, "FINISH");
    bool valid = known && c->me->master && words_take_parts(c, &w, false, &p) && p.name[0];
    c->out->reply = (struct cluster_reply){ 0 };
    if (!valid)
        return;
    struct job *j = job_named(c, bytes_of_str(p.name));
    if (j)
        j->history = c->repl.id;
    if (j && copied)
        take_copy_end(c, j);
    else if (j && !begins)
        take_finish(c, j, &p);
    else if (!j && begins && p.node[0] && p.ranges.n)
        take_import(c, &p);
}

/* A full sync skips the end of a job, and a master that restarts forgets its imports. */
void cluster_jobs_master_answered(struct cluster *c, msec_t asked_at)
{
    const struct cluster_node *master = c->me->master;
    const struct ownership_peer *p = &master->ownership;
    bool reports = p->support & WIRE_MAP_SPEAKS && ownership_support(c);
    EACH_JOB(c, j)
    {
        bool has_slots = job_slots_of(c, j, master) > 0;
        bool is_over = reports ? !(p->said.flags & NOTE_IMPORTS)
                               : j->history != c->repl.id || (j->decided && asked_at > j->since + JOB_HANDOFF_MS);
        if (asked_at > j->since && (has_slots || (is_over && c->repl.link_up)))
            target_finished(c, j, has_slots);
    }
}

/* If the source has a higher epoch than the claim, the slots may have returned to it. */
void cluster_jobs_promoted(struct cluster *c)
{
    EACH_JOB(c, j)
    JOB_EACH_SLOT(j, s)
    {
        const struct cluster_node *owner = slot_owner(c, s);
        if (j->decided && (!owner || (job_is_peer(j, owner) && owner->config_epoch <= j->owner_epoch)))
            claims_transfer(c, s, c->me);
    }
}

/* An export comes from the files of an earlier release, which may have granted the slots. */
void replica_step(struct cluster *c, struct job *j)
{
    bool has_slots = job_slots_of(c, j, c->me->master ? c->me->master : c->me) > 0;
    if (j->exports)
        job_enter(c, j, MIGRATION_STATE_GRANTED);
    else if (c->me->master ? j->decided && has_slots : migration_may_restore(c) && !c->repl.follows)
        target_finished(c, j, has_slots);
}

void cluster_jobs_demoted(struct cluster *c, bool stays_in_shard)
{
    EACH_JOB(c, j)
    {
        job_close(c, j); /* The new master decides now, so this node must not report an outcome. */
        if (j->state == MIGRATION_STATE_CLAIMING || (job_withholds(j) && !stays_in_shard && !c->me->n_slots))
            job_end(c, j, MIGRATION_STATE_SUCCESS, "");
        else if (!stays_in_shard || j->state != MIGRATION_STATE_ON_MASTER)
            job_end(c, j, MIGRATION_STATE_FAILED,
                    j->exports ? "Slots are no longer owned by myself" : "A failover occurred during slot import");
    }
}

bool cluster_jobs_importing(const struct cluster *c)
{
    EACH_JOB(c, j)
    if (!j->exports)
        return true;
    return false;
}
