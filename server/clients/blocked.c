/* Clients that wait for keys (see blocked.h).
 *
 * Keys and clients are a relation (space: the database), so that a key's clients are in the order
 * of their arrival. A key that became ready is queued once; after the command its clients are
 * served one by one, as long as the key holds something of the type they wait for. Serving may make
 * other keys ready (BLMOVE): the queue is worked off until it is empty.
 *
 * The members of a group (block_in_group) are adjacent in a key's list, behind the oldest one. When one of them finds
 * nothing, the rest are skipped in one step, so the cost of a write does not depend on the number of idle workers. A
 * client that blocks again keeps its position. */
#include "server/clients/blocked.h"

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/assert.h"
#include "common/work.h"
#include "server/base/kept.h"
#include "server/base/parts.h"
#include "server/base/relation.h"
#include "server/clients/wait.h"
#include "server/keyspace/locks.h"

struct block {
    struct wait wait;
    struct block_waiter *waiter; /* If this is set, `wait` only names the client. */
    struct relation_side keys, groups;
    struct list_node in_direct;
    uint64_t place; /* Blocks are numbered in the order of their arrival. */
    enum value_type type;
    unsigned flags;  /* enum block_flags */
    msec_t deadline; /* ms since 1970; 0: none */
    bool runs_again; /* the wait's deadline is that of block_until, which comes before `deadline` */
};

/* Created when first needed, and freed with the name. */
struct key_state {
    struct list_node in_ready, in_passed;
    struct relation_name *name;
    uint64_t wake_when_gone; /* clients with BLOCK_WAKE_WHEN_GONE */
    int64_t turns;           /* that waiters have passed on since the key was last served */
    bool mixed;              /* clients have waited for different types */
    bool came; /* something to serve may have come; else it was only touched, and may be gone */
};

struct blocked {
    struct node *node;
    struct relation keys;
    struct relation groups; /* a name is the address of a key's name, followed by the name of the group */
    struct list ready;      /* of struct key_state */
    struct list locked;     /* the same, for ready keys that are locked, or whose next client needs a locked key */
    struct list passed;     /* the same, for keys whose waiters have passed their turn on */
    struct list paused;     /* of struct wait: their time to run again came while writes were paused */
    struct list direct;     /* of struct block, whose clients have CLIENT_DIRECT; oldest first */
    uint64_t last_place;
    const struct block *blocked_again; /* by the command that was run last */
    uint64_t clients, keys_wake_when_gone;
    block_turn_guard *turn_guard;
    bool serving;
};

struct blocked *blocked_new(struct node *node)
{
    struct blocked *b = mem_zalloc(sizeof(*b));
    b->node = node;
    relation_init(&b->keys);
    relation_init(&b->groups);
    list_init(&b->ready);
    list_init(&b->locked);
    list_init(&b->passed);
    list_init(&b->paused);
    list_init(&b->direct);
    return b;
}

void blocked_free(struct blocked *b)
{
    if (!b)
        return;
    relation_done(&b->keys);
    relation_done(&b->groups);
    mem_free(b);
}

uint64_t blocked_clients(const struct blocked *b)
{
    return b->clients;
}

uint64_t blocked_keys(const struct blocked *b)
{
    return b->keys.names.count;
}

bool blocked_on_key(const struct blocked *b, struct db *db, struct bytes key)
{
    return relation_find(&b->keys, db_id(db), key) != NULL;
}

uint64_t blocked_keys_on_nokey(const struct blocked *b)
{
    return b->keys_wake_when_gone;
}

/* ---- linking ---- */

static struct key_state *state_of(struct relation_name *name)
{
    struct key_state *s = name->user;
    if (!s) {
        name->user = s = mem_zalloc(sizeof(*s));
        s->name = name;
    }
    return s;
}

static void unlink_one(struct blocked *b, struct relation_link *l)
{
    struct key_state *s = l->name->user;
    if (l->mark) {
        b->keys_wake_when_gone--;
        s->wake_when_gone--;
    }
    if (l->name->links_n == 1 && s) {
        list_remove(&s->in_ready);
        list_remove(&s->in_passed);
        mem_free(s);
    }
    relation_unlink(&b->keys, l);
}

static void unlink_keys(struct blocked *b, struct block *k)
{
    while (!list_empty(&k->groups.links))
        relation_unlink(&b->groups, LIST_ITEM(list_first(&k->groups.links), struct relation_link, in_side));
    while (!list_empty(&k->keys.links))
        unlink_one(b, LIST_ITEM(list_first(&k->keys.links), struct relation_link, in_side));
}

