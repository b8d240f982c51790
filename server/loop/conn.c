/* Connections: their table, their input, and how they end.
 *
 *     accepted / connected
 *            |
 *          OPEN -- conn_close_after_output, or the peer ended --> FINISHING (10 s at most)
 *            |                                                       | all output is sent
 *            | conn_close, error                   the peer ended -- + -- it did not: shut our side
 *            v                                           |                      v
 *         CLOSING <--------------------------------------+---------------- LINGERING (drops input)
 *            | nothing of it is in the kernel
 *            v
 *          freed
 *
 * LINGERING is there because closing a socket with unread input makes the kernel send RST, which
 * can destroy the last reply before the peer read it. Refused peers skip it: close_delay.c keeps their
 * sockets. The owner hears `closed` once, at the end of the turn in which CLOSING or LINGERING
 * began. A receive into the owner's own memory delays that until the kernel gave it back, and
 * conn_set_behind or conn_set_pending until the owner has executed its input. */
#include "server/loop/loop.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/resource.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/sizes.h"
#include "server/loop/backend.h"
#include "server/loop/lanes.h"
#include "server/loop/secure.h"

#define SLOT_NONE       UINT32_MAX
#define GENERATION_MASK 0xffffffu /* what a completion's tag has room for */

STATIC_ASSERT(sizeof(struct conn) <= 320, "idle connections are cheap");

struct dial {
    struct io_lookup *lookup; /* of a host name, or NULL */
    int port;
    const char *rest;   /* of the addresses */
    const char *source; /* "": any */
    char text[];        /* both */
};

/* ---- the table ---- */

static uint32_t slot_take(struct io *io)
{
    if (io->free_slot != SLOT_NONE) {
        uint32_t i = io->free_slot;
        io->free_slot = io->slots[i].next_free;
        return i;
    }
    if (io->n_slots == io->cap_slots) {
        uint32_t cap = io->cap_slots ? io->cap_slots * 2 : 64;
        ASSERT(cap > io->cap_slots);
        io->slots = mem_realloc(io->slots, cap * sizeof *io->slots);
        io->cap_slots = cap;
    }
    io->slots[io->n_slots] = (struct slot){ 0 };
    return io->n_slots++;
}

static uint32_t now_wrapping_ms(const struct conn *c)
{
    return (uint32_t)(c->io->now_monotonic / 1000);
}

struct conn *conn_new(struct io *io, int fd)
{
    struct conn *c = mem_zalloc(sizeof *c);
    c->io = io;
    c->handler = &io->clients;
    c->fd = fd;
    c->progress_at = now_wrapping_ms(c);
    out_conn_init(c);
    c->index = slot_take(io);
    struct slot *s = &io->slots[c->index];
    s->conn = c;
    c->generation = s->generation;
    return c;
}

struct conn *conn_of(struct io *io, uint32_t index, uint32_t generation)
{
    if (index >= io->n_slots)
        return NULL;
    struct slot *s = &io->slots[index];
    return s->generation == generation ? s->conn : NULL;
}

/* All have the same time, so that the last is the last to end. */
void conn_limit_time(struct conn *c)
{
    struct io *io = c->io;
    if (c->flags & CONN_TIMED)
        return;
    c->flags |= CONN_TIMED;
    c->deadline = io->now_monotonic + LOOP_FINISH_US;
    c->timed_next = NULL;
    c->timed_prev = io->timed_tail;
    *(io->timed_tail ? &io->timed_tail->timed_next : &io->timed_head) = c;
    io->timed_tail = c;
}

void conn_unlimit_time(struct conn *c)
{
    struct io *io = c->io;
    if (!(c->flags & CONN_TIMED))
        return;
    c->flags &= ~(uint32_t)CONN_TIMED;
    *(c->timed_prev ? &c->timed_prev->timed_next : &io->timed_head) = c->timed_next;
    *(c->timed_next ? &c->timed_next->timed_prev : &io->timed_tail) = c->timed_prev;
}

