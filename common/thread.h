/* Threads beside the loop's: what may wait for the system does it there.
 *
 * They run with every signal blocked (signals are the loop's), under a name of their own, and are rarely joined: who
 * wants to know that one is done is told by its own means, and exit() waits for nobody. A forked child has none of
 * them and starts none: there everything is done at once, by who needs it. */
#pragma once

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#define THREAD_FREEZE SIGUSR2 /* (<signal.h>) all but this one: a crash report stops them by it */

/* Runs `run(arg)` once. False: there is no thread to be had, or this is a forked child; nothing ran. */
bool thread_start(const char *name, void (*run)(void *arg), void *arg);

/* Like thread_start, for a thread that shares the caller's work. It keeps the caller's CPUs, because it does not run
 * the function of thread_at_begin. The caller must join it. */
bool thread_start_peer(const char *name, void (*run)(void *arg), void *arg, pthread_t *ret_thread);

/* Between them no process is forked. For calls of libc with a lock of their own (localtime_r, syslog) on a thread: a
 * child that was forked meanwhile would wait for that lock for ever, at its next line of the log. */
void thread_hold_forks(void);
void thread_allow_forks(void);

/* What every thread runs first from now on: the system's business, which is not ours. */
void thread_at_begin(void (*run)(void));

uint64_t thread_page_faults(void); /* of the calling thread, since it started */

/* A thread that starts with the first work for it and then stays. Static, with `name` and `run`, which never returns;
 * the rest is thread.c's. One thread (the loop's) asks for it. */
struct helper {
    const char *name; /* at most 15 bytes: the kernel's limit */
    void (*run)(void);
    enum { HELPER_NONE, HELPER_RUNS, HELPER_IMPOSSIBLE } state;
    struct helper *next;
};

/* Starts it if need be. False: it cannot run, either for good or until there is more address space. */
bool helper_start(struct helper *);

/* Runs; false as well in a child that was forked since. */
static inline bool helper_runs(const struct helper *h)
{
    return h->state == HELPER_RUNS;
}
