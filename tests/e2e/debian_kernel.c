/* Preloaded into a server: a kernel before Linux 6.18 whose transparent huge pages are in the mode "always". */
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

int open64(const char *file, int oflag, ...)
{
    static const char always[] = "[always] madvise never\n";
    va_list args;
    va_start(args, oflag);
    int mode = va_arg(args, int);
    va_end(args);
    if (strcmp(file, "/sys/kernel/mm/transparent_hugepage/enabled") != 0)
        return (int)syscall(SYS_openat, AT_FDCWD, file, oflag, mode);
    int fd = memfd_create("enabled", MFD_CLOEXEC);
    return pwrite(fd, always, sizeof(always) - 1, 0) < 0 ? -1 : fd;
}

int prctl(int option, ...)
{
    unsigned long v[4];
    va_list args;
    va_start(args, option);
    for (int i = 0; i < 4; i++)
        v[i] = va_arg(args, unsigned long);
    va_end(args);
    if (option == PR_SET_THP_DISABLE && v[1]) {
        errno = EINVAL;
        return -1;
    }
    return (int)syscall(SYS_prctl, option, v[0], v[1], v[2], v[3]);
}
