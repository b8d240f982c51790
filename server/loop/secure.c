/* Connects the TLS state machine of common/tls to the event loop's connections.
 *
 *   kernel -> secure_deliver -> plaintext in `arena`, or in the buffer of conn_recv_into -> owner
 *   owner -> segments of out.c -> secure_sends: one block of ciphertext -> kernel
 *
 * Output is encrypted just before it is sent, so the replies of one iteration share a record. Segments are consumed
 * only after the whole block is sent, which keeps conn_out_bytes exact. Each connection has at most one block in
 * flight; protocol messages (key update responses, close_notify) wait in `next`.
 *
 * handshakes.c schedules the handshake that comes first. */
#include <errno.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "server/loop/secure_inner.h"

enum {
    BLOCK = 64 * 1024,        /* plaintext of one block */
    BLOCK_FIRST = 256 * 1024, /* the same, for replicas */
    CHUNK_BYTES = 64 * 1024,  /* size of an arena chunk */
    CHUNK_ROOM = 16 * 1024,   /* free space needed in a chunk: one record */
    HELD_MAX = 16 * 1024,     /* reading pauses at this much buffered handshake input */
    SHAKING_MAX = 1024,       /* accepting pauses at this many concurrent handshakes */
    SPARED_PART = 8,          /* of that number; see has_few_handshakes */
    LOG_PAUSE_US = 1000 * 1000,
};

struct plaintext {
    struct plaintext *older;
    size_t used;
    char data[CHUNK_BYTES];
};

void io_use_tls(struct io *io, struct tls_side *accepts, struct tls_side *dials)
{
    if (!io->secures) {
        struct secures *all = mem_zalloc(sizeof(*all));
        handshakes_init(io, all);
        io->secures = all;
    }
    io->secures->accepts = accepts;
    io->secures->dials = dials;
}

const struct tls_side *secures_dials(const struct io *io)
{
    return io->secures ? io->secures->dials : NULL;
}

struct io_tls_stats io_tls_stats(const struct io *io)
{
    return io->secures ? io->secures->stats : (struct io_tls_stats){ 0 };
}

void secures_free(struct io *io)
{
    struct secures *all = io->secures;
    if (!all)
        return;
    while (all->arena) {
        struct plaintext *p = all->arena;
        all->arena = p->older;
        mem_free(p);
    }
    mem_free(all);
}

/* ---- connecting ---- */

static struct secure *secure_new(struct conn *c)
{
    struct secure *s = mem_zalloc(sizeof(*s));
    s->conn = c;
    s->sending = s->next = s->held = BUF_INIT(BUF_UNLIMITED);
    c->secure = s;
    return s;
}

/* Limits handshakes, so that silent peers cannot use up the descriptors. */
static unsigned shaking_max(const struct io *io)
{
    unsigned quarter = (unsigned)io->fd_end / 4;
    return quarter < SHAKING_MAX ? quarter : SHAKING_MAX;
}

/* The limits spare such a listener, so that a leak on one port does not keep clients and nodes out of the others. Only
 * handshakes and the loop itself have references to a TLS listener. */
static bool has_few_handshakes(const struct listener *l)
{
    return l->refs - 1 <= shaking_max(l->io) / SPARED_PART;
}

bool secures_are_full(const struct listener *l)
{
    return !has_few_handshakes(l) && l->io->secures->shaking >= (unsigned)l->io->fd_end / 2;
}

/* A second backlog of connections may arrive before the listener pauses. */
bool secures_have_room(const struct io *io, int backlog)
{
    return shaking_max(io) + 2 * (int64_t)backlog < io->fd_end / 2;
}

void secure_accepted(struct conn *c, struct listener *l)
{
    struct secures *all = c->io->secures;
    struct secure *s = secure_new(c);
    s->is_accepted = true;
    s->listener = l;
    l->refs++;
    conn_limit_time(c);
    conn_attend(c);
    if (++all->shaking >= shaking_max(c->io) && !has_few_handshakes(l))
        listener_rest(l);
}

bool secure_dials(struct conn *c)
{
    if (!c->io->secures || !c->io->secures->dials)
        return false;
    (void)secure_new(c);
    return true;
}

void secure_connected(struct conn *c)
{
    c->secure->dialed = true;
    conn_limit_time(c);
    conn_attend(c);
    handshake_queue(c->secure);
}

/* ---- input ---- */

static char *plaintext_room(struct secures *all, size_t *ret_n)
{
    struct plaintext *p = all->arena;
    if (!p || CHUNK_BYTES - p->used < CHUNK_ROOM) {
        p = mem_alloc(sizeof(*p));
        p->older = all->arena;
        p->used = 0;
        all->arena = p;
    }
    *ret_n = CHUNK_BYTES - p->used;
    return p->data + p->used;
}