void conn_free(struct conn *c)
{
    struct io *io = c->io;
    ASSERT(c->inflight == 0);
    ASSERT(!(c->flags & CONN_ATTENTION));
    conn_unlimit_time(c);
    secure_free(c);
    out_conn_done(c);
    struct slot *s = &io->slots[c->index];
    s->conn = NULL;
    s->generation = (s->generation + 1) & GENERATION_MASK;
    s->next_free = io->free_slot;
    io->free_slot = c->index;
    if (c->flags & CONN_CLOSE_DELAY)
        close_delay_add(io, c->fd);
    else if (c->fd >= 0)
        (void)close(c->fd);
    mem_free(c->peer_name);
    mem_free(c->local_name);
    if (c->flags & CONN_UNIX) {
        listener_unref(c->listener);
    } else if (c->dial) {
        io_lookup_drop(c->dial->lookup);
        mem_free(c->dial);
    }
    mem_free(c);
}

void conn_vec_push(struct conn_vec *v, struct conn *c)
{
    if (v->n == v->cap) {
        v->cap = v->cap ? v->cap * 2 : 64;
        v->v = mem_realloc(v->v, v->cap * sizeof(struct conn *));
    }
    v->v[v->n++] = c;
}

void conn_attend(struct conn *c)
{
    if (c->flags & CONN_ATTENTION)
        return;
    c->flags |= CONN_ATTENTION;
    conn_vec_push(c->flags & CONN_FIRST ? &c->io->attention_first : &c->io->attention, c);
}

/* ---- how they end ---- */

static void ending_push(struct conn *c)
{
    if (c->flags & CONN_ENDING)
        return;
    c->flags |= CONN_ENDING;
    conn_vec_push(&c->io->ending, c);
}

void conn_end(struct conn *c, int err)
{
    if (c->flags & CONN_CLOSING)
        return;
    if (c->flags & CONN_LINGERING)
        c->io->lingering[c->limit]--;
    c->flags |= CONN_CLOSING;
    c->err = err;
    ending_push(c);
}

static void finish(struct conn *c)
{
    conn_limit_time(c);
    c->flags |= CONN_FINISHING;
    conn_attend(c);
    ending_push(c);
}

void conn_eof(struct conn *c)
{
    if (c->flags & CONN_CLOSING)
        return;
    c->flags |= CONN_EOF;
    if (c->secure && secure_eof(c))
        return;
    if (c->flags & CONN_LINGERING) {
        conn_end(c, 0);
    } else if ((c->flags & (CONN_OWNED | CONN_FINISHING)) == CONN_OWNED && c->handler->input_ended) {
        conn_attend(c); /* the backend stops reading */
        c->handler->input_ended(c->owner);
    } else {
        finish(c); /* replies to what it sent before are still on their way */
    }
}

void conn_close(struct conn *c)
{
    conn_end(c, 0);
}

void conn_abort(struct conn *c)
{
    (void)setsockopt(c->fd, SOL_SOCKET, SO_LINGER, &(struct linger){ .l_onoff = 1 }, sizeof(struct linger));
    conn_close(c);
}

void conn_close_after_output(struct conn *c)
{
    if (!(c->flags & (CONN_CLOSING | CONN_FINISHING)))
        finish(c);
}

void conn_close_refused(struct conn *c)
{
    c->flags |= CONN_CLOSE_DELAY;
    conn_close_after_output(c);
}

void conn_count_against(struct conn *accepted, enum conn_limit limit, size_t left)
{
    struct io *io = accepted->io;
    accepted->limit = (uint8_t)limit;
    for (struct conn *c = io->timed_head; c && io->lingering[limit] > left; c = c->timed_next)
        if (c->limit == limit && (c->flags & CONN_LINGERING))
            conn_close(c);
}

bool conn_is_closing(const struct conn *c)
{
    return c->flags & (CONN_CLOSING | CONN_FINISHING);
}

uint64_t conn_bytes_sent(const struct conn *c)
{
    return c->bytes_sent;
}

void conn_sent(struct conn *c, size_t n)
{
    if (c->secure)
        secure_sent(c, n);
    else
        conn_sent_plain(c, n);
}

void conn_sent_plain(struct conn *c, size_t n)
{
    c->io->stats.bytes_out += n;
    c->bytes_sent += n;
    if (c->flags & CONN_FENCED) /* A send that began before io_fence_suspend has bytes that were never cleared. */
        fence_sent(&c->fence, least(n, c->fence.cleared));
    out_consume(c, n);
    if (conn_out_bytes(c))
        conn_attend(c);
    else if (c->flags & CONN_FINISHING)
        ending_push(c);
}

