/* Children: copies of this process with one job (see server/io.h).
 *
 * The child's end is heard as the end of a socket that only it has the other side of: an ordinary
 * connection of the loop, which carries its output too, and whose flow control makes it wait. What
 * both sides look at while it runs lies in a page that they share. */
#include "server/io.h"

#include <errno.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/log.h"
#include "server/loop/backend.h"
#include "server/loop/process.h"

struct io_child {
    struct io_child_job job;
    pid_t pid; /* 0 in the child itself */
    usec_t fork_us;
    void *page;
    struct conn *conn; /* the parent's */
    int fd;            /* the child's */
    bool killed, exited;
    struct io_child *next; /* in the parent */
};

static struct io_child *children; /* that have not been waited for */

static void free_child(struct io_child *c)
{
    (void)munmap(c->page, IO_CHILD_PAGE);
    mem_free(c);
}

/* ---- the child ---- */

/* The child must not keep any handler of process_catch_signals. It would write to the event loop's descriptor, whose
 * number the child reuses for its own files. Ctrl-C in a terminal reaches the whole group, so the child ignores it and
 * lets the parent decide. */
static void settle_signals(void)
{
    struct sigaction ignore = { .sa_handler = SIG_IGN }, plain = { .sa_handler = SIG_DFL };
    sigaction(SIGINT, &ignore, NULL);
    sigaction(SIGTERM, &plain, NULL);
    sigaction(SIGUSR1, &plain, NULL);
    crash_forked();
}

static _Noreturn void be_child(struct io *io, struct io_child *c, pid_t parent, const int fds[2])
{
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent)
        _exit(1);
    settle_signals();
    io_child_close(io, NULL);
    (void)close(fds[0]);
    c->pid = 0;
    c->fd = fds[1];
    log_set_role('C');
    _exit(c->job.run(c->job.ctx, c) & 255);
}

int io_child_write(struct io_child *c, struct bytes b)
{
    ASSERT(c->pid == 0);
    while (b.n) {
        ssize_t n = send(c->fd, b.p, b.n, MSG_NOSIGNAL);
        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return -errno;
        b.p += n;
        b.n -= (size_t)n;
    }
    return 0;
}

ssize_t io_child_read(struct io_child *c, void *dst, size_t n)
{
    ASSERT(c->pid == 0);
    ssize_t got;
    do
        got = recv(c->fd, dst, n, 0);
    while (got < 0 && errno == EINTR);
    return got < 0 ? -errno : got;
}

/* A process of its own: our end of the socket must stay open while it runs, and not in it. */
int io_child_call(const char *const *argv)
{
    enum { FAILED = 2 };
    struct sigaction plain = { .sa_handler = SIG_DFL };
    pid_t pid = fork();
    if (pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        static const int ours[] = { SIGINT, SIGHUP, SIGPIPE, SIGXFSZ }; /* ignored here, which exec would hand down */
        for (size_t i = 0; i < sizeof(ours) / sizeof(*ours); i++)
            sigaction(ours[i], &plain, NULL);
        (void)close_range(3, ~0u, 0);
        (void)execv(argv[0], (char *const *)argv);
        _exit(FAILED);
    }
    int status = FAILED << 8;
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR)
        ;
    if (WIFSIGNALED(status)) {
        sigaction(WTERMSIG(status), &plain, NULL);
        (void)raise(WTERMSIG(status));
    }
    return WEXITSTATUS(status);
}

/* ---- the parent ---- */

static void forget(const struct io_child *c)
{
    struct io_child **at = &children;
    while (*at != c)
        at = &(*at)->next;
    *at = c->next;
}

static bool is_ours(pid_t pid)
{
    for (const struct io_child *c = children; c; c = c->next)
        if (c->pid == pid)
            return true;
    return false;
}

void io_reap_orphans(void)
{
    siginfo_t dead = { 0 };
    while (getpid() == 1 && waitid(P_ALL, 0, &dead, WEXITED | WNOHANG | WNOWAIT) == 0 && dead.si_pid > 0 &&
           !is_ours(dead.si_pid)) {
        (void)waitpid(dead.si_pid, NULL, WNOHANG);
        dead.si_pid = 0;
    }
}

