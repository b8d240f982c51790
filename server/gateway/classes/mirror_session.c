/* The session of a mirror (see mirrors.c): it subscribes, monitors and tracks on this node for a gateway. */
#include "server/gateway/classes/inner.h"

#include <stdio.h>

#include "common/sizes.h"
#include "server/base/options.h"
#include "server/clients/monitor.h"
#include "server/clients/tracking.h"
#include "server/gateway/inner.h"
#include "server/request/dispatch.h"

/* A session is filed under the prefix of all client IDs of its gateway. Two gateways can have the same prefix, and an
 * older session may belong to a link that is broken. */
static struct relation_name *sessions_under(struct node *node, uint64_t id)
{
    return relation_find(&node_classes(node)->mirror_sessions, 0, bytes_of(&id, sizeof(id)));
}

static void file_under(struct client *session, uint64_t id)
{
    (void)relation_link(&node_classes(session->node)->mirror_sessions, &class_state(session)->mirror, session, 0,
                        bytes_of(&id, sizeof(id)));
}

static struct client *session_at(struct list_node *at)
{
    return LIST_ITEM(at, struct relation_link, in_name)->owner;
}

static struct writer *begin_push(struct client *session, const char *type, int64_t values)
{
    struct writer *w = client_push_writer(session);
    resp_push(w, 1 + values);
    resp_bulk_str(w, type);
    return w;
}

/* A replica that is not a member in strong mode closes a link with fenced output, and these pushes reveal no data. */
static void push_unfenced(struct client *session, const char *type, int64_t n, struct bytes values)
{
    struct session *s = client_extra(session);
    struct buf push = BUF_INIT(BUF_UNLIMITED);
    token_put(&push, '*', 1 + n);
    token_put_bulk(&push, bytes_of_str(type));
    (void)buf_append(&push, values);
    session_send_pushes(s);
    if (s->inbound && s->inbound->conn && !client_is_closing(session)) { /* This node needs none from itself. */
        s->unacknowledged += push.n;
        inbound_send(s->inbound, &(struct link_frame){ FRAME_PUSH, 0, s->number, buf_bytes(&push) }, true);
    }
    buf_done(&push);
    dispatch_retarget(node_dispatch(session->node));
}

void mirror_session_push(struct client *session, const char *type, uint64_t number)
{
    struct buf value = BUF_INIT(BUF_UNLIMITED);
    token_put(&value, ':', (int64_t)number);
    push_unfenced(session, type, 1, buf_bytes(&value));
    buf_done(&value);
}

#define EACH_SESSION(name, at)                                                                                         \
    for (struct list_node * (at) = (name) ? list_first(&(name)->links) : NULL; (at);                                   \
         (at) = list_next(&(name)->links, (at)))

static struct relation_name *sessions_of(struct node *node, const char *gateway)
{
    return sessions_under(node, classes_id_prefix(bytes_of_str(gateway)));
}

bool mirror_sessions_subscribe(struct node *node, const char *gateway)
{
    struct relation_name *name = sessions_of(node, gateway);
    EACH_SESSION(name, at)
        if ((session_at(at)->flags & CLIENT_PUBSUB) || list_linked(&class_state(session_at(at))->in_deferring))
            return true;
    return false;
}

void mirror_sessions_mark(struct node *node, const char *gateway, uint64_t number)
{
    struct relation_name *name = sessions_of(node, gateway);
    EACH_SESSION(name, at)
        mirror_session_push(session_at(at), MIRROR_PUSH_MARK, number);
}

void mirror_sessions_push_barrier(struct node *node, const char *gateway, struct bytes values)
{
    struct relation_name *name = sessions_of(node, gateway);
    EACH_SESSION(name, at)
        push_unfenced(session_at(at), MIRROR_PUSH_MARK, 3, values);
}

/* ---- PUBSUB ---- */

