/* LD_PRELOAD library: a kernel that does not report the state of TCP connections, such as gVisor. TCP_INFO fails if
 * $TCP_INFO_ANSWER is "error", and returns zeros otherwise. */
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int getsockopt(int fd, int level, int name, void *value, socklen_t *size)
{
    if (level != IPPROTO_TCP || name != TCP_INFO)
        return (int)syscall(SYS_getsockopt, fd, level, name, value, size);
    const char *answer = getenv("TCP_INFO_ANSWER");
    if (answer && strcmp(answer, "error") == 0) {
        errno = ENOPROTOOPT;
        return -1;
    }
    memset(value, 0, *size);
    return 0;
}
