/* Order, retries and timeouts of forwarded requests (see forward.h). */
#include "cluster/gateway/forward.h"

#include "cluster/gateway/frame.h"
#include "common/assert.h"
#include "common/memory/alloc.h"

enum { WAITING, SENT, DONE };

enum {
    REDIRECTS_FREE = 3,  /* are followed without a pause */
    PAUSE_SHIFT_MAX = 5, /* Pauses double up to 32 ms. */
    BATCH_MAX = 128,     /* requests */
};

void forward_init(struct forward *f, const struct forward_driver *driver)
{
    *f = (struct forward){ .driver = driver, .window = FORWARD_WINDOW_MAX };
}

struct forward_request *forward_clear(struct forward *f)
{
    struct forward_request *all = f->first;
    for (struct forward_request *r = all; r; r = r->next) {
        if (r->state == SENT)
            *r->lane = (struct forward_lane){ 0 };
        mem_free((char *)r->reply.p);
    }
    forward_init(f, f->driver);
    return all;
}

static void hold_behind_bundle(struct forward_request *share)
{
    while (!(share->flags & FORWARD_LAST_SHARE))
        share = share->next;
    share->flags |= FORWARD_BARRIER;
}

static void settle(struct forward_request *r, enum forward_outcome outcome)
{
    ASSERT(r->state != DONE); /* Each request gets exactly one outcome. */
    r->state = DONE;
    r->outcome = (uint8_t)outcome;
    if ((r->flags & FORWARD_SHARE) && outcome != FORWARD_REPLIED)
        hold_behind_bundle(r);
}

static void pause_for(struct forward *f, unsigned shift)
{
    f->retry_at = f->driver->now + (1 << (shift < PAUSE_SHIFT_MAX ? shift : PAUSE_SHIFT_MAX));
}

/* ---- sending ---- */

/* Such a request travels alone, because the slot map would send its neighbors elsewhere. */
static bool is_redirected(const struct forward_request *r)
{
    return r->peer != FORWARD_NO_PEER && !(r->flags & FORWARD_PINNED);
}

static bool may_join(const struct forward *f, const struct forward_lane *lane, const struct forward_request *r)
{
    if (is_redirected(r) || lane->bytes >= FRAME_WINDOW)
        return false;
    if (lane->first && ((r->flags | lane->first->flags) & FORWARD_ALONE))
        return false;
    return lane == f->only_lane ||
           ((r->flags & FORWARD_PARALLEL) && f->all_parallel && f->map_version == f->driver->map_version);
}

static void send_on(struct forward *f, struct forward_lane *lane, struct forward_request *r)
{
    ASSERT(r->state == WAITING);
    ASSERT(!f->in_flight || (!f->draining && (lane == f->only_lane || (r->flags & FORWARD_PARALLEL))));
    if (f->in_flight++ == 0) {
        f->only_lane = lane;
        f->all_parallel = true;
        f->map_version = f->driver->map_version;
        f->draining = is_redirected(r);
    } else if (lane != f->only_lane) {
        f->only_lane = NULL;
    }
    f->all_parallel &= (r->flags & FORWARD_PARALLEL) != 0;
    r->state = SENT;
    r->sent = f->driver->now;
    r->lane = lane;
    r->next_in_lane = NULL;
    *(lane->first ? &lane->last->next_in_lane : &lane->first) = r;
    lane->last = r;
    lane->bytes += r->size;
    f->driver->send(f, lane, r, lane->first == r);
}

/* Returns false if the request has to wait. */
static bool try_send(struct forward *f, struct forward_request *r)
{
    if (f->retry_at || (f->in_flight && (f->draining || f->in_flight >= f->window)))
        return false;
    bool is_share = r->flags & FORWARD_SHARE, hopeless = is_share && r->map_version != f->driver->map_version;
    struct forward_lane *lane = hopeless ? NULL : f->driver->route(f, r, &hopeless);
    if (hopeless || (is_share && !lane))
        settle(r, FORWARD_FAILED);
    else if (!lane)
        pause_for(f, PAUSE_SHIFT_MAX);
    else if (f->in_flight == 0 || may_join(f, lane, r))
        send_on(f, lane, r);
    return r->state != WAITING;
}

