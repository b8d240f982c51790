/* Channels (see channel.h): the driver of cluster/gateway/forward.h. */
#include "server/gateway/channel_inner.h"

#include "common/assert.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "common/sizes.h"
#include "replication/strong.h"
#include "server/clients/acl.h"
#include "server/clients/backpressure.h"
#include "server/clients/client_evict.h"
#include "server/clients/clients.h"
#include "server/clients/multi.h"
#include "server/clients/tracking.h"
#include "server/clients/wait.h"
#include "server/drivers/replication/replication.h"
#include "server/request/propagate.h"
#include "server/request/transfers.h"
#include "server/gateway/outage.h"
#include "server/gateway/program/instruction.h"
#include "server/gateway/tokens.h"

/* The gateway's end of a session. Its link owns it. */
struct lane {
    struct forward_lane queue;
    struct gateway_link *link;
    struct gateway_channel *channel; /* NULL once FRAME_CLOSE has been sent */
    struct lane *next_free;
    uint32_t number;
    bool open;                 /* FRAME_CLOSE has not been received. */
    uint64_t identity_version; /* that the session has */
    size_t consumed;           /* bytes since the last FRAME_CREDIT */
    struct frame_pieces reply; /* that is arriving */
    struct link_frame unsent;  /* the rest of a large request, which is the last one in `queue` */
    size_t unacknowledged;     /* bytes of its pieces */
};

struct contact {
    struct lane *lane;
    bool wrote;
};

static void read_clock(struct gateway *g)
{
    g->driver.now = gateway_now(g);
    g->driver.timeout_ms = node_options(g->node)->gateway.timeout_ms;
}

/* A timer is never postponed, so a busy channel rarely touches the heap. */
static void schedule(struct gateway_channel *ch)
{
    struct heap *timers = &ch->gateway->timers;
    msec_t deadline = forward_deadline(&ch->queue);
    if (deadline < (heap_has(&ch->timer) ? heap_key(timers, &ch->timer) : INT64_MAX))
        heap_set(timers, &ch->timer, deadline);
}

/* The requests in flight may have replies of any size. While the client does not read them, its sessions get no credit,
 * and its pipeline is not sent. A shutdown waits for those replies, so it ends that. */
static bool throttles(struct gateway_channel *ch)
{
    if (!ch->pipelined || ch->gateway->draining || !client_is_backed_up(ch->client))
        return false;
    if (!list_linked(&ch->in_throttled))
        list_push_back(&ch->gateway->throttled, &ch->in_throttled);
    forward_progressed(&ch->queue);
    if (ch->client->input_paused)
        client_look_later(ch->client);
    return true;
}

/* ---- lanes ---- */

static void lane_send(struct lane *lane, enum frame_kind kind, unsigned flags, struct bytes payload)
{
    if (lane->link->state == LINK_UP)
        frame_append(&lane->link->out, &(struct link_frame){ kind, flags, lane->number, payload });
}

static void update_identity(struct gateway_channel *ch)
{
    struct buf now = BUF_INIT(BUF_UNLIMITED);
    gateway_identity_write(ch->client, &now);
    ch->identity_version += !bytes_eq(buf_bytes(&now), buf_bytes(&ch->identity));
    buf_done(&ch->identity);
    ch->identity = now;
    ch->outdated = ch->client->tracking && ch->client->tracking->caching; /* That ends with the request. */
    ch->acl_version = acl_version(node_acl(ch->gateway->node));
}

/* A client whose user was deleted is the default user until it is freed, and its sessions must not get that identity.
 */
static void send_identity(struct gateway_channel *ch, struct lane *lane)
{
    if ((ch->outdated || ch->acl_version != acl_version(node_acl(ch->gateway->node))) && !client_is_closing(ch->client))
        update_identity(ch);
    if (lane->identity_version != ch->identity_version)
        lane_send(lane, FRAME_STATE, 0, buf_bytes(&ch->identity));
    lane->identity_version = ch->identity_version;
}

static void add_contacts(struct gateway_channel *ch)
{
    int peers = ch->gateway->peers_n;
    ch->contacts = mem_realloc(ch->contacts, (size_t)peers * sizeof(*ch->contacts));
    while (ch->contacts_n < peers)
        ch->contacts[ch->contacts_n++] = (struct contact){ 0 };
}

static __attribute__((noinline)) struct lane *lane_open(struct gateway_channel *ch, struct gateway_link *link)
{
    struct lane *lane = link->free_lanes;
    if (lane) {
        link->free_lanes = lane->next_free;
    } else {
        link->lanes = mem_realloc(link->lanes, (link->lanes_n + 1) * sizeof(*link->lanes));
        lane = link->lanes[link->lanes_n] = mem_alloc(sizeof(*lane));
        lane->number = link->lanes_n++;
    }
    *lane = (struct lane){ .link = link, .channel = ch, .number = lane->number, .open = true };
    add_contacts(ch);
    ch->contacts[link->peer->index].lane = lane;
    send_identity(ch, lane);
    return lane;
}

static void drop_reply(struct gateway_channel *ch, struct blob *take)
{
    ch->reply_bytes -= take ? take->n : 0;
    blob_unref(take);
}

static void lane_close(struct lane *lane)
{
    drop_reply(lane->channel, frame_take_pieces(&lane->reply));
    lane->unsent = (struct link_frame){ 0 };
    lane->channel->contacts[lane->link->peer->index].lane = NULL;
    lane->channel = NULL;
    lane_send(lane, FRAME_CLOSE, 0, BYTES(""));
}

