/* The io_uring backend: one system call a turn.
 *
 * Input comes by multishot receives into one ring of provided buffers: an idle connection costs no
 * buffer and a busy one no submission. A completion lends its buffer to the node until `execute`;
 * then it goes back to the ring. When the ring runs dry a multishot ends with ENOBUFS and is armed
 * again at the end of the turn, when there are buffers.
 *
 * What a connection has in the kernel, one at a time each:
 *
 *     RECV_MULTI   the normal state
 *     RECV_ONE     one provided buffer, then ends: for connections that send large values, which
 *                  would have to cancel a multishot before each receive into place, for paced ones,
 *                  whose input arrives faster than it is executed (conn_set_behind), and for Unix sockets,
 *                  where a multishot can miss an end of input that closely follows the last bytes
 *     RECV_INTO    straight into the owner's memory (conn_recv_into), until all of it came; a batched one
 *                  takes only what has arrived, including the first bytes behind the value
 *     a send       one piece as SEND, several as SENDMSG; short ones are continued
 *
 * The completion of a send would end the wait at once and cost another iteration. So a reply that needs no further
 * action is a quiet send: it never waits, and it has a completion only if the socket did not take all of it.
 *
 * The tag of an operation is {op: 8 | generation: 24 | index: 32}. A connection is not freed before
 * all its operations came back; the generation recognises a tag that should not be any more. */
#include "server/loop/uring.h"

#include <errno.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/log.h"
#include "server/loop/backend.h"
#include "server/loop/secure.h"
#include "server/loop/uring_wait.h"

#define URING_BUFS     1024 /* at most, each of LOOP_BUF_BYTES then */
#define URING_BUFS_MIN 16
#define URING_CALM_US  1000000 /* of little need, after which the ring gets fewer again */
#define URING_SQ       512
#define URING_CQ       8192
#define URING_IOVS     4096 /* scratch for the sendmsg calls of one submit */
#define URING_MSGS     512
#define PACED_BYTES    (4 * (size_t)LOOP_BUF_BYTES) /* that a paced connection may add to its one buffer */
#define DIRECT_ROOM    (4 * PACED_BYTES)
#define LARGE_SHOTS    16 /* one-shot receives after a large value, then multishot again */
#define LARGE_STREAK   (LARGE_SHOTS + 1) /* after two large values in a row; the extra receive is a short one */
#define LARGE_HEADER   1024 /* bytes of that receive, so that the next value goes straight into place */
#define LARGE_DIRECT   (256 * 1024) /* bytes of one connection after which receive_large stops, for fairness */
#define LARGE_HEIRS    64 /* connections accepted after a large value that begin with one-shot receives */
#define QUIET_MAX      64 /* sends of one iteration; with more clients, the next input is already waiting */
#define QUIET_BYTES    ((size_t)64 * 1024) /* in one quiet send to a connection that is not a client */
#define SEND_MAX       ((size_t)1 << 30)

enum op { OP_NONE, OP_WAKE, OP_ACCEPT, OP_RECV, OP_SEND, OP_QUIET_SEND, OP_CONNECT, OP_IGNORED };
enum recv_kind { RECV_NONE, RECV_MULTI, RECV_ONE, RECV_INTO };

struct uring {
    struct io_uring ring;
    struct buf_ring bufs;
    uint16_t *lent; /* buffers to give back after execute */
    unsigned n_lent;
    uint32_t *offered; /* by buffer: its length if it is in the ring or lent, and otherwise 0 */
    unsigned n_want, most_lent;
    usec_t calm_since;
    bool ran_dry;
    unsigned large_heirs; /* that are left */
    uint64_t wake_count;
    unsigned n_awaited; /* completions in the ring that were already there when the wait ended */
    unsigned n_ops; /* in the kernel, except cancels and quiet sends */
    unsigned n_iovs, n_msgs;
    struct iovec iovs[URING_IOVS];
    struct msghdr msgs[URING_MSGS];
    char *direct; /* DIRECT_ROOM bytes for direct_room, in use until execute has returned; allocated on demand */
    size_t direct_used;
    unsigned n_batched; /* receives that may still write to `direct` */
    bool may_batch;
    bool may_send_quietly, has_unsettled;
    unsigned n_quiet, n_quiet_replies; /* all quiet sends, and those to clients */
    uint64_t quiet[QUIET_MAX]; /* tags of the quiet sends since the last settle_quiet_sends */
};

