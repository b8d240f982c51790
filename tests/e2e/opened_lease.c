/* LD_PRELOAD library: another process opens each file just after this one takes a lease on it. */
#include <dlfcn.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

int fcntl64(int fd, int cmd, ...)
{
    va_list more;
    va_start(more, cmd);
    void *arg = va_arg(more, void *);
    va_end(more);
    int (*real)(int, int, ...) = (int (*)(int, int, ...))dlsym(RTLD_NEXT, "fcntl");
    int r = real(fd, cmd, arg);
    if (cmd == F_SETLEASE && r == 0) {
        char path[64];
        (void)snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
        int other = open(path, O_RDONLY | O_NONBLOCK);
        if (other >= 0)
            (void)close(other);
    }
    return r;
}

int fcntl(int fd, int cmd, ...) __attribute__((alias("fcntl64")));
