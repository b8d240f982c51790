/* Moves connections between the backend and the lanes, and turns their output into orders (see lanes.h).
 *
 * A lane looks like the kernel: it gets at most one send per connection, and reports the bytes that it has sent. A
 * visit counts in c->inflight, so the descriptor and the output outlive it. */
#include "server/loop/lanes_inner.h"

#include "common/assert.h"
#include "common/sizes.h"
#include "server/loop/backend.h"
#include "server/loop/secure.h"

enum {
    SETTLED = 16, /* events before a new connection is lent; moving one costs as much as several requests */
    QUIET_BYTES = LANE_SEAL_BYTES, /* The end of a larger send wakes the loop, which can then free the memory. */
    DELAYED_MAX = 1024 * 1024,     /* With more, the loop produces output faster than the lane sends it. */
    CHURN_ODDS = 4,
};

static struct dock *dock_of(const struct conn *c)
{
    return &c->io->lanes->docks[c->lane - 1];
}

static struct visit *visit_of(const struct conn *c)
{
    return &dock_of(c)->visits[c->seat];
}

static bool churns_now(struct lanes *all)
{
    return all->mode == LANES_CHURN && prng_u64(&all->churn) % CHURN_ODDS == 0;
}

/* Links between nodes stay at home, so that replicas get their stream before any reply is handed over. */
static bool is_ordinary_client(const struct conn *c)
{
    const uint32_t unusual = CONN_CLOSING | CONN_FINISHING | CONN_LINGERING | CONN_EOF | CONN_CONNECTING | CONN_PAUSED |
                             CONN_THROTTLED | CONN_BEHIND | CONN_FIRST | CONN_QUIET;
    return (c->flags & (unusual | CONN_CLIENT)) == CONN_CLIENT && !c->into_n && !c->io->stopping;
}

static bool is_new_in_period(struct conn *c)
{
    bool is_new = c->period != c->io->lanes->period;
    c->period = c->io->lanes->period;
    return is_new;
}

/* ---- seats ---- */

static void visit_begin(struct conn *c, unsigned lane)
{
    struct lanes *all = c->io->lanes;
    struct dock *d = &all->docks[lane];
    unsigned seat = d->guests < d->seats_used ? d->free_seat : d->seats_used++;
    d->free_seat = d->visits[seat].next_free;
    d->visits[seat] = (struct visit){ .conn = c };
    d->guests++;
    all->guests++;
    c->lane = (uint8_t)(lane + 1);
    c->seat = (uint16_t)seat;
    c->flags |= CONN_LEAVING;
}

void visit_hold_replies(struct conn *c)
{
    struct visit *v = visit_of(c);
    c->io->lanes->replicas_away += !v->holds_replies;
    v->holds_replies = true;
    visit_recall(c);
}

static void release_replies(struct io *io)
{
    for (uint32_t i = 0; i < io->n_slots; i++)
        if (io->slots[i].conn && (io->slots[i].conn->flags & CONN_CLIENT))
            conn_attend(io->slots[i].conn);
}

void visit_end(struct conn *c)
{
    struct lanes *all = c->io->lanes;
    struct dock *d = dock_of(c);
    if (visit_of(c)->holds_replies && --all->replicas_away == 0)
        release_replies(c->io);
    *visit_of(c) = (struct visit){ .next_free = (uint16_t)d->free_seat };
    d->free_seat = c->seat;
    d->guests--;
    all->guests--;
    c->lane = 0;
    c->flags &= ~(uint32_t)(CONN_LEAVING | CONN_AWAY);
}

/* ---- orders ---- */

static struct order *add_order(const struct conn *c, enum order_kind kind)
{
    struct dock *d = dock_of(c);
    struct order *o = lane_order_at(d->lane, d->orders_end++);
    o->seat = c->seat;
    o->kind = (uint16_t)kind;
    return o;
}

void visit_recall(struct conn *c)
{
    struct visit *v = visit_of(c);
    if (v->is_ending)
        return;
    v->is_ending = v->is_recalled = true;
    (void)add_order(c, ORDER_RETURN);
}

bool visit_is_ending(const struct conn *c)
{
    return visit_of(c)->is_ending;
}

size_t visit_delayed_bytes(const struct conn *c)
{
    return visit_of(c)->delayed;
}

static void await_send(struct conn *c, struct visit *v)
{
    c->io->lanes->awaited += !v->is_awaited;
    v->is_awaited = true;
}

/* If the queue of pieces is full, the send has only its first piece, and the others follow later. */
static unsigned pieces_that_fit(const struct conn *c, const struct dock *d)
{
    if (c->out.n - c->out.head == 1)
        return 1;
    size_t used = d->pieces_end - atomic_load_explicit(&d->lane->pieces_freed, memory_order_acquire);
    return used < LANE_PIECES ? (unsigned)least(LANE_PIECES - used, OUT_IOV_MAX) : 1;
}

static void order_send(struct conn *c, struct dock *d, struct visit *v)
{
    struct iovec pieces[OUT_IOV_MAX];
    unsigned most = pieces_that_fit(c, d), n = out_iovec(c, pieces, most);
    struct order *o = add_order(c, ORDER_SEND);
    o->n_pieces = n;
    o->piece = pieces[0];
    if (n > 1) {
        memcpy(&d->lane->pieces[d->pieces_end % LANE_PIECES], pieces, n * sizeof(*pieces));
        d->pieces_end += n;
    }
    c->flags |= CONN_SENDING;
    if (c->out.bytes >= QUIET_BYTES || c->out.n - c->out.head > most)
        await_send(c, v);
}

