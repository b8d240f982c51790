/* The shared table. Its simulation checks the guarantees, and the other tests cover sizes and what it rarely reaches.
 */
#include "cluster/shared/shared.h"

#include <criterion/criterion.h>
#include <stdio.h>

#include "tests/sim/shared_world.h"

Test(shared, the_guarantees_hold_under_random_faults)
{
    uint64_t commits = 0;
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct buf failure = BUF_INIT(BUF_UNLIMITED);
        cr_assert(shared_play(seed, false, &failure, &commits), "seed %d: %s", (int)seed, buf_cstr(&failure));
        buf_done(&failure);
    }
    cr_assert_gt(commits, 1000);
}

static void start_without_tables(struct shared_world *w, unsigned members)
{
    w->layout = (struct world_layout){ w->layout.number + 1, members, .voters = 1, .masters = 1 };
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++) {
        if (n->machine)
            world_crash(n);
        buf_clear(&n->volume.table);
        n->layout = w->layout;
        if (world_set_has(members, n->index))
            world_start(n);
    }
    world_survey(w);
    world_run(w, 1000);
}

Test(shared, a_late_message_with_a_lost_identity_discards_nothing)
{
    static struct shared_world w;
    world_init(&w, 1);
    start_without_tables(&w, 0x3);
    w.nodes[1].frozen_until = w.now + 5000; /* The master's messages arrive only then. */
    world_run(&w, 1000);
    start_without_tables(&w, 0x7); /* Other members give another identity. */
    world_begin_change(&w.nodes[0], (struct world_change){ .kind = CHANGE_ADDS });
    world_run(&w, 6000);
    cr_assert_str_empty(w.failure, "%s", w.failure);
    cr_assert_not_null(shared_table_find(shared_table(w.nodes[1].machine), world_key(0)));
    cr_assert_null(shared_foreign_peer(w.nodes[1].machine));
    world_done(&w);
}

/* ---- one node, which is its own majority ---- */

struct solo {
    struct shared *machine;
    struct shared_actions actions;
    struct buf file;
    size_t written;
    bool files_have_all;
    msec_t now;
};

static struct bytes in_files(void *solo, struct bytes key)
{
    return ((struct solo *)solo)->files_have_all ? BYTES("on") : BYTES("");
}

/* Returns whether the step has an action of that kind. */
static bool give(struct solo *s, struct shared_event e, enum shared_action_kind wanted)
{
    e.now = e.wall = ++s->now;
    shared_step(s->machine, &e, &s->actions);
    bool found = false;
    bool saves = false;
    for (const struct shared_action *a = s->actions.v; a < s->actions.v + s->actions.n; a++) {
        found |= a->kind == wanted;
        if (a->kind != SHARED_SAVE)
            continue;
        s->file.n = a->appends ? s->file.n : 0;
        (void)buf_append(&s->file, a->bytes);
        s->written += a->bytes.n;
        saves = true;
    }
    if (saves)
        shared_step(s->machine, &(struct shared_event){ .kind = SHARED_SAVED, .now = s->now, .ok = true }, &s->actions);
    return found;
}

static void tick_until(struct solo *s, enum shared_action_kind kind)
{
    for (int ticks = 0; !give(s, (struct shared_event){ .kind = SHARED_TICK }, kind); ticks++)
        cr_assert_lt(ticks, 10);
}

static void start(struct solo *s)
{
    *s = (struct solo){ .machine = shared_new(1, in_files, s), .file = BUF_INIT(BUF_UNLIMITED) };
    const struct shared_member me = { .is_me = true, .votes = true };
    (void)give(s, (struct shared_event){ .kind = SHARED_MEMBERS, .members = { &me, 1, true, 1000 } }, SHARED_DONE);
}

static void finish(struct solo *s)
{
    shared_free(s->machine);
    shared_actions_done(&s->actions);
    buf_done(&s->file);
}

static void change(struct solo *s, int first, int n, enum shared_kind kind)
{
    (void)give(s, (struct shared_event){ .kind = SHARED_BEGIN, .until = INT32_MAX }, SHARED_DONE);
    tick_until(s, SHARED_EVALUATE);
    for (int i = first; i < first + n; i++) {
        char key[16];
        (void)snprintf(key, sizeof(key), "u%d", i);
        struct bytes value = kind == SHARED_VALUE ? BYTES("on nopass ~* +@all") : BYTES("");
        (void)give(s, (struct shared_event){ .kind = SHARED_WRITE, .edit = { bytes_of_str(key), value, kind } },
                   SHARED_DONE);
    }
    tick_until(s, SHARED_DONE);
    (void)give(s, (struct shared_event){ .kind = SHARED_TICK }, SHARED_DONE);
}