static void report_loss(struct gateway_channel *ch, const struct lane *lane)
{
    if (ch->client && ch->events && ch->events->lost)
        ch->events->lost(ch->ctx, lane->link->peer->id);
}

static bool lane_awaits_write(const struct lane *lane)
{
    for (const struct forward_request *r = lane->queue.first; r; r = r->next_in_lane)
        if (r->flags & FORWARD_WRITES)
            return true;
    return false;
}

bool lanes_await_writes(const struct gateway_link *link)
{
    for (uint32_t i = 0; i < link->lanes_n; i++)
        if (link->lanes[i]->channel && lane_awaits_write(link->lanes[i]))
            return true;
    return false;
}

static void send_empty_credit(struct lane *lane, unsigned flags)
{
    lane_send(lane, FRAME_CREDIT, flags, bytes_of(&(uint64_t){ 0 }, sizeof(uint64_t)));
}

void lanes_probe(struct gateway_link *link)
{
    for (uint32_t i = 0; i < link->lanes_n; i++) {
        if (link->lanes[i]->channel) {
            send_empty_credit(link->lanes[i], 0);
            return;
        }
    }
}

static void channel_abandon(struct gateway_channel *);

static void lane_lost(struct lane *lane, bool orderly)
{
    struct gateway_channel *ch = lane->channel;
    if (!ch)
        return;
    if (ch->deserted && lane->queue.first) {
        channel_abandon(ch);
        return;
    }
    read_clock(ch->gateway);
    lane_close(lane);
    forward_lost(&ch->queue, &lane->queue, orderly);
    schedule(ch);
    report_loss(ch, lane);
}

void lanes_end(struct gateway_link *link, bool orderly)
{
    for (uint32_t i = 0; i < link->lanes_n; i++) {
        lane_lost(link->lanes[i], orderly);
        mem_free(link->lanes[i]);
    }
    mem_free(link->lanes);
    link->lanes = NULL;
    link->lanes_n = 0;
    link->free_lanes = NULL;
}

static void give_credit(struct lane *lane, size_t bytes)
{
    lane->consumed += bytes;
    if (lane->consumed < FRAME_WINDOW / 4 || throttles(lane->channel))
        return;
    uint64_t credit = htole64(lane->consumed);
    lane_send(lane, FRAME_CREDIT, 0, bytes_of(&credit, sizeof(credit)));
    lane->consumed = 0;
}

static void send_pieces(struct lane *lane)
{
    while (lane->unsent.kind && lane->unacknowledged < FRAME_WINDOW) {
        struct link_frame piece = frame_take_piece(&lane->unsent);
        lane->unacknowledged += piece.kind == FRAME_PIECE ? piece.payload.n : 0;
        lane_send(lane, piece.kind, piece.flags, piece.payload);
        dispatch_note_piece(node_dispatch(lane->link->peer->gateway->node), piece.kind != FRAME_PIECE);
    }
}

/* Repeating the request would only exceed the limit again, so its outcome becomes unknown, like that of a write. */
static void lane_oversized(struct lane *lane)
{
    if (lane->queue.first) {
        lane->queue.first->flags |= FORWARD_WRITES;
        ((struct request *)lane->queue.first)->oversized = true;
    }
    lane_lost(lane, false);
}

static void expect_reply(struct gateway_channel *ch, struct lane *lane, size_t size)
{
    if (size <= excess(client_reply_max(ch->client), ch->reply_bytes) && frame_expect_pieces(&lane->reply, size)) {
        ch->reply_bytes += size;
        client_memory_changed(ch->client);
    } else {
        client_close_oversized(ch->client, ch->reply_bytes + size);
        lane_oversized(lane);
    }
}

/* For FRAME_PIECE and FRAME_CREDIT. */
static bool receive_progress(struct gateway_channel *ch, struct lane *lane, const struct link_frame *f)
{
    forward_progressed(&ch->queue);
    if (client_is_session(ch->client))
        gateway_session_progress(ch->client);
    if (f->kind == FRAME_PIECE && f->payload.n)
        dispatch_note_piece(node_dispatch(ch->gateway->node), false);
    if (f->kind == FRAME_PIECE && !(f->flags & FRAME_FIRST)) {
        give_credit(lane, f->payload.n);
        return frame_add_piece(&lane->reply, f);
    }
    uint64_t bytes;
    struct bytes payload = f->payload;
    if (!frame_take_number(&payload, &bytes))
        return false;
    if (f->kind == FRAME_CREDIT && bytes <= lane->unacknowledged) {
        lane->unacknowledged -= bytes;
        send_pieces(lane);
        return true;
    }
    if (f->kind == FRAME_CREDIT || bytes <= FRAME_PIECE_MAX || lane->reply.blob || !lane->queue.first)
        return false;
    expect_reply(ch, lane, bytes);
    return true;
}

static bool receive_reply(struct gateway_channel *ch, struct lane *lane, const struct link_frame *f)
{
    struct request *r = (struct request *)lane->queue.first;
    if (!(f->flags & FRAME_CONFINED))
        ch->may_have_strayed |= (r->forward.flags & FORWARD_WRITES) != 0;
    if (lane->reply.blob && !frame_add_piece(&lane->reply, f))
        return false;
    r->reply = frame_take_pieces(&lane->reply);
    if (r->reply)
        dispatch_note_piece(node_dispatch(ch->gateway->node), true);
    bool stopped = false;
    if (r->share && !share_receive(r, f->payload, &stopped))
        return false;
    (stopped ? forward_stopped : forward_replied)(&ch->queue, &lane->queue, r->reply ? BYTES("") : f->payload);
    return true;
}

