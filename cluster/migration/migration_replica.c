/* Atomic slot migration on replicas, and what becomes of a job when a node changes its role or restarts.
 *
 * A replica learns about its master's jobs from the replication stream. It keeps a job until the cluster bus shows the
 * outcome, so that it can complete the job if it replaces the master before then. */
#include "cluster/migration/migration_job.h"

#include <stdio.h>

#include "common/assert.h"

/* The decision to import counts only together with the data that preceded it. A master that restarts, or a sibling
 * that takes over, has another history, in which the copy may have been deleted. */
static bool decision_holds(const struct cluster *c, const struct job *j)
{
    return j->decided && (j->exports || j->history == c->repl.id);
}

/* ---- the replication stream ---- */

/* The job is over on the master. The new owner's claim may never arrive, because the slots can move on at once.
 * A replica that has restarted from old files replays jobs that ended long ago, so it does not report their result. */
static void settle(struct cluster *c, struct job *j, bool success)
{
    if (!success)
        return job_end(c, j, MIGRATION_STATE_FAILED, "The master no longer has this job");
    job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    struct cluster_node *master = c->me->master, *to = j->exports ? job_peer_master(c, j) : master;
    if (!node_is(master, CLUSTER_NODE_MASTER))
        return; /* it relays the stream of another master, which this node is about to follow */
    JOB_EACH_SLOT(j, s)
    {
        if (j->exports != (slot_owner(c, s) == master))
            continue;
        (j->exports ? slot_export : slot_assign)(c, s, to);
        bit_set(c->migrations.inferred, s);
        if (!j->exports && c->election.state == ELECTION_ASKING)
            election_stop(c); /* the voters have not checked this slot, which may have moved on long ago */
    }
}

static void take_record(struct cluster *c, const struct parts *p, bool exports)
{
    if (!p->node[0] || !p->ranges.n)
        return;
    EACH_JOB(c, old)
    if (bits_overlap(old->slots, p->ranges.slots))
        settle(c, old, decision_holds(c, old));
    struct job *j = job_new(c, MIGRATION_STATE_ON_MASTER, exports, p->name, p->node, &p->ranges);
    j->ouro = p->ouro;
    j->classic = p->classic;
    JOB_EACH_SLOT(j, s)
    (exports ? possession_gain : possession_lose)(c, s);
    if (exports)
        save_now(c);
    else
        save_durable(c); /* for the same reasons as on the target */
}

/* The master serves the slots again, and may fail before it says so on the bus. This replica may have heard a claim
 * that the target's shard has since withdrawn. */
static void note_resumed(struct cluster *c, const struct job *j)
{
    struct cluster_node *master = c->me->master;
    bool may_return = j->master_owned && node_is(master, CLUSTER_NODE_MASTER) && !c->repl.strong.on;
    JOB_EACH_SLOT(j, s)
    {
        const struct cluster_node *owner = slot_owner(c, s);
        if (owner == master) {
            bit_clear(c->unclaimed, s);
        } else if (may_return && bit_get(c->unclaimed, s) && !bit_get(c->migrations.granted, s) &&
                   (!owner || job_is_peer(j, owner))) {
            slot_assign(c, s, master);
            possession_gain(c, s);
            bit_set(c->migrations.inferred, s);
        }
    }
}

static void take_finish(struct cluster *c, struct job *j, const struct parts *p)
{
    char message[JOB_MESSAGE_MAX];
    if (bytes_is(p->state, "SUCCESS")) {
        j->decided = true;
        j->history = c->repl.id;
        j->decided_epoch = p->epoch;
        j->since = c->now;
        JOB_EACH_SLOT(j, s)
        (j->exports ? possession_lose : possession_gain)(c, s);
        if (j->classic && !j->exports)
            possession_save_slot(c, (unsigned)j->ranges[0].first);
        if (p->epoch > c->current_epoch)
            c->current_epoch = p->epoch;
        if (j->exports)
            save_later(c);
        return;
    }
    if (j->exports)
        note_resumed(c, j);
    snprintf(message, sizeof message, "%.*s", (int)(p->message.n < sizeof message ? p->message.n : sizeof message),
             p->message.n ? p->message.p : "");
    job_end(c, j, MIGRATION_STATE_FAILED, message);
}

