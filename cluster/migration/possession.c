/* Tracks the slots whose keys this node lacks, so that no automatic election gives it slots without their data.
 *
 * The slot table cannot tell, because it follows the cluster bus, while keys arrive through replication. A slot counts
 * as lacking from when another shard owns it. A replica has its keys again when the replication stream completes their
 * import, or when it reaches an offset at which its master owned the slot. In strong mode, the membership decides. */
#include "cluster/migration/migration_job.h"

void possession_reset(struct cluster *c)
{
    struct possession *p = &c->possession;
    const struct cluster_node *mine = c->me->master ? c->me->master : c->me;
    memcpy(p->lacking, c->unclaimed, WIRE_SLOTS);
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        for (unsigned w = n->first_word; n->n_slots && w <= n->last_word; w++) {
            uint64_t lacking = bits_word(p->lacking, w), owned = slots_word(c, n, w);
            bits_set_word(p->lacking, w, n == mine ? lacking & ~owned : lacking | owned);
        }
    }
    p->expects = p->gained = false;
    p->changed = true;
}

/* The migration file does not say which keys the data files lack. */
void possession_started(struct cluster *c)
{
    possession_reset(c);
    c->possession.started_behind = c->possession.recorded && c->me->master;
    if (c->possession.started_behind)
        memset(c->possession.lacking, 0xff, WIRE_SLOTS);
    EACH_BIT(c->possession.kept, s)
    if (!slot_owner(c, s))
        bit_clear(c->possession.lacking, s);
}

/* After an election despite that doubt, this node's files are the best that its shard has. */
void possession_promoted(struct cluster *c, const struct cluster_node *old)
{
    struct possession *p = &c->possession;
    for (unsigned w = 0; p->started_behind && w < SLOT_WORDS; w++)
        bits_set_word(p->lacking, w, bits_word(p->lacking, w) & ~slots_word(c, old, w));
    p->started_behind = false;
}

void possession_gain(struct cluster *c, unsigned slot)
{
    struct possession *p = &c->possession;
    if (bit_get(p->lacking, slot))
        p->gained = p->changed = true;
    bit_clear(p->lacking, slot);
    bit_clear(p->doubtful, slot);
}

/* A restart forgets how the keys got here. If their slot has no owner, they may be its only copy. */
void possession_recall(struct cluster *c)
{
    struct possession *p = &c->possession;
    if (c->me->master || !bits_overlap(c->departed, c->unclaimed))
        return;
    EACH_BIT(c->departed, s)
    {
        if (slot_owner(c, s) || !bit_get(p->loaded, s) || !bit_get(p->lacking, s) || job_of_slot(c, s))
            continue;
        bit_clear(p->lacking, s);
        bit_set(p->doubtful, s);
    }
}

void possession_save_slot(struct cluster *c, unsigned slot)
{
    if (c->config.persistence == CLUSTER_PERSISTENCE_SNAPSHOTS)
        job_act(c, NULL, MIGRATION_SAVE_SLOT)->slot = slot;
}

bool migration_may_restore(const struct cluster *c)
{
    return c->loaded && !c->me->master && !cluster_holds_back(c) && !c->repl.strong.needs_successor;
}

void possession_lose(struct cluster *c, unsigned slot)
{
    bit_set(c->possession.lacking, slot);
    bit_clear(c->possession.expected, slot);
    c->possession.changed = true;
}

/* The source of a completed import can fail over before the claim of this shard arrives. */
void possession_assigned(struct cluster *c, unsigned slot, const struct cluster_node *owner)
{
    const struct job *j = job_of_slot(c, slot);
    bool arrives = j ? !j->exports && j->decided : bit_get(c->imported, slot) && move_get(&c->importing, slot);
    if (owner == c->me)
        possession_gain(c, slot);
    else if (owner && !same_shard(owner, c->me) && !arrives)
        possession_lose(c, slot);
}

/* The replication link can outlive the master's process, and the offsets of its next process are not comparable. */
static bool follows_this_process(const struct cluster *c, const struct cluster_node *master)
{
    return c->repl.link_up && (!master->lineage || master->lineage == c->repl.id) && master->to &&
           c->repl.heard >= master->to->created;
}