static void receive_refusal(struct gateway_channel *ch, struct lane *lane, const struct link_frame *f)
{
    struct gateway *g = ch->gateway;
    struct request *r = (struct request *)lane->queue.first;
    bool redirects = f->flags == FORWARD_MOVED || f->flags == FORWARD_ASK;
    int peer = redirects && cluster_find(g->cluster, f->payload) ? peer_by_id(g, f->payload.p)->index : FORWARD_NO_PEER;
    mem_free(r->refusal);
    r->refusal = !redirects && f->payload.n ? mem_text(f->payload.p, f->payload.n) : NULL;
    g->stats.refused += !(r->frame_flags & FRAME_READS_HERE);
    forward_refused(&ch->queue, &lane->queue, (enum forward_refusal)f->flags, peer);
}

bool lanes_receive(struct gateway_link *link, const struct link_frame *f)
{
    struct lane *lane = f->session < link->lanes_n ? link->lanes[f->session] : NULL;
    if (!lane || !lane->open)
        return false;
    if (f->kind == FRAME_CLOSE) {
        if (f->flags)
            lane_oversized(lane);
        else
            lane_lost(lane, false);
        lane->open = false;
        lane->next_free = link->free_lanes;
        link->free_lanes = lane;
        return true;
    }
    struct gateway_channel *ch = lane->channel;
    if (!ch)
        return true;
    read_clock(ch->gateway);
    if (f->kind == FRAME_PIECE || f->kind == FRAME_CREDIT)
        return receive_progress(ch, lane, f);
    give_credit(lane, f->payload.n);
    bool valid = true, awaits = lane->queue.first && !(lane->unsent.kind && lane->queue.first == lane->queue.last);
    if (f->kind == FRAME_REPLY && awaits)
        valid = receive_reply(ch, lane, f);
    else if (f->kind == FRAME_REFUSED && awaits && f->flags <= FORWARD_ASK)
        receive_refusal(ch, lane, f);
    else if (f->kind != FRAME_PUSH)
        return false;
    else if (ch->events && ch->events->pushed)
        ch->events->pushed(ch->ctx, link->peer->id, f->payload);
    schedule(ch);
    return valid;
}

void lanes_receive_large(struct gateway *g, uint32_t session, unsigned flags, struct blob *take)
{
    struct gateway_link *link = &g->peers[PEER_SELF]->requests;
    struct lane *lane = gateway_is_running(g) ? link->lanes[session] : NULL;
    if (!lane || !lane->channel) {
        blob_unref(take);
        return;
    }
    lane->reply = (struct frame_pieces){ take, take->n };
    lane->channel->reply_bytes += take->n;
    give_credit(lane, least(take->n, FRAME_WINDOW));
    (void)lanes_receive(link, &(struct link_frame){ FRAME_REPLY, flags, session, BYTES("") });
}

/* ---- the state machine's callbacks ---- */

/* In strong mode, the reply of another node proves that its write is committed, but a local reply is only held by the
 * fence. If the next request left before the commit, it could survive a failover that loses the earlier write.
 *
 * Offsets say nothing after a reset of the fence. The write is then safe if its reply has left. If the client has gone
 * by then, nothing can prove that anymore, so waiting is hopeless. */
static bool awaits_commit(struct gateway_channel *ch, bool *ret_hopeless)
{
    const struct client *c = ch->client;
    struct replication *replication = node_replication(c->node);
    if (c->write_offset == ch->committed_offset || !node_options(c->node)->replication.strong || client_is_session(c))
        return false;
    struct strong_fence fence = repl_strong_fence(replication_machine(replication));
    uint64_t resets = io_stats(node_io(c->node))->fence_resets;
    bool comparable = fence.on && resets == ch->fence_resets && !replication_is_replica(replication) &&
                      c->write_offset <= propagate_offset(node_propagate(c->node));
    *ret_hopeless = !comparable && !client_stays_open(c);
    if (comparable ? c->write_offset > fence.commit : *ret_hopeless || client_output_bytes(c))
        return true;
    ch->committed_offset = c->write_offset;
    ch->fence_resets = resets;
    return false;
}

/* The fence would hold the reply of a master without a lease, even if only other shards have been read. */
static bool may_read_here(const struct gateway *g)
{
    return !(node_gates(g->node) & (GATE_LOADING | GATE_BUSY | (cluster_is_replica(g->cluster) ? 0 : GATE_STRONG)));
}

static struct forward_lane *on_route(struct forward *f, struct forward_request *r, bool *ret_hopeless)
{
    struct gateway_channel *ch = (struct gateway_channel *)f;
    struct gateway *g = ch->gateway;
    if (!gateway_is_running(g))
        return NULL;
    struct gateway_peer *p = r->peer == FORWARD_NO_PEER ? peer_by_slot(g, r->slot) : g->peers[r->peer];
    struct request *request = (struct request *)r;
    request->frame_flags &= ~(unsigned)FRAME_READS_HERE;
    if (request->reads_shards && r->attempts == 0 && may_read_here(g)) {
        request->frame_flags |= FRAME_READS_HERE;
        p = g->peers[PEER_SELF];
    }
    request->peer = p;
    if (request->pipelined && !request->share && throttles(ch))
        return NULL;
    if (!p || (request->share && !share_may_use(&p->requests)))
        return NULL;
    if (g->draining && (r->flags & FORWARD_WRITES) && !client_is_session(ch->client)) {
        ((struct request *)r)->peer = g->peers[PEER_SELF];
        return NULL;
    }
    if (p->index != PEER_SELF && awaits_commit(ch, ret_hopeless)) {
        ((struct request *)r)->peer = g->peers[PEER_SELF];
        if (!list_linked(&ch->in_committing))
            list_push_back(&g->committing, &ch->in_committing);
        return NULL;
    }
    if (request->confidential && p->requests.state == LINK_UP && p->requests.login_failed) {
        *ret_hopeless = true;
        return NULL;
    }
    if (p->requests.state == LINK_UP) {
        struct lane *lane = p->index < ch->contacts_n ? ch->contacts[p->index].lane : NULL;
        return &(lane ? lane : lane_open(ch, &p->requests))->queue;
    }
    if (!link_request(&p->requests)) {
        *ret_hopeless = p->requests.rejected || (r->flags & FORWARD_PINNED);
        r->peer = FORWARD_NO_PEER; /* A redirect has led nowhere. */
        r->asking = false;
    }
    return NULL;
}

