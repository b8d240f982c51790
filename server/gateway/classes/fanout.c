/* Fan-outs (see fanout.h). */
#include "server/gateway/classes/fanout.h"

#include <stdio.h>

#include "common/bitset.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "server/base/config.h"
#include "server/gateway/classes/reports.h"
#include "server/gateway/identity.h"
#include "server/gateway/outage.h"

struct fanout {
    struct list_node in_all;
    struct client *client;
    struct fanout_request request;
    struct kept *arguments;
    usec_t began, deadline;
    usec_t optional_deadline; /* classes_running_us */
    struct fanout_part *parts;
    size_t n, open;
    uint64_t covered[KEY_SLOTS / 64];
    bool inexact; /* The replies overlap, or one of them is unusable. */
    bool final;   /* A node has sent an error that a repetition would not change. */
};

bool fanout_masters(struct client *c, const struct cluster_node_view *v)
{
    return v->slots > 0;
}

bool fanout_masters_and_this_node(struct client *c, const struct cluster_node_view *v)
{
    return v->slots || (v->flags & CLUSTER_NODE_MYSELF);
}

/* The reply is preceded by the bounds of this node's slot ranges, and by a null. */
void fanout_serve_with_slots(struct call *c)
{
    const struct cluster *cluster = classes_cluster(c->node);
    const struct cluster_node *owner;
    for (struct cluster_range r = { .last = -1 }; cluster_next_range(cluster, r.last + 1, &r, &owner);) {
        if (owner != cluster_myself(cluster))
            continue;
        reply_int(c, r.first);
        reply_int(c, r.last);
    }
    reply_null(c);
    c->cmd->row->handler(c);
}

static void take_slots(struct fanout *r, struct bytes *reply)
{
    if (token_is_error(*reply)) {
        r->final |= !classes_is_temporary(*reply);
        r->inexact = true;
        return;
    }
    r->inexact |= token_peek(*reply).null; /* A node without slots may be a replica, which has its master's keys. */
    for (struct resp_token first; (first = token_take(reply)).kind == ':';) {
        struct bits range = { (size_t)first.n, (size_t)token_take(reply).n + 1 };
        if (range.from >= range.to || range.to > KEY_SLOTS || bitset_count(r->covered, range))
            r->inexact = true;
        else
            bitset_fill(r->covered, range, true);
    }
}

/* ---- deliveries: the changes that a late node has not answered, after their fan-out has stopped waiting ---- */

/* With this many, fan-outs wait for a late node again, which slows their clients down. */
enum { DELIVERIES_MAX = 256 };

struct delivery {
    struct list_node in_all;
    struct client *stand_in;
    struct gateway_channel *channel;
};

static void detach_part(struct fanout_part *p)
{
    if (!p->stand_in)
        return;
    struct gateway_classes *all = node_classes(p->stand_in->node);
    struct delivery *d = mem_alloc(sizeof(*d));
    *d = (struct delivery){ .stand_in = p->stand_in, .channel = p->channel };
    gateway_cancel(d->channel, p);
    list_push_back(&all->deliveries, &d->in_all);
    all->deliveries_n++;
    p->stand_in = NULL;
    p->channel = NULL;
}

static void delivery_free(struct gateway_classes *all, struct delivery *d)
{
    gateway_channel_free(d->channel);
    gateway_identity_client_free(d->stand_in);
    list_remove(&d->in_all);
    all->deliveries_n--;
    mem_free(d);
}

void fanouts_stop(struct gateway_classes *all)
{
    LIST_EACH_SAFE(&all->deliveries, at)
        delivery_free(all, LIST_ITEM(at, struct delivery, in_all));
}

/* ---- parts ---- */

static void close_part(struct fanout_part *p)
{
    gateway_channel_free(p->channel);
    gateway_identity_client_free(p->stand_in);
    p->channel = NULL;
    p->stand_in = NULL;
}

