/* Keyspace events, shard channels, MONITOR and tracking, on the gateway.
 *
 * The client's own state stays on this node. A *mirror* is a session that repeats this state on one node, and pushes
 * what originates there. Replicas and masters without slots have mirrors too, so that nothing is missed at the moment
 * when they take over slots. PUBLISH needs no mirror, because the cluster bus carries it. */
#include "server/gateway/classes/inner.h"

#include <stdio.h>

#include "common/glob.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/clients/tracking.h"

enum { REPAIR_US = 1000 * 1000 };

struct mirror {
    struct list_node in_client;
    struct mirrors *all;
    char node[NODE_ID_SIZE];
    struct gateway_channel *channel;
    unsigned unanswered;
    bool established;
};

struct mirrors {
    struct list_node in_node;
    struct client *client;
    struct list list;
    size_t n;
    struct invalidations *invalidations;
    bool may_have_cached; /* CLIENT TRACKING ON has been answered. */
};

/* A command that waits until the mirrors that matter have its change. */
struct registration {
    struct wait wait;
    struct buf ops; /* the change; it is empty for CLIENT TRACKING, which has already run */
    usec_t began;
};

static void on_time_out(struct wait *, bool writes_paused);

static void on_release(struct wait *w)
{
    buf_done(&((struct registration *)w)->ops);
}

static const struct wait_kind for_mirrors = {
    .size = sizeof(struct registration), .retries = true, .time_out = on_time_out, .release = on_release
};

/* ---- the state as operations ---- */

static bool needs_mirror(enum pubsub_kind kind, struct bytes name)
{
    const struct bytes start = BYTES("__key");
    size_t known = kind == PUBSUB_PATTERN ? glob_prepare(name).prefix : name.n;
    if (kind == PUBSUB_SHARD || (known < start.n && known == name.n))
        return kind == PUBSUB_SHARD;
    return memcmp(name.p, start.p, known < start.n ? known : start.n) == 0;
}

static void put_op(struct buf *ops, unsigned op, struct bytes name)
{
    token_put(ops, ':', op);
    token_put_bulk(ops, name);
}

struct names {
    struct buf *ops;
    enum mirror_op op;
    enum pubsub_kind kind;
};

static void put_name(void *ctx, struct bytes name)
{
    const struct names *n = ctx;
    if (needs_mirror(n->kind, name))
        put_op(n->ops, (unsigned)n->op + n->kind, name);
}

static void put_subscriptions(struct client *c, struct buf *ops)
{
    for (enum pubsub_kind kind = PUBSUB_CHANNEL; kind <= PUBSUB_SHARD; kind++)
        pubsub_each(node_pubsub(c->node), c, kind, put_name, &(struct names){ ops, MIRROR_ADD, kind });
    if (c->flags & CLIENT_MONITOR)
        put_op(ops, MIRROR_MONITOR, BYTES(""));
}

static void put_tracking(const struct client *c, struct buf *ops)
{
    const struct client_tracking *t = c->tracking;
    if (!t) {
        put_op(ops, MIRROR_UNTRACK, BYTES(""));
        return;
    }
    const char letters[] = { t->o.bcast ? 'b' : '-', t->o.noloop ? 'n' : '-' };
    put_op(ops, MIRROR_TRACK, bytes_of(letters, sizeof(letters)));
    LIST_EACH(&t->prefixes.links, at)
        put_op(ops, MIRROR_PREFIX, relation_text(LIST_ITEM(at, struct relation_link, in_side)->name));
}

/* Whether the other node can currently produce a message for these subscriptions. */
static bool depends_on(struct node *node, struct bytes ops, const char *other)
{
    bool has_slots = classes_view(node, other).slots > 0;
    while (has_slots && ops.n) {
        int64_t op = token_take(&ops).n;
        struct bytes name = token_take(&ops).text;
        if (op == MIRROR_ADD + PUBSUB_SHARD ? strcmp(classes_owner(node, key_slot(name)), other) == 0
                                            : op == MIRROR_MONITOR || ks_config(node_keyspace(node))->notify_flags)
            return true;
    }
    return false;
}

/* ---- one mirror ---- */

static void relay(struct client *c, int64_t elements, struct bytes rest)
{
    size_t mark = client_output_bytes(c);
    struct writer *w = client_push_writer(c);
    if (elements)
        resp_push(w, elements);
    writer_append(w, rest);
    (void)client_exempt_output(c, mark);
    client_check_output_limit(c);
}

