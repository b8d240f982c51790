/* Background jobs: where and in which order their functions run, and what a cancel does. */
#include "server/loop/jobs.h"

#include <semaphore.h>
#include <sys/wait.h>

#include "harness.h"

TestSuite(jobs, .timeout = 60);

struct task {
    struct io *stops; /* when it is done; or NULL */
    bool gated;       /* `run` waits for `gate` */
    sem_t gate;
    atomic_int started, done, discarded;
    int order;
    pthread_t run_in, done_in;
};

static struct job_queue serial = { .name = "serial" }, parallel = { .name = "parallel", .parallel = true };
static atomic_int runs;

static void run(void *arg)
{
    struct task *t = arg;
    t->run_in = pthread_self();
    t->order = ++runs;
    t->started++;
    if (t->gated)
        (void)sem_wait(&t->gate);
}

static void done(void *arg)
{
    struct task *t = arg;
    t->done_in = pthread_self();
    t->done++;
    if (t->stops)
        io_stop(t->stops);
}

static void discard(void *arg)
{
    ((struct task *)arg)->discarded++;
}

static struct job *start_gated(struct io *io, struct job_queue *q, struct task *t)
{
    t->gated = true;
    cr_assert_eq(sem_init(&t->gate, 0, 0), 0);
    struct job *j = job_start(io, q, run, done, t);
    cr_assert(wait_for(&t->started, 1));
    return j;
}

static struct task *released; /* by the first turn, after which the loop sleeps without a deadline */

static void release(struct world *w)
{
    w->on_turn = NULL;
    w->deadline = INT64_MAX;
    (void)sem_post(&released->gate);
}

BOTH(jobs, a_queue_runs_in_order_and_wakes_the_loop)
{
    struct task t[3] = { [2].stops = w->io };
    (void)start_gated(w->io, &serial, &t[0]);
    for (int i = 1; i < 3; i++)
        (void)job_start(w->io, &serial, run, done, &t[i]);
    released = &t[0];
    w->on_turn = release;
    io_run(w->io);
    for (int i = 0; i < 3; i++) {
        cr_expect_eq(t[i].order, i + 1);
        cr_expect_eq(t[i].done, 1);
        cr_expect(!pthread_equal(t[i].run_in, pthread_self()));
        cr_expect(pthread_equal(t[i].done_in, pthread_self()));
    }
}

Test(jobs, a_job_that_hangs_delays_neither_another_queue_nor_a_parallel_job)
{
    struct task hangs = { 0 }, second = { 0 }, other = { 0 };
    struct job *j = start_gated(NULL, &parallel, &hangs);
    cr_expect(job_wait(job_start(NULL, &parallel, run, done, &second), 50000));
    cr_expect(job_wait(job_start(NULL, &serial, run, done, &other), 50000));
    cr_expect_not(job_wait(j, 1));
    (void)sem_post(&hangs.gate);
    cr_expect(job_wait(j, 50000));
    cr_expect_eq(hangs.done + second.done + other.done, 3);
}

Test(jobs, a_canceled_job_is_discarded_once_in_any_state)
{
    struct task finished = { 0 }, running = { 0 }, queued = { 0 }, last = { 0 };
    struct job *first = job_start(NULL, &serial, run, done, &finished);
    struct job *second = start_gated(NULL, &serial, &running);
    job_cancel(job_start(NULL, &serial, run, done, &queued), discard);
    job_cancel(second, discard);
    job_cancel(first, discard);
    cr_expect_eq(finished.discarded, 1);
    cr_expect_eq(running.discarded, 0, "its thread still uses the argument");
    (void)sem_post(&running.gate);
    cr_assert(job_wait(job_start(NULL, &serial, run, done, &last), 50000));
    cr_expect_eq(running.discarded, 1);
    cr_expect_eq(queued.discarded, 1);
    cr_expect_eq(queued.started, 0);
    cr_expect_eq(finished.done + running.done + queued.done, 0);
}

Test(jobs, a_job_may_outlive_its_loop)
{
    struct world *w = calloc(1, sizeof(*w));
    struct task t = { 0 };
    cr_assert(world_start(w, IO_BACKEND_EPOLL));
    struct job *j = start_gated(w->io, &serial, &t);
    world_done(w);
    free(w);
    (void)sem_post(&t.gate);
    cr_expect(job_wait(j, 50000));
}

Test(jobs, a_forked_child_runs_a_job_at_once)
{
    struct task hangs = { 0 }, t = { 0 };
    struct job *j = start_gated(NULL, &serial, &hangs);
    pid_t child = fork();
    if (child == 0) {
        (void)job_start(NULL, &serial, run, NULL, &t);
        _exit(t.started == 1 ? 0 : 1);
    }
    int status = -1;
    cr_assert_eq(waitpid(child, &status, 0), child);
    cr_expect_eq(status, 0);
    (void)sem_post(&hangs.gate);
    cr_expect(job_wait(j, 50000));
}