static void on_send(struct forward *f, struct forward_lane *queue, struct forward_request *r, bool first)
{
    struct gateway_channel *ch = (struct gateway_channel *)f;
    struct lane *lane = (struct lane *)queue;
    const struct request *request = (struct request *)r;
    send_identity(ch, lane);
    if (request->frame_flags & FRAME_BUNDLE)
        share_sending(request->share);
    ch->gateway->requests_sent += request->peer->index != PEER_SELF;
    if (r->flags & FORWARD_WRITES)
        ch->contacts[request->peer->index].wrote = true;
    unsigned flags = request->frame_flags | (first ? FRAME_FIRST : 0) | (r->asking ? FRAME_ASKING : 0);
    ASSERT(!lane->unsent.kind); /* A request of FRAME_WINDOW bytes fills its lane. */
    if (r->size < FRAME_WINDOW) {
        lane_send(lane, FRAME_REQUEST, flags, bytes_of(request->payload, r->size));
        return;
    }
    uint64_t size = htole64(r->size);
    lane_send(lane, FRAME_PIECE, FRAME_FIRST, bytes_of(&size, sizeof(size)));
    lane->unsent = (struct link_frame){ FRAME_REQUEST, flags, lane->number, bytes_of(request->payload, r->size) };
    send_pieces(lane);
}

static void on_abandon(struct forward *f, struct forward_lane *queue)
{
    link_note_orphans(((struct lane *)queue)->link);
    lane_close((struct lane *)queue);
    report_loss((struct gateway_channel *)f, (struct lane *)queue);
}

void request_free(struct gateway_channel *ch, struct request *r)
{
    ch->gateway->stats.queued_bytes -= r->forward.size;
    if (r->reply)
        drop_reply(ch, r->reply);
    if (r->refusal)
        mem_free(r->refusal);
    mem_free(r);
}

void channel_close(struct gateway_channel *ch)
{
    for (int i = 0; i < ch->contacts_n; i++)
        if (ch->contacts[i].lane && lane_awaits_write(ch->contacts[i].lane))
            link_note_orphans(ch->contacts[i].lane->link);
    for (struct forward_request *r = forward_clear(&ch->queue), *next; r; r = next) {
        next = r->next;
        if (r->flags & FORWARD_SHARE)
            share_drop((struct request *)r);
        else
            request_free(ch, (struct request *)r);
    }
    for (int i = 0; i < ch->contacts_n; i++)
        if (ch->contacts[i].lane)
            lane_close(ch->contacts[i].lane);
    ASSERT(ch->reply_bytes == 0);
    list_remove(&ch->in_committing);
    list_remove(&ch->in_throttled);
    ch->client = NULL;
    ch->pipelined = 0;
}

static void answer(struct client *client, const struct request *r, const struct gateway_answer *a)
{
    if (r->pipelined)
        front_answered(client, a);
    else if (r->done)
        r->done(r->ctx, a);
}

static void write_failure(struct writer *w, const struct request *r)
{
    if (!r->peer)
        resp_error_str(w, "CLUSTERDOWN Hash slot not served");
    else if (r->frame_flags & FRAME_READS_HERE)
        resp_error_str(w, "CLUSTERDOWN A shard did not serve the request within gateway-timeout");
    else if (r->peer->requests.error[0])
        resp_error_str(w, r->peer->requests.error);
    else if (r->confidential && r->peer->requests.login_failed)
        resp_errorf(w, "ERR Node %s has no password, so the gateway sends it no users or passwords. Set requirepass on "
                       "that node, or remove it from the cluster", r->peer->id);
    else if (r->refusal)
        resp_error_str(w, r->refusal);
    else
        resp_errorf(w, "CLUSTERDOWN Node %s did not serve the request within gateway-timeout", r->peer->id);
}

static __attribute__((noinline)) void fail(struct gateway_channel *ch, const struct request *r,
                                           enum forward_outcome outcome)
{
    struct client *client = ch->client;
    if (outcome == FORWARD_UNKNOWN) {
        ch->gateway->stats.unknown_outcomes += !r->oversized;
        client->oversized |= r->oversized; /* A session passes this on to its own gateway. */
        if (r->pipelined)
            channel_close(ch);
        answer(client, r, &(struct gateway_answer){ GATEWAY_UNKNOWN, BYTES(""), NULL });
        return;
    }
    struct writer_buf error;
    writer_buf_init(&error, 2);
    write_failure(&error.w, r);
    ch->gateway->stats.timeouts += outcome == FORWARD_TIMED_OUT;
    answer(client, r, &(struct gateway_answer){ GATEWAY_FAILED, writer_buf_bytes(&error), NULL });
    writer_buf_done(&error);
}

