/* Publish/subscribe (see pubsub.h): a relation of names and clients for each kind.
 *
 * An index finds the patterns that match a published channel, and their subscribers get the message oldest pattern
 * first. A message to the client that runs right now is put behind its reply (client_push_writer). */
#include "server/clients/pubsub.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/memory/blob.h"
#include "common/glob_index.h"
#include "common/sort.h"
#include "common/work.h"
#include "server/base/relation.h"

enum { KINDS = 3 };

struct subscriptions { /* of a client */
    struct relation_side side[KINDS];
    struct laggard lag[LAG_SOURCES];
};

struct pubsub {
    struct relation names[KINDS]; /* the space is the kind */
    uint64_t clients;      /* that have subscriptions */
    uint64_t delivered;    /* messages, since the start */
    struct glob_index *patterns; /* of struct pattern */
    uint64_t patterns_added;
    struct sort_keyed *matches;  /* scratch space for one message, with room to sort */
    size_t matches_n, matches_cap;
    struct pubsub *of_sessions; /* The sessions of gateways have their own tables, so that no figure counts them. */
    bool has_sessions;          /* These are such tables. */
    enum pubsub_audience audience; /* of the current message */
    void (*before_delivery)(struct client *);
    struct pubsub *root;               /* the tables of the node's own clients, which have the following fields */
    struct list laggards[LAG_SOURCES];
    bool is_expiring, is_relaying;
    usec_t remote_lag_until; /* see pubsub_note_remote_lag */
};

static struct relation_name *find_name(const struct pubsub *p, enum pubsub_kind kind, struct bytes text)
{
    return relation_find(&p->names[kind], (int)kind, text);
}

struct pubsub *pubsub_new(void)
{
    struct pubsub *p = mem_zalloc(sizeof(*p));
    for (int i = 0; i < KINDS; i++)
        relation_init(&p->names[i]);
    p->patterns = glob_index_new();
    p->root = p;
    for (int i = 0; i < LAG_SOURCES; i++)
        list_init(&p->laggards[i]);
    return p;
}

void pubsub_free(struct pubsub *p)
{
    if (!p)
        return;
    for (int i = 0; i < KINDS; i++)
        relation_done(&p->names[i]);
    glob_index_free(p->patterns);
    pubsub_free(p->of_sessions);
    mem_free(p->matches);
    mem_free(p);
}

static struct pubsub *tables_of(struct pubsub *p, const struct client *c)
{
    if (client_is_session(c) && !p->of_sessions) {
        p->of_sessions = pubsub_new();
        p->of_sessions->has_sessions = true;
        p->of_sessions->root = p;
    }
    return client_is_session(c) ? p->of_sessions : p;
}

uint64_t pubsub_clients(const struct pubsub *p)
{
    return p->clients;
}

uint64_t pubsub_client_count(const struct client *c, enum pubsub_kind kind)
{
    return c->subs ? c->subs->side[kind].links_n : 0;
}

uint64_t pubsub_client_total(const struct client *c)
{
    return pubsub_client_count(c, PUBSUB_CHANNEL) + pubsub_client_count(c, PUBSUB_PATTERN);
}

/* The flag says "has any subscription"; the struct goes with the last one. */
static void update_client(struct pubsub *p, struct client *c)
{
    if (pubsub_client_total(c) + pubsub_client_count(c, PUBSUB_SHARD)) {
        c->flags |= CLIENT_PUBSUB;
        return;
    }
    c->flags &= ~(unsigned)CLIENT_PUBSUB;
    for (int i = 0; i < LAG_SOURCES; i++)
        list_remove(&c->subs->lag[i].in_source);
    mem_free(c->subs);
    c->subs = NULL;
    p->clients--;
}

/* A distinct pattern. */
struct pattern {
    struct glob_entry *entry;
    uint64_t number; /* ascending in the order of subscription */
    struct relation_name *name;
};

bool pubsub_add(struct pubsub *p, struct client *c, enum pubsub_kind kind, struct bytes name)
{
    p = tables_of(p, c);
    if (!c->subs) {
        c->subs = mem_zalloc(sizeof(*c->subs));
        p->clients++;
        for (int i = 0; i < KINDS; i++)
            relation_side_init(&c->subs->side[i]);
    }
    struct relation_link *l = relation_link(&p->names[kind], &c->subs->side[kind], c, (int)kind, name);
    if (l && l->name->links_n == 1 && kind == PUBSUB_PATTERN) {
        struct pattern *pat = mem_zalloc(sizeof(*pat));
        pat->name = l->name;
        l->name->user = pat;
        pat->number = p->patterns_added++;
        pat->entry = glob_index_add(p->patterns, relation_text(l->name), pat);
    }
    update_client(p, c);
    return l != NULL;
}

