/* Client-side caching (see tracking.h).
 *
 * A key that changed is sent to the clients that read it (tracked_keys.h) and is then forgotten until they read it
 * again. Prefixes and clients form a relation. Broadcast changes are collected per prefix and sent at the end of the
 * event loop iteration, in one message per client and prefix. As in Redis, the database of a key is ignored. */
#include "server/clients/tracking.h"

#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "common/assert.h"
#include "common/keyslot.h"
#include "common/prng.h"
#include "common/sort.h"
#include "common/work.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/tracked_keys.h"

#define FREE_STEP 32 /* obsolete pairs; about 6 us */

struct change { /* of a key under a prefix, this turn */
    struct change *next;
    uint64_t by; /* client ID, for NOLOOP; 0 if no single client made the change */
    size_t n;
    char key[];
};

struct prefix { /* hangs off a name of `prefixes` */
    struct list_node in_all, in_changed;
    struct relation_name *name;
    struct change *changes;
    uint64_t changes_n;
};

struct tracking {
    struct node *node;
    struct tracked_keys keys;
    struct relation prefixes;
    struct list all_prefixes; /* of struct prefix */
    uint64_t clients, sessions; /* The first includes the second. */
    const struct tracking_gateways *gateways;
    struct relation remote; /* A name is a client's ID, and the owner of its link is a struct tracking_reader. */
    struct relation_side all_remote;
    struct list changed;      /* the prefixes that have changes */
    uint64_t keys_after_trim; /* the size of `keys` at the end of the previous event loop iteration */
    bool has_new_garbage;
    struct prng rng;
    uint8_t foreign_slots[KEY_SLOTS / 8];
};

static void detach_keys(struct tracking *t, struct tracking_reader *r)
{
    if (r->keys)
        tracked_keys_retire(&t->keys, r->keys);
    t->has_new_garbage |= r->keys != NULL;
    r->keys = NULL;
}

static void free_remote(struct tracking *t, struct relation_link *l)
{
    detach_keys(t, l->owner);
    mem_free(l->owner);
    relation_unlink(&t->remote, l);
}

static struct relation_link *find_remote(const struct tracking *t, uint64_t id)
{
    struct relation_name *name = relation_find(&t->remote, 0, bytes_of(&id, sizeof(id)));
    return name ? LIST_ITEM(list_first(&name->links), struct relation_link, in_name) : NULL;
}

void tracking_forget_remote(struct tracking *t, uint64_t id)
{
    struct relation_link *l = find_remote(t, id);
    if (l)
        free_remote(t, l);
}

static void forget_remote_readers(struct tracking *t, bool all)
{
    LIST_EACH_SAFE(&t->all_remote.links, at) {
        struct relation_link *l = LIST_ITEM(at, struct relation_link, in_side);
        if (all || !t->gateways->stand_in(t->node, ((struct tracking_reader *)l->owner)->id))
            free_remote(t, l);
    }
}

void tracking_forget_abandoned(struct tracking *t)
{
    forget_remote_readers(t, false);
}

/* The ID that NOLOOP compares. */
static uint64_t id_of(const struct tracking *t, const struct client *c)
{
    uint64_t origin = t->gateways ? t->gateways->origin(c) : 0;
    return origin ? origin : c->id;
}

bool tracking_has_garbage(const struct tracking *t)
{
    return !list_empty(&t->keys.retired);
}

void tracking_free_garbage(struct tracking *t)
{
    tracked_keys_free_obsolete(&t->keys, FREE_STEP);
}

struct tracking *tracking_new(struct node *node)
{
    struct tracking *t = mem_zalloc(sizeof(*t));
    t->node = node;
    tracked_keys_init(&t->keys);
    relation_init(&t->prefixes);
    relation_init(&t->remote);
    relation_side_init(&t->all_remote);
    list_init(&t->all_prefixes);
    list_init(&t->changed);
    prng_init(&t->rng, (uint64_t)(uintptr_t)t);
    return t;
}

