/* Preload: the wall clock does not advance, so a series of requests is never ended by the passage of time. */
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t id, struct timespec *t)
{
    if (id != CLOCK_REALTIME)
        return (int)syscall(SYS_clock_gettime, id, t);
    *t = (struct timespec){ .tv_sec = 1700000000 };
    return 0;
}
