/* The thread of a lane (see lane.h). It uses epoll and batch.h with either backend. That works in every sandbox, and
 * leaves no operation in the kernel that would have to be canceled before a connection returns. It never spins. */
#include "server/loop/lane.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <unistd.h>

#include "common/assert.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "server/loop/batch.h"
#include "server/loop/secure_inner.h"

enum {
    READ_BYTES = LOOP_BUF_BYTES,
    STRIDE = READ_BYTES + 64,             /* The reads of a batch must not all use the same lines of a cache. */
    INPUT_MAX = READ_BYTES + (17 * 1024), /* One read can complete a TLS record that began in an earlier one. */
    NOTES_PER_SEAT = 3,                   /* other than input: NOTE_SENT, NOTE_STUCK and NOTE_RETURNED */
    NOTE_BYTES_PER_ORDER = 128,           /* the ratio of the two queues */
    CIPHER_BATCH = 128 * 1024,            /* A batch of sends runs when it has this much ciphertext. */
    CIPHER_KEPT = 32 * 1024,              /* during a sleep */
};

struct guest {
    struct secure *secure;
    int fd, fd_flags;
    bool is_held;
};

struct send {
    struct guest *guest;
    const struct iovec *pieces;
    unsigned n_pieces;
    size_t bytes;
    size_t cipher_at, cipher_bytes; /* with TLS: where `cipher` has the encrypted `bytes` */
};

struct worker {
    struct lane *lane;
    uint64_t orders_done, pieces_done, notes_end, urgent_end, published;
    unsigned secure_guests;
    struct buf cipher;
    unsigned n_sends;
    struct send sends[BATCH_MAX];
    struct batch batch;
};

/* ---- memory and descriptors ---- */

static size_t place(size_t *end, size_t bytes)
{
    size_t at = *end;
    *end += (bytes + LANE_LINE - 1) / LANE_LINE * LANE_LINE;
    return at;
}

