/* Sessions (see session.h): turns frames into a client's input, and its output into frames.
 *
 * Requests go through the normal input path, where they may wait. All other frames, and the flags of a request, take
 * effect at once. That is in order because the gateway sends them only when no request is unanswered. */
#include "server/gateway/inner.h"

#include "common/assert.h"
#include "common/memory/alloc.h"
#include "common/memory/release.h"
#include "common/sizes.h"
#include "server/base/stats.h"
#include "server/clients/acl.h"
#include "server/clients/clients.h"
#include "server/clients/multi.h"
#include "server/clients/wait.h"
#include "server/clients/watch.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/outage.h"
#include "server/request/client_input.h"
#include "server/request/dispatch.h"
#include "server/request/gates.h"
#include "server/request/transaction.h"
#include "server/request/transfers.h"

static struct session *session_of(const struct client *c)
{
    return client_extra(c);
}

/* ---- output ---- */

static void attend(struct client *c)
{
    struct session *s = session_of(c);
    if (!list_linked(&s->in_attended))
        list_push_back(&node_gateway(c->node)->attended, &s->in_attended);
}

static void count_error(struct writer *w, struct bytes text)
{
    const struct session *s = (void *)((char *)w - offsetof(struct session, reply));
    stats_error(node_stats(s->client->node), text);
}

static struct writer *reply_writer(struct client *c)
{
    struct writer *w = &session_of(c)->reply.w;
    w->ops = &node_gateway(c->node)->reply_ops;
    w->resp = c->resp;
    return w;
}

static struct writer *push_writer(struct client *c)
{
    struct writer *w = &session_of(c)->pushes.w;
    w->resp = c->resp;
    attend(c);
    return w;
}

static size_t output_bytes(const struct client *c)
{
    return excess(writer_buf_bytes(&session_of(c)->reply).n, session_of(c)->earlier_replies);
}

static size_t backlog(const struct client *c)
{
    return session_of(c)->unacknowledged + writer_buf_bytes(&session_of(c)->pushes).n;
}

static bool is_loopback(const struct client *c)
{
    const struct session *s = session_of(c);
    return s->identity.loopback && s->inbound && (!s->inbound->client || client_is_loopback(s->inbound->client));
}

static void exempt_output(struct client *c)
{
    session_of(c)->exempt = true;
}

/* Evicting a session cannot take back what it has written to its link, so maxmemory-clients needs a short queue there.
 */
static bool link_is_full(const struct session *s)
{
    return node_options(s->client->node)->client.maxmemory_clients && s->inbound && s->inbound->conn &&
           conn_out_bytes(s->inbound->conn) >= FRAME_PIECE_MAX;
}

bool session_has_room(struct session *s)
{
    if (s->unacknowledged < FRAME_WINDOW && !s->large_reply && !link_is_full(s))
        return true;
    s->awaits_room = true;
    wait_hold(s->client);
    attend(s->client);
    return false;
}

static void send_frame(struct session *s, const struct link_frame *f)
{
    s->unacknowledged += f->payload.n;
    if (!(s->client->flags & CLIENT_CLOSE_ASAP))
        inbound_send(s->inbound, f, s->exempt && f->kind != FRAME_PUSH);
}

static void send_number(struct session *s, enum frame_kind kind, unsigned flags, uint64_t number)
{
    number = htole64(number);
    inbound_send(s->inbound, &(struct link_frame){ kind, flags, s->number, bytes_of(&number, sizeof(number)) },
                 s->exempt);
}

void session_send_pieces(struct session *s, size_t window)
{
    if (!s->large_reply)
        return;
    while (s->unsent.kind && s->unacknowledged < window && (window == SIZE_MAX || !link_is_full(s))) {
        struct link_frame piece = frame_take_piece(&s->unsent);
        send_frame(s, &piece);
        dispatch_note_piece(node_dispatch(s->client->node), piece.kind != FRAME_PIECE);
    }
    if (!s->unsent.kind) {
        blob_unref(s->large_reply);
        s->large_reply = NULL;
        s->exempt = false;
    }
    client_memory_changed(s->client);
}

/* Returns false if the session has to wait for its link, which reports nothing when it has room again. */
static bool continue_output(struct session *s)
{
    session_send_pieces(s, FRAME_WINDOW);
    if (s->unacknowledged >= FRAME_WINDOW)
        return true;
    if (link_is_full(s) && (s->large_reply || s->awaits_room))
        return false;
    if (s->awaits_room)
        wait_end(s->client);
    s->awaits_room = false;
    return true;
}