static void end_part(struct fanout_part *p, struct bytes reply)
{
    (void)buf_append(&p->reply, reply.n ? reply : BYTES("-CLUSTERDOWN A node did not reply\r\n"));
    close_part(p);
    p->fanout->open--;
}

static bool is_complete(const struct fanout *r)
{
    if (r->open || r->request.note != NOTE_RUN_WITH_SLOTS || r->final)
        return !r->open;
    return !r->inexact && bitset_count(r->covered, (struct bits){ 0, KEY_SLOTS }) == KEY_SLOTS;
}

static void on_answer(void *ctx, const struct gateway_answer *a)
{
    struct fanout_part *p = ctx;
    struct fanout *r = p->fanout;
    struct bytes reply = a->reply;
    if (a->outcome == GATEWAY_UNKNOWN) { /* The reply has exceeded client-output-buffer-limit. */
        client_close(r->client);
        return;
    }
    if (r->request.note == NOTE_RUN_WITH_SLOTS)
        take_slots(r, &reply);
    p->replied = a->outcome == GATEWAY_REPLIED;
    if (p->replied && !p->stand_in) {
        spare_give(r->client, p->node, p->channel);
        p->channel = NULL;
    }
    bool enough = r->request.one_is_enough && p->replied && !token_is_error(reply);
    end_part(p, reply);
    if (enough || is_complete(r))
        r->request.done(r->client, r->parts, r->n);
}

static bool is_confidential(const struct fanout *r)
{
    const struct kept *k = r->arguments;
    const struct command_entry *cmd = command_resolve_whole(k->argv, k->argc);
    if (!cmd || !cmd->parent)
        return false;
    for (int i = 2; command_is(cmd->parent, "config") && i + 1 < k->argc; i += 2) {
        const struct config_row *row = config_find(node_config(r->client->node), k->argv[i]);
        if (row && (row->flags & CONFIG_SENSITIVE))
            return true;
    }
    return command_is(cmd->parent, "acl") && k->argc > 2;
}

static void add_part(struct fanout *r, const struct cluster_node *node)
{
    struct cluster_node_view v;
    cluster_view(classes_cluster(r->client->node), node, &v);
    if ((v.flags & CLUSTER_NODE_HANDSHAKE) || (r->request.includes && !r->request.includes(r->client, &v)))
        return;
    struct gateway_classes *all = node_classes(r->client->node);
    bool is_optional = r->request.need != FANOUT_NEEDS_ALL && classes_is_optional(&v);
    bool is_late = is_optional && (!classes_is_reachable(&v) || report_is_overdue(all, v.name));
    if (is_late && r->request.need == FANOUT_QUERY)
        return;
    struct fanout_part *p = &r->parts[r->n++];
    *p = (struct fanout_part){
        .fanout = r, .has_slots = v.slots > 0, .is_optional = is_optional, .reply = BUF_INIT(BUF_UNLIMITED)
    };
    snprintf(p->node, sizeof(p->node), "%s", v.name);
    if (is_optional && r->request.need == FANOUT_CHANGE)
        p->stand_in = classes_new_stand_in(r->client);
    p->channel = p->stand_in ? gateway_channel_new(p->stand_in, NULL, NULL) : spare_take(r->client, p->node);
    r->open++;
    const char note = (char)r->request.note;
    struct gateway_ask ask = { .node = p->node,
                               .argc = r->arguments->argc,
                               .argv = r->arguments->argv,
                               .note = bytes_of(&note, 1),
                               .flags = r->request.flags | (is_confidential(r) ? GATEWAY_CONFIDENTIAL : 0),
                               .done = on_answer,
                               .ctx = p };
    gateway_ask(p->channel, &ask);
    if (is_late && all->deliveries_n < DELIVERIES_MAX) {
        detach_part(p);
        end_part(p, BYTES(""));
    }
}

static void free_parts(struct fanout *r)
{
    for (size_t i = 0; i < r->n; i++) {
        close_part(&r->parts[i]);
        buf_done(&r->parts[i].reply);
    }
    mem_free(r->parts);
}