/* All output is with the kernel: the write side ends, the peer's last bytes are waited for. */
static void output_finished(struct conn *c)
{
    if (c->secure && secure_bye(c)) {
        conn_attend(c);
        return;
    }
    if (!(c->flags & (CONN_EOF | CONN_OWNED))) /* refused */
        c->flags |= CONN_CLOSE_DELAY;
    if (c->flags & (CONN_EOF | CONN_CLOSE_DELAY)) {
        conn_end(c, 0);
        return;
    }
    c->flags |= CONN_LINGERING;
    c->io->lingering[c->limit]++;
    (void)shutdown(c->fd, SHUT_WR);
    conn_attend(c); /* a paused connection reads again, to drop */
}

static bool has_finished(const struct conn *c)
{
    const uint32_t busy = CONN_LINGERING | CONN_CLOSING | CONN_SENDING | CONN_CONNECTING | CONN_AWAY |
                          CONN_BEHIND | CONN_PENDING;
    return (c->flags & CONN_FINISHING) && !(c->flags & busy) && conn_out_bytes(c) == 0 &&
           (!c->secure || secure_is_idle(c));
}

/* Requests that have arrived run even if the peer has gone, but not if the owner or the fence closed the connection. */
static bool owner_needs_time(const struct conn *c)
{
    return (c->flags & (CONN_BEHIND | CONN_PENDING)) && c->err != 0 && c->err != ECONNABORTED;
}

static bool needs_cancel(const struct conn *c)
{
    return (c->flags & (CONN_CLOSING | CONN_CANCELLED | CONN_AWAY)) == CONN_CLOSING;
}

void conn_returned(struct conn *c)
{
    conn_attend(c);
    if (c->flags & CONN_FINISHING)
        ending_push(c);
    if (c->secure)
        secure_returned(c);
}

static bool settle(struct conn *c)
{
    if (has_finished(c))
        output_finished(c);
    bool told = false;
    if (c->flags & CONN_AWAY)
        visit_recall(c);
    else if (c->lane && (c->flags & CONN_CLOSING))
        visit_end(c);
    if (c->secure && (c->flags & (CONN_CLOSING | CONN_AWAY)) == CONN_CLOSING)
        secure_closing(c);
    if ((c->flags & CONN_OWNED) && (c->flags & (CONN_CLOSING | CONN_LINGERING)) &&
        !(c->flags & CONN_INTO_BUSY) && !owner_needs_time(c)) {
        c->flags &= ~(uint32_t)CONN_OWNED;
        c->handler->closed(c->owner, c->err);
        c->owner = NULL;
        told = true;
    }
    if (needs_cancel(c)) {
        c->flags |= CONN_CANCELLED;
        c->io->ops->cancel(c);
    }
    return told;
}

bool conns_settle(struct io *io)
{
    if (io->ending.n == 0) /* most turns */
        return false;
    bool told = false;
    for (size_t i = 0; i < io->ending.n;
         i++) /* owners that hear of an end may close others: the list grows */
        told |= settle(io->ending.v[i]);
    return told;
}

size_t io_idle_output(const struct io *io)
{
    size_t n = io->out.n_pool * (size_t)OUT_BLOCK_BYTES;
    for (size_t i = 0; i < io->ending.n; i++) {
        const struct conn *c = io->ending.v[i];
        if ((c->flags & (CONN_CLOSING | CONN_OWNED)) == CONN_CLOSING)
            n += conn_output(c).memory;
    }
    return n;
}

bool conns_sweep(struct io *io)
{
    size_t kept = 0;
    bool due = false;
    for (size_t i = 0; i < io->ending.n; i++) {
        struct conn *c = io->ending.v[i];
        bool is_due = has_finished(c) || needs_cancel(c) || ((c->flags & CONN_AWAY) && !visit_is_ending(c));
        bool unheard = (c->flags & CONN_LINGERING) && (c->flags & CONN_OWNED);
        due |= is_due;
        if ((c->flags & CONN_CANCELLED) && c->inflight == 0 && !(c->flags & CONN_OWNED)) {
            conn_free(c);
        } else if (is_due || unheard || (c->flags & CONN_CLOSING)) {
            io->ending.v[kept++] = c;
        } else {
            c->flags &= ~(uint32_t)CONN_ENDING; /* waits for its output or for its peer */
        }
    }
    io->ending.n = kept;
    return due;
}

