/* One client: its output and its state (see client.h). How it comes and goes: clients.c. */
#include "server/clients/client.h"

#include <errno.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "server/clients/client_evict.h"
#include "server/clients/clients.h"
#include "server/clients/slowlog.h"
#include "server/clients/wait.h"
#include "server/base/latency.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"

/* ---- its end ---- */

void client_close(struct client *c)
{
    if (!client_has_peer(c) || (c->flags & CLIENT_CLOSE_ASAP))
        return;
    c->flags |= CLIENT_CLOSE_ASAP;
    client_count_memory(c);
    if (client_is_session(c))
        c->kind->transport->close(c);
    else
        conn_close(c->conn);
}

void client_close_after_reply(struct client *c)
{
    if (!client_has_peer(c) || client_is_closing(c))
        return;
    c->flags |= CLIENT_CLOSE_AFTER;
    if (client_is_session(c))
        c->kind->transport->close(c);
    else if (!client_is_running(c)) /* else client_end_of_request does, when the reply is written */
        conn_close_after_output(c->conn);
}

bool client_is_closing(const struct client *c)
{
    return c->flags & (CLIENT_CLOSE_ASAP | CLIENT_CLOSE_AFTER);
}

/* ---- kinds ---- */

struct writer *client_null_writer(struct client *c)
{
    return io_null_writer(node_io(c->node), c->resp);
}

static struct writer *buffer_writer(struct client *c)
{
    return &c->pushes->w;
}

static const unsigned mute = CLIENT_MUTED | CLIENT_CLOSE_ASAP;

/* A reply would corrupt the replication stream; see clients_disconnect_stray. */
struct writer *client_replica_writer(struct client *c)
{
    bool stray = c->conn && (c->flags & (mute | CLIENT_PROTECTED)) == CLIENT_PROTECTED;
    return stray ? clients_stray_writer(node_clients(c->node)) : client_null_writer(c);
}

const struct client_kind client_kind_normal = { NULL, CLIENT_GATES_ALL };
const struct client_kind client_kind_scripted = { buffer_writer, CLIENT_GATES_ALL, .is_scripted = true };
const struct client_kind client_kind_forked = { buffer_writer, CLIENT_GATES_ALL, .is_scripted = true };

/* ---- the peer ---- */

const char *client_peer_name(const struct client *c)
{
    if (c->kind->peer_name)
        return c->kind->peer_name(c);
    return c->conn ? conn_peer_name(c->conn) : "";
}

const char *client_local_name(const struct client *c)
{
    return c->conn ? conn_local_name(c->conn) : "";
}

bool client_is_loopback(const struct client *c)
{
    if (client_is_session(c))
        return c->kind->transport->is_loopback(c);
    return c->conn && conn_is_loopback(c->conn);
}

bool client_has_peer(const struct client *c)
{
    return c->conn || client_is_session(c);
}

bool client_stays_open(const struct client *c)
{
    return c->conn ? !conn_is_closing(c->conn) : client_is_session(c);
}

bool client_writes_to(const struct client *c, const struct conn *conn)
{
    return c->conn == conn;
}

/* ---- output ---- */

struct writer *client_writer(struct client *c)
{
    if (__builtin_expect(c->kind->writer != NULL, 0))
        return c->kind->writer(c);
    if (__builtin_expect(c->flags & mute, 0))
        return client_null_writer(c);
    return conn_writer(c->conn, c->resp);
}

/* Its request runs on another node, where it may cause a push that must follow the reply. */
static bool awaits_forwarded_reply(const struct client *c)
{
    enum { DEFERRED_MAX = 1024 * 1024 };
    return client_is_gateway(c) && ((c->flags & CLIENT_FORWARDING) || (c->wait && c->wait->kind->relays)) &&
           !(c->pushes && writer_buf_bytes(c->pushes).n > DEFERRED_MAX);
}

