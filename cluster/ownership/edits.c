/* A nodes.conf whose node lines were edited, so that they contradict its ownership map.
 *
 * The edit is an operator's order. The node starts outside the map, which makes the others end it, and the next map is
 * founded on the edited lines. The file keeps the old map until the node serves, so that a refused start changes
 * nothing. */
#include "cluster/machine.h"

#include <stdio.h>

/* FORGET and DELSLOTS leave the slots of other nodes unassigned in the table, so that is no edit. */
static bool is_edited(const struct cluster *c, unsigned slot)
{
    const struct cluster_node *owner = slot_owner(c, slot);
    const struct map_line *line = map_owner(c->ownership.map, slot);
    return owner ? !line || strcmp(line->master, owner->name) != 0 : line && strcmp(line->master, c->me->name) == 0;
}

/* Returns true if the lines of so many voters were deleted that this one could never get a term. */
static bool lacks_voters(const struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    unsigned known = 0;
    for (size_t i = 0; i < map_places(m); i++)
        known += voter_at(c, m, i) != NULL;
    return c->me->n_slots && !voters_are_majority(m, known);
}

/* Tools that rewrite the node lines may drop their attributes. */
static void restore_shard_ids(struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    for (size_t i = 0; i < m->n; i++) {
        struct cluster_node *n = node_find(c, m->lines[i].master);
        if (n && n->n_slots)
            node_set_shard(c, n, m->lines[i].shard);
    }
}

bool edits_accept(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    unsigned slot = 0;
    if (!o->live)
        return true;
    while (slot < CLUSTER_SLOTS && !is_edited(c, slot))
        slot++;
    if (slot == CLUSTER_SLOTS && (c->strong_shard.id || !lacks_voters(c))) {
        restore_shard_ids(c);
        return true;
    }
    if (c->strong_shard.id) {
        buf_clear(&c->text);
        (void)buf_printf(&c->text,
                         "the node lines give slot %u another owner than the line \"vars ownershipMap\", and in strong "
                         "mode that can lose acknowledged writes. Undo the edit, or accept the risk by deleting that "
                         "line from the nodes.conf of every node",
                         slot);
        return false;
    }
    o->live = false;
    o->edited = true;
    o->left = (struct ownership_left){ o->map->id, o->map->version };
    o->left_at = c->now;
    return true;
}

void edits_log(struct cluster *c)
{
    if (c->ownership.edited)
        trace(c, CLUSTER_TRACE_WARNING,
              "The slots in nodes.conf were edited and differ from its line \"vars ownershipMap\". Using the edited "
              "slots; a new ownership map begins when all nodes agree.");
    const struct ownership_map *m = c->ownership.live && lacks_voters(c) ? c->ownership.map : NULL;
    for (size_t i = 0; m && i < map_places(m); i++)
        if (map_voter(m, i) && !voter_at(c, m, i))
            trace(c, CLUSTER_TRACE_WARNING,
                  "This node needs the vote of a node that has no line in nodes.conf. If that node is gone for "
                  "good, run CLUSTER FORGET %.40s",
                  map_voter(m, i));
}

void edits_heard(struct cluster *c, const struct cluster_node *n, const struct frame *f)
{
    enum { TEXT_MAX = 512 };
    const struct map_line *line = c->ownership.edited && !f->master ? map_naming(c->ownership.map, n->name) : NULL;
    if (!line)
        return;
    EACH_BIT(f->slots, s)
    {
        if (slot_owner(c, s) != c->me || map_owner(c->ownership.map, s) != line)
            continue;
        char *text = arena_alloc(&c->out->arena, TEXT_MAX);
        (void)snprintf(text, TEXT_MAX,
                       "it was edited to give slot %u to this node, but node %s at %s:%u still has that slot, as in "
                       "the line \"vars ownershipMap\". Undo the edit, or stop that node, make the same edit in its "
                       "nodes.conf, and start both",
                       s, n->name, n->ip, n->port ? n->port : n->tls_port);
        act(c, CLUSTER_REFUSE_START)->error = text;
        return;
    }
}

/* A claim that follows the end of a map so closely may come from an edit in only the claimant's file. */
bool edits_may_explain_claim(const struct cluster *c)
{
    return c->ownership.left_at && c->now - c->ownership.left_at < election_timeout(c);
}