/* The time limit is for a peer that does not read. The code that holds output back has its own limit. */
static bool waits_for_us(struct conn *c)
{
    bool is_held = conn_out_bytes(c) > 0 && conn_sendable(c) == 0;
    return is_held || (c->flags & CONN_BEHIND) || (c->secure && secure_waits_for_us(c));
}

void conns_expire(struct io *io)
{
    while (io->timed_head && io->timed_head->deadline <= io->now_monotonic) {
        struct conn *c = io->timed_head;
        conn_unlimit_time(c);
        if (waits_for_us(c))
            conn_limit_time(c);
        else
            conn_end(c, conn_out_bytes(c) || (c->secure && !secure_is_up(c)) ? ETIMEDOUT : 0);
    }
}

void conns_free(struct io *io)
{
    for (uint32_t i = 0; i < io->n_slots; i++) {
        struct conn *c = io->slots[i].conn;
        if (!c)
            continue;
        c->flags &= ~(uint32_t)CONN_ATTENTION;
        c->inflight = 0;
        conn_free(c);
    }
    mem_free(io->slots);
    mem_free(io->attention.v);
    mem_free(io->attention_first.v);
    mem_free(io->ending.v);
}

/* ---- how they begin ---- */

/* A closed connection keeps its descriptor at least until the end of the iteration, so a burst of connections that
 * displace each other can hold all descriptors. This moves *fd to the descriptor of one that no longer needs it. */
static bool reuse_closed_fd(struct io *io, int *fd)
{
    const uint32_t in_use = CONN_CLIENT | CONN_SENDING | CONN_CONNECTING | CONN_INTO_BUSY | CONN_CLOSE_DELAY |
                            CONN_AWAY;
    for (size_t i = 0; i < io->ending.n; i++) {
        struct conn *c = io->ending.v[i];
        if ((c->flags & (CONN_CLOSING | in_use)) != CONN_CLOSING || c->secure || c->fd < 0 || c->fd >= io->fd_end)
            continue;
        if (dup3(*fd, c->fd, O_CLOEXEC) < 0)
            return false;
        (void)close(*fd);
        *fd = c->fd;
        c->fd = -1;
        return true;
    }
    return false;
}

/* The system gives out the lowest free descriptor, so a high one tells that few are left. The limit may have been
 * raised since it was last read. */
static bool takes_reserve(struct io *io, int *fd)
{
    struct rlimit limit;
    if (*fd < io->fd_end || getrlimit(RLIMIT_NOFILE, &limit) < 0)
        return false;
    io->fd_end = limit.rlim_cur < INT_MAX ? (int)limit.rlim_cur - LOOP_FILES : INT_MAX;
    if (*fd < io->fd_end || close_delay_reuse_fd(io, fd) || reuse_closed_fd(io, fd))
        return false;
    listener_log_error(io, EMFILE);
    return true;
}

struct conn *conn_accepted(struct listener *l, int fd)
{
    struct io *io = l->io;
    if (io->stopping || takes_reserve(io, &fd)) {
        (void)close(fd);
        return NULL;
    }
    struct conn *c = conn_new(io, fd);
    io->stats.accepted++;
    if (l->is_unix) {
        c->flags |= CONN_UNIX | CONN_LOOPBACK | CONN_LOOPBACK_KNOWN;
        c->listener = l;
        l->refs++;
    } else {
        c->flags |= CONN_NODELAY; /* inherited from the listener */
    }
    if (l->secure)
        secure_accepted(c, l);
    else
        conn_open(c, l);
    return c;
}

void conn_open(struct conn *c, struct listener *l)
{
    struct io *io = c->io;
    void *owner = io->handler.opened(io->handler.ctx, c, l);
    if (owner) {
        c->owner = owner;
        c->flags |= CONN_OWNED;
        conn_attend(c);
    } else {
        conn_close_after_output(c);
    }
}

/* ---- connecting ---- */

static void set_tcp(int fd, int option, int value)
{
    (void)setsockopt(fd, IPPROTO_TCP, option, &value, sizeof value);
}

static struct dial *dial_new(const char *addresses, int port, const char *source_addr)
{
    size_t n = strlen(addresses) + 1, n_source = source_addr ? strlen(source_addr) : 0;
    struct dial *d = mem_zalloc(sizeof *d + n + n_source + 1);
    d->port = port;
    d->rest = memcpy(d->text, addresses, n);
    d->source = n_source ? memcpy(d->text + n, source_addr, n_source + 1) : "";
    return d;
}

