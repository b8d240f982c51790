/* Large values that are received into the owner's memory, over both backends.
 *
 * A frame is "B", ten digits, that many bytes and possibly CRLF. The reply is "k" if it is intact, or else "!". */
#include "tests/unit/server/loop/harness.h"

#include <netinet/in.h>
#include <netinet/tcp.h>

#define MB     ((size_t)1024 * 1024)
#define HEADER 11

static void frame_begin(struct peer *p)
{
    cr_assert_eq(p->header[0], 'B');
    p->big_n = strtoul(p->header + 1, NULL, 10);
    p->big = malloc(p->big_n);
    p->big_have = 0;
    p->skip = p->w->crlf ? 2 : 0;
}

static void frame_end_if_whole(struct peer *p)
{
    if (!p->big || p->big_have < p->big_n || p->skip)
        return;
    bool good = is_pattern(p->big, p->big_n, (unsigned)p->big_n);
    writer_append(conn_writer(p->conn, 2), good ? BYTES("k") : BYTES("!"));
    free(p->big);
    p->big = NULL;
    p->header_n = 0;
}

/* One step of the stream; returns the bytes used. */
static size_t take_some(struct peer *p, struct bytes b)
{
    if (!p->big) {
        size_t k = b.n < HEADER - p->header_n ? b.n : HEADER - p->header_n;
        memcpy(p->header + p->header_n, b.p, k);
        p->header_n += k;
        if (p->header_n == HEADER)
            frame_begin(p);
        return k;
    }
    if (p->big_have == p->big_n) {
        cr_assert_eq(*b.p, p->skip == 2 ? '\r' : '\n');
        p->skip--;
        return 1;
    }
    size_t k = b.n < p->big_n - p->big_have ? b.n : p->big_n - p->big_have;
    memcpy(p->big + p->big_have, b.p, k);
    p->big_have += k;
    return k;
}

static void take_frames(struct peer *p, struct bytes b)
{
    cr_assert(!p->receiving, "input during a receive into place");
    while (b.n) {
        size_t used = take_some(p, b);
        frame_end_if_whole(p);
        b = bytes_of(b.p + used, b.n - used);
    }
    if (!p->big || p->big_have == p->big_n)
        return;
    p->receiving = true;
    if (p->w->crlf)
        conn_recv_bulk(p->conn, p->big + p->big_have, p->big_n - p->big_have);
    else
        conn_recv_into(p->conn, p->big + p->big_have, p->big_n - p->big_have);
}

static void frame_placed(struct peer *p, size_t n)
{
    cr_assert(n > 0 && p->big_have <= p->big_n);
    p->receiving = p->big_have < p->big_n;
    frame_end_if_whole(p);
}

static void send_frame(struct world *w, int fd, size_t n, size_t piece, int pause_ms)
{
    size_t all = 11 + n + (w->crlf ? 2 : 0);
    char *frame = malloc(n + 13);
    (void)snprintf(frame, 12, "B%010zu", n);
    fill_pattern(frame + 11, n, (unsigned)n);
    frame[11 + n] = '\r';
    frame[12 + n] = '\n';
    for (size_t at = 0; at < all; at += piece) {
        send_all(w, fd, frame + at, piece < all - at ? piece : all - at);
        if (pause_ms)
            nap_ms(pause_ms);
    }
    free(frame);
}

static void script_into(struct world *w)
{
    static const struct {
        size_t n, piece;
        int pause_ms;
    } cases[] = {
        { 100, 1000, 0 },          { 20000, 1 << 20, 0 },      { 300000, 1 << 20, 0 },
        { 300000, 16384, 0 },      { 300000, 1000, 0 },        { 3 * MB, 1 << 24, 0 },
        { 200000, 40000, 2 },      { 100, 1000, 0 },           { 2 * MB + 1, 100000, 1 },
        { 64 * 1024, 1 << 20, 0 }, { 16384 - 11, 1 << 20, 0 },
    };
    int fd = dial(w);
    char got;
    for (int round = 0; round < 3; round++) {
        for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
            send_frame(w, fd, cases[i].n, cases[i].piece, cases[i].pause_ms);
            CHECK(w, recv_n(fd, &got, 1) == 1 && got == 'k');
        }
    }
    for (int i = 0; i < 40; i++) { /* back to multishot, as nothing large comes for a while */
        send_frame(w, fd, 10, 100, 0);
        CHECK(w, recv_n(fd, &got, 1) == 1 && got == 'k');
    }
    send_frame(w, fd, 500000, 1 << 20, 0);
    CHECK(w, recv_n(fd, &got, 1) == 1 && got == 'k');
    close(fd);
    CHECK(w, wait_for(&w->closed, 1));
}

BOTH(large, large_values_are_received_into_place)
{
    w->on_input = take_frames;
    w->on_placed = frame_placed;
    world_run(w, script_into);
}