static void offer_batch(struct forward *f)
{
    unsigned flags = 0, n = 0;
    for (struct forward_request *r = f->first; r && n < BATCH_MAX; r = r->next, n++) {
        if (!(r->flags & (FORWARD_MERGEABLE | FORWARD_DEFERRABLE)) || r->state != WAITING)
            break;
        flags |= r->flags;
        r->flags &= ~(unsigned)FORWARD_MERGEABLE;
    }
    struct forward_request *batch = n > 1 ? f->driver->merge(f, n) : NULL;
    if (!batch)
        return;
    batch->flags = FORWARD_BARRIER | (flags & FORWARD_WRITES);
    batch->arrived = f->first->arrived;
    batch->next = f->first;
    f->first = f->cursor = batch;
    f->bytes += batch->size;
}

static void send_from_cursor(struct forward *f)
{
    for (struct forward_request *r; (r = f->cursor); f->cursor = r->next)
        if ((r->state == WAITING ? !try_send(f, r) : r->outcome == FORWARD_UNKNOWN) || (r->flags & FORWARD_BARRIER))
            return;
}

static void send_waiting(struct forward *f)
{
    if (f->in_flight == 0 && f->first && (f->first->flags & FORWARD_MERGEABLE))
        offer_batch(f);
    send_from_cursor(f);
}

/* Returns the last request of the list. */
static struct forward_request *admit(struct forward *f, struct forward_request *r, msec_t arrived)
{
    for (;; r = r->next) {
        r->arrived = arrived;
        r->map_version = f->driver->map_version;
        f->bytes += r->size;
        if (!r->next)
            return r;
    }
}

void forward_submit(struct forward *f, struct forward_request *r)
{
    if (!f->first && !f->retry_at && (r->flags & FORWARD_LINGERS))
        f->retry_at = f->driver->now;
    *(f->first ? &f->last->next : &f->first) = r;
    f->last = admit(f, r, f->driver->now);
    if (f->cursor)
        return;
    f->cursor = r;
    send_from_cursor(f);
}

void forward_prepend(struct forward *f, struct forward_request *r, msec_t arrived)
{
    struct forward_request *last = admit(f, r, arrived);
    last->next = f->first;
    if (!f->first)
        f->last = last;
    f->first = f->cursor = r;
}

void forward_preset(struct forward_request *r, enum forward_outcome outcome, struct bytes reply)
{
    settle(r, outcome);
    if (reply.n)
        r->reply = bytes_of(mem_dup(reply.p, reply.n), reply.n);
}

/* ---- answers ---- */

static void finish_first(struct forward *f, struct bytes reply)
{
    struct forward_request *r = f->first;
    ASSERT(r->state == DONE);
    f->first = r->next;
    f->bytes -= r->size;
    if (f->cursor == r)
        f->cursor = r->next;
    f->driver->finish(f, r, r->outcome, reply);
}

static void take_reply(struct forward *f, struct forward_request *r, struct bytes reply)
{
    forward_preset(r, FORWARD_REPLIED, r == f->first ? BYTES("") : reply);
    if (r == f->first)
        finish_first(f, reply);
}

void forward_answer_merged(struct forward *f, struct forward_request *r, struct bytes reply)
{
    ASSERT(r->state == WAITING && !(r->flags & FORWARD_DEFERRABLE));
    ASSERT(r == f->first || (f->first->flags & FORWARD_DEFERRABLE)); /* Nothing else may be overtaken. */
    take_reply(f, r, reply);
}

static void advance(struct forward *f)
{
    while (f->first && f->first->state == DONE) {
        struct bytes reply = f->first->reply;
        finish_first(f, reply);
        mem_free((char *)reply.p);
    }
    send_waiting(f);
}

static struct forward_request *take_sent(struct forward *f, struct forward_lane *lane)
{
    struct forward_request *r = lane->first;
    ASSERT(r);
    ASSERT(r->state == SENT);
    lane->first = r->next_in_lane;
    lane->bytes -= r->size;
    f->in_flight--;
    return r;
}

void forward_replied(struct forward *f, struct forward_lane *lane, struct bytes reply)
{
    struct forward_request *r = take_sent(f, lane);
    f->replied_at = f->driver->now;
    f->window += f->window < FORWARD_WINDOW_MAX;
    take_reply(f, r, reply);
    advance(f);
}

/* As after a refusal, the session refuses the requests behind it. */
void forward_stopped(struct forward *f, struct forward_lane *lane, struct bytes reply)
{
    ASSERT(lane->first->flags & FORWARD_SHARE);
    hold_behind_bundle(lane->first);
    f->cursor = f->first;
    f->draining = true;
    forward_replied(f, lane, reply);
}