/* Keeps the oldest chunk for the next iteration. */
void secures_executed(struct io *io)
{
    struct secures *all = io->secures;
    while (all->arena && all->arena->older) {
        struct plaintext *p = all->arena;
        all->arena = p->older;
        mem_free(p);
    }
    if (all->arena)
        all->arena->used = 0;
}

void secure_fail(struct secure *s, const char *why)
{
    if (!s->why)
        s->why = mem_strdup(why);
    conn_end(s->conn, EPROTO);
}

/* EOF on a paused connection is reported when input resumes, as without TLS. */
static void hear_bye(struct secure *s)
{
    struct conn *c = s->conn;
    s->heard_bye = true;
    if ((c->flags & CONN_PAUSED) && !(c->flags & CONN_EOF))
        (void)shutdown(c->fd, SHUT_RD);
    else
        conn_eof(c);
}

/* Delivers the next plaintext to the owner. Returns false if there is no more. */
static bool take(struct secure *s)
{
    struct conn *c = s->conn;
    struct secures *all = c->io->secures;
    bool into = c->into_n > 0;
    size_t room = c->into_n, n;
    char *to = into ? c->into : plaintext_room(all, &room);
    enum tls_state state = tls_take(s->tls, to, room, &n, &s->next);
    if (n) {
        conn_count_input(c->io, n);
        if (!into)
            all->arena->used += n;
        if (into)
            conn_place_told(c, n);
        else
            c->handler->input(c->owner, bytes_of(to, n));
    }
    if (state == TLS_FAILED)
        secure_fail(s, tls_why(s->tls));
    if (state == TLS_ENDED)
        hear_bye(s);
    return state == TLS_UP;
}

static void take_all(struct secure *s)
{
    while (!conn_drops_input(s->conn) && take(s))
        ;
    if (s->next.n)
        conn_attend(s->conn);
}

/* Buffers input during the handshake. The amount is limited because a client may send requests before its step runs. */
static void hold(struct secure *s, struct bytes in)
{
    (void)buf_append(&s->held, in);
    if (s->is_accepted && s->held.n >= HELD_MAX && !s->paused) {
        s->paused = true;
        conn_pause_input(s->conn, true);
    }
    handshake_queue(s);
}

bool conn_accept_tls(struct conn *c, struct bytes first_input)
{
    enum { HANDSHAKE_RECORD = 0x16 };
    const struct secures *all = c->io->secures;
    if (!all || !all->accepts || c->secure || !first_input.n || first_input.p[0] != HANDSHAKE_RECORD)
        return false;
    struct secure *s = secure_new(c);
    s->is_accepted = true;
    conn_limit_time(c);
    hold(s, first_input);
    return true;
}

void secure_deliver(struct conn *c, const char *p, size_t n)
{
    struct secure *s = c->secure;
    if (c->io->stopping || (c->flags & CONN_CLOSING))
        return;
    if (!s->up) {
        hold(s, bytes_of(p, n));
        return;
    }
    tls_feed(s->tls, bytes_of(p, n));
    take_all(s);
}

void secure_returned(struct conn *c)
{
    take_all(c->secure);
}

void secure_shaken(struct secure *s)
{
    struct conn *c = s->conn;
    struct secures *all = c->io->secures;
    s->up = true;
    all->stats.handshakes++;
    all->stats.resumed += tls_resumed(s->tls);
    conn_unlimit_time(c);
    if (s->listener) {
        all->shaking--;
        conn_open(c, s->listener);
        listener_unref(s->listener);
        s->listener = NULL;
    } else if (!s->is_accepted) {
        conn_up(c);
    }
    take_all(s); /* requests that arrived with the handshake */
    tls_feed(s->tls, buf_bytes(&s->held));
    if (s->held.n)
        take_all(s);
    tls_feed(s->tls, bytes_of(NULL, 0));
    buf_done(&s->held);
    if ((c->flags & CONN_EOF) && !s->heard_bye)
        conn_eof(c);
}

/* ---- output ---- */

bool secure_sends(struct conn *c)
{
    struct secure *s = c->secure;
    if (s->sent < s->sending.n)
        return true;
    if (s->up && conn_sendable(c)) {
        struct iovec v[OUT_IOV_MAX];
        unsigned n = out_iovec(c, v, OUT_IOV_MAX);
        s->plaintext = tls_seal(s->tls, v, n, c->flags & CONN_FIRST ? BLOCK_FIRST : BLOCK, &s->next);
        if (!s->plaintext) {
            secure_fail(s, tls_why(s->tls));
            return false;
        }
    }
    if (!s->next.n)
        return false;
    buf_done(&s->sending);
    s->sending = s->next;
    s->next = BUF_INIT(BUF_UNLIMITED);
    s->sent = 0;
    return true;
}

