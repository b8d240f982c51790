/* Keeps a replica that a handoff has skipped from being elected before the voters know the outcome.
 *
 * A job does not wait for a failed replica. If the master then fails too, that replica would claim slots that have left
 * or omit slots that have arrived, and no voter might know better. So the master first tells a majority which offset a
 * candidate needs. The answer that lifts this barrier also shows the master's new slots, and from then on the voter
 * corrects the candidate's slot table instead (see possession.c). */
#include "cluster/migration/migration_job.h"

static bool is_degraded(const struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes && !c->repl.strong.on; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n != c->me && same_shard(n, c->me) &&
            (n->master != c->me || node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL)))
            return true;
    }
    return false;
}

static void announce(struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i] != c->me && c->nodes[i]->echo)
            probe(c, c->nodes[i]);
}

static void raise_to(struct cluster *c, int64_t offset)
{
    if (offset > c->me->barrier.offset)
        c->me->barrier.offset = offset;
}

static bool majority_knows(struct cluster *c, const struct job *j)
{
    unsigned voters = 0;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        bool knows = n == c->me || n->proved_at > j->barrier_at;
        voters += knows && n->n_slots;
        if (!knows && !n->n_probes && node_is(n, CLUSTER_NODE_MASTER))
            probe(c, n);
    }
    return voters >= quorum(c);
}

bool barrier_permits(struct cluster *c, struct job *j)
{
    if (!j->barrier_at && !j->ticket && !is_degraded(c))
        return true;
    if (!j->barrier_at) {
        j->barrier_at = c->now;
        raise_to(c, j->sync_offset + 1);
        announce(c);
    }
    return majority_knows(c, j);
}

/* The barrier of an import stays until the replicas have passed it. If the slots had left the shard earlier, a replica
 * that missed both handoffs would take its old keys for current ones. */
void barrier_note_import(struct cluster *c, const struct job *j)
{
    if (j->barrier_at && j->sync_offset >= c->import_offset)
        c->import_offset = j->sync_offset + 1;
}

/* An offset from before the master's restart proves nothing. The low bits of a lineage are flags. */
static bool is_other_history(uint64_t lineage, uint64_t history)
{
    return lineage && history && (lineage ^ history) >> 2;
}

static bool shard_has_reached(const struct cluster *c, int64_t offset)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n != c->me && same_shard(n, c->me) && (n->offset < offset || is_other_history(n->lineage, c->repl.id)))
            return false;
    }
    return !is_degraded(c);
}

static bool imports_by_key(const struct cluster *c)
{
    for (size_t i = 0; i < c->importing.n; i++)
        if (!bit_get(c->migrations.busy, c->importing.v[i].slot))
            return true;
    return false;
}

bool moves_skip_replica(const struct cluster *c)
{
    return imports_by_key(c) && is_degraded(c);
}

static void note_progress(struct cluster *c)
{
    if (c->repl.link_up && c->repl.id != c->followed.history) {
        c->followed_before = c->followed;
        c->followed.history = c->repl.id;
    }
    if (c->repl.id == c->followed.history)
        c->followed.offset = c->repl.offset;
}

/* MIGRATE does not wait for a failed replica either, and no voter can tell which keys it has brought. */
void barrier_step(struct cluster *c)
{
    note_progress(c);
    bool by_key = !c->me->master && c->ok && imports_by_key(c), needed = by_key;
    int64_t before = c->me->barrier.offset;
    EACH_JOB(c, j)
    needed |= j->barrier_at && !c->me->master;
    if (c->import_offset && (c->me->master || shard_has_reached(c, c->import_offset)))
        c->import_offset = 0;
    if (!needed)
        c->me->barrier.offset = c->import_offset;
    else if (by_key && !before && is_degraded(c))
        raise_to(c, c->repl.offset - c->repl.quiet);
    if (before != c->me->barrier.offset)
        announce(c);
}

/* The words of WIRE_EXT_BARRIER. Only a candidate sends the last two. */
enum word { WORD_OFFSET, WORD_HISTORY, WORD_EARLIER_OFFSET, WORD_EARLIER_HISTORY };

struct bytes barrier_text(const struct cluster *c, uint64_t space[BARRIER_WORDS])
{
    space[WORD_OFFSET] = htobe64((uint64_t)c->me->barrier.offset);
    space[WORD_HISTORY] = htobe64(c->repl.id);
    space[WORD_EARLIER_OFFSET] = htobe64((uint64_t)c->followed_before.offset);
    space[WORD_EARLIER_HISTORY] = htobe64(c->followed_before.history);
    if (c->election.state == ELECTION_ASKING && c->followed_before.history && c->followed.history == c->repl.id)
        return bytes_of(space, BARRIER_WORDS * sizeof *space);
    return bytes_of(space, c->me->barrier.offset ? WORD_EARLIER_OFFSET * sizeof *space : 0);
}

/* Returns 0 if the frame does not have that word. */
static uint64_t word_in(const struct frame *f, enum word which)
{
    size_t at = 0;
    struct wire_ext x;
    uint64_t words[BARRIER_WORDS] = { 0 };
    if (wire_ext_find(f->ext, WIRE_EXT_BARRIER, &at, &x))
        memcpy(words, x.text.p, x.text.n < sizeof words ? x.text.n : sizeof words);
    return be64toh(words[which]);
}

static struct barrier barrier_in(const struct cluster *c, const struct frame *f)
{
    int64_t offset = (int64_t)(word_in(f, WORD_OFFSET) & INT64_MAX);
    return (struct barrier){ offset, c->now, offset ? word_in(f, WORD_HISTORY) : 0 };
}

/* A barrier is not lowered while the master has slots of which this node could not tell a candidate the new owner. */
void barrier_take(struct cluster *c, struct cluster_node *n, const struct frame *f, bool is_answer)
{
    struct barrier told = barrier_in(c, f);
    int64_t offset = told.offset;
    if (offset)
        n->barrier.history = told.history;
    if (offset == n->barrier.offset || (!is_answer && f->type != WIRE_PING))
        return;
    if (offset > n->barrier.offset) {
        n->barrier = told;
        (c->me->n_slots ? save_durable : save_later)(c);
    } else if (!is_answer || n->proved_at <= n->barrier.since) {
        probe(c, n);
    } else if (!slots_any_of(c, n, c->unclaimed)) {
        n->barrier.offset = offset;
        save_later(c);
    }
}

/* The candidate passed the barrier and then synced with a later process of its master, which this node has missed. */
static bool was_passed_earlier(const struct barrier *b, const struct frame *candidate)
{
    return b->history && word_in(candidate, WORD_EARLIER_HISTORY) == b->history &&
           (int64_t)word_in(candidate, WORD_EARLIER_OFFSET) >= b->offset;
}

bool barrier_stops(const struct cluster_node *master, const struct frame *candidate)
{
    if (master->barrier.offset && is_other_history(candidate->lineage, master->barrier.history))
        return !was_passed_earlier(&master->barrier, candidate);
    return (int64_t)candidate->offset < master->barrier.offset;
}
