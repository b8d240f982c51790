/* Applies the reply fence (common/fence.h) to connections.
 *
 * While the fence is on, a client's connection has CONN_FENCED and sends only the bytes that the fence has cleared.
 * Output that nobody has submitted therefore never leaves, whichever code wrote it. */
#include "server/loop/loop.h"

#include <errno.h>

static uint64_t id_of(const struct conn *c)
{
    return (uint64_t)c->generation << 32 | c->index;
}

/* NULL if the connection has gone, or is no longer fenced. */
static struct conn *conn_of_entry(struct io *io, const struct fence_entry *e)
{
    struct conn *c = conn_of(io, (uint32_t)e->conn, (uint32_t)(e->conn >> 32));
    return c && (c->flags & CONN_FENCED) ? c : NULL;
}

/* Requests can be much larger than their replies, so the size of the uncommitted stream counts as well. */
static void throttle(struct conn *c, const struct fence_state *s)
{
    enum { UNCOMMITTED_MAX = 4 * 1024 * 1024 };
    bool behind = s->offset != FENCE_UNKNOWN && s->offset - UNCOMMITTED_MAX > s->commit;
    bool full = c->fence.entries && (behind || fence_is_full(&c->fence));
    c->flags = full ? c->flags | CONN_THROTTLED : c->flags & ~(uint32_t)CONN_THROTTLED;
}

/* Short requests can take long to apply, so limits in bytes do not keep the members close. */
bool conn_awaits_commit(const struct conn *c)
{
    enum { ENTRIES_FREE = 4, DELAY_MAX_MS = 50 };
    if (c->flags & CONN_CLOSING)
        return false;
    msec_t delay = fence_delay(&c->io->fence.queue, c->io->now_monotonic / 1000);
    return (c->flags & CONN_THROTTLED) || (c->fence.entries >= ENTRIES_FREE && delay > DELAY_MAX_MS);
}

static bool has_fenced_output(const struct conn *c)
{
    return (c->flags & (CONN_FENCED | CONN_CLOSING)) == CONN_FENCED &&
           conn_out_bytes(c) > c->fence.cleared + c->fence.exempt;
}

static void abort_conn(struct conn *c)
{
    c->io->fence.aborted++;
    conn_end(c, ECONNABORTED);
}

/* What a connection has queued before it is fenced may leave. */
static void set_fenced(struct conn *c, bool on)
{
    if (has_fenced_output(c))
        abort_conn(c);
    c->flags &= ~(uint32_t)(CONN_FENCED | CONN_THROTTLED | CONN_OUTDATED | CONN_UNANSWERED);
    c->flags |= on ? CONN_FENCED : 0;
    c->fence = (struct fence_output){ .cleared = conn_out_bytes(c) };
}

static void set_all_fenced(struct io *io, bool on)
{
    for (uint32_t i = 0; i < io->n_slots; i++)
        if (io->slots[i].conn && (io->slots[i].conn->flags & CONN_CLIENT))
            set_fenced(io->slots[i].conn, on);
}

void conn_set_client(struct conn *c, bool is)
{
    c->flags = is ? c->flags | CONN_CLIENT : c->flags & ~(uint32_t)CONN_CLIENT;
    set_fenced(c, is && c->io->fence.state);
}

bool conn_exempt_output(struct conn *c, size_t from)
{
    if (!(c->flags & CONN_FENCED))
        return true;
    if (!fence_exempt(&c->fence, from, conn_out_bytes(c)))
        return false;
    c->flags &= ~(uint32_t)CONN_OUTDATED;
    return true;
}

void conn_withhold_output(struct conn *c, bool on)
{
    c->flags = on ? c->flags | CONN_WITHHELD : c->flags & ~(uint32_t)CONN_WITHHELD;
    conn_attend(c);
}

void conn_note_unanswered(struct conn *c)
{
    if (!(c->flags & CONN_FENCED))
        return;
    c->flags |= CONN_UNANSWERED;
    conn_attend(c);
}

static void clear(struct conn *c, const struct fence_entry *e, const struct fence_state *s)
{
    fence_clear(&c->fence, e);
    throttle(c, s);
    conn_attend(c);
    if (c->flags & CONN_BEHIND)
        io_wake(c->io);
}

