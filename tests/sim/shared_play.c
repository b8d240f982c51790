/* One run of the shared table: changes under random faults, then with only a majority, and then with all nodes.
 *
 * A majority cannot know of a change that none of the nodes within its reach has. A volume is therefore only damaged
 * or restored if its node can reach another copy, or if a majority of the voters will still have every acknowledged
 * change. The latter also applies when the voters change. A node whose file lacks a promise starts with a clock that is
 * not behind. */
#include "tests/sim/shared_world.h"

enum { FAULTS = 70, RESERVED_CHANGES = 4, DOWNTIME_MS = 100, RECOVERY_MS = 5000 };

static struct world_node *any_member(struct shared_world *w)
{
    for (;;) {
        int i = world_below(w, WORLD_NODES);
        if (world_set_has(w->layout.members, i))
            return &w->nodes[i];
    }
}

static unsigned bit_of(const struct world_node *n)
{
    return 1U << (unsigned)n->index;
}

static bool any_change_runs(const struct shared_world *w)
{
    for (const struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
        if (n->change)
            return true;
    return false;
}

/* ---- clients and operators ---- */

static void begin_changes(struct shared_world *w, struct world_node *n)
{
    int key = world_below(w, WORLD_KEYS);
    do {
        int dice = world_below(w, 10);
        struct world_change c = { .key = key, .kind = dice < 5 ? CHANGE_ADDS : CHANGE_DELETES };
        c.kind = dice < 8 ? c.kind : dice == 8 ? CHANGE_REMOVES : CHANGE_IS_INVALID;
        if (w->changes_n < WORLD_CHANGES - RESERVED_CHANGES)
            world_begin_change(n, c);
        n = any_member(w);
    } while (world_chance(w, 40));
}

static void save_files(struct shared_world *w, struct world_node *n)
{
    if (!world_is_running(n))
        return;
    for (int key = 0; key < WORLD_KEYS; key++)
        if (shared_has_been_current(n->machine) || !n->users[key])
            n->volume.files[key] = n->users[key];
    world_give(n, (struct shared_event){ .kind = SHARED_FILES_CHANGED });
}

/* A saved change that has bypassed the table amends an entry. Keeping the value lets the checks stay exact. */
static void amend(struct shared_world *w, struct world_node *n)
{
    if (!world_is_running(n) || w->now >= shared_current_until(n->machine))
        return;
    const struct shared_entry *e = shared_table_find(shared_table(n->machine), world_key(world_below(w, WORLD_KEYS)));
    if (e && e->kind == SHARED_VALUE)
        world_give(n, (struct shared_event){ .kind = SHARED_AMEND, .edit = { e->key, e->value, SHARED_VALUE } });
}

/* ---- processes and disks ---- */

static void stop(struct shared_world *w, struct world_node *n)
{
    if (n->machine)
        world_crash(n);
    world_survey(w);
}

static void start(struct shared_world *w, struct world_node *n)
{
    world_run(w, DOWNTIME_MS);
    if (!n->machine)
        world_start(n);
}

static void cut_power(struct shared_world *w, struct world_node *unused)
{
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
        stop(w, n);
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
        if (world_set_has(w->layout.members, n->index) && world_chance(w, 80))
            start(w, n);
}

static void freeze(struct shared_world *w, struct world_node *n)
{
    if (world_is_running(n))
        n->frozen_until = w->now + 1 + world_below(w, 8000);
}

static void fill_disk(struct shared_world *w, struct world_node *n)
{
    n->disk_is_full = true;
}

static void copy_volume(struct world_volume *to, const struct world_volume *from)
{
    buf_clear(&to->table);
    (void)buf_append(&to->table, buf_bytes(&from->table));
    memcpy(to->files, from->files, sizeof(to->files));
}

static void back_up(struct shared_world *w, struct world_node *n)
{
    copy_volume(&n->backup, &n->volume);
}

/* A node that is catching up combines answers from different times, so the copies that exist now do not protect it. */
static bool majority_keeps_changes(const struct shared_world *w, const struct world_node *n)
{
    bool is_too_soon = w->table_lost_by != n && w->now - w->table_lost_at < WORLD_NODE_TIMEOUT_MS;
    for (const struct world_node *other = w->nodes; other < w->nodes + WORLD_NODES; other++) {
        bool is_catching_up = other->machine && !other->isolated_at && !check_has_all_changes(other);
        is_too_soon |= other != n && world_set_has(w->layout.members, other->index) &&
                       (is_catching_up || (other->has_lost_table && world_set_has(w->layout.voters, other->index)));
    }
    return !is_too_soon && !any_change_runs(w) && check_majority_has_saved(w, w->layout.voters, bit_of(n));
}

static bool reaches_copy(const struct shared_world *w, const struct world_node *n)
{
    for (const struct world_node *other = w->nodes; other < w->nodes + WORLD_NODES; other++) {
        bool is_known = world_set_has(n->layout.members, other->index) && other->layout.number == w->layout.number;
        bool is_cut = w->links[n->index][other->index].is_cut || w->links[other->index][n->index].is_cut;
        if (other != n && is_known && !is_cut && world_is_running(other) && check_has_file_of(other, n))
            return !w->loss_percent && !n->disk_is_full;
    }
    return false;
}

/* The nodes that are down start at the same time, so that they can form a majority with the one that has lost its
 * table. */
static void lose_table(struct shared_world *w, struct world_node *n, void (*lose)(struct world_node *))
{
    bool needs_copy = !majority_keeps_changes(w, n);
    if (needs_copy && !reaches_copy(w, n))
        return;
    stop(w, n);
    n->has_lost_table = n->lacks_promise = true;
    w->table_lost_by = n;
    w->table_lost_at = w->now;
    check_note_loss(n);
    lose(n);
    start(w, n);
    if (world_chance(w, 50))
        save_files(w, n);
    bool others_start = world_chance(w, 50);
    for (struct world_node *other = w->nodes; other < w->nodes + WORLD_NODES && others_start; other++)
        if (!other->machine && world_set_has(w->layout.members, other->index))
            world_start(other);
    world_survey(w);
    if (needs_copy)
        world_run(w, RECOVERY_MS);
}

static void restore_volume(struct world_node *n)
{
    copy_volume(&n->volume, &n->backup);
}

static void damage_file(struct world_node *n)
{
    struct shared_world *w = n->world;
    struct buf *file = &n->volume.table;
    size_t at = file->n ? (size_t)world_below(w, (int)file->n) : 0;
    if (file->n && world_chance(w, 50))
        file->p[at] = (char)~(unsigned)file->p[at];
    else
        file->n = at;
}

static void restore(struct shared_world *w, struct world_node *n)
{
    lose_table(w, n, restore_volume);
}

static void damage(struct shared_world *w, struct world_node *n)
{
    lose_table(w, n, damage_file);
}

/* ---- the network ---- */

static void cut_link(struct shared_world *w, int a, int b, bool closes)
{
    w->links[a][b].is_cut = w->links[b][a].is_cut = a != b;
    w->links[a][b].is_closed = w->links[b][a].is_closed = closes && a != b;
}

static void partition(struct shared_world *w, struct world_node *n)
{
    unsigned side = bit_of(n) | (world_chance(w, 30) ? bit_of(any_member(w)) : 0);
    bool closes = world_chance(w, 40);
    for (int a = 0; a < WORLD_NODES; a++)
        for (int b = 0; b < WORLD_NODES; b++)
            if (world_set_has(side, a) && !world_set_has(side, b))
                cut_link(w, a, b, closes);
}

static void cut_one_way(struct shared_world *w, struct world_node *n)
{
    int to = any_member(w)->index;
    w->links[n->index][to].is_cut = to != n->index;
}

static void lose_messages(struct shared_world *w, struct world_node *n)
{
    w->loss_percent = 1 + (unsigned)world_below(w, 40);
}

static void heal(struct shared_world *w, struct world_node *unused)
{
    w->loss_percent = 0;
    for (int a = 0; a < WORLD_NODES; a++) {
        w->nodes[a].disk_is_full = false;
        for (int b = 0; b < WORLD_NODES; b++)
            w->links[a][b].is_cut = w->links[a][b].is_closed = false;
    }
}

/* Only the proposer has its entry when the power fails. The others then delete that user without it. */
static void strand_change(struct shared_world *w, struct world_node *n)
{
    int key = world_below(w, WORLD_KEYS);
    if (w->changes_n + 2 > WORLD_CHANGES - RESERVED_CHANGES)
        return;
    world_begin_change(n, (struct world_change){ .key = key, .kind = CHANGE_ADDS });
    for (int ms = 0; ms < 100 && n->change && !n->change->stamp.run; ms++)
        world_run(w, 1);
    for (int i = 0; i < WORLD_NODES; i++)
        cut_link(w, n->index, i, false);
    world_survey(w);
    world_run(w, 100);
    cut_power(w, n);
    world_survey(w);
    world_begin_change(any_member(w), (struct world_change){ .key = key, .kind = CHANGE_DELETES });
    world_run(w, 2000);
}

/* ---- the layout ---- */

/* As with the ownership map, a majority of the old voters knows the new layout. The others learn it from messages. */
static bool commit_layout(struct shared_world *w, const struct world_node *by, struct world_layout next)
{
    unsigned informed = 0;
    for (int i = 0; i < WORLD_NODES; i++)
        informed |= w->links[by->index][i].works_since ? 1U << (unsigned)i : 0;
    if (2 * __builtin_popcount(informed & w->layout.voters) <= __builtin_popcount(w->layout.voters) || !next.voters ||
        any_change_runs(w) || !check_majority_has_saved(w, next.voters, 0))
        return false;
    next.number++;
    w->layout = next;
    w->layout_at = w->now;
    for (int i = 0; i < WORLD_NODES; i++)
        w->nodes[i].layout = world_set_has(informed, i) ? next : w->nodes[i].layout;
    return true;
}

static void change_voters(struct shared_world *w, struct world_node *n)
{
    struct world_layout next = w->layout;
    next.voters ^= bit_of(any_member(w));
    next.masters = next.voters & (unsigned)world_below(w, 1U << WORLD_NODES);
    (void)commit_layout(w, n, next);
}

static void write_first_files(struct world_node *n)
{
    memset(n->volume.files, 0, sizeof(n->volume.files));
    n->volume.files[0] = n->volume.files[1] = 1U | WORLD_USER_EXISTS;
    copy_volume(&n->backup, &n->volume);
}

/* A node that returns after it has left brings its old table, and has been reset. */
static void join_or_leave(struct shared_world *w, struct world_node *by)
{
    struct world_node *n = &w->nodes[world_below(w, WORLD_NODES)];
    struct world_layout next = w->layout;
    next.members ^= bit_of(n);
    if (n == by || world_set_has(next.voters, n->index) || !commit_layout(w, by, next))
        return;
    stop(w, n);
    if (!world_set_has(next.members, n->index))
        return;
    write_first_files(n);
    buf_clear(&n->backup.table);
    n->disk_is_full = false;
    world_run(w, DOWNTIME_MS);
    n->layout = w->layout;
    for (int i = 0; i < WORLD_NODES; i++)
        cut_link(w, n->index, i, true);
    world_start(n);
    world_give(n, (struct shared_event){ .kind = SHARED_DETACH });
    for (int i = 0; i < WORLD_NODES; i++)
        w->links[n->index][i] = w->links[i][n->index] = (struct world_link){ 0 };
}

/* ---- a run ---- */

static void play_faults(struct shared_world *w)
{
    static const struct {
        const char *name;
        int weight;
        void (*play)(struct shared_world *, struct world_node *);
    } moves[] = {
        { "changes", 30, begin_changes },
        { "save files", 5, save_files },
        { "amend", 2, amend },
        { "stop", 4, stop },
        { "start", 12, start },
        { "cut power", 1, cut_power },
        { "freeze", 3, freeze },
        { "fill disk", 2, fill_disk },
        { "back up", 4, back_up },
        { "restore", 4, restore },
        { "damage", 3, damage },
        { "partition", 4, partition },
        { "cut one way", 2, cut_one_way },
        { "lose messages", 2, lose_messages },
        { "strand change", 1, strand_change },
        { "heal", 9, heal },
        { "change voters", 3, change_voters },
        { "join or leave", 3, join_or_leave },
    };
    enum { MOVES = sizeof(moves) / sizeof(*moves), WEIGHT_MAX = 30 };
    unsigned omitted = (unsigned)(prng_u64(&w->random) & prng_u64(&w->random)) & ~1U; /* Rare faults need calm runs. */
    for (int played = 0; played < FAULTS && !w->failure[0];) {
        int i = world_below(w, MOVES);
        if (world_set_has(omitted, i) || world_below(w, WEIGHT_MAX) >= moves[i].weight)
            continue;
        struct world_node *n = any_member(w);
        world_trace(w, "%s: node %d (members %x, voters %x, masters %x)", moves[i].name, n->index, w->layout.members,
                    w->layout.voters, w->layout.masters);
        moves[i].play(w, n);
        world_survey(w);
        world_run(w, 1 + world_below(w, world_chance(w, 50) ? 12 : world_chance(w, 90) ? 400 : 4000));
        played++;
    }
}

static void recover(struct shared_world *w)
{
    heal(w, NULL);
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++) {
        n->layout = w->layout;
        n->frozen_until = n->frozen_until ? w->now : 0;
    }
    world_survey(w);
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
        if (world_set_has(w->layout.members, n->index))
            start(w, n);
    world_survey(w);
}

