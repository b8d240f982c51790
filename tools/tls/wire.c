/* Blocking exchanges (see wire.h). */
#include "tools/tls/wire.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PIECE = 16 * 1024, SEALED_PIECE = 64 * 1024 };

static int send_all(int fd, struct bytes b)
{
    while (b.n) {
        ssize_t n = send(fd, b.p, b.n, MSG_NOSIGNAL);
        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return errno == EAGAIN ? -ETIMEDOUT : -errno;
        b = bytes_of(b.p + n, b.n - (size_t)n);
    }
    return 0;
}

/* Returns the number of bytes received, or -errno. */
static ssize_t receive(int fd, char *to, size_t n)
{
    ssize_t got;
    do
        got = recv(fd, to, n, 0);
    while (got < 0 && errno == EINTR);
    return got > 0 ? got : got == 0 ? -ECONNRESET : errno == EAGAIN ? -ETIMEDOUT : -errno;
}

int wire_secure(struct wire *w, const struct tls_side *side, const char *sni, struct buf *ret_why)
{
    struct tls *t = tls_new(side, TLS_DIALS, false);
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    char in[PIECE];
    if (sni)
        tls_set_sni(t, sni);
    enum tls_state state;
    int r;
    for (;;) {
        state = tls_shake(t, &out);
        r = send_all(w->fd, buf_bytes(&out)); /* also sends an alert after a failure */
        buf_clear(&out);
        if (state != TLS_MORE || r < 0)
            break;
        ssize_t n = receive(w->fd, in, sizeof(in));
        if (n < 0) {
            r = (int)n;
            break;
        }
        tls_feed(t, bytes_of(in, (size_t)n));
    }
    buf_done(&out);
    if (state == TLS_UP && r == 0) {
        w->tls = t;
        return 0;
    }
    (void)buf_printf(ret_why, "TLS handshake: %s", tls_why(t)[0] ? tls_why(t) : strerror(r < 0 ? -r : ECONNRESET));
    tls_free(t);
    return -EPROTO;
}

int wire_put(const struct wire *w, struct bytes b)
{
    if (!w->tls)
        return send_all(w->fd, b);
    struct buf sealed = BUF_INIT(BUF_UNLIMITED);
    int r = 0;
    while (b.n && r == 0) {
        const struct iovec v = { (void *)(uintptr_t)b.p, b.n };
        size_t n = tls_seal(w->tls, &v, 1, SEALED_PIECE, &sealed);
        r = n ? send_all(w->fd, buf_bytes(&sealed)) : -EPROTO;
        b = bytes_of(b.p + n, b.n - n);
        buf_clear(&sealed);
    }
    buf_done(&sealed);
    return r;
}

static int get_sealed(const struct wire *w, struct buf *in)
{
    char cipher[PIECE];
    struct buf answers = BUF_INIT(BUF_UNLIMITED);
    ssize_t got = receive(w->fd, cipher, sizeof(cipher));
    if (got < 0)
        return (int)got;
    enum tls_state state = TLS_UP;
    int r = 0;
    tls_feed(w->tls, bytes_of(cipher, (size_t)got));
    while (state == TLS_UP && r == 0) {
        size_t n = 0;
        r = buf_reserve(in, PIECE);
        if (r == 0)
            state = tls_take(w->tls, in->p + in->n, PIECE, &n, &answers);
        in->n += n;
    }
    if (r == 0 && answers.n)
        r = send_all(w->fd, buf_bytes(&answers));
    buf_done(&answers);
    return state == TLS_FAILED ? -EPROTO : r < 0 ? r : state == TLS_ENDED ? -ECONNRESET : 0;
}

int wire_get(const struct wire *w, struct buf *in)
{
    if (w->tls)
        return get_sealed(w, in);
    int r = buf_reserve(in, PIECE);
    if (r < 0)
        return r;
    ssize_t n = receive(w->fd, in->p + in->n, in->cap - in->n);
    if (n < 0)
        return (int)n;
    in->n += (size_t)n;
    return 0;
}

void wire_close(struct wire *w)
{
    struct buf bye = BUF_INIT(BUF_UNLIMITED);
    if (w->tls)
        tls_bye(w->tls, &bye);
    if (bye.n)
        (void)send(w->fd, bye.p, bye.n, MSG_NOSIGNAL | MSG_DONTWAIT);
    buf_done(&bye);
    tls_free(w->tls);
    if (w->fd >= 0)
        close(w->fd);
    *w = (struct wire){ .fd = -1 };
}