struct writer *client_push_writer(struct client *c)
{
    if (!client_has_peer(c) || client_is_closing(c)) /* nothing comes behind the last reply */
        return io_null_writer(node_io(c->node), c->resp);
    if (!c->conn)
        return c->kind->transport->push_writer(c);
    if (c->wait)
        c->wait->exempt = false;
    if (!(c->flags & CLIENT_PROTECTED) && !awaits_forwarded_reply(c)) {
        if (c->pushes && client_is_gateway(c))
            client_flush_pushes(c);
        return conn_writer(c->conn, c->resp);
    }
    if (!c->pushes) {
        c->pushes = mem_alloc(sizeof(*c->pushes));
        writer_buf_init(c->pushes, c->resp);
    }
    c->pushes->w.resp = c->resp;
    return &c->pushes->w;
}

void client_flush_pushes(struct client *c)
{
    if (!client_is_closing(c))
        writer_append(conn_writer(c->conn, c->resp), writer_buf_bytes(c->pushes));
    writer_buf_done(c->pushes);
    mem_free(c->pushes);
    c->pushes = NULL;
}

size_t client_output_bytes(const struct client *c)
{
    if (__builtin_expect(c->conn != NULL, 1))
        return conn_out_bytes(c->conn);
    return client_is_session(c) ? c->kind->transport->output_bytes(c) : 0;
}

size_t client_output_since(const struct client *c, const char *at)
{
    return c->conn ? conn_out_since(c->conn, at) : 0;
}

void client_withhold_output(struct client *c, bool on)
{
    if (c->conn)
        conn_withhold_output(c->conn, on);
}

void client_note_unanswered(struct client *c)
{
    if (c->conn)
        conn_note_unanswered(c->conn);
}

bool client_exempt_output(struct client *c, size_t mark)
{
    if (!client_is_session(c) || mark > 0)
        return c->conn && conn_exempt_output(c->conn, mark);
    c->kind->transport->exempt_output(c);
    return true;
}

void client_error_now(struct client *c, struct bytes text)
{
    size_t mark = client_output_bytes(c);
    resp_error(client_writer(c), text);
    (void)client_exempt_output(c, mark);
}

int client_class(const struct client *c)
{
    if (client_is_replica(c) && !(c->flags & CLIENT_MONITOR))
        return CLIENT_CLASS_REPLICA;
    return c->flags & CLIENT_PUBSUB ? CLIENT_CLASS_PUBSUB : CLIENT_CLASS_NORMAL;
}

/* True when the queued output is over the hard limit, or has been over the soft one for too long. What Redis keeps in a
 * buffer that every client has counts for neither: small replies are served whatever the limits are. */
static bool over_output_limit(struct client *c)
{
    enum { BYTES_FREE = 16 * 1024 };
    const struct output_limit *limit = &node_options(c->node)->client.output_limit[client_class(c)];
    size_t bytes = conn_out_bytes(c->conn);
    if (bytes > BYTES_FREE)
        bytes = conn_backlog_bytes(c->conn);
    if (limit->hard && bytes > limit->hard && bytes > BYTES_FREE)
        return true;
    if (!limit->soft || bytes <= BYTES_FREE || bytes <= limit->soft) {
        c->soft_limit_since = 0;
        return false;
    }
    uint64_t now = (uint64_t)io_now_monotonic(node_io(c->node)) / 1000;
    if (c->soft_limit_since == 0)
        c->soft_limit_since = now;
    return now - c->soft_limit_since > (uint64_t)limit->soft_s * 1000;
}

static void close_for_output_limit(struct client *c, size_t bytes)
{
    clients_stats(node_clients(c->node))->output_limit_closed++;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    client_describe_for_log(c, &line);
    log_warning("Client %s scheduled to be closed ASAP for overcoming of output buffer limits.",
                line.n ? buf_cstr(&line) : "");
    buf_done(&line);
    client_note_killed(c, "client-output-buffer-limit", bytes);
    c->oversized = true;
    client_close(c);
}