/* Any reply other than an array means that nothing has run. */
static void finish_batch(struct gateway_channel *ch, const struct request *batch, struct bytes reply)
{
    if (token_take(&reply).kind != '*')
        return;
    struct forward_request *next = ch->queue.first;
    for (unsigned i = 0; i < batch->merged && ch->client; i++) {
        struct forward_request *r = next;
        next = r->next;
        if (r->flags & FORWARD_DEFERRABLE)
            continue;
        ((struct request *)r)->peer = batch->peer;
        if (r->flags & FORWARD_WRITES)
            gateway_mark_written(ch, r->slot);
        forward_answer_merged(&ch->queue, r, token_take_value(&reply));
    }
}

static struct forward_request *on_merge(struct forward *, unsigned n);

static void on_finish(struct forward *f, struct forward_request *take, enum forward_outcome outcome, struct bytes reply)
{
    struct gateway_channel *ch = (struct gateway_channel *)f;
    struct request *r = (struct request *)take;
    ASSERT(ch->client);
    ASSERT(ch->pipelined >= r->pipelined);
    ch->pipelined -= r->pipelined;
    if (r->share) {
        share_finish(r, outcome);
        return;
    }
    struct blob *large = r->reply; /* The answer may close the channel, which must then hold no reply. */
    r->reply = NULL;
    if (large) {
        reply = blob_bytes(large);
        ch->reply_bytes -= reply.n;
    }
    if (r->merged && outcome != FORWARD_UNKNOWN) {
        finish_batch(ch, r, reply);
    } else if (outcome == FORWARD_REPLIED) {
        ch->gateway->stats.forwarded += r->peer->index != PEER_SELF;
        answer(ch->client, r, &(struct gateway_answer){ GATEWAY_REPLIED, reply, r->peer->id, large });
    } else {
        fail(ch, r, outcome);
    }
    blob_unref(large);
    request_free(ch, r);
}

/* ---- clients that have left ---- */

enum { REVIEW_MS = 100 };
/* The pauses after this many refusals add up to OVERDUE_MS. Unlike the time, their number does not grow during a slow
 * command on either node. */
enum { OVERDUE_REFUSALS = 12 };

static void channel_abandon(struct gateway_channel *ch)
{
    struct client *c = ch->client;
    channel_close(ch);
    gateway_abandon(c);
}

static msec_t time_without_progress(const struct gateway_channel *ch)
{
    const struct forward *f = &ch->queue;
    return gateway_now(ch->gateway) - (f->first->arrived > f->replied_at ? f->first->arrived : f->replied_at);
}

/* For a channel with nothing in flight. */
static bool waits_for_outage(const struct gateway_channel *ch)
{
    const struct request *r = (const struct request *)ch->queue.first;
    struct node *node = ch->gateway->node;
    if (r->forward.flags & FORWARD_MERGEABLE)
        return false; /* The next tick tries to send it for the first time. */
    if (time_without_progress(ch) < OVERDUE_MS)
        return false;
    if (list_linked(&ch->in_committing))
        return outage_affects(node, OUTAGE_MEMBERS); /* The replicas have not confirmed the client's last write. */
    const struct gateway_peer *owner = r->peer ? r->peer : peer_by_slot(ch->gateway, r->forward.slot);
    if (!owner)
        return true; /* No node serves the slot. */
    if (ch->gateway->draining && (r->forward.flags & FORWARD_WRITES))
        return true; /* This node is shutting down. */
    if (outage_cuts_off(owner))
        return true;
    if (r->forward.attempts < OVERDUE_REFUSALS)
        return false;
    if (r->refusal)
        return true; /* The owner keeps saying that it is down or loading. */
    return outage_affects(node, OUTAGE_MASTERS); /* Otherwise it only waits for a slot that is moving. */
}

/* Only the owner can tell a request that waits from one that is slow, so the sessions decide about those in flight. */
void channel_review(struct gateway_channel *ch)
{
    if (!ch || !ch->client || !ch->queue.first)
        return;
    ch->deserted = true;
    bool is_stuck = !ch->queue.in_flight && waits_for_outage(ch);
    for (int i = 0; i < ch->contacts_n; i++) {
        struct lane *lane = ch->contacts[i].lane;
        if (!lane || !lane->queue.first)
            continue;
        is_stuck |= link_is_dead(lane->link);
        send_empty_credit(lane, FRAME_LEFT);
    }
    if (is_stuck)
        channel_abandon(ch);
}

/* The end of a connection goes unnoticed while it is not being read. INFO soon replies without the nodes that are
 * missing, and a health check may have closed only its sending side. */
static bool has_left(const struct gateway_channel *ch)
{
    const struct client *c = ch->client;
    if (!client_is_gateway(c) || client_is_session(c) || (c->wait && c->wait->cmd && command_is(c->wait->cmd, "info")))
        return false;
    return gateway_input_ended(c) ||
           (c->input_paused && time_without_progress(ch) >= OVERDUE_MS && conn_peer_has_closed(c->conn));
}

static void review_all(struct gateway *g)
{
    g->review_due = g->driver.now + REVIEW_MS;
    LIST_EACH(&g->channels, at) {
        struct gateway_channel *ch = LIST_ITEM(at, struct gateway_channel, in_gateway);
        if (ch->queue.first && has_left(ch))
            channel_review(ch);
    }
}

/* ---- all channels ---- */