/* The master has the keys of these slots, and may be replaced before it has reclaimed them (split.c). */
static void take_orphans(struct cluster *c, struct words w)
{
    struct range_list ranges;
    bool valid = words_take_ranges(c, &w, false, &ranges);
    c->out->reply = (struct cluster_reply){ 0 };
    if (!valid)
        return;
    EACH_JOB(c, j)
    if (!j->exports && !decision_holds(c, j) && bits_overlap(j->slots, ranges.slots))
        settle(c, j, false); /* After a promotion, this outdated import would delete the keys. */
    EACH_BIT(ranges.slots, s)
    if (!slot_owner(c, s) && !job_of_slot(c, s))
        possession_gain(c, s);
    save_later(c);
}

/* A Valkey master relays all messages of its link. Those that only concern the link are ignored. */
void replica_message(struct cluster *c, struct words w)
{
    struct parts p;
    if (c->ownership.live && !(w.n && (bytes_is(w.v[0], "ESTABLISH") || bytes_is(w.v[0], "FINISH"))))
        return;
    if (w.n > 1 && words_take(&w, "RECEIPT")) {
        if (receipts_read(c, w.v[0]))
            save_later(c);
        return;
    }
    if (words_take(&w, "UNOWNED"))
        return take_orphans(c, w);
    bool imports = words_take(&w, "ESTABLISH"), exports = !imports && words_take(&w, "EXPORT");
    bool known = imports || exports || words_take(&w, "FINISH");
    bool valid = known && c->me->master && words_take_parts(c, &w, false, &p) && p.name[0];
    c->out->reply = (struct cluster_reply){ 0 };
    if (!valid)
        return;
    struct job *j = job_named(c, bytes_of_str(p.name));
    if (!j && (imports || exports))
        take_record(c, &p, exports);
    else if (j && !imports && c->ownership.live)
        handoff_finished(c, j, bytes_is(p.state, "SUCCESS"));
    else if (j && !imports && !exports)
        take_finish(c, j, &p);
}

/* ---- the cluster bus ---- */

/* The master has neither the job nor the slots of a decided import. If a failover has dropped them, this shard has
 * their only copy, so this replica must be able to reclaim them (split.c). Any other claim still takes them away. */
static void keep_dropped_import(struct cluster *c, const struct job *j)
{
    bool succeeded = receipts_have(c, j->name);
    JOB_EACH_SLOT(j, s)
    {
        const struct cluster_node *owner = slot_owner(c, s);
        bool has_left_source = !owner || (job_is_peer(j, owner) && (succeeded || slot_is_disowned(c, s)));
        if (!bit_get(c->unclaimed, s) || !has_left_source)
            continue;
        slot_vacate(c, s);
        possession_gain(c, s);
    }
}

/* A full sync skips the end of a job, and a master that restarts forgets its imports. */
void replica_heard(struct cluster *c, struct job *j, const uint8_t *claimed, const uint8_t *busy)
{
    const struct cluster_node *master = c->me->master;
    if (!master->proves || master->proved_at <= j->since || (busy && bits_overlap(busy, j->slots)))
        return;
    bool has_slots = bits_overlap(claimed, j->slots);
    if (j->classic && !j->exports && !has_slots && !c->repl.link_up) {
        j->abandoned = true;
        return; /* The slot stays open for importing, so only the job tells a promoted node to delete the copy. */
    }
    if (has_slots && !j->exports)
        job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    else
        settle(c, j, j->exports && !has_slots);
    if (!has_slots && !j->exports && decision_holds(c, j) && !c->repl.strong.on)
        keep_dropped_import(c, j);
}