static uint64_t tag_of(enum op op, uint32_t generation, uint32_t index)
{
    return (uint64_t)op << 56 | (uint64_t)generation << 32 | index;
}

static uint64_t conn_tag(const struct conn *c, enum op op)
{
    return tag_of(op, c->generation, c->index);
}

static enum op op_of(uint64_t tag)
{
    return (enum op)(tag >> 56);
}

static struct conn *conn_of_tag(struct io *io, uint64_t tag)
{
    return conn_of(io, (uint32_t)tag, (uint32_t)(tag >> 32) & 0xffffffu);
}

/* ---- submitting ---- */

static void enter(struct io *io, unsigned n_wait, struct __kernel_timespec *timeout)
{
    struct uring *u = io->backend;
    int r = n_wait ? uring_submit_and_sleep(&u->ring, timeout) : io_uring_submit_and_get_events(&u->ring);
    io->stats.syscalls++;
    /* EBUSY, EAGAIN: the kernel is short of memory for now; what it did not take stays in the
     * queue. */
    if (r < 0 && r != -ETIME && r != -EINTR && r != -EBUSY && r != -EAGAIN)
        PANIC("io_uring_enter: %s", strerror(-r));
    if (io_uring_sq_ready(&u->ring) == 0)
        u->n_iovs = u->n_msgs = 0; /* the kernel has copied them */
}

static struct io_uring_sqe *sqe_get(struct io *io)
{
    struct uring *u = io->backend;
    for (;;) {
        struct io_uring_sqe *sqe = io_uring_get_sqe(&u->ring);
        if (sqe)
            return sqe;
        enter(io, 0, NULL);
    }
}

static void set_tag(struct io *io, struct io_uring_sqe *sqe, uint64_t tag)
{
    struct uring *u = io->backend;
    sqe->user_data = tag;
    u->n_ops++;
}

static void arm_wake(struct io *io)
{
    struct uring *u = io->backend;
    struct io_uring_sqe *sqe = sqe_get(io);
    io_uring_prep_read(sqe, io->wake_fd, &u->wake_count, sizeof u->wake_count, 0);
    set_tag(io, sqe, tag_of(OP_WAKE, 0, 0));
}

static void cancel_tag(struct io *io, uint64_t tag)
{
    struct io_uring_sqe *sqe = sqe_get(io);
    io_uring_prep_cancel64(sqe, tag, 0);
    sqe->flags |= IOSQE_CQE_SKIP_SUCCESS;
    sqe->user_data = tag_of(OP_IGNORED, 0, 0);
}

/* ---- receiving ---- */

static enum recv_kind recv_wanted(const struct conn *c)
{
    if (!conn_reads(c))
        return RECV_NONE;
    if (c->into_n && !c->secure && !conn_drops_input(c))
        return RECV_INTO;
    return c->large || c->paced || (c->flags & CONN_UNIX) ? RECV_ONE : RECV_MULTI;
}

static bool scratch_is_full(const struct uring *u)
{
    return u->n_msgs == URING_MSGS || u->n_iovs + OUT_IOV_MAX > URING_IOVS;
}

/* A message of the scratch, whose pieces the caller has put behind the last one's. */
static struct msghdr *scratch_msg(struct uring *u, unsigned n_iovs)
{
    struct msghdr *m = &u->msgs[u->n_msgs++];
    *m = (struct msghdr){ .msg_iov = u->iovs + u->n_iovs, .msg_iovlen = n_iovs };
    u->n_iovs += n_iovs;
    return m;
}

/* A multishot receive would copy a large value through the ring in many small pieces. Clients that have sent one tend
 * to send more, on this connection or on a new one. */
static void expect_large_values(struct conn *c)
{
    struct uring *u = c->io->backend;
    c->large = c->large >= LARGE_SHOTS - 1 ? LARGE_STREAK : LARGE_SHOTS;
    u->large_heirs = LARGE_HEIRS;
}