void tracking_free(struct tracking *t)
{
    if (!t)
        return;
    forget_remote_readers(t, true);
    relation_done(&t->remote);
    tracked_keys_done(&t->keys);
    relation_done(&t->prefixes);
    mem_free(t);
}

bool tracking_active(const struct tracking *t)
{
    return t->clients > 0;
}

uint64_t tracking_clients(const struct tracking *t)
{
    return t->clients - t->sessions;
}

/* Until all obsolete pairs are freed, this is an upper bound. */
uint64_t tracking_keys(const struct tracking *t)
{
    uint64_t items = tracking_items(t);
    return t->keys.keys.count < items ? t->keys.keys.count : items;
}

uint64_t tracking_items(const struct tracking *t)
{
    return t->keys.pairs;
}

uint64_t tracking_prefixes(const struct tracking *t)
{
    return t->prefixes.names.count;
}

size_t tracking_client_memory(const struct client *c)
{
    if (!c->tracking)
        return 0;
    size_t pairs = c->tracking->reader.keys ? key_reader_count(c->tracking->reader.keys) : 0;
    return sizeof(*c->tracking) + pairs * TRACKED_PAIR_BYTES +
           c->tracking->prefixes.links_n * sizeof(struct relation_link);
}

/* ---- messages ---- */

void tracking_redirection_broken(struct client *c)
{
    c->flags |= CLIENT_TRACKING_BROKEN;
    if (c->resp < 3)
        return;
    struct writer *w = client_push_writer(c);
    resp_push(w, 2);
    resp_bulk_str(w, "tracking-redir-broken");
    resp_int(w, (int64_t)c->tracking->o.redirect);
}

static struct writer *begin_push(struct client *to, bool redirected)
{
    bool as_message = to->resp < 3 && !client_is_session(to);
    if (as_message && !(redirected && (to->flags & CLIENT_PUBSUB)))
        return NULL; /* RESP2 hears of it as a message of a channel, on a connection of its own */
    struct writer *w = client_push_writer(to);
    if (as_message) {
        resp_array(w, 3);
        resp_bulk_str(w, "message");
        resp_bulk_str(w, "__redis__:invalidate");
    } else {
        resp_push(w, 2);
        resp_bulk_str(w, "invalidate");
    }
    return w;
}

/* Begins an invalidation for the client: the writer wants an array of keys (or a null) next. NULL: nobody to tell. */
static struct writer *begin_message(struct tracking *t, struct client *c, struct client **ret_to)
{
    struct client *to = c;
    if (client_is_gateway(c) && !client_is_session(c)) /* Its stand-in gets the same message. */
        return NULL;
    if (c->tracking->o.redirect) {
        to = client_by_id(node_clients(t->node), c->tracking->o.redirect);
        if (!to || client_is_closing(to)) {
            tracking_redirection_broken(c);
            return NULL;
        }
    }
    *ret_to = to;
    return begin_push(to, to != c);
}

void tracking_relay(struct client *to, bool redirected, struct bytes keys)
{
    struct writer *w = begin_push(to, redirected);
    if (w && keys.n)
        writer_append(w, keys);
    else if (w)
        resp_null(w);
    client_check_output_limit(to);
}

static void send_key(struct tracking *t, struct client *c, struct bytes key)
{
    struct client *to;
    struct writer *w = begin_message(t, c, &to);
    if (!w)
        return;
    resp_array(w, 1);
    resp_bulk(w, key);
    client_check_output_limit(to);
}

static void send_flush(struct tracking *t, struct client *c)
{
    struct client *to;
    struct writer *w = begin_message(t, c, &to);
    if (w)
        resp_null(w);
}

/* ---- on and off ---- */

void tracking_enable(struct tracking *t, struct client *c, const struct tracking_options *o)
{
    if (!c->tracking) {
        c->tracking = mem_zalloc(sizeof(*c->tracking));
        c->tracking->reader.client = c;
        relation_side_init(&c->tracking->prefixes);
        t->clients++;
        t->sessions += client_is_session(c);
    }
    c->flags |= CLIENT_TRACKING;
    c->flags &= ~(unsigned)CLIENT_TRACKING_BROKEN;
    c->tracking->o = *o;
}

