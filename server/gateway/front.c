/* The clients of the gateway port.
 *
 * A forwarded request joins the client's channel, and the client continues with its next request. Any other request,
 * including one that gets an error here, first waits until that channel is empty. Replies therefore stay in order, and
 * the client's state cannot change while it has requests in flight. */
#include "server/gateway/inner.h"

#include "common/keyslot.h"
#include "server/base/stats.h"
#include "server/clients/acl.h"
#include "server/clients/clients.h"
#include "server/clients/multi.h"
#include "server/clients/tracking.h"
#include "server/clients/wait.h"
#include "server/drivers/cluster/cluster.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/classes/sharing.h"
#include "server/gateway/direct.h"
#include "server/gateway/outage.h"
#include "server/gateway/outside_replicas.h"
#include "server/gateway/replica_port.h"
#include "server/loop/supervisor.h"
#include "server/request/ahead.h"
#include "server/request/client_input.h"
#include "server/request/gates.h"

static size_t memory(const struct client *c)
{
    return channel_memory(((const struct front *)client_extra(c))->channel);
}

static void await_replies(struct client *);

static const struct client_kind front_kind = {
    .gates = CLIENT_GATES_GATEWAY,
    .extra = sizeof(struct front),
    .memory = memory,
    .await_replies = await_replies,
    .heartbeat = outside_replicas_heartbeat,
};

/* ---- connections ---- */

static void begin_leaving(struct front *f)
{
    if (list_linked(&f->in_leaving))
        return;
    list_push_back(&node_gateway(f->client->node)->leaving, &f->in_leaving);
    f->left_at = gateway_now(node_gateway(f->client->node));
    channel_review(f->channel);
}

/* A blocking command, such as BLPOP, ends without a reply, as on a single server. */
static bool is_blocked(const struct client *c)
{
    return c->wait && !wait_is_queued(c) && (c->wait->kind->counted || c->wait->kind->consumes);
}

static void close_without_replies(struct front *f)
{
    f->abandoned = true;
    client_close_after_reply(f->client);
    begin_leaving(f);
    io_wake(node_io(f->client->node));
}

void front_drop(struct client *c)
{
    struct front *f = client_extra(c);
    if (f->channel)
        channel_close(f->channel);
    close_without_replies(f);
}

void gateway_abandon(struct client *c)
{
    static const char error[] = "ERR The requests without a reply were dropped, because the client closed its side of "
                                "the connection during an outage or a pause. Some of them may have run";
    if (client_has_peer(c) && !client_is_closing(c) && !is_blocked(c))
        client_error_now(c, bytes_of_str(error));
    close_without_replies(client_extra(c));
}

static bool awaits_owner(const struct client *c)
{
    return (c->flags & CLIENT_FORWARDING) || (c->wait && c->wait->kind->relays);
}

/* As on one server, the requests that have arrived still run, even if their replies cannot be sent, unless one of them
 * waits for an outage to end. The client may then have timed out and sent them again on another connection. */
static void on_input_ended(void *client)
{
    struct front *f = client_extra(client);
    conn_set_behind(f->conn, true);
    begin_leaving(f);
    if ((f->client->flags & CLIENT_DIRECT) && f->client->wait && f->client->wait->kind->consumes)
        client_close_after_reply(f->client);
}

bool gateway_keeps(const struct client *c)
{
    if (c->kind != &front_kind || !awaits_owner(c) || client_is_closing(c))
        return false;
    begin_leaving(client_extra(c));
    return true;
}

/* A blocking command does not count, because it must not take an element for a client that has gone. */
static bool has_work(const struct client *c)
{
    if (((const struct front *)client_extra(c))->abandoned)
        return false;
    if (!client_has_peer(c))
        return awaits_owner(c);
    if (client_is_closing(c) || is_blocked(c))
        return false;
    return (c->flags & CLIENT_FORWARDING) || c->wait || c->stash_first || c->unparsed;
}

/* channel_review decides about the requests that are forwarded. */
static bool waits_here_for_outage(const struct gateway *g, const struct front *f)
{
    if (wait_is_queued(f->client))
        return outage_holds(f->client);
    msec_t since = f->left_at > f->client->last_active ? f->left_at : f->client->last_active;
    return gateway_now(g) - since >= OVERDUE_MS && gateway_awaits_unreachable_mirror(f->client);
}

