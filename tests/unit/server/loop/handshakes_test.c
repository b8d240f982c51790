/* The order in which TLS handshakes are served, measured in steps. All clients connect before the loop runs. */
#include "tests/unit/server/loop/harness.h"

#include <sys/wait.h>

#include "common/thread.h"
#include "common/tls/tls.h"
#include "server/loop/loop.h"

TestSuite(handshakes, .timeout = 60);

enum { CLIENTS = 50, AHEAD = 4 /* steps that the thread has at a time */ };

/* The loop waits in a turn from step 1 to step 2. */
static void rest_at_step_1(struct world *w)
{
    while (atomic_load(&w->step) == 1)
        nap_ms(1);
}

static void say_hello(struct world *w, int fd)
{
    struct tls *t = tls_new(w->dials, TLS_DIALS, false);
    struct buf hello = BUF_INIT(BUF_UNLIMITED);
    (void)tls_shake(t, &hello);
    send_all(w, fd, hello.p, hello.n);
    buf_done(&hello);
    tls_free(t);
}

static void hold_the_loop(struct world *w)
{
    atomic_store(&w->step, 1);
    io_wake(w->io);
    nap_ms(20); /* at worst it sees the first clients one by one */
}

static void script_come_and_go(struct world *w)
{
    hold_the_loop(w);
    for (int i = 0; i < CLIENTS; i++) {
        int fd = dial_plain(w);
        say_hello(w, fd);
        close(fd);
    }
    atomic_store(&w->step, 2);
    int last = dial(w); /* behind them */
    char got[4];
    send_all(w, last, "PING", 4);
    CHECK(w, recv_n(last, got, 4) == 4);
    close(last);
}

BOTH(handshakes, who_has_gone_costs_no_step)
{
    w->on_turn = rest_at_step_1;
    world_run(w, script_come_and_go);
    struct io_tls_stats s = io_tls_stats(w->io);
    cr_assert_eq(s.errors, CLIENTS);
    cr_assert_eq(s.handshakes, 1);
    cr_assert_leq(s.steps, 2 + 2 * AHEAD, "%d steps", (int)s.steps);
}

/* Begins a connection to ourselves each turn, and ends one that was begun some turns ago. */
static void dial_and_close(struct world *w)
{
    static struct peer *dialed[CLIENTS * 4];
    int n = atomic_load(&w->step);
    if (n == CLIENTS * 4)
        return;
    struct peer *p = calloc(1, sizeof(*p));
    p->w = w;
    cr_assert_eq(io_connect(w->io, "127.0.0.1", w->port, NULL, true, p, &p->conn), 0);
    w->peers[w->n_peers++] = dialed[n] = p;
    if (n >= 5 && dialed[n - n % 6]->conn)
        conn_close(dialed[n - n % 6]->conn);
    atomic_store(&w->step, n + 1);
    io_wake(w->io);
}

static void script_wait_for_dials(struct world *w)
{
    CHECK(w, wait_for(&w->step, CLIENTS * 4));
}

BOTH(handshakes, a_connection_may_end_during_its_step)
{
    w->on_turn = dial_and_close;
    world_run(w, script_wait_for_dials); /* and the loop ends while steps are under way */
}

/* ---- a peer that stops ---- */

static void expire_from_step_1(struct world *w)
{
    struct conn *c = w->io->timed_head;
    if (atomic_load(&w->step) != 1 || !c)
        return;
    usec_t now = io_now_monotonic(w->io);
    cr_expect(c->deadline == now || c->deadline > now + 8 * 1000 * 1000, "ten seconds are given");
    c->deadline = now;
}

static void script_stop_in_a_hello(struct world *w)
{
    static const char beginning[] = "\x16\x03\x01\x02\x00\x01";
    char got[4];
    int other = dial(w), fd = dial_plain(w);
    send_all(w, other, "PING", 4);
    CHECK(w, recv_n(other, got, 4) == 4);
    send_all(w, fd, beginning, sizeof(beginning) - 1);
    nap_ms(20);
    atomic_store(&w->step, 1);
    io_wake(w->io);
    CHECK(w, recv_n(fd, got, 1) == 0);
    send_all(w, other, "PING", 4);
    CHECK(w, recv_n(other, got, 4) == 4);
    close(other);
    close(fd);
}

BOTH(handshakes, who_stops_in_the_middle_is_dropped_in_time)
{
    w->on_turn = expire_from_step_1;
    world_run(w, script_stop_in_a_hello);
    struct io_tls_stats s = io_tls_stats(w->io);
    cr_assert_eq(s.errors, 1);
    cr_assert_eq(s.handshakes, 1);
    cr_assert_eq(s.waiting, 0);
}