void tracking_add_prefix(struct tracking *t, struct client *c, struct bytes text)
{
    struct relation_link *l = relation_link(&t->prefixes, &c->tracking->prefixes, c, 0, text);
    if (!l || l->name->user)
        return;
    struct prefix *p = mem_zalloc(sizeof(*p));
    p->name = l->name;
    l->name->user = p;
    list_push_back(&t->all_prefixes, &p->in_all);
}

static void drop_changes(struct prefix *p)
{
    while (p->changes) {
        struct change *ch = p->changes;
        p->changes = ch->next;
        mem_free(ch);
    }
    p->changes_n = 0;
    list_remove(&p->in_changed);
}

static void unlink_prefix(struct tracking *t, struct relation_link *l)
{
    struct prefix *p = l->name->user;
    if (l->name->links_n == 1) {
        drop_changes(p);
        list_remove(&p->in_all);
        mem_free(p);
    }
    relation_unlink(&t->prefixes, l);
}

static struct relation_link *find_prefix(const struct tracking *t, const struct client *c, struct bytes text)
{
    struct relation_name *name = c->tracking ? relation_find(&t->prefixes, 0, text) : NULL;
    return name ? relation_find_link(&t->prefixes, name, &c->tracking->prefixes) : NULL;
}

bool tracking_has_prefix(const struct tracking *t, const struct client *c, struct bytes text)
{
    return find_prefix(t, c, text) != NULL;
}

void tracking_remove_prefix(struct tracking *t, struct client *c, struct bytes text)
{
    struct relation_link *l = find_prefix(t, c, text);
    if (l)
        unlink_prefix(t, l);
}

void tracking_forget(struct tracking *t, struct client *c)
{
    if (!c->tracking)
        return;
    struct list *prefixes = &c->tracking->prefixes.links;
    detach_keys(t, &c->tracking->reader);
    while (!list_empty(prefixes))
        unlink_prefix(t, LIST_ITEM(list_first(prefixes), struct relation_link, in_side));
    mem_free(c->tracking);
    c->tracking = NULL;
    c->flags &= ~(unsigned)(CLIENT_TRACKING | CLIENT_TRACKING_BROKEN);
    t->clients--;
    t->sessions -= client_is_session(c);
}

/* ---- reading ---- */

void tracking_set_gateways(struct tracking *t, const struct tracking_gateways *gateways)
{
    t->gateways = gateways;
}

static struct tracking_reader *remote_reader(struct tracking *t, uint64_t id)
{
    struct relation_link *l = find_remote(t, id);
    if (l)
        return l->owner;
    struct tracking_reader *r = mem_dup(&(struct tracking_reader){ .id = id }, sizeof(*r));
    (void)relation_link(&t->remote, &t->all_remote, r, 0, bytes_of(&id, sizeof(id)));
    return r;
}

/* Returns where the client's current reads are remembered, or NULL if they are not. A session has only the flag. */
static struct key_reader *reader_of(struct tracking *t, struct client *c)
{
    const struct client_tracking *ct = c->tracking;
    if (!(c->flags & CLIENT_TRACKING) ||
        (ct && (ct->o.bcast || (ct->o.optin && !ct->caching) || (ct->o.optout && ct->caching))))
        return NULL;
    uint64_t origin = t->gateways ? t->gateways->origin(c) : 0;
    c = origin ? t->gateways->stand_in(t->node, origin) : c;
    if (!c || !c->tracking)
        return NULL;
    struct tracking_reader *r = c->tracking->o.shared ? remote_reader(t, origin) : &c->tracking->reader;
    if (!r->keys)
        r->keys = key_reader_new(r);
    return r->keys;
}

void tracking_remember_key(struct tracking *t, struct client *c, struct bytes key)
{
    struct key_reader *reader = reader_of(t, c);
    if (reader)
        tracked_keys_add(&t->keys, reader, key);
}