void fronts_close_finished(struct gateway *g)
{
    LIST_EACH_SAFE(&g->leaving, at) {
        struct front *f = LIST_ITEM(at, struct front, in_leaving);
        if (!f->abandoned && waits_here_for_outage(g, f))
            gateway_abandon(f->client);
        bool works = has_work(f->client);
        if (client_has_peer(f->client))
            conn_set_behind(f->conn, works);
        if (works)
            continue;
        list_remove(at);
        if (f->abandoned) {
            wait_end(f->client);
            client_close_after_reply(f->client);
        }
        if (client_has_peer(f->client))
            conn_close_after_output(f->conn);
        else
            client_closed(f->client, 0);
    }
}

static bool is_remote(const struct client *c, int slot)
{
    return slot >= 0 && !cluster_serves(node_served(c->node), (unsigned)slot);
}

/* What begins with two local keys probably has only local ones, so front_intercept decides about it. */
static bool may_become_bundle(struct client *c, const struct gateway_request *r)
{
    struct gateway_request next;
    if (r->slot >= 0)
        return dispatch_peek(node_dispatch(c->node), 1, &next) && (is_remote(c, r->slot) || is_remote(c, next.slot));
    return r->cmd && r->cmd->row->merge == MERGE_BY_KEY && r->argc > 2 &&
           (is_remote(c, (int)key_slot(r->argv[1])) || is_remote(c, (int)key_slot(r->argv[2]))) &&
           front_may_pipeline(c, r);
}

static bool meets_removal(const struct front *f)
{
    return f->dismissed || node_gateway(f->client->node)->removal.left_at;
}

static bool bundles_early(struct client *c, const struct gateway_request *r)
{
    const struct front *f = client_extra(c);
    if (c->flags & CLIENT_REPLICA_PORT) /* This node may have a copy of the keys. */
        return false;
    if (meets_removal(f))
        return false;
    if (f->watches_in_multi || !may_become_bundle(c, r) || !channel_has_room(gateway_channel_of(c), false) ||
        !front_bundle(c, r))
        return false;
    c->flags = (c->flags & ~(unsigned)CLIENT_DIRECT) | CLIENT_FORWARDING;
    return true;
}

static void on_input(void *client, struct bytes in)
{
    struct client *c = client;
    client_input(c, in);
    if (c->gathered && c->kind == &front_kind && !node_gateway(c->node)->serves_all)
        dispatch_offer(node_dispatch(c->node), c, bundles_early);
}

void *gateway_accept(struct gateway *g, struct conn *conn, bool is_replica_port)
{
    struct client *c = clients_opened(node_clients(g->node), conn, &front_kind);
    if (!c)
        return NULL;
    if (is_replica_port)
        c->flags |= CLIENT_REPLICA_PORT;
    client_set_id(c, gateway_new_client_id(g->node));
    *(struct front *)client_extra(c) = (struct front){ .client = c, .conn = conn };
    g->front_handler = *conn_handler(conn);
    g->front_handler.input = on_input;
    g->front_handler.input_ended = on_input_ended;
    conn_set_handler(conn, &g->front_handler);
    g->used = true;
    g->stats.clients++;
    return c;
}

void front_leaves(struct client *c, bool closed)
{
    struct front *f = client_extra(c);
    front_unwatch(c);
    gateway_channel_free(f->channel);
    f->channel = NULL;
    if (!closed)
        return;
    list_remove(&f->in_leaving);
    node_gateway(c->node)->stats.clients--;
    node_gateway(c->node)->stats.requests += c->commands;
}

bool gateway_input_ended(const struct client *c)
{
    return list_linked(&((struct front *)client_extra(c))->in_leaving) || !client_stays_open(c);
}

struct gateway_channel *gateway_channel_of(struct client *c)
{
    struct front *f = client_extra(c);
    if (!f->channel)
        f->channel = gateway_channel_new(c, NULL, NULL);
    return f->channel;
}

/* ---- replies ---- */

bool front_exempts(const struct client *c, const struct gateway_answer *a)
{
    return node_options(c->node)->replication.strong && a->node != node_gateway(c->node)->peers[PEER_SELF]->id;
}

void gateway_relay(struct client *c, const struct gateway_answer *a)
{
    if (a->outcome == GATEWAY_UNKNOWN) {
        client_close_after_reply(c);
        return;
    }
    bool exempt = front_exempts(c, a);
    size_t mark = exempt ? client_output_bytes(c) : 0;
    struct writer *w = client_writer(c);
    if (a->blob && a->reply.p == a->blob->data)
        w->ops->ref(w, a->blob, 0, a->reply.n);
    else if (a->reply.n)
        writer_append(w, a->reply);
    if (exempt)
        (void)client_exempt_output(c, mark);
    if (a->outcome == GATEWAY_FAILED)
        stats_error(node_stats(c->node), bytes_of(a->reply.p + 1, a->reply.n - strlen("-\r\n")));
}

