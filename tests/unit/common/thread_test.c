/* Threads: named, deaf to signals, none of them in a forked child, and refused rather than fatal. */
#include "common/thread.h"

#include <criterion/criterion.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "common/sanitize.h"

struct seen {
    sem_t done;
    char name[16];
    sigset_t blocked;
    pthread_t self;
};

static void look_around(void *arg)
{
    struct seen *s = arg;
    (void)prctl(PR_GET_NAME, s->name);
    (void)pthread_sigmask(SIG_SETMASK, NULL, &s->blocked);
    s->self = pthread_self();
    (void)sem_post(&s->done);
}

Test(thread, has_its_name_and_no_signals, .timeout = 60)
{
    struct seen s = { .name = "" };
    cr_assert_eq(sem_init(&s.done, 0, 0), 0);
    sigset_t before, after;
    (void)pthread_sigmask(SIG_SETMASK, NULL, &before);
    cr_assert(thread_start("looker", look_around, &s));
    while (sem_wait(&s.done) != 0)
        ;
    cr_assert_str_eq(s.name, "looker");
    cr_assert(sigismember(&s.blocked, SIGTERM) == 1 && sigismember(&s.blocked, SIGCHLD) == 1);
    cr_assert(!pthread_equal(s.self, pthread_self()));
    (void)pthread_sigmask(SIG_SETMASK, NULL, &after);
    for (int signo = 1; signo < 32; signo++)
        cr_assert_eq(sigismember(&after, signo), sigismember(&before, signo), "signal %d", signo);
}

static atomic_int begun;

static void stay(void)
{
    atomic_fetch_add(&begun, 1);
    for (;;)
        (void)pause();
}

static struct helper helper = { .name = "stays", .run = stay };
static struct helper late = { .name = "late", .run = stay };

static int in_child(bool (*check)(void))
{
    pid_t child = fork();
    if (child == 0)
        _exit(check() ? 0 : 1);
    int status = -1;
    cr_assert_eq(waitpid(child, &status, 0), child);
    return status;
}

static void nothing(void *arg)
{
    (void)arg;
}

static bool there_are_none(void)
{
    return !helper_runs(&helper) && !helper_start(&helper) && !helper_start(&late) &&
           !thread_start("none", nothing, NULL);
}

Test(thread, a_helper_starts_once_and_stays_behind_at_a_fork, .timeout = 60)
{
    cr_assert(!helper_runs(&helper));
    for (int i = 0; i < 3; i++)
        cr_assert(helper_start(&helper));
    cr_assert(helper_runs(&helper));
    while (atomic_load(&begun) == 0)
        (void)nanosleep(&(struct timespec){ .tv_nsec = 1000000 }, NULL);
    cr_assert_eq(in_child(there_are_none), 0);
    cr_assert(helper_runs(&helper), "the parent keeps it");
    cr_assert_eq(atomic_load(&begun), 1);
}

#if !WITH_ASAN /* which needs address space of its own */
Test(thread, that_cannot_be_had_is_refused)
{
    struct rlimit limit = { 1, 1 }; /* no more address space: no stack */
    cr_assert_eq(setrlimit(RLIMIT_AS, &limit), 0);
    bool started = thread_start("none", nothing, NULL);
    bool helped = helper_start(&helper), again = helper_start(&helper);
    cr_assert(!started && !helped && !again);
    cr_assert_eq(helper.state, HELPER_NONE, "it can start once there is address space");
}
#endif
