/* Guarantees 2 to 5 of docs/protocols/shared-table.md. shared_play.c checks the first one. */
#include "tests/sim/shared_world.h"

enum {
    SETTLED_MS = 5000, /* After this long without a fault, a link has no late messages, and its ends know each other. */
    LONGEST_LEASE_MS = WORLD_NODE_TIMEOUT_MS + SHARED_LEASE_MS, /* of a master, and of a node that relies on it */
};

static bool is_acknowledged(const struct world_change *c)
{
    return c->has_outcome && c->outcome == SHARED_COMMITTED && c->stamp.run;
}

static bool has(const struct shared *machine, const struct world_change *c)
{
    const struct shared_run *run = shared_table_run(shared_table(machine), c->stamp.run);
    return run && run->count >= c->stamp.count;
}

static int number_of(const struct shared_world *w, const struct world_change *c)
{
    return (int)(c - w->changes);
}

bool check_has_all_changes(const struct world_node *n)
{
    for (const struct world_change *c = n->world->changes; c < n->world->changes + n->world->changes_n; c++)
        if (is_acknowledged(c) && !has(n->machine, c))
            return false;
    return true;
}

bool check_has_file_of(const struct world_node *n, const struct world_node *other)
{
    struct shared *file = shared_new(1, NULL, NULL);
    (void)shared_load(file, buf_bytes(&other->volume.table));
    bool has_all = true;
    for (size_t i = 0; i < shared_table(file)->runs_n; i++) {
        const struct shared_run *theirs = shared_table(file)->runs[i];
        const struct shared_run *run = shared_table_run(shared_table(n->machine), theirs->id);
        has_all &= run && run->count >= theirs->count;
    }
    shared_free(file);
    return has_all;
}

void check_note_loss(const struct world_node *n)
{
    struct shared *file = shared_new(1, NULL, NULL);
    (void)shared_load(file, buf_bytes(&n->volume.table));
    for (struct world_change *c = n->world->changes; c < n->world->changes + n->world->changes_n; c++)
        c->lost_by |= c->stamp.run && has(file, c) ? 1U << (unsigned)n->index : 0;
    shared_free(file);
}

static bool majority_has_saved(const struct shared_world *w, unsigned voters, unsigned without, bool counts_lost)
{
    int copies[WORLD_CHANGES] = { 0 };
    for (int i = 0; i < WORLD_NODES; i++) {
        if (!world_set_has(voters & ~without, i))
            continue;
        struct shared *file = shared_new(1, NULL, NULL);
        (void)shared_load(file, buf_bytes(&w->nodes[i].volume.table));
        for (int k = 0; k < w->changes_n; k++)
            copies[k] += has(file, &w->changes[k]) || (counts_lost && world_set_has(w->changes[k].lost_by, i));
        shared_free(file);
    }
    for (int k = 0; k < w->changes_n; k++)
        if (is_acknowledged(&w->changes[k]) && 2 * copies[k] <= __builtin_popcount(voters))
            return false;
    return true;
}

bool check_majority_has_saved(const struct shared_world *w, unsigned voters, unsigned without)
{
    return majority_has_saved(w, voters, without, false);
}

/* A deletion also revokes the passwords that it has not seen, because their changes had timed out. */
static void revoke_earlier(const struct shared_world *w, struct world_change *deletion)
{
    deletion->revoked |= 1U;
    for (const struct world_change *c = w->changes; c < deletion; c++)
        if (c->key == deletion->key && c->ended && c->ended < deletion->began)
            deletion->revoked |= c->password;
}