static void prepare_into(struct conn *c)
{
    struct uring *u = c->io->backend;
    size_t n = c->into_n < LOOP_INTO_MAX ? c->into_n : LOOP_INTO_MAX;
    struct iovec tail = c->behind ? (struct iovec){ c->behind, LARGE_HEADER } : (struct iovec){ c->tail, c->tail_n };
    bool with_tail = tail.iov_len && n == c->into_n;
    int flags = c->behind ? MSG_DONTWAIT : MSG_WAITALL;
    while (with_tail && scratch_is_full(u))
        enter(c->io, 0, NULL);
    struct io_uring_sqe *sqe = sqe_get(c->io);
    if (with_tail) {
        u->iovs[u->n_iovs] = (struct iovec){ c->into, n };
        u->iovs[u->n_iovs + 1] = tail;
        io_uring_prep_recvmsg(sqe, c->fd, scratch_msg(u, 2), (unsigned)flags);
    } else {
        io_uring_prep_recv(sqe, c->fd, c->into, n, flags);
    }
    set_tag(c->io, sqe, conn_tag(c, OP_RECV));
    c->flags |= CONN_INTO_BUSY;
    if (c->large < LARGE_SHOTS)
        c->large = LARGE_SHOTS;
}

static void prepare_buffered(struct conn *c, bool multishot)
{
    struct io_uring_sqe *sqe = sqe_get(c->io);
    bool header_only = !multishot && c->large == LARGE_STREAK && !c->secure;
    io_uring_prep_recv(sqe, c->fd, NULL, header_only ? LARGE_HEADER : c->paced ? LOOP_BUF_BYTES : 0, 0);
    sqe->flags |= IOSQE_BUFFER_SELECT;
    sqe->buf_group = URING_BUF_GROUP;
    if (multishot)
        sqe->ioprio |= IORING_RECV_MULTISHOT;
    else if (c->large > 0) /* a paced connection has none */
        c->large--;
    set_tag(c->io, sqe, conn_tag(c, OP_RECV));
}

static void arm_receive(struct conn *c, enum recv_kind kind)
{
    if (kind == RECV_INTO)
        prepare_into(c);
    else
        prepare_buffered(c, kind == RECV_MULTI);
    c->recv_kind = (uint8_t)kind;
    c->recv_cancelled = false;
    c->inflight++;
}

/* The receive in the kernel becomes the one that is wanted; through a cancel when another one is
 * there. */
static void attend_receive(struct conn *c)
{
    enum recv_kind want = recv_wanted(c);
    enum recv_kind have = c->recv_kind;
    if (have == RECV_NONE) {
        if (want != RECV_NONE)
            arm_receive(c, want);
        return;
    }
    bool both_buffered = have != RECV_INTO && (want == RECV_MULTI || (want == RECV_ONE && !c->paced));
    if (have == want || both_buffered || c->recv_cancelled)
        return;
    c->recv_cancelled = true;
    cancel_tag(c->io, conn_tag(c, OP_RECV));
}

static void receive_ended(struct conn *c)
{
    struct uring *u = c->io->backend;
    u->n_batched -= c->behind != NULL;
    c->behind = NULL;
    c->recv_kind = RECV_NONE;
    c->flags &= ~(uint32_t)CONN_INTO_BUSY;
    c->inflight--;
    conn_attend(c);
}

/* Returns memory for `n` bytes of input, or NULL. The caller adds what it keeps to `direct_used`. */
static char *direct_room(struct uring *u, size_t n)
{
    if (u->direct_used + n > DIRECT_ROOM)
        return NULL;
    u->direct = u->direct ? u->direct : mem_alloc(DIRECT_ROOM);
    return u->direct + u->direct_used;
}

/* Receives without the ring: the rest of a large value into place, and up to `room` bytes behind it. No other receive
 * of the connection may be in the kernel. Returns the bytes received if they filled the buffers, and otherwise 0. */
static size_t receive_directly(struct conn *c, size_t room)
{
    struct uring *u = c->io->backend;
    char *behind = direct_room(u, room);
    if (!behind)
        return 0;
    size_t placed = c->into_n < LOOP_INTO_MAX ? c->into_n : LOOP_INTO_MAX;
    struct iovec iov[2] = { { c->into, placed }, { behind, placed == c->into_n ? room : 0 } };
    ssize_t n = recvmsg(c->fd, &(struct msghdr){ .msg_iov = iov, .msg_iovlen = 2 }, MSG_DONTWAIT);
    c->io->stats.syscalls++;
    if (n < 0 && errno != EAGAIN && errno != EINTR)
        conn_end(c, errno);
    if (n <= 0) /* The next receive in the ring reports the end of the input. */
        return 0;
    u->direct_used += (size_t)n > placed ? (size_t)n - placed : 0;
    (void)(placed ? conn_placed(c, (size_t)n, behind) : conn_deliver(c, behind, (size_t)n));
    return (size_t)n == placed + iov[1].iov_len ? (size_t)n : 0;
}

