/* A pwrite that handles short writes and EINTR. */
#pragma once

#include <errno.h>
#include <unistd.h>

#include "common/bytes.h"

/* Returns 0 or -errno. */
static inline int write_at(int fd, uint64_t at, struct bytes b)
{
    while (b.n) {
        ssize_t n = pwrite(fd, b.p, b.n, (off_t)at);
        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            return n < 0 ? -errno : -ENOSPC;
        b = bytes_of(b.p + n, b.n - (size_t)n);
        at += (uint64_t)n;
    }
    return 0;
}
