/* A nodes.conf whose node lines were edited, so that they contradict its ownership map.
 *
 * The edit is an operator's order, which rounds.c commits or forces like any other. Until a map satisfies it, the slot
 * table is the order: no map overwrites the edited slots or this node's role, and the node takes no term.
 *
 * Applying one file's edit against the others would take slots from the nodes that have their keys. So if the nodes do
 * not confirm it, this one leaves the map, and config epochs decide. The file keeps the old map until the node serves,
 * so that a refused edit can be undone. */
#include "cluster/machine.h"

enum { STARTUP_MS = 2000 }; /* for the other edited nodes to start */

static const char *owner_in(const struct ownership_map *m, unsigned slot)
{
    return map_owner(m, slot) ? map_owner(m, slot)->master : "";
}

/* FORGET and DELSLOTS leave the slots of other nodes unassigned in the table, so that is no edit. */
static bool is_edited(const struct cluster *c, const struct ownership_map *m, unsigned slot)
{
    const struct cluster_node *owner = slot_owner(c, slot);
    return owner ? strcmp(owner_in(m, slot), owner->name) != 0 : strcmp(owner_in(m, slot), c->me->name) == 0;
}

/* Returns CLUSTER_SLOTS if the map satisfies the edit. */
static unsigned first_edited(const struct cluster *c, const struct ownership_map *m)
{
    unsigned slot = 0;
    while (slot < CLUSTER_SLOTS && !is_edited(c, m, slot))
        slot++;
    return slot;
}

/* Returns true if the lines of so many voters were deleted that the others are no majority. */
static bool lacks_voters(const struct cluster *c, const struct ownership_map *m)
{
    unsigned known = 0;
    for (size_t i = 0; i < map_places(m); i++)
        known += voter_at(c, m, i) != NULL;
    return !voters_are_majority(m, known);
}

/* Tools that rewrite the node lines may drop their shard IDs. A replica that was given slots replaces its master,
 * unless that master has slots too. */
static const char *shard_of(const struct cluster *c, const struct ownership_map *m, const struct cluster_node *n)
{
    const struct map_line *named = map_naming(m, n->name);
    return named ? named->shard : claims_shard_owner(c, n) ? n->name : n->shard;
}

/* ---- at startup ---- */

bool edits_accept(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    if (!o->live)
        return true;
    unsigned slot = first_edited(c, o->map);
    o->edited = slot < CLUSTER_SLOTS;
    if (o->edited && c->strong_shard.id) {
        buf_clear(&c->text);
        (void)buf_printf(&c->text,
                         "the node lines give slot %u another owner than the line \"vars ownershipMap\", and in strong "
                         "mode that can lose acknowledged writes. Undo the edit, or accept the risk by deleting that "
                         "line from the nodes.conf of every node",
                         slot);
        return false;
    }
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->n_slots)
            node_set_shard(c, c->nodes[i], shard_of(c, o->map, c->nodes[i]));
    return true;
}

static void leave_map(struct cluster *c, const char *why)
{
    trace(c, CLUSTER_TRACE_WARNING, "The edit in nodes.conf cannot be committed, because %s.", why);
    ownership_leave(c);
}

/* Slots that have no owner in the table, such as those of deleted lines, may be claimed by another file. */
static bool omits_slots(const struct cluster *c)
{
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++)
        if (map_owner(c->ownership.map, s) && !slot_owner(c, s))
            return true;
    return false;
}

void edits_start(struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    c->ownership.edited_at = c->now;
    if (c->ownership.edited)
        return trace(c, CLUSTER_TRACE_WARNING,
                     "The slots in nodes.conf were edited and differ from its line \"vars ownershipMap\". Using the "
                     "edited slots.");
    if (!c->ownership.live || !c->me->n_slots || !lacks_voters(c, m))
        return;
    if (!c->strong_shard.id)
        return leave_map(c, "it removes too many voters");
    for (size_t i = 0; i < map_places(m); i++)
        if (map_voter(m, i) && !voter_at(c, m, i))
            trace(c, CLUSTER_TRACE_WARNING,
                  "This node needs the vote of a node that has no line in nodes.conf. If that node is gone for "
                  "good, run CLUSTER FORGET %.40s",
                  map_voter(m, i));
}

/* ---- the order ---- */

/* Finds the slots that the edit gives to `n`. */
static bool find_gains(const struct cluster *c, const struct cluster_node *n, uint8_t ret[WIRE_SLOTS])
{
    memset(ret, 0, WIRE_SLOTS);
    for (unsigned first = 0, last; first < CLUSTER_SLOTS; first = last + 1) {
        last = owners_run_end(c->owner, first);
        for (unsigned s = first; s <= last && slot_owner(c, s) == n; s++)
            if (is_edited(c, c->ownership.map, s))
                bit_set(ret, s);
    }
    return bits_overlap(ret, ret);
}

/* Each node gets the time to contradict the edit, and those that gain slots must confirm it. */
static bool is_confirmed(const struct cluster *c, bool *ret_is_probing)
{
    uint8_t slots[WIRE_SLOTS];
    bool lacks_owner = false;
    *ret_is_probing = false;
    for (size_t i = 0; i < c->n_nodes && !lacks_owner; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n == c->me || n->ownership.confirms_edit || node_is(n, CLUSTER_NODE_HANDSHAKE))
            continue;
        if (!node_is(n, CLUSTER_NODE_NOADDR) && voters_reach(c, n, VOTERS_ANSWERING))
            *ret_is_probing = true;
        else
            lacks_owner = n->n_slots && find_gains(c, n, slots);
    }
    return !lacks_owner && !*ret_is_probing;
}

