/* One client: its output and its state (see client.h). How it comes and goes: clients.c. */
#include "server/clients/client.h"

#include <errno.h>

#include "common/alloc.h"
#include "common/log.h"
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
    if (!c->conn || (c->flags & CLIENT_CLOSE_ASAP))
        return;
    c->flags |= CLIENT_CLOSE_ASAP;
    client_count_memory(c);
    conn_close(c->conn);
}

void client_close_after_reply(struct client *c)
{
    if (!c->conn || client_is_closing(c))
        return;
    c->flags |= CLIENT_CLOSE_AFTER;
    if (!(c->flags & CLIENT_PROTECTED)) /* else client_end_of_request does, when the reply is written */
        conn_close_after_output(c->conn);
}

bool client_is_closing(const struct client *c)
{
    return c->flags & (CLIENT_CLOSE_ASAP | CLIENT_CLOSE_AFTER);
}

/* ---- output ---- */

static const unsigned mute =
    CLIENT_REPLY_OFF | CLIENT_REPLY_SKIP | CLIENT_CLOSE_ASAP | CLIENT_REPLICA | CLIENT_MASTER | CLIENT_IMPORT;

static __attribute__((noinline)) struct writer *unusual_writer(struct client *c)
{
    if (c->conn && (c->flags & (mute | CLIENT_PROTECTED)) == (CLIENT_REPLICA | CLIENT_PROTECTED))
        return clients_stray_writer(node_clients(c->node));
    if (c->flags & CLIENT_SCRIPTED)
        return &c->pushes->w;
    return io_null_writer(node_io(c->node), c->resp);
}

struct writer *client_writer(struct client *c)
{
    if (__builtin_expect(!c->conn || (c->flags & (mute | CLIENT_SCRIPTED)), 0))
        return unusual_writer(c);
    return conn_writer(c->conn, c->resp);
}

struct writer *client_push_writer(struct client *c)
{
    if (!c->conn || client_is_closing(c)) /* nothing comes behind the last reply */
        return io_null_writer(node_io(c->node), c->resp);
    if (c->wait)
        c->wait->exempt = false;
    if (!(c->flags & CLIENT_PROTECTED))
        return conn_writer(c->conn, c->resp);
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

size_t client_output_mark(const struct client *c)
{
    return c->conn ? conn_out_bytes(c->conn) : 0;
}

bool client_exempt_output(struct client *c, size_t mark)
{
    return c->conn && conn_exempt_output(c->conn, mark);
}

void client_error_now(struct client *c, struct bytes text)
{
    size_t mark = client_output_mark(c);
    resp_error(client_writer(c), text);
    (void)client_exempt_output(c, mark);
}

int client_class(const struct client *c)
{
    if ((c->flags & CLIENT_REPLICA) && !(c->flags & CLIENT_MONITOR))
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

void client_check_output_limit(struct client *c)
{
    client_memory_changed(c);
    if (!c->conn || (c->flags & (CLIENT_CLOSE_ASAP | CLIENT_REPLICA | CLIENT_MASTER)) || !over_output_limit(c))
        return; /* what replicas have not read yet is the replication machine's to judge */
    clients_stats(node_clients(c->node))->output_limit_closed++;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    client_describe_for_log(c, &line);
    log_warning("Client %s scheduled to be closed ASAP for overcoming of output buffer limits.",
                line.n ? buf_cstr(&line) : "");
    buf_done(&line);
    client_note_killed(c, "client-output-buffer-limit", conn_out_bytes(c->conn));
    client_close(c);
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

void client_end_of_request(struct client *c)
{
    if ((c->flags & (CLIENT_REPLY_SKIP | CLIENT_REPLY_SKIP_NEXT)) && !(c->flags & CLIENT_BLOCKED)) {
        unsigned skip = c->flags & CLIENT_REPLY_SKIP_NEXT ? CLIENT_REPLY_SKIP : 0;
        c->flags = (c->flags & ~(unsigned)(CLIENT_REPLY_SKIP | CLIENT_REPLY_SKIP_NEXT)) | skip;
    }
    if (c->pushes)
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