/* The master has claimed these slots under an epoch that it took after their export, so they have returned. The old job
 * would hide that this replica lacks their keys, and would give them to its target after a promotion. */
void cluster_jobs_master_claims(struct cluster *c, uint64_t epoch, const uint8_t *slots)
{
    EACH_JOB(c, j)
    {
        bool is_older = j->exports && j->decided_epoch && j->decided_epoch < epoch && !c->repl.strong.on;
        if (is_older && bits_overlap(j->slots, slots) && !job_narrow(c, j, slots))
            job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    }
}

/* A replayed export can name an owner that gave the slots away long ago. Once it has failed, it cannot say so. */
void replica_doubt_failed_owners(struct cluster *c)
{
    EACH_BIT(c->migrations.inferred, s)
    {
        const struct cluster_node *owner = slot_owner(c, s);
        if (!owner || !node_is(owner, CLUSTER_NODE_FAIL) || same_shard(owner, c->me) || bit_get(c->unclaimed, s))
            continue;
        bit_set(c->unclaimed, s);
        c->slots_version++;
        save_later(c);
    }
}

/* ---- changes of role ---- */

/* The job was begun by this node's former master, or by this node before it restarted. */
static void adopt(struct cluster *c, struct job *j, const char *reason)
{
    if (j->exports && j->decided) {
        j->decided = false; /* so that the replicas are told again */
        source_yield(c, j, job_peer_master(c, j));
    } else if (!j->exports && job_slots_of(c, j, c->me) == j->n_slots) {
        job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    } else if (j->exports || decision_holds(c, j) || (j->resumed && j->decided)) {
        resolve_begin(c, j);
    } else {
        job_end(c, j, MIGRATION_STATE_FAILED, reason);
    }
}

void cluster_jobs_history_renamed(struct cluster *c, uint64_t old_id)
{
    EACH_JOB(c, j)
    if (j->history == old_id)
        j->history = c->repl.id;
}

/* This node may have learned on the cluster bus that a decided import failed, and is about to delete the copy. Its
 * backlog still has the decision, which a sibling would replay under the new replication ID. */
bool replica_must_revoke(const struct cluster *c, const struct job *j)
{
    return j->state == MIGRATION_STATE_FAILED && !j->exports && decision_holds(c, j);
}

static void revoke_decisions(struct cluster *c)
{
    for (size_t i = 0; i < c->migrations.all.n; i++) {
        struct job *j = c->migrations.all.v[i];
        if (replica_must_revoke(c, j) && !job_slots_of(c, j, c->me) && !job_named(c, bytes_of_str(j->name)))
            job_tell_finish(c, j, MIGRATION_REPLICATE, false);
    }
}

/* No barrier stops the election against a master that has lost data. If it has served since, it may have ended an
 * export and granted the slots to another shard. Its frames name a lineage until it serves (data.c). */
static bool may_have_missed_export(const struct cluster *c, const struct cluster_node *master)
{
    return c->repl.master_lost && !master->lineage;
}

void cluster_jobs_promoted(struct cluster *c, const struct cluster_node *old_master)
{
    revoke_decisions(c);
    EACH_JOB(c, j)
    {
        j->may_be_stale |= j->exports && may_have_missed_export(c, old_master);
        adopt(c, j, "A failover occurred during slot import");
    }
}

/* An export must be withheld from the first frame on. An import waits until its keys can be deleted. */
void cluster_jobs_started(struct cluster *c)
{
    EACH_JOB(c, j)
    if (j->exports && node_is(c->me, CLUSTER_NODE_MASTER))
        resolve_begin(c, j);
}