/* The socket holds more of a large value, or what follows it. Reading that now saves a loop iteration for the value and
 * another one for the arguments and requests behind it, whose replies then leave in the same send. */
static void receive_large(struct conn *c)
{
    size_t total = 0, n;
    do
        total += n = receive_directly(c, LARGE_HEADER);
    while (n && total < LARGE_DIRECT && recv_wanted(c) == RECV_INTO);
}

/* Follows the first buffer of a paced connection, and returns true if input is left. A master gets more than a client,
 * because its stream has the writes of many clients. */
static bool receive_paced(struct conn *c)
{
    for (size_t left = c->flags & CONN_CLIENT ? PACED_BYTES : DIRECT_ROOM; left > 0; left -= PACED_BYTES) {
        if (c->into_n)
            return false;
        if (!conn_reads(c) || !direct_room(c->io->backend, PACED_BYTES))
            return true;
        if (!receive_directly(c, PACED_BYTES))
            return false;
    }
    return true;
}

/* If other connections have input, too, one system call in uring_collect receives the large values of all of them. */
static bool batch_large(struct conn *c)
{
    struct uring *u = c->io->backend;
    if (!u->may_batch || (u->n_batched == 0 && io_uring_cq_ready(&u->ring) == 0))
        return false;
    c->behind = direct_room(u, LARGE_HEADER);
    if (!c->behind)
        return false;
    u->direct_used += LARGE_HEADER;
    u->n_batched++;
    arm_receive(c, RECV_INTO);
    return true;
}

/* `tail` has the bytes that did not fit into place. It is NULL if the input is in a provided buffer. */
static void on_input(struct conn *c, size_t n, const char *tail, unsigned cqe_flags)
{
    struct uring *u = c->io->backend;
    bool into = tail != NULL, was_placing = c->into_n > 0;
    if (into)
        (void)conn_placed(c, n, tail);
    else
        (void)conn_deliver(c, buf_ring_at(&u->bufs, cqe_flags >> IORING_CQE_BUFFER_SHIFT), n);
    if (c->into_n && !was_placing)
        expect_large_values(c);
    if (c->recv_kind != RECV_NONE)
        return;
    enum recv_kind next = recv_wanted(c);
    if (c->paced) {
        if (into || n < LOOP_BUF_BYTES || !receive_paced(c))
            c->paced--;
    } else if ((cqe_flags & IORING_CQE_F_SOCK_NONEMPTY) && (next == RECV_INTO || (into && next == RECV_ONE))) {
        if (next != RECV_INTO || !batch_large(c))
            receive_large(c);
    } else if ((c->flags & CONN_UNIX) && !into && n >= LOOP_BUF_BYTES) {
        (void)receive_paced(c); /* One buffer per iteration would slow down a full sync from a busy master. */
    }
}

static void on_receive(struct conn *c, int res, unsigned cqe_flags)
{
    struct uring *u = c->io->backend;
    const char *tail = c->recv_kind != RECV_INTO ? NULL : c->behind ? c->behind : c->tail;
    if (!(cqe_flags & IORING_CQE_F_MORE))
        receive_ended(c);
    if (res > 0) {
        on_input(c, (size_t)res, tail, cqe_flags);
    } else if (res == 0) {
        if (conn_reads(c)) /* else it is told again, when that is read on */
            conn_eof(c);
    } else if (res == -ENOBUFS) {
        u->ran_dry = true; /* armed again at the end of the turn */
    } else if (res != -ECANCELED && res != -EINTR && res != -EAGAIN) {
        conn_end(c, -res);
    }
}

/* ---- sending ---- */

/* The owners of connections other than clients may write more when their output has left, especially a large amount. */
static bool may_send_quietly(const struct conn *c, const struct iovec *iov, unsigned n)
{
    const struct uring *u = c->io->backend;
    if (!(c->flags & (CONN_CLIENT | CONN_QUIET)) || (c->flags & (CONN_FINISHING | CONN_SOCKET_FULL)) || c->secure ||
        !u->may_send_quietly || u->n_quiet == QUIET_MAX)
        return false;
    size_t bytes = 0;
    for (unsigned i = 0; i < n; i++)
        bytes += iov[i].iov_len;
    return bytes == c->out.bytes && bytes < (c->flags & CONN_CLIENT ? SEND_MAX : QUIET_BYTES);
}