bool gateway_asks_all_masters(const struct call *c)
{
    if (!node_cluster(c->node) || !(c->flags & (CALL_IN_EXEC | CALL_SCRIPTED)))
        return false;
    if ((c->flags & (CALL_ALL_SLOTS | CALL_SCRIPTED)) == CALL_ALL_SLOTS)
        return false; /* On the direct path, EXEC repeats the command on the other nodes (repeats.c). */
    const struct client *actor = dispatch_actor(node_dispatch(c->node));
    return actor && gateway_origin(actor);
}

bool gateway_answers_for_nodes_without_slots(const struct call *c)
{
    return gateway_asks_all_masters(c) && classes_owns(c->node, 0);
}

const char *mirrored_node(struct client *session)
{
    const struct class_state *s = class_state(session);
    if (!s->is_shared)
        return NULL;
    uint64_t prefix;
    const struct relation_link *l = LIST_ITEM(list_first(&s->mirror.links), struct relation_link, in_side);
    memcpy(&prefix, relation_text(l->name).p, sizeof(prefix));
    return gateway_node_of_client(session->node, prefix << 32);
}

bool gateway_mirrors_node_without_slots(struct client *session)
{
    const char *gateway = mirrored_node(session);
    return gateway && !classes_view(session->node, gateway).slots;
}

bool gateway_mirrors_master(struct client *session)
{
    const char *gateway = mirrored_node(session);
    return gateway && classes_view(session->node, gateway).slots;
}

bool gateway_mirrors_master_with_lower_id(struct client *session)
{
    const char *own_id = cluster_myid(classes_cluster(session->node));
    return gateway_mirrors_master(session) && memcmp(mirrored_node(session), own_id, CLUSTER_NAME) < 0;
}

/* ---- tracking ---- */

static void invalidate_all(void *unused, void *name)
{
    LIST_EACH(&((struct relation_name *)name)->links, at)
        if (session_at(at)->tracking)
            tracking_relay(session_at(at), false, BYTES(""));
}

void mirror_sessions_invalidate(struct gateway_classes *all)
{
    uint64_t cursor = 0;
    do
        cursor = table_scan(&all->mirror_sessions.names, cursor, invalidate_all, NULL);
    while (cursor);
}

static struct client *stand_in(struct node *node, uint64_t origin)
{
    struct relation_name *name = sessions_under(node, origin >> 32);
    struct client *newest = NULL;
    EACH_SESSION(name, at)
        newest = session_at(at)->tracking ? session_at(at) : newest;
    return newest;
}

static void invalidate_key(struct node *node, uint64_t reader, uint64_t writer, struct bytes key)
{
    struct relation_name *name = sessions_under(node, reader >> 32);
    EACH_SESSION(name, at) {
        struct writer *w = begin_push(session_at(at), TRACKING_PUSH_KEY, 3);
        resp_int(w, (int64_t)reader);
        resp_int(w, (int64_t)writer);
        resp_bulk(w, key);
    }
}

const struct tracking_gateways mirror_session_hooks = { gateway_origin, stand_in, invalidate_key };

void mirror_session_forget(struct client *session)
{
    struct class_state *s = class_state(session);
    relation_unlink_side(&node_classes(session->node)->mirror_sessions, &s->mirror);
    relation_unlink_side(&node_classes(session->node)->backlogs, &s->backlog);
    if (!s->is_shared)
        return;
    tracking_forget_abandoned(node_tracking(session->node));
    deferral_end(session);
}

/* ---- MIRROR_CONFIRM: waiting for the messages that the gateway's node has sent ---- */

struct receiving {
    struct wait wait;
    char sender[NODE_ID_SIZE];
    uint64_t messages, mark;
};

static bool has_received(struct node *node, const struct receiving *r)
{
    return classes_view(node, r->sender).messages_received >= r->messages &&
           !mirror_awaits_mark(node_classes(node), r->sender, PATH_MIRROR, r->mark) &&
           !barriers_hold_messages(node_classes(node), r->sender);
}

