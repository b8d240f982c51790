/* Waits for the completions of an io_uring without counting as a task that waits for the disk. The server and
 * ouro-bench both use it.
 *
 * The kernel accounts a sleep in io_uring_enter as iowait whenever an operation is pending, even a receive on an idle
 * socket. That raises the I/O pressure of an idle server to 100%. Linux 6.15 has a flag that turns this off. With older
 * kernels, the process sleeps in ppoll instead. */
#pragma once

#include <liburing.h>

struct uring_waiter {
    struct io_uring *ring;
    int event_fd; /* signaled by the ring during a sleep; -1 if the kernel has the flag */
    int wake_fd;
};

/* `wake_fd` is an eventfd that the ring reads, or -1. Returns 0 or -errno. */
int uring_waiter_init(struct uring_waiter *, struct io_uring *, int wake_fd);
void uring_waiter_done(struct uring_waiter *);

/* Submits the new entries and waits for a completion. `timeout` may be NULL. Returns -errno on failure, including
 * -ETIME and -EINTR. It can return early without a completion. */
int uring_submit_and_sleep(const struct uring_waiter *, const struct __kernel_timespec *timeout);
