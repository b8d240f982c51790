/* See thread.h. The stacks are small: nothing here recurses, the deepest is a resolver (the system's smallest C library
 * gives those 128 KiB), and a stack of the usual 8 MiB can be given a huge page, 2 MiB for a thread that sleeps. */
#include "common/thread.h"

#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>

#include "common/memory/alloc.h"

enum {
    STACK_BYTES = 512 * 1024,
    ADDRESS_SPACE_MIN = 8 * 1024 * 1024, /* jemalloc crashes if it cannot map an arena when a thread first calls it. */
};

static pthread_once_t once = PTHREAD_ONCE_INIT;
static bool impossible; /* a child, or no way to learn that we became one */
static struct helper *helpers;

static pthread_mutex_t forks = PTHREAD_MUTEX_INITIALIZER;

void thread_hold_forks(void)
{
    (void)pthread_mutex_lock(&forks);
}

void thread_allow_forks(void)
{
    (void)pthread_mutex_unlock(&forks);
}

static void forked(void)
{
    thread_allow_forks();
    impossible = true;
    for (struct helper *h = helpers; h; h = h->next)
        h->state = HELPER_IMPOSSIBLE;
}

static void watch_forks(void)
{
    impossible = pthread_atfork(thread_hold_forks, thread_allow_forks, forked) != 0;
}

static void (*at_begin)(void);

void thread_at_begin(void (*run)(void))
{
    at_begin = run;
}

struct beginning {
    char name[16]; /* the kernel's limit */
    void (*run)(void *arg);
    void *arg;
    bool is_peer;
};

static void *begin(void *p)
{
    struct beginning b = *(struct beginning *)p;
    free(p);
    (void)prctl(PR_SET_NAME, b.name);
    if (at_begin && !b.is_peer)
        at_begin();
    b.run(b.arg);
    return NULL;
}

/* The thread is detached if ret_thread is NULL. */
static bool create(struct beginning *take, pthread_t *ret_thread)
{
    pthread_attr_t attr;
    pthread_t thread;
    sigset_t all, before;
    if (pthread_attr_init(&attr) != 0)
        return false;
    (void)pthread_attr_setstacksize(&attr, STACK_BYTES);
    (void)pthread_attr_setdetachstate(&attr, ret_thread ? PTHREAD_CREATE_JOINABLE : PTHREAD_CREATE_DETACHED);
    (void)sigfillset(&all);
    (void)sigdelset(&all, THREAD_FREEZE);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before); /* inherited: none gets in between */
    bool ok = pthread_create(ret_thread ? ret_thread : &thread, &attr, begin, take) == 0;
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    (void)pthread_attr_destroy(&attr);
    return ok;
}

/* The caller has checked that there is enough address space. */
static bool start(const char *name, void (*run)(void *arg), void *arg, pthread_t *ret_peer)
{
    (void)pthread_once(&once, watch_forks);
    /* libc's memory: ours is counted as data, and a thread that begins in its own time would blur that. */
    struct beginning *b = impossible ? NULL : malloc(sizeof *b);
    if (!b)
        return false;
    *b = (struct beginning){ .run = run, .arg = arg, .is_peer = ret_peer != NULL };
    (void)snprintf(b->name, sizeof(b->name), "%s", name);
    bool ok = create(b, ret_peer);
    if (!ok)
        free(b);
    return ok;
}

bool thread_start(const char *name, void (*run)(void *arg), void *arg)
{
    return mem_could_map(ADDRESS_SPACE_MIN) && start(name, run, arg, NULL);
}

bool thread_start_peer(const char *name, void (*run)(void *arg), void *arg, pthread_t *ret_thread)
{
    return mem_could_map(ADDRESS_SPACE_MIN) && start(name, run, arg, ret_thread);
}

static void run_helper(void *h)
{
    ((struct helper *)h)->run();
}

bool helper_start(struct helper *h)
{
    if (h->state != HELPER_NONE)
        return h->state == HELPER_RUNS;
    if (!mem_could_map(ADDRESS_SPACE_MIN))
        return false; /* A later call tries again. */
    if (!start(h->name, run_helper, h, NULL)) {
        h->state = HELPER_IMPOSSIBLE;
        return false;
    }
    h->state = HELPER_RUNS;
    h->next = helpers;
    helpers = h;
    return true;
}

uint64_t thread_page_faults(void)
{
    struct rusage usage = { 0 };
    (void)getrusage(RUSAGE_THREAD, &usage);
    return (uint64_t)(usage.ru_minflt + usage.ru_majflt);
}
