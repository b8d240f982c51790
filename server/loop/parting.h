/* Keeps the sockets of rejected peers open long enough for them to read the error. */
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

void parting_add(struct io *, int fd); /* takes ownership of fd, whose last output is already sent */
usec_t partings_deadline(const struct io *);
void partings_expire(struct io *);
/* Closes the oldest socket and moves *fd to its lower descriptor number. Returns false if there is no such socket. */
bool parting_gives_way(struct io *, int *fd);
void partings_drop(struct io *); /* closes all at once */