static void take_push(struct mirror *m, struct bytes push)
{
    struct client *c = m->all->client;
    if (token_peek(push).kind == '+') {
        if (c->flags & CLIENT_MONITOR)
            relay(c, 0, push);
        return;
    }
    int64_t elements = token_take(&push).n;
    struct bytes rest = push, type = token_take(&rest).text;
    if (!bytes_is(type, "invalidate")) {
        enum pubsub_kind kind = bytes_is(type, "message")    ? PUBSUB_CHANNEL
                                : bytes_is(type, "pmessage") ? PUBSUB_PATTERN
                                                             : PUBSUB_SHARD;
        if (pubsub_has(node_pubsub(c->node), c, kind, token_peek(rest).text))
            relay(c, elements, push);
    } else if (!(classes_view(c->node, m->node).flags & CLUSTER_NODE_REPLICA)) {
        /* A replica repeats its master's invalidations. If it has just been promoted, mirrors_slots_changed follows. */
        invalidations_add(m->all->invalidations, rest);
    }
}

static void on_pushed(void *ctx, const char *node, struct bytes pushes)
{
    while (pushes.n)
        take_push(ctx, token_take_value(&pushes));
}

static void mirror_free(struct mirror *m)
{
    m->all->n--;
    list_remove(&m->in_client);
    gateway_channel_free(m->channel);
    mem_free(m);
}

/* The client may have missed messages of this node. A subscriber learns that as it would from one server. */
static void report_gap(struct mirror *m)
{
    struct client *c = m->all->client;
    struct buf ops = BUF_INIT(BUF_UNLIMITED);
    put_subscriptions(c, &ops);
    if (c->tracking && classes_view(c->node, m->node).slots)
        invalidations_add(m->all->invalidations, ALL_KEYS);
    if (m->established && depends_on(c->node, buf_bytes(&ops), m->node))
        client_close_after_reply(c);
    buf_done(&ops);
}

static void on_lost(void *ctx, const char *node)
{
    struct mirror *m = ctx;
    if (m->established)
        report_gap(m);
    mirror_free(m);
}

static void on_answer(void *ctx, const struct gateway_answer *a)
{
    struct mirror *m = ctx;
    struct registration *r = wait_of(m->all->client, &for_mirrors);
    if (a->outcome != GATEWAY_REPLIED || token_is_error(a->reply)) {
        if (r && a->reply.n && !classes_is_temporary(a->reply) &&
            depends_on(m->all->client->node, buf_bytes(&r->ops), m->node))
            classes_reply(&r->wait, a->reply);
        on_lost(m, m->node);
        return;
    }
    if (!m->established && m->all->may_have_cached)
        report_gap(m);
    m->established = true;
    m->unanswered--;
    if (r)
        wait_wake(&r->wait);
}

/* This node's messages and MONITOR lines reach the client directly, so its own mirror only tracks. */
static void send_ops(struct mirror *m, struct bytes subscriptions, bool with_tracking)
{
    struct client *c = m->all->client;
    struct buf note = note_begin(NOTE_MIRROR);
    if (strcmp(m->node, cluster_myid(classes_cluster(c->node))) != 0)
        (void)buf_append(&note, subscriptions);
    if (with_tracking)
        put_tracking(c, &note);
    m->unanswered++;
    note_send(m->channel, m->node, buf_bytes(&note), on_answer, m);
    buf_done(&note);
}

static void mirror_open(struct mirrors *all, const char *node)
{
    static const struct gateway_channel_events events = { on_pushed, on_lost };
    struct mirror *m = mem_zalloc(sizeof(*m));
    m->all = all;
    snprintf(m->node, sizeof(m->node), "%s", node);
    m->channel = gateway_channel_new(all->client, &events, m);
    list_push_back(&all->list, &m->in_client);
    all->n++;
    const struct registration *r = wait_of(all->client, &for_mirrors);
    struct buf ops = BUF_INIT(BUF_UNLIMITED);
    put_subscriptions(all->client, &ops);
    (void)buf_append(&ops, r ? buf_bytes(&r->ops) : BYTES(""));
    send_ops(m, buf_bytes(&ops), true);
    buf_done(&ops);
}