/* Tries the next address with a new socket. False: there is none. */
static bool connect_next(struct conn *c)
{
    struct sockaddr_storage to;
    socklen_t n_to;
    int fd = c->dial ? addr_socket(&c->dial->rest, c->dial->port, c->dial->source, &to, &n_to) : -1;
    if (fd < 0)
        return false;
    c->io->ops->cancel(c);
    if (c->fd >= 0)
        (void)close(c->fd);
    c->fd = fd;
    c->err = 0;
    if (c->flags & CONN_NODELAY)
        set_tcp(fd, TCP_NODELAY, true);
    c->flags |= CONN_CONNECTING;
    if (c->io->ops->connect(c, (struct sockaddr *)&to, n_to) == 0)
        return true;
    c->flags &= ~(uint32_t)CONN_CONNECTING;
    return false;
}

int io_connect(struct io *io, const char *addresses, int port, const char *source_addr, bool secure, void *owner,
               struct conn **ret_conn)
{
    struct sockaddr_storage to;
    socklen_t n_to = 0;
    bool is_name = *addresses && !strchr(addresses, ' ') && lookup_is_needed(addresses);
    int fd = is_name ? -1 : addr_socket(&addresses, port, source_addr, &to, &n_to);
    if (fd < 0 && !is_name)
        return fd;
    struct conn *c = conn_new(io, fd);
    if (secure && !secure_dials(c)) {
        conn_free(c);
        return -EPROTONOSUPPORT;
    }
    c->flags |= CONN_CONNECTING | CONN_OWNED;
    c->owner = owner;
    if (*addresses)
        c->dial = dial_new(addresses, port, source_addr);
    if (is_name)
        c->dial->lookup = lookup_for_conn(c, addresses);
    int r = is_name ? 0 : io->ops->connect(c, (struct sockaddr *)&to, n_to);
    if (r < 0) {
        conn_free(c);
        return r;
    }
    *ret_conn = c;
    return 0;
}

void conn_connected(struct conn *c, int err)
{
    c->flags &= ~(uint32_t)CONN_CONNECTING;
    if ((c->flags & CONN_CLOSING) || (err && connect_next(c)))
        return;
    if (err) {
        if (c->handler->connected)
            c->handler->connected(c->owner, err);
        conn_end(c, err);
    } else if (c->secure) {
        secure_connected(c);
    } else {
        conn_up(c);
    }
}

void conn_resolved(struct conn *c, const char *addresses)
{
    c->dial->rest = addresses;
    c->flags &= ~(uint32_t)CONN_CONNECTING;
    if (!(c->flags & CONN_CLOSING) && !connect_next(c))
        conn_end(c, EHOSTUNREACH);
}

void conn_up(struct conn *c)
{
    conn_attend(c);
    if (c->handler->connected)
        c->handler->connected(c->owner, 0);
    if (c->flags & CONN_FINISHING)
        ending_push(c);
}

/* ---- input ---- */

void conn_place_told(struct conn *c, size_t n)
{
    c->into += n;
    c->into_n -= n;
    if (c->into_n == 0) {
        c->into = NULL;
        conn_attend(c);
    }
    if (conn_drops_input(c))
        return;
    c->handler->input_placed(c->owner, n);
}

static bool hand_out(struct conn *c, const char *p, size_t n)
{
    while (c->into_n && n) { /* came before the receive into place was under way */
        size_t k = n < c->into_n ? n : c->into_n;
        memcpy(c->into, p, k);
        p += k;
        n -= k;
        conn_place_told(c, k);
    }
    if (n == 0 || conn_drops_input(c))
        return false;
    c->handler->input(c->owner, bytes_of(p, n));
    return true;
}

void conn_count_input(struct io *io, size_t n)
{
    io->stats.read_events++;
    io->stats.bytes_in += n;
    io->gathered += n;
}

bool conn_deliver_plain(struct conn *c, const char *p, size_t n)
{
    conn_count_input(c->io, n);
    return conn_drops_input(c) ? false : hand_out(c, p, n);
}

bool conn_deliver(struct conn *c, const char *p, size_t n)
{
    if (!c->secure)
        return conn_deliver_plain(c, p, n);
    secure_deliver(c, p, n);
    return false;
}

bool conn_placed(struct conn *c, size_t n, const char *tail)
{
    size_t k = n < c->into_n ? n : c->into_n;
    conn_count_input(c->io, n);
    conn_place_told(c, k);
    return n > k && !conn_drops_input(c) && hand_out(c, tail, n - k);
}

