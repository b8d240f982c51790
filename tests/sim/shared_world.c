/* See shared_world.h. */
#include "tests/sim/shared_world.h"

#include <stdarg.h>
#include <stdio.h>

#include "common/keyslot.h"
#include "common/memory/alloc.h"

enum { START_MS = 100000, SURVEY_MS = 100, CHANGE_TIMEOUT_MS = 6000 };
#define WALL_MS INT64_C(1700000000000)

void world_trace(const struct shared_world *w, const char *format, ...)
{
    if (!w->verbose)
        return;
    va_list arguments;
    va_start(arguments, format);
    (void)printf("%7lld ", (long long)(w->now - START_MS));
    (void)vprintf(format, arguments);
    (void)putchar('\n');
    va_end(arguments);
}

void world_fail(struct shared_world *w, const char *format, ...)
{
    if (w->failure[0])
        return;
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(w->failure, sizeof(w->failure), format, arguments);
    va_end(arguments);
    world_trace(w, "%s", w->failure);
}

struct bytes world_key(int key)
{
    return bytes_of(&"abcdefgh"[key], 1);
}

bool world_is_running(const struct world_node *n)
{
    return n->machine && n->frozen_until <= n->world->now;
}

/* ---- what a driver does ---- */

static struct bytes in_files(void *node, struct bytes key)
{
    const uint64_t *user = &((const struct world_node *)node)->volume.files[key.p[0] - 'a'];
    return bytes_of(user, *user ? sizeof(*user) : 0);
}

static void apply(struct world_node *n, int key)
{
    const struct shared_entry *e = shared_table_find(shared_table(n->machine), world_key(key));
    n->users[key] = e ? 0 : n->volume.files[key];
    if (e && e->kind == SHARED_VALUE)
        memcpy(&n->users[key], e->value.p, sizeof(*n->users));
}

static void send_message(struct world_node *n, const struct shared_action *a)
{
    struct shared_world *w = n->world;
    int to = a->to[0] - '0';
    if (w->links[n->index][to].is_cut || !w->nodes[to].machine || world_chance(w, w->loss_percent))
        return;
    msec_t delay = 1 + world_below(w, w->loss_percent && world_chance(w, 10) ? 4000 : 3);
    w->messages = mem_realloc(w->messages, (w->messages_n + 1) * sizeof(*w->messages));
    struct world_message *m = &w->messages[w->messages_n++];
    *m = (struct world_message){ w->now + delay, n->index, to, n->layout.number, BUF_INIT(BUF_UNLIMITED) };
    (void)buf_append(&m->bytes, a->bytes);
}

static void begin_save(struct world_node *n, const struct shared_action *a)
{
    struct shared_world *w = n->world;
    buf_clear(&n->saving);
    (void)buf_append(&n->saving, a->bytes);
    n->appends = a->appends;
    n->saved_at = w->now + 1 + world_below(w, w->loss_percent && world_chance(w, 20) ? 2500 : 30);
}

static void end_change(struct world_node *n, enum shared_outcome outcome)
{
    struct world_change *c = n->change;
    ASSERT(c != NULL);
    n->change = NULL;
    c->ended = n->world->now;
    c->has_outcome = true;
    c->outcome = outcome;
    world_trace(n->world, "change %d ends with outcome %d", (int)(c - n->world->changes), (int)outcome);
    if (outcome == SHARED_COMMITTED && c->stamp.run)
        check_commit(n->world, c);
}

/* Returns true if it is the node's turn. */
static bool step(struct world_node *n, struct shared_event e)
{
    struct shared_world *w = n->world;
    e.now = w->now;
    e.wall = WALL_MS + w->now + n->skew;
    shared_step(n->machine, &e, &w->actions);
    bool evaluates = false;
    for (const struct shared_action *a = w->actions.v; a < w->actions.v + w->actions.n; a++) {
        switch (a->kind) {
        case SHARED_SEND:
            send_message(n, a);
            break;
        case SHARED_SAVE:
            begin_save(n, a);
            break;
        case SHARED_APPLY:
            apply(n, a->bytes.p[0] - 'a');
            break;
        case SHARED_EVALUATE:
            evaluates = true;
            break;
        case SHARED_DONE:
            end_change(n, a->outcome);
            break;
        case SHARED_DISCARD:
            if (e.kind != SHARED_DETACH)
                world_fail(w, "node %d discards the table of its own cluster", n->index);
            break;
        }
    }
    return evaluates;
}

static void evaluate(struct world_node *n)
{
    struct world_change *c = n->change;
    uint64_t before = n->users[c->key];
    if (c->kind == CHANGE_IS_INVALID || (c->kind == CHANGE_REMOVES && !(before & ~WORLD_USER_EXISTS)))
        return;
    uint64_t after = c->kind == CHANGE_ADDS ? before | c->password | WORLD_USER_EXISTS : before & (before - 1);
    after = c->kind == CHANGE_DELETES ? 0 : after;
    c->revoked = before & ~after & ~WORLD_USER_EXISTS;
    struct shared_event e = { .kind = SHARED_WRITE, .edit = { world_key(c->key), BYTES(""), SHARED_DELETED } };
    if (c->kind != CHANGE_DELETES) {
        e.edit.value = bytes_of(&after, sizeof(after));
        e.edit.kind = SHARED_VALUE;
    }
    (void)step(n, e);
    c->stamp = shared_table_find(shared_table(n->machine), world_key(c->key))->stamp;
    world_trace(n->world, "change %d writes %llx", (int)(c - n->world->changes), (unsigned long long)after);
}