void channels_init(struct gateway *g)
{
    g->driver = (struct forward_driver){
        .route = on_route,
        .send = on_send,
        .abandon = on_abandon,
        .finish = on_finish,
        .merge = on_merge,
    };
    list_init(&g->channels);
    list_init(&g->committing);
    list_init(&g->throttled);
    list_init(&g->dead_channels);
}

/* Older channels go first, so that blocked clients register with a new master in the order of their arrival. */
static void tick_due(struct gateway *g)
{
    struct heap by_age = { 0 };
    while (heap_top_key(&g->timers) <= g->driver.now) {
        struct gateway_channel *ch = HEAP_ITEM(heap_pop(&g->timers), struct gateway_channel, timer);
        heap_set(&by_age, &ch->in_due, ch->number);
    }
    while (by_age.n) {
        struct gateway_channel *ch = HEAP_ITEM(heap_pop(&by_age), struct gateway_channel, in_due);
        forward_tick(&ch->queue);
        schedule(ch);
    }
    heap_done(&by_age);
}

static void resume_throttled(struct gateway *g)
{
    LIST_EACH_SAFE(&g->throttled, at) {
        struct gateway_channel *ch = LIST_ITEM(at, struct gateway_channel, in_throttled);
        if (throttles(ch))
            continue;
        list_remove(at);
        for (int i = 0; i < ch->contacts_n; i++)
            if (ch->contacts[i].lane)
                give_credit(ch->contacts[i].lane, 0);
        forward_progressed(&ch->queue);
        forward_wake(&ch->queue);
        schedule(ch);
    }
}

void channels_tick(struct gateway *g)
{
    read_clock(g);
    resume_throttled(g);
    LIST_EACH_SAFE(&g->committing, at) {
        struct gateway_channel *ch = LIST_ITEM(at, struct gateway_channel, in_committing);
        bool hopeless = false;
        if (awaits_commit(ch, &hopeless) && !hopeless)
            continue;
        list_remove(at);
        forward_wake(&ch->queue);
        schedule(ch);
    }
    if (heap_top_key(&g->timers) <= g->driver.now)
        tick_due(g);
    if (g->review_due <= g->driver.now && g->stats.queued_bytes)
        review_all(g);
}

void channels_wake(struct gateway *g)
{
    read_clock(g);
    LIST_EACH(&g->channels, at) {
        struct gateway_channel *ch = LIST_ITEM(at, struct gateway_channel, in_gateway);
        forward_wake(&ch->queue);
        schedule(ch);
    }
}

bool channel_awaits_write(const struct gateway_channel *ch)
{
    const struct request *first = (const struct request *)ch->queue.first;
    return first && (forward_awaits_write(&ch->queue) || (first->share && share_follows_write(first)));
}

bool channels_await_writes(const struct gateway *g)
{
    LIST_EACH(&g->channels, at) {
        const struct gateway_channel *ch = LIST_ITEM(at, struct gateway_channel, in_gateway);
        if (channel_awaits_write(ch) && !client_is_session(ch->client))
            return true;
    }
    return false;
}

void channels_sweep(struct gateway *g)
{
    while (!list_empty(&g->dead_channels)) {
        struct gateway_channel *ch = LIST_ITEM(list_pop_front(&g->dead_channels), struct gateway_channel, in_gateway);
        ASSERT(!ch->client);
        ASSERT(!ch->queue.first);
        heap_remove(&g->timers, &ch->timer);
        buf_done(&ch->identity);
        mem_free(ch->contacts);
        mem_free(ch);
    }
}

/* ---- one channel ---- */

struct gateway_channel *gateway_channel_new(struct client *c, const struct gateway_channel_events *events, void *ctx)
{
    struct gateway *g = node_gateway(c->node);
    struct gateway_channel *ch = mem_alloc(sizeof(*ch));
    *ch = (struct gateway_channel){ .gateway = g, .client = c, .events = events, .ctx = ctx };
    ch->fence_resets = io_stats(node_io(c->node))->fence_resets;
    ch->number = ++g->channels_created;
    forward_init(&ch->queue, &g->driver);
    update_identity(ch);
    list_push_back(&g->channels, &ch->in_gateway);
    g->used = true;
    return ch;
}

/* A callback may get here, so the memory stays until channels_sweep. */
void gateway_channel_free(struct gateway_channel *ch)
{
    if (!ch)
        return;
    channel_close(ch);
    list_remove(&ch->in_gateway);
    list_push_back(&ch->gateway->dead_channels, &ch->in_gateway);
}

void channel_outdate(struct gateway_channel *ch, bool diverged)
{
    ch->outdated = true;
    ch->identity_version += diverged;
}

bool gateway_channel_is_idle(const struct gateway_channel *ch)
{
    return !ch->queue.first;
}

bool channel_has_pipeline(const struct gateway_channel *ch)
{
    return ch->pipelined > 0;
}

size_t channel_memory(const struct gateway_channel *ch)
{
    return ch ? ch->queue.bytes + (ch->pipelined * sizeof(struct request)) + ch->reply_bytes + ch->bundle_bytes : 0;
}

/* The gateway chooses how far it reads ahead, so that alone must not make maxmemory-clients evict a client. */
bool channel_has_room(const struct gateway_channel *ch, bool plenty)
{
    enum { WINDOWS_PER_LIMIT = 128 };
    struct node *node = ch->gateway->node;
    size_t limit = node_options(node)->client.maxmemory_clients ? clients_memory_limit(node_clients(node)) : 0;
    size_t window = limit ? least(limit / WINDOWS_PER_LIMIT, FRAME_WINDOW) : FRAME_WINDOW;
    return channel_memory(ch) < (plenty ? window / 2 : window);
}

