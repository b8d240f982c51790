/* Preload: the monotonic clock counts steps instead of time. It advances by STEP_NS when the main thread reads it or
 * returns pages to the kernel, and at no other time. The durations that the server reports are then counts of
 * work, which do not depend on the machine. A sleep of the main thread counts as SLEEP_NS. In the thread
 * named SLOW_THREAD, returning pages takes 1 ms. */
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SECOND_NS = 1000000000, DELAY_US = 1000, NAME_BYTES = 16 };

static _Thread_local bool is_main;
static int64_t step_ns, sleep_ns;
static char slow_thread[NAME_BYTES];
static _Atomic int64_t now_ns = 1000 * (int64_t)SECOND_NS;

__attribute__((constructor)) static void begin(void)
{
    const char *step = getenv("STEP_NS"), *sleep = getenv("SLEEP_NS"), *slow = getenv("SLOW_THREAD");
    is_main = true;
    step_ns = step ? strtoll(step, NULL, 10) : 0;
    sleep_ns = sleep ? strtoll(sleep, NULL, 10) : 0;
    (void)snprintf(slow_thread, sizeof slow_thread, "%s", slow ? slow : ""); /* The server overwrites the original. */
}

int clock_gettime(clockid_t id, struct timespec *t)
{
    if (id != CLOCK_BOOTTIME)
        return (int)syscall(SYS_clock_gettime, id, t);
    int64_t ns = atomic_fetch_add(&now_ns, is_main ? step_ns : 0);
    *t = (struct timespec){ .tv_sec = ns / SECOND_NS, .tv_nsec = ns % SECOND_NS };
    return 0;
}

int nanosleep(const struct timespec *duration, struct timespec *left)
{
    atomic_fetch_add(&now_ns, is_main ? sleep_ns : 0);
    return (int)syscall(SYS_nanosleep, duration, left);
}

static bool is_slow(void)
{
    char name[NAME_BYTES];
    return prctl(PR_GET_NAME, name) == 0 && strcmp(name, slow_thread) == 0;
}

int madvise(void *p, size_t n, int advice)
{
    if (advice == MADV_DONTNEED && is_main)
        atomic_fetch_add(&now_ns, step_ns);
    else if (advice == MADV_DONTNEED && is_slow())
        (void)usleep(DELAY_US);
    return (int)syscall(SYS_madvise, p, n, advice);
}
