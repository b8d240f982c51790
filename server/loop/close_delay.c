/* Delays closing the sockets of rejected peers, which were sent an error and a FIN. An immediate close would answer
 * further input with RST, which can discard the error before the peer reads it. So the socket stays open for
 * CLOSE_DELAY_US. Descriptors are scarce in a connection flood, so only a few sockets are kept and the oldest is closed
 * first. */
#include "server/loop/close_delay.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "server/loop/loop.h"

#define CLOSE_DELAY_US ((usec_t)500 * 1000)

static void close_oldest(struct close_delay *p)
{
    (void)close(p->v[p->first].fd);
    p->first = (p->first + 1) % CLOSE_DELAY_MAX;
    p->n--;
}

void close_delay_add(struct io *io, int fd)
{
    struct close_delay *p = &io->close_delay;
    if (p->n == CLOSE_DELAY_MAX)
        close_oldest(p);
    (void)shutdown(fd, SHUT_WR);
    p->v[(p->first + p->n++) % CLOSE_DELAY_MAX] = (struct delayed_socket){ fd, io->now_monotonic + CLOSE_DELAY_US };
}

usec_t close_delay_deadline(const struct io *io)
{
    return io->close_delay.n ? io->close_delay.v[io->close_delay.first].until : INT64_MAX;
}

void close_delay_expire(struct io *io)
{
    while (close_delay_deadline(io) <= io->now_monotonic)
        close_oldest(&io->close_delay);
}

bool close_delay_reuse_fd(struct io *io, int *fd)
{
    struct close_delay *p = &io->close_delay;
    if (p->n == 0)
        return false;
    int lower = dup3(*fd, p->v[p->first].fd, O_CLOEXEC);
    if (lower < 0)
        return false;
    (void)close(*fd);
    *fd = lower;
    p->first = (p->first + 1) % CLOSE_DELAY_MAX;
    p->n--;
    return true;
}

void close_delay_drop(struct io *io)
{
    while (io->close_delay.n)
        close_oldest(&io->close_delay);
}
