/* See uring_wait.h. */
#include "server/loop/uring_wait.h"

#include <errno.h>
#include <poll.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef IORING_FEAT_NO_IOWAIT
#define IORING_FEAT_NO_IOWAIT  (1U << 17)
#define IORING_ENTER_NO_IOWAIT (1U << 7)
#endif

int uring_init_for_sleep(unsigned entries, struct io_uring *ret_ring, struct io_uring_params *params)
{
    const struct io_uring_params wanted = *params;
    int r = io_uring_queue_init_params(entries, ret_ring, params);
    if (r < 0 || (ret_ring->features & IORING_FEAT_NO_IOWAIT) || !(wanted.flags & IORING_SETUP_DEFER_TASKRUN))
        return r;
    io_uring_queue_exit(ret_ring);
    *params = wanted;
    params->flags &= ~IORING_SETUP_DEFER_TASKRUN;
    params->flags |= IORING_SETUP_COOP_TASKRUN | IORING_SETUP_TASKRUN_FLAG;
    return io_uring_queue_init_params(entries, ret_ring, params);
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

/* New work interrupts ppoll. The kernel runs that work and restarts the call, which then finds the completion. */
static int sleep_in_poll(struct io_uring *ring, const struct __kernel_timespec *timeout)
{
    struct pollfd fd = { .fd = ring->ring_fd, .events = POLLIN };
    struct timespec duration = { timeout ? timeout->tv_sec : 0, timeout ? timeout->tv_nsec : 0 };
    int n = ppoll(&fd, 1, timeout ? &duration : NULL, NULL);
    if (n <= 0)
        return n == 0 ? -ETIME : -errno;
    return io_uring_cq_ready(ring) ? 0 : io_uring_get_events(ring); /* The completions may be in the overflow list. */
}

int uring_submit_and_sleep(struct io_uring *ring, const struct __kernel_timespec *timeout)
{
    if (ring->features & IORING_FEAT_NO_IOWAIT)
        return sleep_in_ring(ring, timeout);
    int r = io_uring_sq_ready(ring) ? io_uring_submit_and_get_events(ring) : 0;
    return r < 0 || io_uring_cq_ready(ring) || io_uring_sq_ready(ring) ? r : sleep_in_poll(ring, timeout);
}
