/* Links to other servers (see peer_link.h). */
#include "server/drivers/peer/peer_link.h"

#include <errno.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/buf.h"
#include "common/reserve_request.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/peer/secret_link.h"
#include "server/loop/supervisor.h"

enum { REPLY_MAX = 512 * 1024 * 1024 }; /* bytes of a bulk */

struct peer_link {
    struct conn *conn;
    const struct peer_link_events *events; /* NULL: closed, only waits for its connection to end */
    void *owner;
    struct buf rest; /* of a token that was cut */
    int err;         /* EPROTO, that of secret_link_errno, or 0: the connection's */
    struct secret_link *proof;
    struct writer_buf login, held; /* what waits while the proof is pending */
};

static void link_free(struct peer_link *l)
{
    secret_link_free(l->proof);
    writer_buf_done(&l->login);
    writer_buf_done(&l->held);
    buf_done(&l->rest);
    mem_free(l);
}

static void on_connected(void *owner, int err)
{
    struct peer_link *l = owner;
    if (err)
        return;
    secret_link_connected(l->proof, l->conn);
    if (!secret_link_is_pending(l->proof) && l->events && l->events->up)
        l->events->up(l->owner);
}

static void send_held(struct peer_link *l, struct writer_buf *held)
{
    if (writer_buf_bytes(held).n)
        writer_append(conn_writer(l->conn, 2), writer_buf_bytes(held));
    writer_buf_reset(held);
}

/* Returns true once the rest of the input is the owner's. */
static bool passes_proof(struct peer_link *l, struct bytes *in)
{
    enum secret_verdict verdict = secret_link_input(l->proof, in);
    if (verdict == SECRET_REJECTED) {
        l->err = secret_link_errno(l->proof);
        conn_close(l->conn);
    }
    if (verdict != SECRET_ADMITTED)
        return false;
    bool skips_login = peer_link_is_proven(l) && writer_buf_bytes(&l->login).n;
    if (!skips_login)
        send_held(l, &l->login);
    send_held(l, &l->held);
    if (l->events && l->events->up)
        l->events->up(l->owner);
    if (l->events && skips_login)
        l->events->token(l->owner, &(struct resp_token){ .kind = '+', .text = BYTES("OK") });
    return in->n > 0;
}

/* Hands out whole tokens; returns the bytes used. */
static size_t hand_out(struct peer_link *l, struct bytes in)
{
    size_t pos = 0;
    while (l->events) {
        struct resp_token t;
        enum resp_read_status st = resp_read(bytes_of(in.p + pos, in.n - pos), REPLY_MAX, &t);
        if (st == RESP_READ_MORE)
            break;
        if (st == RESP_READ_ERROR) {
            l->err = EPROTO;
            conn_close(l->conn);
            return in.n;
        }
        pos += t.used;
        l->events->token(l->owner, &t);
    }
    return pos;
}

static void on_input(void *owner, struct bytes in)
{
    struct peer_link *l = owner;
    if (l->err || (secret_link_is_pending(l->proof) && !passes_proof(l, &in)))
        return;
    if (l->rest.n == 0) {
        size_t used = hand_out(l, in);
        (void)buf_append(&l->rest, bytes_of(in.p + used, in.n - used));
        return;
    }
    (void)buf_append(&l->rest, in);
    buf_consume(&l->rest, hand_out(l, buf_bytes(&l->rest)));
}

static void on_closed(void *owner, int err)
{
    struct peer_link *l = owner;
    const struct peer_link_events *events = l->events;
    void *its_owner = l->owner;
    int why = l->err ? l->err : err;
    size_t unsent = peer_link_unsent(l);
    link_free(l);
    if (events)
        events->down(its_owner, why, unsent);
}

static const struct conn_handler handler = { .input = on_input, .closed = on_closed, .connected = on_connected };