bool gateway_wrote_to(const struct gateway_channel *ch, const char *node)
{
    int index = peer_by_id(ch->gateway, node)->index;
    return index < ch->contacts_n && ch->contacts[index].wrote;
}

bool gateway_may_have_strayed(const struct gateway_channel *ch)
{
    return ch->may_have_strayed;
}

static void mark_written(struct gateway_channel *ch, const struct gateway_peer *p)
{
    if (p->index >= ch->contacts_n)
        add_contacts(ch);
    ch->contacts[p->index].wrote = true;
    if (p->requests.state == LINK_DOWN)
        gateway_connect(ch->gateway->node, p->id);
}

void gateway_mark_written(struct gateway_channel *ch, int slot)
{
    const struct gateway_peer *p = peer_by_slot(ch->gateway, slot);
    if (p)
        mark_written(ch, p);
}

void gateway_mark_written_to(struct gateway_channel *ch, const char *node)
{
    mark_written(ch, peer_by_id(ch->gateway, node));
}

void gateway_cancel(struct gateway_channel *ch, const void *ctx)
{
    for (struct forward_request *r = ch->queue.first; r; r = r->next)
        if (((struct request *)r)->ctx == ctx)
            ((struct request *)r)->done = NULL;
}

void channel_unwatch(struct gateway_channel *ch)
{
    for (int i = 0; i < ch->contacts_n; i++)
        if (ch->contacts[i].lane)
            lane_send(ch->contacts[i].lane, FRAME_UNWATCH, 0, BYTES(""));
}

/* ---- requests ---- */

size_t request_command_size(int argc, const struct bytes *argv)
{
    size_t size = strlen("*\r\n") + num_digits10((uint64_t)argc);
    for (int i = 0; i < argc; i++)
        size += strlen("$\r\n\r\n") + num_digits10(argv[i].n) + argv[i].n;
    return size;
}

void request_put_length(struct request *r, char type, size_t n)
{
    char line[32] = { type };
    request_put(r, bytes_of(line, 1 + num_format_u64(line + 1, n)));
    request_put(r, BYTES("\r\n"));
}

void request_put_command(struct request *r, int argc, const struct bytes *argv)
{
    request_put_length(r, '*', (size_t)argc);
    for (int i = 0; i < argc; i++) {
        request_put_length(r, '$', argv[i].n);
        request_put(r, argv[i]);
        request_put(r, BYTES("\r\n"));
    }
}

void request_put_prefix(struct request *r, struct bytes prefix, enum frame_flags meaning)
{
    uint64_t n = htole64(prefix.n);
    request_put(r, bytes_of(&n, sizeof(n)));
    request_put(r, prefix);
    r->frame_flags |= meaning;
}

struct request *request_new(size_t room, int slot, unsigned flags)
{
    struct request *r = mem_alloc(sizeof(*r) + room);
    *r = (struct request){ .forward = { .flags = flags, .slot = slot, .peer = FORWARD_NO_PEER } };
    return r;
}

static void count_queued(struct gateway_channel *ch, const struct request *first)
{
    for (const struct forward_request *r = &first->forward; r; r = r->next) {
        ch->pipelined += ((const struct request *)r)->pipelined;
        ch->gateway->stats.queued_bytes += r->size;
    }
}

void channel_submit(struct gateway_channel *ch, struct request *r)
{
    if (!ch->client) {
        ASSERT(!r->share);
        mem_free(r);
        return;
    }
    if (ch->outdated && !client_is_closing(ch->client))
        update_identity(ch);
    count_queued(ch, r);
    read_clock(ch->gateway);
    forward_submit(&ch->queue, &r->forward);
    if (r->forward.size > FRAME_PIECE_MAX)
        client_memory_changed(ch->client);
    schedule(ch);
}

void channel_prepend(struct gateway_channel *ch, struct request *r, msec_t arrived)
{
    count_queued(ch, r);
    forward_prepend(&ch->queue, &r->forward, arrived);
}

static bool needs_locks(void *unused, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    (void)unused, (void)argc, (void)argv;
    return (cmd->row->flags & CMD_NOSCRIPT) && !command_is_exec(cmd);
}

/* `cmd` may be NULL. */
static void note_read(struct gateway_channel *ch, struct request *r, const struct command_entry *cmd, int argc,
                      const struct bytes *argv)
{
    bool writes = (r->forward.flags & FORWARD_WRITES) && !(cmd && instruction_sorts_without_store(cmd, argc, argv));
    if (!cmd || writes || !ch->client || !gateway_is_running(ch->gateway) ||
        (command_is_exec(cmd) ? multi_any(ch->client, needs_locks, NULL) : needs_locks(NULL, cmd, argc, argv)))
        return;
    r->reads_shards = gateway_slots_of(ch->client, cmd, argc, argv).several_shards;
    if (r->reads_shards)
        r->forward.flags |= FORWARD_ALONE;
}

void channel_pipeline(struct gateway_channel *ch, const struct gateway_request *q, int slot, unsigned flags)
{
    struct request *r = request_new(request_size_of(q), slot, flags);
    r->pipelined = true;
    if (flags & FORWARD_PINNED)
        r->forward.peer = PEER_SELF;
    else if (q->slot < 0)
        note_read(ch, r, q->cmd, q->argc, q->argv);
    request_put_copy(r, q);
    channel_submit(ch, r);
}

static struct bytes payload_of(const struct forward_request *r)
{
    return bytes_of(((const struct request *)r)->payload, r->size);
}