/* The position in the key's list of the client that has this link to a group. */
static struct list_node *position_of(struct blocked *b, struct relation_name *key, struct list_node *in_group)
{
    struct block *k = LIST_ITEM(in_group, struct relation_link, in_name)->owner;
    return &relation_find_link(&b->keys, key, &k->keys)->in_name;
}

/* The first client of the key that is behind k and not in its group, or NULL. */
static struct list_node *behind_group(struct blocked *b, struct relation_name *key, struct block *k)
{
    LIST_EACH(&k->groups.links, n) {
        struct relation_name *group = LIST_ITEM(n, struct relation_link, in_side)->name;
        if (group->user == key)
            return list_next(&key->links, position_of(b, key, list_last(&group->links)));
    }
    PANIC("a blocked client is not in its group for one of its keys");
}

/* ---- the kind of wait ---- */

static void reply_timed_out(struct wait *w)
{
    if (((struct block *)w)->flags & BLOCK_NULL_BULK)
        resp_null(client_writer(w->client));
    else
        resp_null_array(client_writer(w->client));
}

/* The command may use more keys than it waits for, such as the destination of BLMOVE. */
static bool has_locked_key(const struct block *k)
{
    const struct keyspace *ks = node_keyspace(k->wait.client->node);
    const struct kept *request = k->wait.request;
    struct key_refs keys;
    if (!ks_locked_slots(ks) || command_keys(k->wait.cmd, request->argv, request->argc, &keys) < 0)
        return false;
    bool has = false;
    for (int i = 0; !has && i < keys.n; i++)
        has = ks_key_is_held(ks, request->argv[keys.refs[i].index]);
    key_refs_done(&keys);
    return has;
}

static void on_time_out(struct wait *w, bool writes_paused)
{
    struct block *k = (struct block *)w;
    if (!k->runs_again) {
        reply_timed_out(w);
        wait_finish(w, false);
    } else if (writes_paused) {
        list_push_back(&node_blocked(w->client->node)->paused, &w->in_queue);
    } else if (has_locked_key(k)) {
        wait_set_deadline(w, io_now_monotonic(node_io(w->client->node)) + 1000);
    } else {
        wait_retry(w);
    }
}

bool blocked_any_paused(const struct blocked *b)
{
    return !list_empty(&b->paused);
}

void blocked_resume(struct blocked *b)
{
    for (struct list_node *n; (n = list_first(&b->paused));) {
        list_remove(n);
        wait_wake(LIST_ITEM(n, struct wait, in_queue));
    }
}

/* A client that understands redirects stays connected, and keeps waiting if it reads from replicas. In a cluster,
 * the change of the slots' owner follows at once and redirects the client (blocked_send_away). */
static void on_demoted(struct wait *w, const char *error, const char *redirect)
{
    if (node_cluster(w->client->node))
        return;
    if (!redirect || !(w->client->capabilities & CAPABLE_OF_REDIRECT))
        wait_disconnect(w, error);
    else if (client_wants_master(w->client, w->cmd->row->flags))
        wait_fail(w, redirect);
}

static void on_release(struct wait *w)
{
    struct blocked *b = node_blocked(w->client->node);
    unlink_keys(b, (struct block *)w);
    list_remove(&((struct block *)w)->in_direct);
    b->clients--;
}

static const struct wait_kind for_keys = {
    .size = sizeof(struct block),
    .counted = true,
    .retries = true,
    .consumes = true,
    .time_out = on_time_out,
    .unblock = reply_timed_out,
    .demoted = on_demoted,
    .release = on_release,
};

bool blocked_waits_for_keys(const struct client *c)
{
    return wait_of(c, &for_keys) != NULL;
}

/* ---- blocking ---- */

/* Returns the monotonic time at the end of the given millisecond since 1970, so that no client is answered early. */
static usec_t end_of(struct node *node, msec_t time)
{
    struct io *io = node_io(node);
    bool never = time >= INT64_MAX / 2000;
    return never ? INT64_MAX : io_now_monotonic(io) + ((time + 1) * 1000 - io_now_wall(io));
}

static void wake_after(struct block *k, msec_t time)
{
    wait_set_deadline(&k->wait, end_of(k->wait.client->node, time));
}

bool blocked_any_direct(const struct blocked *b)
{
    return !list_empty(&b->direct);
}

