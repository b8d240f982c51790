/* Replicas and backup tools that connect to the gateway port (see outside_replicas.h). */
#include "server/gateway/outside_replicas.h"

#include "cluster/migration/migration.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "server/clients/clients.h"
#include "server/clients/wait.h"
#include "server/drivers/peer/peer_link.h"
#include "server/gateway/inner.h"
#include "server/loop/supervisor.h"
#include "server/request/dispatch.h"

enum coverage { HAS_ALL_DATA, HAS_NO_COPY, LACKS_OWNER, HAS_ONE_SHARD_OF_SEVERAL };

static enum coverage coverage_of(const struct cluster *cluster)
{
    struct cluster_range range, next_range;
    const struct cluster_node *first, *next, *myself = cluster_myself(cluster);
    if (!cluster_next_range(cluster, 0, &range, &first))
        return LACKS_OWNER;
    struct cluster_node_view owner, me;
    cluster_view(cluster, first, &owner);
    cluster_view(cluster, myself, &me);
    if (owner.slots == CLUSTER_SLOTS)
        return first == myself || first == me.master ? HAS_ALL_DATA : HAS_NO_COPY;
    for (; range.last + 1 < CLUSTER_SLOTS && cluster_next_range(cluster, range.last + 1, &next_range, &next);
         range = next_range)
        if (next != first)
            return HAS_ONE_SHARD_OF_SEVERAL;
    return LACKS_OWNER;
}

/* ---- relays, on a gateway of `ouro-slots serve` ---- */

enum { RELAYED_BYTES_MAX = 1 << 20, RELAY_POLL_US = 2000 };

/* The client's requests still pass this node's checks, so it cannot use the relay's login for anything else. */
struct relay {
    struct relay *next;
    struct client *client;
    struct conn *master;    /* from the first REPLCONF, SYNC or PSYNC on */
    unsigned login_replies; /* that the master still owes; each is one line */
    struct buf unsent;      /* the request that waits for them */
    struct buf reply;       /* to REPLCONF, until its line is complete */
    bool has_begun, has_output, is_paused;
};

static struct relay *relays;
static const struct wait_kind for_master = { .size = sizeof(struct wait), .counted = true };

static struct relay **relay_of(const struct client *c)
{
    struct relay **at = &relays;
    while (*at && (*at)->client != c)
        at = &(*at)->next;
    return at;
}

/* Returns NULL if the client is leaving. Its replies are muted, so the stream goes directly to its connection. */
static struct conn *downstream(const struct relay *r)
{
    bool is_there = client_has_peer(r->client) && !client_is_closing(r->client);
    return is_there ? ((struct front *)client_extra(r->client))->conn : NULL;
}

static void take_reply(struct relay *r, struct bytes in)
{
    struct wait *w = wait_of(r->client, &for_master);
    if (!w)
        return;
    buf_append(&r->reply, in);
    if (in.p[in.n - 1] != '\n')
        return;
    bool failed = r->reply.p[0] == '-';
    writer_append(client_writer(r->client), buf_bytes(&r->reply));
    buf_clear(&r->reply);
    wait_finish(w, failed);
}

static void on_master_input(void *owner, struct bytes in)
{
    struct relay *r = owner;
    for (; r && r->login_replies && in.n; in.p++, in.n--)
        if (in.p[0] == '\n' && --r->login_replies == 0)
            writer_append(conn_writer(r->master, 2), buf_bytes(&r->unsent));
    if (!r || !in.n || !downstream(r))
        return;
    if (!r->has_begun)
        return take_reply(r, in);
    struct client *c = r->client;
    bool is_refused = !r->has_output && in.p[0] == '-';
    r->has_output = true;
    c->last_active = gateway_now(node_gateway(c->node));
    writer_append(conn_writer(downstream(r), 2), in);
    r->is_paused = client_output_bytes(c) > RELAYED_BYTES_MAX;
    conn_pause_input(r->master, r->is_paused);
    if (is_refused)
        client_close_after_reply(c);
}

