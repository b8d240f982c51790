/* Background jobs: the one way to run work that may block (disk, DNS, large computations) outside the event loop.
 *
 *   job_start --> run(arg), in a thread --> done(arg), in the loop's thread, before the next `before_wait`
 *
 * `arg` belongs to the thread until `done` is called, so the owner needs no locks or atomics. A finished job wakes the
 * loop. The process never waits for a job when it exits. All functions here are for the loop's thread. */
#pragma once

#include <stdbool.h>

#include "common/clock.h"

struct io;
struct job;
typedef void job_fn(void *arg);

/* A static variable of the part that starts the jobs. Each queue has its own thread, so a resolver that hangs cannot
 * delay an fsync. Its jobs run one at a time, in order. */
struct job_queue {
    const char *name; /* of the thread; at most 15 bytes */
    bool parallel;    /* each job gets a thread of its own instead */
    bool stays;       /* the thread keeps running while idle; for jobs that cost less than starting a thread */
    bool has_thread;  /* private to jobs.c */
};

/* Starts a job. The handle is valid until `done` is called or the job is canceled. `done` is never called from here; it
 * may run while a script is suspended, so it must not touch the keyspace. If no thread can be created, `run` is called
 * at once.
 *
 * If `done` is NULL, nobody waits for the job: the result is NULL, and `run` frees `arg`. If `io` is NULL or has been
 * freed, no loop is woken, and only job_wait calls `done`. */
struct job *job_start(struct io *, struct job_queue *, job_fn *run, job_fn *done, void *arg);
/* Gives up a job, without blocking. `discard(arg)` is called in place of `done`: at once if `run` has returned, and
 * otherwise later in the job's thread, so it may only free memory. `run` is skipped if it has not started. */
void job_cancel(struct job *, job_fn *discard);
/* Blocks until `run` has returned, then calls `done`. Returns false after the timeout; the job then continues. */
bool job_wait(struct job *, msec_t timeout_ms);
