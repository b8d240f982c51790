/* A thread that relays between an unencrypted socket and a TLS connection (see wire.h). Each direction reads only after
 * its previous data was sent, so backpressure works as on a single connection. */
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/thread.h"
#include "tools/tls/wire.h"

enum { PIECE = 64 * 1024 };

struct bridge {
    struct wire far;
    int near;
    struct buf to_far, to_near; /* ciphertext, plaintext */
    bool far_ended;             /* buffered plaintext is still delivered */
    bool answered, rejected;    /* whether plaintext has arrived, and whether TLS failed before that */
    char piece[PIECE];
};

/* Sends as much as possible without blocking. Returns false if the peer has disconnected. */
static bool push(int fd, struct buf *b)
{
    ssize_t n = send(fd, b->p, b->n, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (n > 0)
        buf_consume(b, (size_t)n);
    return n >= 0 || errno == EAGAIN || errno == EINTR;
}

/* Returns the number of bytes received, 0 if none are available, or -1 on EOF or error. */
static ssize_t pull(int fd, char *to)
{
    ssize_t n = recv(fd, to, PIECE, MSG_DONTWAIT);
    return n > 0 ? n : n < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : -1;
}

static bool seal_piece(struct bridge *b)
{
    ssize_t n = pull(b->near, b->piece);
    const struct iovec v = { b->piece, n > 0 ? (size_t)n : 0 };
    return n == 0 || (n > 0 && tls_seal(b->far.tls, &v, 1, v.iov_len, &b->to_far) == v.iov_len);
}

/* In TLS 1.3, a server rejects a client's certificate only after the client has finished its handshake. */
static void report_failure(struct bridge *b)
{
    const char *why = tls_why(b->far.tls);
    b->rejected = !b->answered;
    if (b->rejected)
        (void)buf_printf(&b->to_near, "-ERR TLS: %s%s\r\n", why,
                         strstr(why, "certificate required") ? "; give one with --cert and --key" : "");
    else
        fprintf(stderr, "TLS: %s\n", why);
}

static void open_piece(struct bridge *b)
{
    ssize_t got = pull(b->far.fd, b->piece);
    enum tls_state state = got > 0 ? TLS_UP : TLS_MORE;
    b->far_ended = got < 0;
    if (got > 0)
        tls_feed(b->far.tls, bytes_of(b->piece, (size_t)got));
    while (state == TLS_UP) {
        size_t n = 0;
        (void)buf_reserve(&b->to_near, PIECE);
        state = tls_take(b->far.tls, b->to_near.p + b->to_near.n, PIECE, &n, &b->to_far);
        b->to_near.n += n;
        b->answered |= n > 0;
    }
    if (state == TLS_FAILED)
        report_failure(b);
    b->far_ended |= state == TLS_ENDED || state == TLS_FAILED;
}

/* Polls once and handles the events. Returns false when the relay is finished. */
static bool turn(struct bridge *b)
{
    if (b->far_ended && b->to_near.n == 0)
        return false;
    int near = (b->to_near.n ? POLLOUT : 0) | (b->to_far.n || b->far_ended ? 0 : POLLIN);
    int far = b->far_ended ? 0 : (b->to_far.n ? POLLOUT : 0) | (b->to_near.n ? 0 : POLLIN);
    struct pollfd p[2] = { /* use -1 for an idle side, whose hangup would make poll return at once */
        { near ? b->near : -1, (short)near, 0 },
        { far ? b->far.fd : -1, (short)far, 0 },
    };
    if (poll(p, 2, -1) < 0)
        return errno == EINTR;
    const short ended = POLLHUP | POLLERR;
    if (p[0].revents & (POLLOUT | ended) && b->to_near.n && !push(b->near, &b->to_near))
        return false;
    if (p[1].revents & (POLLOUT | ended) && b->to_far.n && !push(b->far.fd, &b->to_far))
        buf_clear(&b->to_far); /* the next read reports the error */
    if (p[1].revents & (POLLIN | ended) && b->to_near.n == 0 && !b->far_ended)
        open_piece(b);
    return !(p[0].revents & (POLLIN | ended)) || b->to_far.n || b->far_ended || seal_piece(b);
}

static void run(void *arg)
{
    struct bridge *b = arg;
    while (turn(b))
        ;
    wire_close(&b->far);
    if (b->rejected && shutdown(b->near, SHUT_WR) == 0) /* The client reads the error only after it has written. */
        while (recv(b->near, b->piece, PIECE, 0) > 0)
            continue;
    close(b->near);
    buf_done(&b->to_far);
    buf_done(&b->to_near);
    mem_free(b);
}

int wire_bridge(struct wire *w, int *ret_fd)
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0)
        return -errno;
    struct bridge *b = mem_zalloc(sizeof(*b));
    *b = (struct bridge){ .far = *w, .near = ends[1], .to_far = BUF_INIT(BUF_UNLIMITED),
                          .to_near = BUF_INIT(BUF_UNLIMITED) };
    if (!thread_start("tls", run, b)) {
        close(ends[0]);
        close(ends[1]);
        mem_free(b);
        return -EAGAIN;
    }
    *w = (struct wire){ .fd = -1 };
    *ret_fd = ends[0];
    return 0;
}
