/* Lets a test decide the timing of the I/O threads. Each effect lasts while a file exists in the directory LANE_GATES:
 *
 *   stall       The first I/O thread does not return from its wait.
 *   head-start  The main thread pauses after it has woken an I/O thread, which then runs first.
 *   sync        fdatasync does not return.
 *   saturated   The CPU time of the main thread advances like the real time, however busy the host is.
 *
 * The server also never learns that it has waited for a CPU. */
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static char folder[PATH_MAX / 2];

/* The server moves its environment when it sets its title, and a thread may already be running by then. */
static __attribute__((constructor)) void remember_folder(void)
{
    const char *value = getenv("LANE_GATES");
    (void)snprintf(folder, sizeof(folder), "%s", value ? value : "");
}

static bool exists(const char *name)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof(path), "%s/%s", folder, name);
    return access(path, F_OK) == 0;
}

static void wait_while(const char *name)
{
    while (exists(name))
        (void)usleep(1000);
}

int epoll_wait(int fd, struct epoll_event *events, int most, int timeout)
{
    char name[16] = "";
    int n = epoll_pwait(fd, events, most, timeout, NULL);
    if (n >= 0 && prctl(PR_GET_NAME, name) == 0 && strcmp(name, "io_thread_1") == 0)
        wait_while("stall");
    return n;
}

int eventfd_write(int fd, eventfd_t value)
{
    int r = write(fd, &value, sizeof(value)) < 0 ? -1 : 0;
    if (exists("head-start"))
        (void)usleep(20000);
    return r;
}

int fdatasync(int fd)
{
    wait_while("sync");
    return (int)syscall(SYS_fdatasync, fd);
}

static long long nanoseconds(clockid_t clock)
{
    struct timespec t;
    (void)syscall(SYS_clock_gettime, clock, &t);
    return (t.tv_sec * 1000000000LL) + t.tv_nsec;
}

int clock_gettime(clockid_t clock, struct timespec *ret_time)
{
    static long long shown, last_real, last_cpu;
    if (clock != CLOCK_THREAD_CPUTIME_ID || gettid() != getpid())
        return (int)syscall(SYS_clock_gettime, clock, ret_time);
    long long real = nanoseconds(CLOCK_MONOTONIC), cpu = nanoseconds(clock);
    shown += last_real && exists("saturated") ? real - last_real : cpu - last_cpu;
    last_real = real;
    last_cpu = cpu;
    *ret_time = (struct timespec){ shown / 1000000000, shown % 1000000000 };
    return 0;
}

int open64(const char *path, int flags, ...)
{
    va_list arguments;
    va_start(arguments, flags);
    int mode = flags & (O_CREAT | O_TMPFILE) ? va_arg(arguments, int) : 0;
    va_end(arguments);
    return openat(AT_FDCWD, strstr(path, "schedstat") ? "" : path, flags, mode);
}