static void attend_send(struct conn *c)
{
    struct uring *u = c->io->backend;
    if (!conn_sends(c))
        return;
    while (scratch_is_full(u))
        enter(c->io, 0, NULL);
    struct io_uring_sqe *sqe = sqe_get(c->io);
    const struct iovec *iov = u->iovs + u->n_iovs;
    unsigned n = conn_iovec(c, u->iovs + u->n_iovs, OUT_IOV_MAX);
    if (n == 1) {
        size_t bytes = iov->iov_len < SEND_MAX ? iov->iov_len : SEND_MAX;
        io_uring_prep_send(sqe, c->fd, iov->iov_base, bytes, MSG_NOSIGNAL);
    } else {
        io_uring_prep_sendmsg(sqe, c->fd, scratch_msg(u, n), MSG_NOSIGNAL);
    }
    if (may_send_quietly(c, iov, n)) {
        uring_make_quiet(sqe);
        sqe->user_data = u->quiet[u->n_quiet++] = conn_tag(c, OP_QUIET_SEND);
        u->n_quiet_replies += (c->flags & CONN_CLIENT) != 0;
        c->quiet_bytes = (uint32_t)c->out.bytes;
    } else {
        set_tag(c->io, sqe, conn_tag(c, OP_SEND));
    }
    c->flags |= CONN_SENDING;
    c->inflight++;
}

static void on_send(struct conn *c, int res)
{
    c->flags &= ~(uint32_t)(CONN_SENDING | CONN_SOCKET_FULL);
    c->inflight--;
    if (res > 0) {
        c->io->stats.write_events++;
        conn_sent(c, (size_t)res);
    } else if (res == -EINTR || res == -EAGAIN || res == -ECANCELED) {
        conn_attend(c);
    } else {
        conn_end(c, res == 0 ? EPIPE : -res);
    }
}

/* `failure` is NULL if all was sent. Does nothing if the send has been ended before. */
static void end_quiet_send(struct io *io, uint64_t tag, const struct io_uring_cqe *failure)
{
    struct conn *c = conn_of_tag(io, tag);
    if (!c || !c->quiet_bytes)
        return;
    int res = failure ? failure->res : (int)c->quiet_bytes;
    c->quiet_bytes = 0;
    on_send(c, res);
    if (failure)
        c->flags |= CONN_SOCKET_FULL;
}

/* A quiet send without a completion has succeeded, provided that it was submitted and that all completions are in the
 * ring. Otherwise the next wait returns at once and tries again. */
static void settle_quiet_sends(struct io *io)
{
    struct uring *u = io->backend;
    if (u->n_quiet == 0 || io_uring_sq_ready(&u->ring) || io_uring_cq_has_overflow(&u->ring))
        return;
    unsigned head;
    struct io_uring_cqe *cqe;
    io_uring_for_each_cqe(&u->ring, head, cqe) {
        if (op_of(cqe->user_data) == OP_QUIET_SEND)
            end_quiet_send(io, cqe->user_data, cqe);
    }
    for (unsigned i = 0; i < u->n_quiet; i++)
        end_quiet_send(io, u->quiet[i], NULL);
    u->n_quiet = u->n_quiet_replies = 0;
}

static void uring_attend(struct conn *c)
{
    attend_receive(c);
    attend_send(c);
}

static void uring_submit(struct io *io)
{
    (void)io; /* the call that waits does */
}

static void uring_flush(struct io *io)
{
    struct uring *u = io->backend;
    if (io_uring_sq_ready(&u->ring))
        enter(io, 0, NULL);
}

/* ---- beginning and ending ---- */

static int uring_connect(struct conn *c, const struct sockaddr *addr, socklen_t n)
{
    struct io_uring_sqe *sqe = sqe_get(c->io);
    io_uring_prep_connect(sqe, c->fd, addr, n);
    set_tag(c->io, sqe, conn_tag(c, OP_CONNECT));
    c->inflight++;
    enter(c->io, 0, NULL); /* `addr` is the caller's */
    return 0;
}

static void uring_cancel(struct conn *c)
{
    /* A send that waits for a peer that never reads, wherever it waits, ends by this. */
    if (c->flags & CONN_SENDING) {
        (void)shutdown(c->fd, SHUT_RDWR);
        cancel_tag(c->io, conn_tag(c, OP_SEND));
    }
    if (c->recv_kind != RECV_NONE && !c->recv_cancelled) {
        c->recv_cancelled = true;
        cancel_tag(c->io, conn_tag(c, OP_RECV));
    }
    if (c->flags & CONN_CONNECTING)
        cancel_tag(c->io, conn_tag(c, OP_CONNECT));
}