struct direct_block blocked_oldest_direct(const struct blocked *b)
{
    struct block *k = LIST_ITEM(list_first(&b->direct), struct block, in_direct);
    return (struct direct_block){ &k->wait, k->deadline ? end_of(b->node, k->deadline) : INT64_MAX, k->place };
}

static void link_keys(struct call *c, struct block *k, const struct bytes *keys, int n)
{
    struct blocked *b = node_blocked(c->node);
    relation_side_init(&k->keys);
    relation_side_init(&k->groups);
    b->clients++;
    k->place = ++b->last_place;
    for (int i = 0; i < n; i++) {
        struct relation_link *l = relation_link(&b->keys, &k->keys, k, db_id(c->db), keys[i]);
        if (!l)
            continue; /* given twice */
        const struct block *oldest = LIST_ITEM(list_first(&l->name->links), struct relation_link, in_name)->owner;
        if (oldest->type != k->type)
            state_of(l->name)->mixed = true;
        if (!(k->flags & BLOCK_WAKE_WHEN_GONE))
            continue;
        l->mark = true;
        b->keys_wake_when_gone++;
        state_of(l->name)->wake_when_gone++;
    }
}

void block_on_keys(struct call *c, const struct bytes *keys, int n, enum value_type type,
                   msec_t deadline, unsigned flags)
{
    if (client_is_session(c->client)) { /* Its gateway does the waiting. */
        resp_null_array(c->w);
        return;
    }
    struct block *k = wait_in_call(c, &for_keys);
    if (!k->wait.retrying) {
        k->type = type;
        k->flags = flags;
        k->deadline = deadline;
        link_keys(c, k, keys, n);
        if (c->client->flags & CLIENT_DIRECT)
            list_push_back(&node_blocked(c->node)->direct, &k->in_direct);
    }
    node_blocked(c->node)->blocked_again = k;
    k->runs_again = false;
    list_remove(&k->wait.in_queue);
    if (k->deadline)
        wake_after(k, k->deadline);
}

static void link_group(struct call *c, struct block *k, struct bytes group)
{
    struct blocked *b = node_blocked(c->node);
    char *text = arena_alloc(c->arena, sizeof(void *) + group.n);
    memcpy(text + sizeof(void *), group.p, group.n);
    LIST_EACH(&k->keys.links, n) {
        struct relation_link *l = LIST_ITEM(n, struct relation_link, in_side);
        memcpy(text, &l->name, sizeof(void *));
        struct relation_link *member =
            relation_link(&b->groups, &k->groups, k, 0, bytes_of(text, sizeof(void *) + group.n));
        member->name->user = l->name;
        if (member->name->links_n == 1)
            continue;
        struct list_node *previous = position_of(b, l->name, member->in_name.prev);
        list_remove(&l->in_name);
        list_insert_between(previous, &l->in_name, previous->next);
    }
}

void block_in_group(struct call *c, struct bytes group)
{
    struct block *k = wait_of(c->client, &for_keys);
    if (k && !k->wait.retrying)
        link_group(c, k, group);
}

static void step_ahead(struct relation_link *l)
{
    struct list_node *previous = l->in_name.prev;
    list_remove(&l->in_name);
    list_insert_between(previous->prev, &l->in_name, previous);
}

/* Moves a new waiter ahead of the clients that arrived after `place`. The members of a group stay adjacent. */
static void return_to_place(struct block *k, uint64_t place)
{
    struct relation_link *key = LIST_ITEM(list_first(&k->keys.links), struct relation_link, in_side);
    struct relation_link *queued =
        k->groups.links_n ? LIST_ITEM(list_first(&k->groups.links), struct relation_link, in_side) : key;
    k->place = place;
    while (list_first(&queued->name->links) != &queued->in_name) {
        const struct block *ahead = LIST_ITEM(queued->in_name.prev, struct relation_link, in_name)->owner;
        if (ahead->place < place || (queued == key && ahead->groups.links_n))
            return;
        step_ahead(key);
        if (queued != key)
            step_ahead(queued);
    }
}

void block_waiter_add(struct call *c, struct bytes key, struct block_waiter *w)
{
    struct block *k = w->block = mem_alloc(sizeof(*k));
    *k = (struct block){ .wait.client = c->client, .waiter = w, .type = w->type };
    k->flags = w->group.p ? BLOCK_WAKE_WHEN_GONE : 0;
    link_keys(c, k, &key, 1);
    if (w->group.p && !w->claims)
        link_group(c, k, w->group);
    if (w->place)
        return_to_place(k, w->place);
}