void check_commit(struct shared_world *w, struct world_change *c)
{
    if (c->kind == CHANGE_DELETES)
        revoke_earlier(w, c);
    if (w->nodes[c->node].layout.number == w->layout.number && !majority_has_saved(w, w->layout.voters, 0, true))
        world_fail(w, "guarantee 2: change %d is acknowledged, but no majority has saved it", number_of(w, c));
    for (int i = 0; i < WORLD_NODES && w->now - w->lossy_at > SETTLED_MS && w->now - w->layout_at > SETTLED_MS; i++) {
        msec_t since = w->links[c->node][i].works_since;
        bool is_member = world_set_has(w->layout.members & w->nodes[c->node].layout.members, i);
        if (is_member && since && c->began - since > SETTLED_MS && !has(w->nodes[i].machine, c))
            world_fail(w, "guarantee 2: change %d is acknowledged, but node %d lacks it", number_of(w, c), i);
    }
}

/* A node that the proposer cannot reach, but others can, gets the change from them a little later. */
static bool must_have(const struct world_node *n, const struct world_change *c)
{
    const struct shared_world *w = n->world;
    bool was_isolated = n->isolated_at && n->isolated_at < c->began && c->began - w->layout_at > SETTLED_MS &&
                        c->began - n->half_cut_at > SETTLED_MS;
    return was_isolated || c->ended < n->started || w->now - c->ended > LONGEST_LEASE_MS;
}

void check_node(const struct world_node *n)
{
    struct shared_world *w = n->world;
    bool serves = w->now < shared_current_until(n->machine) && n->layout.number == w->layout.number;
    for (const struct world_change *c = w->changes; c < w->changes + w->changes_n && serves; c++) {
        if (!is_acknowledged(c))
            continue;
        if (must_have(n, c) && !has(n->machine, c))
            world_fail(w, "guarantee 3: node %d serves without change %d", n->index, number_of(w, c));
        if ((n->users[c->key] & c->revoked) && has(n->machine, c))
            world_fail(w, "guarantee 4: node %d accepts a password that change %d revoked", n->index, number_of(w, c));
    }
}

static bool may_be_revoked(const struct shared_world *w, const struct world_change *added)
{
    for (const struct world_change *c = w->changes; c < w->changes + w->changes_n; c++)
        if (c->key == added->key && (c->revoked & added->password))
            return true;
    return false;
}

static void check_passwords(struct shared_world *w, const struct world_node *n)
{
    for (const struct world_change *c = w->changes; c < w->changes + w->changes_n; c++) {
        bool is_there = n->users[c->key] & c->password;
        if (c->kind == CHANGE_ADDS && is_acknowledged(c) && !is_there && !may_be_revoked(w, c))
            world_fail(w, "guarantee 2: change %d is lost", number_of(w, c));
        if (is_there && c->has_outcome && c->outcome == SHARED_NO_MAJORITY)
            world_fail(w, "guarantee 5: change %d was refused, but has taken effect", number_of(w, c));
    }
}

/* Files may differ, if one was saved with a change that was then lost. */
static bool have_same_users(const struct world_node *a, const struct world_node *b)
{
    for (int key = 0; key < WORLD_KEYS; key++) {
        bool is_shared = shared_table_find(shared_table(a->machine), world_key(key));
        bool are_from_files = a->users[key] == a->volume.files[key] && b->users[key] == b->volume.files[key];
        if (is_shared ? a->users[key] != b->users[key] : !are_from_files)
            return false;
    }
    return shared_table(a->machine)->digest == shared_table(b->machine)->digest;
}

void check_end(struct shared_world *w)
{
    const struct world_node *first = NULL;
    for (const struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++) {
        if (!world_set_has(w->layout.members, n->index))
            continue;
        first = first ? first : n;
        const struct shared_table *t = shared_table(n->machine);
        if (!have_same_users(n, first))
            world_fail(w, "guarantee 5: nodes %d and %d end with different users", first->index, n->index);
        if (w->now >= shared_current_until(n->machine))
            world_fail(w, "node %d does not serve after the faults have ended", n->index);
        if (!list_empty(&t->marks) || !list_empty(&t->new_marks))
            world_fail(w, "node %d keeps a mark that no node needs", n->index);
        check_passwords(w, n);
    }
}
