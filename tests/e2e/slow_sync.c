/* LD_PRELOAD library: each fdatasync takes slightly over a second, as on a busy disk. */
#include <dlfcn.h>
#include <time.h>

int fdatasync(int fd)
{
    static int (*real)(int);
    if (!real)
        real = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    nanosleep(&(struct timespec){ .tv_sec = 1, .tv_nsec = 100000000 }, NULL);
    return real(fd);
}