static void send_large_reply(struct session *s, unsigned flags)
{
    struct blob *reply = blob_adopt(s->reply.p, writer_buf_bytes(&s->reply).n);
    writer_buf_init(&s->reply, 2);
    if (!s->inbound->conn) {
        s->unacknowledged += least(reply->n, FRAME_WINDOW); /* The lane returns as much credit. */
        lanes_receive_large(s->inbound->gateway, s->number, flags, reply);
        return;
    }
    s->large_reply = reply;
    s->unsent = (struct link_frame){ FRAME_REPLY, flags, s->number, blob_bytes(reply) };
    send_number(s, FRAME_PIECE, FRAME_FIRST, reply->n);
    session_send_pieces(s, client_is_closing(s->client) ? SIZE_MAX : FRAME_WINDOW);
    attend(s->client);
}

static void send_buffer(struct session *s, struct writer_buf *b, enum frame_kind kind, unsigned flags)
{
    enum { KEPT = 4096 };
    const struct link_frame f = { kind, flags, s->number, writer_buf_bytes(b) };
    if (b->w.muted)
        client_close_oversized(s->client, b->max == BUF_IF_ANY ? 0 : b->max);
    if (f.payload.n > FRAME_PIECE_MAX && kind == FRAME_REPLY && !(s->client->flags & CLIENT_CLOSE_ASAP))
        send_large_reply(s, flags);
    else
        send_frame(s, &f);
    (b->n_cap > KEPT ? writer_buf_done : writer_buf_reset)(b);
}

void session_send_pushes(struct session *s)
{
    if (s->pushes.w.cur == s->pushes.p)
        return;
    gateway_limit_pushes(s->client, writer_buf_bytes(&s->pushes), excess(s->unacknowledged, FRAME_WINDOW));
    send_buffer(s, &s->pushes, FRAME_PUSH, 0);
}

static void clear_flags(struct session *s)
{
    multi_discard(s->client);
    s->client->flags &= ~(unsigned)CLIENT_ASKING;
    if (s->flags & FRAME_UNCHECKED)
        acl_log_in(s->client, s->client->user);
    buf_done(&s->prefix);
    s->flags = 0;
}

/* A write on the gateway's own node counts as the real client's, like one that ran without a session. */
static void share_write_offset(struct session *s)
{
    struct client *c = s->client, *origin = client_by_id(node_clients(c->node), s->identity.origin);
    if (origin && c->write_offset != s->shared_offset)
        origin->write_offset = s->shared_offset = c->write_offset;
}

static void request_ended(struct client *c)
{
    struct session *s = session_of(c);
    if (s->bundle && session_has_begun_bundle(s)) {
        s->answered++;
        return;
    }
    if (gateway_awaits_messages(c, c->last_cmd))
        return;
    struct bytes reply = writer_buf_bytes(&s->reply);
    s->answered++;
    ASSERT(s->answered == c->commands || client_is_closing(c)); /* Each request gets exactly one reply, */
    ASSERT(!s->large_reply);                                    /* which overtakes no other. */
    if (reply.n == 0 && !s->reply.w.muted && !s->refusing && !(s->flags & FRAME_NOTED)) /* wait_disconnect */
        client_close(c);
    node_gateway(c->node)->stats.spanning += s->spans && !s->refusing;
    if (s->inbound && !s->inbound->conn && node_options(c->node)->replication.strong)
        share_write_offset(s);
    if (s->flags || c->multi)
        clear_flags(s);
    if (s->refusing)
        send_buffer(s, &s->reply, FRAME_REFUSED, s->refusal);
    else
        send_buffer(s, &s->reply, FRAME_REPLY, s->strayed ? 0 : FRAME_CONFINED);
    s->refusing |= s->has_stopped;
    s->has_stopped = false;
    s->refusal = FORWARD_BEHIND;
    s->exempt &= s->large_reply != NULL;
    s->spans = s->strayed = false;
    s->arrived = 0;
    session_send_pushes(s);
}

/* The gateway will send the rest of a bundle elsewhere, so it must learn how much has run. */
void session_flush(struct session *s)
{
    if (session_has_begun_bundle(s) && !client_is_closing(s->client)) {
        session_end_bundle(s);
        send_buffer(s, &s->reply, FRAME_REPLY, FRAME_CONFINED);
    }
    session_send_pieces(s, SIZE_MAX);
}