static void on_master_connected(void *owner, int err)
{
}

static void on_master_closed(void *owner, int err)
{
    struct relay *r = owner;
    if (!r)
        return;
    r->master = NULL;
    struct wait *w = wait_of(r->client, &for_master);
    if (w)
        return wait_disconnect(w, "ERR The gateway cannot reach the master");
    if (r->has_begun && !r->has_output && downstream(r))
        writer_append(conn_writer(downstream(r), 2), BYTES("-ERR The gateway cannot reach the master\r\n"));
    client_close_after_reply(r->client);
}

static bool connect_to_master(struct relay *r, struct call *c)
{
    static const struct conn_handler handler = { .input = on_master_input,
                                                 .closed = on_master_closed,
                                                 .connected = on_master_connected };
    int error = io_connect(node_io(c->node), "127.0.0.1", supervisor_only_master(),
                           node_options(c->node)->net.bind_source_addr, false, r, &r->master);
    if (error < 0) {
        r->master = NULL;
        resp_errorf(c->w, "ERR The gateway cannot reach the master: %s", strerror(-error));
        return false;
    }
    conn_set_handler(r->master, &handler);
    const struct bytes address[] = { BYTES("REPLCONF"), BYTES("ip-address"),
                                     conn_name_host(client_peer_name(c->client)) };
    struct writer *w = conn_writer(r->master, 2);
    peer_auth(w, BYTES(SUPERVISION_USER), bytes_of_str(supervisor_password()));
    resp_request(w, 3, address);
    r->login_replies = 2;
    return true;
}

/* The master rejects SYNC and PSYNC while it has unsent replies. */
static void send_request(struct relay *r, const struct call *c)
{
    if (!r->login_replies)
        return resp_request(conn_writer(r->master, 2), c->argc, c->argv);
    buf_printf(&r->unsent, "*%d\r\n", c->argc);
    for (int i = 0; i < c->argc; i++) {
        buf_printf(&r->unsent, "$%zu\r\n", c->argv[i].n);
        buf_append(&r->unsent, c->argv[i]);
        buf_append_str(&r->unsent, "\r\n");
    }
}

static bool may_lack_reply(const struct call *c)
{
    for (int i = 1; i < c->argc; i += 2)
        if (bytes_is(c->argv[i], "ack") || bytes_is(c->argv[i], "getack"))
            return true;
    return false;
}

/* The master must answer REPLCONF itself, because a replica decides by that reply whether it may discard its data. */
static void relay_handshake(struct relay *r, struct call *c)
{
    bool is_replconf = command_is(c->cmd, "replconf");
    if (is_replconf && (may_lack_reply(c) || !call_may_block(c)))
        return c->cmd->row->handler(c);
    if (!r->master && !connect_to_master(r, c))
        return;
    send_request(r, c);
    r->has_begun = !is_replconf;
    if (r->has_begun)
        client_set_reply_mode(c->client, CLIENT_REPLIES_OFF); /* Any reply would corrupt the stream. */
    else
        (void)wait_in_call(c, &for_master);
    dispatch_retarget(node_dispatch(c->node));
}

static bool accepts_more(const struct relay *r)
{
    return r->master && r->has_output && conn_out_bytes(r->master) < RELAYED_BYTES_MAX;
}

static void relay_to_master(struct call *c)
{
    struct relay **at = relay_of(c->client);
    if (!*at) {
        *at = mem_alloc(sizeof(**at));
        **at =
            (struct relay){ .client = c->client, .unsent = BUF_INIT(BUF_UNLIMITED), .reply = BUF_INIT(BUF_UNLIMITED) };
    }
    struct relay *r = *at;
    if (!r->has_begun) {
        relay_handshake(r, c);
    } else if (command_is(c->cmd, "replconf") && accepts_more(r)) {
        send_request(r, c);
        dispatch_retarget(node_dispatch(c->node));
    }
}

void outside_replicas_heartbeat(struct client *c, struct bytes unused)
{
    const struct relay *r = *relay_of(c);
    if (r && accepts_more(r))
        writer_append(conn_writer(r->master, 2), BYTES("\n"));
}