void tracking_remember(struct tracking *t, struct call *c)
{
    struct key_reader *reader = reader_of(t, c->client);
    struct key_refs keys;
    if (!reader || command_keys(c->cmd, c->argv, c->argc, &keys) < 0)
        return;
    tracked_keys_free_obsolete(&t->keys, (uint64_t)keys.n); /* Otherwise a pipeline could pile up obsolete pairs. */
    tracked_keys_expect(&t->keys, reader, (uint64_t)keys.n);
    for (int i = 0; i < keys.n; i++)
        if (!(keys.refs[i].flags & KEY_NOT_KEY))
            tracked_keys_add(&t->keys, reader, c->argv[keys.refs[i].index]);
    key_refs_done(&keys);
}

void tracking_end_of_request(struct client *c, const struct command_entry *cmd)
{
    if (!c->tracking || !c->tracking->caching || (c->flags & CLIENT_MULTI))
        return;
    bool about_client = cmd && strncmp(cmd->full_name, "client|", strlen("client|")) == 0;
    if (!about_client)
        c->tracking->caching = false;
}

/* ---- changes ---- */

static void note_change(struct tracking *t, struct prefix *p, struct bytes key, uint64_t by)
{
    struct change *last = p->changes; /* the same key twice in a row is common */
    if (last && last->by == by && bytes_eq(bytes_of(last->key, last->n), key))
        return;
    struct change *ch = mem_alloc(sizeof(*ch) + key.n);
    *ch = (struct change){ p->changes, by, key.n };
    memcpy(ch->key, key.p, key.n);
    p->changes = ch;
    if (p->changes_n++ == 0)
        list_push_back(&t->changed, &p->in_changed);
}

/* Either all prefixes are compared with the key, or all beginnings of the key are looked up: whichever is less work, so
 * that very many prefixes do not slow down every write. */
static void touch_prefixes(struct tracking *t, struct bytes key, uint64_t by)
{
    if (tracking_prefixes(t) > (key.n + 1) * (4 + key.n / 64)) {
        for (size_t n = 0; n <= key.n; n++) {
            struct relation_name *name = relation_find(&t->prefixes, 0, bytes_of(key.p, n));
            if (name)
                note_change(t, name->user, key, by);
        }
        return;
    }
    LIST_EACH(&t->all_prefixes, n) {
        struct prefix *p = LIST_ITEM(n, struct prefix, in_all);
        struct bytes text = relation_text(p->name);
        if (text.n <= key.n && memcmp(text.p, key.p, text.n) == 0)
            note_change(t, p, key, by);
    }
}

struct invalidation {
    struct tracking *t;
    uint64_t by;
};

static void notify_reader(void *ctx, void *owner, struct bytes key)
{
    const struct invalidation *i = ctx;
    const struct tracking_reader *r = owner;
    if (r->client) {
        if (!r->client->tracking->o.noloop || id_of(i->t, r->client) != i->by)
            send_key(i->t, r->client, key);
        return;
    }
    i->t->gateways->invalidate(i->t->node, r->id, i->by, key);
    if (key_reader_count(r->keys) == 0)
        tracking_forget_remote(i->t, r->id);
}

/* Notifies all clients that read the key, and forgets it. */
static void invalidate(struct tracking *t, struct tracked_key *key, uint64_t by)
{
    tracked_keys_remove(&t->keys, key, notify_reader, &(struct invalidation){ t, by });
}

static void invalidate_all(struct tracking *t, bool only_broadcast)
{
    struct list *all = clients_list(node_clients(t->node));
    forget_remote_readers(t, true); /* Their sessions get the message in both cases. */
    LIST_EACH(all, n) {
        struct client *c = LIST_ITEM(n, struct client, all);
        if (!c->tracking || (only_broadcast && !c->tracking->o.bcast))
            continue;
        send_flush(t, c);
        detach_keys(t, &c->tracking->reader);
    }
}

