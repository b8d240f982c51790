/* See wire.h. */
#include "tools/tls/wire.h"

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

enum { RECORD = 16 * 1024, PIECE = 256 * 1024 };

void wire_secure(struct wire *w, const struct tls_side *side, const char *sni)
{
    w->tls = tls_new(side, TLS_DIALS, false);
    w->shaking = true;
    w->unsent.max = BUF_UNLIMITED;
    if (sni)
        tls_set_sni(w->tls, sni);
    (void)tls_shake(w->tls, &w->unsent);
}

int wire_put(struct wire *w, struct bytes b)
{
    w->unsent.max = BUF_UNLIMITED;
    if (!w->tls)
        return buf_append(&w->unsent, b);
    while (b.n) {
        const struct iovec v = { (void *)(uintptr_t)b.p, b.n };
        size_t n = tls_seal(w->tls, &v, 1, PIECE, &w->unsent);
        if (!n)
            return -EPROTO;
        b = bytes_of(b.p + n, b.n - n);
    }
    return 0;
}

int wire_flush(struct wire *w)
{
    if (!w->unsent.n)
        return 0;
    ssize_t n = send(w->fd, w->unsent.p + w->sent, w->unsent.n - w->sent, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (n < 0)
        return errno == EAGAIN || errno == EINTR ? 0 : -errno;
    w->sent += (size_t)n;
    if (w->sent == w->unsent.n)
        w->sent = w->unsent.n = 0;
    return 0;
}

static int decrypt(struct wire *w, struct bytes cipher, struct buf *in)
{
    tls_feed(w->tls, cipher);
    enum tls_state state = w->shaking ? tls_shake(w->tls, &w->unsent) : TLS_UP;
    w->shaking = w->shaking && state != TLS_UP;
    while (state == TLS_UP) {
        size_t n = 0;
        if (buf_reserve(in, RECORD) < 0)
            return -ENOMEM;
        struct buf answers = BUF_INIT(BUF_UNLIMITED); /* tls_take limits these, so queued requests must not count. */
        state = tls_take(w->tls, in->p + in->n, RECORD, &n, &answers);
        (void)buf_append(&w->unsent, buf_bytes(&answers));
        buf_done(&answers);
        in->n += n;
    }
    return state == TLS_FAILED ? -EPROTO : state == TLS_ENDED ? -ECONNRESET : 0;
}

int wire_get(struct wire *w, struct buf *in)
{
    char piece[PIECE];
    ssize_t n = recv(w->fd, piece, sizeof(piece), MSG_DONTWAIT);
    if (n <= 0)
        return n == 0 ? -ECONNRESET : errno == EAGAIN || errno == EINTR ? 0 : -errno;
    return w->tls ? decrypt(w, bytes_of(piece, (size_t)n), in) : buf_append(in, bytes_of(piece, (size_t)n));
}

void wire_close(struct wire *w)
{
    w->unsent.max = BUF_UNLIMITED;
    if (w->tls && !w->shaking)
        tls_bye(w->tls, &w->unsent);
    if (w->tls)
        (void)wire_flush(w); /* After a failure, this sends the alert. */
    buf_done(&w->unsent);
    tls_free(w->tls);
    if (w->fd >= 0)
        close(w->fd);
    *w = (struct wire){ .fd = -1 };
}
