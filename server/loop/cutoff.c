/* See cutoff.h. The thread uses only descriptors, which it does not close, so the loop's state stays valid. */
#include "server/loop/cutoff.h"

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "server/loop/loop.h"

struct cutoff {
    pthread_t thread;
    sem_t ended;
    struct timespec at; /* monotonic */
    bool has_acted;
    size_t listeners, n;
    int fds[]; /* the listeners come first */
};

static void refuse_connections(int fd)
{
    const int reuses = 0; /* This keeps the port; see listener_suspend. */
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &reuses, sizeof(reuses));
    (void)shutdown(fd, SHUT_RDWR);
    for (int queued; (queued = accept4(fd, NULL, NULL, SOCK_CLOEXEC)) >= 0;) /* A Unix socket keeps its queue. */
        (void)close(queued);
}

static void *watch(void *arg)
{
    struct cutoff *c = arg;
    int r;
    do
        r = sem_clockwait(&c->ended, CLOCK_MONOTONIC, &c->at);
    while (r < 0 && errno == EINTR);
    if (r == 0)
        return NULL;
    c->has_acted = true;
    for (size_t i = 0; i < c->listeners; i++)
        refuse_connections(c->fds[i]);
    for (size_t i = c->listeners; i < c->n; i++)
        (void)shutdown(c->fds[i], SHUT_RDWR);
    return NULL;
}

/* A job would run in the loop's thread if no other could be created. */
static bool start_thread(struct cutoff *c)
{
    sigset_t all, before;
    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before);
    int error = pthread_create(&c->thread, NULL, watch, c);
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    return error == 0;
}

struct cutoff *cutoff_begin(struct io *io, struct conn *const *conns, size_t n, int delay_ms)
{
    struct cutoff *c = mem_zalloc(sizeof(*c) + ((io->n_listeners + n) * sizeof(int)));
    for (uint32_t i = 0; i < io->n_listeners; i++)
        if (io->listeners[i])
            c->fds[c->n++] = io->listeners[i]->fd;
    c->listeners = c->n;
    for (size_t i = 0; i < n; i++)
        c->fds[c->n++] = conn_fd(conns[i]);
    (void)clock_gettime(CLOCK_MONOTONIC, &c->at);
    int64_t ns = c->at.tv_nsec + ((int64_t)delay_ms * 1000000);
    c->at = (struct timespec){ .tv_sec = c->at.tv_sec + (ns / 1000000000), .tv_nsec = ns % 1000000000 };
    (void)sem_init(&c->ended, 0, 0);
    if (start_thread(c))
        return c;
    mem_free(c);
    return NULL;
}

bool cutoff_end(struct cutoff *c)
{
    if (!c)
        return false;
    (void)sem_post(&c->ended);
    (void)pthread_join(c->thread, NULL);
    (void)sem_destroy(&c->ended);
    bool has_acted = c->has_acted;
    mem_free(c);
    return has_acted;
}