/* FORWARD_ASK reveals that a key is missing, so it is fenced like a reply. */
void session_refuse(struct session *s, enum forward_refusal why, const char *text)
{
    gateway_class_refused(s->client);
    s->refusing = true;
    s->refusal = why;
    s->exempt = why != FORWARD_ASK;
    writer_buf_reset(&s->reply);
    if (text)
        writer_append(&s->reply.w, bytes_of_str(text));
}

void gateway_session_refuse(struct client *c)
{
    session_refuse(session_of(c), FORWARD_LATER, NULL);
}

void gateway_session_ask_owner(struct client *c, unsigned slot)
{
    const struct cluster *cluster = node_gateway(c->node)->cluster;
    const struct cluster_node *owner = cluster_owner(cluster, slot);
    struct cluster_node_view v;
    if (owner)
        cluster_view(cluster, owner, &v);
    session_refuse(session_of(c), owner ? FORWARD_ASK : FORWARD_LATER, owner ? v.name : NULL);
}

bool gateway_session_is_asking(const struct client *c)
{
    return session_of(c)->flags & FRAME_ASKING;
}

void gateway_session_strayed(struct client *c)
{
    session_of(c)->strayed = true;
}

void gateway_session_take_reply(struct client *c, struct buf *reply)
{
    struct writer_buf *b = &session_of(c)->reply;
    if (reply->n <= FRAME_PIECE_MAX || reply->n > b->max || b->w.cur != b->p) {
        writer_append(client_writer(c), buf_bytes(reply));
        buf_done(reply);
        return;
    }
    mem_free(b->p);
    b->p = reply->p;
    b->n_cap = reply->n;
    b->w.cur = b->w.end = b->p + reply->n;
    buf_init(reply, reply->max);
}

struct buf gateway_session_retract_reply(struct client *c)
{
    struct writer_buf *b = &session_of(c)->reply;
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    if (b->w.muted) /* The reply is too large, so the session will be closed. */
        return reply;
    (void)buf_append(&reply, writer_buf_bytes(b));
    writer_buf_reset(b);
    return reply;
}

void gateway_session_progress(struct client *c)
{
    struct session *s = session_of(c);
    if (!client_is_closing(c))
        inbound_send(s->inbound, &(struct link_frame){ FRAME_PIECE, 0, s->number, BYTES("") }, true);
}

/* The pieces that have left count toward the link. */
static size_t memory(const struct client *c)
{
    const struct session *s = session_of(c);
    return writer_buf_bytes((struct writer_buf *)&s->reply).n + s->pushes.n_cap + s->prefix.cap + s->unsent.payload.n +
           (s->request.blob ? s->request.blob->n : 0) + channel_memory(s->channel) + gateway_program_memory(c);
}

/* ---- reads across shards ---- */

bool gateway_session_reads_here(const struct client *c)
{
    return session_of(c)->flags & FRAME_READS_HERE;
}

struct gateway_channel *gateway_session_channel(struct client *c)
{
    struct session *s = session_of(c);
    if (!s->channel)
        s->channel = gateway_channel_new(c, NULL, NULL);
    return s->channel;
}

void gateway_session_close_channel(struct client *c)
{
    gateway_channel_free(session_of(c)->channel);
    session_of(c)->channel = NULL;
}

/* ---- beginning and end ---- */

struct session *session_new(struct inbound_link *in, uint32_t number)
{
    static const struct client_transport transport = {
        push_writer, output_bytes, backlog, is_loopback, exempt_output, request_ended, attend,
    };
    static const struct client_kind kind = {
        .writer = reply_writer,
        .gates = CLIENT_GATES_GATEWAY,
        .letter = 'g',
        .extra = sizeof(struct session),
        .peer_name = gateway_identity_address,
        .memory = memory,
        .transport = &transport,
    };
    struct client *c = clients_add_session(node_clients(in->gateway->node), &kind);
    struct session *s = session_of(c);
    *s = (struct session){ .client = c, .inbound = in, .number = number, .prefix = BUF_INIT(BUF_UNLIMITED) };
    writer_buf_init(&s->reply, 2);
    writer_buf_init(&s->pushes, 2);
    in->gateway->reply_ops = *s->reply.w.ops;
    in->gateway->reply_ops.on_error = count_error;
    c->flags |= CLIENT_AUTHENTICATED;
    in->gateway->stats.sessions++;
    return s;
}

void session_leaves(struct session *s)
{
    ASSERT(!s->client->gathered);
    if (s->inbound)
        inbound_close_session(s->inbound, s->number);
    list_remove(&s->in_attended);
    gateway_session_close_channel(s->client);
    session_drop_bundles(s);
    writer_buf_done(&s->reply);
    writer_buf_done(&s->pushes);
    buf_done(&s->prefix);
    blob_unref(s->large_reply);
    blob_unref(s->request.blob);
    gateway_identity_done(s->client);
    node_gateway(s->client->node)->stats.sessions--;
}

