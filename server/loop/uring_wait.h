/* Waits for the completions of an io_uring without counting as a task that waits for the disk. The server and
 * ouro-bench both use it.
 *
 * The kernel accounts a sleep in io_uring_enter as iowait whenever an operation is pending, even a receive on an idle
 * socket. That raises the I/O pressure of an idle server to 100%. Linux 6.15 has a flag that turns this off. With older
 * kernels, the process sleeps in ppoll instead. */
#pragma once

#include <liburing.h>

/* Like io_uring_queue_init_params. If the kernel lacks the flag, it replaces deferred task runs with cooperative ones
 * in `params`, because deferred work does not end a sleep in ppoll. An eventfd is no alternative: some kernels signal
 * it only after an RCU grace period. */
int uring_init_for_sleep(unsigned entries, struct io_uring *ret_ring, struct io_uring_params *params);

/* Submits the new entries and waits for a completion. `timeout` may be NULL. Returns -errno on failure, including
 * -ETIME and -EINTR. It can return early without a completion. */
int uring_submit_and_sleep(struct io_uring *, const struct __kernel_timespec *timeout);
