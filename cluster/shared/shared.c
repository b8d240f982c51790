/* The entry points of the machine, and the life of deletion marks. */
#include "cluster/shared/machine.h"

#include "common/memory/alloc.h"

struct shared_action *shared_act(struct shared *s, enum shared_action_kind kind, struct bytes bytes)
{
    struct shared_actions *out = s->out;
    if (out->n == out->cap) {
        out->cap = out->cap ? 2 * out->cap : 16;
        out->v = mem_realloc(out->v, out->cap * sizeof(*out->v));
    }
    out->v[out->n] = (struct shared_action){ .kind = kind, .bytes = bytes.n ? arena_copy(&out->arena, bytes) : bytes };
    return &out->v[out->n++];
}

void shared_actions_done(struct shared_actions *a)
{
    mem_free(a->v);
    arena_done(&a->arena);
    *a = (struct shared_actions){ 0 };
}

static void on_changed(void *ctx, struct bytes key)
{
    struct shared *s = ctx;
    if (s->out)
        (void)shared_act(s, SHARED_APPLY, key);
}

struct shared *shared_new(uint64_t seed, shared_in_files_fn *in_files, void *ctx)
{
    struct shared *s = mem_zalloc(sizeof(*s));
    shared_table_init(&s->table);
    s->table.changed = on_changed;
    s->table.ctx = s;
    prng_init(&s->random, seed);
    s->run = prng_u64(&s->random) | 1U;
    s->in_files = in_files;
    s->ctx = ctx;
    s->change.keys = BUF_INIT(BUF_UNLIMITED);
    return s;
}

void shared_free(struct shared *s)
{
    if (!s)
        return;
    shared_table_clear(&s->table);
    for (size_t i = 0; i < s->peers_n; i++)
        mem_free(s->peers[i].clock.v);
    mem_free(s->peers);
    buf_done(&s->change.keys);
    mem_free(s);
}

/* ---- amendments ---- */

static void amend(struct shared *s, const struct shared_entry *old, enum shared_kind kind, struct bytes value)
{
    if (!old)
        return;
    const struct shared_entry e = {
        .key = old->key,
        .value = value,
        .kind = kind,
        .was_pinned = old->was_pinned && kind == SHARED_VALUE,
        .version = old->version,
        .revision = old->revision + 1,
    };
    shared_table_write(&s->table, s->run, &e);
}

/* A mark may be dropped only if the files give the same result without it. This check precedes every message, so no
 * other node sees this node agree with a mark that it still has to pin. */
static void check_new_marks(struct shared *s)
{
    for (struct list_node *at = list_first(&s->table.new_marks); at; at = list_first(&s->table.new_marks)) {
        struct shared_entry *e = LIST_ITEM(at, struct shared_entry, in_marks);
        list_remove(at);
        list_push_back(&s->table.marks, at);
        if (!bytes_eq(s->in_files(s->ctx, e->key), e->value))
            amend(s, e, e->value.n ? SHARED_VALUE : SHARED_PINNED, e->value);
    }
}

/* A mark outlasts the name in the files, because an older file may be restored. The oldest marks make room. Any node
 * that still has such a name pins its mark again. */
static void review_marks(struct shared *s)
{
    list_splice(&s->table.new_marks, &s->table.marks);
    LIST_EACH_SAFE(&s->table.pinned, at) {
        const struct shared_entry *e = LIST_ITEM(at, struct shared_entry, in_marks);
        if (s->table.pinned_n > SHARED_PINNED_MAX && !s->in_files(s->ctx, e->key).n)
            amend(s, e, SHARED_DELETED, BYTES(""));
    }
}

/* ---- steps ---- */

static void tick(struct shared *s)
{
    s->due = INT64_MAX;
    check_new_marks(s);
    peers_tick(s);
    proposer_tick(s);
    journal_tick(s);
    peers_send(s);
}

static void detach(struct shared *s)
{
    s->detached = s->table.runs_n > 0;
    s->file.must_replace |= s->detached;
}

void shared_step(struct shared *s, const struct shared_event *e, struct shared_actions *out)
{
    out->n = 0;
    arena_reset(&out->arena);
    s->out = out;
    s->now = s->due = e->now;
    s->wall = e->wall;
    switch (e->kind) {
    case SHARED_TICK:
        tick(s);
        break;
    case SHARED_MEMBERS:
        if (!s->me)
            voter_start(s);
        s->takes_part = e->members.takes_part;
        s->node_timeout_ms = e->members.node_timeout_ms;
        peers_set(s, e->members.v, e->members.n);
        break;
    case SHARED_MESSAGE:
        peers_receive(s, e->message);
        break;
    case SHARED_SAVED:
        journal_saved(s, e->ok);
        break;
    case SHARED_BEGIN:
        proposer_begin(s, e->until);
        break;
    case SHARED_WRITE:
        proposer_write(s, e->edit.key, e->edit.value, e->edit.kind);
        break;
    case SHARED_AMEND:
        amend(s, shared_table_find(&s->table, e->edit.key), e->edit.kind, e->edit.value);
        break;
    case SHARED_FILES_CHANGED:
        review_marks(s);
        break;
    case SHARED_FLUSH:
        s->file.retry_at = 0;
        journal_tick(s);
        break;
    case SHARED_DETACH:
        detach(s);
        break;
    }
    s->out = NULL;
}

msec_t shared_deadline(const struct shared *s)
{
    return s->due;
}

const struct shared_table *shared_table(const struct shared *s)
{
    return &s->table;
}

bool shared_is_active(const struct shared *s)
{
    return s->takes_part && !s->declining;
}

bool shared_has_been_current(const struct shared *s)
{
    return s->has_heard_majority;
}

msec_t shared_current_until(const struct shared *s)
{
    return s->current_until;
}