/* The gateway may not know yet that this node has been promoted, and has had events before the changes arrived. Nor
 * does it know that a successor is about to need them. */
static struct bytes confirmation(struct node *node)
{
    if (!classes_view(node, cluster_myid(classes_cluster(node))).slots)
        return BYTES(MIRROR_REPLY_OK);
    return cluster_hands_over(classes_cluster(node)) ? BYTES(MIRROR_REPLY_YIELDING) : BYTES(MIRROR_REPLY_OWNER);
}

static void confirm(struct wait *w, bool writes_paused)
{
    classes_reply(w, confirmation(w->client->node));
}

void mirror_sessions_received(struct gateway_classes *all)
{
    LIST_EACH(&all->receiving, at) {
        struct receiving *r = LIST_ITEM(at, struct receiving, wait.in_queue);
        if (has_received(all->node, r))
            wait_wake(&r->wait);
    }
}

/* ---- operations ---- */

static void pass_barrier_on(struct node *node, uint64_t number, struct bytes names)
{
    char gateway[NODE_ID_SIZE];
    if (names.n != (size_t)2 * CLUSTER_NAME)
        return;
    (void)snprintf(gateway, sizeof(gateway), "%.*s", CLUSTER_NAME, names.p);
    barrier_send(node_classes(node), gateway, bytes_of(names.p + CLUSTER_NAME, CLUSTER_NAME), number);
}

static void apply(struct client *session, int op, uint64_t number, struct bytes name)
{
    struct node *node = session->node;
    struct tracking *tracking = node_tracking(node);
    struct class_state *s = class_state(session);
    if (!s->is_shared && op != MIRROR_SHARE)
        return; /* A mirror begins with that operation. */
    if (op <= MIRROR_ADD + PUBSUB_SHARD) {
        pubsub_add_shared(node_pubsub(node), session, (enum pubsub_kind)op, name, number ? (uint32_t)number : 1);
    } else if (op >= MIRROR_REMOVE && op <= MIRROR_REMOVE + PUBSUB_SHARD) {
        (void)pubsub_remove(node_pubsub(node), session, (enum pubsub_kind)(op - MIRROR_REMOVE), name);
    } else if (op == MIRROR_MONITOR) {
        monitors_add(node_monitors(node), session);
    } else if (op == MIRROR_UNMONITOR) {
        monitors_forget(node_monitors(node), session);
    } else if (op == MIRROR_TRACK) {
        tracking_enable(tracking, session, &(struct tracking_options){ .bcast = true, .shared = true });
    } else if (op == MIRROR_BROADCAST && session->tracking) {
        tracking_add_prefix(tracking, session, name);
    } else if (op == MIRROR_UNBROADCAST && session->tracking) {
        tracking_remove_prefix(tracking, session, name);
    } else if (op == MIRROR_UNTRACK) {
        tracking_forget(tracking, session);
    } else if (op == MIRROR_FORGET) {
        tracking_forget_remote(tracking, number);
    } else if (op == MIRROR_SLOW_DOWN) {
        pubsub_note_remote_lag(node_pubsub(node), classes_now(node) + ((usec_t)least(number, PATIENCE_MS) * 1000));
    } else if (op == MIRROR_DEFER && number) {
        deferral_grant(session, number);
    } else if (op == MIRROR_DEFER) {
        deferral_end(session);
    } else if (op == MIRROR_BARRIER) {
        pass_barrier_on(node, number, name);
    } else if (op == MIRROR_SHARE) {
        s->is_shared = true;
        session->flags |= CLIENT_NO_EVICT; /* Its clients are evicted on their gateway. */
        file_under(session, classes_id_prefix(name));
        mirror_session_push(session, MIRROR_PUSH_MARK, node_classes(node)->messages); /* see mirror_take_mark */
    }
}

/* ---- the output limit ---- */