/* If slots return soon after they left, the table may show the master as their owner only because it is outdated. */
static bool bus_shows_success(const struct cluster *c, const struct job *j, const struct cluster_node *master)
{
    unsigned owned = job_slots_of(c, j, master);
    if (j->exports)
        return owned == 0;
    return owned == j->n_slots && master->proved_at >= j->since && !bits_overlap(j->slots, c->unclaimed);
}

/* Whether a master of another shard has claimed the slots of this export since the replica learned about it. */
static bool has_new_owner(const struct cluster *c, const struct job *j)
{
    JOB_EACH_SLOT(j, s)
    {
        const struct cluster_node *owner = slot_owner(c, s);
        if (!owner || same_shard(owner, c->me) || bit_get(c->unclaimed, s) || owner->proved_at <= j->since ||
            owner->config_epoch <= j->owner_epoch)
            return false;
    }
    return true;
}

/* A master that has failed or was demoted may never report the end of an export. That the table does not show it as
 * the owner proves nothing if the table never did during the job, or if its slots were cleared when it was demoted. */
static bool has_succeeded(const struct cluster *c, const struct job *j, const struct cluster_node *master)
{
    bool demoted = !node_is(master, CLUSTER_NODE_MASTER), failed = node_is(master, CLUSTER_NODE_FAIL);
    if (j->decided || (j->exports && failed && j->master_owned))
        return bus_shows_success(c, j, master);
    return j->exports && (failed || demoted) && has_new_owner(c, j);
}

void replica_step(struct cluster *c, struct job *j)
{
    const struct cluster_node *master = c->me->master;
    j->master_owned = j->master_owned || (j->exports && job_slots_of(c, j, master ? master : c->me));
    if (node_is(c->me, CLUSTER_NODE_MASTER)) {
        if (c->loaded && !cluster_holds_back(c) && strong_may_delete(c))
            adopt(c, j, "Process restarted");
    } else if (master && has_succeeded(c, j, master)) {
        job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    }
}

static bool went_to_peer(const struct cluster *c, const struct job *j)
{
    const struct cluster_node *owner = slot_owner(c, (unsigned)j->ranges[0].first);
    return j->exports && owner && job_is_peer(j, owner) && !same_shard(owner, c->me);
}

/* Within the shard, a grant or a decision stays on record with its keys, because this node could be elected again
 * before it has synced. */
static void demote(struct cluster *c, struct job *j, bool stays_in_shard)
{
    bool decided = j->state == MIGRATION_STATE_COMMITTING || j->state == MIGRATION_STATE_RESOLVING;
    bool claimed = c->repl.strong.on && stays_in_shard && j->state == MIGRATION_STATE_CLAIMING;
    j->resumed = false;
    job_close(c, j); /* the new master decides now, so this node must not report an outcome */
    if (claimed || (went_to_peer(c, j) && (job_withholds(j) || j->state == MIGRATION_STATE_ON_MASTER))) {
        job_end(c, j, MIGRATION_STATE_SUCCESS, "");
    } else if (stays_in_shard && (job_withholds(j) || decided)) {
        job_enter(c, j, MIGRATION_STATE_ON_MASTER);
        j->master_owned = true;
    } else if (!stays_in_shard || j->state != MIGRATION_STATE_ON_MASTER) {
        job_end(c, j, MIGRATION_STATE_FAILED,
                j->exports ? "Slots are no longer owned by myself" : "A failover occurred during slot import");
    }
}

void cluster_jobs_demoted(struct cluster *c, bool stays_in_shard)
{
    if (!c->me->master) /* its successor may not complete those imports, and sends its own receipts if it does */
        c->receipts.n = 0;
    EACH_JOB(c, j)
    demote(c, j, stays_in_shard);
}

bool cluster_jobs_importing(const struct cluster *c)
{
    EACH_JOB(c, j)
    if (!j->exports)
        return true;
    return false;
}

bool cluster_jobs_completing(const struct cluster *c)
{
    EACH_JOB(c, j)
    if (!j->exports && j->inherited && j->decided)
        return true;
    return false;
}