void front_answered(struct client *c, const struct gateway_answer *a)
{
    gateway_relay(c, a);
    front_relayed(c);
}

void front_relayed(struct client *c)
{
    struct front *f = client_extra(c);
    if (c->pushes && c->conn)
        client_flush_pushes(c);
    bool idle = !channel_has_pipeline(f->channel);
    if (idle) {
        c->flags &= ~(unsigned)CLIENT_FORWARDING;
        f->publisher = NULL;
        client_check_output_limit(c);
    }
    if (f->state != FRONT_RUNS && (idle || (f->state == FRONT_AWAITS_ROOM && channel_has_room(f->channel, true)))) {
        f->state = FRONT_RUNS;
        wait_end(c);
    }
}

static void await_replies(struct client *c)
{
    if (!(c->flags & CLIENT_FORWARDING) || c->wait)
        return;
    ((struct front *)client_extra(c))->state = FRONT_AWAITS_REPLIES;
    wait_hold(c);
}

/* ---- handlers ---- */

bool front_may_write(const struct command_entry *cmd)
{
    return (cmd->row->flags & (CMD_READ | CMD_WRITE | CMD_MAY_REPLICATE)) != CMD_READ;
}

void front_cancel_asks(struct wait *w)
{
    gateway_cancel(gateway_channel_of(w->client), w);
}

void front_finish_call(void *wait, const struct gateway_answer *a)
{
    struct wait *w = wait;
    gateway_relay(w->client, a);
    wait_finish(w, a->reply.n == 0 || a->reply.p[0] == '-');
}

void gateway_forward_alone(struct call *c)
{
    static const struct wait_kind forwarded = { sizeof(struct wait), .relays = true, .release = front_cancel_asks };
    const struct gateway_ask ask = {
        .slot = gateway_slots_of(c->client, c->cmd, c->argc, c->argv).first,
        .argc = c->argc,
        .argv = c->argv,
        .flags = front_may_write(c->cmd) ? GATEWAY_WRITES : 0,
        .done = front_finish_call,
        .ctx = wait_in_call(c, &forwarded),
    };
    gateway_ask(gateway_channel_of(c->client), &ask);
}

/* This runs only if front_intercept could not put the request in the pipeline. */
void gateway_forward(struct call *c)
{
    (front_splits(c->client, c->cmd, c->argc) ? front_split : gateway_forward_alone)(c);
}

bool gateway_is_rejected(const struct command_entry *cmd)
{
    enum command_routing routing = command_routing(cmd);
    if (routing == ROUTING_REJECTED) /* Behind the gateways of `ouro-slots serve`, one master is the whole server. */
        return !supervisor_only_master() || !command_is(cmd, "shutdown");
    return routing == ROUTING_CLUSTER || routing == ROUTING_MIGRATE;
}

void gateway_reject(struct call *c)
{
    const struct options *o = node_options(c->node);
    multi_reject(c->client);
    if (client_is_gateway(c->client) && (command_is(c->cmd, "replicaof") || command_is(c->cmd, "slaveof")))
        cluster_driver_check_replicaof(node_cluster(c->node), c);
    size_t mark = client_output_bytes(c->client);
    if (command_routing(c->cmd) == ROUTING_CLUSTER)
        reply_error(c, "ERR This instance has cluster support disabled");
    else if (!gateway_is_rejected(c->cmd) && (c->client->flags & CLIENT_MULTI))
        resp_errorf(c->w, "ERR The gateway port does not allow '%s' inside a transaction", c->cmd->full_name);
    else if (command_is(c->cmd, "sync") || command_is(c->cmd, "psync") || command_is(c->cmd, "replconf"))
        resp_errorf(c->w,
                    "ERR The gateway port does not allow '%s', and the node's normal port (%d) has only one shard. "
                    "To back up the cluster, run ouro-slots backup",
                    c->cmd->full_name, o->net.port ? o->net.port : o->tls.port);
    else if (supervisor_only_master())
        resp_errorf(c->w, "ERR The gateway port does not allow '%s'. Use the master's normal port (%d)",
                    c->cmd->full_name, supervisor_only_master());
    else
        resp_errorf(c->w, "ERR The gateway port does not allow '%s'. Use the node's normal port (%d)",
                    c->cmd->full_name, o->net.port ? o->net.port : o->tls.port);
    (void)client_exempt_output(c->client, mark);
}