unsigned secure_block(const struct conn *c, struct iovec *ret_iov)
{
    const struct secure *s = c->secure;
    *ret_iov = (struct iovec){ s->sending.p + s->sent, s->sending.n - s->sent };
    return 1;
}

void secure_sent(struct conn *c, size_t n)
{
    struct secure *s = c->secure;
    s->sent += n;
    if (s->sent < s->sending.n) {
        conn_attend(c);
        return;
    }
    size_t plaintext = s->plaintext;
    s->plaintext = s->sent = 0;
    buf_done(&s->sending);
    if (s->next.n)
        conn_attend(c);
    conn_sent_plain(c, plaintext);
}

bool secure_is_idle(const struct conn *c)
{
    return c->secure->sending.n == 0 && c->secure->next.n == 0;
}

/* ---- closing ---- */

bool secure_is_up(const struct conn *c)
{
    return c->secure->up;
}

bool secure_waits_for_us(const struct conn *c)
{
    return list_linked(&c->secure->in_queue) || c->secure->step;
}

bool secure_eof(struct conn *c)
{
    if (c->secure->up)
        return false;
    handshake_eof(c->secure);
    return true;
}

/* Queues close_notify, unless the peer closed the socket without sending its own. */
static void say_bye(struct secure *s)
{
    if (!s->up || s->said_bye || ((s->conn->flags & CONN_EOF) && !s->heard_bye))
        return;
    s->said_bye = true;
    tls_bye(s->tls, &s->next);
}

bool secure_bye(struct conn *c)
{
    say_bye(c->secure);
    return !secure_is_idle(c);
}

static void log_failed(struct secure *s)
{
    struct conn *c = s->conn;
    struct secures *all = c->io->secures;
    all->stats.errors++;
    bool tls_error = s->tls && tls_why(s->tls)[0];
    if (tls_error)
        all->stats.faults[tls_fault(s->tls)]++;
    else
        all->stats.gone++;
    const char *why = s->why ? s->why : c->err ? strerror(c->err) : "closed";
    usec_t now = c->io->now_monotonic;
    bool pause = all->logged_at && now - all->logged_at < LOG_PAUSE_US;
    if (!tls_error || pause) { /* health checks of load balancers disconnect before or during the handshake */
        all->unlogged += tls_error;
        log_verbose("Error accepting a client connection: %s (addr=%s laddr=%s)", why, conn_peer_name(c),
                    conn_local_name(c));
        return;
    }
    char more[48] = "";
    if (all->unlogged)
        (void)snprintf(more, sizeof(more), " (%u similar messages suppressed)", all->unlogged);
    log_warning("Error accepting a client connection: %s (addr=%s laddr=%s)%s", why, conn_peer_name(c),
                conn_local_name(c), more);
    all->logged_at = now;
    all->unlogged = 0;
}

/* Makes one attempt to send the final alert or close_notify. */
static void send_last_words(struct secure *s)
{
    struct conn *c = s->conn;
    if (c->err == 0)
        say_bye(s);
    if (!s->next.n || s->sending.n || (c->flags & (CONN_SENDING | CONN_CONNECTING)))
        return;
    if (send(c->fd, s->next.p, s->next.n, MSG_DONTWAIT | MSG_NOSIGNAL) > 0 && !s->up && !(c->flags & CONN_EOF))
        c->flags |= CONN_CLOSE_DELAY;
}

void secure_closing(struct conn *c)
{
    struct secure *s = c->secure;
    if (s->told)
        return;
    s->told = true;
    handshake_leave(s);
    send_last_words(s);
    if (s->up)
        return;
    if (s->is_accepted) {
        c->io->secures->shaking -= s->listener != NULL;
        log_failed(s);
    } else if (s->dialed && c->err && (c->flags & CONN_OWNED) && c->handler->connected) {
        c->handler->connected(c->owner, c->err);
    }
}

void secure_free(struct conn *c)
{
    struct secure *s = c->secure;
    if (!s)
        return;
    handshake_leave(s);
    tls_free_in_thread(s->tls);
    buf_done(&s->sending);
    buf_done(&s->next);
    buf_done(&s->held);
    listener_unref(s->listener);
    mem_free(s->why);
    mem_free(s);
}

/* ---- properties ---- */

bool conn_is_secure(const struct conn *c)
{
    return c->secure != NULL;
}

const char *conn_why(const struct conn *c)
{
    return c->secure && c->secure->why ? c->secure->why : "";
}

bool conn_identity(const struct conn *c, enum tls_field field, int i, struct buf *ret_name)
{
    return c->secure && c->secure->up && tls_identity(c->secure->tls, field, i, ret_name);
}