/* One operation accepts all that wait. With few descriptors, handshakes could get all of them in that way, and who is
 * closed for that reason may be anybody: then one at a time is accepted, and the others wait in the kernel. */
static int uring_listen(struct listener *l)
{
    struct io_uring_sqe *sqe = sqe_get(l->io);
    if (l->secure && !secures_have_room(l->io, l->backlog))
        io_uring_prep_accept(sqe, l->fd, NULL, NULL, SOCK_CLOEXEC);
    else
        io_uring_prep_multishot_accept(sqe, l->fd, NULL, NULL, SOCK_CLOEXEC);
    set_tag(l->io, sqe, tag_of(OP_ACCEPT, l->generation, l->index));
    l->armed = true;
    return 0;
}

static void uring_unlisten(struct listener *l)
{
    if (l->armed)
        cancel_tag(l->io, tag_of(OP_ACCEPT, l->generation, l->index));
    l->armed = false;
}

static void accept_one(struct listener *l, int fd)
{
    struct uring *u = l->io->backend;
    if (fd >= l->io->fd_end && io_uring_sq_ready(&u->ring))
        enter(l->io, 0, NULL); /* The socket may get the descriptor of another one, which a queued operation names. */
    struct conn *c = conn_accepted(l, fd);
    if (c && u->large_heirs > 0) {
        u->large_heirs--;
        c->large = LARGE_SHOTS;
    }
}

static void on_accept(struct io *io, uint32_t index, uint32_t generation, int res,
                      unsigned cqe_flags)
{
    struct listener *l = index < io->n_listeners ? io->listeners[index] : NULL;
    if (!l || l->generation != generation) { /* closed meanwhile */
        if (res >= 0)
            (void)close(res);
        return;
    }
    if (!(cqe_flags & IORING_CQE_F_MORE))
        l->armed = false;
    if (res >= 0)
        accept_one(l, res);
    else if (res != -ECANCELED) /* that one rests */
        listener_failed(l, -res);
    l = io->listeners[index]; /* `opened` may have closed it */
    if (l && l->generation == generation && !l->armed && !l->retry_at)
        (void)uring_listen(l);
}

/* ---- the turn ---- */

/* In recent kernels, one system call completes at most 20 deferred operations, and only one if it had to sleep. */
static void complete_all(struct io *io)
{
    enum { CALLS_MAX = 256 };
    struct uring *u = io->backend;
    unsigned known = 0;
    for (int i = 0; i < CALLS_MAX && io_uring_cq_ready(&u->ring) > known; i++) {
        known = io_uring_cq_ready(&u->ring);
        enter(io, 0, NULL);
    }
}

static void uring_wait(struct io *io, usec_t timeout)
{
    struct uring *u = io->backend;
    if (timeout == 0 || io_uring_cq_ready(&u->ring) || u->has_unsettled) {
        enter(io, 0, NULL);
    } else if (timeout == INT64_MAX) {
        enter(io, 1, NULL);
    } else {
        struct __kernel_timespec ts = { .tv_sec = timeout / 1000000,
                                        .tv_nsec = timeout % 1000000 * 1000 };
        enter(io, 1, &ts);
    }
    if (io->stats.turns < io->large_batches_until)
        complete_all(io);
    else if (timeout != 0 && u->n_quiet_replies > 1 && io_uring_cq_ready(&u->ring) == 1)
        enter(io, 0, NULL); /* It has probably slept, and the other clients that got replies may have sent more, too. */
    settle_quiet_sends(io);
    u->has_unsettled = u->n_quiet > 0;
    u->n_awaited = io_uring_cq_ready(&u->ring);
}

static void on_conn(struct io *io, const struct io_uring_cqe *cqe)
{
    struct conn *c = conn_of_tag(io, cqe->user_data);
    enum op op = op_of(cqe->user_data);
    if (!c)
        return;
    if (op == OP_RECV) {
        on_receive(c, cqe->res, cqe->flags);
    } else if (op == OP_SEND) {
        on_send(c, cqe->res);
    } else {
        c->inflight--;
        conn_connected(c, -cqe->res);
    }
}