void world_give(struct world_node *n, struct shared_event e)
{
    if (step(n, e))
        evaluate(n);
    while (shared_deadline(n->machine) <= n->world->now)
        if (step(n, (struct shared_event){ .kind = SHARED_TICK }))
            evaluate(n);
    n->has_lost_table &= n->world->now >= shared_current_until(n->machine);
    check_node(n);
}

void world_begin_change(struct world_node *n, struct world_change c)
{
    struct shared_world *w = n->world;
    if (!world_is_running(n) || n->change || w->changes_n == WORLD_CHANGES)
        return;
    c.node = n->index;
    c.began = w->now;
    c.password = UINT64_C(2) << (unsigned)w->changes_n; /* The files have the first one. */
    world_trace(w, "change %d of kind %d begins on node %d for key %d", w->changes_n, (int)c.kind, c.node, c.key);
    n->change = &w->changes[w->changes_n++];
    *n->change = c;
    world_give(n, (struct shared_event){ .kind = SHARED_BEGIN, .until = w->now + CHANGE_TIMEOUT_MS });
}

/* ---- what the cluster machine would say ---- */

/* The first master also has the remainder. */
static uint16_t slots_of(const struct world_layout *layout, int node)
{
    if (!world_set_has(layout->masters, node))
        return 0;
    int masters = __builtin_popcount(layout->masters);
    return (uint16_t)((KEY_SLOTS / masters) + (node == __builtin_ctz(layout->masters) ? KEY_SLOTS % masters : 0));
}

static struct shared_event describe_members(const struct world_node *n, struct shared_member ret[WORLD_NODES])
{
    const struct shared_world *w = n->world;
    size_t count = 0;
    memset(ret, 0, WORLD_NODES * sizeof(*ret));
    for (int i = 0; i < WORLD_NODES; i++) {
        if (i != n->index && !world_set_has(n->layout.members, i))
            continue;
        const struct world_link *l = &w->links[n->index][i];
        struct shared_member *m = &ret[count++];
        memset(m->id, '0' + i, sizeof(m->id));
        m->is_me = i == n->index;
        m->votes = world_set_has(n->layout.voters, i);
        m->slots = slots_of(&n->layout, i);
        m->connected = w->nodes[i].machine && !l->is_closed;
        m->has_exited = !w->nodes[i].machine && !l->is_cut;
        m->suspected =
            l->broken_since && w->now - l->broken_since > (w->nodes[i].machine ? WORLD_NODE_TIMEOUT_MS : 300);
    }
    return (struct shared_event){ .kind = SHARED_MEMBERS, .members = { ret, count, true, WORLD_NODE_TIMEOUT_MS } };
}

static void tell_members(struct world_node *n)
{
    struct shared_member members[WORLD_NODES];
    struct shared_event e = describe_members(n, members);
    if (memcmp(members, n->told, sizeof(members)) == 0)
        return;
    memcpy(n->told, members, sizeof(members));
    world_give(n, e);
}

static void survey_links(struct world_node *n)
{
    struct shared_world *w = n->world;
    bool has_link = false;
    bool lacks_link = false;
    for (int i = 0; i < WORLD_NODES; i++) {
        struct world_link *l = &w->links[n->index][i];
        bool is_open = !l->is_cut && !w->links[i][n->index].is_cut;
        bool works = is_open && world_is_running(n) && world_is_running(&w->nodes[i]);
        bool is_broken = world_is_running(n) && !works; /* A frozen node suspects nobody. */
        l->works_since = !works ? 0 : l->works_since ? l->works_since : w->now;
        l->broken_since = !is_broken ? 0 : l->broken_since ? l->broken_since : w->now;
        has_link |= i != n->index && (!l->is_cut || !w->links[i][n->index].is_cut);
        lacks_link |= !is_open || (works && w->now - l->works_since < SHARED_LEASE_MS / 2);
    }
    bool is_isolated = !has_link || !world_is_running(n);
    n->isolated_at = !is_isolated ? 0 : n->isolated_at ? n->isolated_at : w->now;
    n->half_cut_at = !is_isolated && (lacks_link || w->loss_percent) ? w->now : n->half_cut_at;
}

void world_survey(struct shared_world *w)
{
    w->next_survey = w->now + SURVEY_MS;
    w->lossy_at = w->loss_percent ? w->now : w->lossy_at;
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++) {
        if (n->machine && n->frozen_until && n->frozen_until <= w->now) {
            n->frozen_until = 0;
            tell_members(n);
            check_node(n); /* Its clients' requests may run before any message. */
        }
    }
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
        survey_links(n);
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
        if (world_is_running(n))
            tell_members(n);
}