static void send_all(struct fanout *r)
{
    const struct cluster *cluster = classes_cluster(r->client->node);
    free_parts(r);
    r->parts = mem_alloc(cluster_size(cluster) * sizeof(*r->parts));
    r->n = 0;
    r->inexact = false;
    memset(r->covered, 0, sizeof(r->covered));
    add_part(r, cluster_myself(cluster));
    for (size_t i = 0; i < cluster_size(cluster); i++)
        if (cluster_at(cluster, i) != cluster_myself(cluster))
            add_part(r, cluster_at(cluster, i));
    if (!r->open && r->request.note != NOTE_RUN_WITH_SLOTS)
        node_classes(r->client->node)->fanouts_due = true;
}

struct fanout *fanout_start(struct client *c, const struct fanout_request *request)
{
    struct fanout *r = mem_zalloc(sizeof(*r));
    r->client = c;
    r->request = *request;
    r->arguments = kept_new(request->argc, request->argv, NULL);
    r->began = classes_now(c->node);
    r->deadline = request->timeout_ms ? classes_now(c->node) + request->timeout_ms * 1000 : INT64_MAX;
    r->optional_deadline = classes_running_us(node_classes(c->node)) + ((usec_t)REPLICA_PATIENCE_MS * 1000);
    list_push_back(&node_classes(c->node)->fanouts, &r->in_all);
    if (!request->begins_later)
        send_all(r);
    return r;
}

void fanout_free(struct fanout *r)
{
    if (!r)
        return;
    list_remove(&r->in_all);
    free_parts(r);
    kept_free(r->arguments);
    mem_free(r);
}

void fanout_wait_release(struct wait *w)
{
    fanout_free(((struct fanout_wait *)w)->fanout);
}

/* The client is not read during a fan-out. A slot that has just moved causes only a short wait. */
static bool is_deserted(const struct fanout *r)
{
    const struct client *c = r->client;
    return classes_now(c->node) - r->began >= (usec_t)OVERDUE_MS * 1000 && c->input_paused && c->conn &&
           conn_peer_has_closed(c->conn) && outage_affects(c->node, OUTAGE_MASTERS);
}

static void tick(struct fanout *r)
{
    if (r->request.begins_later) {
        r->request.begins_later = false;
        send_all(r);
    }
    bool late = classes_now(r->client->node) >= r->deadline;
    bool late_if_optional = classes_running_us(node_classes(r->client->node)) >= r->optional_deadline;
    for (struct fanout_part *p = r->parts; p < r->parts + r->n; p++) {
        if (!p->channel)
            continue;
        struct cluster_node_view v = classes_view(r->client->node, p->node);
        bool is_given_up = late || (late_if_optional && p->is_optional) || !classes_is_reachable(&v);
        if ((v.flags & CLUSTER_NODE_MYSELF) || !is_given_up)
            continue;
        if (late_if_optional && p->is_optional)
            report_lagging(r->client, p->node);
        detach_part(p);
        end_part(p, BYTES(""));
        r->inexact = true;
    }
    if (is_complete(r))
        r->request.done(r->client, r->parts, r->n);
    else if (!r->open && late)
        r->request.done(r->client, NULL, 0);
    else if (!r->open && is_deserted(r))
        gateway_abandon(r->client); /* Its later requests would otherwise run when the slots are served again. */
    else if (!r->open)
        send_all(r);
}

void fanouts_tick(struct gateway_classes *all)
{
    all->fanouts_due = false;
    LIST_EACH_SAFE(&all->fanouts, at)
        tick(LIST_ITEM(at, struct fanout, in_all));
    LIST_EACH_SAFE(&all->deliveries, at)
        if (gateway_channel_is_idle(LIST_ITEM(at, struct delivery, in_all)->channel))
            delivery_free(all, LIST_ITEM(at, struct delivery, in_all));
}