static void count_end(struct uring *u, const struct io_uring_cqe *cqe)
{
    enum op op = op_of(cqe->user_data);
    if (!(cqe->flags & IORING_CQE_F_MORE) && op != OP_IGNORED && op != OP_QUIET_SEND)
        u->n_ops--;
}

static void on_completion(struct io *io, const struct io_uring_cqe *cqe)
{
    struct uring *u = io->backend;
    count_end(u, cqe);
    if (cqe->flags & IORING_CQE_F_BUFFER)
        u->lent[u->n_lent++] = (uint16_t)(cqe->flags >> IORING_CQE_BUFFER_SHIFT);
    switch (op_of(cqe->user_data)) {
    case OP_RECV:
    case OP_SEND:
    case OP_CONNECT:
        on_conn(io, cqe);
        break;
    case OP_QUIET_SEND:
        end_quiet_send(io, cqe->user_data, cqe);
        break;
    case OP_ACCEPT:
        on_accept(io, (uint32_t)cqe->user_data, (uint32_t)(cqe->user_data >> 32) & 0xffffffu,
                  cqe->res, cqe->flags);
        break;
    case OP_WAKE:
        arm_wake(io);
        if (u->n_awaited == 0) /* after_wait may have run before the wakeup, so it needs another iteration */
            io_wake(io);
        break;
    case OP_NONE:
    case OP_IGNORED:
        break;
    }
}

static void take_completions(struct io *io)
{
    struct uring *u = io->backend;
    for (unsigned n = io_uring_cq_ready(&u->ring); n > 0; n--) {
        struct io_uring_cqe *ready;
        if (io_uring_peek_cqe(&u->ring, &ready) < 0)
            break;
        struct io_uring_cqe cqe = *ready;
        io_uring_cqe_seen(&u->ring, ready); /* handlers may submit, which may complete more */
        on_completion(io, &cqe);
        u->n_awaited -= u->n_awaited > 0;
        if (io->gathered >= LOOP_GATHER_BYTES)
            loop_execute(io);
    }
}

static void uring_collect(struct io *io)
{
    struct uring *u = io->backend;
    u->may_batch = true;
    take_completions(io);
    u->may_batch = false;
    if (u->n_batched) {
        enter(io, 0, NULL);
        take_completions(io);
    }
}

/* Hands a buffer that is not in the ring to the kernel, or retires it if `bytes` is 0. The kernel may write to a buffer
 * for as long as it is in the ring, so the pages that it no longer needs cannot be released any earlier. */
static void offer_buffer(struct uring *u, unsigned id, size_t bytes)
{
    if (bytes < u->offered[id] && mem_page_bytes() <= LOOP_BUF_BYTES)
        (void)madvise(buf_ring_at(&u->bufs, id) + bytes, u->offered[id] - bytes, MADV_DONTNEED);
    u->offered[id] = (uint32_t)bytes;
    if (bytes)
        buf_ring_put(&u->bufs, id, bytes);
}

static size_t ring_limit(const struct io *io)
{
    const size_t most = URING_BUFS * (size_t)LOOP_BUF_BYTES;
    return io->receive_limit && io->receive_limit < most ? io->receive_limit : most;
}

/* Near its limit, the ring has more buffers instead of long ones, because each busy connection needs at least one. */
static size_t buffer_length(const struct io *io)
{
    const struct uring *u = io->backend;
    return u->n_want * (size_t)LOOP_LONG_BUF_BYTES <= ring_limit(io) ? LOOP_LONG_BUF_BYTES : LOOP_BUF_BYTES;
}

/* The kernel takes the buffers of a ring in order, so a large ring walks through as much memory as
 * it has, however little is in use. It begins small, doubles when it runs dry, and shrinks when
 * that was long ago. */
static void fit_ring(struct io *io)
{
    struct uring *u = io->backend;
    size_t most = ring_limit(io) / LOOP_BUF_BYTES;
    usec_t now = io->now_monotonic;
    if (u->ran_dry && 2 * (size_t)u->n_want <= most) {
        u->n_want *= 2;
        for (unsigned id = 0; id < u->n_want; id++) {
            if (!u->offered[id])
                offer_buffer(u, id, buffer_length(io));
        }
        u->calm_since = now;
    }
    u->ran_dry = false;
    if (now - u->calm_since < URING_CALM_US)
        return;
    while ((u->most_lent * 4 < u->n_want || u->n_want > most) && u->n_want > URING_BUFS_MIN)
        u->n_want /= 2;
    u->calm_since = now;
    u->most_lent = 0;
}

