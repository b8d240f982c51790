/* Clients that wait for keys (see blocked.h).
 *
 * Keys and clients are a relation (space: the database), so that a key's clients are in the order
 * of their arrival. A key that became ready is queued once; after the command its clients are
 * served one by one, as long as the key holds something of the type they wait for. Serving may make
 * other keys ready (BLMOVE): the queue is worked off until it is empty. */
#include "server/clients/blocked.h"

#include "common/alloc.h"
#include "common/assert.h"
#include "server/base/kept.h"
#include "server/base/parts.h"
#include "server/base/relation.h"
#include "server/clients/wait.h"

struct block {
    struct wait wait;
    struct relation_side keys;
    enum value_type type;
    unsigned flags;  /* enum block_flags */
    msec_t deadline; /* ms since 1970; 0: none */
    bool runs_again; /* the wait's deadline is that of block_until, which comes before `deadline` */
};

struct ready_key {
    struct list_node in_ready;
    struct relation_name *name;
    bool came; /* something to serve may have come; else it was only touched, and may be gone */
};

struct blocked {
    struct node *node;
    struct relation keys;
    struct list ready; /* of struct ready_key */
    uint64_t clients, keys_wake_when_gone;
    bool serving;
};

struct blocked *blocked_new(struct node *node)
{
    struct blocked *b = mem_zalloc(sizeof(*b));
    b->node = node;
    relation_init(&b->keys);
    list_init(&b->ready);
    return b;
}

