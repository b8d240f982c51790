/* Sockets of refused peers, open until the peers have read why. */
#pragma once

#include <stdbool.h>

#include "common/clock.h"

#define PARTINGS_MAX 32

struct io;

struct partings {
    struct parting {
        int fd;
        usec_t until;  /* monotonic */
    } v[PARTINGS_MAX]; /* a ring */
    unsigned first, n;
};

void parting_add(struct io *, int fd); /* takes over fd, whose last output is with the kernel */
usec_t partings_deadline(const struct io *);
void partings_expire(struct io *);
/* Closes the oldest: fd, for which there was no other room, moves to its number. False: there is none. */
bool parting_gives_way(struct io *, int *fd);
void partings_drop(struct io *); /* closes all at once */
