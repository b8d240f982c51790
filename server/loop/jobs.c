/* Background jobs (see jobs.h). There are only a few at a time, so one lock guards all jobs and queues. */
#include "server/loop/jobs.h"

#include <pthread.h>
#include <stdlib.h>
#include <time.h>

#include "common/assert.h"
#include "common/list.h"
#include "common/thread.h"
#include "server/loop/loop.h"

struct job {
    struct list_node in_all;
    struct job_queue *queue; /* in which it waits for its thread; NULL once it has one */
    struct io *io;
    job_fn *run, *done;
    job_fn *discard; /* set by job_cancel */
    void *arg;
    bool finished; /* `run` has returned */
};

static pthread_once_t once = PTHREAD_ONCE_INIT;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed; /* a job was queued or has finished */
static struct list all;        /* in the order in which they were started */
static bool forked; /* a child process has neither the threads nor a loop */

static void lock(void)
{
    (void)pthread_mutex_lock(&mutex);
}

static void unlock(void)
{
    (void)pthread_mutex_unlock(&mutex);
}

static void after_fork(void)
{
    forked = true;
    unlock();
}

static void init(void)
{
    pthread_condattr_t attr;
    (void)pthread_condattr_init(&attr);
    (void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    (void)pthread_cond_init(&changed, &attr);
    (void)pthread_condattr_destroy(&attr);
    (void)pthread_atfork(lock, unlock, after_fork);
    list_init(&all);
}

/* Releases the lock, frees the job, and calls `last` (which may be NULL) with its argument. */
static void retire(struct job *j, job_fn *last)
{
    void *arg = j->arg;
    list_remove(&j->in_all);
    unlock();
    free(j);
    if (last)
        last(arg);
}

/* ---- in the job's thread ---- */

static void execute(void *job)
{
    struct job *j = job;
    lock();
    bool canceled = j->discard != NULL;
    unlock();
    if (!canceled)
        j->run(j->arg);
    lock();
    j->finished = true;
    if (!forked)
        (void)pthread_cond_broadcast(&changed);
    if (!forked && j->io && !j->discard) {
        atomic_store(&j->io->jobs_finished, true);
        io_wake(j->io);
    }
    if (j->discard || !j->done)
        retire(j, j->discard);
    else
        unlock();
}

/* Requires the lock. */
static struct job *first_queued(const struct job_queue *q)
{
    LIST_EACH(&all, at) {
        struct job *j = LIST_ITEM(at, struct job, in_all);
        if (j->queue == q) /* NOLINT(clang-analyzer-unix.Malloc): `retire` unlinks before it frees */
            return j;
    }
    return NULL;
}

static void serve(void *queue)
{
    struct job_queue *q = queue;
    lock();
    for (struct job *j; (j = first_queued(q)) != NULL || q->stays;) {
        if (!j) {
            (void)pthread_cond_wait(&changed, &mutex);
            continue;
        }
        j->queue = NULL;
        unlock();
        execute(j);
        lock();
    }
    q->has_thread = false;
    unlock();
}

/* ---- in the loop's thread ---- */

/* Requires the lock. Returns false if there is no thread for the job. */
static bool hand_over(struct job_queue *q, struct job *j)
{
    if (q->parallel)
        return thread_start(q->name, execute, j);
    q->has_thread = q->has_thread || thread_start(q->name, serve, q);
    if (q->has_thread) {
        j->queue = q;
        (void)pthread_cond_broadcast(&changed);
    }
    return q->has_thread;
}

struct job *job_start(struct io *io, struct job_queue *q, job_fn *run, job_fn *done, void *arg)
{
    (void)pthread_once(&once, init);
    /* Not mem_alloc: periodic jobs would make used_memory fluctuate on an idle server. */
    struct job *j = malloc(sizeof(*j));
    ASSERT(j);
    *j = (struct job){ .io = io, .run = run, .done = done, .arg = arg };
    struct job *handle = done ? j : NULL;
    lock();
    list_push_back(&all, &j->in_all);
    bool handed_over = !forked && hand_over(q, j);
    unlock();
    if (!handed_over)
        execute(j);
    return handle; /* NOLINT(clang-analyzer-unix.Malloc): `execute` frees only jobs that have no handle */
}

void job_cancel(struct job *j, job_fn *discard)
{
    ASSERT(discard);
    lock();
    j->discard = discard;
    if (j->finished)
        retire(j, discard);
    else
        unlock();
}

bool job_wait(struct job *j, msec_t timeout_ms)
{
    struct timespec until;
    (void)clock_gettime(CLOCK_MONOTONIC, &until);
    int64_t ns = until.tv_nsec + timeout_ms % 1000 * 1000000;
    until.tv_sec += timeout_ms / 1000 + ns / 1000000000;
    until.tv_nsec = ns % 1000000000;
    lock();
    for (int r = 0; !j->finished && r == 0;)
        r = pthread_cond_timedwait(&changed, &mutex, &until);
    bool finished = j->finished;
    if (finished)
        retire(j, j->done);
    else
        unlock();
    return finished;
}

/* Requires the lock. */
static struct job *first_finished(const struct io *io)
{
    LIST_EACH(&all, at) {
        struct job *j = LIST_ITEM(at, struct job, in_all);
        if (j->io == io && j->finished) /* NOLINT(clang-analyzer-unix.Malloc): `retire` unlinks before it frees */
            return j;
    }
    return NULL;
}

void jobs_complete(struct io *io)
{
    lock();
    for (struct job *j; (j = first_finished(io)) != NULL; lock()) /* `done` may start and cancel other jobs */
        retire(j, j->done);
    atomic_store(&io->jobs_finished, false);
    unlock();
}

void jobs_detach(struct io *io)
{
    (void)pthread_once(&once, init);
    lock();
    LIST_EACH(&all, at) {
        struct job *j = LIST_ITEM(at, struct job, in_all);
        if (j->io == io)
            j->io = NULL;
    }
    unlock();
}