static struct lane *map_lane(size_t notes_bytes)
{
    const size_t orders_n = notes_bytes / NOTE_BYTES_PER_ORDER;
    const unsigned seats = (unsigned)orders_n / 3;
    size_t end = sizeof(struct lane);
    const size_t orders = place(&end, orders_n * sizeof(struct order));
    const size_t pieces = place(&end, (LANE_PIECES + OUT_IOV_MAX) * sizeof(struct iovec));
    const size_t notes = place(&end, notes_bytes + INPUT_MAX + LANE_LINE);
    const size_t guests = place(&end, seats * sizeof(struct guest));
    const size_t scratch = place(&end, least(BATCH_MAX, notes_bytes / READ_BYTES) * STRIDE);
    char *p = mmap(NULL, end, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (p == MAP_FAILED)
        return NULL;
    (void)madvise(p, end, MADV_DONTFORK);
    mem_advise_small(p, end);
    struct lane *l = (void *)p;
    l->orders = (void *)(p + orders);
    l->pieces = (void *)(p + pieces);
    l->notes = p + notes;
    l->guests = (void *)(p + guests);
    l->scratch = p + scratch;
    l->notes_bytes = notes_bytes;
    l->orders_n = orders_n;
    l->seats = seats;
    l->mapped = end;
    return l;
}

int lane_new(struct io *io, atomic_int *loop_sleep, size_t notes_bytes, struct lane **ret_lane)
{
    struct lane *l = map_lane(notes_bytes);
    if (!l)
        return -ENOMEM;
    l->io = io;
    l->loop_sleep = loop_sleep;
    l->poll_fd = epoll_create1(EPOLL_CLOEXEC);
    l->wake_fd = l->poll_fd < 0 ? -1 : eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    struct epoll_event wake = { .events = EPOLLIN | EPOLLET }; /* It is edge-triggered, so it need not be read. */
    if (l->wake_fd < 0 || epoll_ctl(l->poll_fd, EPOLL_CTL_ADD, l->wake_fd, &wake) < 0) {
        int r = -errno;
        lane_free(l);
        return r;
    }
    *ret_lane = l;
    return 0;
}

void lane_free(struct lane *l)
{
    if (l->poll_fd >= 0)
        (void)close(l->poll_fd);
    if (l->wake_fd >= 0)
        (void)close(l->wake_fd);
    (void)munmap(l, l->mapped);
}

void lane_wake(const struct lane *l)
{
    (void)eventfd_write(l->wake_fd, 1);
}

/* ---- notes ---- */

/* Input leaves room for all other notes, so that replies leave even when the loop is behind. */
static unsigned reads_that_fit(const struct worker *w)
{
    const struct lane *l = w->lane;
    size_t reserved = (size_t)l->seats * NOTES_PER_SEAT * sizeof(struct note);
    size_t room = excess(l->notes_bytes - reserved, w->notes_end - atomic_load(&l->notes_freed));
    return (unsigned)least(BATCH_MAX, room / (sizeof(struct note) + (w->secure_guests ? INPUT_MAX : READ_BYTES)));
}

static char *next_input(const struct worker *w)
{
    return (char *)(lane_note_at(w->lane, w->notes_end) + 1);
}

static void add_note(struct worker *w, const struct guest *g, enum note_kind kind, size_t n)
{
    struct note *note = lane_note_at(w->lane, w->notes_end);
    *note = (struct note){ (uint16_t)(g - w->lane->guests), (uint16_t)kind, (uint32_t)n };
    w->notes_end += note_bytes(note);
    if (kind != NOTE_SENT)
        w->urgent_end = w->notes_end;
}

/* The loop announces its sleep and then looks for notes, so one of the two threads sees what the other has stored. */
static void publish(struct worker *w)
{
    struct lane *l = w->lane;
    if (w->notes_end == w->published)
        return;
    ASSERT(w->notes_end - atomic_load(&l->notes_freed) <= l->notes_bytes);
    int wakes_from = w->urgent_end > w->published ? LOOP_SLEEPS : LOOP_AWAITS_SENDS;
    w->published = w->notes_end;
    atomic_store_explicit(&l->pieces_freed, w->pieces_done, memory_order_release);
    atomic_store(&l->notes_end, w->notes_end);
    atomic_store(&l->urgent_end, w->urgent_end);
    if (atomic_load(l->loop_sleep) >= wakes_from && atomic_exchange(l->loop_sleep, LOOP_AWAKE) != LOOP_AWAKE)
        io_wake(l->io);
}

/* From here on, the lane touches neither the socket nor the TLS state. */
static void let_go(struct worker *w, struct guest *g)
{
    if (!g->is_held)
        return;
    (void)epoll_ctl(w->lane->poll_fd, EPOLL_CTL_DEL, g->fd, NULL);
    if (!(g->fd_flags & O_NONBLOCK))
        (void)fcntl(g->fd, F_SETFL, g->fd_flags);
    w->secure_guests -= g->secure != NULL;
    g->is_held = false;
}

static void give_up(struct worker *w, struct guest *g, int why)
{
    if (!g->is_held)
        return;
    let_go(w, g);
    add_note(w, g, NOTE_STUCK, (size_t)why);
}

/* ---- sending ---- */

/* The backend will send the rest of the block, and then consume its plaintext. */
static int keep_ciphertext(const struct worker *w, const struct send *s, size_t sent)
{
    struct secure *secure = s->guest->secure;
    secure->sent = 0;
    secure->plaintext = s->bytes;
    return buf_append(&secure->sending, bytes_of(w->cipher.p + s->cipher_at + sent, s->cipher_bytes - sent));
}

static void finish_send(struct worker *w, const struct send *s, ssize_t result)
{
    struct guest *g = s->guest;
    size_t sent = result > 0 ? (size_t)result : 0;
    if (sent == (g->secure ? s->cipher_bytes : s->bytes)) {
        add_note(w, g, NOTE_SENT, s->bytes);
        return;
    }
    int error = result >= 0 || result == -EAGAIN || result == -EINTR ? 0 : (int)-result;
    if (g->secure && keep_ciphertext(w, s, sent) < 0)
        error = ENOMEM;
    give_up(w, g, error);
    add_note(w, g, NOTE_SENT, g->secure ? 0 : sent);
}

static void run_sends(struct worker *w)
{
    for (unsigned i = 0; i < w->n_sends; i++) {
        const struct send *s = &w->sends[i];
        if (s->guest->secure)
            batch_write(&w->batch, s->guest->fd, &(struct iovec){ w->cipher.p + s->cipher_at, s->cipher_bytes }, 1);
        else
            batch_write(&w->batch, s->guest->fd, s->pieces, s->n_pieces);
    }
    (void)batch_run(&w->batch);
    for (unsigned i = 0; i < w->n_sends; i++)
        finish_send(w, &w->sends[i], w->batch.results[i]);
    w->n_sends = 0;
    buf_clear(&w->cipher);
}

/* Returns the bytes of plaintext that the send covers. */
static size_t prepare_send(struct worker *w, const struct send *s)
{
    if (s->guest->secure)
        return tls_seal(s->guest->secure->tls, s->pieces, s->n_pieces, LANE_SEAL_BYTES, &w->cipher);
    size_t bytes = 0;
    for (unsigned i = 0; i < s->n_pieces; i++)
        bytes += s->pieces[i].iov_len;
    return bytes;
}

static void add_send(struct worker *w, struct guest *g, const struct order *o)
{
    struct send s = { .guest = g, .pieces = &o->piece, .n_pieces = o->n_pieces, .cipher_at = w->cipher.n };
    if (o->n_pieces > 1) {
        s.pieces = &w->lane->pieces[w->pieces_done % LANE_PIECES];
        w->pieces_done += o->n_pieces;
    }
    s.bytes = g->is_held ? prepare_send(w, &s) : 0;
    if (s.bytes == 0) { /* If the encryption has failed, it fails again at home. */
        give_up(w, g, 0);
        add_note(w, g, NOTE_SENT, 0);
        return;
    }
    s.cipher_bytes = w->cipher.n - s.cipher_at;
    w->sends[w->n_sends++] = s;
    if (w->n_sends == BATCH_MAX || w->cipher.n >= CIPHER_BATCH)
        run_sends(w);
}

/* ---- orders ---- */

static void take(struct worker *w, struct guest *g, const struct order *o)
{
    *g = (struct guest){ o->take.secure, o->take.fd, fcntl(o->take.fd, F_GETFL), true };
    w->secure_guests += g->secure != NULL;
    if ((!(g->fd_flags & O_NONBLOCK) && fcntl(g->fd, F_SETFL, g->fd_flags | O_NONBLOCK) < 0) ||
        epoll_ctl(w->lane->poll_fd, EPOLL_CTL_ADD, g->fd, &(struct epoll_event){ EPOLLIN, { .ptr = g } }) < 0)
        give_up(w, g, 0);
}

static void hand_back(struct worker *w, struct guest *g)
{
    run_sends(w); /* One of them may be this guest's. */
    let_go(w, g);
    add_note(w, g, NOTE_RETURNED, 0);
}

/* Returns how many there were. */
static uint64_t carry_out_orders(struct worker *w)
{
    const struct lane *l = w->lane;
    const uint64_t begin = w->orders_done, end = atomic_load(&l->orders_end);
    for (; w->orders_done < end; w->orders_done++) {
        const struct order *o = lane_order_at(l, w->orders_done);
        struct guest *g = &l->guests[o->seat];
        if (o->kind == ORDER_SEND)
            add_send(w, g, o);
        else if (o->kind == ORDER_TAKE)
            take(w, g, o);
        else
            hand_back(w, g);
    }
    run_sends(w);
    return end - begin;
}

/* ---- receiving ---- */

/* The loop deals with a failure, a close_notify and an answer to a key update, when it asks the TLS state again. */
static void decrypt(struct worker *w, struct guest *g, struct bytes cipher)
{
    struct secure *s = g->secure;
    size_t n;
    tls_feed(s->tls, cipher);
    enum tls_state state = tls_take(s->tls, next_input(w), INPUT_MAX, &n, &s->next);
    tls_feed(s->tls, bytes_of(NULL, 0));
    ASSERT(state != TLS_UP);
    if (n)
        add_note(w, g, NOTE_INPUT, n);
    if (state != TLS_MORE || s->next.n)
        give_up(w, g, 0);
}

static void finish_read(struct worker *w, struct guest *g, const char *data, ssize_t result)
{
    if (result > 0 && g->secure) {
        decrypt(w, g, bytes_of(data, (size_t)result));
    } else if (result > 0) {
        memcpy(next_input(w), data, (size_t)result);
        add_note(w, g, NOTE_INPUT, (size_t)result);
    } else if (result != -EAGAIN && result != -EINTR) {
        give_up(w, g, result == 0 ? STUCK_AT_EOF : (int)-result);
    }
}

static void receive(struct worker *w, struct epoll_event *events, int n_events)
{
    char *scratch = w->lane->scratch;
    unsigned n = 0;
    for (int i = 0; i < n_events; i++) {
        const struct guest *g = events[i].data.ptr;
        if (!g)
            continue; /* wake_fd */
        batch_read(&w->batch, g->fd, scratch + ((size_t)n * STRIDE), READ_BYTES);
        events[n++] = events[i];
    }
    (void)batch_run(&w->batch);
    for (unsigned i = 0; i < n; i++)
        finish_read(w, events[i].data.ptr, scratch + ((size_t)i * STRIDE), w->batch.results[i]);
}

/* ---- waiting ---- */

static bool has_orders(const struct worker *w)
{
    return atomic_load(&w->lane->orders_end) != w->orders_done || atomic_load(&w->lane->stop);
}

static void await_room(const struct worker *w)
{
    struct lane *l = w->lane;
    eventfd_t count;
    (void)eventfd_read(l->wake_fd, &count);
    atomic_store(&l->needs_room, true);
    atomic_store(&l->asleep, true);
    if (!has_orders(w) && reads_that_fit(w) == 0)
        (void)poll(&(struct pollfd){ .fd = l->wake_fd, .events = POLLIN }, 1, -1);
    atomic_store(&l->asleep, false);
    atomic_store(&l->needs_room, false);
}

/* A busy lane looks for input before it announces a sleep, so that the loop makes no system call to wake it. */
static int await_input(struct worker *w, struct epoll_event *events, int most, bool is_busy)
{
    struct lane *l = w->lane;
    int n = is_busy || has_orders(w) ? epoll_wait(l->poll_fd, events, most, 0) : 0;
    if (n > 0 || has_orders(w))
        return n;
    if (w->cipher.cap > CIPHER_KEPT)
        buf_done(&w->cipher);
    atomic_store(&l->asleep, true);
    n = has_orders(w) ? 0 : epoll_wait(l->poll_fd, events, most, -1);
    atomic_store(&l->asleep, false);
    return n;
}

void lane_run(void *lane)
{
    struct lane *l = lane;
    struct worker w = { .lane = l, .cipher = BUF_INIT(BUF_UNLIMITED) };
    struct epoll_event events[BATCH_MAX];
    batch_init(&w.batch);
    for (int n = 0; !atomic_load(&l->stop);) {
        bool is_busy = carry_out_orders(&w) > 1 || n > 1;
        publish(&w);
        unsigned most = reads_that_fit(&w);
        if (most == 0) {
            await_room(&w);
            continue;
        }
        n = await_input(&w, events, (int)most, is_busy);
        receive(&w, events, n);
        publish(&w);
    }
    batch_done(&w.batch);
    buf_done(&w.cipher);
    atomic_store(&l->stopped, true);
}