static void uring_executed(struct io *io)
{
    struct uring *u = io->backend;
    if (u->n_batched == 0)
        u->direct_used = 0;
    if (!u->n_lent && !u->ran_dry)
        return;
    u->most_lent = u->n_lent > u->most_lent ? u->n_lent : u->most_lent;
    fit_ring(io);
    size_t length = buffer_length(io);
    while (u->n_lent) {
        unsigned id = u->lent[--u->n_lent];
        offer_buffer(u, id, id < u->n_want ? length : 0);
    }
    buf_ring_publish(&u->bufs);
}

/* ---- birth and death ---- */

static int uring_start(struct io *io)
{
    struct uring_probe probe;
    int r = probe_uring(&probe, io->reason, sizeof io->reason);
    if (r < 0)
        return r;
    struct uring *u = mem_zalloc(sizeof *u);
    unsigned flags;
    r = uring_setup(&u->ring, URING_SQ, URING_CQ, &flags);
    if (r < 0) {
        uring_explain("io_uring_setup", r, io->reason, sizeof io->reason);
        mem_free(u);
        return r;
    }
    r = buf_ring_init(&u->bufs, &u->ring, URING_BUFS, LOOP_LONG_BUF_BYTES, URING_BUFS_MIN);
    if (r < 0) {
        uring_explain("io_uring provided buffers", r, io->reason, sizeof io->reason);
        io_uring_queue_exit(&u->ring);
        mem_free(u);
        return r;
    }
    u->lent = mem_alloc(URING_BUFS * sizeof *u->lent);
    u->offered = mem_zalloc(URING_BUFS * sizeof *u->offered);
    for (unsigned id = 0; id < URING_BUFS_MIN; id++)
        u->offered[id] = LOOP_LONG_BUF_BYTES;
    u->n_want = URING_BUFS_MIN;
    u->may_send_quietly = probe.quiet_sends;
    io->stats.buffer_bytes += URING_BUFS * LOOP_BUF_BYTES;
    io->backend = u;
    arm_wake(io);
    log_debug("io_uring: task runs %s",
              flags & IORING_SETUP_DEFER_TASKRUN  ? "deferred"
              : flags & IORING_SETUP_COOP_TASKRUN ? "cooperative"
                                                  : "plain");
    return 0;
}

/* Takes everything back from the kernel: closing the ring alone would do it some time later, and
 * until then ports stay taken and the owners' memory may be written to. */
static void uring_take_back(struct io *io)
{
    struct uring *u = io->backend;
    struct io_uring_sqe *sqe = sqe_get(io);
    io_uring_prep_cancel64(sqe, 0, IORING_ASYNC_CANCEL_ANY | IORING_ASYNC_CANCEL_ALL);
    sqe->user_data = tag_of(OP_IGNORED, 0, 0);
    usec_t until = clock_monotonic_us() + LOOP_STOP_US;
    while (u->n_ops && clock_monotonic_us() < until) {
        struct __kernel_timespec ts = { .tv_nsec = 10 * 1000 * 1000 };
        enter(io, 1, &ts);
        struct io_uring_cqe *cqe;
        while (io_uring_peek_cqe(&u->ring, &cqe) == 0) {
            count_end(u, cqe);
            if (op_of(cqe->user_data) == OP_ACCEPT && cqe->res >= 0)
                (void)close(cqe->res);
            io_uring_cqe_seen(&u->ring, cqe);
        }
    }
}

static void uring_stop(struct io *io)
{
    struct uring *u = io->backend;
    uring_take_back(io);
    io_uring_queue_exit(&u->ring);
    buf_ring_done(&u->bufs);
    mem_free(u->direct);
    mem_free(u->lent);
    mem_free(u->offered);
    mem_free(u);
    io->backend = NULL;
}

static void uring_forked(struct io *io)
{
    struct uring *u = io->backend;
    (void)close(u->ring.ring_fd);
}

const struct backend_ops uring_backend = {
    .name = "io_uring",
    .start = uring_start,
    .take_back = uring_take_back,
    .stop = uring_stop,
    .forked = uring_forked,
    .wait = uring_wait,
    .collect = uring_collect,
    .executed = uring_executed,
    .listen = uring_listen,
    .unlisten = uring_unlisten,
    .connect = uring_connect,
    .attend = uring_attend,
    .submit = uring_submit,
    .flush = uring_flush,
    .cancel = uring_cancel,
};
