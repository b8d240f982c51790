/* Holding output and pausing input, on both backends. */
#include "tests/unit/server/loop/harness.h"

#ifdef SECURE
#define SECURED true
#else
#define SECURED false
#endif

static void hold_then_reply(struct peer *p, struct bytes b)
{
    conn_set_client(p->conn, true);
    writer_append(conn_writer(p->conn, 2), b);
    io_fence_suspend(p->w->io);
    atomic_store(&p->w->step, 10);
}

static void release_at_step_1(struct world *w)
{
    if (atomic_load(&w->step) != 1)
        return;
    atomic_store(&w->step, 2);
    io_fence_resume(w->io, true);
}

static bool readable(int fd, int ms)
{
    struct pollfd f = { .fd = fd, .events = POLLIN };
    return poll(&f, 1, ms) > 0;
}

static void script_hold(struct world *w)
{
    char got[8];
    int fd = dial(w);
    send_all(w, fd, "held", 4);
    CHECK(w, wait_for(&w->step, 10));
    CHECK(w, !readable(fd, 50));
    atomic_store(&w->step, 1);
    io_wake(w->io);
    CHECK(w, recv_n(fd, got, 4) == 4 && memcmp(got, "held", 4) == 0);
    close(fd);
}

BOTH(pause, held_output_waits_for_the_release)
{
    w->on_bytes = hold_then_reply;
    w->on_turn = release_at_step_1;
    world_run(w, script_hold);
}

static void become_client(struct peer *p)
{
    conn_set_client(p->conn, true);
}

static void hold_once_lent(struct peer *p, struct bytes b)
{
    writer_append(conn_writer(p->conn, 2), b);
    if (b.n != 4)
        return;
    CHECK(p->w, io_thread_stats(p->w->io).clients == 1 && io_stats(p->w->io)->threaded_reads > 0);
    io_fence_suspend(p->w->io);
    atomic_store(&p->w->step, 10);
}

static void script_hold_lent(struct world *w)
{
    char got[8];
    int fd = dial(w);
    for (int i = 0; i < 100; i++) { /* A connection stays at home for a while if its handshake was still sending. */
        send_all(w, fd, "x", 1);
        CHECK(w, recv_n(fd, got, 1) == 1);
    }
    send_all(w, fd, "held", 4);
    CHECK(w, wait_for(&w->step, 10));
    CHECK(w, !readable(fd, 50));
    atomic_store(&w->step, 1);
    io_wake(w->io);
    CHECK(w, recv_n(fd, got, 4) == 4 && memcmp(got, "held", 4) == 0);
    close(fd);
}

BOTH(pause, an_io_thread_gets_no_held_output)
{
    cr_assert_eq(io_set_threads(w->io, 2, true), 2);
    w->on_opened = become_client;
    w->on_bytes = hold_once_lent;
    w->on_turn = release_at_step_1;
    world_run(w, script_hold_lent);
}

static void all_is_committed(void *ctx, struct fence_state *ret)
{
    *ret = (struct fence_state){ .lease_until = INT64_MAX };
}

static void hold_in_strong_mode(struct peer *p, struct bytes b)
{
    io_fence_begin(p->w->io, all_is_committed, NULL);
    hold_then_reply(p, b);
}

BOTH(pause, a_suspended_fence_also_holds_committed_output)
{
    w->on_bytes = hold_in_strong_mode;
    w->on_turn = release_at_step_1;
    world_run(w, script_hold);
}

static void pause_after(struct peer *p, struct bytes b)
{
    writer_append(conn_writer(p->conn, 2), b);
    conn_pause_input(p->conn, true);
}

static void resume_at_step_1(struct world *w)
{
    if (atomic_load(&w->step) != 1)
        return;
    atomic_store(&w->step, 2);
    w->on_bytes = NULL;
    cr_assert(w->peers[0]->conn, "it ended during the pause");
    conn_pause_input(w->peers[0]->conn, false);
}

static void script_pause(struct world *w)
{
    const size_t n = 300 * 1000;
    char *sent = malloc(n), *got = malloc(n);
    fill_pattern(sent, n, 5);
    int fd = dial(w);
    send_all(w, fd, "a", 1);
    CHECK(w, recv_n(fd, got, 1) == 1);
    nap_ms(20); /* the pause has reached the kernel */
    send_all(w, fd, sent, n);
    CHECK(w, !readable(fd, 50));
    CHECK(w, w->peers[0]->bytes_in == 1);
    atomic_store(&w->step, 1);
    io_wake(w->io);
    CHECK(w, recv_n(fd, got, n) == n && is_pattern(got, n, 5));
    close(fd);
    free(sent);
    free(got);
    CHECK(w, wait_for(&w->closed, 1));
}

BOTH(pause, input_comes_whole_after_it)
{
    w->on_bytes = pause_after;
    w->on_turn = resume_at_step_1;
    world_run(w, script_pause);
}

static void script_hang_up_while_paused(struct world *w)
{
    char got[8];
    int fd = dial(w);
    send_all(w, fd, "a", 1);
    CHECK(w, recv_n(fd, got, 1) == 1);
    nap_ms(20);
    const struct linger reset = { .l_onoff = 1 };
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
    close(fd);
    nap_ms(10);
    int before = atomic_load(&w->turns);
    nap_ms(100);
    CHECK(w, atomic_load(&w->turns) - before < 20);
    atomic_store(&w->step, 1);
    io_wake(w->io);
    CHECK(w, wait_for(&w->closed, 1));
}

BOTH(pause, a_peer_that_vanishes_meanwhile_does_not_spin)
{
    w->on_bytes = pause_after;
    w->on_turn = resume_at_step_1;
    world_run(w, script_hang_up_while_paused);
}

/* The end arrives before the pause has reached the kernel: connecting takes over what the kernel has. */
static void pause_as_the_end_comes(struct peer *p, struct bytes b)
{
    struct world *w = p->w;
    if (p->number)
        return;
    pause_after(p, b);
    atomic_store(&w->step, 10);
    while (atomic_load(&w->step) == 10)
        nap_ms(1);
    struct peer *other = calloc(1, sizeof *other);
    other->w = w;
    w->peers[w->n_peers++] = other;
    cr_assert_eq(io_connect(w->io, "127.0.0.1", w->port, NULL, SECURED, other, &other->conn), 0);
}

static void script_end_as_the_pause_begins(struct world *w)
{
    char got[8];
    int fd = dial(w);
    send_all(w, fd, "a", 1);
    CHECK(w, wait_for(&w->step, 10));
    shutdown(fd, SHUT_WR);
    nap_ms(20);
    atomic_store(&w->step, 0);
    CHECK(w, recv_n(fd, got, 1) == 1);
    CHECK(w, !readable(fd, 50)); /* the server may still answer */
    atomic_store(&w->step, 1);
    io_wake(w->io);
    CHECK(w, recv_n(fd, got, 1) == 0);
    close(fd);
    CHECK(w, wait_for(&w->closed, 1));
}

BOTH(pause, an_end_that_comes_as_it_begins_is_heard_after_it)
{
    w->on_bytes = pause_as_the_end_comes;
    w->on_turn = resume_at_step_1;
    world_run(w, script_end_as_the_pause_begins);
}
