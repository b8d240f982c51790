/* LD_PRELOAD library: each fsync and fdatasync first waits for the number of milliseconds in the file that
 * SLOW_DISK_FILE names. The file is read for each call, so that a disk can slow down under a running server. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const char *path;

/* A server that sets its process title may overwrite the environment. */
__attribute__((constructor)) static void remember_path(void)
{
    const char *value = getenv("SLOW_DISK_FILE");
    path = value ? realpath(value, NULL) : NULL;
}

static void wait_for_disk(void)
{
    char text[16] = { 0 };
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0)
        return;
    long ms = read(fd, text, sizeof(text) - 1) > 0 ? strtol(text, NULL, 10) : 0;
    (void)close(fd);
    struct timespec left = { .tv_sec = ms / 1000, .tv_nsec = ms % 1000 * 1000000 };
    while (ms > 0 && nanosleep(&left, &left) < 0 && errno == EINTR)
        continue;
}

int fsync(int fd)
{
    wait_for_disk();
    return (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    wait_for_disk();
    return (int)syscall(SYS_fdatasync, fd);
}