/* ---- where a request runs ---- */

/* Replies that arrive early are kept outside of the fence, and an invalidation could overtake them. */
bool front_is_relaxed(const struct client *c)
{
    const struct options *o = node_options(c->node);
    return o->gateway.consistency == GATEWAY_RELAXED && !o->replication.strong && !c->tracking;
}

/* SPUBLISH runs in a session, unless the dispatcher has taken it as a plain command with a local key. */
static bool is_for_shard_channel(const struct gateway_request *r)
{
    return r->cmd->row->routing == ROUTING_CHANNEL;
}

static gateway_handler *choose_handler(struct client *c, const struct gateway_request *r)
{
    if (r->slot >= 0 && !c->tracking && !gateway_is_rejected(r->cmd)) {
        bool direct = !(c->flags & CLIENT_FORWARDING) && cluster_serves(node_served(c->node), (unsigned)r->slot) &&
                      !is_for_shard_channel(r) && !(node_gates(c->node) & (GATE_STRONG | GATE_LOADING));
        return direct ? NULL : gateway_forward;
    }
    if (command_is_exec(r->cmd) && front_exec_is_local(c))
        return NULL;
    gateway_handler *handler = front_multi_handler(c, r->cmd);
    return handler ? handler : gateway_classify(c, r->cmd, r->argc, r->argv);
}

/* True if gates_pass_client would pass the request, and nothing about the client applies to this request alone. */
bool front_may_pipeline(const struct client *c, const struct gateway_request *r)
{
    int at;
    if ((c->flags & (CLIENT_AUTHENTICATED | CLIENT_MULTI)) != CLIENT_AUTHENTICATED || client_skips_one_reply(c) ||
        ((c->flags & CLIENT_PUBSUB) && client_in_subscriber_mode(c)) || (c->tracking && c->tracking->caching))
        return false;
    if (r->slot < 0 && ((r->cmd->row->flags & CMD_PROTECTED) || front_splits(c, r->cmd, r->argc)))
        return false;
    if (gate_hides(c->node, r->cmd))
        return false;
    if ((c->flags & CLIENT_REPLICA_PORT) && (r->cmd->row->flags & CMD_WRITE))
        return false;
    return !(c->flags & CLIENT_RESTRICTED) ||
           acl_check(c->user, db_id(c->db), r->cmd, r->argc, r->argv, &at) == ACL_ALLOWED;
}

/* PUBLISH runs on this node, but in the pipeline, so that the requests around it can be merged. Their replies then wait
 * outside of the fence, which rules out strong mode. A subscriber must get its own message before later replies. */
static bool defers_message(const struct client *c, const struct gateway_request *r)
{
    return (c->flags & (CLIENT_FORWARDING | CLIENT_PUBSUB)) == CLIENT_FORWARDING && r->cmd && !c->tracking &&
           command_is(r->cmd, "publish") && !node_options(c->node)->replication.strong && !front_is_relaxed(c);
}

/* A batch takes only data commands that need one round of steps. */
static unsigned merging_flags(const struct client *c, const struct gateway_request *r, struct gateway_slots slots)
{
    const struct command *row = r->cmd->row;
    if (slots.first < 0 || !(row->flags & (CMD_READ | CMD_WRITE)) ||
        (row->flags & (CMD_ADMIN | CMD_BLOCKING | CMD_MOVABLE_KEYS | CMD_SCRIPT | CMD_NOSCRIPT)) ||
        (slots.several && row->routing != ROUTING_SPLIT))
        return 0;
    if (slots.first == 0 && node_options(c->node)->gateway.sync_transactions)
        return 0; /* A batch would wait for the syncs of an open script, even if that uses no key of slot 0. */
    return FORWARD_MERGEABLE | (slots.several_shards ? FORWARD_SPANS : 0) | (c->gathered ? FORWARD_LINGERS : 0);
}

