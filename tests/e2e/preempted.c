/* Preload: the monotonic clock jumps by 5 ms each time the main thread reads it, as if the process had been preempted
 * in between. Work with a time limit then makes the least possible progress, whatever the load on the machine. */
#include <dlfcn.h>
#include <stdatomic.h>
#include <stdint.h>
#include <time.h>

enum { JUMP_NS = 5000000, SECOND_NS = 1000000000 };

static int (*real)(clockid_t, struct timespec *);
static _Thread_local int64_t jump_ns;
static _Atomic int64_t ahead_ns;

__attribute__((constructor)) static void begin(void)
{
    real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    jump_ns = JUMP_NS;
}

int clock_gettime(clockid_t id, struct timespec *t)
{
    if (!real)
        begin();
    int r = real(id, t);
    if (r == 0 && id == CLOCK_BOOTTIME) {
        int64_t ns = (t->tv_sec * (int64_t)SECOND_NS) + t->tv_nsec + atomic_fetch_add(&ahead_ns, jump_ns);
        t->tv_sec = ns / SECOND_NS;
        t->tv_nsec = ns % SECOND_NS;
    }
    return r;
}