static void release(struct io *io, const struct fence_state *s)
{
    for (struct fence_entry e; fence_release(&io->fence.queue, s, &e);) {
        struct conn *c = conn_of_entry(io, &e);
        if (c)
            clear(c, &e, s);
    }
}

static struct fence_state in_effect(const struct io *io, struct fence_state s)
{
    s.lease_until = io->fence.suspended ? 0 : s.lease_until;
    return s;
}

/* Every connection that was written to in this iteration is in io->attention. */
void fence_end_turn(struct io *io)
{
    struct fence_state s;
    io->fence.state(io->fence.ctx, &s);
    s = in_effect(io, s);
    release(io, &s);
    for (size_t i = 0; i < io->attention.n; i++) {
        struct conn *c = io->attention.v[i];
        if ((c->flags & (CONN_FENCED | CONN_CLOSING)) != CONN_FENCED)
            continue;
        if (c->flags & CONN_OUTDATED) {
            abort_conn(c);
            continue;
        }
        fence_submit(&io->fence.queue, &s, id_of(c), &c->fence, c->out.bytes);
        if (c->flags & CONN_UNANSWERED)
            fence_submit_unanswered(&io->fence.queue, &s, id_of(c), &c->fence);
        c->flags &= ~(uint32_t)CONN_UNANSWERED;
        throttle(c, &s);
    }
}

uint64_t io_fence_reset(struct io *io, const struct fence_state *last)
{
    io->stats.fence_resets++;
    uint64_t before = io->fence.aborted;
    const struct fence_state s = in_effect(io, *last);
    release(io, &s);
    for (struct fence_entry e; fence_drop(&io->fence.queue, &e);) {
        struct conn *c = conn_of_entry(io, &e);
        if (c && e.bytes == 0)
            clear(c, &e, &s);
        else if (c && has_fenced_output(c))
            abort_conn(c);
    }
    for (size_t i = 0; i < io->attention.n; i++) {
        struct conn *c = io->attention.v[i];
        if (!has_fenced_output(c) || (c->flags & CONN_OUTDATED))
            continue;
        if (fence_is_open(&s))
            fence_submit(&io->fence.queue, &s, id_of(c), &c->fence, conn_out_bytes(c));
        else
            c->flags |= CONN_OUTDATED; /* not closed yet: the running command may still exempt its reply */
    }
    return io->fence.aborted - before;
}

void io_fence_begin(struct io *io, void (*state)(void *ctx, struct fence_state *ret), void *ctx)
{
    io->fence.state = state;
    io->fence.ctx = ctx;
    set_all_fenced(io, true);
}

void io_fence_end(struct io *io)
{
    io->fence.state = NULL;
    set_all_fenced(io, false);
    fence_done(&io->fence.queue);
}

/* While the fence is off, nothing submits the output of these connections, so it stays. */
void io_fence_suspend(struct io *io)
{
    io->fence.suspended = true;
    for (uint32_t i = 0; i < io->n_slots; i++) {
        struct conn *c = io->slots[i].conn;
        if (c && (c->flags & (CONN_CLIENT | CONN_FENCED)) == CONN_CLIENT && conn_out_bytes(c)) {
            c->flags |= CONN_FENCED;
            c->fence = (struct fence_output){ 0 };
        }
    }
}

void io_fence_resume(struct io *io, bool send)
{
    for (uint32_t i = 0; io->fence.suspended && i < io->n_slots; i++) {
        struct conn *c = io->slots[i].conn;
        if (!c || !(c->flags & CONN_FENCED))
            continue;
        if (!send && conn_out_bytes(c) > c->fence.cleared)
            conn_end(c, ECONNABORTED);
        else if (!io->fence.state)
            c->flags &= ~(uint32_t)CONN_FENCED;
        conn_attend(c);
    }
    io->fence.suspended = false;
}

struct io_fence_stats io_fence_stats(const struct io *io)
{
    struct io_fence_stats stats = { .aborted = io->fence.aborted };
    for (uint32_t i = 0; io->fence.queue.n && i < io->n_slots; i++) {
        const struct conn *c = io->slots[i].conn;
        if (c && c->fence.held && !(c->flags & CONN_CLOSING)) {
            stats.conns++;
            stats.bytes += c->fence.held;
        }
    }
    return stats;
}