static void set_low_water(struct conn *c, size_t bytes)
{
    (void)setsockopt(c->fd, SOL_SOCKET, SO_RCVLOWAT, &(int){ (int)bytes }, sizeof(int));
    c->io->stats.syscalls++;
}

/* With a small receive window, a large value waits at the sender and arrives in several rounds. Linux enlarges the
 * receive buffer to hold the low-water mark, and keeps that size when the mark is lowered. SO_RCVBUF would instead turn
 * off automatic tuning, and net.core.rmem_max often limits it to 208 KiB. */
static void widen_window(struct conn *c, size_t value_bytes)
{
    enum { MB = 1024 * 1024, VALUES_PER_WINDOW = 4, WINDOW_MB_MAX = 8 };
    size_t mb = least(value_bytes / (MB / VALUES_PER_WINDOW), WINDOW_MB_MAX);
    if (mb <= c->window_mb || (c->flags & CONN_UNIX))
        return;
    c->window_mb = (uint8_t)mb;
    set_low_water(c, mb * MB);
    set_low_water(c, 1);
}

static void receive_into(struct conn *c, char *dst, size_t n, uint8_t tail_n)
{
    ASSERT(c->into_n == 0);
    if (n == 0 || conn_drops_input(c))
        return;
    widen_window(c, n);
    c->calm = LANES_UNSETTLED; /* A lane would add two copies. */
    c->into = dst;
    c->into_n = n;
    c->tail_n = tail_n;
    conn_attend(c);
}

void conn_recv_into(struct conn *c, char *dst, size_t n)
{
    receive_into(c, dst, n, 0);
}

void conn_recv_bulk(struct conn *c, char *dst, size_t n)
{
    receive_into(c, dst, n, sizeof c->tail);
}

static void flag_set(struct conn *c, uint32_t flag, bool on)
{
    if (on == !!(c->flags & flag))
        return;
    c->flags ^= flag;
    conn_attend(c);
}

void conn_pause_input(struct conn *c, bool pause)
{
    flag_set(c, CONN_PAUSED, pause);
}

void conn_set_behind(struct conn *c, bool behind)
{
    enum { PACED_RECEIVES = 16 };
    c->paced = PACED_RECEIVES;
    flag_set(c, CONN_BEHIND, behind);
    if (behind || !(c->flags & CONN_FINISHING))
        return;
    conn_unlimit_time(c); /* The peer gets the full time to read the last replies. */
    finish(c);
}

void conn_set_pending(struct conn *c, bool pending)
{
    flag_set(c, CONN_PENDING, pending);
    if (!pending && conn_is_closing(c) && (c->flags & CONN_OWNED))
        ending_push(c);
}

void conn_unpace(struct conn *c)
{
    c->paced = 0;
}

void conn_send_first(struct conn *c, bool first)
{
    if (first)
        c->flags |= CONN_FIRST;
    else
        c->flags &= ~(uint32_t)CONN_FIRST;
    if (first && (c->flags & CONN_AWAY))
        visit_hold_replies(c);
}

void conn_send_quietly(struct conn *c, bool quietly)
{
    c->flags = quietly ? c->flags | CONN_QUIET : c->flags & ~(uint32_t)CONN_QUIET;
}

/* ---- what they are ---- */

int conn_fd(const struct conn *c)
{
    return c->fd;
}

void conn_set_owner(struct conn *c, void *owner)
{
    c->owner = owner;
}

const struct conn_handler *conn_handler(const struct conn *c)
{
    return c->handler;
}

void conn_set_handler(struct conn *c, const struct conn_handler *handler)
{
    ASSERT(handler->input && handler->closed);
    c->handler = handler;
}

static const char *name_of(struct conn *c, char **cached,
                           int (*get)(int, struct sockaddr *, socklen_t *))
{
    if (*cached)
        return *cached;
    char text[256];
    struct sockaddr_storage a = { 0 };
    socklen_t n = sizeof a;
    if (c->flags & CONN_UNIX)
        (void)snprintf(text, sizeof text, "%s:0", c->listener->path);
    else if (get(c->fd, (struct sockaddr *)&a, &n) < 0)
        (void)snprintf(text, sizeof text, "?:0");
    else
        addr_format(&a, text, sizeof text);
    *cached = mem_strdup(text);
    return *cached;
}