/* ---- all mirrors of a client ---- */

static struct mirrors *mirrors_of(struct client *c)
{
    struct class_state *s = class_state(c);
    if (!s->mirrors) {
        s->mirrors = mem_zalloc(sizeof(*s->mirrors));
        s->mirrors->client = c;
        s->mirrors->invalidations = invalidations_new(c);
        list_init(&s->mirrors->list);
        list_push_back(&node_classes(c->node)->mirrored, &s->mirrors->in_node);
    }
    return s->mirrors;
}

void mirrors_free(struct mirrors *all)
{
    if (!all)
        return;
    LIST_EACH_SAFE(&all->list, at)
        mirror_free(LIST_ITEM(at, struct mirror, in_client));
    invalidations_free(all->invalidations);
    list_remove(&all->in_node);
    mem_free(all);
}

static const struct mirror *find(const struct mirrors *all, const char *node)
{
    LIST_EACH(&all->list, at)
        if (strcmp(LIST_ITEM(at, struct mirror, in_client)->node, node) == 0)
            return LIST_ITEM(at, struct mirror, in_client);
    return NULL;
}

static void open_missing(struct mirrors *all)
{
    struct cluster_node_view v;
    for (size_t i = 0; classes_view_at(all->client->node, i, &v); i++)
        if (classes_is_reachable(&v) && !find(all, v.name))
            mirror_open(all, v.name);
}

static void send_to_all(struct client *c, struct bytes subscriptions, bool with_tracking)
{
    struct mirrors *all = mirrors_of(c);
    LIST_EACH(&all->list, at)
        send_ops(LIST_ITEM(at, struct mirror, in_client), subscriptions, with_tracking);
    open_missing(all);
}

void gateway_refresh_mirrors(struct client *c)
{
    struct buf ops = BUF_INIT(BUF_UNLIMITED);
    put_subscriptions(c, &ops);
    if (ops.n || c->tracking || class_state(c)->mirrors) {
        send_to_all(c, buf_bytes(&ops), true);
        if (c->tracking && !mirrors_of(c)->may_have_cached) /* The reads of that transaction were not tracked. */
            invalidations_add(mirrors_of(c)->invalidations, ALL_KEYS);
        mirrors_of(c)->may_have_cached = c->tracking != NULL;
    }
    buf_done(&ops);
}

/* In a partition, a link may stay open for minutes while other clients change the keys of its master. */
static void check_silence(struct mirror *m)
{
    struct cluster_node_view v = classes_view(m->all->client->node, m->node);
    if (m->all->may_have_cached && v.slots && !classes_is_reachable(&v))
        invalidations_add(m->all->invalidations, ALL_KEYS);
}

void mirrors_tick(struct gateway_classes *classes)
{
    struct cluster_node_view v;
    size_t reachable = 0;
    for (size_t i = 0; classes_view_at(classes->node, i, &v); i++)
        reachable += classes_is_reachable(&v);
    bool changed = reachable != classes->reachable;
    if (!changed && classes_now(classes->node) < classes->repair_at)
        return;
    classes->reachable = reachable;
    classes->repair_at = classes_now(classes->node) + REPAIR_US;
    LIST_EACH(&classes->mirrored, at) {
        struct mirrors *all = LIST_ITEM(at, struct mirrors, in_node);
        if (changed || all->n != cluster_size(classes_cluster(classes->node)))
            open_missing(all);
        if (!changed)
            continue;
        LIST_EACH(&all->list, m)
            check_silence(LIST_ITEM(m, struct mirror, in_client));
    }
}

/* The new owner of a slot does not know which of its keys the client has read. */
void mirrors_slots_changed(struct gateway_classes *classes)
{
    classes->reachable = 0;
    LIST_EACH(&classes->mirrored, at) {
        struct mirrors *all = LIST_ITEM(at, struct mirrors, in_node);
        if (all->may_have_cached)
            invalidations_add(all->invalidations, ALL_KEYS);
    }
}

/* ---- commands ---- */

static bool is_registered(const struct registration *r)
{
    struct client *c = r->wait.client;
    struct cluster_node_view v;
    for (size_t i = 0; classes_view_at(c->node, i, &v); i++) {
        const struct mirror *m = find(mirrors_of(c), v.name);
        bool wanted = m && classes_is_reachable(&v) && classes_now(c->node) < r->began + PATIENCE_MS * 1000;
        if ((!m || m->unanswered) && (wanted || depends_on(c->node, buf_bytes(&r->ops), v.name)))
            return false;
    }
    return true;
}