void tracking_touched(struct tracking *t, struct db *db, struct bytes key, struct client *by, bool scripted)
{
    (void)db;
    if (!key.p) {
        if (key.n == 0) /* KS_SWAPPED is not told, as in Redis: keys are followed by name, whatever their database */
            invalidate_all(t, false);
        return;
    }
    uint64_t writer = by ? id_of(t, by) : 0;
    /* With BCAST, Redis tells a client what its scripts have changed in spite of NOLOOP: it cannot know that itself. */
    if (!list_empty(&t->all_prefixes))
        touch_prefixes(t, key, scripted ? 0 : writer);
    struct tracked_key *tracked = tracked_keys_find(&t->keys, key);
    if (tracked)
        invalidate(t, tracked, writer);
}

struct lost_slots {
    uint8_t slots[KEY_SLOTS / 8];
    struct tracked_key **keys;
    size_t keys_n;
};

static void collect_lost(void *ctx, void *key)
{
    struct lost_slots *lost = ctx;
    unsigned slot = key_slot(tracked_key_text(key));
    if (lost->slots[slot / 8] >> slot % 8 & 1)
        lost->keys[lost->keys_n++] = key;
}

/* Deleting the slots' keys is not enough: that takes a while, and clients also cache that a key does not exist.
 * A client must drop its whole cache if its keys are unknown (BCAST), or if searching the table would take long. */
void tracking_set_foreign_slots(struct tracking *t, const uint8_t *slots)
{
    enum { SEARCHED_MAX = 50000 };
    struct lost_slots lost = { 0 };
    bool any = false;
    for (size_t i = 0; i < sizeof(lost.slots); i++) {
        lost.slots[i] = slots[i] & ~t->foreign_slots[i];
        any |= lost.slots[i] != 0;
        t->foreign_slots[i] = slots[i];
    }
    if (!any || !tracking_active(t))
        return;
    invalidate_all(t, t->keys.keys.count <= SEARCHED_MAX);
    if (t->keys.pairs == 0)
        return;
    lost.keys = mem_alloc(t->keys.keys.count * sizeof(struct tracked_key *));
    uint64_t cursor = 0;
    do
        cursor = table_scan(&t->keys.keys, cursor, collect_lost, &lost);
    while (cursor);
    for (size_t i = 0; i < lost.keys_n; i++)
        invalidate(t, lost.keys[i], 0);
    mem_free((void *)lost.keys);
}

static struct bytes change_key(const void *item)
{
    const struct change *ch = item;
    return bytes_of(ch->key, ch->n);
}

/* By key, as Redis names them, and each key once. If several clients changed a key, all are told. */
static void sort_changes(struct prefix *p)
{
    if (p->changes_n < 2)
        return;
    struct sort_keyed *all = mem_alloc(2 * p->changes_n * sizeof(*all));
    size_t n = 0;
    for (struct change *ch = p->changes; ch; ch = ch->next)
        all[n++] = (struct sort_keyed){ 0, ch };
    sort_named(all, n, change_key);
    p->changes = NULL;
    while (n--) {
        struct change *ch = all[n].item;
        if (p->changes && bytes_eq(change_key(ch), change_key(p->changes))) {
            if (ch->by != p->changes->by)
                p->changes->by = 0;
            mem_free(ch);
            p->changes_n--;
            continue;
        }
        ch->next = p->changes;
        p->changes = ch;
    }
    mem_free(all);
}

/* The next change that the client is told of, from ch on: another's, or its own unless it asked for NOLOOP. */
static const struct change *next_change(const struct change *ch, const struct client *c)
{
    while (ch && c->tracking->o.noloop && ch->by == id_of(node_tracking(c->node), c))
        ch = ch->next;
    return ch;
}

static void send_shared_changes(const struct prefix *p, struct client *session)
{
    struct writer *w = client_push_writer(session);
    resp_push(w, 2 + 2 * (int64_t)p->changes_n);
    resp_bulk_str(w, TRACKING_PUSH_PREFIX);
    resp_bulk(w, relation_text(p->name));
    for (const struct change *ch = p->changes; ch; ch = ch->next) {
        resp_int(w, (int64_t)ch->by);
        resp_bulk(w, change_key(ch));
    }
}