static void unlink_one(struct pubsub *p, struct relation_link *l)
{
    struct relation_name *name = l->name;
    struct pattern *pat = name->user;
    if (name->links_n == 1 && pat) {
        glob_index_remove(p->patterns, pat->entry);
        mem_free(pat);
    }
    relation_unlink(&p->names[name->space], l);
}

static struct relation_link *find_link(struct pubsub *p, const struct client *c, enum pubsub_kind kind,
                                       struct bytes text)
{
    struct relation_name *name = c->subs ? find_name(p, kind, text) : NULL;
    return name ? relation_find_link(&p->names[kind], name, &c->subs->side[kind]) : NULL;
}

void pubsub_add_shared(struct pubsub *p, struct client *session, enum pubsub_kind kind, struct bytes name,
                       uint32_t subscribers)
{
    (void)pubsub_add(p, session, kind, name);
    find_link(tables_of(p, session), session, kind, name)->mark = subscribers - 1;
}

bool pubsub_has(struct pubsub *p, const struct client *c, enum pubsub_kind kind, struct bytes text)
{
    return find_link(tables_of(p, c), c, kind, text) != NULL;
}

bool pubsub_remove(struct pubsub *p, struct client *c, enum pubsub_kind kind, struct bytes text)
{
    p = tables_of(p, c);
    struct relation_link *l = find_link(p, c, kind, text);
    if (!l)
        return false;
    unlink_one(p, l);
    update_client(p, c);
    return true;
}

void pubsub_forget(struct pubsub *p, struct client *c)
{
    if (!c->subs)
        return;
    p = tables_of(p, c);
    for (int i = 0; i < KINDS; i++)
        while (!list_empty(&c->subs->side[i].links))
            unlink_one(p, LIST_ITEM(list_first(&c->subs->side[i].links), struct relation_link, in_side));
    update_client(p, c);
}

/* ---- subscribers that fall behind ---- */

void pubsub_set_expiring(struct pubsub *p, bool on)
{
    p->is_expiring = on;
}

void pubsub_note_lag(struct pubsub *p, struct client *c, enum lag_source source)
{
    laggard_note(&p->root->laggards[source], source, &c->subs->lag[source], c);
}

unsigned pubsub_laggards(struct pubsub *p, enum lag_source source)
{
    return list_empty(&p->laggards[source]) ? 0 : laggards_review(&p->laggards[source], source);
}

void pubsub_note_remote_lag(struct pubsub *p, usec_t until)
{
    p->remote_lag_until = until;
}

bool pubsub_slows_expiration(struct pubsub *p, usec_t now)
{
    return now < p->remote_lag_until || pubsub_laggards(p, LAG_EXPIRATION);
}

/* ---- publishing ---- */

/* A link's mark counts the further clients that a shared session stands for. */
static uint64_t subscribers_of(const struct relation_name *name, bool of_sessions)
{
    uint64_t n = name->links_n;
    if (of_sessions)
        LIST_EACH(&name->links, at)
            n += LIST_ITEM(at, struct relation_link, in_name)->mark;
    return n;
}

void pubsub_before_delivery(struct pubsub *p, void (*callback)(struct client *))
{
    p->before_delivery = callback;
}

static void send_message(struct client *c, const char *kind, const struct bytes *pattern, struct bytes channel,
                         struct bytes message, struct blob *shared)
{
    struct writer *w = client_push_writer(c);
    resp_push(w, pattern ? 4 : 3);
    resp_bulk_str(w, kind);
    if (pattern)
        resp_bulk(w, *pattern);
    resp_bulk(w, channel);
    if (shared)
        resp_bulk_blob(w, shared);
    else
        resp_bulk(w, message);
    client_check_output_limit(c);
}

/* Returns one copy of a large message for all subscribers, or NULL if each gets its own. */
static struct blob *share(struct bytes message, uint64_t subscribers)
{
    struct blob *b = message.n >= WRITER_REF_MIN && subscribers > 1 ? blob_try_new(message.n, message.n) : NULL;
    if (b)
        memcpy(b->data, message.p, message.n);
    return b;
}