static void on_time_out(struct wait *w, bool writes_paused)
{
    struct registration *r = (struct registration *)w;
    struct client *c = w->client;
    usec_t now = classes_now(c->node);
    if (!is_registered(r)) {
        open_missing(mirrors_of(c));
        wait_set_deadline(w, now + CLASSES_TICK_US);
        if (now - r->began > (node_options(c->node)->gateway.timeout_ms + PATIENCE_MS) * 1000)
            wait_fail(w, "CLUSTERDOWN A master did not accept the subscription in time");
    } else if (r->ops.n) {
        wait_retry(w);
    } else {
        mirrors_of(c)->may_have_cached = c->tracking != NULL;
        classes_reply(w, BYTES("+OK\r\n"));
    }
}

static void await_mirrors(struct call *c, struct buf take_ops)
{
    struct registration *r = wait_in_call(c, &for_mirrors);
    r->ops = take_ops;
    r->began = classes_now(c->node);
    wait_set_deadline(&r->wait, r->began + CLASSES_TICK_US);
    send_to_all(c->client, buf_bytes(&r->ops), r->ops.n == 0);
}

static enum pubsub_kind kind_of(const struct command_entry *cmd)
{
    if (command_routing(cmd) == ROUTING_CHANNEL)
        return PUBSUB_SHARD;
    return cmd->row->name[0] == 'p' ? PUBSUB_PATTERN : PUBSUB_CHANNEL;
}

static struct buf ops_of_request(const struct call *c, enum mirror_op op)
{
    struct buf ops = BUF_INIT(BUF_UNLIMITED);
    struct names names = { &ops, op, kind_of(c->cmd) };
    for (int i = 1; i < c->argc; i++)
        if (op == MIRROR_ADD || pubsub_has(node_pubsub(c->node), c->client, names.kind, c->argv[i]))
            put_name(&names, c->argv[i]);
    if (c->argc == 1)
        pubsub_each(node_pubsub(c->node), c->client, names.kind, put_name, &names);
    return ops;
}

static void subscribe(struct call *c)
{
    struct buf ops = ops_of_request(c, MIRROR_ADD);
    if (ops.n)
        await_mirrors(c, ops);
    else
        c->cmd->row->handler(c);
}

/* It need not wait, because take_push drops the messages that are still under way. */
static void unsubscribe(struct call *c)
{
    struct buf ops = ops_of_request(c, MIRROR_REMOVE);
    c->cmd->row->handler(c);
    if (ops.n && class_state(c->client)->mirrors)
        send_to_all(c->client, buf_bytes(&ops), false);
    buf_done(&ops);
}

static void monitor(struct call *c)
{
    struct buf ops = BUF_INIT(BUF_UNLIMITED);
    put_op(&ops, MIRROR_MONITOR, BYTES(""));
    await_mirrors(c, ops);
}

/* The handler runs first, because it validates the options. */
static void track(struct call *c)
{
    struct writer_buf reply;
    writer_buf_init(&reply, c->client->resp);
    c->w = &reply.w;
    c->cmd->row->handler(c);
    c->w = client_writer(c->client);
    if (token_is_error(writer_buf_bytes(&reply)))
        resp_error(c->w, token_peek(writer_buf_bytes(&reply)).text);
    else if (c->client->tracking || class_state(c->client)->mirrors)
        await_mirrors(c, BUF_INIT(BUF_UNLIMITED));
    else
        reply_ok(c);
    writer_buf_done(&reply);
}

gateway_handler *mirrors_handler(const struct command_entry *cmd)
{
    if (!(cmd->row->flags & CMD_NOSCRIPT))
        return NULL;
    if (cmd->row->flags & CMD_PUBSUB)
        return strstr(cmd->row->name, "unsub") ? unsubscribe : subscribe;
    if (command_is(cmd, "monitor"))
        return monitor;
    return strcmp(cmd->full_name, "client|tracking") == 0 ? track : NULL;
}

bool gateway_is_mirrored(const struct command_entry *cmd)
{
    return mirrors_handler(cmd) != NULL;
}