bool session_is_running(const struct session *s)
{
    return (s->client->flags & (CLIENT_BLOCKED | CLIENT_PROTECTED)) || gateway_holds_reply(s->client);
}

/* Returns false if the session must be visited again. */
static bool attend_open(struct session *s)
{
    bool was_held = s->awaits_room;
    session_send_pushes(s);
    if (list_linked(&s->in_attended)) /* It has been closed. */
        return true;
    bool done = continue_output(s);
    if (was_held && !s->awaits_room)
        io_wake(node_io(s->client->node));
    return done;
}

void sessions_attend(struct gateway *g)
{
    struct list busy;
    list_init(&busy);
    for (struct list_node *at; (at = list_pop_front(&g->attended));) {
        struct session *s = LIST_ITEM(at, struct session, in_attended);
        bool is_in_use = s->client->gathered || dispatch_keeps(node_dispatch(g->node), s->client);
        if (!is_in_use && client_is_closing(s->client))
            client_closed(s->client, 0);
        else if (is_in_use || !attend_open(s))
            list_push_back(&busy, at);
    }
    list_splice(&g->attended, &busy);
}

/* ---- input ---- */

struct bytes gateway_session_note(const struct client *c)
{
    const struct session *s = session_of(c);
    return s->flags & FRAME_NOTED ? buf_bytes(&s->prefix) : BYTES("");
}

usec_t gateway_session_arrival(const struct client *c)
{
    return session_of(c)->arrived;
}

size_t gateway_session_watches(const struct client *c, const struct gateway_watch **ret_watches)
{
    const struct session *s = session_of(c);
    *ret_watches = (const void *)s->prefix.p;
    return s->flags & FRAME_EXEC ? s->watches_n : 0;
}

size_t gateway_session_watched_keys(const struct client *c, const uint64_t **ret_keys)
{
    const struct gateway_watch *watches;
    size_t n = gateway_session_watches(c, &watches);
    *ret_keys = n ? (const uint64_t *)(watches + n) : NULL;
    return n ? (session_of(c)->prefix.n - n * sizeof(*watches)) / sizeof(**ret_keys) : 0;
}

/* The gateway has already replied QUEUED, so a command that fails here only makes EXEC abort. */
static void queue_command(struct session *s, const struct resp_command *request)
{
    struct client *c = s->client;
    struct command_entry *cmd = command_resolve(request->argv, request->argc);
    struct kept *k = kept_new(request->argc, request->argv, request->blobs);
    if (gates_pass_client(c, cmd, k->argc, k->argv) && command_is_queued(cmd) && !gateway_is_rejected(cmd)) {
        transaction_queue(c, cmd, k);
        return;
    }
    kept_free(k);
    multi_reject(c);
    writer_buf_reset(&s->reply);
}

/* Leaves the last request, which is EXEC, in `payload`. */
static bool queue_transaction(struct session *s, struct bytes *payload)
{
    const struct resp_limits limits = { .bulk_max = payload->n, .authenticated = true };
    struct arena *arena = dispatch_arena(node_dispatch(s->client->node));
    struct resp_parser parser = { 0 };
    struct resp_command request;
    enum resp_status status;
    const unsigned restricted = s->client->flags & CLIENT_RESTRICTED; /* EXEC checks the permissions. */
    s->client->flags &= ~restricted;
    multi_begin(s->client);
    while ((status = resp_parse(&parser, *payload, &limits, arena, &request)) == RESP_COMMAND &&
           request.used < payload->n) {
        queue_command(s, &request);
        *payload = bytes_of(payload->p + request.used, payload->n - request.used);
    }
    for (int i = 0; status == RESP_COMMAND && request.blobs && i < request.argc; i++)
        blob_unref(request.blobs[i]);
    resp_parser_done(&parser);
    s->client->flags |= restricted;
    return status == RESP_COMMAND;
}