uint64_t block_waiters_ahead(struct node *node, struct db *db, const struct entry *e, uint64_t origin, uint64_t limit)
{
    struct relation_name *name = relation_find(&node_blocked(node)->keys, db_id(db), entry_key(e));
    uint64_t n = 0;
    for (struct list_node *at = name ? list_first(&name->links) : NULL; at && n < limit;) {
        const struct block *k = LIST_ITEM(at, struct relation_link, in_name)->owner;
        at = list_next(&name->links, at);
        if (k->type != entry_type(e) || client_is_closing(k->wait.client))
            continue;
        if (k->waiter && k->waiter->origin == origin)
            break;
        n += !k->waiter || !k->waiter->overdue;
    }
    return n;
}

void block_waiter_remove(struct block_waiter *w)
{
    on_release(&w->block->wait);
    mem_free(w->block);
}

void block_show_request(struct call *c)
{
    struct wait *w = wait_of(c->client, &for_keys);
    if (w && !w->shown)
        w->shown = kept_new(c->argc, c->argv, NULL);
}

void block_until(struct call *c, msec_t time)
{
    struct block *k = wait_of(c->client, &for_keys);
    ASSERT(time > c->now);
    if (!k || (k->deadline && k->deadline < time))
        return;
    k->runs_again = true;
    wake_after(k, time - 1);
}

/* ---- serving ---- */

static void make_ready(struct blocked *b, struct relation_name *name, bool came)
{
    if (!name)
        return;
    struct key_state *s = state_of(name);
    if (!came && s->wake_when_gone == 0)
        return;
    if (!list_linked(&s->in_ready))
        list_push_back(&b->ready, &s->in_ready);
    s->came |= came;
}

void key_ready(struct call *c, struct bytes key)
{
    struct blocked *b = node_blocked(c->node);
    if (b->clients)
        make_ready(b, relation_find(&b->keys, db_id(c->db), key), true);
}

void block_waiter_pass_turn(struct block_waiter *w, unsigned successors)
{
    struct relation_link *l = LIST_ITEM(list_first(&w->block->keys.links), struct relation_link, in_side);
    struct key_state *s = state_of(l->name);
    s->turns += successors;
    if (!list_linked(&s->in_passed))
        list_push_back(&node_blocked(w->block->wait.client->node)->passed, &s->in_passed);
}

void blocked_set_turn_guard(struct blocked *b, block_turn_guard *or_null)
{
    b->turn_guard = or_null;
}

block_turn_guard *blocked_turn_guard(struct node *node)
{
    return node_blocked(node)->turn_guard;
}

bool blocked_any_passed(const struct blocked *b)
{
    return !list_empty(&b->passed);
}

bool blocked_passed_in(const struct blocked *b, bool (*is_wanted)(const void *ctx, unsigned slot), const void *ctx)
{
    LIST_EACH(&b->passed, at)
        if (is_wanted(ctx, key_slot(relation_text(LIST_ITEM(at, struct key_state, in_passed)->name))))
            return true;
    return false;
}

void blocked_serve_passed(struct blocked *b)
{
    while (blocked_any_passed(b))
        make_ready(b, LIST_ITEM(list_pop_front(&b->passed), struct key_state, in_passed)->name, true);
    blocked_serve_ready(b->node);
}

bool blocked_any_ready(struct node *node)
{
    return !list_empty(&node_blocked(node)->ready);
}

/* Whether what the key holds, or that it is gone, is something for this client. */
static bool for_this_one(const struct entry *e, const struct block *k, bool came)
{
    bool fits = e && entry_type(e) == k->type;
    return fits ? came : k->flags & BLOCK_WAKE_WHEN_GONE;
}

/* Runs the client's command again. Returns true if the client still waits; otherwise k has been freed. */
static bool blocks_again(struct blocked *b, struct block *k)
{
    b->blocked_again = NULL;
    wait_retry(&k->wait);
    return b->blocked_again == k;
}

static void await_unlock(struct blocked *b, struct key_state *s, bool came, int64_t turns)
{
    s->came |= came;
    s->turns += turns > 0 ? turns : 0;
    list_remove(&s->in_ready);
    list_push_back(&b->locked, &s->in_ready);
}

/* Serves the clients of one key, oldest first. Serving removes only the client's own link, and the name with the last
 * link, so the name is valid as long as `at` is. */