static enum gateway_way pipeline(struct client *c, const struct gateway_request *r)
{
    struct gateway_channel *ch = gateway_channel_of(c);
    if ((c->flags & CLIENT_FORWARDING) && !channel_has_room(ch, false)) {
        ((struct front *)client_extra(c))->state = FRONT_AWAITS_ROOM;
        wait_hold(c);
        return GATEWAY_HERE;
    }
    if (front_bundle(c, r)) {
        c->flags |= CLIENT_FORWARDING;
        return GATEWAY_TAKEN;
    }
    unsigned flags = front_may_write(r->cmd) ? FORWARD_WRITES : 0;
    struct gateway_slots slots =
        r->slot >= 0 ? (struct gateway_slots){ .first = r->slot } : gateway_slots_of(c, r->cmd, r->argc, r->argv);
    if (r->slot < 0 && defers_message(c, r)) {
        flags = FORWARD_DEFERRABLE | FORWARD_PINNED;
    } else if (front_is_relaxed(c)) {
        flags |= r->slot >= 0 ? FORWARD_PARALLEL : 0;
    } else if (!c->tracking) {
        flags |= merging_flags(c, r, slots);
    }
    if ((flags & FORWARD_DEFERRABLE) || is_for_shard_channel(r))
        ((struct front *)client_extra(c))->publisher = r->cmd;
    c->flags |= CLIENT_FORWARDING;
    channel_pipeline(ch, r, slots.first, flags);
    return GATEWAY_TAKEN;
}

static struct gateway_plan plan_direct(struct client *c)
{
    struct front *f = client_extra(c);
    await_replies(c);
    if (!c->wait)
        c->flags |= CLIENT_DIRECT;
    if (!c->wait && f->channel) /* A transaction can change the client's identity. */
        channel_outdate(f->channel, false);
    return (struct gateway_plan){ GATEWAY_HERE, NULL };
}

struct gateway_plan front_intercept(struct client *c, const struct gateway_request *r)
{
    struct front *f = client_extra(c);
    if (__builtin_expect(meets_removal(f), 0) && removal_holds(c, r))
        return (struct gateway_plan){ GATEWAY_HERE, NULL };
    if (f->watches_in_multi && !(c->flags & CLIENT_MULTI)) /* A gate has refused EXEC. */
        front_unwatch(c);
    f->watches_in_multi = f->watches && (c->flags & CLIENT_MULTI);
    if (__builtin_expect(node_gates(c->node) & GATE_BEHIND, 0)) {
        gateway_handler *reject = sharing_hold(c, r->cmd, r->argc, r->argv);
        if (reject)
            await_replies(c);
        if (reject || c->wait)
            return (struct gateway_plan){ GATEWAY_ELSEWHERE, reject };
    }
    if (__builtin_expect(node_gateway(c->node)->watches_counts, 0) && gateway_awaits_counts(c, r->cmd))
        return (struct gateway_plan){ GATEWAY_HERE, NULL };
    if (direct_is_whole(node_gateway(c->node)) && direct_takes_request(c, r))
        return plan_direct(c);
    if ((c->flags & CLIENT_REPLICA_PORT) && replica_port_reads_here(c, r))
        return plan_direct(c);
    if (__builtin_expect(node_gateway(c->node)->joining.is_on, 0) && joining_holds(c, r->cmd))
        return (struct gateway_plan){ GATEWAY_HERE, NULL };
    gateway_handler *handler = r->cmd ? choose_handler(c, r) : NULL;
    if (f->publisher && r->cmd && r->cmd != f->publisher && (r->cmd->row->flags & (CMD_SCRIPT | CMD_PUBSUB))) {
        await_replies(c); /* Its messages would take another path. */
        return (struct gateway_plan){ GATEWAY_HERE, NULL };
    }
    if (handler && gateway_awaits_messages(c, r->cmd))
        return (struct gateway_plan){ GATEWAY_HERE, NULL };
    if (r->cmd && r->slot < 0 && !(c->flags & CLIENT_MULTI))
        gateway_note_writes(c, r->cmd, r->argc, r->argv);
    if ((handler ? handler == gateway_forward : defers_message(c, r)) && front_may_pipeline(c, r))
        return (struct gateway_plan){ pipeline(c, r), NULL };
    await_replies(c);
    if (f->channel && !c->wait && (handler || r->slot < 0))
        channel_outdate(f->channel, false);
    if ((c->flags & CLIENT_MULTI) && r->cmd && command_is_queued(r->cmd) && handler != gateway_reject)
        return (struct gateway_plan){ GATEWAY_ELSEWHERE, NULL };
    return (struct gateway_plan){ handler ? GATEWAY_ELSEWHERE : GATEWAY_HERE, handler };
}