void blocked_free(struct blocked *b)
{
    if (!b)
        return;
    relation_done(&b->keys);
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

uint64_t blocked_keys_on_nokey(const struct blocked *b)
{
    return b->keys_wake_when_gone;
}

/* ---- linking ---- */

static void unlink_one(struct blocked *b, struct relation_link *l)
{
    if (l->name->links_n == 1 && l->name->user) {
        struct ready_key *r = l->name->user;
        list_remove(&r->in_ready);
        mem_free(r);
    }
    if (l->mark)
        b->keys_wake_when_gone--;
    relation_unlink(&b->keys, l);
}

static void unlink_keys(struct blocked *b, struct block *k)
{
    while (!list_empty(&k->keys.links))
        unlink_one(b, LIST_ITEM(list_first(&k->keys.links), struct relation_link, in_side));
}

/* ---- the kind of wait ---- */

static void serve(struct block *k)
{
    unlink_keys(node_blocked(k->wait.client->node), k);
    wait_retry(&k->wait);
}

static void reply_timed_out(struct wait *w)
{
    if (((struct block *)w)->flags & BLOCK_NULL_BULK)
        resp_null(client_writer(w->client));
    else
        resp_null_array(client_writer(w->client));
}

static void on_time_out(struct wait *w, bool writes_paused)
{
    enum { PAUSE_CHECK_US = 100 * 1000 };
    struct block *k = (struct block *)w;
    if (!k->runs_again) {
        reply_timed_out(w);
        wait_finish(w, false);
    } else if (writes_paused) {
        wait_set_deadline(w, io_now_monotonic(node_io(w->client->node)) + PAUSE_CHECK_US);
    } else {
        serve(k);
    }
}

/* A client that understands redirects stays connected, and keeps waiting if it reads from replicas. */
static void on_demoted(struct wait *w, const char *error, const char *redirect)
{
    if (!redirect || !(w->client->capabilities & CAPABLE_OF_REDIRECT))
        wait_disconnect(w, error);
    else if (client_wants_master(w->client, w->cmd->row->flags))
        wait_fail(w, redirect);
}

static void on_release(struct wait *w)
{
    struct blocked *b = node_blocked(w->client->node);
    unlink_keys(b, (struct block *)w);
    b->clients--;
}

static const struct wait_kind for_keys = {
    .size = sizeof(struct block),
    .counted = true,
    .retries = true,
    .time_out = on_time_out,
    .unblock = reply_timed_out,
    .demoted = on_demoted,
    .release = on_release,
};

/* ---- blocking ---- */

/* Sets the deadline to the end of the given millisecond since 1970, so that no client is answered early. */
static void wake_after(struct block *k, msec_t time)
{
    struct io *io = node_io(k->wait.client->node);
    bool never = time >= INT64_MAX / 2000;
    wait_set_deadline(&k->wait, never ? INT64_MAX : io_now_monotonic(io) + ((time + 1) * 1000 - io_now_wall(io)));
}

void block_on_keys(struct call *c, const struct bytes *keys, int n, enum value_type type,
                   msec_t deadline, unsigned flags)
{
    struct blocked *b = node_blocked(c->node);
    struct block *k = wait_in_call(c, &for_keys);
    if (!k->wait.retrying) {
        relation_side_init(&k->keys);
        k->type = type;
        k->flags = flags;
        k->deadline = deadline;
        b->clients++;
    }
    for (int i = 0; i < n; i++) {
        struct relation_link *l = relation_link(&b->keys, &k->keys, k, db_id(c->db), keys[i]);
        if (!l)
            continue; /* given twice */
        l->mark = k->flags & BLOCK_WAKE_WHEN_GONE;
        b->keys_wake_when_gone += l->mark;
    }
    k->runs_again = false;
    if (k->deadline)
        wake_after(k, k->deadline);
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
    if (k->deadline && k->deadline < time)
        return;
    k->runs_again = true;
    wake_after(k, time - 1);
}

/* ---- serving ---- */

static void make_ready(struct blocked *b, struct relation_name *name, bool came)
{
    if (!name)
        return;
    struct ready_key *r = name->user;
    if (!r) {
        name->user = r = mem_zalloc(sizeof(*r));
        r->name = name;
        list_push_back(&b->ready, &r->in_ready);
    }
    r->came |= came;
}

void key_ready(struct call *c, struct bytes key)
{
    struct blocked *b = node_blocked(c->node);
    if (b->clients)
        make_ready(b, relation_find(&b->keys, db_id(c->db), key), true);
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

/* The clients of one key, oldest first; those that are there now, since who blocks again goes to
 * the end. */
static void serve_key(struct blocked *b, int space, struct bytes key, bool came)
{
    struct relation_name *name = relation_find(&b->keys, space, key);
    if (!name)
        return;
    struct db *db = ks_db(node_keyspace(b->node), space);
    struct list_node *at = list_first(&name->links);
    for (uint64_t left = name->links_n; at && left; left--) {
        struct block *k = LIST_ITEM(at, struct relation_link, in_name)->owner;
        /* Serving takes away the client's own link only, and the name with the last. */
        at = list_next(&name->links, at);
        /* An expired key is removed by the command that looks it up, as a part of its effect. */
        struct entry *e = ks_find(db, key, KS_ASIDE);
        if (!e && b->keys_wake_when_gone == 0)
            return; /* nothing left for all the others */
        if (client_is_closing(k->wait.client) || !for_this_one(e, k, came))
            continue;
        serve(k);
        if (at)
            name = LIST_ITEM(at, struct relation_link, in_name)->name;
    }
}

void blocked_serve_ready(struct node *node)
{
    struct blocked *b = node_blocked(node);
    if (b->serving)
        return; /* from inside of a served command: the outer loop goes on with it */
    b->serving = true;
    while (!list_empty(&b->ready)) {
        struct ready_key *r = LIST_ITEM(list_pop_front(&b->ready), struct ready_key, in_ready);
        int space = r->name->space;
        bool came = r->came;
        struct buf key = BUF_INIT(BUF_UNLIMITED);
        buf_append(&key, relation_text(r->name)); /* the name may go while its clients are served */
        r->name->user = NULL;
        mem_free(r);
        serve_key(b, space, key.n ? buf_bytes(&key) : BYTES(""), came);
        buf_done(&key);
    }
    b->serving = false;
}

struct whole_db {
    struct blocked *b;
    int id;
};

static void make_ready_in_db(void *ctx, void *item)
{
    const struct whole_db *w = ctx;
    struct relation_name *name = item;
    if (name->space == w->id)
        make_ready(w->b, name, true);
}

void blocked_key_touched(struct blocked *b, struct db *db, struct bytes key)
{
    if (key.p) {
        if (b->keys_wake_when_gone)
            make_ready(b, relation_find(&b->keys, db_id(db), key), false);
        return;
    }
    /* Flushed, or swapped: then keys may have come too. Who is served is seen when the command is
     * done. */
    struct whole_db w = { b, db_id(db) };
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