static uint64_t send_all(const struct pubsub *p, struct relation_name *name, const char *kind,
                         const struct bytes *pattern, struct bytes channel, struct bytes message)
{
    /* In strong mode, Sentinels must hear each other and this server even while nothing can be committed. A
     * message from the cluster bus reveals nothing about this node's data, and its sender has waited for the commit. */
    bool exempt = p->root->is_relaying || bytes_eq(channel, BYTES("__sentinel__:hello"));
    struct blob *shared = share(message, name->links_n);
    LIST_EACH(&name->links, n) {
        struct relation_link *l = LIST_ITEM(n, struct relation_link, in_name);
        if (p->audience == PUBSUB_NORMAL_PORT && client_is_gateway(l->owner))
            continue;
        if (p->before_delivery)
            p->before_delivery(l->owner);
        size_t mark = exempt ? client_output_bytes(l->owner) : 0;
        send_message(l->owner, kind, pattern, channel, message, shared);
        if (exempt)
            (void)client_exempt_output(l->owner, mark);
        if (p->root->is_expiring)
            pubsub_note_lag(p->root, l->owner, LAG_EXPIRATION);
        else if (p->has_sessions && name->space == PUBSUB_SHARD)
            pubsub_note_lag(p->root, l->owner, LAG_SHARD_MESSAGES);
    }
    blob_unref(shared);
    return subscribers_of(name, p->has_sessions);
}

static bool note_match(void *ctx, void *item)
{
    struct pubsub *p = ctx;
    const struct pattern *pat = item;
    if (p->matches_n == p->matches_cap) {
        p->matches_cap = 2 * p->matches_cap + 4;
        p->matches = mem_realloc(p->matches, 2 * p->matches_cap * sizeof(*p->matches));
    }
    p->matches[p->matches_n++] = (struct sort_keyed){ pat->number, pat->name };
    return false;
}

static uint64_t deliver(struct pubsub *p, struct bytes channel, struct bytes message, bool shard)
{
    uint64_t receivers = 0;
    struct relation_name *name = find_name(p, shard ? PUBSUB_SHARD : PUBSUB_CHANNEL, channel);
    if (name)
        receivers += send_all(p, name, shard ? "smessage" : "message", NULL, channel, message);
    if (shard || pubsub_count(p, PUBSUB_PATTERN) == 0)
        return receivers;
    p->matches_n = 0;
    (void)glob_index_search(p->patterns, channel, note_match, p);
    const struct sort_keyed *sorted = p->matches_n > 1 ? sort_keyed(p->matches, p->matches_n, NULL, NULL) : p->matches;
    for (size_t i = 0; i < p->matches_n; i++) {
        struct bytes text = relation_text(sorted[i].item);
        receivers += send_all(p, sorted[i].item, "pmessage", &text, channel, message);
    }
    return receivers;
}

static uint64_t publish(struct pubsub *p, enum pubsub_audience to, struct bytes channel, struct bytes message,
                        bool shard)
{
    uint64_t receivers = 0;
    for (struct pubsub *tables = p; tables; tables = to == PUBSUB_ALL_GATEWAYS ? tables->of_sessions : NULL) {
        tables->audience = to;
        receivers += deliver(tables, channel, message, shard);
    }
    p->delivered += receivers;
    return receivers;
}

uint64_t pubsub_publish(struct pubsub *p, struct bytes channel, struct bytes message, bool shard)
{
    return publish(p, shard ? PUBSUB_NORMAL_PORT : PUBSUB_THIS_NODE, channel, message, shard);
}

uint64_t pubsub_publish_to_shard(struct pubsub *p, struct bytes channel, struct bytes message)
{
    return publish(p, PUBSUB_ALL_GATEWAYS, channel, message, true);
}

void pubsub_relay(struct pubsub *p, struct bytes channel, struct bytes message, bool shard, bool is_late)
{
    p->is_relaying = true;
    (void)publish(p, shard || is_late ? PUBSUB_NORMAL_PORT : PUBSUB_THIS_NODE, channel, message, shard);
    p->is_relaying = false;
}

static void publish_event(struct pubsub *p, enum pubsub_audience to, const char *kind, int db, struct bytes tail,
                          struct bytes message)
{
    char small[512];
    size_t size = tail.n + 48;
    char *text = size <= sizeof(small) ? small : mem_alloc(size);
    int n = snprintf(text, size, "__%s@%d__:", kind, db);
    memcpy(text + n, tail.p, tail.n);
    (void)publish(p, to, bytes_of(text, (size_t)n + tail.n), message, false);
    if (text != small)
        mem_free(text);
}

void pubsub_keyspace_event(struct pubsub *p, enum pubsub_audience to, unsigned notify_flags, int db, const char *event,
                           struct bytes key)
{
    if (p->clients == 0 && !(p->of_sessions && p->of_sessions->clients))
        return;
    struct bytes name = bytes_of_str(event);
    if (notify_flags & NOTIFY_KEYSPACE)
        publish_event(p, to, "keyspace", db, key, name);
    if (notify_flags & NOTIFY_KEYEVENT)
        publish_event(p, to, "keyevent", db, name, key);
}