/* The window starts small again. Otherwise each refusal in a long pipeline would resend all of it. */
static struct forward_request *take_back(struct forward *f, struct forward_lane *lane, enum forward_refusal why,
                                         int peer)
{
    struct forward_request *r = take_sent(f, lane);
    r->state = WAITING;
    f->cursor = f->first;
    f->draining = true;
    f->window = 1;
    if (why == FORWARD_BEHIND && !(r->flags & FORWARD_SHARE))
        return r;
    if (r->flags & FORWARD_PINNED) {
        settle(r, FORWARD_FAILED);
        return r;
    }
    r->peer = peer;
    r->asking = why == FORWARD_ASK && peer != FORWARD_NO_PEER;
    if (peer == FORWARD_NO_PEER || r->attempts >= REDIRECTS_FREE)
        pause_for(f, r->attempts);
    r->attempts += r->attempts < UINT8_MAX;
    return r;
}

void forward_refused(struct forward *f, struct forward_lane *lane, enum forward_refusal why, int peer)
{
    (void)take_back(f, lane, why, peer);
    advance(f);
}

/* Even a read cannot be repeated if a write shares its lane, because it could see the effect of a later write. */
static void empty_lane(struct forward *f, struct forward_lane *lane, bool orderly)
{
    bool unknown = false;
    for (const struct forward_request *r = lane->first; r && !orderly; r = r->next_in_lane)
        unknown |= (r->flags & FORWARD_WRITES) != 0;
    while (lane->first) {
        struct forward_request *r = take_back(f, lane, FORWARD_LATER, FORWARD_NO_PEER);
        if (unknown && r->state == DONE) /* take_back has failed it, because it cannot go to another node. */
            r->outcome = FORWARD_UNKNOWN;
        else if (unknown)
            settle(r, FORWARD_UNKNOWN);
    }
}

void forward_lost(struct forward *f, struct forward_lane *lane, bool orderly)
{
    empty_lane(f, lane, orderly);
    advance(f);
}

bool forward_awaits_write(const struct forward *f)
{
    for (const struct forward_request *r = f->first; r; r = r->next)
        if (r->state != WAITING && (r->flags & FORWARD_WRITES))
            return true;
    return false;
}

/* ---- time ---- */

/* Only the first request can time out. The time that it spent behind requests that got replies does not count. */
static msec_t first_deadline(const struct forward *f)
{
    const struct forward_request *r = f->first;
    if (!r || (r->state == SENT && (r->flags & FORWARD_BLOCKS)))
        return INT64_MAX;
    if (r->state == DONE)
        return f->driver->now;
    msec_t since = r->state == SENT ? r->sent : r->arrived;
    return (since > f->replied_at ? since : f->replied_at) + f->driver->timeout_ms;
}

msec_t forward_deadline(const struct forward *f)
{
    msec_t deadline = first_deadline(f);
    return f->retry_at && f->retry_at < deadline ? f->retry_at : deadline;
}

void forward_progressed(struct forward *f)
{
    f->replied_at = f->driver->now;
}

void forward_wake(struct forward *f)
{
    if (f->retry_at)
        f->retry_at = f->driver->now;
}

/* For a request that has been taken back from its lane, and would otherwise wait for another timeout. */
static void time_out(struct forward_request *r)
{
    if (r->state == WAITING)
        settle(r, FORWARD_TIMED_OUT);
    else if ((r->flags & FORWARD_SHARE) && r->outcome == FORWARD_FAILED)
        r->outcome = FORWARD_TIMED_OUT;
}

void forward_tick(struct forward *f)
{
    if (f->retry_at <= f->driver->now)
        f->retry_at = 0;
    advance(f);
    while (first_deadline(f) <= f->driver->now) {
        struct forward_request *r = f->first;
        if (r->state == SENT) {
            empty_lane(f, r->lane, false);
            for (struct forward_request *sent = r; sent; sent = sent->next_in_lane)
                time_out(sent);
            f->driver->abandon(f, r->lane);
        } else if (r->state == WAITING) {
            settle(r, FORWARD_TIMED_OUT);
        }
        f->retry_at = 0; /* The next request may be for a healthy shard. */
        advance(f);
    }
}