static void attend_away(struct conn *c)
{
    struct dock *d = dock_of(c);
    struct visit *v = visit_of(c);
    d->active += is_new_in_period(c);
    if (!is_ordinary_client(c) || v->delayed > DELAYED_MAX)
        c->calm = LANES_UNSETTLED;
    v->delayed = v->is_stuck ? 0 : conn_sendable(c);
    if (c->flags & CONN_SENDING)
        await_send(c, v);
    else if (v->delayed && !v->is_ending)
        order_send(c, d, v);
    if (!v->is_ending && (c->calm == LANES_UNSETTLED || d->to_recall || churns_now(c->io->lanes))) {
        d->to_recall -= d->to_recall > 0;
        visit_recall(c);
    }
}

/* ---- leaving ---- */

static bool can_leave(const struct conn *c)
{
    return is_ordinary_client(c) && !(c->flags & CONN_SENDING) && (!c->secure || secure_is_idle(c));
}

static bool is_wanted_away(struct lanes *all, const struct conn *c)
{
    if (all->mode == LANES_ON_DEMAND)
        return all->to_lend && c->calm >= SETTLED;
    if (all->mode == LANES_ALWAYS ? c->calm < 0 : !churns_now(all))
        return false;
    all->target = (all->target + 1) % all->allowed;
    return true;
}

/* Returns true if the connection has begun to leave. */
static bool attend_at_home(struct conn *c)
{
    struct lanes *all = c->io->lanes;
    if (!can_leave(c)) {
        if (c->bytes_sent) /* A TLS handshake says nothing about the requests that follow it. */
            c->calm = LANES_UNSETTLED;
        return false;
    }
    all->active += is_new_in_period(c);
    c->calm = (int8_t)(c->calm + (c->calm < SETTLED));
    if (!is_wanted_away(all, c) || !dock_room(&all->docks[all->target]))
        return false;
    all->to_lend -= all->to_lend > 0;
    visit_begin(c, all->target);
    return true;
}

static void leave(struct conn *c)
{
    c->io->ops->cancel(c);
    c->flags = (c->flags & ~(uint32_t)CONN_LEAVING) | CONN_AWAY;
    c->inflight++;
    c->io->stats.lent++;
    struct order *o = add_order(c, ORDER_TAKE);
    o->take.secure = c->secure;
    o->take.fd = c->fd;
}

static bool waits_for_replica(const struct conn *c)
{
    return c->io->lanes->replicas_away && (c->flags & (CONN_CLIENT | CONN_FIRST)) == CONN_CLIENT &&
           !(c->lane && visit_of(c)->holds_replies);
}

bool visit_attend(struct conn *c)
{
    if (waits_for_replica(c))
        return true; /* release_replies asks again. */
    if (!(c->flags & CONN_AWAY)) {
        if (c->lane && (!(c->flags & CONN_LEAVING) || !can_leave(c))) {
            visit_end(c);
            return false;
        }
        /* The backend cancels a receive that is in the kernel, and the end of that brings the connection here again. */
        if ((!c->lane && !attend_at_home(c)) || c->inflight)
            return false;
        leave(c);
    }
    attend_away(c);
    return true;
}

/* ---- notes ---- */

static void on_sent(struct conn *c, struct visit *v, size_t n)
{
    struct io *io = c->io;
    io->lanes->awaited -= v->is_awaited;
    v->is_awaited = false;
    v->delayed = excess(v->delayed, n);
    c->flags &= ~(uint32_t)CONN_SENDING;
    if (n == 0)
        return;
    io->stats.write_events++;
    io->stats.threaded_writes++;
    conn_sent_plain(c, n);
}

/* The end of the input takes effect in order with the other notes, so that no job goes to a client that has left. */
static void on_stuck(struct conn *c, struct visit *v, int why)
{
    c->calm = LANES_UNSETTLED;
    v->is_ending = v->is_stuck = true;
    v->delayed = 0; /* From now on, the output waits for the peer. */
    if (c->flags & CONN_SENDING)
        await_send(c, v);
    if (why == STUCK_AT_EOF && conn_reads(c)) /* Otherwise the backend finds it when the connection reads again. */
        conn_eof(c);
    else if (why && why != STUCK_AT_EOF)
        conn_end(c, why);
}

static void come_back(struct conn *c)
{
    c->flags &= ~(uint32_t)CONN_AWAY;
    c->inflight--;
    if (!(c->flags & CONN_CLOSING)) /* Otherwise conns_settle ends the visit. */
        conn_returned(c);
}

void visit_take_note(struct dock *d, const struct note *note)
{
    struct visit *v = &d->visits[note->seat];
    struct conn *c = v->conn;
    switch ((enum note_kind)note->kind) {
    case NOTE_INPUT:
        d->reads++;
        c->io->stats.threaded_reads++;
        (void)conn_deliver_plain(c, (const char *)(note + 1), note->n);
        return;
    case NOTE_SENT:
        on_sent(c, v, note->n);
        break;
    case NOTE_STUCK:
        on_stuck(c, v, (int)note->n);
        break;
    case NOTE_RETURNED:
        v->is_recalled = false;
        break;
    }
    if (v->is_ending && !v->is_recalled && !(c->flags & CONN_SENDING))
        come_back(c);
}