/* A batch takes one round trip less if the gateway's own node coordinates it. */
static bool leads_better(struct gateway *g, const struct forward_request *r, const struct forward_request *leader)
{
    const struct gateway_peer *self = g->peers[PEER_SELF];
    if (!(r->flags & leader->flags & FORWARD_WRITES))
        return r->flags & FORWARD_WRITES;
    return peer_by_slot(g, r->slot) == self && peer_by_slot(g, leader->slot) != self;
}

/* Each change of shard costs a round trip, but a batch with writes costs locks and records. Returns the request that
 * leads the batch to its coordinator, which is a write if there is one, or NULL if a batch is not worthwhile. */
static const struct forward_request *choose_leader(struct gateway *g, const struct forward_request *first, unsigned n)
{
    enum { READ_CHANGES_MIN = 2, WRITE_CHANGES_MIN = 8, SPANNING_WRITE_CHANGES = 4, BYTES_MAX = 256 * 1024 };
    const struct forward_request *leader = first, *previous = first, *r = first;
    size_t parts = 0, changes = 0, bytes = 0;
    for (; n > 0; n--, r = r->next) {
        if (r->flags & FORWARD_DEFERRABLE)
            continue;
        if (leads_better(g, r, leader))
            leader = r;
        if (r->flags & FORWARD_SPANS)
            changes += r->flags & FORWARD_WRITES ? SPANNING_WRITE_CHANGES : 1;
        else
            changes += peer_by_slot(g, previous->slot) != peer_by_slot(g, r->slot);
        parts++;
        bytes += r->size;
        previous = r;
    }
    size_t changes_min = leader->flags & FORWARD_WRITES ? WRITE_CHANGES_MIN : READ_CHANGES_MIN;
    return parts > 1 && changes >= changes_min && bytes <= BYTES_MAX ? leader : NULL;
}

/* The note of a batch has all of its parts, and its request is a copy of the leader. */
static struct forward_request *on_merge(struct forward *f, unsigned n)
{
    struct gateway_channel *ch = (struct gateway_channel *)f;
    const struct forward_request *leader =
        gateway_is_running(ch->gateway) ? choose_leader(ch->gateway, f->first, n) : NULL;
    if (!leader)
        return NULL;
    struct buf note = BUF_INIT(BUF_UNLIMITED);
    const struct forward_request *r = f->first;
    for (unsigned i = 0; i < n; i++, r = r->next)
        if (!(r->flags & FORWARD_DEFERRABLE))
            (void)buf_append(&note, payload_of(r));
    struct request *batch = request_new(sizeof(uint64_t) + note.n + leader->size, leader->slot, 0);
    request_put_prefix(batch, buf_bytes(&note), FRAME_NOTED);
    request_put(batch, payload_of(leader));
    buf_done(&note);
    batch->merged = (uint16_t)n;
    batch->pipelined = true;
    batch->reads_shards = !(leader->flags & FORWARD_WRITES);
    ch->pipelined++;
    ch->gateway->stats.queued_bytes += batch->forward.size;
    return &batch->forward;
}

static struct request *ask_begin(const struct gateway_ask *ask, size_t room)
{
    unsigned flags = FORWARD_PARALLEL | (ask->flags & GATEWAY_WRITES ? FORWARD_WRITES : 0) |
                     (ask->flags & GATEWAY_BLOCKS ? FORWARD_BLOCKS : 0) | (ask->node ? FORWARD_PINNED : 0);
    struct request *r =
        request_new(sizeof(uint64_t) + room + request_command_size(ask->argc, ask->argv), ask->slot, flags);
    r->done = ask->done;
    r->ctx = ask->ctx;
    r->frame_flags = ask->flags & GATEWAY_UNCHECKED ? FRAME_UNCHECKED : 0;
    return r;
}

static void ask_end(struct gateway_channel *ch, const struct gateway_ask *ask, struct request *r)
{
    request_put_command(r, ask->argc, ask->argv);
    if (r->frame_flags)
        r->forward.flags |= FORWARD_ALONE;
    if (ask->node && gateway_is_running(ch->gateway))
        r->forward.peer = peer_by_id(ch->gateway, ask->node)->index;
    ch->outdated |= !ch->queue.first;
    channel_submit(ch, r);
}

void gateway_ask(struct gateway_channel *ch, const struct gateway_ask *ask)
{
    struct request *r = ask_begin(ask, ask->note.n);
    r->confidential = ask->flags & GATEWAY_CONFIDENTIAL;
    if (ask->note.n)
        request_put_prefix(r, ask->note, FRAME_NOTED);
    if (!ask->node && ask->argc > 2)
        note_read(ch, r, command_resolve_whole(ask->argv, ask->argc), ask->argc, ask->argv);
    ask_end(ch, ask, r);
}

void channel_ask_exec(struct gateway_channel *ch, const struct gateway_ask *ask, struct bytes watches)
{
    struct command_entry *cmd;
    const struct kept *k;
    size_t room = watches.n;
    for (int i = 0; (k = multi_at(ch->client, i, &cmd)); i++)
        room += request_command_size(k->argc, k->argv);
    struct request *r = ask_begin(ask, room);
    request_put_prefix(r, watches, FRAME_EXEC);
    if (!watches.n)
        note_read(ch, r, command_resolve_whole(ask->argv, ask->argc), ask->argc, ask->argv);
    for (int i = 0; (k = multi_at(ch->client, i, &cmd)); i++)
        if (!front_keeps_queued(cmd))
            request_put_command(r, k->argc, k->argv);
    ask_end(ch, ask, r);
}