/* ---- processes ---- */

void world_start(struct world_node *n)
{
    struct shared_world *w = n->world;
    n->machine = shared_new(prng_u64(&w->random), in_files, n);
    if (n->volume.table.n)
        (void)shared_load(n->machine, buf_bytes(&n->volume.table));
    n->skew = n->lacks_promise ? w->highest_skew : world_below(w, (int)w->skew_range);
    w->highest_skew = n->skew > w->highest_skew ? n->skew : w->highest_skew;
    n->started = w->now;
    n->frozen_until = 0;
    for (int key = 0; key < WORLD_KEYS; key++)
        apply(n, key);
    memset(n->told, 0, sizeof(n->told));
    tell_members(n);
}

/* A failed or interrupted append leaves a part of its record. */
static void write_file(struct world_node *n, bool completely)
{
    if (completely && !n->appends)
        buf_clear(&n->volume.table);
    size_t bytes = completely ? n->saving.n : (size_t)world_below(n->world, (int)n->saving.n);
    if (completely || n->appends)
        (void)buf_append(&n->volume.table, bytes_of(n->saving.p, bytes));
    n->saved_at = 0;
}

void world_crash(struct world_node *n)
{
    if (n->saved_at)
        write_file(n, !n->disk_is_full && world_chance(n->world, 30));
    if (n->change)
        n->change->ended = n->world->now;
    n->change = NULL;
    shared_free(n->machine);
    n->machine = NULL;
}

/* ---- time ---- */

static void deliver(struct shared_world *w, size_t i)
{
    struct world_message m = w->messages[i];
    w->messages[i] = w->messages[--w->messages_n];
    struct world_node *n = &w->nodes[m.to];
    if (n->machine && !w->links[m.from][m.to].is_cut) {
        if (m.layout > n->layout.number) {
            n->layout = w->layout;
            tell_members(n);
        }
        world_give(n, (struct shared_event){ .kind = SHARED_MESSAGE, .message = buf_bytes(&m.bytes) });
    }
    buf_done(&m.bytes);
}

static msec_t earlier(msec_t a, msec_t b)
{
    return a < b ? a : b;
}

static void run_node(struct world_node *n)
{
    if (n->saved_at && n->saved_at <= n->world->now) {
        write_file(n, !n->disk_is_full);
        world_give(n, (struct shared_event){ .kind = SHARED_SAVED, .ok = !n->disk_is_full });
        n->lacks_promise = n->disk_is_full || (n->lacks_promise && n->saved_at);
    }
    if (shared_deadline(n->machine) <= n->world->now)
        world_give(n, (struct shared_event){ .kind = SHARED_TICK });
}

static msec_t next_event(const struct shared_world *w)
{
    msec_t next = w->next_survey;
    for (size_t i = 0; i < w->messages_n; i++)
        next = earlier(next, w->messages[i].at);
    for (const struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++) {
        if (world_is_running(n))
            next = earlier(earlier(next, shared_deadline(n->machine)), n->saved_at ? n->saved_at : next);
        else if (n->machine)
            next = earlier(next, n->frozen_until);
    }
    return next > w->now ? next : w->now;
}

static bool has_thawed(const struct shared_world *w)
{
    for (const struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
        if (n->machine && n->frozen_until && n->frozen_until <= w->now)
            return true;
    return false;
}

void world_run(struct shared_world *w, msec_t duration_ms)
{
    for (msec_t end = w->now + duration_ms; w->now < end && !w->failure[0];) {
        w->now = earlier(next_event(w), end);
        if (w->now >= w->next_survey || has_thawed(w))
            world_survey(w);
        for (size_t i = 0; i < w->messages_n;) {
            struct world_message *m = &w->messages[i];
            const struct world_node *to = &w->nodes[m->to];
            m->at = to->machine && to->frozen_until > m->at ? to->frozen_until : m->at;
            if (m->at <= w->now)
                deliver(w, i);
            else
                i++;
        }
        for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++)
            if (world_is_running(n))
                run_node(n);
    }
}

void world_init(struct shared_world *w, uint64_t seed)
{
    memset(w, 0, sizeof(*w));
    prng_init(&w->random, seed);
    w->now = START_MS;
    w->skew_range = world_chance(w, 50) ? 50 : 3600 * 1000;
    for (int i = 0; i < WORLD_NODES; i++) {
        w->nodes[i] = (struct world_node){
            .world = w,
            .index = i,
            .volume.table = BUF_INIT(BUF_UNLIMITED),
            .backup.table = BUF_INIT(BUF_UNLIMITED),
            .saving = BUF_INIT(BUF_UNLIMITED),
        };
    }
}

void world_done(struct shared_world *w)
{
    for (struct world_node *n = w->nodes; n < w->nodes + WORLD_NODES; n++) {
        shared_free(n->machine);
        buf_done(&n->volume.table);
        buf_done(&n->backup.table);
        buf_done(&n->saving);
    }
    for (size_t i = 0; i < w->messages_n; i++)
        buf_done(&w->messages[i].bytes);
    mem_free(w->messages);
    shared_actions_done(&w->actions);
}