static int get_peer(int fd, struct sockaddr *a, socklen_t *n)
{
    return getpeername(fd, a, n);
}

static int get_local(int fd, struct sockaddr *a, socklen_t *n)
{
    return getsockname(fd, a, n);
}

const char *conn_peer_name(struct conn *c)
{
    return name_of(c, &c->peer_name, get_peer);
}

const char *conn_local_name(struct conn *c)
{
    return name_of(c, &c->local_name, get_local);
}

bool conn_is_unix(const struct conn *c)
{
    return c->flags & CONN_UNIX;
}

bool conn_is_loopback(const struct conn *c)
{
    if (!(c->flags & CONN_LOOPBACK_KNOWN)) {
        struct sockaddr_storage a = { 0 };
        socklen_t n = sizeof a;
        struct conn *known = (struct conn *)c; /* a cache */
        known->flags |= CONN_LOOPBACK_KNOWN;
        if (getpeername(c->fd, (struct sockaddr *)&a, &n) == 0 && addr_is_loopback(&a))
            known->flags |= CONN_LOOPBACK;
    }
    return c->flags & CONN_LOOPBACK;
}

void conn_keepalive(struct conn *c, int seconds)
{
    if (c->flags & CONN_UNIX)
        return;
    (void)setsockopt(c->fd, SOL_SOCKET, SO_KEEPALIVE, &(int){ seconds > 0 }, sizeof(int));
    if (seconds <= 0)
        return;
    /* Three probes, so that a dead peer is noticed after about twice the interval. */
    set_tcp(c->fd, TCP_KEEPIDLE, seconds);
    set_tcp(c->fd, TCP_KEEPINTVL, seconds / 3 > 0 ? seconds / 3 : 1);
    set_tcp(c->fd, TCP_KEEPCNT, 3);
}

void conn_ack_timeout(struct conn *c, int ms)
{
    set_tcp(c->fd, TCP_USER_TIMEOUT, ms);
}

/* gVisor answers TCP_INFO without an error, but leaves most fields zero. Linux always has a segment size. */
static bool read_tcp_info(const struct conn *c, struct tcp_info *ret_info)
{
    *ret_info = (struct tcp_info){ 0 };
    if (c->flags & CONN_UNIX)
        return false;
    if (getsockopt(c->fd, IPPROTO_TCP, TCP_INFO, ret_info, &(socklen_t){ sizeof(*ret_info) }) < 0)
        return false;
    return ret_info->tcpi_snd_mss != 0;
}

/* The first unsent byte moves whenever the kernel takes output, but not when more output is queued behind it. */
void conn_sample_progress(struct conn *c, uint64_t bytes_received)
{
    const struct out_queue *q = &c->out;
    uint32_t progress = (uint32_t)bytes_received;
    if (q->head < q->n)
        progress += q->base + q->head + (uint32_t)(uintptr_t)q->segs[q->head].p;
    if (progress == c->progress)
        return;
    c->progress = progress;
    c->progress_at = now_wrapping_ms(c);
}

/* The kernel's times are more precise than the samples, because it also sees a peer that slowly drains the socket
 * buffer. An answer to a keepalive probe is an acknowledgment too, so those count only while output waits. */
msec_t conn_silence(const struct conn *c)
{
    struct tcp_info info;
    if (read_tcp_info(c, &info) && (info.tcpi_last_data_recv || info.tcpi_last_ack_recv || info.tcpi_last_data_sent)) {
        if (conn_out_bytes(c) > 0 && info.tcpi_last_ack_recv < info.tcpi_last_data_recv)
            return info.tcpi_last_ack_recv;
        return info.tcpi_last_data_recv;
    }
    if (c->flags & CONN_INTO_BUSY)
        return 0; /* io_uring reports nothing until it has received the whole piece of a large value. */
    return now_wrapping_ms(c) - c->progress_at;
}

msec_t conn_idle_time(const struct conn *c)
{
    if (conn_out_bytes(c) > 0 && conn_untransmitted(c) == conn_out_bytes(c))
        return 0; /* The peer has taken everything that the kernel had. */
    size_t idle = (uint32_t)(now_wrapping_ms(c) - c->progress_at);
    struct tcp_info info;
    if (read_tcp_info(c, &info) && (info.tcpi_last_data_recv || info.tcpi_last_data_sent))
        return (msec_t)least(idle, least(info.tcpi_last_data_recv, info.tcpi_last_data_sent));
    return c->flags & CONN_INTO_BUSY ? 0 : (msec_t)idle;
}

