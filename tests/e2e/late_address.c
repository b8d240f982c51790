/* LD_PRELOAD library: the host has the address 127.0.0.2 only while the file $LATE_ADDRESS exists. */
#include <arpa/inet.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int bind(int fd, __CONST_SOCKADDR_ARG address, socklen_t size)
{
    const struct sockaddr_in *a = address.__sockaddr_in__;
    const char *file = getenv("LATE_ADDRESS");
    if (file && a->sin_family == AF_INET && a->sin_addr.s_addr == inet_addr("127.0.0.2") && access(file, F_OK) != 0) {
        errno = EADDRNOTAVAIL;
        return -1;
    }
    return (int)syscall(SYS_bind, fd, a, size);
}