Test(shared, creating_and_deleting_100000_users_leaves_the_table_and_its_file_small)
{
    struct solo s;
    start(&s);
    for (int i = 0; i < 100000; i += 100)
        change(&s, i, 100, SHARED_VALUE);
    size_t before = s.written;
    change(&s, 7, 1, SHARED_VALUE);
    cr_assert_lt(s.written - before, 300, "a change of a large table writes only itself");
    for (int i = 0; i < 100000; i += 100)
        change(&s, i, 100, SHARED_DELETED);
    cr_assert_eq(shared_table(s.machine)->by_key.count, 0);
    cr_assert_lt(s.file.n, 20000);
    finish(&s);
}

Test(shared, marks_of_saved_users_outlast_the_files_up_to_a_limit)
{
    struct solo s;
    start(&s);
    s.files_have_all = true;
    change(&s, 0, 3 * SHARED_PINNED_MAX, SHARED_DELETED);
    (void)give(&s, (struct shared_event){ .kind = SHARED_FILES_CHANGED }, SHARED_DONE);
    (void)give(&s, (struct shared_event){ .kind = SHARED_TICK }, SHARED_DONE);
    cr_assert_eq(shared_table(s.machine)->by_key.count, 3 * SHARED_PINNED_MAX);
    s.files_have_all = false;
    (void)give(&s, (struct shared_event){ .kind = SHARED_FILES_CHANGED }, SHARED_DONE);
    tick_until(&s, SHARED_SAVE);
    (void)give(&s, (struct shared_event){ .kind = SHARED_TICK }, SHARED_DONE);
    cr_assert_eq(shared_table(s.machine)->by_key.count, SHARED_PINNED_MAX);
    cr_assert_not_null(shared_table_find(shared_table(s.machine), BYTES("u2999")));
    finish(&s);
}

Test(shared, every_changed_byte_of_a_file_is_noticed)
{
    struct solo s;
    start(&s);
    change(&s, 0, 2, SHARED_VALUE);
    change(&s, 2, 1, SHARED_VALUE);
    for (size_t i = 0; i <= s.file.n; i++) {
        struct buf copy = BUF_INIT(BUF_UNLIMITED);
        (void)buf_append(&copy, buf_bytes(&s.file));
        if (i < copy.n)
            copy.p[i]++;
        struct shared *loaded = shared_new(2, NULL, NULL);
        cr_assert_eq(shared_load(loaded, buf_bytes(&copy)) == SHARED_FILE_INTACT, i == copy.n, "byte %zu", i);
        cr_assert_eq(shared_table(loaded)->by_key.count == 3, i == copy.n, "byte %zu", i);
        shared_free(loaded);
        buf_done(&copy);
    }
    finish(&s);
}

Test(shared, a_node_has_been_current_only_once_a_majority_has_answered)
{
    struct solo s;
    start(&s);
    const struct shared_member members[] = { { .is_me = true, .votes = true }, { .id = "b", .votes = true } };
    (void)give(&s, (struct shared_event){ .kind = SHARED_MEMBERS, .members = { members, 2, true, 1000 } }, SHARED_DONE);
    (void)give(&s, (struct shared_event){ .kind = SHARED_TICK }, SHARED_DONE);
    cr_assert_not(shared_has_been_current(s.machine));
    (void)give(&s, (struct shared_event){ .kind = SHARED_MEMBERS, .members = { members, 1, true, 1000 } }, SHARED_DONE);
    (void)give(&s, (struct shared_event){ .kind = SHARED_TICK }, SHARED_DONE);
    cr_assert(shared_has_been_current(s.machine));
    finish(&s);
}

/* ---- two tables ---- */

static void send_all(const struct shared_table *from, struct shared_table *to)
{
    struct buf update = BUF_INIT(BUF_UNLIMITED);
    shared_table_encode(from, NULL, SHARED_FOR_PEER, &update);
    cr_assert(shared_table_merge(to, buf_bytes(&update)));
    buf_done(&update);
}

Test(shared, a_value_that_only_a_restored_file_has_does_not_outlive_a_dropped_mark)
{
    for (int restored_sends_first = 0; restored_sends_first < 2; restored_sends_first++) {
        struct shared_table restored;
        struct shared_table other;
        shared_table_init(&restored);
        shared_table_init(&other);
        shared_table_write(&restored, 1, &(struct shared_entry){ .key = BYTES("ua"), .version = 1 });
        shared_table_write(&other, 2,
                           &(struct shared_entry){ .key = BYTES("ua"), .kind = SHARED_DELETED, .version = 2 });
        list_splice(&other.marks, &other.new_marks);
        shared_table_drop_marks(&other);
        if (restored_sends_first)
            send_all(&restored, &other);
        send_all(&other, &restored);
        cr_assert_eq(restored.by_key.count + other.by_key.count, 0);
        shared_table_clear(&restored);
        shared_table_clear(&other);
    }
}