BOTH(large, large_bulks_are_received_with_their_crlf)
{
    w->crlf = true;
    w->on_input = take_frames;
    w->on_placed = frame_placed;
    world_run(w, script_into);
}

#define PIPELINED 40

static void script_pipelined_bulks(struct world *w)
{
    int fd = dial(w);
    char got[PIPELINED];
    for (int i = 0; i < PIPELINED; i++)
        send_frame(w, fd, i % 2 ? 200000 : 20000, i % 3 ? 1 << 20 : 50000, 0);
    CHECK(w, recv_n(fd, got, PIPELINED) == PIPELINED);
    for (int i = 0; i < PIPELINED; i++)
        CHECK(w, got[i] == 'k');
    close(fd);
}

BOTH(large, pipelined_large_bulks_keep_their_order)
{
    w->crlf = true;
    w->on_input = take_frames;
    w->on_placed = frame_placed;
    world_run(w, script_pipelined_bulks);
}

static void script_into_closed(struct world *w)
{
    for (int i = 0; i < 10; i++) {
        int fd = dial(w);
        char header[12];
        (void)snprintf(header, sizeof header, "B%010zu", MB);
        send_all(w, fd, header, 11);
        send_all(w, fd, header, 10);
        if (i % 2)
            nap_ms(10);
        close(fd); /* in the middle of a value */
        CHECK(w, wait_for(&w->closed, i + 1));
    }
}

BOTH(large, an_end_in_the_middle_of_a_large_value_is_told_once)
{
    w->on_input = take_frames;
    w->on_placed = frame_placed;
    world_run(w, script_into_closed);
    for (int i = 0; i < w->n_peers; i++)
        cr_assert_eq(w->peers[i]->closed, 1);
}

static void free_big(struct peer *p)
{
    free(p->big); /* the kernel must not write there any more; address sanitizer would tell */
    p->big = NULL;
}

static void close_when_receiving(struct world *w)
{
    struct peer *p = w->n_peers ? w->peers[w->n_peers - 1] : NULL;
    if (atomic_exchange(&w->step, 0) == 1 && p && p->conn)
        conn_close(p->conn);
}

static void script_into_killed(struct world *w)
{
    for (int i = 0; i < 10; i++) {
        int fd = dial(w);
        char header[12];
        (void)snprintf(header, sizeof header, "B%010zu", MB);
        send_all(w, fd, header, 11);
        CHECK(w, wait_for(&w->opened, i + 1));
        nap_ms(5);
        atomic_store(&w->step, 1);
        io_wake(w->io);
        (void)send(fd, header, 10, MSG_NOSIGNAL);
        CHECK(w, wait_for(&w->closed, i + 1));
        close(fd);
    }
}

BOTH(large, closing_takes_the_owners_memory_back_from_the_kernel)
{
    w->on_input = take_frames;
    w->on_placed = frame_placed;
    w->on_closed = free_big;
    w->on_turn = close_when_receiving;
    world_run(w, script_into_killed);
}

#ifndef SECURE
/* ---- the receive window ---- */

enum { PIECES = 64 };
static int buffer_at_header;

static int receive_buffer_of(int fd)
{
    int bytes = 0;
    cr_assert_eq(getsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, &(socklen_t){ sizeof bytes }), 0);
    return bytes;
}

static void note_first_header(struct peer *p, struct bytes b)
{
    take_frames(p, b);
    if (!buffer_at_header)
        buffer_at_header = receive_buffer_of(conn_fd(p->conn));
}

/* The small value gets no reply if the low-water mark stays high. */
static void script_slow_value(struct world *w)
{
    int fd = dial(w);
    char got;
    send_frame(w, fd, MB, MB / PIECES, 2);
    CHECK(w, recv_n(fd, &got, 1) == 1 && got == 'k');
    send_frame(w, fd, 1, MB, 0);
    CHECK(w, recv_n(fd, &got, 1) == 1 && got == 'k');
    close(fd);
}

/* The default of net.ipv4.tcp_rmem begins with 128 KiB and allows at least 6 MiB. */
BOTH(large, a_large_value_enlarges_the_receive_buffer_before_it_arrives)
{
    w->on_input = note_first_header;
    w->on_placed = frame_placed;
    world_run(w, script_slow_value);
    cr_assert_geq((size_t)buffer_at_header, MB);
}

/* ---- many connections at once ---- */

enum { CLIENTS = 16, VALUE = 40000 };
enum { RUNNING, HOLD_WANTED, HOLDING }; /* values of `step` */
static uint64_t syscalls_at_hold, syscalls_for_values;