void pubsub_end_channel(struct pubsub *p, enum pubsub_kind kind, struct bytes text)
{
    static const char *const verbs[] = { "unsubscribe", "punsubscribe", "sunsubscribe" };
    struct relation_name *name = find_name(p, kind, text);
    for (struct list_node *at = name ? list_first(&name->links) : NULL; at;) { /* The last link frees the name. */
        struct client *c = LIST_ITEM(at, struct relation_link, in_name)->owner;
        at = list_next(&name->links, at);
        if (client_is_gateway(c))
            continue;
        pubsub_remove(p, c, kind, text);
        struct writer *w = client_push_writer(c);
        resp_push(w, 3);
        resp_bulk_str(w, verbs[kind]);
        resp_bulk(w, text);
        resp_int(w, (int64_t)(kind == PUBSUB_SHARD ? pubsub_client_count(c, kind) : pubsub_client_total(c)));
    }
}

/* ---- figures ---- */

struct receivers {
    uint64_t n;
    bool of_sessions;
};

static bool count_receivers(void *ctx, void *pattern)
{
    struct receivers *sum = ctx;
    sum->n += subscribers_of(((const struct pattern *)pattern)->name, sum->of_sessions);
    return false;
}

uint64_t pubsub_receivers(struct pubsub *p, struct bytes channel, bool shard)
{
    const struct relation_name *name = find_name(p, shard ? PUBSUB_SHARD : PUBSUB_CHANNEL, channel);
    struct receivers sum = { name ? subscribers_of(name, p->has_sessions) : 0, p->has_sessions };
    if (!shard && pubsub_count(p, PUBSUB_PATTERN))
        (void)glob_index_search(p->patterns, channel, count_receivers, &sum);
    return sum.n;
}

uint64_t pubsub_remote_receivers(struct pubsub *p, struct bytes channel, bool shard)
{
    return p->of_sessions ? pubsub_receivers(p->of_sessions, channel, shard) : 0;
}

uint64_t pubsub_delivered(const struct pubsub *p)
{
    return p->delivered;
}

uint64_t pubsub_count(const struct pubsub *p, enum pubsub_kind kind)
{
    return p->names[kind].names.count;
}

uint64_t pubsub_subscribers(const struct pubsub *p, enum pubsub_kind kind, struct bytes text)
{
    struct relation_name *name = find_name(p, kind, text);
    return name ? name->links_n : 0;
}

uint64_t pubsub_remote_subscribers(const struct pubsub *p, enum pubsub_kind kind, struct bytes text,
                                   bool (*counts)(struct client *session))
{
    const struct relation_name *name = p->of_sessions ? find_name(p->of_sessions, kind, text) : NULL;
    if (!name)
        return 0;
    uint64_t n = 0;
    LIST_EACH(&name->links, at) {
        const struct relation_link *l = LIST_ITEM(at, struct relation_link, in_name);
        if (counts(l->owner))
            n += 1 + (uint64_t)l->mark;
    }
    return n;
}

struct visit {
    void (*visit)(void *ctx, struct bytes name);
    void *ctx;
};

static void visit_name(void *ctx, void *item)
{
    const struct visit *v = ctx;
    work_count(1);
    v->visit(v->ctx, relation_text(item));
}

void pubsub_each(struct pubsub *p, struct client *c, enum pubsub_kind kind, void (*visit)(void *ctx, struct bytes name),
                 void *ctx)
{
    if (c) {
        if (!c->subs)
            return;
        LIST_EACH(&c->subs->side[kind].links, n)
            visit(ctx, relation_text(LIST_ITEM(n, struct relation_link, in_side)->name));
        return;
    }
    struct visit v = { visit, ctx };
    uint64_t cursor = 0;
    do {
        cursor = table_scan(&p->names[kind].names, cursor, visit_name, &v);
    } while (cursor);
}

void pubsub_each_remote(struct pubsub *p, enum pubsub_kind kind, void (*visit)(void *ctx, struct bytes name), void *ctx)
{
    if (p->of_sessions)
        pubsub_each(p->of_sessions, NULL, kind, visit, ctx);
}

size_t pubsub_client_memory(const struct client *c)
{
    size_t links = pubsub_client_total(c) + pubsub_client_count(c, PUBSUB_SHARD);
    return c->subs ? sizeof(*c->subs) + links * sizeof(struct relation_link) : 0;
}