static void count_backlog(struct class_state *s, struct bytes pushes)
{
    struct relation *backlogs = &node_classes(s->client->node)->backlogs;
    while (pushes.n) {
        struct bytes push = token_take_value(&pushes), name;
        int op = interest_of_push(push, &name);
        if (op < 0)
            continue;
        struct relation_link *l = relation_link(backlogs, &s->backlog, NULL, op, name);
        l = l ? l : relation_find_link(backlogs, relation_find(backlogs, op, name), &s->backlog);
        uint32_t bytes = (uint32_t)least(push.n, UINT32_MAX - l->mark);
        l->mark += bytes;
        s->backlog_bytes += bytes;
    }
}

/* Ends the interests that have at least half as much backlog as the largest. */
static void end_largest(struct class_state *s)
{
    uint32_t largest = 0;
    LIST_EACH(&s->backlog.links, at)
        if (LIST_ITEM(at, struct relation_link, in_side)->mark > largest)
            largest = LIST_ITEM(at, struct relation_link, in_side)->mark;
    LIST_EACH_SAFE(&s->backlog.links, at) {
        struct relation_link *l = LIST_ITEM(at, struct relation_link, in_side);
        if (l->mark < largest / 2)
            continue;
        apply(s->client, mirror_op_undoing(l->name->space), 0, relation_text(l->name));
        struct writer *w = begin_push(s->client, MIRROR_PUSH_END, 2);
        resp_int(w, l->name->space);
        resp_bulk(w, relation_text(l->name));
        s->backlog_bytes -= l->mark;
        relation_unlink(&node_classes(s->client->node)->backlogs, l);
    }
}

/* Pushes cannot wait for credit, so the limit for subscribers applies to what the gateway has not consumed. A shared
 * session stays open, and loses only the interests that have caused the backlog. */
void gateway_limit_pushes(struct client *session, struct bytes pushes, size_t backlog)
{
    struct class_state *s = class_state(session);
    uint64_t limit = node_options(session->node)->client.output_limit[CLIENT_CLASS_PUBSUB].hard;
    if (!limit || !backlog) {
        relation_unlink_side(&node_classes(session->node)->backlogs, &s->backlog);
        s->backlog_bytes = 0;
    } else if (s->is_shared) {
        count_backlog(s, pushes);
        if (backlog + pushes.n > limit && s->backlog_bytes > least(limit, UINT32_MAX - 1))
            end_largest(s);
    } else if (backlog > limit) {
        client_close(session);
    }
}

void mirror_serve(struct call *c)
{
    static const struct wait_kind for_messages = { sizeof(struct receiving), .retries = true, .relays = true,
                                                   .time_out = confirm };
    struct receiving awaited = { .messages = 0 };
    for (struct bytes ops = note_values(c); ops.n;) {
        uint64_t op = (uint64_t)token_take(&ops).n;
        struct bytes name = token_take(&ops).text;
        apply(c->client, op & MIRROR_OP_MASK, op >> MIRROR_OP_BITS, name);
        if ((op & MIRROR_OP_MASK) == MIRROR_CONFIRM_MARK)
            awaited.mark = op >> MIRROR_OP_BITS;
        if ((op & MIRROR_OP_MASK) != MIRROR_CONFIRM)
            continue;
        snprintf(awaited.sender, sizeof(awaited.sender), "%.*s", (int)name.n, name.p);
        awaited.messages = op >> MIRROR_OP_BITS;
    }
    if (has_received(c->node, &awaited)) {
        writer_append(c->w, confirmation(c->node));
        return;
    }
    struct receiving *r = wait_in_call(c, &for_messages);
    awaited.wait = r->wait;
    *r = awaited;
    list_push_back(&node_classes(c->node)->receiving, &r->wait.in_queue);
    wait_set_deadline(&r->wait, classes_now(c->node) + CONFIRM_TIMEOUT_US);
}