bool edits_are_due(const struct cluster *c)
{
    return c->ownership.edited && is_confirmed(c, &(bool){ false }) && !voters_include_strong(c) && !omits_slots(c);
}

void edits_write(const struct cluster *c, const struct ownership_map *base, struct buf *b)
{
    uint64_t epoch = change_epoch(c, base);
    uint8_t slots[WIRE_SLOTS];
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (!n->n_slots || !find_gains(c, n, slots))
            continue;
        const struct map_line *named = map_naming(base, n->name);
        struct map_line line = { .term = named ? named->term : 0, .epoch = epoch++ };
        memcpy(line.shard, shard_of(c, base, n), CLUSTER_NAME);
        memcpy(line.master, n->name, CLUSTER_NAME);
        if (!named)
            change_write_drop(map_shard(base, line.shard), b);
        map_write_line(&line, b);
        map_write_slots(slots, b);
    }
}

void edits_cron(struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    bool is_probing;
    bool is_stuck = is_confirmed(c, &is_probing) ? o->round.lacks_voters : !is_probing;
    if (voters_include_strong(c))
        return leave_map(c, "a node is in strong mode");
    if (omits_slots(c))
        return leave_map(c, "it leaves slots without an owner");
    if (is_stuck && c->now - o->edited_at > STARTUP_MS)
        return leave_map(c, "masters that it needs are unreachable");
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i] != c->me && !c->nodes[i]->ownership.confirms_edit && !c->nodes[i]->n_probes)
            probe(c, c->nodes[i]);
}

/* ---- contradictions ---- */

static void refuse_if_still_claimed(struct cluster *c, const struct cluster_node *n, const struct frame *f)
{
    const struct map_line *line = f->master ? NULL : map_naming(c->ownership.map, n->name);
    EACH_BIT(f->slots, s)
    {
        if (!line || slot_owner(c, s) != c->me || map_owner(c->ownership.map, s) != line)
            continue;
        struct bytes text = arena_printf(&c->out->arena,
                                         "it was edited to give slot %u to this node, but node %s at %s:%u still has "
                                         "that slot, as in the line \"vars ownershipMap\". Undo the edit, or stop that "
                                         "node, make the same edit in its nodes.conf, and start both",
                                         s, n->name, n->ip, n->port ? n->port : n->tls_port);
        act(c, CLUSTER_REFUSE_START)->error = text.p;
        return;
    }
}

static bool matches_table(struct cluster *c, const struct cluster_node *n, const struct frame *f)
{
    const struct cluster_node *master = f->master ? node_find(c, f->master) : n;
    uint8_t slots[WIRE_SLOTS];
    if (!master || (f->master && n->n_slots))
        return false;
    slots_bitmap(c, master, slots);
    return memcmp(slots, f->slots, WIRE_SLOTS) == 0;
}

/* A node with another version of the map is asked again when one of the two has caught up. */
void edits_heard(struct cluster *c, struct cluster_node *n, const struct frame *f, uint64_t version)
{
    const struct ownership *o = &c->ownership;
    refuse_if_still_claimed(c, n, f);
    if (!o->live || (version != o->map->version && !n->ownership.stray_since))
        return;
    n->ownership.confirms_edit = !n->ownership.stray_since && matches_table(c, n, f);
    if (!n->ownership.confirms_edit)
        leave_map(c, arena_printf(&c->out->arena, "node %s does not have the same edit and map", n->name).p);
}

/* Whether `m` has made a decision about the slot that the table lacks. */
static bool is_overtaken(const struct cluster *c, const struct ownership_map *m, unsigned slot)
{
    return strcmp(owner_in(c->ownership.map, slot), owner_in(m, slot)) != 0 &&
           (!slot_owner(c, slot) || is_edited(c, m, slot));
}

bool edits_rebase(struct cluster *c, const struct ownership_map *m)
{
    struct ownership *o = &c->ownership;
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++) {
        bool is_own = strcmp(owner_in(o->map, s), c->me->name) == 0 || strcmp(owner_in(m, s), c->me->name) == 0;
        if (is_overtaken(c, m, s) && (is_own || is_edited(c, o->map, s))) {
            leave_map(c, "the owners of its slots have changed since the file was saved");
            return false;
        }
    }
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++)
        if (is_overtaken(c, m, s))
            slot_assign(c, s, map_owner(m, s) ? ownership_make_master(c, map_owner(m, s)) : NULL);
    o->edited = first_edited(c, m) < CLUSTER_SLOTS;
    save_durable(c);
    return true;
}

/* Only an edit gives a shard slots without a floor. A replica has nothing to defend if the shard kept none of
 * its slots, unless its file was replaced too. During the load, check_replica_keys decides instead. */
bool edits_replace_shard(const struct cluster *c, const struct ownership_map *old, const struct ownership_map *m)
{
    const struct map_line *before = map_shard(old, c->me->shard), *line = map_shard(m, c->me->shard);
    if (!before || !line || !before->n_slots || !line->n_slots || c->repl.link_up || c->repl.strong.on ||
        line->floor.history || !c->loaded || !c->repl.has_keys)
        return false;
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++)
        if (map_owner(m, s) == line && (map_owner(old, s) == before || c->repl.has_keys(c->repl.dataset, s)))
            return false;
    return true;
}

/* A claim that follows the end of a map so closely may come from an edit in only the claimant's file. */
bool edits_may_explain_claim(const struct cluster *c)
{
    return c->ownership.left_at && c->now - c->ownership.left_at < election_timeout(c);
}