void outside_replicas_forget(struct client *c)
{
    struct relay **at = relay_of(c), *r = *at;
    if (!r)
        return;
    *at = r->next;
    if (r->master) {
        conn_set_owner(r->master, NULL);
        conn_close(r->master);
    }
    buf_done(&r->unsent);
    buf_done(&r->reply);
    mem_free(r);
}

usec_t outside_replicas_resume(struct gateway *g)
{
    usec_t due = INT64_MAX;
    for (struct relay *r = relays; r; r = r->next) {
        if (!r->is_paused || !r->master || !downstream(r))
            continue;
        r->is_paused = client_output_bytes(r->client) > RELAYED_BYTES_MAX;
        conn_pause_input(r->master, r->is_paused);
        due = io_now_monotonic(node_io(g->node)) + RELAY_POLL_US;
    }
    return due;
}

/* ---- all nodes ---- */

static void reject_without_copy(struct call *c)
{
    reply_error(c, "ERR This node has no copy of the data. Use the gateway port of the master or of a replica");
}

static void reject_without_owner(struct call *c)
{
    reply_error(c, "CLUSTERDOWN Not all slots have a master yet");
}

/* The end of its input has been reported already, so nothing would close it as a client of the normal port. */
static void reject_departed(struct call *c)
{
    reply_error(c, "ERR A replica must keep both directions of its connection open");
}

gateway_handler *outside_replicas_classify(const struct client *c, const struct command_entry *cmd)
{
    const struct cluster *cluster = node_gateway(c->node)->cluster;
    if (!(command_is(cmd, "sync") || command_is(cmd, "psync") || command_is(cmd, "replconf")) || client_is_session(c) ||
        (c->flags & CLIENT_MULTI) || migration_running(cluster) || cluster_next_move(cluster, 0) < CLUSTER_SLOTS)
        return gateway_reject;
    static gateway_handler *const handlers[] = {
        [HAS_ALL_DATA] = NULL,
        [HAS_NO_COPY] = reject_without_copy,
        [LACKS_OWNER] = reject_without_owner,
        [HAS_ONE_SHARD_OF_SEVERAL] = gateway_reject,
    };
    gateway_handler *handler = handlers[coverage_of(cluster)];
    if (handler == reject_without_copy && supervisor_only_master())
        handler = relay_to_master;
    bool serves = !handler || handler == relay_to_master;
    return serves && !command_is(cmd, "replconf") && gateway_input_ended(c) ? reject_departed : handler;
}

/* The request has waited for the client's forwarded replies, so nothing refers to its channel anymore. */
void outside_replicas_admit(struct client *c)
{
    struct gateway *g = node_gateway(c->node);
    gateway_client_leaves(c, true);
    g->replica_handler = *conn_handler(c->conn);
    g->replica_handler.input_ended = NULL;
    conn_set_handler(c->conn, &g->replica_handler);
    conn_set_behind(c->conn, false);
    c->kind = &client_kind_normal;
    c->flags |= CLIENT_LEFT_GATEWAY;
    g->has_outside_replicas = true;
}

void outside_replicas_check(struct gateway *g)
{
    if (relays && coverage_of(g->cluster) != HAS_NO_COPY) {
        for (struct relay *r = relays, *next; r; r = next) {
            next = r->next;
            client_close(r->client);
        }
    }
    if (!g->has_outside_replicas || coverage_of(g->cluster) == HAS_ALL_DATA)
        return;
    g->has_outside_replicas = false;
    LIST_EACH_SAFE(clients_list(node_clients(g->node)), at) {
        struct client *c = LIST_ITEM(at, struct client, all);
        if (!(c->flags & CLIENT_LEFT_GATEWAY) || client_is_closing(c))
            continue;
        log_warning("Disconnecting the replica %s from the gateway port, because this node no longer has all slots.",
                    conn_peer_name(c->conn));
        client_close(c);
    }
}