/* Under constant writes, a replica may never reach its master's latest offset, so an earlier one is kept. */
void possession_heard(struct cluster *c, const struct cluster_node *n)
{
    struct possession *p = &c->possession;
    if (n != c->me->master || !follows_this_process(c, n) || (p->expects && p->expected_offset <= n->offset) ||
        !slots_any_of(c, n, p->lacking))
        return;
    slots_bitmap(c, n, p->expected);
    for (size_t i = 0; i < WIRE_SLOTS; i++)
        p->expected[i] &= (uint8_t)(~c->unclaimed[i] | c->migrations.granted[i]);
    p->expected_offset = n->offset;
    p->expected_id = c->repl.id;
    p->expects = true;
}

/* A promoted replica gives up the slots of a successful export, and does not take those that were disowned. */
static bool is_behind(const struct cluster *c)
{
    const struct cluster_node *master = c->me->master;
    if (!master || c->repl.strong.on || !slots_any_of(c, master, c->possession.lacking))
        return false;
    EACH_BIT(c->possession.lacking, s)
    {
        if (slot_owner(c, s) != master || slot_is_disowned(c, s))
            continue;
        const struct job *j = job_of_slot(c, s);
        if (!j || !j->exports || !j->decided)
            return true;
    }
    return false;
}

/* A master that restarts without data which this replica still has cannot have kept the later imports either. */
bool possession_bars_election(const struct cluster *c)
{
    return !c->repl.master_lost && is_behind(c);
}

/* If that master has served since, it may have imported them afterward. Both datasets survive as two shards. */
bool possession_leaves_slots(const struct cluster *c)
{
    return c->repl.master_lost && !c->manual.end && !c->possession.started_behind && c->me->master->serves &&
           is_behind(c);
}

/* The table may show the master as the owner from before the slot left, so the import has to find its outcome. */
static bool is_returning(const struct cluster *c, unsigned slot)
{
    const struct job *j = c->repl.strong.on ? NULL : job_of_slot(c, slot);
    return j && !j->exports && j->decided && j->history == c->repl.id &&
           (bit_get(c->unclaimed, slot) || slot_owner(c, slot)->config_epoch < j->decided_epoch);
}

/* No barrier stops the election against a master that has lost data, and no job waits for a node that has just joined
 * the shard. In both cases, this node may have missed a running export. */
bool possession_inherits(const struct cluster *c, unsigned slot, bool leaves_slots)
{
    if (is_returning(c, slot))
        return false;
    bool missed_export = (c->repl.master_lost || c->foreign_data) && bit_get(c->unclaimed, slot) &&
                         bit_get(c->migrations.granted, slot) && !bit_get(c->migrations.busy, slot);
    return !slot_is_disowned(c, slot) && !missed_export && !(leaves_slots && bit_get(c->possession.lacking, slot));
}

void possession_step(struct cluster *c)
{
    struct possession *p = &c->possession;
    p->expects &= p->expected_id == c->repl.id && c->me->master;
    if (p->expects && c->repl.offset >= p->expected_offset) {
        p->expects = p->started_behind = false;
        EACH_BIT(p->expected, s)
        possession_gain(c, s);
    }
    if (p->gained && c->config.persistence == CLUSTER_PERSISTENCE_SNAPSHOTS)
        p->unsaved = job_act(c, NULL, MIGRATION_PERSIST)->ticket = ++c->migrations.last_ticket;
    if (p->changed || p->slots_version != c->slots_version)
        p->behind = is_behind(c);
    p->slots_version = c->slots_version;
    p->gained = p->changed = false;
    bool incomplete = p->behind || (p->unsaved && c->me->master && !c->repl.strong.on);
    if (incomplete != p->recorded)
        save_later(c);
    p->recorded = incomplete;
}

void possession_cron(struct cluster *c)
{
    possession_recall(c);
    c->possession.changed |= c->possession.behind;
    if (c->possession.behind && c->me->master && c->repl.link_up)
        probe(c, c->me->master);
}