/* Stops the loop on request, so that the input of all clients is there when it continues. */
static void hold_loop(struct world *w)
{
    int wanted = HOLD_WANTED;
    if (!atomic_compare_exchange_strong(&w->step, &wanted, HOLDING))
        return;
    while (atomic_load(&w->step) == HOLDING)
        nap_ms(1);
    syscalls_at_hold = io_stats(w->io)->syscalls;
}

/* Connects clients that have sent large values before. Each then sends another one, with a small one behind it. */
static void send_together(struct world *w, int *fds, int n)
{
    char got;
    for (int i = 0; i < n; i++) {
        fds[i] = dial(w);
        CHECK(w, setsockopt(fds[i], IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int)) == 0);
        for (int j = 0; j < 2; j++) {
            send_frame(w, fds[i], VALUE, MB, 0);
            CHECK(w, recv_n(fds[i], &got, 1) == 1 && got == 'k');
        }
    }
    atomic_store(&w->step, HOLD_WANTED);
    io_wake(w->io);
    CHECK(w, wait_for(&w->step, HOLDING));
    for (int i = 0; i < n; i++) {
        send_frame(w, fds[i], VALUE + (size_t)i, MB, 0);
        send_frame(w, fds[i], 1 + (size_t)i, MB, 0);
    }
    atomic_store(&w->step, RUNNING);
}

static void script_together(struct world *w)
{
    int fds[CLIENTS];
    char got[2];
    send_together(w, fds, CLIENTS);
    for (int i = 0; i < CLIENTS; i++)
        CHECK(w, recv_n(fds[i], got, 2) == 2 && memcmp(got, "kk", 2) == 0);
    for (int i = 0; i < CLIENTS; i++)
        close(fds[i]);
}

static void count_syscalls(struct peer *p, size_t n)
{
    frame_placed(p, n);
    syscalls_for_values = io_stats(p->w->io)->syscalls - syscalls_at_hold;
}

BOTH(large, values_of_many_connections_share_a_system_call)
{
    w->crlf = true;
    w->on_input = take_frames;
    w->on_placed = count_syscalls;
    w->on_turn = hold_loop;
    world_run(w, script_together);
    if (strcmp(io_backend_name(w->io), "io_uring") == 0)
        cr_assert_lt(syscalls_for_values, CLIENTS / 2);
}

/* Closes the connections that have begun a value in this iteration, whose receives may not be submitted yet. */
static void close_the_others(struct peer *p, struct bytes b)
{
    for (int i = 0; i < p->w->n_peers; i++) {
        struct peer *other = p->w->peers[i];
        if (other != p && other->conn && other->receiving)
            conn_close(other->conn);
    }
    take_frames(p, b);
}

static void script_closed_together(struct world *w)
{
    int fds[CLIENTS];
    char got[2];
    send_together(w, fds, CLIENTS);
    for (int i = 0; i < CLIENTS; i++) {
        CHECK(w, memcmp(got, "kk", recv_n(fds[i], got, 2)) == 0);
        close(fds[i]);
    }
    CHECK(w, wait_for(&w->closed, CLIENTS));
}

BOTH(large, a_connection_can_be_closed_before_its_value_is_received)
{
    w->crlf = true;
    w->on_input = close_the_others;
    w->on_placed = frame_placed;
    w->on_closed = free_big;
    w->on_turn = hold_loop;
    world_run(w, script_closed_together);
    for (int i = 0; i < CLIENTS; i++)
        cr_assert_eq(w->peers[i]->closed, 1);
}

static atomic_int result_ready, result_seen;

/* Acts like a thread that finishes its work while the loop is receiving. */
static void wake_during_input(struct peer *p, struct bytes b)
{
    if (syscalls_at_hold && !atomic_exchange(&result_ready, 1))
        io_wake(p->w->io);
    take_frames(p, b);
}

static void look_for_result(struct world *w)
{
    (void)w;
    atomic_store(&result_seen, atomic_load(&result_ready));
}

/* Without replies, nothing but the wakeup can start the next iteration. */
static void hold_replies(struct world *w)
{
    for (int i = 0; !syscalls_at_hold && i < w->n_peers; i++)
        if (w->peers[i]->conn)
            conn_set_client(w->peers[i]->conn, true);
    if (syscalls_at_hold)
        io_fence_suspend(w->io);
    hold_loop(w);
}

static void script_wake_together(struct world *w)
{
    enum { FEW = 3 }; /* so that one iteration receives all of the input */
    int fds[FEW];
    send_together(w, fds, FEW);
    CHECK(w, wait_for(&result_seen, 1));
    for (int i = 0; i < FEW; i++)
        close(fds[i]);
}

BOTH(large, a_wakeup_during_the_input_starts_another_iteration)
{
    w->crlf = true;
    w->on_input = wake_during_input;
    w->on_placed = frame_placed;
    w->on_turn = hold_replies;
    w->after_wait = look_for_result;
    world_run(w, script_wake_together);
}
#endif