/* Several nodes change the same user at once, while as many voters as possible are down or silent. */
static void play_bare_majority(struct shared_world *w)
{
    unsigned up = w->layout.members;
    for (int tries = 0; tries < WORLD_NODES; tries++) {
        struct world_node *n = any_member(w);
        if (2 * __builtin_popcount(up & ~bit_of(n) & w->layout.voters) <= __builtin_popcount(w->layout.voters))
            continue;
        up &= ~bit_of(n);
        if (world_chance(w, 70))
            stop(w, n);
        else if (n->machine)
            n->frozen_until = INT32_MAX;
    }
    world_survey(w);
    int first = w->changes_n;
    for (int i = 0; i < WORLD_NODES && w->changes_n < first + RESERVED_CHANGES; i++)
        world_begin_change(&w->nodes[i], (struct world_change){ .kind = CHANGE_ADDS });
    while (any_change_runs(w) && !w->failure[0])
        world_run(w, 100);
    for (int i = first; i < w->changes_n; i++)
        if (w->changes[i].outcome != SHARED_COMMITTED)
            world_fail(w, "guarantee 1: change %d has failed although a majority is up", i);
}

bool shared_play(uint64_t seed, bool verbose, struct buf *ret_failure, uint64_t *commits)
{
    static struct shared_world world;
    struct shared_world *w = &world;
    world_init(w, seed);
    w->verbose = verbose;
    unsigned members = (1U << (unsigned)(world_chance(w, 60) ? 3 : 2 + world_below(w, 4))) - 1;
    unsigned voters = world_chance(w, 80) ? members : 1 | (members & (unsigned)world_below(w, 32));
    w->layout = (struct world_layout){ 1, members, voters, 1 | (voters & (unsigned)world_below(w, 32)) };
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
        write_first_files(n);
    recover(w);
    play_faults(w);
    recover(w);
    world_run(w, 4500); /* Late messages and slow saves end. */
    while (any_change_runs(w) && !w->failure[0])
        world_run(w, 100);
    play_bare_majority(w);
    recover(w);
    world_run(w, 3000);
    if (!w->failure[0])
        check_end(w);
    for (int i = 0; i < w->changes_n; i++)
        *commits += w->changes[i].has_outcome && w->changes[i].outcome == SHARED_COMMITTED;
    (void)buf_append_str(ret_failure, w->failure);
    world_done(w);
    return !w->failure[0];
}
