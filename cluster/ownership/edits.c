/* A nodes.conf whose node lines were edited, so that they contradict its ownership map.
 *
 * The edit is an operator's order, which rounds.c commits or forces like any other. Until a map satisfies it, the slot
 * table is the order: no map overwrites the edited slots or this node's role, and the node takes no term. The file
 * keeps both the table and the map, so the order survives a restart, and a refused edit can be undone. */
#include "cluster/machine.h"

#define STRONG_REFUSAL                                                                                                 \
    "the node lines give slot %u another owner than the line \"vars ownershipMap\", and in strong mode that can "      \
    "lose acknowledged writes. Undo the edit, or accept the risk by deleting that line from the nodes.conf of every "  \
    "node"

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
        (void)buf_printf(&c->text, STRONG_REFUSAL, slot);
        return false;
    }
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->n_slots)
            node_set_shard(c, c->nodes[i], shard_of(c, o->map, c->nodes[i]));
    return true;
}

/* Deleting a master's line does not give up its slots, so the map ends, and that master can be met again. */
void edits_start(struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    if (c->ownership.edited)
        return trace(c, CLUSTER_TRACE_WARNING,
                     "The slots in nodes.conf were edited and differ from its line \"vars ownershipMap\". The edit "
                     "takes effect when a majority of the masters is running.");
    if (!c->ownership.live || !c->me->n_slots || !lacks_voters(c, m))
        return;
    if (!c->strong_shard.id)
        return ownership_leave(c);
    for (size_t i = 0; i < map_places(m); i++)
        if (map_voter(m, i) && !voter_at(c, m, i))
            trace(c, CLUSTER_TRACE_WARNING,
                  "This node needs the vote of a node that has no line in nodes.conf. If that node is gone for "
                  "good, run CLUSTER FORGET %.40s",
                  map_voter(m, i));
}

/* ---- the order ---- */

/* Each master gets the time to contradict the edit. */
bool edits_are_due(const struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    if (!o->edited || o->refuses_edit)
        return false;
    for (size_t i = 0; i < o->map->n; i++) {
        const struct cluster_node *n = voter_at(c, o->map, i);
        if (n && n != c->me && !n->proved_at && voter_is_reachable(c, &o->map->lines[i], VOTERS_ANSWERING))
            return false;
    }
    return true;
}

/* Finds the slots that the edit gives to `n`, or releases if `n` is NULL. */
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

static void write_gains(const struct cluster *c, const struct ownership_map *base, struct buf *b)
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
        if (named)
            line.floor = named->floor;
        else
            change_write_drop(map_shard(base, line.shard), b);
        map_write_line(&line, b);
        map_write_slots(slots, b);
    }
    if (find_gains(c, NULL, slots)) {
        (void)buf_append_str(b, ";-");
        map_write_slots(slots, b);
    }
}

/* Masters whose lines were deleted count as forgotten if the new map would otherwise need their votes. */
void edits_write(const struct cluster *c, const struct ownership_map *base, struct buf *b)
{
    struct buf change = BUF_INIT(BUF_UNLIMITED);
    map_write_header(base->id, base->version + 1, base->version, false, &change);
    write_gains(c, base, &change);
    (void)buf_append(b, map_text_lines(buf_bytes(&change)));
    struct ownership_map *next = map_apply(base, buf_bytes(&change));
    if (next && lacks_voters(c, next)) {
        for (size_t i = 0; i < next->n; i++)
            if (!node_find(c, next->lines[i].master))
                change_write_drop(&next->lines[i], b);
        (void)buf_append_str(b, next->n_seats ? ";+" : "");
    }
    map_free(next);
    buf_done(&change);
}

/* ---- contradictions ---- */

static void refuse(struct cluster *c, struct bytes why)
{
    c->ownership.refuses_edit = true;
    round_stop(c);
    act(c, CLUSTER_REFUSE_START)->error = why.p;
}

/* What the edit says about other nodes yields to what they say themselves. */
static void withdraw(struct cluster *c, const struct ownership_map *m, unsigned slot)
{
    slot_assign(c, slot, map_owner(m, slot) ? ownership_make_master(c, map_owner(m, slot)) : NULL);
}

void edits_heard(struct cluster *c, const struct cluster_node *n, const struct frame *f)
{
    struct ownership *o = &c->ownership;
    const struct map_line *line = o->edited && !f->master ? map_naming(o->map, n->name) : NULL;
    if (!line)
        return;
    EACH_BIT(f->slots, s)
    {
        if (map_owner(o->map, s) != line || !is_edited(c, o->map, s))
            continue;
        if (slot_owner(c, s) == c->me)
            return refuse(c, arena_printf(&c->out->arena,
                                          "it was edited to give slot %u to this node, but node %s at %s:%u still has "
                                          "that slot, as in the line \"vars ownershipMap\". Undo the edit, or stop "
                                          "that node, make the same edit in its nodes.conf, and start both",
                                          s, n->name, n->ip, n->port ? n->port : n->tls_port));
        withdraw(c, o->map, s);
    }
}

/* Whether `m` has made a decision about the slot that the table lacks. */
static bool is_overtaken(const struct cluster *c, const struct ownership_map *m, unsigned slot)
{
    const struct ownership_map *old = c->ownership.map;
    return strcmp(owner_in(old, slot), owner_in(m, slot)) != 0 && (map_owner(m, slot) || !is_edited(c, old, slot)) &&
           (!slot_owner(c, slot) || is_edited(c, m, slot));
}

static bool changes_own_slots(const struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    uint8_t gains[WIRE_SLOTS];
    return find_gains(c, c->me, gains) || (o->named && o->named->n_slots != c->me->n_slots);
}

bool edits_rebase(struct cluster *c, const struct ownership_map *m)
{
    struct ownership *o = &c->ownership;
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++) {
        if (!is_overtaken(c, m, s) || (c->owner[s] != c->me->index && strcmp(owner_in(m, s), c->me->name) != 0))
            continue;
        o->edited = c->me->n_slots && changes_own_slots(c);
        if (o->edited)
            refuse(c, arena_printf(&c->out->arena,
                                   "its slots were edited, but the cluster has since given slot %u to %s. Undo the "
                                   "edit, so that the node lines match the line \"vars ownershipMap\". To repeat it, "
                                   "first stop all nodes of the affected shards, beginning with the replicas",
                                   s, map_owner(m, s) ? owner_in(m, s) : "no node"));
        return !o->edited;
    }
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++)
        if (is_overtaken(c, m, s))
            withdraw(c, m, s);
    o->edited = first_edited(c, m) < CLUSTER_SLOTS;
    save_durable(c);
    return true;
}

void edits_step(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    unsigned slot = first_edited(c, o->map);
    if (slot == CLUSTER_SLOTS) {
        trace(c, CLUSTER_TRACE_WARNING, "Ignoring the edit in nodes.conf, because the masters have not changed.");
        o->edited = false;
        ownership_fill_table(c);
        save_durable(c);
    } else if (voters_include_strong(c)) {
        refuse(c, arena_printf(&c->out->arena, STRONG_REFUSAL, slot));
    }
}

/* A claim that follows the end of a map so closely may come from an edit in only the claimant's file. */
bool edits_may_explain_claim(const struct cluster *c)
{
    return c->ownership.left_at && c->now - c->ownership.left_at < election_timeout(c);
}
