/* See uring_wait.h. */
#include "server/loop/uring_wait.h"

#include <errno.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef IORING_FEAT_NO_IOWAIT
#define IORING_FEAT_NO_IOWAIT  (1U << 17)
#define IORING_ENTER_NO_IOWAIT (1U << 7)
#endif

int uring_waiter_init(struct uring_waiter *w, struct io_uring *ring, int wake_fd)
{
    *w = (struct uring_waiter){ .ring = ring, .event_fd = -1, .wake_fd = wake_fd };
    if (ring->features & IORING_FEAT_NO_IOWAIT)
        return 0;
    w->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (w->event_fd < 0)
        return -errno;
    int r = io_uring_register_eventfd(ring, w->event_fd);
    if (r == 0)
        r = io_uring_cq_eventfd_toggle(ring, false);
    if (r < 0)
        uring_waiter_done(w);
    return r;
}

void uring_waiter_done(struct uring_waiter *w)
{
    if (w->event_fd >= 0)
        (void)close(w->event_fd);
    w->event_fd = -1;
}

/* liburing 2.3 cannot add a flag to its own calls, so this function publishes the tail of the submission queue itself.
 * It must not touch the index array, which later releases with the same soname omit. */
static int sleep_in_ring(struct io_uring *ring, const struct __kernel_timespec *timeout)
{
    struct io_uring_getevents_arg arg = { .ts = (__u64)(uintptr_t)timeout };
    ring->sq.sqe_head = ring->sq.sqe_tail;
    __atomic_store_n(ring->sq.ktail, ring->sq.sqe_tail, __ATOMIC_RELEASE);
    long r = syscall(SYS_io_uring_enter, ring->ring_fd, io_uring_sq_ready(ring), 1,
                     IORING_ENTER_GETEVENTS | IORING_ENTER_EXT_ARG | IORING_ENTER_NO_IOWAIT, &arg, sizeof(arg));
    return r < 0 ? -errno : (int)r;
}

/* Each descriptor covers a gap of the others. The ring is readable if work is already pending, but deferred work that
 * arrives later signals only `event_fd`. If a write to another eventfd has caused that work, the kernel delays the
 * signal by milliseconds, so `wake_fd` is polled directly. */
static int sleep_in_poll(const struct uring_waiter *w, const struct __kernel_timespec *timeout)
{
    enum { EVENT, RING, WAKE, FDS };
    struct pollfd fds[FDS] = { { w->event_fd, POLLIN, 0 }, { w->ring->ring_fd, POLLIN, 0 }, { w->wake_fd, POLLIN, 0 } };
    struct timespec left = { timeout ? timeout->tv_sec : 0, timeout ? timeout->tv_nsec : 0 };
    for (;;) {
        (void)io_uring_cq_eventfd_toggle(w->ring, true);
        __atomic_thread_fence(__ATOMIC_SEQ_CST); /* The ring must be polled after the signal has been enabled. */
        long n = syscall(SYS_ppoll, fds, FDS, timeout ? &left : NULL, NULL, 0); /* Unlike libc's, it updates `left`. */
        int error = errno;
        (void)io_uring_cq_eventfd_toggle(w->ring, false);
        if (n <= 0)
            return n == 0 ? -ETIME : -error;
        eventfd_t count;
        if (fds[EVENT].revents)
            (void)eventfd_read(w->event_fd, &count);
        int r = io_uring_get_events(w->ring);
        if (r < 0 || io_uring_cq_ready(w->ring) || fds[WAKE].revents) /* Otherwise, it was such a delayed signal. */
            return r;
    }
}

int uring_submit_and_sleep(const struct uring_waiter *w, const struct __kernel_timespec *timeout)
{
    if (w->event_fd < 0)
        return sleep_in_ring(w->ring, timeout);
    int r = io_uring_sq_ready(w->ring) ? io_uring_submit_and_get_events(w->ring) : 0;
    return r < 0 || io_uring_cq_ready(w->ring) || io_uring_sq_ready(w->ring) ? r : sleep_in_poll(w, timeout);
}