static void serve_key(struct blocked *b, struct relation_name *name, bool came)
{
    struct db *db = ks_db(node_keyspace(b->node), name->space);
    struct key_state *state = name->user;
    int64_t turns = state->turns;
    state->turns = 0;
    for (struct list_node *at = list_first(&name->links); at;) {
        struct block *k = LIST_ITEM(at, struct relation_link, in_name)->owner;
        at = list_next(&name->links, at);
        work_count(1);
        /* An expired key is removed by the command that looks it up, as a part of its effect. */
        struct entry *e = ks_find(db, relation_text(name), KS_ASIDE);
        if ((!e || (!state->mixed && entry_type(e) != k->type)) && state->wake_when_gone == 0)
            return; /* nothing left for all the others */
        if (client_is_closing(k->wait.client) || (k->waiter && k->waiter->woken))
            continue;
        if (k->waiter && for_this_one(e, k, came))
            k->waiter->turn(k->waiter, e);
        if (k->waiter && k->waiter->woken && --turns > 0)
            continue;
        if (k->waiter && k->waiter->woken && k->type != TYPE_STREAM)
            return;
        if (!k->waiter && for_this_one(e, k, came) && has_locked_key(k)) {
            await_unlock(b, state, came, turns); /* The clients behind it must not go first. */
            return;
        }
        bool waits = k->waiter || !for_this_one(e, k, came) || blocks_again(b, k);
        if (waits && k->groups.links_n)
            at = behind_group(b, name, k);
    }
}

void blocked_serve_ready(struct node *node)
{
    struct blocked *b = node_blocked(node);
    if (b->serving)
        return; /* from inside of a served command: the outer loop goes on with it */
    b->serving = true;
    while (!list_empty(&b->ready)) {
        struct key_state *s = LIST_ITEM(list_pop_front(&b->ready), struct key_state, in_ready);
        if (ks_key_is_held(node_keyspace(node), relation_text(s->name))) {
            list_push_back(&b->locked, &s->in_ready);
            continue;
        }
        bool came = s->came;
        s->came = false;
        serve_key(b, s->name, came);
    }
    b->serving = false;
}

void blocked_slots_unlocked(struct blocked *b)
{
    list_splice(&b->ready, &b->locked);
}

static bool has_key_in_slot(const struct list *keys, unsigned slot)
{
    LIST_EACH(keys, at) {
        if (key_slot(relation_text(LIST_ITEM(at, struct key_state, in_ready)->name)) == slot)
            return true;
    }
    return false;
}

bool blocked_awaits_slot(const struct blocked *b, unsigned slot)
{
    return has_key_in_slot(&b->ready, slot) || has_key_in_slot(&b->locked, slot);
}

struct whole_db {
    struct blocked *b;
    struct db *db;
    bool came;
};

static void make_ready_in_db(void *ctx, void *item)
{
    const struct whole_db *w = ctx;
    struct relation_name *name = item;
    work_count(1);
    if (name->space == db_id(w->db))
        make_ready(w->b, name, w->came);
}

void blocked_key_touched(struct blocked *b, struct db *db, struct bytes key)
{
    if (key.p) {
        if (b->keys_wake_when_gone)
            make_ready(b, relation_find(&b->keys, db_id(db), key), false);
        return;
    }
    /* The database is about to be emptied, or it was just swapped in, and only then can keys have appeared. The clients
     * are served when the command is done. */
    struct whole_db w = { b, db, key.n == KS_SWAPPED.n && db_size(db) > 0 };
    if (!w.came && !b->keys_wake_when_gone)
        return;
    uint64_t cursor = 0;
    do {
        cursor = table_scan(&b->keys.names, cursor, make_ready_in_db, &w);
    } while (cursor);
}

void blocked_send_away(struct blocked *b,
                       bool (*ask)(void *ctx, struct client *, const struct command_entry *,
                                   int argc, const struct bytes *argv, struct buf *ret_error),
                       void *ctx)
{
    if (b->clients == 0)
        return;
    struct list *all = clients_list(node_clients(b->node));
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    for (struct list_node *at = list_first(all); at; at = list_next(all, at)) {
        struct client *client = LIST_ITEM(at, struct client, all);
        struct wait *k = wait_of(client, &for_keys);
        if (!k || k->retrying || client_is_closing(client))
            continue;
        buf_clear(&error);
        if (!ask(ctx, client, k->cmd, k->request->argc, k->request->argv, &error))
            continue;
        resp_error(client_writer(client), buf_bytes(&error));
        k->cmd->stats->rejected++;
        wait_end(client);
        client_end_of_request(client);
    }
    buf_done(&error);
}