static bool apply_flags(struct session *s, unsigned flags, struct bytes *payload)
{
    struct client *c = s->client;
    struct bytes prefix = BYTES("");
    if ((flags & (FRAME_NOTED | FRAME_EXEC)) && !frame_take_prefix(payload, &prefix))
        return false;
    if ((flags & FRAME_READS_HERE) && s->inbound->conn)
        return false;
    s->flags = flags;
    if (flags & FRAME_ASKING)
        c->flags |= CLIENT_ASKING;
    if (flags & FRAME_UNCHECKED)
        c->flags &= ~(unsigned)CLIENT_RESTRICTED;
    if (!(flags & FRAME_EXEC))
        return buf_append(&s->prefix, prefix) == 0;
    for (struct gateway_watch watch; watch_take(&prefix, &watch);)
        (void)buf_append(&s->prefix, bytes_of(&watch, sizeof(watch)));
    s->watches_n = (unsigned)(s->prefix.n / sizeof(struct gateway_watch));
    for (uint64_t key; watched_key_take(&prefix, &key);)
        (void)buf_append(&s->prefix, bytes_of(&key, sizeof(key)));
    return prefix.n == 0 && !(flags & FRAME_NOTED) && queue_transaction(s, payload);
}

static bool receive_request(struct session *s, const struct link_frame *f)
{
    struct client *c = s->client;
    struct bytes payload = f->payload;
    if (s->flags || c->query.n - c->query_used > FRAME_WINDOW)
        return false;
    const unsigned flags = f->flags & ~(unsigned)FRAME_BUNDLE;
    if (flags) {
        if (!(flags & FRAME_FIRST) || c->gathered || c->stash_first || s->bundle || session_is_running(s))
            return false;
        s->refusing = false;
        s->received = c->commands;
        c->last_active = gateway_now(s->inbound->gateway);
        if (flags != FRAME_FIRST && (flags != f->flags || !apply_flags(s, flags, &payload)))
            return false;
    }
    if (flags == f->flags)
        s->received++;
    else if (!session_expect_bundle(s, &payload))
        return false;
    client_input(c, payload);
    return true;
}

static bool receive_piece(struct session *s, const struct link_frame *f)
{
    dispatch_note_piece(node_dispatch(s->client->node), false);
    if (!(f->flags & FRAME_FIRST)) {
        send_number(s, FRAME_CREDIT, 0, f->payload.n);
        return frame_add_piece(&s->request, f);
    }
    uint64_t size;
    struct bytes payload = f->payload;
    if (s->request.blob || !frame_take_number(&payload, &size) || size < FRAME_WINDOW ||
        size > inbound_payload_max(s->inbound))
        return false;
    if (!frame_expect_pieces(&s->request, size))
        client_close_oversized(s->client, size);
    client_memory_changed(s->client);
    return true;
}

static bool receive_last_piece(struct session *s, const struct link_frame *f)
{
    if (!frame_add_piece(&s->request, f))
        return false;
    dispatch_note_piece(node_dispatch(s->client->node), true);
    struct blob *whole = frame_take_pieces(&s->request);
    bool valid = receive_request(s, &(struct link_frame){ f->kind, f->flags, f->session, blob_bytes(whole) });
    dispatch_run(node_dispatch(s->client->node)); /* The gathered request points into the blob. */
    release_pages(whole->data, whole->n);
    blob_unref(whole);
    return valid;
}

static bool receive_credit(struct session *s, struct bytes payload)
{
    uint64_t bytes;
    if (!frame_take_number(&payload, &bytes) || bytes > s->unacknowledged)
        return false;
    s->unacknowledged -= bytes;
    if (!continue_output(s))
        attend(s->client);
    return true;
}

static bool ends_with_client(const struct client *c)
{
    if (!c->wait)
        return false;
    if (wait_is_queued(c) || gateway_program_awaits_start(c))
        return outage_holds(c);
    if (!c->wait->kind->counted)
        return false;
    /* The command itself blocks, which ends with its client on a single server too. */
    return gateway_now(node_gateway(c->node)) - c->last_active >= OVERDUE_MS ||
           dispatch_is_paused_by_command(node_dispatch(c->node));
}

bool session_receive(struct session *s, const struct link_frame *f)
{
    if (client_is_closing(s->client))
        return true;
    switch (f->kind) {
    case FRAME_REQUEST:
        return s->request.blob ? receive_last_piece(s, f) : receive_request(s, f);
    case FRAME_PIECE:
        return receive_piece(s, f);
    case FRAME_CREDIT:
        if (!(f->flags & FRAME_LEFT) || !ends_with_client(s->client))
            return receive_credit(s, f->payload);
        client_close(s->client);
        return true;
    case FRAME_STATE:
        s->invalid = !gateway_identity_apply(s->client, f->payload);
        return true;
    case FRAME_UNWATCH:
        watch_drop_all(node_watches(s->client->node), s->client);
        return true;
    default:
        return false;
    }
}
