/* Delays closing the sockets of rejected peers, which were sent an error and a FIN. An immediate close would answer
 * further input with RST, which can discard the error before the peer reads it. So the socket stays open for
 * PARTING_US. Descriptors are scarce in a connection flood, so only a few sockets are kept and the oldest is closed
 * first. */
#include "server/loop/parting.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "server/loop/loop.h"

#define PARTING_US ((usec_t)500 * 1000)

static void close_oldest(struct partings *p)
{
    (void)close(p->v[p->first].fd);
    p->first = (p->first + 1) % PARTINGS_MAX;
    p->n--;
}

void parting_add(struct io *io, int fd)
{
    struct partings *p = &io->partings;
    if (p->n == PARTINGS_MAX)
        close_oldest(p);
    (void)shutdown(fd, SHUT_WR);
    p->v[(p->first + p->n++) % PARTINGS_MAX] = (struct parting){ fd, io->now_monotonic + PARTING_US };
}

usec_t partings_deadline(const struct io *io)
{
    return io->partings.n ? io->partings.v[io->partings.first].until : INT64_MAX;
}

void partings_expire(struct io *io)
{
    while (partings_deadline(io) <= io->now_monotonic)
        close_oldest(&io->partings);
}

bool parting_gives_way(struct io *io, int *fd)
{
    struct partings *p = &io->partings;
    if (p->n == 0)
        return false;
    int lower = dup3(*fd, p->v[p->first].fd, O_CLOEXEC);
    if (lower < 0)
        return false;
    (void)close(*fd);
    *fd = lower;
    p->first = (p->first + 1) % PARTINGS_MAX;
    p->n--;
    return true;
}

void partings_drop(struct io *io)
{
    while (io->partings.n)
        close_oldest(&io->partings);
}