/* The prefix's changes for one client, without its own when it asked for that. */
static void send_changes(struct tracking *t, const struct prefix *p, struct client *c)
{
    if (c->tracking->o.shared) {
        send_shared_changes(p, c);
        return;
    }
    int64_t n = 0;
    for (const struct change *ch = next_change(p->changes, c); ch; ch = next_change(ch->next, c))
        n++;
    struct client *to;
    struct writer *w = n ? begin_message(t, c, &to) : NULL;
    if (!w)
        return;
    resp_array(w, n);
    for (const struct change *ch = next_change(p->changes, c); ch; ch = next_change(ch->next, c))
        resp_bulk(w, bytes_of(ch->key, ch->n));
    client_check_output_limit(to);
}

static int by_text(const void *a, const void *b)
{
    const struct relation_name *x = (*(struct prefix *const *)a)->name, *y = (*(struct prefix *const *)b)->name;
    return bytes_cmp(bytes_of(x->text, x->n), bytes_of(y->text, y->n));
}

/* In the order of the prefixes' texts, as in Redis: clients with several may count on it. */
static void send_pending(struct tracking *t)
{
    size_t n = 0;
    LIST_EACH(&t->changed, k)
        n++;
    work_count(n);
    struct prefix **changed = mem_alloc(n * sizeof(struct prefix *));
    n = 0;
    LIST_EACH(&t->changed, k)
        changed[n++] = LIST_ITEM(k, struct prefix, in_changed);
    qsort(changed, n, sizeof(struct prefix *), by_text);
    for (size_t i = 0; i < n; i++) {
        sort_changes(changed[i]);
        LIST_EACH(&changed[i]->name->links, k)
            send_changes(t, changed[i], LIST_ITEM(k, struct relation_link, in_name)->owner);
        drop_changes(changed[i]);
    }
    mem_free(changed);
}

/* The table counts toward maxmemory, and evicting keys does not remove its entries for keys that do not exist. */
static bool takes_too_much_memory(const struct tracking *t)
{
    enum { SHARE = 4, ALWAYS_ALLOWED = 4 * 1024 * 1024 };
    uint64_t limit = node_options(t->node)->keyspace.maxmemory, bytes = limit ? tracked_keys_memory(&t->keys) : 0;
    return bytes > ALWAYS_ALLOWED && bytes > limit / SHARE;
}

/* Each obsolete pair may have a key of its own. These keys do not count, or trimming would invalidate keys that clients
 * still cache although there is room for them. */
static bool is_over_limit(const struct tracking *t)
{
    uint64_t max = node_options(t->node)->client.tracking_table_max_keys, keys = t->keys.keys.count;
    return (max && keys > t->keys.obsolete_pairs && keys - t->keys.obsolete_pairs > max) || takes_too_much_memory(t);
}

static void trim(struct tracking *t, uint64_t most)
{
    for (; most && is_over_limit(t); most--)
        invalidate(t, table_random(&t->keys.keys, &t->rng), 0);
    t->keys_after_trim = t->keys.keys.count;
}

bool tracking_has_upkeep(const struct tracking *t)
{
    return tracking_has_garbage(t) || (t->keys.keys.count && is_over_limit(t));
}

bool tracking_upkeep_step(struct tracking *t)
{
    enum { STEP_KEYS = 8 };
    if (tracking_has_garbage(t))
        tracking_free_garbage(t);
    trim(t, STEP_KEYS);
    return tracking_has_upkeep(t);
}

void tracking_limit_changed(struct tracking *t)
{
    enum { AT_ONCE = 1000 }; /* A small table is within its new limit when the client gets its reply. */
    tracking_end_of_turn(t);
    trim(t, AT_ONCE);
}

/* Invalidating a key costs about as much as the read that added it. An iteration therefore invalidates as many keys as
 * it has added, and readers never outrun the trimming. */
void tracking_end_of_turn(struct tracking *t)
{
    if (!list_empty(&t->changed))
        send_pending(t);
    if (t->has_new_garbage) { /* A few keys go at once, so that the next INFO does not count them. */
        t->has_new_garbage = false;
        tracking_free_garbage(t);
    }
    if (t->keys.keys.count != t->keys_after_trim)
        trim(t, excess(t->keys.keys.count, t->keys_after_trim));
}
