/* WATCH as a relation of keys and clients (see watch.h). */
#include "server/clients/watch.h"

#include "common/memory/alloc.h"
#include "common/work.h"
#include "server/base/relation.h"
#include "server/clients/client.h"

static bool there(struct db *db, struct bytes key)
{
    return ks_find(db, key, KS_ASIDE) != NULL;
}

/* The mark of a link. The triggered links of a key come first in its list, so that further writes can skip them. */
enum { WATCH_ARMED, WATCH_EXPIRED /* the key had already expired at WATCH */, WATCH_TRIGGERED };

struct watches { /* per client */
    struct relation_side side;
    bool fired;
};

enum { DB_CLASSES = 64 };

struct watch_table {
    struct relation keys; /* the space is the database */
    uint64_t clients;
    uint64_t links_by_db[DB_CLASSES]; /* by database number modulo DB_CLASSES, so that most flushes need no scan */
};

struct watch_table *watch_table_new(void)
{
    struct watch_table *t = mem_zalloc(sizeof(*t));
    relation_init(&t->keys);
    return t;
}

void watch_table_free(struct watch_table *t)
{
    if (!t)
        return;
    relation_done(&t->keys); /* all clients are already freed */
    mem_free(t);
}

uint64_t watch_clients(const struct watch_table *t)
{
    return t->clients;
}

uint64_t watch_keys(const struct watch_table *t)
{
    return t->keys.names.count;
}

size_t watch_client_memory(const struct client *c)
{
    return watch_has_keys(c) ? sizeof(c->watches->side) + c->watches->side.links_n * sizeof(struct relation_link) : 0;
}

static struct watches *watches_of(struct client *c)
{
    if (!c->watches) {
        c->watches = mem_zalloc(sizeof(*c->watches));
        relation_side_init(&c->watches->side);
    }
    return c->watches;
}

bool watch_has_keys(const struct client *c)
{
    return c->watches && c->watches->side.links_n > 0;
}

bool watch_has_fired(const struct client *c)
{
    return c->watches && c->watches->fired;
}

void watch_fire(struct client *c)
{
    watches_of(c)->fired = true;
}

void watch_add(struct watch_table *t, struct client *c, struct db *db, struct bytes key)
{
    t->clients += !watch_has_keys(c);
    struct relation_link *l = relation_link(&t->keys, &watches_of(c)->side, c, db_id(db), key);
    if (!l)
        return;
    t->links_by_db[db_id(db) % DB_CLASSES]++;
    struct entry *e = ks_find(db, key, KS_ASIDE);
    l->mark = e && ks_is_expired(db_keyspace(db), e) ? WATCH_EXPIRED : WATCH_ARMED;
}

void watch_drop_all(struct watch_table *t, struct client *c)
{
    if (!c->watches)
        return;
    t->clients -= watch_has_keys(c);
    struct list *links = &c->watches->side.links;
    while (!list_empty(links)) {
        struct relation_link *l = LIST_ITEM(list_first(links), struct relation_link, in_side);
        t->links_by_db[l->name->space % DB_CLASSES]--;
        relation_unlink(&t->keys, l);
    }
    mem_free(c->watches);
    c->watches = NULL;
}

/* An expired key counts as missing. Removing it does not affect clients that watched it after it expired, and swapping
 * it in affects no client. */
enum change { KEY_WRITTEN, KEY_REMOVED, EXPIRED_KEY_FLUSHED, EXPIRED_KEY_CAME };

static void key_changed(struct relation_name *key, enum change change)
{
    for (struct list_node *n = key->links.head.prev, *previous; n != &key->links.head; n = previous) {
        struct relation_link *l = LIST_ITEM(n, struct relation_link, in_name);
        previous = n->prev;
        work_count(1);
        if (l->mark == WATCH_TRIGGERED)
            return;
        if (change == EXPIRED_KEY_CAME) {
            l->mark = WATCH_EXPIRED;
        } else if (l->mark == WATCH_EXPIRED && change != KEY_WRITTEN) {
            l->mark = change == KEY_REMOVED ? WATCH_ARMED : WATCH_EXPIRED;
        } else {
            watch_fire(l->owner);
            l->mark = WATCH_TRIGGERED;
            list_remove(n);
            list_push_front(&key->links, n);
        }
    }
}

struct whole { /* a database that is about to be emptied, or was just swapped in */
    struct db *db;
    bool came;
};

static void mark_if_there(void *ctx, void *item)
{
    const struct whole *whole = ctx;
    struct relation_name *key = item;
    work_count(1);
    struct entry *e = key->space == db_id(whole->db) ? ks_find(whole->db, relation_text(key), KS_ASIDE) : NULL;
    if (!e)
        return;
    if (!ks_is_expired(db_keyspace(whole->db), e))
        key_changed(key, KEY_WRITTEN);
    else
        key_changed(key, whole->came ? EXPIRED_KEY_CAME : EXPIRED_KEY_FLUSHED);
}

void watch_touched(struct watch_table *t, struct db *db, struct bytes key)
{
    if (__builtin_expect(t->keys.names.count == 0, 1))
        return;
    if (key.p) {
        struct relation_name *name = relation_find(&t->keys, db_id(db), key);
        if (name)
            key_changed(name, there(db, key) ? KEY_WRITTEN : KEY_REMOVED);
        return;
    }
    if (db_size(db) == 0 || t->links_by_db[db_id(db) % DB_CLASSES] == 0)
        return;
    struct whole whole = { .db = db, .came = key.n == KS_SWAPPED.n };
    uint64_t cursor = 0;
    do {
        cursor = table_scan(&t->keys.names, cursor, mark_if_there, &whole);
    } while (cursor);
}

void watch_each_key(const struct client *c, void (*visit)(void *ctx, struct bytes key), void *ctx)
{
    if (!c->watches)
        return;
    LIST_EACH(&c->watches->side.links, n) {
        visit(ctx, relation_text(LIST_ITEM(n, struct relation_link, in_side)->name));
    }
}

bool watch_any(const struct client *c, bool (*test)(void *ctx, struct db *, struct bytes key), void *ctx)
{
    if (!c->watches)
        return false;
    LIST_EACH(&c->watches->side.links, n) {
        struct relation_link *l = LIST_ITEM(n, struct relation_link, in_side);
        if (test(ctx, ks_db(db_keyspace(c->db), l->name->space), relation_text(l->name)))
            return true;
    }
    return false;
}

bool watch_is_stale(const struct client *c)
{
    if (!c->watches)
        return false;
    struct keyspace *ks = db_keyspace(c->db);
    LIST_EACH(&c->watches->side.links, n) {
        struct relation_link *l = LIST_ITEM(n, struct relation_link, in_side);
        if (l->mark == WATCH_EXPIRED)
            continue;
        struct entry *e = ks_find(ks_db(ks, l->name->space), relation_text(l->name), KS_ASIDE);
        if (e && ks_is_expired(ks, e))
            return true;
    }
    return false;
}