static usec_t deadline_before, deadline_after;

/* At step 1, simulates a wait of a second in the queue. At step 3, reads the deadline again. */
static void watch_the_deadline(struct world *w)
{
    struct conn *c = w->io->timed_head;
    int step = atomic_load(&w->step);
    if (!c || (step != 1 && step != 3))
        return;
    if (step == 1)
        deadline_before = c->deadline -= 1000L * 1000;
    else
        deadline_after = c->deadline;
    atomic_store(&w->step, step + 1);
}

static void script_await_the_reply(struct world *w)
{
    char got;
    atomic_store(&w->step, 1);
    int fd = dial_plain(w);
    CHECK(w, wait_for(&w->step, 2));
    say_hello(w, fd);
    CHECK(w, recv_n(fd, &got, 1) == 1);
    atomic_store(&w->step, 3);
    io_wake(w->io);
    CHECK(w, wait_for(&w->step, 4));
    close(fd);
}

BOTH(handshakes, time_in_the_queue_does_not_count_against_the_peer)
{
    w->on_turn = watch_the_deadline;
    world_run(w, script_await_the_reply);
    cr_assert_geq(deadline_after, deadline_before + 1000L * 1000);
}

static void script_speak_plainly(struct world *w)
{
    static const char answer[] = "-ERR TLS error: this port speaks TLS only\r\n";
    char got[64];
    int fd = dial_plain(w);
    send_all(w, fd, "PING\r\n", 6);
    CHECK(w, recv_n(fd, got, sizeof(got)) == sizeof(answer) - 1 && memcmp(got, answer, sizeof(answer) - 1) == 0);
    for (int i = 0; i < 3; i++) { /* RST, which may destroy the answer, would fail the second */
        CHECK(w, send(fd, "QUIT\r\n", 6, MSG_NOSIGNAL) == 6);
        nap_ms(5);
    }
    close(fd);
}

BOTH(handshakes, a_client_without_tls_has_time_to_read_why)
{
    world_run(w, script_speak_plainly);
    cr_assert_eq(io_tls_stats(w->io).errors, 1);
}

/* ---- without a thread ---- */

static void park(void *parked)
{
    atomic_store((atomic_int *)parked, 1);
    for (;;)
        (void)pause();
}

static uint64_t most_steps;

static void count_steps(struct world *w)
{
    static uint64_t before;
    uint64_t now = io_tls_stats(w->io).steps;
    most_steps = now - before > most_steps ? now - before : most_steps;
    before = now;
    rest_at_step_1(w);
}

static void script_all_at_once(struct world *w)
{
    int fds[CLIENTS];
    char got[4];
    hold_the_loop(w);
    for (int i = 0; i < CLIENTS; i++)
        fds[i] = dial(w);
    atomic_store(&w->step, 2);
    for (int i = 0; i < CLIENTS; i++) {
        send_all(w, fds[i], "PING", 4);
        CHECK(w, recv_n(fds[i], got, 4) == 4 && memcmp(got, "PING", 4) == 0);
    }
    for (int i = 0; i < CLIENTS; i++)
        close(fds[i]);
}

static void *run_script(void *arg)
{
    struct world *w = arg;
    script_all_at_once(w);
    io_stop(w->io);
    return NULL;
}

/* Assertions belong to the process of the test: the child tells by its status. */
static int serve_in_child(struct world *w)
{
    pthread_t script;
    w->on_turn = count_steps;
    if (pthread_create(&script, NULL, run_script, w) != 0)
        return 2;
    io_run(w->io);
    pthread_join(script, NULL);
    if (w->failure[0])
        (void)fprintf(stderr, "%s\n", w->failure);
    return w->failure[0] || most_steps != 1 || io_tls_stats(w->io).handshakes != CLIENTS;
}

static void run_without_thread(enum io_backend backend)
{
    static atomic_int parked;
    int status = -1;
    cr_assert(thread_start("first", park, &parked)); /* from now on a child has none */
    /* A thread that starts or ends takes locks of ASan's allocator. A child forked then would inherit them locked. */
    cr_assert(wait_for(&parked, 1));
    pid_t child = fork();
    if (child == 0) {
        struct world *w = calloc(1, sizeof(*w));
        _exit(world_start(w, backend) ? serve_in_child(w) : 0);
    }
    cr_assert_eq(waitpid(child, &status, 0), child);
    cr_assert_eq(status, 0, "status %x", (unsigned)status);
}

Test(handshakes, without_a_thread_a_turn_has_one_step_uring)
{
    run_without_thread(IO_BACKEND_URING);
}

Test(handshakes, without_a_thread_a_turn_has_one_step_epoll)
{
    run_without_thread(IO_BACKEND_EPOLL);
}