static void finish(struct io_child *c)
{
    enum { UNKNOWN = 255 };
    int status;
    pid_t pid;
    while ((pid = waitpid(c->pid, &status, 0)) < 0 && errno == EINTR)
        ;
    if (pid < 0) {
        log_warning("Can't get the exit status of child process %d: %s. Treating it as failed.", (int)c->pid,
                    strerror(errno));
        status = UNKNOWN << 8;
    }
    forget(c);
    int signo = WIFSIGNALED(status) ? WTERMSIG(status) : 0;
    struct io_child_job job = c->job;
    job.ended(job.ctx, signo ? 0 : WEXITSTATUS(status), signo);
    free_child(c);
}

static void on_output(void *owner, struct bytes b)
{
    struct io_child *c = owner;
    if (c->job.output && !c->killed)
        c->job.output(c->job.ctx, b);
}

static void on_closed(void *owner, int err)
{
    (void)err; /* whatever it was: without its output the child is of no use, and mostly it has
                  ended */
    struct io_child *c = owner;
    (void)kill(c->pid, err ? SIGKILL : 0);
    finish(c);
}

static void deaf_to_output(void *owner, struct bytes b)
{
    (void)owner, (void)b;
}

static void deaf_to_end(void *owner, int err)
{
    (void)owner, (void)err;
}

static const struct conn_handler hears = { .input = on_output, .closed = on_closed };
static const struct conn_handler deaf = { .input = deaf_to_output, .closed = deaf_to_end };

static struct io_child *new_child(const struct io_child_job *job)
{
    void *page =
        mmap(NULL, IO_CHILD_PAGE, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (page == MAP_FAILED)
        return NULL;
    struct io_child *c = mem_zalloc(sizeof *c);
    c->job = *job;
    c->page = page;
    return c;
}

int io_fork(struct io *io, const struct io_child_job *job, struct io_child **ret_child)
{
    int fds[2];
    struct io_child *c = new_child(job);
    if (!c)
        return -errno;
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds) < 0) {
        int r = -errno;
        free_child(c);
        return r;
    }
    pid_t parent = getpid();
    usec_t begin = clock_monotonic_us();
    c->pid = fork();
    if (c->pid == 0)
        be_child(io, c, parent, fds);
    int r = c->pid < 0 ? -errno : 0;
    c->fork_us = clock_monotonic_us() - begin;
    (void)close(fds[1]);
    if (r < 0) {
        (void)close(fds[0]);
        free_child(c);
        return r;
    }
    c->next = children;
    children = c;
    c->conn = conn_new(io, fds[0]);
    c->conn->flags |= CONN_OWNED | CONN_UNIX;
    conn_set_handler(c->conn, &hears);
    conn_set_owner(c->conn, c);
    conn_attend(c->conn);
    *ret_child = c;
    return 0;
}

int io_child_pid(const struct io_child *c)
{
    return (int)(c->pid ? c->pid : getpid());
}

usec_t io_child_fork_us(const struct io_child *c)
{
    return c->fork_us;
}

void *io_child_page(const struct io_child *c)
{
    return c->page;
}

void io_child_send(struct io_child *c, struct bytes b)
{
    writer_append(conn_writer(c->conn, 2), b);
}

void io_child_pause(struct io_child *c, bool pause)
{
    conn_pause_input(c->conn, pause && !c->killed && !c->exited);
}

/* The remaining output of such a child is no larger than the buffer of its socket. */
void io_resume_exited_children(void)
{
    for (struct io_child *c = children; c; c = c->next) {
        if (!(c->conn->flags & CONN_PAUSED) || !conn_peer_has_closed(c->conn))
            continue;
        c->exited = true;
        conn_pause_input(c->conn, false);
    }
}

void io_child_kill(struct io_child *c)
{
    c->killed = true;
    conn_pause_input(c->conn, false); /* its end must be heard */
    (void)kill(c->pid, SIGKILL);
}

void io_child_wait(struct io_child *c)
{
    conn_set_handler(c->conn, &deaf);
    conn_close(c->conn);
    finish(c);
}