bool io_is_sending(const struct io *io, const struct conn *except, msec_t idle_ms)
{
    for (uint32_t i = 0; i < io->n_slots; i++) {
        const struct conn *c = io->slots[i].conn;
        if (c && c != except && conn_unread_bytes(c) > LOOP_LONG_BUF_BYTES && conn_idle_time(c) <= idle_ms)
            return true;
    }
    return false;
}

static size_t delayed_bytes(const struct conn *c)
{
    return c->lane ? visit_delayed_bytes(c) : 0;
}

size_t conn_backlog_bytes(const struct conn *c)
{
    return excess(conn_out_bytes(c), delayed_bytes(c));
}

size_t conn_unread_bytes(const struct conn *c)
{
    if (c->flags & (CONN_CLOSING | CONN_WITHHELD))
        return 0;
    size_t bytes = c->flags & CONN_FENCED ? least(conn_out_bytes(c), c->fence.cleared) : conn_out_bytes(c);
    return excess(bytes, delayed_bytes(c));
}

/* The kernel does not tell since when it has been waiting, but that follows from its timeouts. They begin at a base,
 * which depends on the route's rto_min, and double `tcpi_backoff` times. Any further attempt has waited for the base.
 * The sum includes the loss probe, which precedes the first retransmission by about one base. */
static enum conn_delivery judge_attempts(msec_t attempts, msec_t doublings, msec_t timeout_ms)
{
    enum { UNHEARD_MS = 800 };
    msec_t last_sent_after_ms = timeout_ms;
    if (attempts > doublings)
        last_sent_after_ms += (attempts - doublings) * (timeout_ms >> doublings);
    if (attempts >= 3 && last_sent_after_ms >= (msec_t)2 * UNHEARD_MS)
        return CONN_LONG_UNHEARD;
    if (attempts >= 2 && last_sent_after_ms >= UNHEARD_MS)
        return CONN_UNHEARD;
    return CONN_RETRANSMITTED;
}

/* The kernel counts probes instead of retransmissions if it could not send the data at all, as without a route. Their
 * timeout has a fixed minimum, and tcpi_rto does not show its doublings. */
enum conn_delivery conn_delivery(const struct conn *c, msec_t *ret_timeout_ms)
{
    enum { PROBE_MS_MIN = 200, DOUBLINGS_MAX = 16 };
    struct tcp_info info;
    int queued = 0;
    bool is_known = read_tcp_info(c, &info);
    bool probes = info.tcpi_probes > info.tcpi_retransmits;
    msec_t doublings = info.tcpi_backoff < DOUBLINGS_MAX ? info.tcpi_backoff : DOUBLINGS_MAX;
    msec_t timeout_ms = info.tcpi_rto / 1000;
    if (probes)
        timeout_ms = (timeout_ms > PROBE_MS_MIN ? timeout_ms : PROBE_MS_MIN) << doublings;
    if (ret_timeout_ms)
        *ret_timeout_ms = timeout_ms;
    if (!is_known)
        return CONN_DELIVERING;
    if (probes || info.tcpi_retransmits)
        return judge_attempts(probes ? info.tcpi_probes : info.tcpi_retransmits, doublings, timeout_ms);
    return conn_out_bytes(c) || ioctl(c->fd, SIOCOUTQ, &queued) < 0 || queued ? CONN_DELIVERING : CONN_DELIVERED;
}

size_t conn_untransmitted(const struct conn *c)
{
    int in_kernel = 0;
    if (ioctl(c->fd, c->flags & CONN_UNIX ? SIOCOUTQ : SIOCOUTQNSD, &in_kernel) < 0)
        in_kernel = 0;
    return conn_out_bytes(c) + (size_t)in_kernel;
}

bool conn_peer_has_closed(const struct conn *c)
{
    struct pollfd p = { .fd = c->fd, .events = POLLRDHUP };
    return poll(&p, 1, 0) > 0;
}

void conn_nodelay(struct conn *c, bool on)
{
    if ((c->flags & CONN_UNIX) || on == !!(c->flags & CONN_NODELAY))
        return;
    c->flags ^= CONN_NODELAY;
    set_tcp(c->fd, TCP_NODELAY, on);
}