int peer_link_new(struct io *io, const char *addresses, int port, const char *source_addr, bool secure,
                  const struct peer_link_events *events, void *owner, struct peer_link **ret_link)
{
    struct peer_link *l = mem_zalloc(sizeof(*l));
    l->events = events;
    l->owner = owner;
    l->rest = BUF_INIT(BUF_UNLIMITED); /* REPLY_MAX and a line bound it */
    writer_buf_init(&l->login, 2);
    writer_buf_init(&l->held, 2);
    int r = io_connect(io, addresses, port, source_addr, secure, l, &l->conn);
    if (r < 0) {
        link_free(l);
        return r;
    }
    conn_set_handler(l->conn, &handler);
    conn_nodelay(l->conn, true);
    *ret_link = l;
    return 0;
}

int peer_link_to_node(struct node *node, enum proof_kind kind, const struct peer_address *to,
                      const struct peer_link_events *events, void *owner, struct peer_link **ret_link)
{
    const char *source = node_options(node)->net.bind_source_addr;
    int r = peer_link_new(node_io(node), to->addresses, to->port, source, to->secure, events, owner, ret_link);
    if (r < 0)
        return r;
    const char *target = to->target ? to->target : secret_node_at(node, to->addresses, to->port);
    (*ret_link)->proof = secret_link_dial(node, kind, target, NULL, NULL);
    return 0;
}

bool peer_link_is_proven(const struct peer_link *l)
{
    return secret_link_is_proven(l->proof);
}

int peer_link_login(struct node *node, const char *addresses, int port, const struct peer_link_events *events,
                    void *owner, struct peer_link **ret_link)
{
    struct peer_address to = { .addresses = addresses, .port = port, .secure = node_options(node)->tls.replication };
    int r = peer_link_to_node(node, PROOF_NODE, &to, events, owner, ret_link);
    if (r < 0)
        return r;
    struct peer_link *l = *ret_link;
    (void)peer_auth_as_replica(secret_link_is_pending(l->proof) ? &l->login.w : peer_link_writer(l), node);
    return 0;
}

struct writer *peer_link_writer(struct peer_link *l)
{
    return secret_link_is_pending(l->proof) ? &l->held.w : conn_writer(l->conn, 2);
}

size_t peer_link_unsent(struct peer_link *l)
{
    return conn_out_bytes(l->conn) + writer_buf_bytes(&l->held).n;
}

void peer_link_close(struct peer_link *l)
{
    if (!l)
        return;
    l->events = NULL;
    conn_close(l->conn);
}

void peer_link_end(struct peer_link *l)
{
    if (!l)
        return;
    l->events = NULL;
    conn_close_after_output(l->conn);
}

void peer_link_free(struct peer_link *l)
{
    if (l)
        link_free(l);
}

void peer_auth(struct writer *w, struct bytes user, struct bytes password)
{
    resp_request(w, user.n ? 3 : 2, (struct bytes[]){ BYTES("AUTH"), user.n ? user : password, password });
}

/* The nodes of `ouro-slots serve` share a host and a configuration. Elsewhere, requirepass must not be sent to an
 * address that the cluster bus has supplied. Naming the user makes the login work on a node without a password too. */
struct peer_login peer_login_of(struct node *node)
{
    const struct options *o = node_options(node);
    struct bytes user = bytes_of_str(o->replication.masteruser ? o->replication.masteruser : "");
    if (supervisor_state() && !user.n && !o->replication.masterauth.n)
        return (struct peer_login){ BYTES("default"), o->client.requirepass };
    return (struct peer_login){ user, o->replication.masterauth };
}

bool peer_auth_as_replica(struct writer *w, struct node *node)
{
    struct peer_login login = peer_login_of(node);
    if (login.password.n)
        peer_auth(w, login.user, login.password);
    return login.password.n > 0;
}

struct bytes peer_link_error(int err)
{
    if (err == SECRET_ERRNO)
        return BYTES(SECRET_ERROR);
    if (err == PEER_FULL_ERRNO)
        return BYTES(RESERVE_REFUSED);
    return bytes_of_str(err ? strerror(err) : "it closed the connection");
}
