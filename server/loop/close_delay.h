/* Keeps the sockets of rejected peers open long enough for them to read the error. */
#pragma once

#include <stdbool.h>

#include "common/clock.h"

#define CLOSE_DELAY_MAX 32

struct io;

struct close_delay {
    struct delayed_socket {
        int fd;
        usec_t until;     /* monotonic */
    } v[CLOSE_DELAY_MAX]; /* a ring */
    unsigned first, n;
};

void close_delay_add(struct io *, int fd); /* takes ownership of fd, whose last output is already sent */
usec_t close_delay_deadline(const struct io *);
void close_delay_expire(struct io *);
/* Closes the oldest socket and moves *fd to its lower descriptor number. Returns false if there is no such socket. */
bool close_delay_reuse_fd(struct io *, int *fd);
void close_delay_drop(struct io *); /* closes all at once */