/* The driver of a link limits its output. */
void client_check_output_limit(struct client *c)
{
    client_memory_changed(c);
    if (c->conn && !(c->flags & CLIENT_CLOSE_ASAP) && !c->kind->is_link && over_output_limit(c))
        close_for_output_limit(c, conn_out_bytes(c->conn));
}

static uint64_t hard_output_limit(const struct client *c)
{
    return node_options(c->node)->client.output_limit[client_class(c)].hard;
}

size_t client_reply_max(const struct client *c)
{
    uint64_t max = hard_output_limit(c) ? hard_output_limit(c) : BUF_IF_ANY;
    if (node_options(c->node)->client.maxmemory_clients == 0 || (c->flags & CLIENT_NO_EVICT))
        return max;
    uint64_t of_all = clients_memory_limit(node_clients(c->node));
    return of_all && of_all < max ? of_all : max;
}

void client_close_oversized(struct client *c, size_t bytes)
{
    if (!client_has_peer(c) || (c->flags & CLIENT_CLOSE_ASAP))
        return;
    size_t max = client_reply_max(c);
    if (max == hard_output_limit(c)) {
        close_for_output_limit(c, bytes);
    } else if (max != BUF_IF_ANY) {
        client_evict(c, bytes);
    } else {
        log_warning("Closing client %s: out of memory for its reply", client_peer_name(c));
        c->oversized = true;
        client_close(c);
    }
}

void client_count_waited(struct client *c, const struct command_entry *cmd, const struct kept *request, bool failed)
{
    const struct monitor_config *cfg = &node_options(c->node)->monitor;
    int64_t us = c->blocked_ns / 1000;
    cmd->stats->calls++;
    cmd->stats->nsec += c->blocked_ns;
    cmd->stats->failed += failed;
    node_stats(c->node)->commands++;
    if (cfg->latency_tracking)
        latency_record(cmd->stats, c->blocked_ns);
    if (request && cfg->slowlog_log_slower_than >= 0 && us >= cfg->slowlog_log_slower_than)
        slowlog_note(node_commandlog(c->node, COMMANDLOG_SLOW), c, request->argc, request->argv, us, us,
                     io_now_wall(node_io(c->node)) / 1000);
}

void client_set_reply_mode(struct client *c, enum client_reply_mode mode)
{
    if (mode != CLIENT_REPLIES_SKIP)
        c->flags = mode == CLIENT_REPLIES_OFF ? c->flags | CLIENT_MUTED : c->flags & ~(unsigned)CLIENT_MUTED;
    else if (c->reply_mode == CLIENT_REPLIES_OFF)
        return;
    c->reply_mode = mode;
    c->replies_from = (c->commands + 2) % 8;
}

void client_end_of_request(struct client *c)
{
    if ((c->flags & CLIENT_FORWARDING) && client_is_session(c)) {
        if (!(c->flags & CLIENT_BLOCKED))
            c->kind->transport->request_ended(c);
        return;
    }
    if (c->reply_mode == CLIENT_REPLIES_SKIP && !(c->flags & CLIENT_BLOCKED)) {
        if ((c->commands + 2) % 8 == c->replies_from) /* The next request is the last one without a reply. */
            c->flags |= CLIENT_MUTED;
        else
            client_set_reply_mode(c, CLIENT_REPLIES_ON);
    }
    if (c->pushes && !awaits_forwarded_reply(c))
        client_flush_pushes(c);
    if (c->flags & CLIENT_CLOSE_AFTER)
        conn_close_after_output(c->conn);
    else
        client_check_output_limit(c);
}

/* ---- state ---- */

bool client_text_ok(struct bytes text)
{
    for (size_t i = 0; i < text.n; i++)
        if (text.p[i] < '!' || text.p[i] > '~')
            return false;
    return true;
}

int client_set_name(struct client *c, struct bytes name)
{
    if (!client_text_ok(name))
        return -EINVAL;
    mem_free(c->name);
    c->name = name.n ? mem_text(name.p, name.n) : NULL;
    return 0;
}
