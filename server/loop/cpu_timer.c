/* A periodic timer on the CPU time of one thread (see process.h). An idle thread gets no signals from it. */
#include <errno.h>
#include <signal.h>
#include <time.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "server/loop/process.h"

#ifndef sigev_notify_thread_id
#define sigev_notify_thread_id _sigev_un._tid /* glibc has this name from 2.41 on */
#endif

struct cpu_timer {
    timer_t id;
    struct itimerspec period;
    bool (*tick)(void *ctx);
    void *ctx;
    volatile sig_atomic_t runs;
};

static void on_signal(int signo, siginfo_t *info, void *context)
{
    (void)signo, (void)context;
    if (info->si_code != SI_TIMER)
        return;
    struct cpu_timer *t = info->si_value.sival_ptr;
    if (t->tick(t->ctx))
        return;
    int saved = errno;
    (void)timer_settime(t->id, 0, &(struct itimerspec){ 0 }, NULL);
    t->runs = false;
    errno = saved;
}

struct cpu_timer *cpu_timer_new(int period_ms, bool (*tick)(void *ctx), void *ctx)
{
    struct cpu_timer *t = mem_alloc(sizeof(*t));
    struct timespec period = { period_ms / 1000, period_ms % 1000 * 1000000L };
    *t = (struct cpu_timer){ .period = { period, period }, .tick = tick, .ctx = ctx };
    struct sigaction action = { .sa_sigaction = on_signal, .sa_flags = SA_SIGINFO | SA_RESTART };
    struct sigevent event = { .sigev_notify = SIGEV_THREAD_ID, .sigev_signo = SIGVTALRM, .sigev_value.sival_ptr = t };
    event.sigev_notify_thread_id = gettid();
    if (sigaction(SIGVTALRM, &action, NULL) == 0 && timer_create(CLOCK_THREAD_CPUTIME_ID, &event, &t->id) == 0)
        return t;
    mem_free(t);
    return NULL;
}

void cpu_timer_start(struct cpu_timer *t)
{
    if (!t || t->runs)
        return;
    t->runs = true;
    (void)timer_settime(t->id, 0, &t->period, NULL); /* fails in a forked child, which inherits no timers */
}

void cpu_timer_free(struct cpu_timer *t)
{
    if (t)
        (void)timer_delete(t->id);
    mem_free(t);
}
